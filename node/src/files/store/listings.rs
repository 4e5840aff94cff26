//! The listing and deletion of the objects of this cluster. The state machine decides which objects are deleted.
//!
//! A sweep of the store reads a long listing one page at a time, with a separate request for each page. So the store
//! keeps each unfinished listing open, under a number that the state machine has chosen.

use std::io;
use std::time::Duration;

use futures_util::TryStreamExt as _;
use tenure_protocol::ClusterId;
use tenure_protocol::files::StoredObject;

use super::probes::PROBE;
use super::{Store, TIMEOUT, object_name, parse_object_name, with_timeout};

impl Store {
    /// Returns the next page of the listing with the number `listing`, or `None` at its end. Also deletes the test
    /// objects that the nodes' probes have left behind.
    pub(crate) async fn list_page(
        &self,
        cluster: ClusterId,
        listing: u64,
        is_first: bool,
    ) -> Result<Option<Vec<StoredObject>>, String> {
        let continued = self.listings.lock().remove(&listing);
        let begun = is_first.then(|| self.backend.clone().list(cluster.to_string()));
        let mut pages = begun.or(continued).ok_or("the listing of the store has expired")?;
        let page = with_timeout(TIMEOUT, pages.try_next()).await.map_err(|error| self.explain(&error))?;
        let Some(names) = page else { return Ok(None) };
        self.delete_names(cluster, names.iter().filter(|name| name.starts_with(PROBE)).cloned().collect()).await?;
        let mut listings = self.listings.lock();
        listings.insert(listing, pages);
        // A caller that fails midway leaves its listing open, so the oldest one is dropped.
        if listings.len() > LISTINGS_MAX {
            listings.pop_first();
        }
        Ok(Some(names.iter().filter_map(|name| parse_object_name(name)).collect()))
    }

    pub(crate) async fn delete(&self, cluster: ClusterId, objects: &[StoredObject]) -> Result<(), String> {
        self.delete_names(cluster, objects.iter().copied().map(object_name).collect()).await
    }

    async fn delete_names(&self, cluster: ClusterId, names: Vec<String>) -> Result<(), String> {
        if names.is_empty() {
            return Ok(());
        }
        let keys = names.iter().map(|name| format!("{cluster}/{name}")).collect();
        with_timeout(DELETE_TIMEOUT, self.backend.delete(keys)).await.map_err(|error| self.explain(&error))
    }

    /// Records the fault behind an error, and returns a message for it.
    fn explain(&self, error: &io::Error) -> String {
        self.record_fault(error);
        format!("the store cannot be used: {error}")
    }
}

/// Maximum number of open listings. The periodic deletion of unneeded objects, an erasure and a test have one each.
const LISTINGS_MAX: usize = 8;

/// Time limit for deleting the objects of one page.
const DELETE_TIMEOUT: Duration = Duration::from_mins(1);
