//! The polls with which external workers fetch attempts over HTTP.
//!
//! A worker with a free slot sends a *poll*, a request that lists the attempts that it has, and waits at this node
//! until there is a new one. `fetch` handles it: `begin_poll` applies what the worker reports, `open_poll` notes that
//! the poll is waiting, and a loop then waits until `has_offer` finds an attempt and `take` hands it out.
//!
//! The difficulty is that the worker may never read a response, and the attempts in it would then count as dropped.
//! There are two protections:
//!
//! * A poll may have a key, which the worker changes whenever it has read a response. If the next poll has the same
//!   key, the attempts of the last response are *unanswered*, and are sent again.
//! * A poll gets no attempts if it is *outdated*, which means that the worker may have abandoned it. That is so if a
//!   newer poll has arrived. A worker that uses no keys may also abandon its poll whenever one of its attempts ends, so
//!   its poll is outdated if it lists an attempt that was just reported (see `recent_exchanges`).
//!
//! # The way of an attempt
//!
//! 1. The master grants the attempt to a worker, its `owner`, and this node queues it in the `table` as a `Relayed`.
//!    The table also has a record for each worker, under the secret `id` that the worker sends with its polls.
//! 2. `take` puts the attempt into a response, which makes the polling worker its `holder`.
//! 3. Later polls list the attempt by its fencing token. If one omits it, the worker has dropped it. Each attempt has a
//!    small state machine that decides this, and `self.step` gives it the inputs `Fetched` and `Polled`.
//! 4. While the attempt only waits, it may lend its slot to other attempts (a `Loan`). `self.tell` passes such news to
//!    this node's worker state machine.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tenure_api::diagnostic::Diagnostic;
use tenure_protocol::Fence;
use tenure_protocol::sorting::CollectTree as _;
use tenure_protocol::worker::{HandoutInput, Input, Loan, OutsideInput};
use tenure_state::Delivery;
use tokio::sync::Notify;

use super::{HttpWorkerTable, HttpWorkers, Relayed, RelayedAttempt, unknown};

/// A worker's request for attempts.
#[derive(Clone, Copy, Default)]
pub(crate) struct Poll<'a> {
    /// All attempts that the worker has, if it names them.
    pub(crate) held: Option<&'a [Fence]>,
    /// The attempts in `held` that are waiting, and lend their slots to other attempts.
    pub(crate) waiting: &'a [Fence],
    /// The attempts in `waiting` that wait for other tasks.
    pub(crate) parents: &'a [Fence],
    /// A string that the worker changes whenever it has read a response.
    pub(crate) key: Option<&'a str>,
    /// The maximum number of attempts.
    pub(crate) max: usize,
    /// True if the worker allows prefetching. The worker then tracks its free slots itself and sets `max` accordingly,
    /// so the node does not subtract its running attempts.
    pub(crate) prefetch: bool,
}

impl<'a> Poll<'a> {
    /// Returns the attempts whose end may make the worker abandon this poll, so that it never reads the response. For a
    /// poll without a key, these are all attempts that it lists. A poll with a key needs no such care, because its
    /// response can be repeated.
    fn abandoning_attempts(self) -> &'a [Fence] {
        self.held.filter(|_| self.key.is_none()).unwrap_or_default()
    }
}

/// A poll that is waiting for attempts. If it is dropped before it has a response, the worker has disconnected.
struct OpenPoll<'a> {
    workers: &'a HttpWorkers,
    id: &'a str,
    /// Wakes the worker's polls when the table changes.
    news: Arc<Notify>,
    is_answered: bool,
}

impl HttpWorkers {
    /// Returns attempts for a worker as soon as there are any, or the wait has expired.
    ///
    /// After a wait, `confirm` must succeed before an attempt is taken, because the worker may have lost its token.
    pub(crate) async fn fetch<F: Future<Output = Result<(), Diagnostic>>>(
        &self,
        id: &str,
        poll: Poll<'_>,
        wait: Duration,
        confirm: impl Fn() -> F,
    ) -> Result<Vec<RelayedAttempt>, Diagnostic> {
        let poll_number = self.begin_poll(id, poll)?;
        let mut open = self.open_poll(id)?;
        let mut timeout = pin!(tokio::time::sleep(wait));
        let mut has_waited = false;
        let fetched = loop {
            let mut news = pin!(open.news.notified());
            // Subscribe before checking the table, so that no later change is missed.
            news.as_mut().enable();
            // `has_offer` only looks, because the table cannot stay locked while `confirm` is awaited. So `take` may
            // still find nothing.
            if self.has_offer(id, poll)? {
                if has_waited {
                    confirm().await?;
                }
                if let Some(fetched) = self.take(id, poll, poll_number)? {
                    // An empty list means that the poll is outdated.
                    if fetched.is_empty() {
                        tokio::time::sleep(OUTDATED_PAUSE).await;
                    }
                    break fetched;
                }
            }
            tokio::select! {
                () = &mut news => has_waited = true,
                () = &mut timeout => break Vec::new(),
            }
        };
        open.is_answered = true;
        Ok(fetched)
    }

    /// Notes that a poll is waiting. If the worker was *away*, which means that it gets no attempts until it polls, its
    /// slots are offered again.
    fn open_poll<'a>(&'a self, id: &'a str) -> Result<OpenPoll<'a>, Diagnostic> {
        let mut table = self.table.lock();
        let worker = table.workers.get_mut(id).ok_or_else(|| unknown(id))?;
        // `intake` tracks the worker's slots and open polls. `open_poll` returns true if the worker was away.
        if worker.intake.open_poll() {
            self.offer(worker);
        }
        Ok(OpenPoll { workers: self, id, news: Arc::clone(&worker.news), is_answered: false })
    }

    /// Ends the attempts that the worker has dropped, and returns the number of this poll.
    ///
    /// This happens only when the poll arrives, because `held` says nothing about attempts that are fetched later.
    fn begin_poll(&self, id: &str, poll: Poll<'_>) -> Result<u64, Diagnostic> {
        let mut table = self.table.lock();
        let HttpWorkerTable { workers, attempts, .. } = &mut *table;
        let worker = workers.get_mut(id).ok_or_else(|| unknown(id))?;
        // The lists of an outdated poll are ignored, because a newer poll may have overtaken it.
        if worker.recent_exchanges.is_outdated(Instant::now(), poll.abandoning_attempts()) {
            return Ok(worker.polls);
        }
        // Only a poll that names its attempts gets a new number, and so makes the earlier polls outdated.
        worker.polls += u64::from(poll.held.is_some());
        worker.intake.has_parents = !poll.parents.is_empty();

        // Tell the worker state machine, once, that the worker allows prefetching.
        if poll.prefetch && !worker.stay.prefetches {
            worker.stay.prefetches = true;
            self.tell(Input::Outside(worker.address(), OutsideInput::AllowPrefetch));
        }

        // Update each attempt that the worker has fetched: whether it lends its slot, and whether the worker still has
        // it.
        let held: Option<BTreeSet<_>> = poll.held.map(|held| held.iter().collect());
        // An attempt that waits for other tasks is in both lists, so its entry from `parents` replaces the one from
        // `waiting`.
        let mut loans: BTreeMap<_, _> = poll.waiting.iter().map(|&fence| (fence, Loan::ToAny)).collect_tree();
        loans.extend(poll.parents.iter().map(|&fence| (fence, Loan::ToChildren)));
        for relayed in attempts.of_owner_mut(worker.address()).filter(|relayed| relayed.is_running_at(id)) {
            let fence = relayed.fence();
            let loan = loans.get(&fence).copied().unwrap_or(Loan::None);
            if std::mem::replace(&mut relayed.loan, loan) != loan {
                self.tell(Input::Lend { fence, loan });
            }
            let is_held = held.as_ref().map(|held| held.contains(&fence));
            self.step(relayed, HandoutInput::Polled { is_held, key: poll.key });
        }
        Ok(worker.polls)
    }

    /// Returns true if this poll could get an attempt: a queued one, or one from a response that was not read.
    pub(crate) fn has_offer(&self, id: &str, poll: Poll<'_>) -> Result<bool, Diagnostic> {
        let table = self.table.lock();
        let worker = table.workers.get(id).ok_or_else(|| unknown(id))?;
        Ok(table
            .attempts
            .of_owner(worker.address())
            .any(|relayed| relayed.is_free_for(worker) || relayed.is_unanswered(id, poll)))
    }

    /// Returns the response to the poll with the number `poll_number`, or `None` if the poll should wait. An outdated
    /// poll gets no attempts, because the worker may not read its response.
    fn take(&self, id: &str, poll: Poll<'_>, poll_number: u64) -> Result<Option<Vec<RelayedAttempt>>, Diagnostic> {
        let mut table = self.table.lock();
        let HttpWorkerTable { workers, attempts, .. } = &mut *table;
        let worker = workers.get_mut(id).ok_or_else(|| unknown(id))?;
        let abandoning = poll.abandoning_attempts();
        if worker.polls != poll_number || worker.recent_exchanges.is_outdated(Instant::now(), abandoning) {
            return Ok(Some(Vec::new()));
        }

        // Count the attempts that the response may have. A running attempt occupies a slot, unless it has lent the slot
        // or is about to be sent again.
        let takes_slot = |relayed: &&Relayed| {
            relayed.is_running_at(id) && relayed.loan == Loan::None && !relayed.is_unanswered(id, poll)
        };
        let busy_slots = if poll.prefetch { 0 } else { attempts.of_owner(worker.address()).filter(takes_slot).count() };
        let capacity = poll.max.min((worker.intake.slots as usize).saturating_sub(busy_slots));

        // Attempts from an unread response come first. If one of them did not fit, it would count as dropped at the
        // next poll.
        let (repeated, others): (Vec<_>, Vec<_>) =
            attempts.of_owner_mut(worker.address()).partition(|relayed| relayed.is_unanswered(id, poll));
        // `is_free_for` is true for a queued attempt that this worker may fetch.
        let queued = others.into_iter().filter(|relayed| relayed.is_free_for(worker));
        let (mut response, mut bytes) = (Vec::new(), 0);
        for relayed in repeated.into_iter().chain(queued).filter(|relayed| !relayed.attempt.cx.is_cancelled()) {
            bytes += relayed.attempt.payload.len() + tenure_state::header_bytes(relayed.attempt.cx.headers());
            // The first attempt is sent whatever its size.
            let is_too_large = !response.is_empty() && bytes > FETCHED_MAX;
            if response.len() == capacity || is_too_large {
                break;
            }
            // The time limit of the attempt runs from here.
            self.begin(relayed, Duration::ZERO);
            relayed.holder = Some(id.to_owned());
            self.step(relayed, HandoutInput::Fetched(poll.key));
            response.push(relayed.attempt.clone());
        }

        // An at-most-once attempt would be lost if the worker abandoned this poll. The worker does that after it has
        // reported the outcome of another attempt. So `note_answer` briefly delays the responses to such reports, which
        // gives the worker time to read this response first.
        if !abandoning.is_empty() && response.iter().any(|attempt| attempt.delivery == Delivery::AtMostOnce) {
            worker.recent_exchanges.note_answer(Instant::now());
        }
        Ok(Some(response).filter(|response| !response.is_empty()))
    }
}

impl Drop for OpenPoll<'_> {
    fn drop(&mut self) {
        if let Some(worker) = self.workers.table.lock().workers.get_mut(self.id) {
            worker.intake.close_poll(self.is_answered);
        }
    }
}

/// Pause before an outdated poll is answered. The next one may be outdated, too.
const OUTDATED_PAUSE: Duration = Duration::from_millis(5);

/// Size of the payloads in one response, in bytes, above which no further attempt is added.
const FETCHED_MAX: usize = 4 * 1024 * 1024;
