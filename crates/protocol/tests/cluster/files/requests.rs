//! The simulated driver: it carries out the requests of a machine on the disk, the store, other nodes and the cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use tenure_protocol::client::{CallError, CallWork, Consistency};
use tenure_protocol::files::{BATCH, DiskFile, FileRecords, StoredObject, TaskResults, VoterDetails, VoterFacts};
use tenure_state::{Answer, Operation, Query, RosterView, State, TaskDetails, TaskPart, TaskState, WorkerView};

use super::*;

impl World {
    pub(super) fn perform(&mut self, at: usize, id: RequestId, request: Request) {
        let response = match request {
            Request::List { .. } => Response::Files(self.find_files(at, self.disk(at).files.keys().copied().collect())),
            Request::Find(ids) => Response::Files(self.find_files(at, ids)),
            Request::Hash(ids) => Response::Hashes(ids.into_iter().filter_map(|id| self.content(at, id)).collect()),
            Request::Change { moves, deletions } => {
                deletions.into_iter().for_each(|id| self.remove_file(at, id, "deletes"));
                self.change_files(at, moves, |copy, dir| copy.dir = dir)
            }
            Request::Sync(ids) => {
                self.change_files(at, ids.into_iter().map(|id| (id, ())).collect(), |copy, ()| copy.is_durable = true)
            }
            Request::KeepLog(_) if self.disk(at).space == DiskSpace::Full => Response::Failed(NO_SPACE.into()),
            Request::KeepLog(attempt) => {
                let id = FileId { attempt, kind: FileKind::Log };
                Response::Hashes(vec![self.create_file(at, id, OutputDir::FailedLogs)])
            }
            Request::IsDiskShort => Response::Answer(self.disk(at).space == DiskSpace::Full),
            Request::HasAnyData => Response::Answer(!self.disk(at).files.is_empty()),
            Request::ListOldLogs => {
                let files = self.find_files(at, self.disk(at).files.keys().copied().filter(|id| id.is_log()).collect());
                let failed = files.iter().filter(|log| log.age > LOG_RETENTION).map(|log| log.id).collect();
                Response::OldLogs { whole: Vec::new(), failed }
            }
            Request::Erase { tasks, includes_files, .. } => {
                let ids = self.disk(at).files.keys().copied().filter(|id| includes_files && tasks.contains(id.task()));
                Vec::from_iter(ids).into_iter().for_each(|id| self.remove_file(at, id, "erases"));
                Response::Done
            }
            // The simulator has no history and no complete logs, and these runs have no archive.
            Request::DeleteWholeLogs(_) | Request::AwaitArchiveErasure | Request::HandOverHistory => Response::Done,
            Request::IsInHistory(_) => Response::Answer(false),
            Request::Have { node, files, intent } => {
                return self.send_to_node(at, node, id, |origin| ToFiles::Have(origin, files, intent));
            }
            Request::Put { node, file, intent, .. } => match self.disk(at).files.get(&file.id) {
                Some(&DiskCopy { is_intact, .. }) => {
                    if !is_intact {
                        self.feed_files_soon(at, Input::Verified { file: file.id, is_intact });
                    }
                    return self.send_to_node(at, node, id, |origin| ToFiles::Put { origin, file, intent, is_intact });
                }
                None => Response::Failed("the file has vanished".into()),
            },
            Request::Probe { nodes, .. } => {
                Response::Staying(nodes.into_iter().filter(|node| self.probe(at, *node)).collect())
            }
            Request::Upload(_)
            | Request::FindInStore { .. }
            | Request::ListObjects { .. }
            | Request::DeleteObjects(_) => self.use_store(at, request),
            Request::ListCommands { after } => self.list_commands(at, after),
            Request::ReadVoters(consistency) => return self.read_cluster(at, id, request, Query::Pauses, consistency),
            Request::ReadErasures { after, consistency } => {
                return self.read_cluster(at, id, request, Query::Erasures { after }, consistency);
            }
            Request::ReadRecords { ref tasks, .. } | Request::ReadResults(ref tasks) => {
                // The further task makes this a real read, also if the request names only uploads.
                let query = Query::Details(tasks.iter().copied().chain([TaskId(1)]).collect(), TaskPart::View);
                return self.read_cluster(at, id, request, query, Consistency::Linearizable);
            }
        };
        self.finish_request(at, id, response);
    }

    fn finish_request(&mut self, at: usize, request: RequestId, response: Response) {
        if !response.is_success() {
            self.note_trouble(at);
        }
        self.feed_files_soon(at, Input::Response { request, response });
    }

    // ---- the disk ----

    fn find_files(&self, at: usize, ids: Vec<FileId>) -> Vec<DiskFile> {
        let describe = |id| {
            let copy = self.disk(at).files.get(&id)?;
            let age = Duration::from_nanos(self.time - copy.written);
            Some(DiskFile { id, dir: copy.dir, bytes: self.files.all[&id].bytes, age })
        };
        ids.into_iter().filter_map(describe).collect()
    }

    fn content(&self, at: usize, id: FileId) -> Option<FileRef> {
        let (copy, file) = (self.disk(at).files.get(&id)?, self.files.all[&id]);
        Some(if copy.is_intact { file } else { FileRef { sha256: [0xff; 32], ..file } })
    }

    /// Changes those files that exist, and fails if any is missing.
    fn change_files<T>(&mut self, at: usize, files: Vec<(FileId, T)>, change: fn(&mut DiskCopy, T)) -> Response {
        let mut response = Response::Done;
        for (id, value) in files {
            match self.disk_mut(at).files.get_mut(&id) {
                Some(copy) => change(copy, value),
                None => response = Response::Failed(format!("{id} has vanished")),
            }
        }
        response
    }

    /// Removes a file because the product has decided so.
    pub(super) fn remove_file(&mut self, at: usize, id: FileId, verb: &str) {
        if self.disk_mut(at).files.remove(&id).is_some_and(|copy| copy.is_intact && !copy.is_cached) {
            self.check_removal(at, id, verb);
        }
    }

    // ---- the store ----

    fn use_store(&mut self, at: usize, request: Request) -> Response {
        match request {
            Request::FindInStore { files, .. } if self.files.is_store_down || self.files.is_store_hanging => {
                Response::InStore { found: Vec::new(), unknown: files }
            }
            _ if self.files.is_store_down => Response::Failed("the store is down".into()),
            Request::Upload(file) if self.store_of(at).contains(&file.id) => Response::Done,
            Request::Upload(file) if self.content(at, file.id) == Some(file) => {
                // The only voter has no witness, so the product must trust its store.
                if self.process(at).voters.is_empty() {
                    self.files.store.insert(file.id);
                }
                self.store_of(at).insert(file.id);
                if self.files.store.contains(&file.id) {
                    self.files.laws.copied.insert(file.id);
                }
                Response::Done
            }
            Request::Upload(file) => {
                if self.content(at, file.id).is_some() {
                    self.feed_files_soon(at, Input::Verified { file: file.id, is_intact: false });
                }
                Response::Failed("the local file is unusable".into())
            }
            Request::FindInStore { mut files, .. } => {
                files.retain(|file| self.store_of(at).contains(&file.id));
                Response::InStore { found: files, unknown: Vec::new() }
            }
            Request::ListObjects { is_first, .. } => {
                let objects = Vec::from_iter(self.store_of(at).iter().map(|&id| StoredObject { id, sha256: [0; 32] }));
                Response::Objects(is_first.then_some(objects))
            }
            Request::DeleteObjects(objects) => {
                for StoredObject { id, .. } in objects {
                    if self.store_of(at).remove(&id) {
                        self.check_removal(at, id, "deletes from the store");
                    }
                }
                Response::Done
            }
            other => unreachable!("{other:?} is not for the store"),
        }
    }

    fn store_of(&mut self, at: usize) -> &mut BTreeSet<FileId> {
        self.hosts[at].disk.files.unmounted_store.as_mut().unwrap_or(&mut self.files.store)
    }

    // ---- other nodes ----

    fn send_to_node(&mut self, at: usize, node: NodeId, request: RequestId, message: impl FnOnce(Origin) -> ToFiles) {
        let host = &self.hosts[at];
        let caller = FileCaller { node: host.id, incarnation: Incarnation(host.run), is_member: true };
        self.process(at).in_flight.insert(request);
        let is_known = node == caller.node || self.surroundings(at).process(node).is_some();
        let Some(to) = self.host_of(node).filter(|_| is_known) else {
            return self.tell_files(at, MS, ToFiles::Response(node, request, None));
        };
        self.tell_files(at, 5 * SECOND, ToFiles::Response(node, request, None));
        if to != at && self.net.is_cut(at, to) {
            return;
        }
        let what = message(Origin { at, caller, request });
        let is_put = matches!(what, ToFiles::Put { .. });
        let (due, arrival) = (self.time + self.way(), Happening::Files { at: to, run: self.hosts[to].run, what });
        match &mut self.files.held_transfers {
            Some(held) if is_put => held.push(arrival),
            _ => self.queue.add(due, arrival),
        }
    }

    pub(super) fn respond(&mut self, at: usize, origin: Origin, response: Response) {
        if at == origin.at || !self.net.is_cut(at, origin.at) {
            let what = ToFiles::Response(self.hosts[at].id, origin.request, Some(response));
            let due = self.time + self.way();
            self.queue.add(due, Happening::Files { at: origin.at, run: origin.caller.incarnation.0, what });
        }
    }

    pub(super) fn take_response(&mut self, at: usize, node: NodeId, request: RequestId, response: Option<Response>) {
        let (time, process) = (self.time, self.process(at));
        if !process.in_flight.remove(&request) {
            return;
        }
        if response.is_none() {
            process.failures.insert(node, time);
        }
        self.finish_request(at, request, response.unwrap_or_else(|| Response::Failed("no response".into())));
    }

    /// Returns true if a node responds, and is not leaving.
    fn probe(&mut self, at: usize, node: NodeId) -> bool {
        let is_reachable = |to: &usize| !self.net.is_cut(at, *to) && self.hosts[*to].paused_until <= self.time;
        let Some(to) = self.host_of(node).filter(is_reachable) else { return false };
        let surroundings = self.surroundings(to);
        !self.process(to).machine.is_leaving(&surroundings)
    }

    pub(super) fn admit_file(&mut self, at: usize, origin: Origin, file: FileRef, intent: Intent, is_intact: bool) {
        let surroundings = self.surroundings(at);
        let machine = &mut self.process(at).machine;
        if let Err(refusal) = machine.admit(&surroundings, file) {
            return self.respond(at, origin, Response::Failed(refusal));
        }
        if machine.discard_if_damaged(file.id) {
            self.remove_file(at, file.id, "replaces");
        }
        let delay = self.file_delay();
        self.tell_files(at, delay, ToFiles::Write { origin, file, intent, is_intact });
    }

    pub(super) fn write_file(&mut self, at: usize, origin: Origin, file: FileRef, intent: Intent, is_intact: bool) {
        let (written, disk) = (self.time, self.disk_mut(at));
        let has_room = disk.space == DiskSpace::Ample || (disk.space == DiskSpace::Tight && intent == Intent::Leave);
        let refusal = match disk.files.get(&file.id) {
            Some(copy) if copy.is_intact => None,
            Some(_) => Some("the file exists with other content"),
            None if !has_room => Some(NO_SPACE),
            None if !is_intact => Some("the file does not match its hash"),
            None => {
                let dir = if file.id.is_log() { OutputDir::FailedLogs } else { OutputDir::Copies };
                disk.files.insert(file.id, DiskCopy { dir, written, is_durable: false, is_intact, is_cached: false });
                None
            }
        };
        let delay = self.file_delay();
        match refusal {
            Some(refusal) => self.respond(at, origin, Response::Failed(refusal.into())),
            None => self.tell_files(at, delay, ToFiles::Have(origin, vec![file], intent)),
        }
    }

    // ---- the cluster ----

    fn read_cluster(&mut self, at: usize, id: RequestId, request: Request, query: Query, consistency: Consistency) {
        let call = self.files.next_call();
        let timeout = Duration::from_secs(if matches!(request, Request::ReadVoters(_)) { 1 } else { 5 });
        self.files.cluster_calls.insert(call, Some((id, request)));
        self.call(at, call, CallWork::Read(query, consistency), timeout);
    }

    /// Writes to the cluster as a user or an operator, who does not wait for the result.
    pub(super) fn write_cluster(&mut self, at: usize, operation: Operation) {
        let call = self.files.next_call();
        self.files.cluster_calls.insert(call, None);
        self.call(at, call, CallWork::Write(operation), Duration::from_secs(2));
    }

    /// Passes the result of a call to the machine that has made it. Returns false if the call is not about files.
    pub fn complete_for_files(&mut self, at: usize, call: u64, result: &Result<Answer, CallError>) -> bool {
        let Some(purpose) = self.files.cluster_calls.remove(&call) else { return false };
        let Some((id, request)) = purpose else { return true };
        let details = || Vec::<Option<TaskDetails>>::try_from(result.clone().ok()?).ok();
        let response = match (request, result) {
            (Request::ReadVoters(_), _) => Some(Response::Voters(self.voter_facts(at, result))),
            (Request::ReadErasures { .. }, Ok(Answer::Erasures(page))) => Some(Response::Erasures((**page).clone())),
            (Request::ReadRecords { tasks, uploads }, _) => {
                details().map(|found| self.records(&tasks, &uploads, found))
            }
            (Request::ReadResults(tasks), _) => details().map(|found| self.results(&tasks, found)),
            _ => None,
        };
        self.finish_request(
            at,
            id,
            response.unwrap_or_else(|| Response::Failed("the cluster does not respond".into())),
        );
        true
    }

    fn records(&self, tasks: &[TaskId], uploads: &[TaskId], found: Vec<Option<TaskDetails>>) -> Response {
        assert!(found.len() > tasks.len(), "all tasks of a run fit into one answer");
        let mut records = FileRecords::default();
        found[..tasks.len()].iter().flatten().for_each(|task| records.add_task(&self.aged(task.clone())));
        // Every simulated task stands for a command.
        records.tasks.values_mut().for_each(|task| task.is_command = true);
        records.uploads = uploads.iter().filter_map(|id| Some((*id, *self.files.uploads.get(id)?))).collect();
        Response::Records(records)
    }

    /// Marks a task whose `keep` period counts as ended. An acknowledged one would lose its record instead.
    pub(super) fn aged(&self, mut task: TaskDetails) -> TaskDetails {
        task.is_past_keep = self.files.past_keep.contains(&task.task) && task.stage.is_final() && !task.is_acknowledged;
        task
    }

    fn results(&self, tasks: &[TaskId], found: Vec<Option<TaskDetails>>) -> Response {
        let found = found[..tasks.len()].iter().flatten();
        let results = found.filter_map(|task| Some((task.task, Vec::from_iter(self.named_output(task)?))));
        Response::Results(TaskResults::from_iter(results))
    }

    /// Returns the output that the result of a task names, or `None` if it has no result. A result is the fencing token
    /// of its attempt.
    pub(super) fn named_output(&self, task: &TaskDetails) -> Option<Option<(NodeId, FileRef)>> {
        match &task.view.as_ref()?.state {
            TaskState::Done { output, .. } => {
                let fence = Fence(u64::from_be_bytes(output[..].try_into().ok()?));
                Some(self.files.outputs.get(&fence).copied().flatten())
            }
            TaskState::Failed { .. } => Some(None),
            _ => None,
        }
    }

    fn voter_facts(&mut self, at: usize, pauses: &Result<Answer, CallError>) -> VoterFacts {
        let me = self.hosts[at].id;
        let Some(state) = self.nearest_state(at) else { return VoterFacts::default() };
        let voters = RosterView::try_from(state.query(&Query::Roster)).expect("the answer fits").roster.voters;
        let others = (!voters.is_empty()).then(|| Vec::from_iter(voters.into_iter().filter(|node| *node != me)));
        let views = Vec::<WorkerView>::try_from(state.query(&Query::VoterNodes)).expect("the answer fits");
        let zones = views.iter().filter_map(|it| Some((it.node, it.offer.zone()?.to_owned()))).collect();
        let details = match pauses {
            Ok(Answer::Pauses(pauses)) => Some(VoterDetails { drained: pauses.workers.clone(), zones }),
            _ => None,
        };
        if details.is_none() {
            self.note_trouble(at);
        }
        if let Some(others) = &others {
            self.process(at).voters.clone_from(others);
        }
        VoterFacts { others, details }
    }

    fn list_commands(&mut self, at: usize, after: TaskId) -> Response {
        let with_output = BTreeSet::from_iter(self.files.outputs.values().flatten().map(|(_, file)| file.id.task()));
        let Some(state) = self.nearest_state(at) else { return Response::Failed("no replica responds".into()) };
        let is_listed = |task: &TaskId| *task > after && state.task_stage(*task).is_some_and(|stage| stage.is_final());
        // A small page lets a run with few files need several.
        let tasks = Vec::from_iter(with_output.into_iter().filter(is_listed).take(BATCH / 10));
        Response::Commands { next: tasks.last().copied(), tasks }
    }

    /// Returns the state that serves the stale reads of a node: its own, or else the state of a reachable leader.
    fn nearest_state(&mut self, at: usize) -> Option<&State> {
        let holds_log = self.process(at).part != Part::Outside;
        let source = if holds_log { at } else { self.leader().filter(|leader| !self.net.is_cut(at, *leader))? };
        Some(self.hosts[source].replica()?.state())
    }
}

const NO_SPACE: &str = "its disk has no space";
