//! The attempt in which `tenure step` runs, as the environment describes it.

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::text::key_of_step;
use tenure_protocol::TaskId;
use tenure_sdk::handler::exec::{STEP_KEY, STEP_PREFIX, WORKER_NODES};

/// The attempt that this process belongs to.
#[derive(Debug)]
pub(super) struct AttemptScope {
    pub(super) task: TaskId,
    pub(super) fence: u64,
    /// The number of the attempt.
    pub(super) number: Option<u32>,
    /// The addresses of the nodes, if an external worker runs the attempt.
    pub(super) nodes: Vec<String>,
    /// The prefix of the keys of its steps.
    prefix: String,
}

impl AttemptScope {
    /// Reads the variables of the attempt. Fails outside of a task, and inside another step.
    pub(super) fn read(variable: impl Fn(&str) -> Option<String>) -> Result<Self, Diagnostic> {
        let refusal = |why: &str, hint: &str| Diagnostic::new(Code::Usage, why).hint(hint);
        // `TENURE_PARENT` has the task and the attempt's fencing token. `TENURE_FENCE` cannot be used, because `tenure
        // lock` replaces it.
        let Some((task, fence)) = variable("TENURE_PARENT").as_deref().and_then(task_and_fence) else {
            let hint = "run the script with `tenure submit exec`, `tenure map` or `tenure worker exec`";
            return Err(refusal("a step must be part of a task, and this command does not run in one", hint));
        };
        let Some(prefix) = variable(STEP_PREFIX).filter(|text| !text.is_empty()) else {
            let hint = "upgrade the nodes and the worker, and do not change this environment variable";
            return Err(refusal(&format!("this attempt cannot have steps: it lacks {STEP_PREFIX}"), hint));
        };
        // A step key with this task's prefix shows that the process runs inside another step. An undo command has a
        // step key too, but with another task's prefix, so it may have steps.
        if let Some(outer) =
            variable(STEP_KEY).as_deref().and_then(|key| key.strip_prefix(prefix.as_str())?.strip_prefix('/'))
        {
            let hint = "remove `tenure step` from either the inner or the outer command";
            return Err(refusal(&format!("a step cannot run inside another one, here `{outer}`"), hint));
        }
        let number = variable("TENURE_ATTEMPT").and_then(|id| id.split_once('#')?.1.parse().ok());
        let nodes = variable(WORKER_NODES).unwrap_or_default();
        Ok(Self { task, fence, number, nodes: parse::list(&nodes).map(str::to_owned).collect(), prefix })
    }

    /// Returns the key of a step, which is the same in all attempts.
    pub(super) fn key(&self, name: &str) -> String {
        key_of_step(&self.prefix, name)
    }
}

fn task_and_fence(text: &str) -> Option<(TaskId, u64)> {
    let (task, fence) = text.split_once(':')?;
    Some((parse::task(task).ok()?, fence.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(variables: &[(&str, &str)]) -> Result<AttemptScope, Diagnostic> {
        AttemptScope::read(|wanted| {
            variables.iter().find(|(name, _)| *name == wanted).map(|(_, value)| (*value).to_owned())
        })
    }

    #[test]
    fn a_step_needs_a_task_and_no_other_step_around_it() {
        let (parent, prefix) = (("TENURE_PARENT", "t4:17"), (STEP_PREFIX, "shop/t4"));
        let scope = read(&[parent, prefix, ("TENURE_ATTEMPT", "t4#2"), (WORKER_NODES, "a:1,b:2")]).unwrap();
        assert_eq!((scope.task, scope.fence, scope.number, scope.nodes.len()), (TaskId(4), 17, Some(2), 2));
        assert_eq!(scope.key("pay"), "shop/t4/pay");
        assert_eq!(scope.key("a/b%2F"), "shop/t4/a%2Fb%252F");
        assert!(read(&[prefix]).unwrap_err().message.contains("part of a task"));
        assert!(read(&[parent, (STEP_PREFIX, "")]).unwrap_err().message.contains("cannot have steps"));
        assert!(read(&[parent, prefix, (STEP_KEY, "shop/t4/pay")]).unwrap_err().message.ends_with("here `pay`"));
        assert!(read(&[parent, prefix, (STEP_KEY, "shop/t41/pay")]).is_ok(), "an undo command may have steps");
    }
}
