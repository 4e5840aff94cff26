//! The resources for which tasks wait.

use serde::{Deserialize, Serialize};

use super::{Demand, Demands};
use crate::Resources;
use crate::tasks::Tasks;

/// The answer to [`Query::ResourceDemands`](crate::Query::ResourceDemands).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ResourceDemands {
    /// The tasks that are due and wait for a worker, with the amounts that each of them asks for.
    pub demands: Vec<(Demand, Resources)>,
    /// True if there were too many tasks to look at all.
    pub is_cut: bool,
}

impl Tasks {
    /// Returns the demands of the kinds that begin with the prefix.
    pub(crate) fn resource_demands(&self, prefix: &str) -> ResourceDemands {
        let Demands { by_need, is_cut, .. } =
            self.demands(prefix, Demands { by_resources: true, ..Demands::default() });
        ResourceDemands { demands: by_need.into_iter().map(|((.., asked), demand)| (demand, asked)).collect(), is_cut }
    }
}
