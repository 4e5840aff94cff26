//! Builds the undo task for `tenure step --undo SCRIPT`.
//!
//! The undo task inherits its settings from the stored definition of the step's task. The environment of this process
//! has the secrets of the node, so it is never copied.

use std::collections::BTreeMap;
use std::path::PathBuf;

use tenure_api::types::NewTask;
use tenure_sdk::handler::exec::{ExecPayload, STEP_KEY};
use tenure_sdk::handler::word::Word;

use crate::tasks::options::command_task;

/// The settings with which the task of a step was submitted.
pub(super) struct Declared {
    /// The task's command, with its variables and its directory. Empty unless it is an `exec` task.
    pub(super) order: ExecPayload,
    pub(super) needs: BTreeMap<String, String>,
}

impl Declared {
    /// Returns the task that runs `script` for the step with this key, in the step's directory `current`. Without a
    /// directory, the undo command gets a private one.
    pub(super) fn undo_task(self, script: &str, key: &str, current: Option<PathBuf>) -> NewTask {
        let ExecPayload { mut env, home, .. } = self.order;
        env.insert(STEP_KEY.to_owned(), Word(key.into()));
        let folder = current.map(|current| Word(current.into()));
        let returned = Vec::from_iter(folder.is_none().then(|| Word(".".into())));
        // Without `-u`, a variable that only the script had would turn `rm -rf /srv/$DB` into `rm -rf /srv/`.
        let command = ["sh", "-uc", script].map(|word| Word(word.into())).into();
        let payload = ExecPayload { command, folder, env, returned, home, ..ExecPayload::default() };
        command_task(&payload, &NewTask { needs: self.needs, ..NewTask::default() })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn an_undo_command_inherits_the_variables_places_and_needs_of_its_task() {
        let order = r#"{"command": ["a"], "stdin": "b", "env": {"DB": "c"}, "folder": "/srv/", "home": "/home"}"#;
        let needs = BTreeMap::from([("disk".to_owned(), "ssd".to_owned())]);
        for (current, field, folder) in [(Some("/other"), "folder", json!("/other")), (None, "return", json!(["."]))] {
            let declared = Declared { order: serde_json::from_str(order).unwrap(), needs: needs.clone() };
            let task = declared.undo_task("d", "t4/pay", current.map(PathBuf::from));
            let env = json!({ "DB": "c", "TENURE_STEP_KEY": "t4/pay" });
            let mut expected = json!({ "command": ["sh", "-uc", "d"], "env": env, "home": "/home", "timeout_ms": 0 });
            expected[field] = folder;
            assert_eq!(task.needs, needs);
            assert_eq!(serde_json::from_str::<Value>(task.payload.unwrap().get()).unwrap(), expected);
        }
    }
}
