//! The settings that make Java, Go, `sort` and the libraries for GPUs keep to the resources of an attempt.
//!
//! Such programs size their heaps and thread pools by the whole machine. A command whose task has requested 1 GiB would
//! then use more, and be killed. So the worker passes the attempt's share to them before it starts the command.
//!
//! The settings depend on the environment of the worker, so a node does not send them to external workers. The Python
//! package has the same rules in `_processes/runtimes.py`.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};

use tenure_platform::LaunchCommand;

use crate::handler::{allocation, gpus};

/// Adds the settings that follow from an attempt's allocated resources, which are given as environment variables.
pub(super) fn configure(command: &mut LaunchCommand, allocation: &BTreeMap<String, String>) {
    let memory = allocation.get(allocation::MEMORY).and_then(|bytes| bytes.parse().ok());
    if let Some(bytes) = memory {
        command.advised_memory = Some(runtime_memory_limit(bytes));
        set_default(command, "GOMEMLIMIT", &runtime_memory_limit(bytes).to_string());
    }
    configure_java(command, memory, allocation.get(allocation::CPUS).map(String::as_str));
    if let Some(ids) = allocation.get(gpus::VARIABLE) {
        configure_gpus(command, ids, gpus::inherited().is_some_and(|ids| !ids.is_empty()));
    }
}

/// Returns the memory limit that is passed to a runtime. It is below the task's limit, because the runtime may use all
/// of it, and a command has other processes, too.
fn runtime_memory_limit(memory: u64) -> u64 {
    memory / 8 * 7
}

/// Adds memory and CPU options for Java in front of the command's own options, which then take precedence.
///
/// If `JAVA_TOOL_OPTIONS` is set, Java prints it before anything else, which breaks launchers that parse Java's
/// version. So an empty value removes the variable, and a request for CPUs alone does not create it.
fn configure_java(command: &mut LaunchCommand, memory: Option<u64>, cpus: Option<&str>) {
    let given = command.variables.remove(OsStr::new(JAVA_OPTIONS));
    // The variable stays removed if it was empty, or if it was unset and the task requests no memory.
    if given.as_ref().map_or(memory.is_none(), |given| given.is_empty()) {
        return;
    }
    // These options only change the default size of the heap, which is a quarter of the machine's memory. `-Xmx` is not
    // used, because it would conflict with a larger `-Xms` of the command.
    let heap = memory.map(|bytes| runtime_memory_limit(bytes).saturating_sub(JAVA_NON_HEAP_BYTES).max(bytes / 2));
    let heap = heap.map(|bytes| format!("-XX:MaxRAMPercentage=100.0 -XX:ErgoHeapSizeLimit={bytes}"));
    let cpus = cpus.map(|count| format!("-XX:ActiveProcessorCount={count}"));
    let options = Vec::from_iter(heap.into_iter().chain(cpus).map(OsString::from).chain(given));
    command.set([(JAVA_OPTIONS, options.join(OsStr::new(" ")))]);
}

fn configure_gpus(command: &mut LaunchCommand, ids: &str, has_inherited_ids: bool) {
    // By default, CUDA numbers GPUs from the fastest card, whereas `nvidia-smi` uses the order of the PCI bus.
    // Inherited ids must keep their meaning, so the order is only changed without them.
    if !has_inherited_ids {
        set_default(command, "CUDA_DEVICE_ORDER", "PCI_BUS_ID");
    }
    // AMD's runtime prefers its own variable, so an inherited value would override the assigned GPUs.
    if let Some(list) = command.variables.get_mut(OsStr::new(gpus::AMD_VARIABLE)) {
        *list = ids.into();
    }
}

/// Sets a variable, unless the task or the environment of the worker has it.
fn set_default(command: &mut LaunchCommand, name: &str, value: &str) {
    command.variables.entry(name.into()).or_insert_with(|| value.into());
}

const JAVA_OPTIONS: &str = "JAVA_TOOL_OPTIONS";

/// The bytes that are left for the classes, compiled code and stacks of Java.
const JAVA_NON_HEAP_BYTES: u64 = 128 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    fn java_options(given: Option<&str>, mib: Option<u64>, cpus: Option<&str>) -> Option<String> {
        let mut command = LaunchCommand::default();
        configure_java(command.set(given.map(|given| (JAVA_OPTIONS, given))), mib.map(|mib| mib << 20), cpus);
        command.variables.into_values().next().map(|options| options.into_string().unwrap())
    }

    #[test]
    fn a_small_heap_gets_half_of_the_memory() {
        for (mib, heap) in [(200, 100), (1024, 768)] {
            let options = format!("-XX:MaxRAMPercentage=100.0 -XX:ErgoHeapSizeLimit={}", heap << 20);
            assert_eq!(java_options(None, Some(mib), None), Some(options));
        }
    }

    #[test]
    fn given_java_options_come_last_and_empty_ones_remove_the_variable() {
        assert_eq!(java_options(Some("-Da"), None, Some("2")).unwrap(), "-XX:ActiveProcessorCount=2 -Da");
        assert_eq!(java_options(Some(""), Some(1024), Some("2")), None);
        assert_eq!(java_options(None, None, Some("2")), None);
    }

    #[test]
    fn inherited_gpus_keep_their_order() {
        let mut command = LaunchCommand::default();
        configure_gpus(&mut command, "1", true);
        assert!(command.variables.is_empty());
    }
}
