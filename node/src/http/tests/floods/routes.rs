//! All routes that may store something: each has a flood, or a reason why it needs none.
//!
//! In a route, `RIGHT` stands for each kind of right. In a request, `@` begins a name or id of the team, as in `teams`.
//! `{n}` is the number of the round, `{text}` a long text, and `{claim}` the claim in an earlier answer of the round.
//! `{task}` and `{fence}` name the attempt of the round.

use self::Flood::{Attempts, Logs, Requests, Steps};

/// The rule that must stop a flood.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Flood {
    /// The requests are refused at the quota of their prefix.
    Requests,
    /// The requests add to an accepted task, and are refused when the spare capacity is used up.
    Steps,
    /// Each round has an attempt of its own. When the spare capacity is used up, no further attempt starts.
    Attempts,
    /// Each round has an attempt of its own. Nothing is refused, and the node removes the logs of this team.
    Logs,
}

const FAIL: &str = r#"POST /v1/workers/@worker/fail {"attempt": "{task}#1", "fence": {fence},
    "message": "no", "retry": false}"#;
const LOG: &str = r#"POST /v1/workers/@worker/log {"fence": {fence}, "output": "{text}"}"#;

/// Each route with the requests of one round of its flood.
#[rustfmt::skip]
pub(super) const FLOODS: &[(&str, Flood, &[&str])] = &[
    ("POST /v1/tasks", Requests, &[r#"POST /v1/tasks {"kind": "@pjob", "payload": "{text}"}"#]),
    ("POST /v1/tasks:batch", Requests, &[
        r#"POST /v1/tasks:batch {"tasks": [{"kind": "@pjob", "payload": "{text}"}]}"#,
    ]),
    ("POST /v1/signals", Requests, &[
        r#"POST /v1/signals {"task": {"kind": "@pjob", "once_key": "@p{n}"}, "name": "a", "value": "{text}"}"#,
    ]),
    ("PUT /v1/jobs/{name}", Requests, &["PUT /v1/jobs/@p{n}"]),
    ("POST /v1/jobs/{name}/tasks", Requests, &[
        r#"POST /v1/jobs/@pframes/tasks {"first": {n}, "tasks": [{"kind": "@pjob", "payload": "{text}"}]}"#,
    ]),
    ("POST /v1/jobs/{name}/settings", Requests, &[
        "PUT /v1/jobs/@p{n}",
        r#"POST /v1/jobs/@p{n}/settings {"set": {"on_failure": {"kind": "@pjob", "payload": "{text}"}}}"#,
    ]),
    ("PUT /v1/schedules/{name}", Requests, &[
        r#"PUT /v1/schedules/@p{n} {"every_ms": 60000, "task": {"kind": "@pjob", "payload": "{text}"}}"#,
    ]),
    ("POST /v1/schedules/{name}/settings", Requests, &[
        r#"PUT /v1/schedules/@p{n} {"every_ms": 60000, "task": {"kind": "@pjob"}}"#,
        r#"POST /v1/schedules/@p{n}/settings {"set": {"payload": "{text}"}}"#,
    ]),
    ("POST /v1/schedules/{name}/run", Requests, &[
        r#"PUT /v1/schedules/@pnightly {"every_ms": 60000, "overlap": "parallel", "task": {"kind": "@pjob"}}"#,
        "POST /v1/schedules/@pnightly/run",
    ]),
    ("PUT /v1/limits/{name}", Requests, &[r#"PUT /v1/limits/@p{n} {"at_once": 1}"#]),
    ("PUT /v1/kv/{key}", Requests, &["PUT /v1/kv/@p{n} {text}"]),
    ("POST /v1/txn", Requests, &[r#"POST /v1/txn {"then": [{"put": "@p{n}", "value": "{text}"}]}"#]),
    ("POST /v1/tree", Requests, &[r#"POST /v1/tree {"steps": [{"create": "@p{n}", "value": "{text}"}]}"#]),
    ("POST /v1/counters/{name}", Requests, &[r#"POST /v1/counters/@p{n} {"by": 1}"#]),
    ("POST /v1/RIGHT/{name}", Requests, &[r#"POST /v1/locks/@p{n} {"session": "@session", "value": "{text}"}"#]),
    ("POST /v1/RIGHT/{name}/campaign", Requests, &[
        r#"POST /v1/elections/@p{n}/campaign {"session": "@session", "value": "{text}"}"#,
    ]),
    ("POST /v1/RIGHT/{name}/items", Requests, &[r#"POST /v1/queues/@pfree/items {"value": "{text}"}"#]),
    ("PUT /v1/RIGHT/{name}/claims/{claim}", Requests, &[
        r#"POST /v1/locks/@p{n} {"session": "@session"}"#,
        "PUT /v1/locks/@p{n}/claims/{claim}?session=@session {text}",
    ]),
    ("POST /v1/RIGHT/{name}/claims/{claim}/settle", Requests, &[
        r#"POST /v1/once/@p{n} {"session": "@session"}"#,
        "POST /v1/once/@p{n}/claims/{claim}/settle?session=@session {text}",
    ]),
    ("PUT /v1/shards/{name}/members/{session}", Requests, &[r#"PUT /v1/shards/@p{n}/members/@session {"count": 8}"#]),
    ("POST /v1/actors/{kind}/{key}/send", Requests, &[r#"POST /v1/actors/@paccount/{n}/send {"message": "{text}"}"#]),
    ("POST /v1/tasks/{id}/steps/store", Steps, &[
        r#"POST /v1/tasks/@running/steps/store {"fence": @fence, "name": "{n}", "output": "{text}"}"#,
    ]),
    ("POST /v1/tasks/{id}/steps/store", Steps, &[
        r#"POST /v1/tasks/@running/steps/store {"fence": @fence, "name": "{n}",
            "effects": [{"put": "@p{n}", "value": "{text}"}]}"#,
    ]),
    ("POST /v1/tasks/{id}/steps/undo", Steps, &[
        r#"POST /v1/tasks/@running/steps/undo {"fence": @fence, "name": "{n}",
            "task": {"kind": "@pjob", "payload": "{text}"}}"#,
    ]),
    ("POST /v1/tasks/{id}/steps/children", Steps, &[
        r#"POST /v1/tasks/@running/steps/children {"fence": @fence, "name": "{n}", "total": 1, "first": 1,
            "tasks": [{"kind": "@pjob", "payload": "{text}"}]}"#,
    ]),
    ("POST /v1/tasks/{id}/steps/wait", Steps, &[
        r#"POST /v1/tasks/@running/steps/wait {"fence": @fence, "name": "{n}", "for": "signal"}"#,
    ]),
    ("POST /v1/tasks/{id}/steps/withdraw", Steps, &[
        r#"POST /v1/tasks/@running/steps/wait {"fence": @fence, "name": "{n}", "for": "signal"}"#,
        r#"POST /v1/tasks/@running/steps/withdraw {"fence": @fence, "name": "{n}"}"#,
    ]),
    ("POST /v1/tasks/{id}/steps/win", Steps, &[
        r#"POST /v1/tasks/@running/steps/store {"fence": @fence, "name": "{n}"}"#,
        r#"POST /v1/tasks/@running/steps/win {"fence": @fence, "name": "{n}", "losers": ["limit"]}"#,
    ]),
    ("POST /v1/tasks/{id}/steps/blame", Steps, &[
        r#"POST /v1/tasks/@running/steps/blame {"fence": @fence, "name": "{n}"}"#,
    ]),
    ("POST /v1/tasks/{id}/steps/retry", Steps, &[
        r#"POST /v1/tasks/@running/steps/retry {"fence": @fence, "name": "{n}", "tries": 1, "error": "{text}"}"#,
    ]),
    ("POST /v1/tasks/{id}/steps/skip", Steps, &[r#"POST /v1/tasks/@waiting/steps/skip {"name": "{n}"}"#]),
    ("POST /v1/tasks/{id}/signals/{name}", Steps, &[r#"POST /v1/tasks/@waiting/signals/{n} {"value": "{text}"}"#]),
    ("POST /v1/tasks/{id}/signals/{name}/queue", Steps, &[
        r#"POST /v1/tasks/@waiting/signals/a/queue {"value": "{text}"}"#,
    ]),
    ("POST /v1/workers/{id}/complete", Attempts, &[
        r#"POST /v1/workers/@worker/complete {"attempt": "{task}#1", "fence": {fence}, "output": "{text}"}"#,
    ]),
    ("POST /v1/workers/{id}/results", Attempts, &[
        r#"POST /v1/workers/@worker/results {"results": [{"attempt": "{task}#1", "fence": {fence},
            "output": "{text}"}]}"#,
    ]),
    ("POST /v1/workers/{id}/complete", Attempts, &[
        r#"POST /v1/workers/@worker/complete {"attempt": "{task}#1", "fence": {fence},
            "effects": [{"put": "@p{n}", "value": "{text}"}]}"#,
    ]),
    ("POST /v1/workers/{id}/fail", Attempts, &[
        r#"POST /v1/workers/@worker/fail {"attempt": "{task}#1", "fence": {fence},
            "message": "{text}", "retry": false}"#,
    ]),
    ("POST /v1/workers/{id}/suspend", Attempts, &[
        r#"POST /v1/workers/@worker/suspend {"attempt": "{task}#1", "fence": {fence},
            "name": "", "restart": {"payload": "{text}"}}"#,
    ]),
    ("POST /v1/workers/{id}/checkpoint", Attempts, &[
        r#"POST /v1/workers/@worker/checkpoint {"fence": {fence}, "checkpoint": "{text}"}"#,
        FAIL,
    ]),
    ("POST /v1/workers/{id}/undo", Attempts, &[
        r#"POST /v1/workers/@worker/undo {"fence": {fence}, "kind": "@pjob", "payload": "{text}"}"#,
        FAIL,
    ]),
    ("POST /v1/workers/{id}/log", Logs, &[LOG, LOG, LOG, LOG, LOG, LOG, LOG, LOG, FAIL]),
];

/// The other routes, each group with the reason why it has no flood.
pub(super) const HARMLESS: &[(&str, &[&str])] = &[
    (
        "a token with a prefix may not use it",
        &[
            "POST /v1/found",
            "POST /v1/join-tokens",
            "POST /v1/master/transfer",
            "POST /v1/nodes/{node}/demote",
            "POST /v1/nodes/{node}/drain",
            "POST /v1/nodes/{node}/hand-over",
            "POST /v1/nodes/{node}/promote",
            "POST /v1/nodes/{node}/remove",
            "POST /v1/nodes/{node}/undrain",
            "POST /v1/tokens",
            "POST /v1/tree:import",
            "POST /v1/uploads",
            "PUT /v1/quota",
            "PUT /v1/quota/{prefix}",
            "PUT /v1/uploads/{sha256}",
        ],
    ),
    (
        "it removes data, or changes a few bytes of an object that counts already",
        &[
            "POST /v1/dead-letters/{kind}/remove",
            "POST /v1/dead-letters/{kind}/retry",
            "POST /v1/held-tasks:drop",
            "POST /v1/held-tasks:release",
            "POST /v1/jobs/{name}/cancel",
            "POST /v1/jobs/{name}/close",
            "POST /v1/jobs/{name}/deliver",
            "POST /v1/kinds/{kind}/resume",
            "POST /v1/schedules/{name}/pause",
            "POST /v1/schedules/{name}/resume",
            "POST /v1/shards/{name}/members/{session}/drain",
            "POST /v1/shards/{name}/members/{session}/release",
            "POST /v1/tasks/{id}/cancel",
            "POST /v1/tasks:acknowledge",
            "POST /v1/tasks:drop",
            "POST /v1/tasks:erase",
            "POST /v1/tasks:purge",
            "POST /v1/tasks:withdraw",
            "POST /v1/workers/{id}/drain",
            "POST /v1/workers/{id}/heartbeat",
            "POST /v1/workers/{id}/poll",
            "POST /v1/workers/{id}/release",
            "POST /v1/workers/{id}/wait",
            "PUT /v1/sessions/{id}",
        ],
    ),
    (
        "it needs an ended or a paused task for each request, and so a further attempt",
        &["POST /v1/jobs/{name}/retry", "POST /v1/tasks/{id}/resume", "POST /v1/tasks:replay"],
    ),
    ("it stores its message as `send` does, and then waits for the actor", &["POST /v1/actors/{kind}/{key}/call"]),
    (
        "its objects take nothing of the quota, and have a limit on their number",
        &["POST /v1/kinds/{kind}/drain", "POST /v1/kinds/{kind}/pause", "POST /v1/sessions", "POST /v1/workers"],
    ),
];
