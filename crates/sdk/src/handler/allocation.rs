//! The environment variables that tell a program its CPU cores, memory and GPUs.

use tenure_protocol::worker::Allocation;

use super::gpus;

/// Returns the names and values. There are none if the task names no resources.
#[must_use]
pub fn variables(allocation: &Allocation) -> Vec<(&'static str, String)> {
    let Allocation { resources, gpu_ids, .. } = allocation;
    let mut variables = Vec::from_iter(gpu_ids.as_ref().map(|ids| (gpus::VARIABLE, ids.join(","))));
    if resources.cpus > 0 {
        variables.extend(THREADS.map(|name| (name, resources.cpus.to_string())));
    }
    if resources.memory > 0 {
        variables.push((MEMORY, resources.memory.to_string()));
    }
    variables
}

/// The variable with the bytes of memory.
pub(super) const MEMORY: &str = "TENURE_TASK_MEMORY";

/// The variable with the number of CPUs.
pub(super) const CPUS: &str = "TENURE_TASK_CPUS";

/// The variables with the number of CPUs. Without them, libraries start a thread for each core of the machine.
pub const THREADS: [&str; 8] = [
    CPUS,
    "OMP_NUM_THREADS",
    "MKL_NUM_THREADS",
    "OPENBLAS_NUM_THREADS",
    "NUMEXPR_NUM_THREADS",
    "RAYON_NUM_THREADS",
    "GOMAXPROCS",
    "JULIA_NUM_THREADS",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_named_resources_set_variables() {
        let mut allocation = Allocation::default();
        assert!(variables(&allocation).is_empty());
        (allocation.resources.memory, allocation.gpu_ids) = (1024, Some(Vec::new()));
        assert_eq!(
            variables(&allocation),
            [(gpus::VARIABLE, String::new()), ("TENURE_TASK_MEMORY", "1024".to_owned())]
        );
        allocation.resources.cpus = 4;
        assert!(variables(&allocation).contains(&("OMP_NUM_THREADS", "4".to_owned())));
    }
}
