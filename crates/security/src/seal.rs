//! Sealed datagrams: encrypted with AES-256-GCM, and authenticated together with their header.
//!
//! Gossip uses UDP, so the TLS of the links does not protect it. In a cluster with a secret, the crate `membership`
//! therefore *seals* each datagram that it sends, and *opens* (verifies and decrypts) each datagram that it receives.
//!
//! | bytes | content |
//! |---|---|
//! | 3 | `Tn` and the version, 2 |
//! | 4 | the public name of the secret, a short id that tells the receiver which key to use |
//! | 8 | the node id of the sender |
//! | 8 | a random number that the sender's process chose when it started |
//! | 8 | the number of the datagram, from 1 |
//! | … | the encrypted datagram |
//! | 16 | the authentication tag |
//!
//! # Invariants
//!
//! * Each process of a node has its own key, and counts its datagrams. So no key is used twice with one nonce, not even
//!   after a restart, or by a copy of the node.
//! * Nothing of a datagram is used before its tag was checked. Datagrams without a valid tag leave no trace in memory.
//! * A datagram is accepted once, as long as this process remembers its sender. A restarted process accepts an old one
//!   again. That is harmless, because gossip ignores outdated updates.

use std::collections::BTreeMap;
use std::sync::Arc;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

use crate::keyring::{DerivedKeys, KeySet, Keyring, name};

/// Seals the datagrams of one process, and opens the datagrams of other processes.
pub struct Seal {
    keyring: Arc<Keyring>,
    /// The keys from which `sending` and `senders` were derived. A keyring can have several secrets, so that a secret
    /// can be replaced. The first one seals, and all of them open.
    keys: Arc<KeySet>,
    /// The beginning of the header: everything but the number of the datagram.
    head: [u8; HEADER_BYTES - 8],
    /// The key with which this process seals its datagrams.
    sending: LessSafeKey,
    /// The number of datagrams that this process has sealed. The nonce is made from it.
    count: u64,
    /// The processes from which valid datagrams have arrived.
    senders: BTreeMap<SenderId, KnownSender>,
    /// Counts the opened datagrams, to find the sender that was silent for the longest time.
    opened: u64,
}

/// The reason why a datagram was not opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unsealed {
    /// The datagram is not sealed.
    #[error("it is not encrypted: its sender has no secret, or is not a node")]
    Open,
    /// The secret is not known here.
    #[error("it is encrypted with another secret, or for another cluster name ({0})")]
    OtherSecret(String),
    /// The tag is wrong.
    #[error("it was damaged or forged")]
    Forged,
    /// The datagram was opened before, or is very old.
    #[error("it is a replay of an earlier message")]
    Repeated,
}

/// Identifies a process: the name of the secret, the node and the random number.
type SenderId = [u8; 20];

/// A process whose datagrams were opened.
struct KnownSender {
    key: LessSafeKey,
    window: ReplayWindow,
    /// The value of `Seal::opened` when this sender's last datagram was opened.
    heard: u64,
}

/// The numbers of the datagrams that have arrived.
struct ReplayWindow {
    highest: u64,
    /// One bit for each of the last numbers, at the position `number % WINDOW`.
    arrived: [u64; (WINDOW / 64) as usize],
}

impl Seal {
    /// Creates the seal of a process of the node `sender`.
    ///
    /// # Panics
    ///
    /// Panics if the operating system has no random numbers.
    #[must_use]
    pub fn new(keyring: Arc<Keyring>, sender: u64) -> Self {
        let mut process = [0; 8];
        aws_lc_rs::rand::fill(&mut process).expect("the operating system has random numbers");
        Self::for_process(keyring, sender, u64::from_be_bytes(process))
    }

    fn for_process(keyring: Arc<Keyring>, sender: u64, process: u64) -> Self {
        let keys = keyring.keys();
        let mut head = [0; HEADER_BYTES - 8];
        head[..SECRET_AT].copy_from_slice(&MAGIC);
        head[NODE_AT..RANDOM_AT].copy_from_slice(&sender.to_be_bytes());
        head[RANDOM_AT..].copy_from_slice(&process.to_be_bytes());
        let sending = switch_secret(&mut head, keys.first());
        Self { keyring, keys, head, sending, count: 0, senders: BTreeMap::new(), opened: 0 }
    }

    /// Returns the sealed datagram. It is longer by [`OVERHEAD`].
    ///
    /// # Panics
    ///
    /// Panics if the datagram has more than 64 GiB.
    pub fn seal(&mut self, datagram: &[u8]) -> Vec<u8> {
        self.refresh();
        self.count += 1;
        let mut sealed = Vec::with_capacity(datagram.len() + OVERHEAD);
        sealed.extend_from_slice(&self.head);
        sealed.extend_from_slice(&self.count.to_be_bytes());
        sealed.extend_from_slice(datagram);
        let (head, body) = sealed.split_at_mut(HEADER_BYTES);
        let tag = self.sending.seal_in_place_separate_tag(nonce(self.count), Aad::from(&*head), body);
        sealed.extend_from_slice(tag.expect("a datagram is not too long").as_ref());
        sealed
    }

    /// Decrypts and verifies a datagram in place.
    ///
    /// # Errors
    ///
    /// [`Unsealed`], and the datagram must be dropped.
    pub fn open<'a>(&mut self, sealed: &'a mut [u8]) -> Result<&'a [u8], Unsealed> {
        if !is_sealed(sealed) {
            return Err(Unsealed::Open);
        }
        self.refresh();

        // Parse the header. It is not authenticated until the body has been decrypted.
        let Some((head, body)) = sealed.split_at_mut_checked(HEADER_BYTES) else { return Err(Unsealed::Forged) };
        let (process, count) = head[SECRET_AT..].split_at(size_of::<SenderId>());
        let process: SenderId = process.try_into().expect("it was split there");
        let count = u64::from_be_bytes(count.try_into().expect("the header ends with the number"));
        self.opened += 1;

        // A known sender already has a key, and a window of the numbers that have arrived.
        if let Some(sender) = self.senders.get_mut(&process) {
            if !sender.window.is_new(count) {
                return Err(Unsealed::Repeated);
            }
            let datagram = open(&sender.key, count, head, body)?;
            sender.window.note(count);
            sender.heard = self.opened;
            return Ok(datagram);
        }

        // For a new sender, derive the key from the secret that the first four bytes of its id name.
        let Some(key) = self.keys.all.iter().find(|key| process.starts_with(&key.id)) else {
            let id = [process[0], process[1], process[2], process[3]];
            return Err(Unsealed::OtherSecret(name(id)));
        };
        let key = derive(key, &process[4..]);
        let datagram = open(&key, count, head, body)?;

        // The datagram is genuine, so remember its sender. If the table is full, the longest silent sender makes room.
        let mut window = ReplayWindow { highest: 0, arrived: [0; (WINDOW / 64) as usize] };
        window.note(count);
        if self.senders.len() >= SENDERS_MAX {
            let oldest = self.senders.iter().min_by_key(|(_, sender)| sender.heard).map(|(process, _)| *process);
            oldest.and_then(|process| self.senders.remove(&process));
        }
        self.senders.insert(process, KnownSender { key, window, heard: self.opened });
        Ok(datagram)
    }

    /// Uses the keys of the keyring, if they have changed.
    fn refresh(&mut self) {
        let keys = self.keyring.keys();
        if Arc::ptr_eq(&keys, &self.keys) {
            return;
        }
        self.sending = switch_secret(&mut self.head, keys.first());
        self.senders.retain(|process, _| keys.all.iter().any(|key| process.starts_with(&key.id)));
        self.keys = keys;
    }
}

impl ReplayWindow {
    /// Returns true if no datagram with this number has arrived, as far as is known.
    fn is_new(&self, number: u64) -> bool {
        let (place, bit) = Self::place(number);
        number > self.highest || (self.highest - number < WINDOW && self.arrived[place] & bit == 0)
    }

    /// Notes the number of a datagram that has arrived.
    fn note(&mut self, number: u64) {
        // The window moves forward. Each number between the old highest and this one reuses the bit of a number that
        // leaves the window, so that bit is cleared.
        for behind in 0..number.saturating_sub(self.highest).min(WINDOW) {
            let (place, bit) = Self::place(number - behind);
            self.arrived[place] &= !bit;
        }
        self.highest = self.highest.max(number);
        let (place, bit) = Self::place(number);
        self.arrived[place] |= bit;
    }

    /// Returns the index in `arrived` and the bit mask for a datagram's number.
    fn place(number: u64) -> (usize, u64) {
        let place = number % WINDOW;
        ((place / 64) as usize, 1 << (place % 64))
    }
}

/// Returns true if a datagram has the header of a sealed one.
#[must_use]
pub fn is_sealed(datagram: &[u8]) -> bool {
    datagram.starts_with(&MAGIC)
}

/// Writes the name of the secret into the header of a process, and returns its key for sending.
fn switch_secret(head: &mut [u8; HEADER_BYTES - 8], key: &DerivedKeys) -> LessSafeKey {
    head[SECRET_AT..NODE_AT].copy_from_slice(&key.id);
    derive(key, &head[NODE_AT..])
}

/// Returns the key of a process. `process` is its node id followed by its random number.
fn derive(key: &DerivedKeys, process: &[u8]) -> LessSafeKey {
    let derived = key.gossip.expand(&[process], &AES_256_GCM).map(UnboundKey::from);
    LessSafeKey::new(derived.expect("a key is not too long"))
}

fn open<'a>(key: &LessSafeKey, count: u64, head: &[u8], body: &'a mut [u8]) -> Result<&'a [u8], Unsealed> {
    match key.open_in_place(nonce(count), Aad::from(head), body) {
        Ok(datagram) => Ok(datagram),
        Err(_) => Err(Unsealed::Forged),
    }
}

fn nonce(count: u64) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[NONCE_LEN - 8..].copy_from_slice(&count.to_be_bytes());
    Nonce::assume_unique_for_key(nonce)
}

/// The number of bytes by which a sealed datagram is longer.
pub const OVERHEAD: usize = HEADER_BYTES + 16;

/// The beginning of a sealed datagram. Unencrypted ones have the version 1.
const MAGIC: [u8; 3] = *b"Tn\x02";

/// The offsets in the header of the name of the secret, of the node id, and of the random number.
const SECRET_AT: usize = 3;
const NODE_AT: usize = 7;
const RANDOM_AT: usize = 15;

/// Length of the header in bytes.
const HEADER_BYTES: usize = MAGIC.len() + size_of::<SenderId>() + 8;

/// Number of datagrams that may overtake another one.
const WINDOW: u64 = 1024;

/// Maximum number of processes that are remembered. A cluster has at most 4,096 nodes.
const SENDERS_MAX: usize = 8192;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyring::tests::{FIXED, file, keyring};
    use crate::secret::Secret;

    /// The expected values were computed by another program. Nodes of all releases must agree on them.
    #[test]
    fn keys_and_packets_never_change() {
        let directory = tempfile::tempdir().unwrap();
        let path = file(directory.path(), "secret", &[FIXED]);
        let photos = keyring("photos", path.clone());
        assert_eq!(photos.keys().ids(), ["cd4976e3"]);
        assert_eq!(keyring("videos", path).keys().ids(), ["4a36b73a"], "the name of the cluster counts");
        let sealed = Seal::for_process(photos, 7, 9).seal(b"hello");
        let hex: String = sealed.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(
            hex,
            "546e02cd4976e3000000000000000700000000000000090000000000000001406862d08c3933606ced92451c5a250985aefd5bb0"
        );
        assert_eq!(sealed.len(), 5 + OVERHEAD);
    }

    #[test]
    fn a_datagram_is_opened_once_and_never_after_a_change() {
        let directory = tempfile::tempdir().unwrap();
        let photos = keyring("photos", file(directory.path(), "secret", &[FIXED]));
        let (mut sender, mut receiver) = (Seal::new(photos.clone(), 1), Seal::new(photos, 2));
        let sealed = sender.seal(b"news");
        assert!(!sealed.windows(4).any(|bytes| bytes == b"news"));
        for place in 0..sealed.len() {
            let mut damaged = sealed.clone();
            damaged[place] ^= 1;
            assert!(receiver.open(&mut damaged).is_err(), "{place}");
            assert!(receiver.open(&mut sealed[..place].to_vec()).is_err(), "{place}");
        }
        assert!(receiver.senders.is_empty(), "forged datagrams leave no trace");
        assert_eq!(receiver.open(&mut sealed.clone()), Ok(&b"news"[..]));
        assert_eq!(receiver.open(&mut sealed.clone()), Err(Unsealed::Repeated));
        assert_eq!(receiver.open(&mut b"Tn\x01plain".to_vec()), Err(Unsealed::Open));
    }

    #[test]
    fn another_secret_and_another_cluster_are_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = file(directory.path(), "secret", &[FIXED]);
        let other = file(directory.path(), "other", &[&Secret::generate().to_text()]);
        let mut receiver = Seal::new(keyring("photos", path.clone()), 1);
        for stranger in [keyring("photos", other), keyring("videos", path)] {
            let id = stranger.keys().ids().remove(0);
            let mut sealed = Seal::new(stranger, 2).seal(b"news");
            assert_eq!(receiver.open(&mut sealed), Err(Unsealed::OtherSecret(id)));
        }
    }

    #[test]
    fn datagrams_may_overtake_each_other_within_the_window() {
        let mut window = ReplayWindow { highest: 0, arrived: [0; (WINDOW / 64) as usize] };
        for number in [1, 3, 2, WINDOW, WINDOW + 1] {
            assert!(window.is_new(number), "{number}");
            window.note(number);
            assert!(!window.is_new(number), "{number}");
        }
        assert!(!window.is_new(1), "too old");
        assert!(window.is_new(4));
        window.note(u64::MAX);
        assert!(!window.is_new(WINDOW + 1) && window.is_new(u64::MAX - 1));
    }

    #[test]
    fn a_secret_is_replaced_in_three_steps_without_a_gap() {
        let directory = tempfile::tempdir().unwrap();
        let text = Secret::generate().to_text();
        let new = text.as_str();
        let files = ["a", "b"].map(|name| file(directory.path(), name, &[FIXED]));
        let keyrings = files.clone().map(|path| keyring("photos", path));
        let mut nodes = [Seal::new(keyrings[0].clone(), 1), Seal::new(keyrings[1].clone(), 2)];
        for lines in [&[FIXED, new][..], &[new, FIXED], &[new]] {
            for place in [0, 1] {
                file(directory.path(), ["a", "b"][place], lines);
                keyrings[place].reload().unwrap();
                for (from, to) in [(0, 1), (1, 0)] {
                    let mut sealed = nodes[from].seal(b"news");
                    assert_eq!(nodes[to].open(&mut sealed), Ok(&b"news"[..]), "{} lines", lines.len());
                }
            }
        }
        std::fs::write(&files[0], "nonsense").unwrap();
        assert!(keyrings[0].reload().is_err());
        assert_eq!(keyrings[0].keys().ids(), keyrings[1].keys().ids(), "a bad file changes nothing");
    }
}
