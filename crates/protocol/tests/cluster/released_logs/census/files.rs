//! Events of the data whose content is in files: the archive and uploads.

use tenure_state::*;

use super::Census;
use crate::released_logs::observation::{Observation, all_uploads, is_archived};

impl Census {
    pub(super) fn count_archive(&mut self, command: &Command, before: Observation<'_>, after: Observation<'_>) {
        for task in before.tasks.iter().filter(|it| is_archived(after.state, it.task)) {
            self.add("task with steps is archived", task.steps > 0);
            self.add("task with a once key is archived", task.definition.spec.once_key.is_some());
            let quotas = Vec::<PrefixQuota>::try_from(before.state.query(&Query::PrefixQuotas)).expect("the quotas");
            let has_quota = quotas.iter().any(|it| task.definition.spec.kind.starts_with(it.prefix.as_str()));
            self.add("task of a prefix with a quota is archived", has_quota);
        }
        self.add("task is archived", before.tasks.iter().any(|it| is_archived(after.state, it.task)));
        let (old, new) = (before.state.catalog(), after.state.catalog());
        self.add("bundle is sealed", new.sealed_through() > old.sealed_through());
        self.add("bundle is stored", new.stored_through() > old.stored_through());
        for bundle in old.bundles_from(0) {
            let next = new.bundle(bundle.number());
            self.add(
                "bundle loses its guarantee",
                bundle.is_guaranteed() && next.is_some_and(|it| !it.is_guaranteed()),
            );
            self.add("bundle expires", next.is_none() && matches!(command, Command::Expire { .. }));
        }
        if let Command::Client { operation: Operation::Erase(tasks), .. } = command {
            let has_left = tasks.iter().any(|&task| is_archived(before.state, task) && !is_archived(after.state, task));
            self.add("archived task is erased", has_left);
        }
    }

    pub(super) fn count_uploads(&mut self, command: &Command, before: &State, after: &State) {
        let uploads = all_uploads(after);
        for old in all_uploads(before) {
            let new = uploads.iter().find(|it| it.id == old.id);
            match command {
                Command::Expire { .. } => {
                    self.add("upload expires", new.is_none());
                    self.add("upload outlasts its lease", new.is_some() && old.leased_until < after.time());
                }
                Command::Client { operation: Operation::Erase(_), .. } => self.add("upload is erased", new.is_none()),
                _ => {}
            }
        }
    }
}
