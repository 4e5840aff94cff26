//! The words for the codes with which the cluster refuses requests.

use protocol::state::{Refusal, RefusalCode};

pub(crate) fn in_words(Refusal { code, field, .. }: &Refusal) -> String {
    match *code {
        RefusalCode::UNKNOWN_FIELD => {
            format!("the cluster does not know field {field} of the request; upgrade its nodes")
        }
        RefusalCode::PLANNED_SCHEDULE => "the task of a schedule cannot have a start, a deadline or `after`".into(),
        RefusalCode::PLANNED_HOOK => {
            "a hook cannot have a once key, a start, a deadline, `after` or `attached_to`".into()
        }
        RefusalCode::PLANNED_UNDO => "an undo task cannot have a start, a deadline, `after` or limits".into(),
        RefusalCode::EXCLUSIVE_SURVIVOR => {
            "a task with `survive_outage` may run twice at a time, so it cannot have limits, `one_per` or at-most-once"
                .into()
        }
        RefusalCode::UNDONE_SURVIVOR => {
            "a task with `survive_outage` may outlast its attempt, so it can neither have nor be an undo task".into()
        }
        RefusalCode::SERIAL_SURVIVOR => {
            "a task with `survive_outage` may run twice at a time, so its schedule needs `--overlap parallel`".into()
        }
        RefusalCode::LONG_OUTAGE => "`survive_outage` must be at most 24h".into(),
        code => format!("the cluster has refused with the code {code}, which needs a later release of this client"),
    }
}
