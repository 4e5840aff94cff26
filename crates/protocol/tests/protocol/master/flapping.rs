//! Tests of the pause of workers that keep losing their sessions.

use tenure_protocol::worker::{Address, FromOutside};
use tenure_state::Program;

use super::*;

impl Bench {
    /// Lets time pass while C renews its session, and so does B if it is connected.
    fn pass_with(&mut self, is_b_connected: bool, duration: Duration) {
        for _ in 0..duration.div_duration_f64(LAN.renewal) as u32 {
            self.wait(LAN.renewal);
            self.hello(C, 1, &[]);
            if is_b_connected {
                self.hello(B, 1, &[]);
            }
            self.settle();
        }
    }

    /// Lets the session of B expire, and B return. Returns the pause in the master's warning, in seconds.
    fn flap(&mut self) -> Option<u64> {
        self.pass_with(false, LAN.session + LAN.renewal * 2);
        self.pass_with(true, LAN.renewal);
        self.announced_pause()
    }

    fn announced_pause(&mut self) -> Option<u64> {
        std::mem::take(&mut self.effects.publish).into_iter().find_map(|event| {
            let tenure_protocol::effects::Event::Warning(line) = event else { return None };
            line.split_once("for the next ")?.1.split(' ').next()?.parse().ok()
        })
    }
}

#[test]
fn a_pause_grows_only_until_it_covers_the_time_between_two_faults() {
    let mut bench = Bench::with_workers(&[(B, 1), (C, 1)]);
    let mut flap_after = |seconds| {
        bench.pass_with(true, Duration::from_secs(seconds));
        bench.flap()
    };
    assert_eq!([15; 6].map(&mut flap_after), [None, Some(6), Some(12), Some(24), Some(24), Some(24)]);
    assert_eq!(flap_after(1_000), None, "old losses are forgotten");
}

#[test]
fn an_external_worker_is_recognised_by_its_process() {
    for (is_same_process, pause) in [(true, Some(6)), (false, None)] {
        let mut bench = Bench::new();
        for stay in 0..3 {
            let (pid, ttl) = (if is_same_process { 7 } else { stay }, LAN.session);
            let program = Program { host: "laptop".into(), pid: Some(pid), ttl, can_move: true };
            let offer = tenure_state::WorkerOffer::from(offer());
            bench.wait(LAN.session * 3);
            bench.settle();
            let message = FromOutside {
                sender: Address { worker: NodeId(100 + u64::from(stay)), moves: Incarnation(0) },
                program: Some(Box::new(program)),
                message: ToMaster::Hello { epoch: bench.epoch, offer: offer.into(), held: Vec::new(), sent: bench.now },
            };
            bench.step(Input::Outside { from: B, incarnation: Incarnation(1), message });
            bench.settle();
        }
        assert_eq!(bench.announced_pause(), pause);
    }
}
