//! All routes of the HTTP interface, with their parameters and the types of their bodies.

use super::document::Form::{self, Duration, Flag, Id, Number, Text, Word};
use super::document::{BYTES, Document, Operation};
use crate::coordination::rights::KINDS;
use crate::types::*;

pub(crate) fn describe(api: &mut Document) {
    tasks(api);
    workers(api);
    plans(api);
    keys(api);
    sessions(api);
    for (word, kind) in KINDS {
        api.group(word);
        right(api, word, &kind.to_string());
    }
    rights(api);
    cluster(api);
    administration(api);
    node(api);
}

/// Returns the form and the meaning of a parameter in a path.
pub(crate) fn path_parameter(path: &str, name: &str) -> (Form, &'static str) {
    match (name, path.split('/').nth(2)) {
        ("id", Some("tasks")) => (Id('t'), "The id of the task."),
        ("id", Some("sessions")) => (Id('s'), "The id of the session."),
        ("id", _) => (Text, "The id that the worker got when it registered."),
        ("claim", _) => (Id('c'), "The id of the claim."),
        ("key", _) => (Text, "The key. It may contain slashes."),
        ("kind", _) => (Text, "The kind of task."),
        ("node", _) => (Text, "The name or the id of a node."),
        _ => (Text, "The name."),
    }
}

fn tasks(api: &mut Document) {
    api.group("tasks");
    api.add("POST /v1/tasks", "submitTask", "Record a task")
        .header("Idempotency-Key", "The once key of the task.")
        .header("traceparent", TRACEPARENT)
        .body::<NewTask>()
        .answer::<Recorded>(201, "The task is recorded.")
        .answer::<Recorded>(200, "An earlier request has recorded the task with this once key.");
    api.add("POST /v1/tasks:batch", "submitTasks", "Record several tasks, all or none")
        .header("traceparent", TRACEPARENT)
        .body::<NewTasks>()
        .answer::<RecordedTasks>(201, "The tasks are recorded.")
        .answer::<RecordedTasks>(200, "Earlier requests have recorded all of them, with the same once keys.");
    api.add("GET /v1/tasks", "listTasks", "List tasks, oldest first")
        .pages(Id('t'))
        .query("newest", Flag, "Newest first.")
        .query("before", Id('t'), "Newest first, and the page begins before this task.")
        .query("state", Text, "Only tasks in these states, separated by commas.")
        .query("kind", Text, "Only tasks of this kind.")
        .query("since", Duration, "Only tasks that were submitted within this time.")
        .query("dead", Flag, "Only tasks that failed for good or were lost, and were not replayed.")
        .query("ended", Text, "Ids of tasks, separated by commas. The answer has those that have ended.")
        .query("wait", Duration, "With `ended`: the time to wait until one has ended, at most a minute.")
        .answer::<Tasks>(200, "A page of tasks.")
        .answer::<EndedTasks>(200, "With `ended`: the tasks that have ended.");
    api.add("GET /v1/tasks/{id}", "getTask", "Read a task")
        .query("wait", Duration, "The time to wait for the end of the task, at most a minute.")
        .returns::<Task>();
    api.add("GET /v1/tasks/{id}/explain", "explainTask", "Learn why a task waits, and why it had several attempts")
        .returns::<ExplainedTask>();
    api.add("POST /v1/tasks/{id}/cancel", "cancelTask", "Cancel a task")
        .optional_body::<CancelTask>()
        .returns::<Task>();
    api.add("GET /v1/tasks/{id}/logs", "getTaskOutput", "Read the output of an attempt, also while it runs")
        .query("attempt", Number, "The number of the attempt. The default is the last one.")
        .query("offset", Number, "The position in the output at which to begin, in bytes.")
        .query("follow", Flag, "The answer continues until the attempt has ended.")
        .query("wait", Duration, "Only the next part, as soon as there is any. `X-Last` says that nothing follows.")
        .other(200, "text/plain", "The output. `X-Offset` is the position of its first byte.");
    api.add("POST /v1/tasks:purge", "purgeTasks", "Remove waiting tasks").body::<PurgeTasks>().returns::<PurgedTasks>();
    api.add("POST /v1/tasks:replay", "replayTasks", "Submit dead tasks again")
        .body::<WantedDeadTasks>()
        .returns::<ReplayedTasks>();
    api.add("POST /v1/tasks:drop", "dropTasks", "Remove the records of dead tasks")
        .body::<WantedDeadTasks>()
        .returns::<DroppedTasks>();
}

fn workers(api: &mut Document) {
    api.group("workers");
    api.add("POST /v1/workers", "registerWorker", "Register a program that runs tasks")
        .body::<NewWorker>()
        .answer::<RegisteredWorker>(201, "The worker must send a request to this node at least every `ttl_ms`.");
    api.add("POST /v1/workers/{id}/poll", "pollTasks", "Get attempts, as soon as there are any")
        .header(
            "Idempotency-Key",
            "A repeated poll with the same key gets the same attempts. Change it after each answer.",
        )
        .body::<PollTasks>()
        .returns::<PolledTasks>();
    api.add("POST /v1/workers/{id}/heartbeat", "sendHeartbeat", "Report progress, and learn which attempts must stop")
        .body::<WorkerHeartbeat>()
        .returns::<WorkerOrders>();
    api.add("POST /v1/workers/{id}/complete", "completeAttempt", "Send a result; 409 says why it came too late")
        .body::<CompleteAttempt>()
        .returns::<RecordedAttempt>();
    api.add("POST /v1/workers/{id}/fail", "failAttempt", "Report a failure; 409 says why it came too late")
        .body::<FailAttempt>()
        .returns::<RecordedAttempt>();
    api.add(
        "POST /v1/workers/{id}/checkpoint",
        "storeCheckpoint",
        "Store the state with which the next attempt begins",
    )
    .body::<NewCheckpoint>()
    .returns::<ChangedWorker>();
    api.add("POST /v1/workers/{id}/undo", "addUndo", "Record a task that runs if the attempt ends without a result")
        .body::<NewUndo>()
        .returns::<ChangedWorker>();
    api.add("POST /v1/workers/{id}/log", "addOutput", "Add output of an attempt that runs")
        .body::<NewOutput>()
        .returns::<ChangedWorker>();
    api.add("POST /v1/workers/{id}/drain", "drainWorker", "Take no more attempts").returns::<ChangedWorker>();
    api.add("DELETE /v1/workers/{id}", "removeWorker", "Leave, and hand all attempts back").returns::<ChangedWorker>();
}

fn plans(api: &mut Document) {
    api.group("schedules");
    api.add("GET /v1/schedules", "listSchedules", "List schedules").pages(Text).returns::<Schedules>();
    api.add("GET /v1/schedules/{name}", "getSchedule", "Read a schedule")
        .query("next", Number, "The number of next dates. The default is 1.")
        .returns::<Schedule>();
    api.add("PUT /v1/schedules/{name}", "setSchedule", "Add or replace a schedule")
        .body::<NewSchedule>()
        .returns::<Schedule>();
    api.add("DELETE /v1/schedules/{name}", "removeSchedule", "Remove a schedule").returns::<Schedule>();
    api.add("POST /v1/schedules/{name}/run", "runSchedule", "Submit the task of a schedule at once")
        .answer::<StartedTask>(201, "The task is recorded.");
    api.add("POST /v1/schedules/{name}/pause", "pauseSchedule", "Stop a schedule").returns::<Schedule>();
    api.add("POST /v1/schedules/{name}/resume", "resumeSchedule", "Continue a schedule").returns::<Schedule>();

    api.group("limits");
    api.add("GET /v1/limits", "listLimits", "List limits").pages(Text).returns::<Limits>();
    api.add("GET /v1/limits/{name}", "getLimit", "Read a limit").returns::<Limit>();
    api.add("PUT /v1/limits/{name}", "setLimit", "Add or replace a limit").body::<NewLimit>().returns::<Limit>();
    api.add("DELETE /v1/limits/{name}", "removeLimit", "Remove a limit").returns::<Limit>();

    api.group("kinds");
    api.add("GET /v1/kinds", "listKinds", "List the kinds of task").pages(Text).returns::<Kinds>();
    api.add("POST /v1/kinds/{kind}/pause", "pauseKind", "Start no attempts of a kind").returns::<ChangedKind>();
    api.add("POST /v1/kinds/{kind}/drain", "drainKind", "Accept no new tasks of a kind").returns::<ChangedKind>();
    api.add("POST /v1/kinds/{kind}/resume", "resumeKind", "End a pause or a drain").returns::<ChangedKind>();
}

fn keys(api: &mut Document) {
    api.group("keys");
    watchable(
        api.add("GET /v1/kv", "listKeys", "List or watch keys")
            .query("prefix", Text, "Only keys that begin with this text.")
            .pages(Text)
            .query("keys_only", Flag, "Without the values.")
            .answer::<Keys>(200, "A page of keys, in the order of their names."),
    );
    watchable(
        api.add("GET /v1/kv/{key}", "getKey", "Read a key, or watch the keys that begin with it")
            .header("If-Match", "The revision that the key must have.")
            .header("If-None-Match", "A revision that the client has already.")
            .query("history", Flag, "The last changes of the key, as far as the node remembers them.")
            .other(200, BYTES, "The value. `X-Revision` and `ETag` are its revision.")
            .answer::<Key>(200, "With `Accept: application/json`: the key.")
            .answer::<KeyHistory>(200, "With `history`: at most 20 changes.")
            .empty(304, "The key has the revision of `If-None-Match`."),
    );
    api.add("PUT /v1/kv/{key}", "putKey", "Write a key")
        .header("If-Match", "The revision that the key must have, or `*` if it must exist.")
        .header("If-None-Match", "`*` if the key must not exist.")
        .query("session", Id('s'), "The key ends with this session.")
        .query("ttl", Duration, "The key ends after this time.")
        .query("seq", Flag, "A growing number is appended to the key, so the key is always new.")
        .bytes("The value, at most 1 MiB.")
        .answer::<WrittenKey>(201, "The key is new.")
        .answer::<WrittenKey>(200, "The value was replaced.");
    api.add("DELETE /v1/kv/{key}", "deleteKey", "Delete a key")
        .header("If-Match", "The revision that the key must have.")
        .returns::<WrittenKey>();
    api.add("POST /v1/txn", "runTransaction", "Read and write several keys in one step")
        .body::<Transaction>()
        .returns::<TransactionAnswer>();

    api.group("tree");
    api.add("GET /v1/tree", "readPath", "Read a key with its history and its children")
        .query("key", Text, "The key. The default is the root.")
        .query("after", Text, "The `next` of the previous page of children.")
        .query("admin", Flag, "No access list applies. This needs the role `admin`.")
        .returns::<TreePath>();
    api.add("POST /v1/tree", "changeTree", "Execute steps in order, all or none; an error names the step")
        .body::<TreeTransaction>()
        .returns::<TreeAnswer>();
    api.add("POST /v1/tree:import", "importTree", "Store keys of another system with their history")
        .body::<TreeImport>()
        .returns::<TreeImported>();
}

/// Adds the parameters and answers of a watch of keys.
fn watchable(operation: &mut Operation<'_>) {
    operation
        .query("watch", Flag, "Changes instead of values.")
        .query("from", Number, "With `watch`: the revision after which to begin.")
        .header("Last-Event-ID", "With `watch`: the same as `from`, and it has precedence.")
        .query("snapshot", Flag, "With `watch`: the present keys come first.")
        .query("wait", Duration, "With `watch`: one answer instead of a stream, after at most this time.")
        .answer::<KeyChanges>(200, "With `watch` and `wait`: the next changes.")
        .events(
            "With `watch`: the events `snapshot` and `put` (`Key`), `delete` (`KeyChange`), `snapshot-end`, `progress` \
             and `resync` (`WatchedRevision`), and `problem`.",
        )
        .event::<WatchedRevision>();
}

fn sessions(api: &mut Document) {
    api.group("sessions");
    api.add("POST /v1/sessions", "openSession", "Open a session")
        .body::<NewSession>()
        .answer::<OpenedSession>(201, "The client must renew the session within `valid_for_ms`.");
    api.add("GET /v1/sessions", "listSessions", "List sessions").pages(Id('s')).returns::<Sessions>();
    api.add("GET /v1/sessions/{id}", "getSession", "Read a session").returns::<Session>();
    api.add("PUT /v1/sessions/{id}", "renewSession", "Renew a session").returns::<Session>();
    api.add("DELETE /v1/sessions/{id}", "endSession", "End a session, with its keys and claims")
        .returns::<EndedSession>();
}

/// Adds the routes that all kinds of right have. `word` is the first part of their paths.
fn right(api: &mut Document, word: &str, kind: &str) {
    let (base, name) = (format!("/v1/{word}/{{name}}"), format!("{}{}", kind[..1].to_uppercase(), &kind[1..]));
    let claim = format!("{base}/claims/{{claim}}");
    shown(&mut api.add(&format!("GET {base}"), &format!("get{name}"), &format!("Read or watch the {kind}")));
    claimed(&mut api.add(&format!("POST {base}"), &format!("claim{name}"), &format!("Claim the {kind} for a session")));
    api.add(&format!("DELETE {base}"), &format!("forget{name}"), &format!("Remove what the {kind} has stored"))
        .returns::<Changed>();
    api.add(&format!("GET {claim}"), &format!("get{name}Claim"), "Read a claim")
        .query("wait", Duration, "The time to wait until the claim no longer waits, at most two minutes.")
        .query("held-by", Id('s'), "Wait for the end of the claim instead, which this session holds.")
        .returns::<Claim>();
    api.add(&format!("PUT {claim}"), &format!("set{name}Value"), "Replace the value of a claim")
        .required_query("session", Id('s'), OWNER)
        .bytes("The value.")
        .returns::<Changed>();
    api.add(&format!("DELETE {claim}"), &format!("release{name}"), "Release a claim")
        .required_query("session", Id('s'), OWNER)
        .returns::<Claim>();
    api.add(
        &format!("POST {claim}/settle"),
        &format!("settle{name}"),
        "Record the outcome of a once, or finish an item",
    )
    .required_query("session", Id('s'), OWNER)
    .bytes("The outcome. Only a once and a queue can be settled.")
    .returns::<Changed>();
}

fn shown(operation: &mut Operation<'_>) {
    operation
        .query("after", Number, "With `wait`: the answer comes when the right has changed after this revision.")
        .query("wait", Duration, "The time to wait for a change, at most two minutes.")
        .query("after_fence", Number, "The page of holders begins after this fence.")
        .query("waiters", Flag, "Also the first 1,000 claims that wait.")
        .query("watch", Word(&["true", "changes"]), "A stream of the whole right, or of its changes.")
        .answer::<Right>(200, "The right, with a page of its holders.")
        .events("With `watch`: the events `right` (`Right`), `changed` (`RightChanges`), and `problem`.")
        .event::<RightChanges>();
}

fn claimed(operation: &mut Operation<'_>) {
    operation
        .body::<NewClaim>()
        .answer::<Claim>(201, "The claim is granted.")
        .answer::<Claim>(202, "With `stay`: the claim is granted or waits.");
}

fn rights(api: &mut Document) {
    api.group("elections");
    claimed(&mut api.add("POST /v1/elections/{name}/campaign", "campaign", "Claim the election for a session"));
    shown(&mut api.add("GET /v1/elections/{name}/leader", "getLeader", "Read or watch the election"));
    api.group("queues");
    api.add("POST /v1/queues/{name}/items", "pushItem", "Add an item")
        .body::<NewItem>()
        .answer::<Changed>(201, "The item is in the queue.");
    api.group("rights");
    api.add("GET /v1/rights", "listRights", "List the rights that are in use")
        .query("kind", Word(RightKind::WORDS), "Only rights of this kind.")
        .pages(Text)
        .returns::<Rights>();
    api.group("counters");
    api.add("GET /v1/counters/{name}", "getCounter", "Read a counter").returns::<Counter>();
    api.add("POST /v1/counters/{name}", "addToCounter", "Add to a counter")
        .header("Idempotency-Key", "A second addition with the same key changes nothing.")
        .body::<Addition>()
        .returns::<Counter>();
    api.add("DELETE /v1/counters/{name}", "removeCounter", "Remove a counter").returns::<Changed>();
}

fn cluster(api: &mut Document) {
    api.group("cluster");
    api.add("GET /v1/status", "getStatus", "Read the state of the node and its cluster").returns::<Status>();
    api.add("GET /v1/members", "listMembers", "List or watch the nodes")
        .query("watch", Flag, "A stream of the changes of their sessions.")
        .answer::<Members>(200, "The nodes that gossip sees.")
        .events(
            "With `watch`: the events `snapshot` (`Members`), `up`, `changed` and `down` (`Member`), and `problem`.",
        );
    api.add("GET /v1/master", "getMaster", "Read who is master").returns::<Master>();
    api.add("GET /v1/masters", "listMasters", "List the masters that the node has seen").returns::<Masters>();
    api.add("GET /v1/events", "listEvents", "Read what has happened, in causal order")
        .query("after", Text, "The id of the event after which to begin.")
        .header("Last-Event-ID", "The same as `after`, and it has precedence.")
        .query("prefix", Text, "Only events whose subject begins with this text, and those about the cluster.")
        .query("wait", Duration, "The time to wait for an event, at most a minute.")
        .query("watch", Flag, "A stream instead of one answer.")
        .answer::<ClusterEvents>(200, "A page of events.")
        .events(
            "With `watch`: the events `event` (`ClusterEvent`), `progress` and `gap` (`EventPlace`), and `problem`.",
        )
        .event::<EventPlace>();
    api.add("GET /v1/roster", "getRoster", "Read the voters and the requested changes").returns::<RosterStatus>();
    api.add("GET /v1/quota", "getQuota", "Read how much memory the data takes and may take").returns::<Quota>();
    api.add("GET /v1/access", "getAccess", "Read the role and the prefix of the client").returns::<OwnAccess>();
}

fn administration(api: &mut Document) {
    api.group("administration");
    api.add("POST /v1/nodes/{node}/promote", "promoteNode", "Request a vote for a node").returns::<RosterStatus>();
    api.add("POST /v1/nodes/{node}/demote", "demoteNode", "Request that a node has no vote").returns::<RosterStatus>();
    api.add("POST /v1/nodes/{node}/remove", "removeNode", "Remove a node from the cluster").returns::<RosterStatus>();
    api.add("POST /v1/nodes/{node}/drain", "drainNode", "Give a node no attempts, even after its restart")
        .query("wait", Duration, "The time to wait until its attempts have ended, at most a minute.")
        .returns::<DrainedNode>();
    api.add("POST /v1/nodes/{node}/undrain", "undrainNode", "Give a node attempts again").returns::<DrainedNode>();
    api.add("POST /v1/master/transfer", "transferMaster", "Transfer the leadership")
        .optional_body::<TransferTarget>()
        .returns::<Transferred>();
    api.add("POST /v1/found", "foundCluster", "Create the cluster without some addresses of the join list")
        .body::<Without>()
        .returns::<Founded>();
    api.add("PUT /v1/quota", "setQuota", "Set the quota").body::<NewQuota>().returns::<Quota>();
    api.add("GET /v1/backup", "saveBackup", "Read all data after one log entry").other(
        200,
        BYTES,
        "A file for `tenure backup verify` and `tenure backup restore`.",
    );
    api.add("GET /v1/tokens", "listTokens", "List tokens").returns::<Tokens>();
    api.add("POST /v1/tokens", "createToken", "Create a token")
        .body::<NewToken>()
        .answer::<CreatedToken>(201, "The token. It cannot be read again.");
    api.add("DELETE /v1/tokens/{name}", "revokeToken", "Revoke a token").returns::<RevokedToken>();
    api.add("POST /v1/join-tokens", "createJoinToken", "Create a token with which one worker joins")
        .body::<WantedJoinToken>()
        .returns::<JoinToken>();
}

fn node(api: &mut Document) {
    api.group("node");
    for (route, id, summary) in [
        ("GET /livez", "checkAlive", "Check that the process works"),
        ("GET /readyz", "checkReady", "Check that the node has its seat and the data"),
    ] {
        api.add(route, id, summary)
            .query("verbose", Flag, "A line for each check.")
            .other(200, TEXT, "All checks hold.")
            .other(503, TEXT, "The checks that fail, with the reasons.");
    }
    api.add("GET /metrics", "getMetrics", "Read the metrics").other(200, TEXT, "Metrics in the format of Prometheus.");
    api.add("GET /openapi.json", "getDescription", "Read this description").other(200, "application/json", "Success.");
    api.add("GET /", "getOverview", "Read a short overview")
        .other(200, TEXT, "The most important routes.")
        .empty(307, "A browser is sent to `/ui`.");
    api.add("GET /ui", "getPage", "Open the page for browsers").other(200, "text/html", "Success.").empty(304, KNOWN);
    api.add("GET /ui/{file}", "getPageFile", "Read a file of the page").other(200, "*/*", "Success.").empty(304, KNOWN);
}

const TEXT: &str = "text/plain";

const KNOWN: &str = "The browser has the file already.";

const OWNER: &str = "The session of the claim.";

const TRACEPARENT: &str = "The trace of the caller (W3C Trace Context). The attempts of the task become a part of it.";
