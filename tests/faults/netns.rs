//! Tests with failing networks. Every node has a network namespace of its own, and a router between them drops packets
//! as the test wants.
//!
//! The tests need root and the programs `ip` and `nft`. Without them, every test prints that it was skipped. With
//! `TENURE_NETNS=require` it fails instead, so that no machine skips them by mistake.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use nix::sys::signal::Signal;
use tenure::diagnostic::Diagnostic;
use tenure_api::client::Cluster;
use tenure_api::types::{ClusterProblems, Members, Presence, ProblemCode, Role};
use tenure_harness::{Network, Settings};

use crate::command_line::err;
use crate::coordination::sessions::{Holder, witnessed};
use crate::support::{BINARY, Clients, TestCluster, lan, put, sized, skipped, tenure};

#[test]
#[ignore = "slow"]
fn a_master_cut_off_acknowledges_nothing_and_follows_when_it_is_back() {
    on_a_network(3, |network, cluster| {
        let clients = Clients::start(cluster);
        let (old, epoch) = cluster.master_after(0);
        clients.go_on(cluster, 60);
        network.allow(|from, to| from != old && to != old).expect("the rules are set");
        for number in 0..3 {
            alone(cluster, old, &format!("minority-{number}")).expect_err("one of three is no quorum");
        }
        let (new, next) = cluster.master_after(epoch);
        assert_ne!(new, old);
        cluster.until("the old one steps down", || {
            cluster.status(old).is_some_and(|status| status.role != Role::Leader && status.epoch == epoch)
        });
        clients.go_on(cluster, 60);
        serves_after_healing(network, cluster, old);
        assert_eq!(cluster.master_after(0), (new, next), "whoever comes back disturbs nobody");
        clients.go_on(cluster, 60);
        clients.check(cluster);
    });
}

#[test]
#[ignore = "slow"]
fn a_follower_cut_off_burns_no_epoch_and_serves_again() {
    on_a_network(3, |network, cluster| {
        let clients = Clients::start(cluster);
        let (master, epoch) = cluster.master_after(0);
        let follower = (master + 1) % 3;
        for _ in 0..2 {
            network.allow(|from, to| from != follower && to != follower).expect("the rules are set");
            cluster.until("it would like to be elected", || {
                cluster.status(follower).is_some_and(|status| status.role == Role::PreCandidate)
            });
            cluster.until("the others miss it", || presence(cluster, master, follower) != Some(Presence::Alive));
            clients.go_on(cluster, 60);
            serves_after_healing(network, cluster, follower);
            assert_eq!(cluster.master_after(0), (master, epoch), "it asks before it raises the epoch");
        }
        clients.go_on(cluster, 60);
        clients.check(cluster);
    });
}

#[test]
#[ignore = "slow"]
fn a_master_that_hears_nobody_is_replaced() {
    replaced_when(|old, _, to| to != old);
}

#[test]
#[ignore = "slow"]
fn a_master_whom_nobody_hears_is_replaced() {
    replaced_when(|old, from, _| from != old);
}

/// Cuts one direction of the master's connection. The other nodes elect a new master, and the old one acknowledges
/// nothing.
fn replaced_when(may_pass: fn(usize, usize, usize) -> bool) {
    on_a_network(3, |network, cluster| {
        let clients = Clients::start(cluster);
        let (old, epoch) = cluster.master_after(0);
        clients.go_on(cluster, 60);
        network.allow(|from, to| may_pass(old, from, to)).expect("the rules are set");
        let (new, next) = cluster.master_after(epoch);
        assert_ne!(new, old);
        alone(cluster, old, "minority").expect_err("it cannot be heard and answered");
        clients.go_on(cluster, 60);
        serves_after_healing(network, cluster, old);
        assert_eq!(cluster.master_after(0), (new, next));
        clients.check(cluster);
    });
}

#[test]
#[ignore = "slow"]
fn two_halves_joined_by_one_node_go_on() {
    on_a_network(5, |network, cluster| {
        let clients = Clients::start(cluster);
        let (master, epoch) = cluster.master_after(0);
        let joint = (master + 1) % 5;
        // The master's half consists of the master and one more node.
        let is_near = |index| index == master || index == (master + 2) % 5;
        network
            .allow(|from, to| from == joint || to == joint || is_near(from) == is_near(to))
            .expect("the rules are set");
        clients.go_on(cluster, 300);
        let (_, now) = cluster.master_after(0);
        assert!(now <= epoch + 1, "a majority hears each other: at most one change, not {}", now - epoch);
        network.heal().expect("the rules are set");
        cluster.until("all are ready", || (0..5).all(|index| cluster.is_ready(index)));
        clients.go_on(cluster, 60);
        clients.check(cluster);
    });
}

#[test]
#[ignore = "slow"]
fn a_ring_of_five_of_which_each_hears_its_neighbours_goes_on() {
    on_a_network(5, |network, cluster| {
        let clients = Clients::start(cluster);
        let (master, epoch) = cluster.master_after(0);
        clients.go_on(cluster, 60);
        network.allow(|from, to| (from + 1) % 5 == to || (to + 1) % 5 == from).expect("the rules are set");
        clients.go_on(cluster, 300);
        // Nodes that do not hear the master ask its followers, and these report that it is alive.
        assert_eq!(cluster.master_after(0), (master, epoch), "a master with a majority stays");
        network.heal().expect("the rules are set");
        cluster.until("all are ready", || (0..5).all(|index| cluster.is_ready(index)));
        clients.go_on(cluster, 60);
        clients.check(cluster);
    });
}

#[test]
#[ignore = "slow"]
fn a_fifth_of_all_packets_lost_costs_time_and_nothing_else() {
    on_a_network_with(3, lan, |network, cluster| {
        let clients = Clients::start(cluster);
        clients.go_on(cluster, 60);
        network.lose(20).expect("the rules are set");
        clients.go_on(cluster, sized(60, 200));
        network.lose(0).expect("the rules are set");
        cluster.until("all are ready", || (0..3).all(|index| cluster.is_ready(index)));
        clients.go_on(cluster, 60);
        clients.check(cluster);
    });
}

#[test]
#[ignore = "slow"]
fn large_writes_pass_through_a_path_that_silently_drops_large_packets() {
    on_a_network(3, |network, cluster| {
        let hide = "add chain inet tenure own { type filter hook output priority 0; }; \
                    add rule inet tenure own meta l4proto icmp drop";
        on_router("nft", &[hide]);
        for cable in ["n1", "n2", "n3"] {
            on_router("ip", &["link", "set", cable, "mtu", "1280"]);
        }
        let (node, context) = (cluster.processes.http(0).to_string(), tempfile::tempdir().expect("a directory"));
        let written = tenure(&["kv", "put", "--node", &node, "large", &"x".repeat(100_000)], context.path());
        assert!(written.status.success(), "{}", err(&written));

        // A client on the machine of another node has the large MTU at its own end, too.
        let [program, args @ ..] = &network.wrapper(1)[..] else { panic!("a program") };
        let read = Command::new(program).args(args).args([BINARY, "kv", "get", "--node", &node, "large"]).output();
        assert!(read.expect("`ip` is there").stdout.len() >= 100_000);
    });
}

#[test]
#[ignore = "slow"]
fn a_large_output_is_read_at_another_node_while_udp_is_blocked() {
    on_a_network_with(3, lan, |_, cluster| {
        on_router("nft", &["add rule inet tenure loss meta l4proto udp drop"]);
        cluster.until("gossip has given up on both other nodes", || {
            let answer: ClusterProblems = cluster.wait(cluster.processes.get(0, "/v1/problems")).unwrap_or_default();
            answer.problems.iter().any(|it| it.code == ProblemCode::BlockedUdp && it.message.contains("1 other node"))
        });
        let (node, context) = (cluster.processes.http(0).to_string(), tempfile::tempdir().expect("a directory"));
        let run = ["run", "--node", &node, "--needs", "name=n2", "--", "head", "-c2000000", "/dev/zero"];
        let ran = tenure(&run, context.path());
        assert!(ran.status.success(), "{}", err(&ran));
        assert_eq!(ran.stdout.len(), 2_000_000);
    });
}

#[test]
#[ignore = "slow"]
fn what_was_acknowledged_outlives_the_death_of_all_behind_a_cut() {
    on_a_network(3, |network, cluster| {
        let (master, epoch) = cluster.master_after(0);
        let mut acknowledged = Vec::new();
        let mut write = |cluster: &TestCluster, master: usize, name: &str| {
            let keys = (0..30).map(|number| format!("{name}-{number}"));
            acknowledged.extend(keys.filter(|key| cluster.put_at(master, key, key).is_ok()));
        };
        write(cluster, master, "whole");
        network.allow(|from, to| from != master && to != master).expect("the rules are set");
        let (successor, _) = cluster.master_after(epoch);
        write(cluster, successor, "cut");
        cluster.processes.kill_all();
        // The old master is among the first to come back, and has the oldest log.
        network.heal().expect("the rules are set");
        for index in [master, (master + 1) % 3, (master + 2) % 3] {
            cluster.processes.restart(index).expect("it starts again");
        }
        cluster.ready();
        assert!(acknowledged.len() > 40, "{}", acknowledged.len());
        for key in &acknowledged {
            assert_eq!(cluster.get(key).as_ref(), Some(key));
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_quorum_lost_and_regained_loses_nothing() {
    on_a_network(3, |network, cluster| {
        let clients = Clients::start(cluster);
        clients.go_on(cluster, 60);
        network.allow(|_, _| false).expect("the rules are set");
        cluster.until("nobody leads", || {
            (0..3).all(|index| cluster.status(index).is_some_and(|status| status.role != Role::Leader))
        });
        let epochs = |cluster: &TestCluster| (0..3).map(|index| cluster.answer(index).epoch).collect::<Vec<_>>();
        let before = epochs(cluster);
        for index in 0..3 {
            let error = alone(cluster, index, "nobody").expect_err("one of three is no quorum");
            assert_eq!(error.code.exit(), 4, "{error:?}");
        }
        assert_eq!(epochs(cluster), before, "who hears no majority raises no epoch");
        network.heal().expect("the rules are set");
        cluster.until("all are ready", || (0..3).all(|index| cluster.is_ready(index)));
        clients.go_on(cluster, 60);
        clients.check(cluster);
    });
}

#[test]
#[ignore = "slow"]
fn a_master_frozen_and_cut_off_meanwhile_wakes_up_as_a_follower() {
    on_a_network(3, |network, cluster| {
        let clients = Clients::start(cluster);
        let (old, epoch) = cluster.master_after(0);
        clients.go_on(cluster, 60);
        cluster.processes.pause(old);
        network.allow(|from, to| from != old && to != old).expect("the rules are set");
        let (new, next) = cluster.master_after(epoch);
        clients.go_on(cluster, 60);
        // When it wakes up, it believes that it leads, and no node can tell it otherwise.
        cluster.processes.resume(old);
        alone(cluster, old, "asleep").expect_err("its time is over, by its own clock");
        serves_after_healing(network, cluster, old);
        assert_eq!(cluster.master_after(0), (new, next));
        clients.go_on(cluster, 60);
        clients.check(cluster);
    });
}

#[test]
#[ignore = "slow"]
fn a_client_beside_its_node_is_missed_at_once_by_whatever_address_it_is_linked() {
    on_a_network(3, |network, cluster| {
        let mut holder = Holder::start_with(cluster, "beside", Duration::from_hours(1), &network.wrapper(0));
        cluster.until("its node watches it, and no other", || witnessed(cluster) == 1);
        assert_eq!(cluster.sessions("beside").len(), 1);
        holder.process.signal(Signal::SIGKILL);
        holder.process.code();
        cluster.until("its session is gone", || cluster.sessions("beside").is_empty());
    });
}

/// Ends all cuts and waits until this node serves again.
pub fn serves_after_healing(network: &Network, cluster: &TestCluster, index: usize) {
    network.heal().expect("the rules are set");
    cluster.until("the healed node serves", || alone(cluster, index, "healed").is_ok());
    cluster.until("the healed node is ready", || cluster.is_ready(index));
}

/// Sends a write to this node only.
pub fn alone(cluster: &TestCluster, index: usize, key: &str) -> Result<(), Diagnostic> {
    let node = Cluster::new([cluster.processes.http(index).to_string()]).timeout(TRY);
    cluster.wait(node.send(put(key, "x"))).map(drop)
}

/// Runs a program in the namespace of the router, where [`on_a_network`] runs the test.
fn on_router(program: &str, args: &[&str]) {
    assert!(Command::new(program).args(args).status().expect("the network needs it, too").success(), "{args:?}");
}

/// Returns the state that one node shows for another.
fn presence(cluster: &TestCluster, at: usize, of: usize) -> Option<Presence> {
    let answer: Members = cluster.wait(cluster.processes.get(at, "/v1/members")).unwrap_or_default();
    answer.members.into_iter().find(|member| member.label == cluster.processes.label(of))?.state
}

/// Runs a test with a cluster on a network of its own, or prints why it was skipped.
pub fn on_a_network(nodes: u8, test: impl FnOnce(&Network, &mut TestCluster) + Send) {
    on_a_network_with(nodes, |_| {}, test);
}

/// Does the same with other settings.
pub fn on_a_network_with(
    nodes: u8,
    change: impl FnOnce(&mut Settings) + Send,
    test: impl FnOnce(&Network, &mut TestCluster) + Send,
) {
    let network = match Network::new(nodes) {
        Ok(network) => Arc::new(network),
        Err(error) if std::env::var("TENURE_NETNS").is_ok_and(|word| word == "require") => panic!("{error}"),
        Err(error) => return skipped(&error.to_string()),
    };
    let result = network.inside(|| {
        let mut cluster = TestCluster::with(|settings| {
            settings.nodes = nodes.into();
            settings.network = Some(network.clone());
            change(settings);
        });
        test(&network, &mut cluster);
    });
    result.expect("the network was just made");
    eprintln!("netns: {} tests ran so far", RAN.fetch_add(1, Ordering::Relaxed) + 1);
}

static RAN: AtomicU32 = AtomicU32::new(0);

/// Timeout of a write that is expected to fail.
const TRY: Duration = Duration::from_millis(1500);
