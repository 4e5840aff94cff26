//! Random changes for a store. They depend only on the seed.

use bytes::Bytes;
use tenure_protocol::durable::{Ballot, ConfState, Durable, Entry, Genesis, HardState, Payload, Persist, SnapMeta};
use tenure_protocol::{ClusterId, ClusterTime, Epoch, Index, LogId, NodeId};
use tenure_state::dice::Dice;

use super::super::StoreChange;

/// Makes changes that follow one another, and applies them to a simple model.
#[derive(Clone, Debug)]
pub(super) struct Script {
    dice: Dice,
    /// The data that a store must hold after all changes so far.
    pub(super) model: Durable,
    /// The chunks of the node's own snapshot that is not complete yet.
    draft: Vec<Bytes>,
    is_saving: bool,
    seq: u64,
}

impl Script {
    /// Continues from the data that a store holds when it is opened.
    pub(super) fn new(seed: u64, model: Durable) -> Self {
        Self { dice: Dice(seed), model, draft: Vec::new(), is_saving: true, seq: 0 }
    }

    /// Adapts the model to a store that was opened again. Incomplete snapshots and the one before the current one are
    /// gone.
    pub(super) fn forget(&mut self) {
        self.draft.clear();
        self.model.staged = None;
        self.model.former = None;
    }

    /// Does the same without snapshots of this node, whose chunks the thread of a store makes itself.
    pub(super) fn without_saves(seed: u64, model: Durable) -> Self {
        Self { is_saving: false, ..Self::new(seed, model) }
    }

    /// Returns one to four changes for one commit.
    pub(super) fn commit(&mut self) -> Vec<StoreChange> {
        (0..=self.dice.below(4)).map(|_| self.change()).collect()
    }

    /// Returns the next change. The model has applied it.
    pub(super) fn change(&mut self) -> StoreChange {
        match self.dice.below(8) {
            0 if self.is_saving && self.model.last_index() > Index(0) => self.save(),
            1 => self.stage(),
            2 if self.model.former.is_some() => self.forget_former(),
            _ => StoreChange::Batch(self.batch()),
        }
    }

    /// Returns the next batch. The model has applied it.
    pub(super) fn batch(&mut self) -> Persist {
        self.seq += 1;
        let mut batch = Persist { seq: self.seq, ..Persist::default() };
        let epoch = self.model.hard_state.epoch;
        if self.dice.one_in(20) {
            batch.promised =
                Some(Ballot { round: self.model.promised.round + 1, node: NodeId(1 + self.dice.below(5)) });
        }
        if self.dice.one_in(60) && self.model.snapshot.is_none() && self.model.staged.is_none() {
            batch.genesis = Some(self.genesis());
        } else if self.dice.one_in(4) {
            let vote = self.dice.one_in(2).then(|| NodeId(1 + self.dice.below(5)));
            batch.hard_state = Some(HardState { epoch: Epoch(epoch.0 + self.dice.below(2)), vote });
        }
        let mut after = self.model.clone();
        after.apply(&batch);
        if self.dice.one_in(6) {
            let back = self.dice.below(8);
            batch.truncate_from = Some(Index((after.last_index().0 + 2).saturating_sub(back)));
        }
        if let Some((last, _)) = &after.staged
            && *last > after.base
            && self.dice.one_in(3)
        {
            batch.install = Some(Box::new(meta(*last)));
        }
        after.apply(&Persist { genesis: None, hard_state: None, ..batch.clone() });
        if let Some(snapshot) = &after.snapshot
            && self.dice.one_in(5)
        {
            let covered = after.entries.iter().filter(|entry| entry.id <= snapshot.meta.last).map(|entry| entry.id);
            batch.compact_to = choose(&mut self.dice, covered);
        }
        after.apply(&Persist { compact_to: batch.compact_to, ..Persist::default() });
        if !self.dice.one_in(5) {
            batch.append = (1..=1 + self.dice.below(4)).map(|n| self.entry(after.last_index().0 + n)).collect();
        }
        if self.dice.one_in(3) {
            batch.commit_hint = Some(Index(self.dice.below(after.last_index().0 + 1)));
        }
        self.model.apply(&batch);
        if batch.install.is_some() {
            self.draft.clear();
        }
        batch
    }

    /// Returns the next chunk of a snapshot of this node.
    fn save(&mut self) -> StoreChange {
        if self.dice.one_in(10) {
            self.draft.clear();
        }
        let (place, chunk) = (place(&self.draft), self.chunk());
        self.draft.push(chunk.clone());
        let last = choose(&mut self.dice, self.model.entries.iter().map(|entry| entry.id)).unwrap_or(self.model.base);
        let whole = self.dice.one_in(3).then(|| meta(last));
        if let Some(meta) = &whole {
            let chunks = std::mem::take(&mut self.draft);
            self.model.keep(meta.clone(), || chunks);
        }
        StoreChange::Save { place, chunk, whole }
    }

    /// Forgets the snapshot before the current one, or one that does not exist.
    fn forget_former(&mut self) -> StoreChange {
        let former = self.model.former.as_ref().map_or(self.model.base, |former| former.meta.last);
        let last = if self.dice.one_in(3) { self.model.base } else { former };
        self.model.forget(last);
        StoreChange::Forget { last }
    }

    /// Returns the next chunk of a snapshot from another node. Our log may or may not hold its last entry.
    fn stage(&mut self) -> StoreChange {
        let ahead = Index(self.model.base.index.0 + 1 + self.dice.below(12));
        let ahead = LogId { epoch: self.model.hard_state.epoch, index: ahead };
        let (last, mut chunks) =
            self.model.staged.take().filter(|_| !self.dice.one_in(6)).unwrap_or((ahead, Vec::new()));
        let (place, chunk) = (place(&chunks), self.chunk());
        chunks.push(chunk.clone());
        self.model.staged = Some((last, chunks));
        StoreChange::Stage { last, place, chunk }
    }

    fn chunk(&mut self) -> Bytes {
        let len = if self.dice.one_in(20) { 50_000 } else { self.dice.below(3000) };
        self.bytes(len)
    }

    fn genesis(&mut self) -> Genesis {
        Genesis {
            cluster: ClusterId(u128::from(self.dice.any())),
            ballot: self.model.promised,
            voters: (1..=3).map(NodeId).collect(),
            target: 3,
        }
    }

    /// Returns an entry. Most are small, some larger than a page, and a few larger than many pages.
    fn entry(&mut self, index: u64) -> Entry {
        let len = match self.dice.below(40) {
            0 => 60_000,
            1..=4 => 5_000,
            _ => self.dice.below(300),
        };
        Entry {
            id: LogId { epoch: self.model.hard_state.epoch, index: Index(index) },
            time: ClusterTime(index * 10),
            payload: Payload::Commands(self.bytes(len)),
        }
    }

    fn bytes(&mut self, len: u64) -> Bytes {
        let fill = u8::try_from(self.dice.below(256)).expect("below 256");
        Bytes::from(vec![fill; usize::try_from(len).expect("a small number")])
    }
}

/// Returns true if a store that was opened again holds the expected data. Its incarnation has grown. It may have
/// forgotten the snapshot that was being received, and the one before the current one.
pub(super) fn same(found: &Durable, expected: &Durable) -> bool {
    let Durable { incarnation, staged, former, .. } = found.clone();
    *found == Durable { incarnation, staged, former, ..expected.clone() }
}

/// Returns the description of a snapshot that ends with this entry.
pub(super) fn meta(last: LogId) -> SnapMeta {
    SnapMeta { last, time: ClusterTime(last.index.0 * 10), conf: ConfState::default() }
}

/// Returns the place of the next chunk.
fn place(chunks: &[Bytes]) -> u32 {
    u32::try_from(chunks.len()).expect("a small number")
}

fn choose<T>(dice: &mut Dice, from: impl Iterator<Item = T> + Clone) -> Option<T> {
    let count = from.clone().count() as u64;
    from.into_iter().nth(usize::try_from(dice.below(count.max(1))).expect("a small number"))
}
