//! The resources that `tenure worker exec` offers. It detects none, because several workers may share a machine.

use std::collections::BTreeMap;

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_sdk::handler::gpus;

use crate::tasks::options::headings;

#[derive(Debug, clap::Args)]
pub(super) struct OfferArgs {
    /// Number of CPUs to offer to tasks that request CPUs
    #[arg(long, value_name = "COUNT", help_heading = headings::OFFER)]
    cpus: Option<u64>,
    /// Memory to offer to tasks that request memory, such as 16GiB
    #[arg(long, value_parser = parse::memory, value_name = "SIZE", help_heading = headings::OFFER)]
    memory: Option<u64>,
    /// Number of GPUs to offer. The worker uses the first GPUs in CUDA_VISIBLE_DEVICES, or else GPUs 0, 1 and so on
    #[arg(long, value_name = "COUNT", help_heading = headings::OFFER)]
    gpus: Option<u64>,
    /// IDs of the GPUs to offer
    #[arg(long, value_delimiter = ',', value_name = "ID,ID,…", help_heading = headings::OFFER)]
    gpu_ids: Vec<String>,
    /// Amount of a custom resource to offer, such as `licence=2`; may be repeated
    #[arg(long, value_parser = parse::resource, value_name = "NAME=N", help_heading = headings::OFFER)]
    resource: Vec<(String, u64)>,
}

impl OfferArgs {
    /// Returns the amounts other than GPUs, and the ids of the GPUs.
    pub(super) fn resolve(self) -> Result<(BTreeMap<String, u64>, Vec<String>), Diagnostic> {
        let mut amounts = parse::amounts_by_name(&self.resource).map_err(|why| Diagnostic::new(Code::Usage, why))?;
        amounts.extend(self.cpus.map(|count| ("cpus".to_owned(), count)));
        amounts.extend(self.memory.map(|bytes| ("memory".to_owned(), bytes)));
        amounts.retain(|_, amount| *amount > 0);

        // `--gpus` without `--gpu-ids` chooses among the GPUs to which this process is restricted by its environment,
        // for example by `CUDA_VISIBLE_DEVICES`. Otherwise, `choose` takes the first `--gpus` of the given ids, or all
        // of them without a count. If no ids are given, it numbers the GPUs from 0.
        let inherited = gpus::inherited().filter(|_| self.gpus.is_some() && self.gpu_ids.is_empty());
        let ids = match inherited {
            Some(ids) => gpus::choose_inherited(self.gpus, ids),
            None => gpus::choose(self.gpus, self.gpu_ids),
        };
        Ok((amounts, ids.map_err(|why| Diagnostic::new(Code::Usage, why))?))
    }
}
