//! Tests of tokens with a prefix, through every operation of the OpenAPI description.

use tenure_api::coordination::rights::KINDS;
use tenure_protocol::access::ClientRole::{self, Admin, Observer, Operator, Submitter};
use tenure_sdk::client::ClientInternals as _;
use tenure_state::{Missed, Overlap, Schedule, TaskLimits, TaskSpec, Timing};

use super::two_teams::{TwoTeams, status, unlimited};
use super::*;

/// The clients with a prefix that may send a request about their own objects.
#[derive(Clone, Copy, Debug)]
enum May {
    /// Those with this role or a higher one.
    Role(ClientRole),
    /// None, because the request concerns the whole cluster.
    None,
}

const READ: May = May::Role(Observer);
const WRITE: May = May::Role(Submitter);
const OPERATE: May = May::Role(Operator);

/// Requests for all operations except the ones in [`RIGHTS`]. `$` begins a name or id of either team, and `@` one of
/// `alpha`. `$p` is the prefix.
const REQUESTS: &[(May, &str)] = &[
    (WRITE, r#"POST /v1/tasks {"kind": "$pjob"}"#),
    (WRITE, r#"POST /v1/tasks {"kind": "@pjob", "once_key": "$pkey"}"#),
    (WRITE, r#"POST /v1/tasks {"kind": "@pjob", "once_key": "while-$session-0123456789abcdef0123456789abcdef"}"#),
    (WRITE, r#"POST /v1/tasks {"kind": "@pjob", "attached_to": "$session"}"#),
    (WRITE, r#"POST /v1/tasks {"kind": "@pjob", "after": ["$running"]}"#),
    (WRITE, r#"POST /v1/tasks {"kind": "@pjob", "limits": ["$pdb"]}"#),
    (WRITE, r#"POST /v1/tasks {"kind": "@pjob", "one_per": "$pcustomer"}"#),
    (May::None, r#"POST /v1/tasks {"kind": "exec", "queue": true}"#),
    (WRITE, r#"POST /v1/tasks:batch {"tasks": [{"kind": "@pjob"}, {"kind": "$pjob"}]}"#),
    (READ, "GET /v1/tasks"),
    (READ, "GET /v1/tasks?newest&state=pending,assigned"),
    (READ, "GET /v1/tasks?dead"),
    (READ, "GET /v1/tasks?roots"),
    (READ, "GET /v1/tasks?job=$pframes"),
    (READ, "GET /v1/tasks?schedule=$pnightly"),
    (WRITE, "GET /v1/tasks?command=secret"),
    (READ, "GET /v1/tasks:dead"),
    (READ, "GET /v1/tasks:dead?kind=$pjob"),
    (READ, "GET /v1/tasks?kind=$pjob"),
    (READ, "GET /v1/tasks?ended=$dead"),
    (READ, "GET /v1/tasks/$dead"),
    (WRITE, "GET /v1/tasks/$dead/input"),
    (READ, "GET /v1/tasks/$waiting/explain"),
    (WRITE, "POST /v1/tasks/$running/cancel"),
    (READ, "GET /v1/tasks/$running/logs"),
    (READ, "GET /v1/tasks/$dead/stdout"),
    (READ, "GET /v1/tasks/$dead/stderr?limit=10"),
    (READ, "GET /v1/tasks/$dead/files"),
    (May::None, r#"POST /v1/uploads {"uploads": [], "owner": "$pframes"}"#),
    (May::None, "PUT /v1/uploads/0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef new"),
    (WRITE, r#"POST /v1/tasks:acknowledge {"tasks": ["$dead", "t999"]}"#),
    (WRITE, r#"POST /v1/tasks:withdraw {"tasks": ["$waiting"]}"#),
    (OPERATE, r#"POST /v1/tasks:purge {"kind": "$pjob"}"#),
    (OPERATE, r#"POST /v1/tasks:purge {"all": true}"#),
    (WRITE, r#"POST /v1/tasks:replay {"tasks": ["$dead"]}"#),
    (WRITE, r#"POST /v1/tasks:replay {"all": true}"#),
    (OPERATE, r#"POST /v1/tasks:drop {"tasks": ["$dead", "t999"]}"#),
    (OPERATE, r#"POST /v1/tasks:drop {"all": true}"#),
    (OPERATE, r#"POST /v1/tasks:erase {"tasks": ["$dead", "t999"]}"#),
    (READ, "GET /v1/tasks:history"),
    (READ, "GET /v1/tasks:history?kind=$pjob"),
    (READ, "GET /v1/tasks:history?job=$pframes"),
    (READ, "GET /v1/tasks:history?schedule=$pnightly"),
    (READ, "GET /v1/tasks:history?key=$porder"),
    (READ, "GET /v1/tasks:find?key=$porder"),
    (READ, "GET /v1/tasks?held"),
    (OPERATE, r#"POST /v1/held-tasks:release {"tasks": ["$running"]}"#),
    (OPERATE, r#"POST /v1/held-tasks:drop {"all": true}"#),
    (READ, "GET /v1/tasks/$running/steps"),
    (WRITE, r#"POST /v1/tasks/$running/steps/undo {"fence": $fence, "name": "a", "task": {"kind": "@pjob"}}"#),
    (WRITE, r#"POST /v1/tasks/@running/steps/undo {"fence": @fence, "name": "a", "task": {"kind": "$pjob"}}"#),
    (WRITE, r#"POST /v1/tasks/$running/steps/store {"fence": $fence, "name": "a"}"#),
    (WRITE, r#"POST /v1/tasks/@running/steps/store {"fence": @fence, "name": "a", "effects": [{"add": "$pcount"}]}"#),
    (WRITE, r#"POST /v1/tasks/$running/steps/wait {"fence": $fence, "name": "a", "for": "signal"}"#),
    (
        WRITE,
        r#"POST /v1/tasks/$running/steps/children {"fence": $fence, "name": "a", "total": 0, "first": 1, "tasks": []}"#,
    ),
    (
        WRITE,
        r#"POST /v1/tasks/@running/steps/children {"fence": @fence, "name": "a", "total": 1, "first": 1,
            "tasks": [{"kind": "$pjob"}]}"#,
    ),
    (
        WRITE,
        r#"POST /v1/tasks/@running/steps/children {"fence": @fence, "name": "a", "total": 0, "first": 1,
            "tasks": [], "undo": {"kind": "$pjob"}}"#,
    ),
    (WRITE, r#"POST /v1/tasks/$running/steps/blame {"fence": $fence, "name": "a"}"#),
    (WRITE, r#"POST /v1/tasks/$running/steps/withdraw {"fence": $fence, "name": "a"}"#),
    (WRITE, r#"POST /v1/tasks/$running/steps/win {"fence": $fence, "name": "a", "losers": ["b"]}"#),
    (WRITE, r#"POST /v1/tasks/$running/steps/retry {"fence": $fence, "name": "a", "tries": 1, "error": "no"}"#),
    (WRITE, r#"POST /v1/tasks/$waiting/signals/a/queue {"value": "yes"}"#),
    (WRITE, r#"POST /v1/signals {"task": {"kind": "$pjob", "once_key": "@pentity"}, "name": "a"}"#),
    (WRITE, r#"POST /v1/signals {"task": {"kind": "@pjob", "once_key": "$pentity"}, "name": "a"}"#),
    (WRITE, "POST /v1/tasks/$waiting/resume"),
    (WRITE, r#"POST /v1/tasks/$waiting/steps/skip {"name": "a"}"#),
    (WRITE, r#"POST /v1/tasks/$waiting/signals/a {"value": "yes"}"#),
    (WRITE, r#"POST /v1/workers {"kinds": ["@pjob", "$pjob"]}"#),
    (WRITE, "POST /v1/workers/$worker/poll {}"),
    (WRITE, r#"POST /v1/workers/$worker/heartbeat {"held": [$fence]}"#),
    (WRITE, r#"POST /v1/workers/$worker/complete {"attempt": "$running#1", "fence": $fence}"#),
    (WRITE, r#"POST /v1/workers/@worker/complete {"attempt": "$running#1", "fence": $fence}"#),
    (WRITE, r#"POST /v1/workers/$worker/fail {"attempt": "$running#1", "fence": $fence, "message": "no"}"#),
    (WRITE, r#"POST /v1/workers/@worker/fail {"attempt": "$running#1", "fence": $fence, "message": "no"}"#),
    (WRITE, r#"POST /v1/workers/$worker/suspend {"attempt": "$running#1", "fence": $fence, "name": "a"}"#),
    (WRITE, r#"POST /v1/workers/@worker/suspend {"attempt": "$running#1", "fence": $fence, "name": "a"}"#),
    (WRITE, r#"POST /v1/workers/$worker/checkpoint {"fence": $fence, "checkpoint": "row 1"}"#),
    (WRITE, r#"POST /v1/workers/@worker/checkpoint {"fence": $fence, "checkpoint": "row 1"}"#),
    (WRITE, r#"POST /v1/workers/$worker/wait {"fence": $fence, "task": null}"#),
    (WRITE, r#"POST /v1/workers/@worker/wait {"fence": $fence, "task": null}"#),
    (WRITE, r#"POST /v1/workers/$worker/results {"results": [{"attempt": "$running#1", "fence": $fence}]}"#),
    (WRITE, r#"POST /v1/workers/$worker/release {"fence": $fence, "message": ""}"#),
    (WRITE, r#"POST /v1/workers/@worker/undo {"fence": $fence, "kind": "@pjob"}"#),
    (WRITE, r#"POST /v1/workers/@worker/undo {"fence": @fence, "kind": "$pjob"}"#),
    (WRITE, r#"POST /v1/workers/$worker/log {"fence": $fence, "output": "a"}"#),
    (WRITE, r#"POST /v1/workers/@worker/log {"fence": $fence, "output": "a"}"#),
    (WRITE, "POST /v1/workers/$worker/drain"),
    (WRITE, "DELETE /v1/workers/$worker"),
    (READ, "GET /v1/schedules"),
    (READ, "GET /v1/schedules/$pnightly"),
    (OPERATE, r#"PUT /v1/schedules/$pnightly {"every_ms": 60000, "task": {"kind": "@pjob"}}"#),
    (OPERATE, r#"PUT /v1/schedules/@pnightly {"every_ms": 60000, "task": {"kind": "$pjob"}}"#),
    (OPERATE, r#"PUT /v1/schedules/@pnightly {"every_ms": 60000, "task": {"kind": "@pjob", "limits": ["$pdb"]}}"#),
    (OPERATE, r#"POST /v1/schedules/$pnightly/settings {"set": {"every_ms": 60000}}"#),
    (OPERATE, r#"POST /v1/schedules/@pnightly/settings {"set": {"limits": ["$pdb"]}}"#),
    (OPERATE, "DELETE /v1/schedules/$pnightly"),
    (OPERATE, "POST /v1/schedules/$pnightly/run"),
    (OPERATE, "POST /v1/schedules/$pnightly/pause"),
    (OPERATE, "POST /v1/schedules/$pnightly/resume"),
    (READ, "GET /v1/limits"),
    (READ, "GET /v1/limits/$pdb"),
    (OPERATE, r#"PUT /v1/limits/$pdb {"at_once": 9}"#),
    (OPERATE, "DELETE /v1/limits/$pdb"),
    (READ, "GET /v1/jobs"),
    (READ, "GET /v1/jobs/$pframes?wait=1ms"),
    (READ, "GET /v1/jobs/$pframes/tasks?ended&wait=1ms"),
    (READ, "GET /v1/jobs/$pframes/failures"),
    (READ, "GET /v1/jobs/$pframes/usage"),
    (READ, "GET /v1/jobs/$pframes/outputs"),
    (WRITE, r#"POST /v1/jobs/$pframes/deliver {"tasks": ["t999"]}"#),
    (WRITE, "PUT /v1/jobs/$pnew"),
    (WRITE, r#"PUT /v1/jobs/@pnew {"settings": {"on_failure": {"kind": "$pjob"}}}"#),
    (WRITE, r#"POST /v1/jobs/$pframes/settings {"set": {"max_running": 1}}"#),
    (WRITE, r#"POST /v1/jobs/@pframes/settings {"set": {"on_failure": {"kind": "$pjob"}}}"#),
    (WRITE, r#"POST /v1/jobs/$pframes/tasks {"first": 1, "tasks": [{"kind": "@pjob"}]}"#),
    (WRITE, r#"POST /v1/jobs/@pframes/tasks {"first": 1, "tasks": [{"kind": "$pjob"}]}"#),
    (WRITE, r#"POST /v1/jobs/@pframes/tasks {"first": 1, "tasks": [{"kind": "@pjob", "limits": ["$pdb"]}]}"#),
    (WRITE, r#"POST /v1/jobs/$pframes/close {"total": 0}"#),
    (WRITE, "POST /v1/jobs/$pframes/retry"),
    (WRITE, "POST /v1/jobs/$pframes/cancel"),
    (WRITE, "DELETE /v1/jobs/$pframes"),
    (READ, "GET /v1/kinds"),
    (READ, "GET /v1/workers"),
    (OPERATE, "POST /v1/kinds/$pjob/pause"),
    (OPERATE, "POST /v1/kinds/$pjob/drain"),
    (OPERATE, "POST /v1/kinds/$ppaused/resume"),
    (READ, "GET /v1/folders"),
    (READ, "GET /v1/folders?prefix=$p"),
    (READ, "GET /v1/kv"),
    (READ, "GET /v1/kv?prefix=$p"),
    (READ, "GET /v1/kv?watch&wait=0ms&prefix=$p"),
    (READ, "GET /v1/kv/$pkey"),
    (WRITE, "PUT /v1/kv/$pkey new"),
    (WRITE, "PUT /v1/kv/$pkey?seq new"),
    (WRITE, "PUT /v1/kv/@pnew?session=$session new"),
    (WRITE, "DELETE /v1/kv/$pkey"),
    (WRITE, r#"POST /v1/txn {"when": [{"key": "$pkey", "present": true}]}"#),
    (WRITE, r#"POST /v1/txn {"when": [{"held": "lock $pheld", "fence": 1}]}"#),
    (WRITE, r#"POST /v1/txn {"then": [{"get": "$pkey"}]}"#),
    (WRITE, r#"POST /v1/txn {"then": [{"put": "@pkey", "value": "new"}], "or_else": [{"delete": "$pkey"}]}"#),
    (READ, "GET /v1/tree?key=$pkey"),
    (May::None, "GET /v1/tree"),
    (May::None, "GET /v1/tree?key=$pkey&admin"),
    (WRITE, r#"POST /v1/tree {"steps": [{"set": "$pkey", "value": "new"}]}"#),
    (WRITE, r#"POST /v1/tree {"steps": [{"create": "@pnew", "session": "$session"}]}"#),
    (May::None, r#"POST /v1/tree:import {"above": 0, "keys": []}"#),
    (WRITE, r#"POST /v1/sessions {"label": "indexer"}"#),
    (READ, "GET /v1/sessions"),
    (READ, "GET /v1/sessions/$session"),
    (WRITE, "PUT /v1/sessions/$session"),
    (WRITE, "DELETE /v1/sessions/$session"),
    (WRITE, r#"POST /v1/elections/$pfree/campaign {"session": "@session"}"#),
    (READ, "GET /v1/elections/$pheld/leader"),
    (WRITE, r#"POST /v1/queues/$pheld/items {"value": "new"}"#),
    (READ, "GET /v1/rights"),
    (READ, "GET /v1/rights?kind=queue"),
    (READ, "GET /v1/counters"),
    (READ, "GET /v1/counters?prefix=$p"),
    (READ, "GET /v1/counters/$pcount"),
    (WRITE, r#"POST /v1/counters/$pcount {"by": 1}"#),
    (WRITE, "DELETE /v1/counters/$pcount"),
    (READ, "GET /v1/shards"),
    (READ, "GET /v1/shards/$pregions"),
    (READ, "GET /v1/shards/$pregions/members/$session"),
    (WRITE, r#"PUT /v1/shards/$pregions/members/@session {"count": 2}"#),
    (WRITE, r#"PUT /v1/shards/@pregions/members/$session {"count": 2}"#),
    (WRITE, r#"POST /v1/shards/$pregions/members/$session/release {"fences": [1]}"#),
    (WRITE, "POST /v1/shards/$pregions/members/$session/drain"),
    (WRITE, "DELETE /v1/shards/$pregions/members/$session"),
    (READ, "GET /v1/singletons"),
    (READ, "GET /v1/actors"),
    (READ, "GET /v1/actors/$paccount"),
    (READ, "GET /v1/actors/$paccount/alice"),
    (OPERATE, "DELETE /v1/actors/$paccount/alice"),
    (WRITE, r#"POST /v1/actors/$paccount/alice/call {"message": 1, "once": "answered"}"#),
    (WRITE, r#"POST /v1/actors/$paccount/alice/send {"message": 1}"#),
    (WRITE, "GET /v1/dead-letters/$paccount"),
    (OPERATE, r#"POST /v1/dead-letters/$paccount/retry {"ids": ["$letter"]}"#),
    (OPERATE, r#"POST /v1/dead-letters/$paccount/remove {"ids": ["$letter"]}"#),
    (READ, "GET /v1/status"),
    (READ, "GET /v1/problems"),
    (READ, "GET /v1/history"),
    (READ, "GET /v1/members"),
    (READ, "GET /v1/master"),
    (READ, "GET /v1/masters"),
    (READ, "GET /v1/idempotency"),
    (READ, "GET /v1/events"),
    (May::None, "GET /v1/events?prefix="),
    (READ, "GET /v1/events?prefix=$p"),
    (READ, "GET /v1/roster"),
    (READ, "GET /v1/quota"),
    (READ, "GET /v1/access"),
    (May::None, "POST /v1/nodes/n3/promote"),
    (May::None, "POST /v1/nodes/n3/demote"),
    (May::None, "POST /v1/nodes/n3/remove"),
    (May::None, "POST /v1/nodes/n3/hand-over"),
    (May::None, "POST /v1/nodes/n3/drain"),
    (May::None, "POST /v1/nodes/n3/undrain"),
    (May::None, "POST /v1/master/transfer"),
    (May::None, r#"POST /v1/found {"without": []}"#),
    (May::None, r#"PUT /v1/quota {"quota_bytes": 4294967296}"#),
    (May::None, r#"PUT /v1/quota/$p {"quota_bytes": 4294967296}"#),
    (May::None, "DELETE /v1/quota/$p"),
    (May::None, "GET /v1/backup"),
    (May::None, "GET /v1/tokens"),
    (May::None, r#"POST /v1/tokens {"name": "$pnew", "role": "observer", "prefix": "$p"}"#),
    (May::None, "DELETE /v1/tokens/bravo-observer"),
    (May::None, r#"POST /v1/join-tokens {"role": "worker", "ttl_ms": 600000}"#),
    (READ, "GET /livez"),
    (READ, "GET /readyz?verbose"),
    (READ, "GET /metrics"),
    (READ, "GET /openapi.json"),
    (READ, "GET /"),
    (READ, "GET /ui"),
    (READ, "GET /ui/app.js"),
];

/// Requests for each kind of right. `RIGHT` is the word for it.
const RIGHTS: &[(May, &str)] = &[
    (READ, "GET /v1/RIGHT/$pheld?waiters"),
    (READ, "GET /v1/RIGHT/$pheld/claims/$RIGHT-claim"),
    (WRITE, "PUT /v1/RIGHT/$pheld/claims/$RIGHT-claim?session=$session new"),
    (WRITE, r#"POST /v1/RIGHT/$pfree {"session": "@session", "limit": 1, "parties": 1}"#),
    (WRITE, r#"POST /v1/RIGHT/@pother {"session": "$session", "limit": 1, "parties": 1, "stay": true}"#),
    (WRITE, "POST /v1/RIGHT/$pheld/claims/$RIGHT-claim/settle?session=$session done"),
    (WRITE, "DELETE /v1/RIGHT/$pheld/claims/$RIGHT-claim?session=$session"),
    (WRITE, "DELETE /v1/RIGHT/$pheld"),
];

fn requests_for_right(word: &str) -> impl Iterator<Item = (May, String)> {
    RIGHTS.iter().map(move |(may, request)| (*may, request.replace("RIGHT", word)))
}

#[test]
fn each_operation_has_a_request() {
    let rights = KINDS.iter().flat_map(|(word, _)| requests_for_right(word)).map(|(_, request)| request);
    let requests: Vec<String> = REQUESTS.iter().map(|(_, request)| (*request).to_owned()).chain(rights).collect();
    for (path, operations) in description()["paths"].as_object().unwrap() {
        for method in operations.as_object().unwrap().keys().map(|method| method.to_uppercase()) {
            let is_meant = |request: &String| {
                let mut words = request.split([' ', '?']);
                let (sent, parts) = (words.next().unwrap(), words.next().unwrap().split('/'));
                let fits = |(part, described): (&str, &str)| part == described || described.starts_with('{');
                sent == method
                    && parts.clone().count() == path.split('/').count()
                    && parts.zip(path.split('/')).all(fits)
            };
            assert!(requests.iter().any(is_meant), "add a request for {method} {path} to `REQUESTS`");
        }
    }
}

#[tokio::test]
async fn a_team_uses_its_own_names_and_neither_changes_nor_sees_those_of_another() {
    let (mut teams, mut faults) = (TwoTeams::new().await, Vec::new());
    for (may, request) in REQUESTS {
        faults.extend(fault_of(&teams, *may, request).await.err());
        if matches!(may, May::Role(Submitter | Operator)) {
            teams = TwoTeams::new().await;
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n\n"));
}

#[tokio::test]
async fn the_same_holds_for_each_kind_of_right() {
    let (teams, mut faults) = (TwoTeams::new().await, Vec::new());
    for (may, request) in KINDS.iter().flat_map(|(word, _)| requests_for_right(word)) {
        faults.extend(fault_of(&teams, may, &request).await.err());
    }
    assert!(faults.is_empty(), "{}", faults.join("\n\n"));
}

/// Sends a request as `alpha`: about the objects of `bravo` with each role, and then about its own.
async fn fault_of(teams: &TwoTeams, may: May, request: &str) -> Result<(), String> {
    let (own, other) = (teams.fill(request, &teams.alpha), teams.fill(request, &teams.bravo));
    if other != own {
        for role in ClientRole::ALL {
            expect(teams, role, &other, false).await?;
        }
    }
    for role in ClientRole::ALL {
        if matches!(may, May::Role(needed) if role == needed) {
            return expect(teams, role, &own, true).await;
        }
        expect(teams, role, &own, false).await?;
    }
    Ok(())
}

async fn expect(teams: &TwoTeams, role: ClientRole, request: &str, is_allowed: bool) -> Result<(), String> {
    let writes = || teams.fixture.toy.state.lock().2;
    let (objects, written) = (teams.objects_of_bravo(), writes());
    let answer = teams.send(role, request).await;
    let status = status(&answer);
    // A worker and its attempts exist only for the token that has registered it.
    let is_refused = status == 403 || (request.contains("/v1/workers/") && [404, 409].contains(&status));
    let is_impossible = match status {
        // No task of a team has a wait or a finished step.
        404 if request.contains("/steps/withdraw") || request.contains("/steps/win") => true,
        // Only some kinds of right can be settled, or have something to forget.
        404 | 422 => request.contains("/settle") || (request.starts_with("DELETE") && request.ends_with(".held")),
        // No task of a team is paused.
        412 => request.starts_with("POST /v1/tasks/") && request.ends_with("/resume"),
        // The test node is never ready.
        503 => request.contains("/readyz"),
        _ => false,
    };
    let shows = |word: &str| answer.contains(word) && !request.contains(word);
    let fault = match is_allowed {
        true if status >= 300 && !is_impossible => "failed",
        false if !is_refused => "was not refused",
        false if writes() != written => "has reached the log",
        _ if teams.objects_of_bravo() != objects => "has changed an object of the other team",
        _ if shows("bravo") || shows("secret of bravo") || shows("tenure-token-") => "shows too much",
        _ => return Ok(()),
    };
    Err(format!("{request} as {role} {fault}: {answer}"))
}

#[tokio::test]
async fn each_list_has_the_own_names_page_by_page() {
    let teams = TwoTeams::new().await;
    for (list, field, count) in [
        ("tasks", "id", 3),
        ("schedules", "name", 1),
        ("jobs", "name", 1),
        ("limits", "name", 1),
        ("kinds", "kind", 2),
        ("rights", "right", KINDS.len() + 1),
        ("sessions", "session", 1),
        ("keys", "key", 2),
    ] {
        let (path, mut seen) = (list.replace("keys", "kv"), Vec::<String>::new());
        while seen.len() <= count {
            let after = seen.last().map(|last| format!("&after={}", client::escape(last))).unwrap_or_default();
            let page = teams.ask(&format!("GET /v1/{path}?limit=1{after}")).await;
            let [row] = &page[list].as_array().unwrap()[..] else { break };
            seen.push(row[field].as_str().unwrap().to_owned());
        }
        assert_eq!(seen.len(), count, "{list}: {seen:?}");
    }
    for (path, name) in [
        ("/metrics", "alpha.db"),
        ("/v1/status", "alpha.paused"),
        ("/v1/members", "alpha.job"),
        ("/v1/problems", "alpha."),
        ("/v1/problems", "voter-down"),
    ] {
        assert!(teams.send(Observer, &format!("GET {path}")).await.contains(name), "{path}");
    }
    let metrics = teams.send(Observer, "GET /metrics").await;
    views::metric_labels::check(&metrics);
    for (list, name) in [("shards", "alpha.regions"), ("singletons", "alpha.planner"), ("actors", "alpha.account")] {
        assert_eq!(teams.ask(&format!("GET /v1/{list}?limit=1")).await["next"], name);
        assert!(metrics.contains(name), "{name}");
    }
}

#[tokio::test]
async fn the_id_of_a_dead_letter_counts_only_for_its_own_kind() {
    let teams = TwoTeams::new().await;
    for verb in ["retry", "remove"] {
        let request = format!(r#"POST /v1/dead-letters/@paccount/{verb} {{"ids": ["$letter"]}}"#);
        expect(&teams, Operator, &teams.fill(&request, &teams.bravo), true).await.unwrap();
    }
}

#[tokio::test]
async fn a_purge_of_all_removes_the_waiting_tasks_of_each_own_kind() {
    let teams = TwoTeams::new().await;
    let kinds = ["alpha.one", "bravo.one", "alpha.two"].into_iter().cycle().take(1_500);
    let tasks = kinds.map(|kind| TaskSpec::new(kind, "")).collect();
    unlimited(&teams.fixture).write(Operation::Submit(tasks)).await.unwrap();
    let (mut purged, mut after) = (0, json!("t0"));
    while after.is_string() {
        let part = teams.ask(&format!("POST /v1/tasks:purge {}", json!({ "all": true, "after": after }))).await;
        (purged, after) = (purged + part["purged"].as_u64().unwrap(), part["next"].clone());
    }
    assert_eq!(purged, 1_000 + 1);
    assert_eq!(unlimited(&teams.fixture).status().await.unwrap().pending, 500 + 1);
}

#[tokio::test]
async fn a_replay_of_all_leaves_out_a_task_that_needs_one_of_another_team() {
    let teams = TwoTeams::new().await;
    let client = unlimited(&teams.fixture);
    let need = client.submit_raw("bravo.job", "").await.unwrap().id();
    let dead = client.submit_raw("alpha.job", "").after([need]).await.unwrap().id();
    client.write(Operation::Cancel { task: need, reason: String::new() }).await.unwrap();
    teams.fixture.toy.pass(Duration::ZERO);
    let replayed = teams.ask(r#"POST /v1/tasks:replay {"all": true}"#).await;
    assert_eq!(replayed["left_out"], json!([{ "id": dead.to_string(), "needs": need.to_string() }]));
    assert_eq!(replayed["tasks"].as_array().unwrap().len(), 1, "its other dead task is replayed");
}

#[tokio::test]
async fn a_team_is_offered_no_replay_of_foreign_hooks_or_followers() {
    let teams = TwoTeams::new().await;
    let client = unlimited(&teams.fixture);
    let need = client.submit_raw("alpha.job", "").await.unwrap().id();
    let hook = crate::Hook::kind("bravo.mail");
    let dead = client.submit_raw("alpha.job", "").after([need]).on_failure(hook).await.unwrap().id();
    client.submit_raw("bravo.job", "").after([dead]).await.unwrap();
    client.write(Operation::Cancel { task: need, reason: String::new() }).await.unwrap();
    for _ in 0..2 {
        teams.fixture.toy.pass(Duration::ZERO);
    }
    assert_eq!(teams.ask(&format!("GET /v1/tasks/{dead}")).await["dead_followers"], Value::Null);
    let replayed = teams.ask(r#"POST /v1/tasks:replay {"all": true}"#).await;
    assert_eq!(replayed["tasks"].as_array().unwrap().len(), 1, "its other dead task is replayed");
}

#[tokio::test]
async fn a_replay_neither_takes_a_limit_of_another_team_nor_follows_its_task() {
    let teams = TwoTeams::new().await;
    let client = unlimited(&teams.fixture);
    let foreign = client.submit_raw("bravo.job", "").await.unwrap().id();
    let need = client.submit_raw("alpha.job", "").await.unwrap().id();
    let limited = client.submit_raw("alpha.job", "").after([need]).one_per("bravo.db").await.unwrap().id();
    let follower = client.submit_raw("alpha.job", "").after([need, foreign]).await.unwrap().id();
    client.write(Operation::Cancel { task: need, reason: String::new() }).await.unwrap();
    teams.fixture.toy.pass(Duration::ZERO);
    let replay = |task: TaskId| format!(r#"POST /v1/tasks:replay {{"tasks": ["{task}"]}}"#);
    assert_eq!(status(&teams.send(Submitter, &replay(limited)).await), 403);
    // The other team's task has not finished, but counts as expired.
    let refusal = teams.send(Submitter, &replay(follower)).await;
    assert!(status(&refusal) == 422 && refusal.contains(&format!("needs {foreign},")), "{refusal}");
}

#[tokio::test]
async fn a_result_with_an_effect_on_another_team_fails_its_task_for_good() {
    for effect in
        [json!({ "put": "bravo.key", "value": "0" }), json!({ "delete": "bravo.key" }), json!({ "add": "bravo.count" })]
    {
        let teams = TwoTeams::new().await;
        let (objects, effects) = (teams.objects_of_bravo(), json!([{ "add": "alpha.count" }, effect]));
        let result = format!(r#"{{"attempt": "@running#1", "fence": @fence, "effects": {effects}}}"#);
        let request = teams.fill(&format!("POST /v1/workers/@worker/complete {result}"), &teams.alpha);
        assert_eq!(status(&teams.send(Submitter, &request).await), 409);
        let task = teams.ask("GET /v1/tasks/@running").await;
        assert!(task["state"] == "failed" && task["message"].as_str().unwrap().contains("`alpha.`"), "{task}");
        assert_eq!(teams.ask("GET /v1/counters/@pcount").await["value"], 7, "no effect is applied");
        assert_eq!(teams.objects_of_bravo(), objects);
    }
}

#[tokio::test]
async fn a_team_does_not_start_another_kind_through_a_schedule_with_its_name() {
    let teams = TwoTeams::new().await;
    let (timing, task) = (Timing::Every(Duration::from_mins(1)), TaskSpec::new("bravo.job", ""));
    let schedule =
        Schedule { timing, task, overlap: Overlap::Skip, missed: Missed::Once, limits: TaskLimits::default() };
    unlimited(&teams.fixture).set_schedule("alpha.gift", schedule).await.unwrap();
    for (verb, is_allowed) in [("run", false), ("pause", true), ("resume", false)] {
        expect(&teams, Admin, &format!("POST /v1/schedules/alpha.gift/{verb}"), is_allowed).await.unwrap();
    }
}

#[tokio::test]
async fn the_refusal_of_an_unknown_kind_lists_only_own_kinds() {
    let answer = TwoTeams::new().await.send(Submitter, r#"POST /v1/tasks {"kind": "alpha.jbo"}"#).await;
    assert!(answer.contains("known: alpha.job") && !answer.contains("bravo"), "{answer}");
}

#[tokio::test]
async fn an_observer_sees_no_input_in_a_job() {
    let teams = TwoTeams::new().await;
    teams.ask(r#"POST /v1/jobs/@pframes/tasks {"first": 1, "tasks": [{"kind": "@pjob", "payload": "@secret"}]}"#).await;
    for request in ["GET /v1/jobs", "GET /v1/jobs/alpha.frames/tasks"] {
        for role in [Observer, Submitter] {
            let answer = teams.send(role, request).await;
            assert_eq!((status(&answer), answer.contains("secret of alpha")), (200, role == Submitter), "{answer}");
        }
    }
}

#[tokio::test]
async fn a_team_neither_sees_nor_starts_another_kind_through_a_job_with_its_name() {
    let teams = TwoTeams::new().await;
    let client = unlimited(&teams.fixture);
    client.job("alpha.gift").add([client.submit_raw("bravo.job", "secret of bravo")]).await.unwrap();
    let answer = teams.send(Admin, "GET /v1/jobs/alpha.gift/tasks").await;
    assert!(!answer.contains("bravo"), "{answer}");
    let answer = teams.send(Admin, "POST /v1/jobs/alpha.gift/retry").await;
    assert!(status(&answer) >= 400 && !answer.contains("bravo"), "{answer}");
}

#[tokio::test]
async fn teams_have_their_own_idempotency_keys() {
    let teams = TwoTeams::new().await;
    let put = async |team: &super::two_teams::Team, key: &str| {
        let request = team.request(Submitter, &format!("PUT /v1/kv/{key} value"));
        status(&teams.fixture.raw(request.replacen("\r\n", "\r\nidempotency-key: same\r\n", 1)).await)
    };
    assert_eq!(put(&teams.bravo, "bravo.once").await, 201);
    assert_eq!(put(&teams.alpha, "bravo.once").await, 403);
    assert_eq!([put(&teams.alpha, "alpha.once").await, put(&teams.alpha, "alpha.once").await], [201, 201]);
    assert_eq!(put(&teams.alpha, "alpha.other").await, 422);
}

#[tokio::test]
async fn the_role_is_checked_before_the_settings_of_a_schedule() {
    let request = r#"POST /v1/schedules/alpha.nightly/settings {"set": {"exec": {"folder": "/"}}}"#;
    assert_eq!(status(&TwoTeams::new().await.send(Observer, request).await), 403);
}

#[tokio::test]
async fn a_team_sees_its_own_quota_and_is_sent_to_an_operator() {
    let teams = TwoTeams::new().await;
    for prefix in ["alpha.", "bravo."] {
        unlimited(&teams.fixture).set_prefix_quota(prefix, Some(1024)).await.unwrap();
    }
    for (request, code, words) in [
        ("GET /v1/quota", 200, "alpha."),
        ("GET /v1/problems", 200, "ask an operator to run `tenure quota --prefix alpha. SIZE`"),
        (r#"POST /v1/tasks {"kind": "alpha.job"}"#, 507, "the cluster is full for the prefix `alpha.`"),
        ("PUT /v1/kv/alpha.new value", 507, "ask an operator"),
        (r#"PUT /v1/jobs/alpha.new {"expected_tasks": 1000}"#, 507, "too large for the prefix"),
    ] {
        let answer = teams.send(Operator, request).await;
        assert!(status(&answer) == code && answer.contains(words) && !answer.contains("bravo"), "{answer}");
    }
}

#[tokio::test]
async fn a_submitter_cancels_a_job_of_commands_and_an_operator_removes_it() {
    let teams = TwoTeams::new().await;
    let client = unlimited(&teams.fixture);
    client.job("alpha.gift").add([client.submit_raw("exec", "")]).await.unwrap();
    expect(&teams, Submitter, "POST /v1/jobs/alpha.gift/cancel", true).await.unwrap();
    fault_of(&teams, OPERATE, "DELETE /v1/jobs/alpha.gift").await.unwrap();
}
