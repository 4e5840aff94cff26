//! The commands of scripts about files. Each begins with the word `files`.
//!
//! In a script, every attempt that succeeds writes an output, and every other attempt writes a log.

use super::faults::FIRST_UPLOAD;
use super::*;
use crate::world::Seen;

impl World {
    /// Runs a command. `hosts` has the index of each host by its name.
    pub fn files_by_script(&mut self, words: &[&str], hosts: &BTreeMap<String, usize>) {
        let host = |name: &str| *hosts.get(name).unwrap_or_else(|| panic!("no host is called {name}"));
        match *words {
            ["outputs", size] => self.files.scripted_bytes = if size == "large" { LARGE_FILE + 1 } else { 0 },
            ["disk", name, "tight"] => self.disk_mut(host(name)).space = DiskSpace::Tight,
            ["disk", name, "full"] => self.disk_mut(host(name)).space = DiskSpace::Full,
            ["disk", name, "ample"] => self.disk_mut(host(name)).space = DiskSpace::Ample,
            ["store", state] => {
                (self.files.is_store_down, self.files.is_store_hanging) = (state == "down", state == "hanging")
            }
            ["unmount", name] => self.disk_mut(host(name)).unmounted_store = Some(BTreeSet::new()),
            ["upload", name] => self.upload_file(host(name)),
            ["cache", name] => self.cache_file(host(name), self.newest_file()),
            ["damage", name] => self.damage_file(host(name), self.newest_file()),
            ["end-keep"] => self.files.past_keep.extend(self.files.all.keys().map(|id| id.task())),
            ["read", name] => self.read_file(host(name), self.newest_file()),
            ["hand-over", name] => self.order_pass(host(name), MaintenancePass::HandOver),
            ["erase", name] => self.order_pass(host(name), MaintenancePass::Erase),
            ["shut-down", name] => self.begin_file_shutdown(host(name)),
            ["hold-transfers"] => self.files.held_transfers = Some(Vec::new()),
            ["release-transfers"] => {
                let held = self.files.held_transfers.take().unwrap_or_default();
                held.into_iter().for_each(|arrival| self.queue.add(self.time, arrival));
            }
            ["check"] => self.files_come_to_rest().expect("no script breaks an invariant"),
            ["show"] => {
                let lines = self.describe_files(hosts);
                self.seen.as_mut().expect("a script has an output").extend(lines.into_iter().map(Seen::Line));
            }
            _ => panic!("unknown command about files: {words:?}"),
        }
    }

    fn newest_file(&self) -> FileId {
        *self.files.all.keys().next_back().expect("a file was written")
    }

    /// Returns a line for each file with its places, and one for each alarm of a node.
    fn describe_files(&self, hosts: &BTreeMap<String, usize>) -> Vec<String> {
        let mut lines = Vec::new();
        for &id in self.files.all.keys() {
            let copies = hosts.iter().filter_map(|(name, at)| Some(describe(name, self.disk(*at).files.get(&id)?)));
            let mut places = Vec::from_iter(copies.chain(self.files.store.contains(&id).then(|| "the store".into())));
            places.extend(places.is_empty().then(|| "nowhere".into()));
            let name = match id.kind {
                FileKind::Upload => format!("upload {}", id.task().0 + 1 - FIRST_UPLOAD),
                _ => id.to_string(),
            };
            lines.push(format!("{name}: {}", places.join(", ")));
        }
        for (name, &at) in hosts {
            let (Some(machine), now) = (self.machine(at), self.hosts[at].local(self.time)) else { continue };
            let sole = machine.sole_outputs(now);
            lines.extend((sole > 0).then(|| format!("{name} counts {sole} without a copy")));
            lines.extend(
                machine.lost_outputs().map(|it| format!("{name} reports {} lost, first {}", it.count, it.first)),
            );
            lines
                .extend(machine.is_store_unshared(now).then(|| format!("{name} reports that its store is not shared")));
        }
        lines
    }
}

fn describe(host: &str, copy: &DiskCopy) -> String {
    match copy {
        DiskCopy { is_intact: false, .. } => format!("{host} (damaged)"),
        DiskCopy { dir: OutputDir::Spare, .. } => format!("{host} (spare)"),
        DiskCopy { is_durable: false, .. } => format!("{host} (not synced)"),
        _ => host.to_owned(),
    }
}
