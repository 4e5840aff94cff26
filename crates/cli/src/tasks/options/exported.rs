//! The environment variables that `--export-all` passes on.

use std::collections::BTreeMap;
use std::ffi::OsString;

use tenure_sdk::handler::allocation::THREADS;
use tenure_sdk::handler::word::Word;

/// Returns the variables that are valid on another machine, for a task that requests these resources.
pub(super) fn portable(
    variables: impl Iterator<Item = (OsString, OsString)>,
    resources: &BTreeMap<String, u64>,
) -> impl Iterator<Item = (String, Word)> {
    let named = variables.filter_map(|(name, value)| Some((name.into_string().ok()?, Word(value))));
    named.filter(move |(name, _)| !is_local(name) && !overrides(name, resources))
}

fn is_local(name: &str) -> bool {
    LOCAL.split_whitespace().any(|local| local.strip_suffix('*').map_or(name == local, |start| name.starts_with(start)))
}

/// Returns true if a variable would replace one with which the node tells the command its resources.
fn overrides(name: &str, resources: &BTreeMap<String, u64>) -> bool {
    (resources.contains_key("cpus") && THREADS.contains(&name))
        || (resources.contains_key("memory") && name == "GOMEMLIMIT")
}

/// The variables that describe this machine, its login session or this process. Tenure's own variables also hold the
/// token.
const LOCAL: &str = "TENURE_* TMPDIR TMP TEMP TEMPDIR HOSTNAME HOST PWD OLDPWD SHLVL _ \
    DISPLAY WAYLAND_DISPLAY XAUTHORITY DBUS_SESSION_BUS_ADDRESS XDG_RUNTIME_DIR XDG_SESSION_* \
    SSH_AUTH_SOCK SSH_AGENT_PID SSH_CLIENT SSH_CONNECTION SSH_TTY \
    NOTIFY_SOCKET WATCHDOG_PID WATCHDOG_USEC INVOCATION_ID JOURNAL_STREAM \
    CUDA_VISIBLE_DEVICES CUDA_DEVICE_ORDER NVIDIA_VISIBLE_DEVICES HIP_VISIBLE_DEVICES ROCR_VISIBLE_DEVICES";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_variables_of_the_machine_stay_and_so_do_those_that_would_override_a_request() {
        let names = ["PATH", "TMPDIR", "TMPL", "HOSTNAME", "TENURE_TOKEN", "OMP_NUM_THREADS", "GOMEMLIMIT"];
        let exported = |resource: &str| {
            let variables = names.into_iter().map(|name| (name.into(), OsString::new()));
            Vec::from_iter(portable(variables, &[(resource.to_owned(), 1)].into()).map(|(name, _)| name))
        };
        assert_eq!(exported("cpus"), ["PATH", "TMPL", "GOMEMLIMIT"]);
        assert_eq!(exported("memory"), ["PATH", "TMPL", "OMP_NUM_THREADS"]);
    }
}
