//! The replica's side of the [task history](crate::task_history): the finished tasks and the searches that it passes
//! on.
//!
//! The history is in files, and the replica performs no I/O. So when a task finishes or a client searches, the replica
//! only queues an item of [`TaskNews`], which its driver passes to the history's thread. An *end* (in the code also
//! `ending`) is the summary of one finished task. Each end has a serial number, so that gaps can be detected.
//!
//! # Invariants
//!
//! * The items account for every serial number, in order: as an end, or as skipped.
//! * A search comes after all ends that the replica had applied when it allowed the read.
//! * Its response has no task that was erased by then, even if the files still have it (D48).

use crate::client::Response;
use crate::effects::Effects;
use crate::erasure::TaskSet;
use crate::replica::Replica;
use crate::replica::batch::WaitingRequest;
use crate::task_history::{EndedTask, GapCause, HistoryPage, HistorySearch, Mark};
use crate::types::NodeId;
use tenure_state::Answer;

/// One item of work for the task history.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::large_enum_variant, reason = "nearly all items are ends, and a box for each would cost more")]
pub enum TaskNews {
    /// A task has ended.
    Ended(EndedTask),
    /// The ends up to the serial number in this mark will not be reported, for example because a snapshot has replaced
    /// their entries.
    Skipped(Mark, GapCause),
    /// A client searches.
    Asked(Box<HistoryQuestion>),
}

/// A search that waits for its response.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HistoryQuestion {
    /// The conditions.
    pub search: HistorySearch,
    erased: TaskSet,
    waiter: WaitingRequest,
    node: NodeId,
    leader: Option<NodeId>,
}

impl HistoryQuestion {
    /// Returns the receiver of the response, and the message for it.
    #[must_use]
    pub fn answer(&self, mut page: HistoryPage) -> (NodeId, Response) {
        page.tasks.retain(|task| !self.erased.contains(task.id));
        let mut page = Box::new(page);
        page.node = self.node;
        let result = Ok(Answer::TaskHistory(page));
        (self.waiter.from, Response { origin: self.waiter.origin, leader: self.leader, result })
    }
}

impl Replica {
    /// Begins to collect news for the task history. Call it before the first step.
    pub fn follow_tasks(&mut self) {
        self.task_news = Some(Vec::new());
        self.skip_endings(GapCause::Restart);
    }

    /// Returns the news since the last call.
    pub fn take_task_news(&mut self) -> Vec<TaskNews> {
        self.task_news.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Lets the state collect the ends of the next entry, also if another thread applies it.
    pub(in crate::replica) fn expect_endings(&mut self) {
        if self.task_news.is_some() {
            self.state.collect_endings();
        }
    }

    /// Adds the ends of the entry that was just applied.
    pub(in crate::replica) fn note_endings(&mut self) {
        if let Some(news) = &mut self.task_news {
            news.extend(self.state.take_endings().map(TaskNews::Ended));
        }
    }

    /// Tells the history that the ends up to the state's current position will not be reported, because the state has
    /// come from a snapshot or from before a restart.
    pub(in crate::replica) fn skip_endings(&mut self, cause: GapCause) {
        let mark = self.state.history_mark();
        if let Some(news) = self.task_news.as_mut().filter(|_| mark.serial > 0) {
            news.push(TaskNews::Skipped(mark, cause));
        }
    }

    /// Queues a search. If this node keeps no history, responds immediately that the history is off.
    pub(in crate::replica) fn ask_history(
        &mut self,
        waiter: WaitingRequest,
        search: &HistorySearch,
        effects: &mut Effects,
    ) {
        let (search, erased) = (search.clone(), self.state.erased_tasks().clone());
        let question = HistoryQuestion { search, erased, waiter, node: self.node, leader: self.leader() };
        match &mut self.task_news {
            Some(news) => news.push(TaskNews::Asked(Box::new(question))),
            None => {
                let (to, response) = question.answer(HistoryPage::missing(GapCause::Off));
                effects.send(to, response);
            }
        }
    }
}
