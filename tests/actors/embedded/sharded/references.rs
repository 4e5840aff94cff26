//! The `ActorRef`s that stand for sharded actors.

use std::collections::HashSet;

use futures_util::future::join_all;
use ractor::{call, cast};

use super::diary::Request;
use super::{diaries, on_one_and_three_nodes, until, with_diaries};

#[test]
#[ignore = "slow"]
fn a_reference_can_be_drained_at_once() {
    on_one_and_three_nodes("diary".into(), async |cluster, diary| {
        let diaries = diaries(&cluster.client(0));
        for number in 0..50 {
            let ada = diaries.actor("ada").unwrap();
            cast!(ada, Request::Note(number)).unwrap();
            ada.drain_and_wait(None).await.unwrap();
            assert_eq!(diary.notes("ada").last(), Some(&number));
        }
        assert_eq!(diaries.dropped(), 0);
    });
}

#[test]
#[ignore = "slow"]
fn a_reference_that_is_stopped_or_killed_counts_as_a_loss() {
    with_diaries(1, "diary".into(), async |cluster, _| {
        let diaries = diaries(&cluster.client(0));
        let [stopped, killed] = ["ada", "bob"].map(|key| diaries.actor(key).unwrap());
        cast!(stopped, Request::Note(1)).unwrap();
        stopped.stop_and_wait(None, None).await.unwrap();
        assert_eq!(diaries.dropped(), 1);
        cast!(killed, Request::Note(1)).unwrap();
        killed.kill();
        until(async || diaries.dropped() == 2).await;
    });
}

#[test]
#[ignore = "slow"]
fn stopping_a_reference_affects_no_other_user_of_the_key() {
    on_one_and_three_nodes("diary".into(), async |cluster, _| {
        let diaries = diaries(&cluster.client(0));
        let requests = async || {
            for _ in 0..50 {
                let ada = diaries.actor("ada").unwrap();
                call!(ada, Request::Fence).unwrap();
                ada.stop(None);
            }
        };
        join_all((0..4).map(|_| requests())).await;
    });
}

#[test]
#[ignore = "slow"]
fn references_that_are_never_stopped_keep_their_order_and_stop_growing() {
    with_diaries(1, "diary".into(), async |cluster, diary| {
        let (diaries, mut distinct) = (diaries(&cluster.client(0)), HashSet::new());
        for number in 0..2000 {
            let ada = diaries.actor("ada").unwrap();
            cast!(ada, Request::Note(number)).unwrap();
            distinct.insert(ada.get_id());
        }
        call!(diaries.actor("ada").unwrap(), Request::Fence).unwrap();
        assert_eq!((diary.notes("ada"), distinct.len()), (Vec::from_iter(0..2000), 1025));
    });
}
