//! Floods from one prefix, through every route that stores something. The other prefix must be able to continue.

mod routes;

use bytes::Bytes;
use tenure_api::coordination::rights::KINDS;
use tenure_protocol::access::ClientRole::{Operator, Submitter};
use tenure_protocol::wire::MAX_VALUE;
use tenure_sdk::client::ClientInternals as _;
use tenure_state::bounds::{QUOTAS, Quota};
use tenure_state::{PrefixQuota, Put, TaskStage};

use self::routes::{FLOODS, Flood, HARMLESS};
use super::two_teams::{TwoTeams, status, unlimited};
use super::*;

#[test]
fn each_route_that_may_store_something_has_an_entry() {
    let harmless = HARMLESS.iter().flat_map(|(_, routes)| routes.iter().copied());
    let listed: BTreeSet<String> = FLOODS.iter().map(|(route, ..)| *route).chain(harmless).map(str::to_owned).collect();
    let mut described = BTreeSet::new();
    for (path, operations) in description()["paths"].as_object().unwrap() {
        let path =
            KINDS.iter().fold(path.clone(), |path, (word, _)| path.replace(&format!("/v1/{word}/"), "/v1/RIGHT/"));
        let methods = operations.as_object().unwrap().keys().map(|method| method.to_uppercase());
        described.extend(methods.filter(|it| it != "GET" && it != "DELETE").map(|method| format!("{method} {path}")));
    }
    let differing = Vec::from_iter(described.symmetric_difference(&listed));
    assert!(differing.is_empty(), "correct the entries for {differing:?} in `FLOODS` or `HARMLESS`");
}

#[tokio::test]
async fn a_flood_of_one_team_leaves_room_for_the_other() {
    let mut faults = Vec::new();
    for (route, flood, requests) in FLOODS {
        let teams = TwoTeams::new().await;
        let waiting = prepare(&teams, *flood).await;
        let flooded = run(&teams, *flood, requests, waiting).await;
        faults.extend(flooded.and(goes_on(&teams).await).err().map(|fault| format!("{route}: {fault:.600}")));
    }
    assert!(faults.is_empty(), "{}", faults.join("\n\n"));
}

#[tokio::test]
async fn lists_name_the_token_that_has_submitted_the_work() {
    let teams = TwoTeams::new().await;
    teams.ask(r#"POST /v1/jobs/@pframes/tasks {"first": 1, "tasks": [{"kind": "@pjob"}]}"#).await;
    teams.ask("POST /v1/schedules/@pnightly/run").await;
    teams.ask(r#"POST /v1/tasks {"kind": "@pjob"}"#).await;
    let tasks = teams.ask("GET /v1/tasks?newest&limit=4").await;
    let submitters = Vec::from_iter(tasks["tasks"].as_array().unwrap().iter().map(|task| task["submitter"].as_str()));
    let name = Some("alpha-operator");
    assert_eq!(submitters, [name, name, name, None], "the oldest task came from the library");
    assert_eq!(teams.ask("GET /v1/jobs").await["jobs"][0]["submitter"].as_str(), name);
}

/// Gives both teams a small quota. Returns the tasks of `alpha` whose attempts can take part in the flood.
async fn prepare(teams: &TwoTeams, flood: Flood) -> Vec<TaskId> {
    let (client, mut waiting) = (unlimited(&teams.fixture), Vec::new());
    for _ in 0..flood.attempts() {
        waiting.push(teams.alpha.submit(&teams.fixture).await);
    }
    client.write(Operation::SetQuota(Quota(*QUOTAS.start()))).await.unwrap();
    for (prefix, room) in [("alpha.", ALPHA_ROOM), ("bravo.", BRAVO_ROOM)] {
        client.set_prefix_quota(prefix, Some(0)).await.unwrap();
        let quotas: Vec<PrefixQuota> = client.read(Query::PrefixQuotas).await.unwrap().try_into().unwrap();
        client.set_prefix_quota(prefix, Some(quotas.last().unwrap().taken + room)).await.unwrap();
    }
    // Accepted work may use the spare capacity, so other data takes most of it.
    let (ballast, is_needed) = (Bytes::from(vec![0; MAX_VALUE]), matches!(flood, Flood::Steps | Flood::Attempts));
    let surplus = || (QUOTAS.start() - teams.fixture.toy.state.lock().0.bytes()).saturating_sub(FREE_ROOM);
    while is_needed && surplus() > 0 {
        let value = ballast.slice(..MAX_VALUE.min(surplus() as usize));
        client.write(Operation::Put(Put::new(format!("ballast/{}", surplus()), value))).await.unwrap();
    }
    waiting
}

/// Repeats the requests until the quota of `alpha` stops them.
async fn run(teams: &TwoTeams, flood: Flood, requests: &[&str], waiting: Vec<TaskId>) -> Result<(), String> {
    let state = || teams.fixture.toy.state.lock().0.clone();
    let text = "x".repeat(if flood == Flood::Logs { 512 << 10 } else { 2 << 10 });
    for round in 1..=if waiting.is_empty() { ROUNDS } else { waiting.len() } {
        if state().waiting_tasks().pauses().is_paused("alpha.job") && flood == Flood::Attempts {
            return Ok(());
        }
        let task = waiting.get(round - 1).copied();
        let mut words = vec![("{n}", round.to_string()), ("{text}", text.clone())];
        if let Some(task) = task {
            words.extend([
                ("{task}", task.to_string()),
                ("{fence}", teams.alpha.start(&teams.fixture, task).0.to_string()),
            ]);
        }
        for request in task.map(|_| &POLL).into_iter().chain(requests) {
            let request =
                words.iter().fold(teams.fill(request, &teams.alpha), |it, (name, word)| it.replace(name, word));
            // A worker exists only for the token that has registered it.
            let role = if request.starts_with("POST /v1/workers/") { Submitter } else { Operator };
            let answer = teams.send(role, &request).await;
            if status(&answer) >= 300 {
                // The refusal of a step in the tree has no field for the prefix.
                let cause = if request.starts_with("POST /v1/tree") { "is full" } else { "the prefix `alpha.`" };
                let is_stopped = round > 1 && status(&answer) == 507 && answer.contains(cause);
                return if is_stopped { Ok(()) } else { Err(format!("round {round} is answered with {answer}")) };
            }
            let body = serde_json::from_str::<Value>(answer.split_once("\r\n\r\n").unwrap().1).unwrap_or_default();
            words.extend(body["claim"].as_str().map(|claim| ("{claim}", claim.to_owned())));
        }
        let ended = async {
            while task.is_some_and(|task| state().task_stage(task) == Some(TaskStage::Assigned)) {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_mins(1), ended).await.map_err(|_| "an attempt does not end")?;
    }
    if flood == Flood::Logs { Ok(()) } else { Err("nothing stops the flood".into()) }
}

/// Checks that `bravo` can submit, write, and read its log.
async fn goes_on(teams: &TwoTeams) -> Result<(), String> {
    let value = "x".repeat(BRAVO_ROOM as usize / 4);
    for (request, expected) in [
        (format!(r#"POST /v1/tasks {{"kind": "$pjob", "payload": "{value}"}}"#), ""),
        (format!("PUT /v1/kv/$pnew {value}"), ""),
        ("GET /v1/tasks/$running/logs".into(), "secret of bravo"),
    ] {
        let answer = teams.fixture.raw(teams.bravo.request(Operator, &teams.fill(&request, &teams.bravo))).await;
        if status(&answer) >= 300 || !answer.contains(expected) {
            return Err(format!("the other team gets {answer}"));
        }
    }
    Ok(())
}

impl Flood {
    /// Returns the greatest number of attempts in such a flood.
    fn attempts(self) -> usize {
        match self {
            Self::Requests | Self::Steps => 0,
            Self::Attempts => 200,
            // Each attempt prints 4 MiB, and the node keeps 64 MiB.
            Self::Logs => 18,
        }
    }
}

/// The request that fetches the attempt of a round.
const POLL: &str = r#"POST /v1/workers/@worker/poll {"wait_ms": 20000, "held": [@fence]}"#;

/// The bytes that are left of the quota of each team, and those that are left in a nearly full cluster.
const ALPHA_ROOM: u64 = 16 << 10;
const BRAVO_ROOM: u64 = 128 << 10;
const FREE_ROOM: u64 = 300 << 10;

/// The number of rounds within which a flood must be stopped.
const ROUNDS: usize = 500;
