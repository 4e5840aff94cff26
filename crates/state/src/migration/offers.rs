//! The encoding of offers, in which workers tell the master what they can run.
//!
//! The code works with `WorkerOffer`, but messages and the log carry the released type [`Offer`]. That type has only a
//! name, slots, kinds and labels, and cannot change. So a worker that offers two GPUs is encoded with the label
//! `tenure.offers gpus`, whose value is `2`. All further facts of a `WorkerOffer` are written as labels in this way:
//!
//! | fact | label | value |
//! |---|---|---|
//! | build | `tenure.build` | `VERSION RELEASE` |
//! | failing kind | `tenure.failing` | the time, the kind and the message, in three lines |
//! | share | `tenure.slots KIND` | `NUMBER SLOTS` |
//! | module | `tenure.module KIND` | the name of the module |
//! | resource | `tenure.offers NAME` | the amount |
//! | resource of waiting parents | `tenure.parents NAME` | the amount |
//! | each numbered field | `tenure.field NUMBER` | its bytes, in hexadecimal digits |
//!
//! A *failing kind* is a task type that the worker reports as failing. A *share* is a number of slots that only certain
//! kinds may use in offers of version 3, and kinds with the same `NUMBER` use the same slots. The *numbered fields* are
//! the facts that later releases have added to `WorkerOffer`; `fields()` returns the ones that are set, encoded.
//! *Waiting parents* are attempts that hold resources while they wait for other tasks. The field `label` is the name of
//! the node, and is unrelated to `labels`.
//!
//! `old_labels` writes the facts as labels, and the conversion from [`Offer`] to [`WorkerOffer`] parses them. Labels
//! are used because a node sends its offer before it knows the version of the cluster. A master of any release records
//! all labels, so the facts are in the log when a newer master takes over.
//!
//! The file also has `Query::OLDEST_NODE`, with which a client of the previous release finds the oldest build among the
//! offers.
//!
//! # Invariants
//!
//! * An [`Offer`] converts to a [`WorkerOffer`] and back without a change, so all builds agree on its hash and size.
//!   For that, a label becomes a field only if writing the field gives the same label again. The amount `007`, for
//!   example, stays a label, and so does a numbered field of a later release.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::bounds::{MAX_KIND, MAX_LABELS, cut};
use crate::digest::{Tag, fingerprint};
use crate::forms::Forms;
use crate::text::{from_hex, hex};
use crate::types::ClusterTime;
use crate::version::{Build, Version};
use crate::{Failing, Query, State, WorkerOffer, WorkerView};

/// The task kinds, slots and labels that a node offers to the master.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Offer {
    /// The node's display name.
    pub label: String,
    /// The number of attempts that may run at the same time.
    pub slots: u32,
    /// The task kinds for which the node has handlers.
    pub kinds: BTreeSet<String>,
    /// Labels of the node, which tasks can require.
    pub labels: BTreeMap<String, String>,
}

impl WorkerView {
    /// Returns a 64-bit hash of the sessions and offers in a list. It does not depend on their order, on the times to
    /// live or on the numbers of assigned attempts.
    #[must_use]
    pub fn sum(nodes: &[Self]) -> u64 {
        let digests = nodes.iter().map(|Self { session, node, incarnation, offer, .. }| {
            // These are the fields of an `Offer`, without a copy of the kinds.
            let offer = (&offer.label, offer.slots, &offer.kinds, offer.old_labels());
            fingerprint(Tag::Run, &(session, node, incarnation, offer))
        });
        digests.fold(0, u64::wrapping_add)
    }
}

impl WorkerOffer {
    /// Returns the newest cluster version that the node speaks.
    #[must_use]
    pub fn speaks(&self) -> Version {
        self.build.as_ref().map_or(Version::FIRST, |build| build.speaks)
    }

    /// Returns the release of the node.
    #[must_use]
    pub fn release(&self) -> &str {
        self.build.as_ref().map_or(FIRST_RELEASE, |build| build.release.as_str())
    }

    /// Returns the number of labels for which the encoding has space in addition to its other facts.
    #[must_use]
    pub fn max_labels(&self) -> usize {
        // One label is for the build, and one for each numbered field. Each resource may need two: the amount that is
        // offered, and the amount that waiting parents hold.
        (MAX_LABELS - 1 - self.fields().iter().count()).saturating_sub(2 * self.resources.iter().count())
    }

    /// Returns the offer as it is after a round trip through the log's encoding, which truncates a long failure
    /// message.
    pub fn as_stored(&self) -> Self {
        Offer::from(self.clone()).into()
    }

    /// Returns the offer without a failing kind, and without a malformed label `tenure.failing`, which a failing kind
    /// would overwrite.
    pub fn without_failing(&self) -> Self {
        let mut offer = Self { failing: None, failing_scope: None, failing_submitter: None, ..self.clone() };
        offer.labels.remove(Failing::LABEL);
        offer
    }

    /// Returns true if the worker has a label that a task requires. All labels of its [`Offer`] count, and the worker's
    /// own name counts as the label `name`.
    pub fn has_label(&self, name: &str, value: &String) -> bool {
        // A label that begins with `tenure.` may have become a field, so it is looked up in the encoded form.
        if name.starts_with(OWN_LABELS.0) {
            return self.old_labels().get(name) == Some(value);
        }
        self.labels.get(name).or_else(|| (name == "name").then_some(&self.label)) == Some(value)
    }

    /// Returns the approximate size of the offer in a message or in the log, in bytes.
    pub fn size(&self) -> usize {
        let kinds = self.kinds.iter().map(|kind| Self::size_of(kind));
        let labels = self.old_labels().into_iter().map(|(name, value)| Self::size_of(&name) + Self::size_of(&value));
        self.label.len() + kinds.chain(labels).sum::<usize>()
    }

    /// Returns the part of that size that one string takes, for example a kind.
    pub(crate) fn size_of(text: &str) -> usize {
        text.len() + STRING_OVERHEAD_BYTES
    }

    /// Returns the labels of the encoded [`Offer`]: the worker's own labels, and its further facts written as labels.
    pub(crate) fn old_labels(&self) -> BTreeMap<String, String> {
        let mut labels = self.counted_labels();
        labels.extend(self.modules.iter().map(|(kind, module)| (format!("{MODULE_PREFIX}{kind}"), module.clone())));
        labels
    }

    /// Returns the encoded labels that count against the limit of labels. The modules do not count, because every kind
    /// may have one.
    pub(crate) fn counted_labels(&self) -> BTreeMap<String, String> {
        let mut labels = self.labels.clone();
        // If the labels already have this build in another spelling, that spelling is kept.
        if self.build != Build::from_labels(&labels) {
            labels.extend(self.build.iter().map(|build| (Build::LABEL.to_owned(), build.to_label())));
        }
        labels.extend(self.fields().iter().map(|(number, bytes)| field_label(number, bytes)));
        labels.extend(self.failing.iter().map(|failing| (Failing::LABEL.to_owned(), failing.to_label())));
        labels.extend(self.shares.iter().map(|(kind, share)| (format!("{SHARE_PREFIX}{kind}"), share_label(*share))));
        for (prefix, resources) in [(OFFERS_PREFIX, &self.resources), (PARENTS_PREFIX, &self.held_by_parents)] {
            labels.extend(resources.iter().map(|(name, amount)| (format!("{prefix}{name}"), amount.to_string())));
        }
        labels
    }
}

impl From<WorkerOffer> for Offer {
    fn from(offer: WorkerOffer) -> Self {
        Self { labels: offer.old_labels(), label: offer.label, slots: offer.slots, kinds: offer.kinds }
    }
}

impl From<Offer> for WorkerOffer {
    fn from(Offer { label, slots, kinds, labels }: Offer) -> Self {
        // Decisions of the state depend on the build, so it is parsed even if `to_label` would spell it differently.
        // Such a label is also kept as it is, below.
        let mut offer = Self { label, slots, kinds, build: Build::from_labels(&labels), ..Self::default() };
        for (name, value) in labels {
            // A numbered field that this release does not know is not set, and stays a label.
            if parse_field(&name, &value).is_some_and(|(number, bytes)| offer.set_field(number, &bytes)) {
                continue;
            }
            if name == Failing::LABEL
                && let Some(failing) = Failing::from_label(&value)
            {
                offer.failing = Some(Box::new(failing));
            } else if let Some(kind) = name.strip_prefix(SHARE_PREFIX)
                && let Some(share) = parse_share(&value)
            {
                offer.shares.insert(kind.to_owned(), share);
            } else if let Some(kind) = name.strip_prefix(MODULE_PREFIX) {
                offer.modules.insert(kind.to_owned(), value);
            } else if let Some((resource, amount)) = parse_amount(OFFERS_PREFIX, &name, &value) {
                offer.resources.set(resource, amount);
            } else if let Some((resource, amount)) = parse_amount(PARENTS_PREFIX, &name, &value) {
                offer.held_by_parents.set(resource, amount);
            } else if name != Build::LABEL || offer.build.as_ref().is_none_or(|build| build.to_label() != value) {
                // Everything else stays a label, except for a build label that `old_labels` would write back exactly.
                offer.labels.insert(name, value);
            }
        }
        offer
    }
}

impl From<Offer> for Box<WorkerOffer> {
    fn from(offer: Offer) -> Self {
        Self::new(offer.into())
    }
}

impl Query {
    /// A query that tells which version all nodes speak. It is answered immediately, with the node that has the oldest
    /// build.
    ///
    /// A client asks this before it knows the cluster version, and a node drops a query that it does not know. So this
    /// reuses `AwaitNodes`, a query of the first version, which waits until the hash of all nodes (`WorkerView::sum`)
    /// differs from `known`. The value `u64::MAX` marks the special use. An earlier release takes that for an outdated
    /// hash, and answers immediately with all nodes.
    pub const OLDEST_NODE: Self = Self::AwaitNodes { known: u64::MAX };
}

impl State {
    /// Answers [`Query::OLDEST_NODE`].
    pub(crate) fn oldest_node(&self) -> Vec<WorkerView> {
        // External workers (`outside`) have sessions, too, but are not nodes.
        let nodes = || self.nodes.sessions().iter().filter(|(_, it)| it.holder.outside.is_none());
        // No node's build is older than the cluster version, so the search usually ends with the first one.
        let oldest = nodes().find(|(_, it)| it.holder.offer.speaks() <= self.version);
        let oldest = oldest.or_else(|| nodes().min_by_key(|(_, it)| it.holder.offer.speaks()));
        oldest.map(|(id, session)| session.view(id, self.tasks.held_by(id))).into_iter().collect()
    }
}

impl Build {
    /// The name of the label.
    pub const LABEL: &str = "tenure.build";

    /// Returns the value of the label.
    #[must_use]
    pub fn to_label(&self) -> String {
        format!("{} {}", self.speaks, self.release)
    }

    /// Adds a sample of the label to the golden bytes.
    pub(crate) fn check_label(forms: &mut Forms) {
        let build = Self { speaks: Version(2), release: "0.2.0".into() };
        forms.add(Self::LABEL, build.to_label().as_bytes());
    }

    fn from_labels(labels: &BTreeMap<String, String>) -> Option<Self> {
        let (speaks, release) = labels.get(Self::LABEL)?.split_once(' ')?;
        Some(Self { speaks: Version(speaks.parse().ok()?), release: release.to_owned() })
    }
}

impl Failing {
    /// The name of the label.
    pub const LABEL: &str = "tenure.failing";

    /// Returns the value of the label, at most [`MAX_KIND`] bytes.
    pub fn to_label(&self) -> String {
        let line = |text: &str| text.replace('\n', " ");
        let text = format!("{}\n{}\n{}", self.since.0, cut(&line(&self.kind), MAX_KIND / 2), line(&self.why));
        cut(&text, MAX_KIND).to_owned()
    }

    fn from_label(label: &str) -> Option<Self> {
        let mut parts = label.splitn(3, '\n');
        let since = ClusterTime(parts.next()?.parse().ok()?);
        let failing = Self { since, kind: parts.next()?.to_owned(), why: parts.next()?.to_owned() };
        (failing.to_label() == label).then_some(failing)
    }
}

fn share_label((number, slots): (u32, u32)) -> String {
    format!("{number} {slots}")
}

// Each of the following parsers accepts a label only if writing the parsed value gives the same label again.

fn parse_share(label: &str) -> Option<(u32, u32)> {
    let (number, slots) = label.split_once(' ')?;
    let share = (number.parse().ok()?, slots.parse().ok()?);
    (share_label(share) == label).then_some(share)
}

fn parse_amount<'a>(prefix: &str, name: &'a str, value: &str) -> Option<(&'a str, u64)> {
    let (resource, amount) = (name.strip_prefix(prefix)?, value.parse::<u64>().ok()?);
    (amount > 0 && amount.to_string() == value).then_some((resource, amount))
}

fn field_label(number: u16, bytes: &[u8]) -> (String, String) {
    (format!("{FIELD_PREFIX}{number}"), hex(bytes))
}

fn parse_field(name: &str, value: &str) -> Option<(u16, Vec<u8>)> {
    let number: u16 = name.strip_prefix(FIELD_PREFIX).filter(|_| value.len() <= MAX_KIND)?.parse().ok()?;
    let bytes = from_hex(value)?;
    let (same_name, same_value) = field_label(number, &bytes);
    (same_name == name && same_value == value).then_some((number, bytes))
}

/// Returns the key under which the master's index lists the tasks that require this label, so that it can find them
/// from a worker's labels. The key is the label itself. But labels that begin with `tenure.` may be missing from a
/// worker's `labels`, because they have become fields, so they all share the key `OWN_LABELS`.
pub(crate) fn label_group<'a>((name, value): (&'a String, &'a String)) -> (&'a str, &'a str) {
    if name.starts_with(OWN_LABELS.0) { OWN_LABELS } else { (name.as_str(), value.as_str()) }
}

/// The prefix of Tenure's own labels, with an empty value. It stands for all of them in a search, because an offer
/// holds them as fields and not as strings.
pub(crate) const OWN_LABELS: (&str, &str) = ("tenure.", "");

/// The beginning of the name of a label that carries a numbered field.
const FIELD_PREFIX: &str = "tenure.field ";

/// The beginning of the name of a label that carries a share.
const SHARE_PREFIX: &str = "tenure.slots ";

/// The beginning of the name of a label that carries the module of a kind.
const MODULE_PREFIX: &str = "tenure.module ";

/// The beginnings of the names of the labels that carry amounts.
const OFFERS_PREFIX: &str = "tenure.offers ";
const PARENTS_PREFIX: &str = "tenure.parents ";

/// The release that announces no build.
const FIRST_RELEASE: &str = "0.1.0";

/// Size of a string in a message in addition to its characters, in bytes.
const STRING_OVERHEAD_BYTES: usize = 8;
