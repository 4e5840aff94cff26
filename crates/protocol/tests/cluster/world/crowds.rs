//! Crowds: further nodes that only have links to the masters, so that sessions are stretched and shortened again (F10).

use tenure_protocol::effects::LocalInput;
use tenure_protocol::{Incarnation, master};

use super::World;
use crate::checks::check::Verdict;
use crate::host::Part;
use crate::options::{Options, SECOND};
use crate::travel::identity;

impl Options {
    /// Draws the settings of `seed` with crowds that come and go. Every other run has heavy entries.
    pub fn draw_with_crowds(seed: u64) -> Self {
        let drawn = if seed.is_multiple_of(2) { Self::draw_with_heavy_entries(seed) } else { Self::draw(seed) };
        Self { has_crowds: true, has_only_slow_disks: false, ..drawn }
    }
}

impl World {
    /// Changes the crowd during the first half of the faults. The long sessions run out in the second half.
    pub fn run_with_crowds(&mut self) -> Verdict {
        if !self.options.has_crowds {
            return Ok(());
        }
        let until = self.options.faults / 2;
        let mut time = self.time;
        while time < until {
            let size = self.dice.pick(&[0, 64, CROWD_MAX]);
            self.set_crowd(size);
            time = until.min(time + self.dice.pick(&[1, 3, 7]) * SECOND);
            self.run_until(time)?;
        }
        self.set_crowd(0);
        Ok(())
    }

    /// Sets the size of the crowd at all running nodes. A node that restarts has none, so masters may disagree.
    pub fn set_crowd(&mut self, size: u64) {
        for at in 0..self.hosts.len() {
            if !self.hosts[at].is_node || self.hosts[at].machines.is_none() {
                continue;
            }
            for number in 0..CROWD_MAX {
                // No host loses so many disks, so the network drops all messages to this identity.
                let (node, incarnation) = (identity(0, 1_000 + number), Incarnation(1));
                let input = if number < size {
                    master::Input::LinkUp { node, incarnation }
                } else {
                    master::Input::LinkDown { node, incarnation }
                };
                self.hand_on(at, Part::Application, LocalInput::Master(input));
            }
        }
    }
}

/// The largest crowd. It makes sessions four times as long.
const CROWD_MAX: u64 = 256;
