//! A check for tests: all sums and indexes of the tasks still agree with the records.

use crate::image::ImageEntry;
use crate::prefix_quotas::Charged as _;
use crate::tasks::{Records, Tasks};

impl Tasks {
    /// Computes hashes, counts and indexes again from the records, and compares them.
    #[inline]
    pub fn assert_coherent(&self) {
        self.records.assert_copies_are_current();
        let mut fresh = Self { rules: self.rules, permits: self.permits.without_tasks(), ..Self::default() };
        fresh.records.weigh(self.records.sizes().weights);
        fresh.count_prefixes(self.records.by_prefix());
        fresh.set_prefix_quotas(self.prefix_quotas.clone());
        fresh.restore_totals(self.totals());
        for stored in self.records.values() {
            stored.assert_coherent();
            assert!(fresh.enter(stored.record().rehashed().sealed(0)), "two tasks have one key");
        }
        for entry in (Self { records: Records::default(), ..self.clone() }).into_entries() {
            let ImageEntry::Item(item) = entry else { unreachable!("the records are left out") };
            assert!(fresh.restore_row(item.clone()), "{item:?} could not be restored");
        }
        assert_eq!(&fresh, self, "an index, count or hash of the tasks drifted");
    }
}
