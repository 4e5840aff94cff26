//! The lines of the [audit log](tenure_security::audit) for commands, for the orders of operators, and for refused
//! requests.
//!
//! The audit log records who has run a command (a task that runs a program) or stopped work. The SDK client that serves
//! an HTTP request calls `witness` before each call to the cluster. It later passes the call's result to the function
//! that `witness` has returned.
//!
//! Many routes can run a command or cancel a task. So these lines follow from the calls that a handler makes to the
//! cluster, and a new route needs no code for them.
//!
//! # Invariants
//!
//! * A call that the cluster may have executed has its lines, even if the HTTP client has closed its connection.

use axum::http::{Method, Uri};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_protocol::TaskId;
use tenure_protocol::access::runs_commands;
use tenure_protocol::client::CallWork;
use tenure_protocol::text::abridged;
use tenure_sdk::client::OnResult;
use tenure_sdk::error::Error;
use tenure_security::audit::{self, AuditEvent};
use tenure_state::{Answer, JobAction, Operation, PauseOperation, ScheduleOperation, ScheduleOrder};

use crate::http::access::{admission, newcomers};

/// The events of a call whose result is still unknown. Dropping it records them as unconfirmed.
struct PendingEvents(Vec<AuditEvent>);

/// Returns the function that records a call, if the call belongs in the audit log.
pub(crate) fn witness(work: &CallWork) -> Option<OnResult> {
    let events: Vec<AuditEvent> = match work {
        CallWork::Write(operation) => operator_event(operation).into_iter().chain(command_event(operation)).collect(),
        CallWork::HandOver { to, .. } => {
            vec![AuditEvent::TransferRequested { to: to.map(|node| node.to_string()), by: admission::client_name() }]
        }
        _ => return None,
    };
    if events.is_empty() {
        return None;
    }
    let pending = PendingEvents(events);
    Some(Box::new(move |result: &Result<Answer, Error>| pending.record_result(result)))
}

/// Records an error, if it says that a client may not make its request.
pub(crate) fn record_refusal(method: &Method, uri: &Uri, error: &Diagnostic) {
    let address = || newcomers::address().map_or_else(|| "unknown".to_owned(), |address| address.to_string());
    let reason = || abridged(&error.message, TEXT_MAX).into_owned();
    match error.code {
        Code::Foreign => audit::record(&AuditEvent::ClientRefused { address: address(), reason: reason() }),
        Code::Forbidden => {
            // A path may contain a token by mistake. `Diagnostic::new` is used only because it removes tokens from its
            // message.
            let request = Diagnostic::new(error.code, format!("{method} {}", uri.path())).message;
            let (request, by) = (abridged(&request, TEXT_MAX).into_owned(), admission::client_name());
            audit::record(&AuditEvent::RequestForbidden { address: address(), request, reason: reason(), by });
        }
        _ => {}
    }
}

impl PendingEvents {
    fn record_result(mut self, result: &Result<Answer, Error>) {
        match result {
            // The events stay, so `drop` records them as unconfirmed.
            Err(error) if error.maybe_applied() => {}
            Err(_) => self.0.clear(),
            Ok(answer) => {
                for mut event in self.0.drain(..) {
                    if let (AuditEvent::CommandSubmitted { tasks, .. }, Answer::Submitted(submitted)) =
                        (&mut event, answer)
                    {
                        tasks.extend(submitted.iter().map(|one| one.task.to_string()));
                    }
                    audit::record(&event);
                }
            }
        }
    }
}

impl Drop for PendingEvents {
    fn drop(&mut self) {
        self.0.iter().for_each(audit::record_unconfirmed);
    }
}

/// Returns the event for an operation that stops or starts work.
fn operator_event(operation: &Operation) -> Option<AuditEvent> {
    let by = admission::client_name;
    let of_kind = |kind: &str, action| AuditEvent::KindChanged { kind: kind.to_owned(), action, by: by() };
    Some(match operation {
        Operation::Cancel { task, .. } => AuditEvent::TaskCancelled { task: task.to_string(), by: by() },
        Operation::Job(job, JobAction::Cancel) => AuditEvent::JobCancelled { name: job.name.clone(), by: by() },
        Operation::Pause(order) => match order {
            PauseOperation::PauseKind(kind) => of_kind(kind, "pause"),
            PauseOperation::DrainKind(kind) => of_kind(kind, "drain"),
            PauseOperation::ResumeKind(kind) => of_kind(kind, "resume"),
            PauseOperation::DrainWorker(node) => AuditEvent::NodeDrained { node: node.to_string(), by: by() },
            PauseOperation::ResumeWorker(node) => AuditEvent::NodeUndrained { node: node.to_string(), by: by() },
        },
        Operation::Schedule(change) => {
            let action = match change {
                ScheduleOperation::Set { .. }
                | ScheduleOperation::Define { .. }
                | ScheduleOperation::Replace { .. } => "set",
                ScheduleOperation::Remove(_) => "remove",
                ScheduleOperation::Pause(_) => "pause",
                ScheduleOperation::Resume { .. } | ScheduleOperation::ResumeLocal { .. } => "resume",
                ScheduleOperation::Run(_) | ScheduleOperation::Tick { .. } => "run",
                ScheduleOperation::IfEdition { order, .. } => match order {
                    ScheduleOrder::Run => "run",
                    ScheduleOrder::Pause => "pause",
                    ScheduleOrder::Resume(_) => "resume",
                },
            };
            AuditEvent::ScheduleChanged { name: change.name().to_owned(), action, by: by() }
        }
        _ => return None,
    })
}

/// Returns the event for an operation that lets a command run.
fn command_event(operation: &Operation) -> Option<AuditEvent> {
    if !runs_commands(operation) {
        return None;
    }
    let (action, name, tasks) = match operation {
        Operation::Submit(_)
        | Operation::SubmitPlanned { .. }
        | Operation::SubmitWith { .. }
        | Operation::SignalWithStart(_) => ("submit", None, Vec::new()),
        Operation::Replay(replay) => ("replay", None, replay.tasks.clone()),
        Operation::Job(job, _) => ("job", Some(job.name.clone()), Vec::new()),
        Operation::Schedule(change) => ("schedule", Some(change.name().to_owned()), Vec::new()),
        Operation::Step { task, .. } => ("step", None, vec![*task]),
        Operation::Undo { task, .. } | Operation::AddUndo { task, .. } => ("undo", None, vec![*task]),
        _ => ("other", None, Vec::new()),
    };
    let tasks = tasks.iter().map(TaskId::to_string).collect();
    Some(AuditEvent::CommandSubmitted { action, name, tasks, by: admission::client_name() })
}

/// The greatest length of the request and of the reason in the line of a refusal, in bytes.
const TEXT_MAX: usize = 256;
