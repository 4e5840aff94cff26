//! The driver of the node's [`FileReplica`]: it gives the machine its inputs, its time and its environment.
//!
//! `FileReplica` is the state machine that decides which files of tasks this node copies, hands over and deletes.
//! `Files` is the node's service for files, and owns the `Driver`. It is also the machine's `Environment`, through
//! which the machine reads facts such as the live peers and this node's role.
//!
//! Any thread may step the machine, which takes no longer than a lookup in memory or a pass over its ledger, the list
//! of the files that are still needed. One task on the runtime of the files carries out the effects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tenure_actors::KnownMaster;
use tenure_protocol::effects::Part;
use tenure_protocol::files::{
    CallId, Effect, Environment, FileId, FileReplica, Input, OutputDir, PeerProcess, Response, StoreStatus,
};
use tenure_protocol::{Nanos, NodeId};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, timeout};

use super::peers::FilePeer;
use super::{Files, STOPPED};

/// The machine, and the callers that wait for it.
pub(super) struct Driver {
    machine: Mutex<FileReplica>,
    /// The moment that is the machine's time zero.
    started: Instant,
    /// The queue of effects. It is bounded because each activity of the machine has at most one open request.
    effects: mpsc::UnboundedSender<Effect>,
    /// The callers that wait for a reply of the machine.
    callers: Mutex<BTreeMap<CallId, oneshot::Sender<Response>>>,
    last_call: AtomicU64,
    /// Notified when the machine's deadline has become earlier.
    earlier_deadline: Notify,
    /// Notifies the callers of `wait_until` after each step.
    steps: watch::Sender<()>,
}

pub(super) type EffectReceiver = mpsc::UnboundedReceiver<Effect>;

impl Driver {
    pub(super) fn new(node: NodeId, zone: Option<String>, log_retention: Duration) -> (Self, EffectReceiver) {
        let (effects, receiver) = mpsc::unbounded_channel();
        let driver = Self {
            machine: Mutex::new(FileReplica::new(node, zone, log_retention, Nanos(0))),
            started: Instant::now(),
            effects,
            callers: Mutex::default(),
            last_call: AtomicU64::new(0),
            earlier_deadline: Notify::new(),
            steps: watch::Sender::default(),
        };
        (driver, receiver)
    }

    pub(super) fn now(&self) -> Nanos {
        Nanos(0) + self.started.elapsed()
    }
}

impl Files {
    /// Locks the machine, for example to query it. The guard must be dropped before the next step.
    pub(super) fn machine(&self) -> MutexGuard<'_, FileReplica> {
        self.driver.machine.lock()
    }

    /// Gives an input to the machine, replies to waiting callers, and queues the effects that need I/O.
    pub(super) fn step(&self, input: Input) {
        let (driver, mut effects) = (&self.driver, Vec::new());
        let mut machine = self.machine();
        let deadline = machine.next_deadline();
        machine.step(driver.now(), self, input, &mut effects);
        if machine.next_deadline() < deadline {
            driver.earlier_deadline.notify_one();
        }
        drop(machine);
        for effect in effects {
            match effect {
                // The caller may have given up.
                Effect::Reply { call, response } => {
                    drop(driver.callers.lock().remove(&call).map(|it| it.send(response)))
                }
                Effect::OutputsHandedOver => self.outputs_handed_over.notify_one(),
                Effect::PassEnded => {}
                // This fails only after the node has stopped.
                Effect::Request(..) | Effect::DeleteCopy(_) => drop(driver.effects.send(effect)),
            }
        }
        driver.steps.send_replace(());
    }

    /// Gives a call to the machine immediately. The future waits for the reply, and dropping it stops nothing.
    pub(super) fn call<I: FnOnce(CallId) -> Input>(&self, input: I) -> impl Future<Output = Response> + Send + use<I> {
        let call = CallId(self.driver.last_call.fetch_add(1, Ordering::Relaxed));
        let (sender, reply) = oneshot::channel();
        self.driver.callers.lock().insert(call, sender);
        self.step(input(call));
        async move { reply.await.unwrap_or_else(|_| Response::Failed(STOPPED.into())) }
    }

    /// Waits until the machine meets a condition, at most for this time. Returns true if it does.
    pub(super) async fn wait_until(&self, limit: Duration, condition: impl Fn(&FileReplica) -> bool) -> bool {
        let mut steps = self.driver.steps.subscribe();
        let is_met = || condition(&self.machine());
        let waiting = async { while !is_met() && steps.changed().await.is_ok() {} };
        timeout(limit, waiting).await.is_ok()
    }

    /// Carries out the effects, and tells the machine of deadlines and events, for as long as the node runs.
    pub(super) async fn drive(self: Arc<Self>, mut effects: EffectReceiver) {
        // The machine gets `JoinedLog` each time this node begins to both store the log and know a leader.
        // `Part::Outside` is the role of a node that stores no log.
        let (mut running, mut mastership, mut holds_log_with_leader) = (JoinSet::new(), self.mastership.clone(), false);
        loop {
            let until_deadline = self.machine().next_deadline().since(self.driver.now());
            let is_changed = move |known: &KnownMaster| {
                holds_log_with_leader != (known.part != Part::Outside && known.leader.is_some())
            };
            let has_role_changed = async { mastership.wait_for(is_changed).await.is_ok() };
            tokio::select! {
                Some(effect) = effects.recv() => drop(running.spawn(self.clone().carry_out(effect))),
                Some(ended) = running.join_next() => {
                    if let Err(Ok(panic)) = ended.map_err(JoinError::try_into_panic) {
                        std::panic::resume_unwind(panic);
                    }
                }
                _ = timeout(until_deadline, self.driver.earlier_deadline.notified()) => self.step(Input::Tick),
                // The disk has become short of space.
                () = self.outputs.shortage() => self.step(Input::Shortage),
                true = has_role_changed => {
                    holds_log_with_leader = !holds_log_with_leader;
                    if holds_log_with_leader {
                        self.step(Input::JoinedLog);
                    }
                }
            }
        }
    }

    async fn carry_out(self: Arc<Self>, effect: Effect) {
        match effect {
            Effect::Request(id, request) => {
                let response = Box::pin(self.perform(request)).await.unwrap_or_else(Response::Failed);
                self.step(Input::Response { request: id, response });
            }
            Effect::DeleteCopy(id) => self.delete_copy(id).await,
            Effect::Reply { .. } | Effect::OutputsHandedOver | Effect::PassEnded => {}
        }
    }

    /// Deletes a file if it is a copy. An output that this node has written itself stays.
    async fn delete_copy(&self, id: FileId) {
        let is_deleted = self.on_disk(move |disk| {
            disk.find(id).is_some_and(|local| local.dir == OutputDir::Copies) && disk.delete(id).is_ok()
        });
        if is_deleted.await {
            self.step(Input::Deleted(id));
        }
    }
}

impl Environment for Files {
    fn process(&self, node: NodeId) -> Option<PeerProcess> {
        self.peers.directory.peer(node).and_then(running_process)
    }

    fn processes(&self) -> BTreeSet<PeerProcess> {
        self.peers.directory.others().into_iter().filter_map(running_process).collect()
    }

    fn has_failed(&self, node: NodeId) -> bool {
        self.peers.has_failed(node)
    }

    fn part(&self) -> Part {
        self.mastership.borrow().part
    }

    fn is_master(&self) -> bool {
        self.mastership.borrow().is_master(self.peers.me)
    }

    fn is_removed(&self) -> bool {
        self.mastership.borrow().is_removed
    }

    fn store(&self) -> StoreStatus {
        match &self.store {
            None => StoreStatus::Absent,
            Some(store) if store.fault().is_some() => StoreStatus::Failing,
            Some(_) => StoreStatus::Working,
        }
    }
}

fn running_process(FilePeer { node, incarnation, is_up, .. }: FilePeer) -> Option<PeerProcess> {
    is_up.then_some(PeerProcess { node, incarnation })
}
