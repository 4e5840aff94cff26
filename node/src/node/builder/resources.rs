//! The resources that a node offers: the amounts in its settings, and otherwise the amounts that its machine has.

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_sdk::error::Error;
use tenure_sdk::handler::gpus;
use tenure_state::{Resources, WorkerOffer};

use super::Builder;

impl Builder {
    /// Offers this many CPUs to tasks that request CPUs. The default is all CPUs that this process may use.
    pub fn cpus(self, count: u64) -> Self {
        self.resource("cpus", count)
    }

    /// Offers this much memory to tasks, in bytes. The default is the memory of the machine or container, minus a
    /// reserve for the node.
    pub fn memory(self, bytes: u64) -> Self {
        self.resource("memory", bytes)
    }

    /// Offers this many GPUs. They are the first GPUs in [`Builder::gpu_ids`] or in `CUDA_VISIBLE_DEVICES`. If neither
    /// is set, their ids are counted from 0.
    pub fn gpus(self, count: u64) -> Self {
        self.resource("gpus", count)
    }

    /// Offers the GPUs with these ids. The default is the GPUs in `CUDA_VISIBLE_DEVICES`, or all GPUs of the machine if
    /// that environment variable is not set. Two nodes on one machine must offer different GPUs.
    pub fn gpu_ids<I: Into<String>>(mut self, ids: impl IntoIterator<Item = I>) -> Self {
        self.gpu_ids = Some(ids.into_iter().map(Into::into).collect());
        self
    }

    /// Offers an amount of a custom resource, such as licences.
    pub fn resource(mut self, name: impl Into<String>, amount: u64) -> Self {
        self.resources.insert(name.into(), amount);
        self
    }

    /// Returns the amounts that the node offers, and the ids of its GPUs.
    pub(super) fn offered_resources(&self) -> Result<(Resources, Vec<String>), Diagnostic> {
        let config_error = |why: String| Diagnostic::new(Code::Config, why);
        parse::resource_names(self.resources.keys()).map_err(config_error)?;

        // Start with the machine's amounts, and let the settings override them. A node without slots runs no tasks, so
        // it detects nothing.
        let detects = self.slots > 0 && !self.has_too_many_labels_to_detect();
        let mut resources = if detects { detected() } else { Resources::default() };
        self.resources.iter().for_each(|(name, amount)| resources.set(name, *amount));

        // Choose the ids of the GPUs. `choose` takes the first `gpu_count` of the ids, or all if no count is set.
        // `inherited` returns the ids in `CUDA_VISIBLE_DEVICES`, if that variable is set.
        let gpu_count = self.resources.get("gpus").copied();
        let ids = match (self.gpu_ids.clone(), gpus::inherited().filter(|_| detects || gpu_count.is_some())) {
            // Ids in the settings come first.
            (Some(ids), _) => gpus::choose(gpu_count, ids),
            // If the detection is known to find every GPU, leave out the inherited ids that the machine lacks.
            (None, Some(ids)) if gpu_count.is_none() && tenure_platform::system().counts_all_gpus() => {
                Ok(existing_gpu_ids(ids, resources.gpus))
            }
            // This is like `choose`, but an empty variable hides all GPUs, so a count above zero is then an error.
            (None, Some(ids)) => gpus::choose_inherited(gpu_count, ids),
            // Without any ids, `choose` numbers the GPUs from 0.
            (None, None) => gpus::choose(Some(resources.gpus), Vec::new()),
        };
        let ids = ids.map_err(config_error)?;
        resources.gpus = ids.len() as u64;
        resources.check().map_err(|why| config_error(Diagnostic::from(Error::from(why)).message))?;
        Ok((resources, ids))
    }

    /// Returns true if the node's offer has no space for detected resources. In its encoding, labels and resources
    /// share a limited number of entries.
    pub(super) fn has_too_many_labels_to_detect(&self) -> bool {
        let mut resources = Resources::from_iter([("cpus", 1), ("memory", 1), ("gpus", 1)]);
        self.resources.iter().for_each(|(name, amount)| resources.set(name, *amount));
        self.labels.len() + SPARE_LABELS > WorkerOffer { resources, ..WorkerOffer::default() }.max_labels()
    }
}

/// Returns the resources of this machine, within the limits of its container.
fn detected() -> Resources {
    Resources::from_iter([
        ("cpus", std::thread::available_parallelism().map_or(1, |count| count.get() as u64)),
        ("memory", tenure_platform::system().memory_limit().map_or(0, memory_for_tasks)),
        ("gpus", tenure_platform::system().gpus().min(gpus::MAX) as u64),
    ])
}

/// Returns the ids from `CUDA_VISIBLE_DEVICES` that a machine with `count` GPUs can have. As in CUDA, the first number
/// that is too high ends the list. An id that is not a number counts if the machine has any GPU.
fn existing_gpu_ids(ids: Vec<String>, count: u64) -> Vec<String> {
    ids.into_iter().take_while(|id| id.parse::<u64>().map_or(count > 0, |number| number < count)).collect()
}

/// Returns the memory that is left beside the node and the system, rounded down to whole MiB.
fn memory_for_tasks(limit: u64) -> u64 {
    let kept = (limit / 10).clamp(RESERVE_MIN, RESERVE_MAX).min(limit / 2);
    (limit - kept).min(Resources::MAX_AMOUNT) / MIB * MIB
}

const MIB: u64 = 1 << 20;

/// The bounds on the memory that a node keeps for itself and the system.
const RESERVE_MIN: u64 = 256 * MIB;
const RESERVE_MAX: u64 = 4096 * MIB;

/// The number of labels that are kept free for the other fields of an offer that are encoded like labels, and for
/// reporting a failing task type.
const SPARE_LABELS: usize = 5;

#[cfg(test)]
mod tests {
    use super::*;

    fn plain() -> Builder {
        Builder::new("photos".into())
    }

    #[test]
    fn settings_replace_what_is_detected() {
        assert!(plain().offered_resources().unwrap().0.cpus > 0);
        assert!(plain().slots(0).offered_resources().unwrap().0.is_empty());
        let builder = plain().cpus(96).memory(0).gpu_ids(["4", "6"]).gpus(1).resource("seats", 2);
        let (resources, ids) = builder.offered_resources().unwrap();
        assert_eq!(resources.to_string(), "cpus=96 gpus=1 seats=2");
        assert_eq!(ids, ["4"]);
    }

    #[test]
    fn inherited_gpus_that_the_machine_lacks_are_not_offered() {
        let ids = ["MIG-8f6e", "1", "2", "0"].map(String::from);
        assert_eq!(existing_gpu_ids(ids.to_vec(), 2), ["MIG-8f6e", "1"]);
        assert!(existing_gpu_ids(ids.to_vec(), 0).is_empty());
    }

    #[test]
    fn invalid_resources_are_refused() {
        for builder in [
            plain().gpu_ids(["0", "0"]),
            plain().gpus(u64::MAX),
            plain().resource("a b", 1),
            plain().resource("gpu", 1),
        ] {
            assert_eq!(builder.offered_resources().unwrap_err().code, Code::Config);
        }
    }

    #[test]
    fn a_node_with_all_labels_starts_with_a_warning() {
        let mut builder = (0..63).fold(plain(), |builder, number| builder.label(format!("label{number}"), "yes"));
        assert!(builder.check().is_ok());
        assert_eq!(builder.warnings().len(), 1);
    }

    #[test]
    fn a_node_keeps_some_memory() {
        assert_eq!([128, 1024, 10_240, 102_400].map(|mib| memory_for_tasks(mib * MIB) / MIB), [64, 768, 9216, 98_304]);
    }
}
