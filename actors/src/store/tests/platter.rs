//! A disk in memory that can lose power and fail. It holds two files: the journal, and after it the redb file. They
//! fail together and are synced separately.
//!
//! For each sector, the disk keeps every content since the last sync. A page cache or a drive may have written any of
//! them. After a power loss, each sector holds one of them, independently of the others. A single sector is never
//! written in part.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::mem;
use std::sync::Arc;

use parking_lot::Mutex;
use redb::{BackendError, StorageBackend};
use tenure_state::dice::Dice;

use super::super::journal;

/// The disk. All clones are the same disk.
#[derive(Clone)]
pub(in super::super) struct Platter(Arc<Mutex<State>>);

/// A function that is called before every write, resize and sync, with the current state of the disk.
type Watcher = Box<dyn FnMut(&State) + Send>;

/// The content of a disk and its planned errors.
#[derive(Default)]
pub(super) struct State {
    /// The content that a reader sees.
    cached: Vec<u8>,
    /// The content that certainly survives a power loss.
    synced: Vec<u8>,
    /// Other contents that may survive, by sector, the oldest first.
    pending: BTreeMap<usize, Vec<Vec<u8>>>,
    /// Other lengths that may survive.
    lengths: Vec<usize>,
    /// Number of writes, resizes and syncs.
    steps: u64,
    /// Number of syncs among them.
    syncs: u64,
    fault: Option<Fault>,
    /// Number of reads that still succeed. After them, all reads fail.
    reads_left: Option<u64>,
    is_dead: bool,
    watcher: Option<Watcher>,
}

/// An error at a step.
#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    /// The power fails before the step.
    Crash { at: u64 },
    /// The step fails. If `lasts`, all later ones fail too.
    Fail { at: u64, kind: io::ErrorKind, lasts: bool },
}

/// The part of the data without a sync that survives a power loss.
#[derive(Clone, Copy, Debug)]
pub(super) enum Loss {
    /// All of it is lost.
    All,
    /// None of it is lost.
    None,
    /// Random for each sector: the latest content with a probability of `latest` / 64, otherwise any other.
    Some { latest: u64 },
}

impl Loss {
    /// Returns a random kind of loss. Often almost nothing is lost.
    pub(super) fn any(dice: &mut Dice) -> Self {
        match dice.below(6) {
            0 => Self::All,
            1 => Self::None,
            2 => Self::Some { latest: 0 },
            3 => Self::Some { latest: 32 },
            4 => Self::Some { latest: 58 },
            _ => Self::Some { latest: 62 },
        }
    }
}

impl Platter {
    /// Creates a disk that holds `image` durably.
    pub(super) fn new(image: Vec<u8>) -> Self {
        Self(Arc::new(Mutex::new(State { cached: image.clone(), synced: image, ..State::default() })))
    }

    /// Plans an error. Its step is counted from now.
    pub(super) fn arm(&self, fault: Fault) {
        let mut state = self.0.lock();
        let now = state.steps;
        state.fault = Some(match fault {
            Fault::Crash { at } => Fault::Crash { at: now + at },
            Fault::Fail { at, kind, lasts } => Fault::Fail { at: now + at, kind, lasts },
        });
    }

    /// Makes all reads fail after this number of them.
    pub(super) fn fail_reads(&self, after: u64) {
        self.0.lock().reads_left = Some(after);
    }

    /// Calls `watcher` before every step from now on.
    pub(super) fn watch(&self, watcher: impl FnMut(&State) + Send + 'static) {
        self.0.lock().watcher = Some(Box::new(watcher));
    }

    /// Turns the power off. All later operations fail.
    pub(super) fn kill(&self) {
        let mut state = self.0.lock();
        state.is_dead = true;
        state.watcher = None;
    }

    /// Returns the content that is found after a power loss now.
    pub(super) fn image(&self, loss: Loss, dice: &mut Dice) -> Vec<u8> {
        self.0.lock().image(loss, dice)
    }

    /// Returns the number of writes, resizes and syncs, and the number of syncs among them.
    pub(super) fn steps(&self) -> (u64, u64) {
        let state = self.0.lock();
        (state.steps, state.syncs)
    }

    /// Returns the length of the disk, in bytes.
    pub(super) fn len(&self) -> usize {
        self.0.lock().cached.len()
    }

    /// Returns the journal on the disk.
    pub(in super::super) fn journal(&self) -> Part {
        Part { platter: self.clone(), is_journal: true }
    }

    /// Returns the redb file on the disk.
    pub(in super::super) fn engine(&self) -> Part {
        Part { platter: self.clone(), is_journal: false }
    }
}

impl State {
    /// Returns the content that is found after a power loss now.
    pub(super) fn image(&self, loss: Loss, dice: &mut Dice) -> Vec<u8> {
        let mut image = self.synced.clone();
        for (&sector, contents) in &self.pending {
            if let Some(content) = survivor(contents, loss, dice) {
                let from = sector * SECTOR;
                image.resize(image.len().max(from + content.len()), 0);
                image[from..from + content.len()].copy_from_slice(content);
            }
        }
        let len = survivor(&self.lengths, loss, dice).copied().unwrap_or(self.synced.len());
        image.resize(len, 0);
        image
    }

    /// Counts a step, or returns the planned error.
    fn step(&mut self) -> io::Result<()> {
        if let Some(mut watcher) = self.watcher.take() {
            watcher(self);
            self.watcher = Some(watcher);
        }
        let step = self.steps;
        self.steps += 1;
        match self.fault {
            _ if self.is_dead => return Err(io::Error::other("the power is off")),
            Some(Fault::Crash { at }) if step >= at => {
                self.is_dead = true;
                return Err(io::Error::other("the power went off"));
            }
            Some(Fault::Fail { at, kind, lasts }) if step == at || (lasts && step > at) => return Err(kind.into()),
            _ => {}
        }
        Ok(())
    }

    /// Makes one of the files durable.
    fn sync(&mut self, part: &Part) {
        self.syncs += 1;
        if !part.is_journal || self.cached.len() == journal::LEN {
            self.synced.resize(self.cached.len(), 0);
            self.lengths.clear();
        }
        for sector in self.take_pending(part).into_keys() {
            let (from, to) = span(sector, self.cached.len());
            self.synced[from..to].copy_from_slice(&self.cached[from..to]);
        }
    }

    /// Handles a failed sync. The kernel then treats the pages as written even if they are not, so no later sync writes
    /// them.
    fn forget_pending(&mut self, part: &Part) {
        let mut dice = Dice(self.steps);
        let mut forgotten = Self { synced: self.synced.clone(), pending: self.take_pending(part), ..Self::default() };
        if !part.is_journal {
            forgotten.lengths = mem::take(&mut self.lengths);
        }
        self.synced = forgotten.image(Loss::Some { latest: 32 }, &mut dice);
    }

    /// Takes the pending contents of one of the files.
    fn take_pending(&mut self, part: &Part) -> BTreeMap<usize, Vec<Vec<u8>>> {
        let behind = self.pending.split_off(&(journal::LEN / SECTOR));
        if part.is_journal { mem::replace(&mut self.pending, behind) } else { behind }
    }
}

/// One of the files on a disk.
pub(in super::super) struct Part {
    platter: Platter,
    is_journal: bool,
}

impl Part {
    /// Returns the place on the disk where the file begins.
    fn front(&self) -> usize {
        if self.is_journal { 0 } else { journal::LEN }
    }

    /// Returns the place on the disk for an offset in the file.
    fn place(&self, offset: u64) -> io::Result<usize> {
        usize::try_from(offset).map(|offset| self.front().saturating_add(offset)).map_err(io::Error::other)
    }
}

impl StorageBackend for Part {
    fn len(&self) -> Result<u64, BackendError> {
        let len = self.platter.len();
        Ok(if self.is_journal { len.min(journal::LEN) } else { len.saturating_sub(journal::LEN) } as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let mut state = self.platter.0.lock();
        if let Some(left) = &mut state.reads_left {
            *left = left.checked_sub(1).ok_or_else(|| io::Error::other("the disk cannot be read"))?;
        }
        let from = self.place(offset)?;
        let found = state.cached.get(from..from.saturating_add(out.len()));
        out.copy_from_slice(found.ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let mut state = self.platter.0.lock();
        state.step()?;
        let len = self.place(len)?;
        assert!(!self.is_journal || state.cached.len() <= len, "a journal has one length for ever");
        state.cached.resize(len, 0);
        state.lengths.push(len);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let mut state = self.platter.0.lock();
        if let Err(error) = state.step() {
            if !state.is_dead {
                state.forget_pending(self);
            }
            return Err(error.into());
        }
        state.sync(self);
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut state = self.platter.0.lock();
        let state = &mut *state;
        let was_dead = state.is_dead;
        let result = state.step();
        if was_dead {
            return Ok(result?);
        }
        let from = self.place(offset)?;
        // A write that fails may have been carried out in part.
        let to = from.saturating_add(if result.is_ok() { data.len() } else { data.len() / 2 });
        let Some(room) = state.cached.get_mut(from..to) else {
            return Err(BackendError::Io(io::ErrorKind::UnexpectedEof.into()));
        };
        room.copy_from_slice(&data[..to - from]);
        for sector in from / SECTOR..to.div_ceil(SECTOR) {
            let (from, to) = span(sector, state.cached.len());
            state.pending.entry(sector).or_default().push(state.cached[from..to].to_vec());
        }
        Ok(result?)
    }
}

impl fmt::Debug for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Part")
    }
}

/// Returns the content that survives a power loss. `None` is the synced one.
fn survivor<'a, T>(contents: &'a [T], loss: Loss, dice: &mut Dice) -> Option<&'a T> {
    match loss {
        _ if contents.is_empty() => None,
        Loss::All => None,
        Loss::None => contents.last(),
        Loss::Some { latest } if dice.below(64) < latest => contents.last(),
        Loss::Some { .. } => {
            let choice = usize::try_from(dice.below(contents.len() as u64)).expect("a small number");
            choice.checked_sub(1).map(|index| &contents[index])
        }
    }
}

/// Returns the begin and end of a sector on a disk of this length.
fn span(sector: usize, len: usize) -> (usize, usize) {
    (sector * SECTOR, len.min((sector + 1) * SECTOR))
}

/// The smallest unit that a drive writes as a whole, in bytes.
const SECTOR: usize = 512;
