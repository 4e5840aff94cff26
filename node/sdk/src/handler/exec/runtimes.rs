//! The settings that make Java, Go, `sort` and the libraries for GPUs keep to the resources of an attempt.
//!
//! They depend on the environment of the worker, so a node does not send them to external workers. The Python package
//! has the same rules in `_processes/runtimes.py`.

use std::collections::BTreeMap;
use std::ffi::OsStr;

use platform::Command;

use crate::handler::{allocation, gpus};

/// Adds the settings that follow from the variables of an allocation.
pub(super) fn tell(command: &mut Command, allocation: &BTreeMap<String, String>) {
    if let Some(bytes) = allocation.get(allocation::MEMORY).and_then(|bytes| bytes.parse().ok()) {
        tell_memory(command, bytes);
    }
    if let Some(ids) = allocation.get(gpus::VARIABLE) {
        tell_gpus(command, ids, gpus::inherited().is_some_and(|ids| !ids.is_empty()));
    }
}

fn tell_memory(command: &mut Command, bytes: u64) {
    // Programs fill the amount that they are told, and a command has other processes, too.
    let usable = bytes / 8 * 7;
    command.advised_memory = Some(usable);
    set_default(command, "GOMEMLIMIT", &usable.to_string());
    // This option only caps the default. `-Xmx` would conflict with a larger `-Xms`, and `MaxRAM` leaves the heap a
    // quarter.
    let heap = usable.saturating_sub(BESIDE_JAVA_HEAP).max(bytes / 2);
    set_default(command, "JAVA_TOOL_OPTIONS", &format!("-XX:ErgoHeapSizeLimit={heap}"));
}

fn tell_gpus(command: &mut Command, ids: &str, has_inherited_ids: bool) {
    // CUDA counts from the fastest card, and `nvidia-smi` by the bus. Inherited numbers must keep their meaning.
    if !has_inherited_ids {
        set_default(command, "CUDA_DEVICE_ORDER", "PCI_BUS_ID");
    }
    if let Some(list) = command.variables.get_mut(OsStr::new(gpus::AMD_VARIABLE)) {
        *list = ids.into();
    }
}

/// Sets a variable, unless the task or the environment of the worker has it.
fn set_default(command: &mut Command, name: &str, value: &str) {
    command.variables.entry(name.into()).or_insert_with(|| value.into());
}

/// The bytes that are left for the classes, compiled code and stacks of Java.
const BESIDE_JAVA_HEAP: u64 = 128 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_heap_gets_half_of_the_memory() {
        for (mib, heap) in [(200, 100), (1024, 768)] {
            let mut command = Command::default();
            tell_memory(&mut command, mib << 20);
            let options = format!("-XX:ErgoHeapSizeLimit={}", heap << 20);
            assert_eq!(command.variables[OsStr::new("JAVA_TOOL_OPTIONS")], *options);
        }
    }

    #[test]
    fn inherited_gpus_keep_their_order() {
        let mut command = Command::default();
        tell_gpus(&mut command, "1", true);
        assert!(command.variables.is_empty());
    }
}
