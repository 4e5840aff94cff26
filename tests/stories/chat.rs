//! Story of the chat service in `examples/chat`. Two authors write to all rooms, while its three processes are
//! restarted one by one, killed and frozen. The transcript then shows if the promises of sharded actors were kept.

#[allow(dead_code, reason = "the test sends messages to the rooms, but hosts none")]
#[path = "../../examples/chat/room.rs"]
mod room;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, future, stream};
use tenure::Client;
use tenure::actor::{Next, ShardedActors, Subscription};
use tenure::testing::ProcessCluster;
use tenure_protocol::coverage::sized;

use self::room::{Message, ROOMS};
use super::examples::example;
use crate::support::{Turn, number_from, runtime};

#[test]
#[ignore = "slow"]
fn rooms_keep_their_promises_through_restarts_a_kill_and_a_freeze() {
    let _turn = Turn::take_heavy();
    let home = tempfile::tempdir().expect("a temporary directory");
    let rooms = number_from("TENURE_CHAT_ROOMS", sized(300, 100_000));
    let undisturbed_rounds = runtime().block_on(story(home.path(), rooms));
    let transcript = std::fs::read_to_string(home.path().join("transcript.log")).expect("the rooms have written");
    check(&transcript, rooms, undisturbed_rounds);
}

/// Returns the number of rounds that each author had completed before the first crash.
async fn story(home: &Path, rooms: u64) -> u64 {
    let program = std::env::var_os("TENURE_CHAT_PROGRAM").map_or_else(|| example("chat"), PathBuf::from);
    let mut cluster = ProcessCluster::builder(program).current_dir(home).timeout(TIMEOUT).start().await.unwrap();
    let mut authors = Vec::new();
    for name in ["ada", "bob"] {
        let client = cluster.connect().await.expect("the addresses are valid").timeout(TIMEOUT);
        authors.push(Author { name, rooms: client.sharded(ROOMS).expect("the kind is valid"), client, round: 0 });
    }
    let client = authors[0].client.clone();
    balanced(&client, 3).await;

    let mut lines = authors[0].rooms.subscribe("0").await.expect("the room opens");

    for copy in 0..3 {
        while_writing(&mut authors, rooms, async {
            cluster.restart(copy).await.expect("the copy starts again");
            balanced(&client, 3).await;
        })
        .await;
        let dropped: u64 = authors.iter().map(|author| author.rooms.dropped()).sum();
        assert_eq!(dropped, 0, "the restart of copy {copy} has lost messages");
    }
    let undisturbed_rounds = authors[0].round;

    while_writing(&mut authors, rooms, async {
        cluster.kill(0);
        balanced(&client, 2).await;
        cluster.restart(0).await.expect("the copy starts again");
        balanced(&client, 3).await;
        cluster.pause(1);
        balanced(&client, 2).await;
        cluster.resume(1);
        balanced(&client, 3).await;
    })
    .await;
    // This returns when the client's subscription to the room is in effect again.
    drop(authors[0].rooms.subscribe::<()>("0").await.expect("the room runs"));
    while_writing(&mut authors, rooms, async {}).await;
    let answers = stream::iter(0..rooms).map(|room| authors[0].rooms.call(room.to_string(), Message::Count));
    answers.buffered(256).for_each(async |lines| assert!(lines.expect("each room answers") >= 2)).await;
    check_lines(&mut lines, authors[0].round - 1).await;
    undisturbed_rounds
}

/// Checks that a subscriber has got the rounds of one author in order, or gaps in their place, up to the last round.
async fn check_lines(lines: &mut Subscription<(String, String)>, last_round: u64) {
    let (mut expected, mut has_gap) = (0, false);
    while expected <= last_round {
        let next = tokio::time::timeout(TIMEOUT, lines.next()).await.expect("the last line arrives");
        match next.expect("the stream continues").expect("the line is readable") {
            Next::Event((author, round)) if author == "ada" => {
                let round: u64 = round.parse().expect("a number");
                assert!(round == expected || (has_gap && round > expected), "round {round} in place of {expected}");
                (expected, has_gap) = (round + 1, false);
            }
            Next::Event(_) => {}
            Next::Gap => has_gap = true,
        }
    }
}

struct Author {
    name: &'static str,
    client: Client,
    rooms: ShardedActors<Message>,
    round: u64,
}

/// Lets the authors write the number of the round to each room, round after round, until the faults have ended.
async fn while_writing(authors: &mut [Author], rooms: u64, faults: impl Future<Output = ()>) {
    let is_over = AtomicBool::new(false);
    let write = async {
        loop {
            for room in 0..rooms {
                for author in authors.iter() {
                    let message = Message::Say(author.name.into(), author.round.to_string());
                    author.rooms.send(room.to_string(), message).await.expect("the buffers drain");
                }
                if room % 100 == 0 {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            }
            authors.iter_mut().for_each(|author| author.round += 1);
            if is_over.load(Ordering::Relaxed) {
                break;
            }
        }
        future::join_all(authors.iter().map(|author| author.rooms.flush())).await;
    };
    let faults = async {
        faults.await;
        is_over.store(true, Ordering::Relaxed);
    };
    tokio::time::timeout(TIMEOUT, future::join(write, faults)).await.expect("the rooms recover");
}

/// Waits until so many copies share all shards evenly.
async fn balanced(client: &Client, copies: usize) {
    let (shards, began) = (client.shards("room", 256), Instant::now());
    loop {
        let set = shards.holders().await.expect("the cluster answers");
        let shares = set.members.iter().map(|member| member.holding.grants.len());
        if set.members.len() == copies
            && shares.clone().all(|share| share >= 256 / copies)
            && set.grants().all(|(_, it)| !it.is_revoked)
        {
            return;
        }
        assert!(began.elapsed() < TIMEOUT, "{copies} copies never share the shards: {:?}", Vec::from_iter(shares));
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Reads the transcript as a store that checks fencing tokens would.
fn check(transcript: &str, rooms: u64, undisturbed_rounds: u64) {
    let (mut fences, mut next_rounds) = (HashMap::new(), HashMap::new());
    let (mut refused, mut said) = (Vec::new(), 0);
    for line in transcript.lines() {
        let words = Vec::from_iter(line.split(' ').map(|word| word.trim_matches('"')));
        let (room, fence): (_, u64) = (words[0], words[1].parse().expect("a fencing token"));
        let (highest, is_open) = fences.entry(room).or_insert((0, false));
        if fence < *highest {
            refused.push(line);
            continue;
        }
        let is_running = *is_open && fence == *highest;
        assert_eq!(is_running, words[2] != "opened", "only the one open instance writes: {line}");
        (*highest, *is_open) = (fence, words[2] != "closed");
        if let [_, _, author, round] = words[..] {
            let (round, next) =
                (round.parse::<u64>().expect("a number"), next_rounds.entry((room, author)).or_insert(0));
            assert!(round >= *next, "messages arrive in order and at most once: {line}");
            assert!(round == *next || *next >= undisturbed_rounds, "only a crash loses messages: {line}");
            (*next, said) = (round + 1, said + 1);
        }
    }
    // A thread can be frozen between the check of its guard and its write. That is what the tokens are for.
    assert!(refused.len() <= std::thread::available_parallelism().map_or(1, usize::from), "{refused:?}");
    assert_eq!(fences.len() as u64, rooms);
    println!("{rooms} rooms, {said} messages in order, {} lines refused by their token", refused.len());
}

const TIMEOUT: Duration = Duration::from_mins(5);
