//! Time zones by their names, such as `Europe/Berlin`.
//!
//! The files of the machine come first, because they get new rules without a new release. A zone that they lack comes
//! from the table in the binary. For example, Debian 13 installs `US/Eastern` only with `tzdata-legacy`. A schedule
//! must go on when such a machine becomes the master.

use jiff::tz::{self, TimeZone, TimeZoneDatabase};

/// Returns the zone with this name, if there is one.
#[must_use]
pub fn find(name: &str) -> Option<TimeZone> {
    find_in(tz::db(), name)
}

fn find_in(machine: &TimeZoneDatabase, name: &str) -> Option<TimeZone> {
    machine.get(name).or_else(|_| TimeZoneDatabase::bundled().get(name)).ok()
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;

    #[test]
    fn a_zone_that_the_machine_lacks_has_its_rules() {
        let zone = find_in(&TimeZoneDatabase::none(), "US/Eastern").expect("the table has it");
        let offset = |date: &str| zone.to_offset(date.parse::<Timestamp>().unwrap()).to_string();
        assert_eq!([offset("2026-01-01T00:00Z"), offset("2026-07-01T00:00Z")], ["-05", "-04"]);
    }

    #[test]
    fn other_names_are_no_zones() {
        for name in ["", "Mars/Olympus", "../zoneinfo/UTC", "Europe"] {
            assert_eq!(find(name), None, "{name}");
        }
    }
}
