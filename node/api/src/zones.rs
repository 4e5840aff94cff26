//! Time zones by their names, such as `Europe/Berlin`.
//!
//! The files of the machine come first, because they get new rules without a new release. A zone that they lack comes
//! from the table in the binary. For example, Debian 13 installs `US/Eastern` only with `tzdata-legacy`. A schedule
//! must continue when such a machine becomes the master.

use std::path::Path;

use jiff::Timestamp;
use jiff::tz::{self, TimeZone, TimeZoneDatabase};

/// Returns the zone with this name, if there is one.
#[must_use]
pub fn find(name: &str) -> Option<TimeZone> {
    find_in(tz::db(), name)
}

/// Returns the name of this machine's zone. `None` if it has none, as when `/etc/localtime` is a copy and no link.
#[must_use]
pub fn of_this_machine() -> Option<String> {
    match TimeZone::try_system() {
        Ok(zone) => name_of(&zone),
        // The C library takes UTC, too, if nothing is set.
        Err(_) if std::env::var_os("TZ").is_none() && !Path::new("/etc/localtime").exists() => Some("UTC".to_owned()),
        Err(_) => None,
    }
}

/// Returns the name under which [`find`] knows a zone. A zone without such a name counts as UTC if its offset is zero
/// and never changes again.
fn name_of(zone: &TimeZone) -> Option<String> {
    let now = Timestamp::now();
    let is_utc = || zone.to_offset(now).is_zero() && zone.following(now).next().is_none() && !zone.is_unknown();
    let name = zone.iana_name().filter(|name| find(name).is_some());
    name.or_else(|| is_utc().then_some("UTC")).map(str::to_owned)
}

fn find_in(machine: &TimeZoneDatabase, name: &str) -> Option<TimeZone> {
    machine.get(name).or_else(|_| TimeZoneDatabase::bundled().get(name)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zone_that_the_machine_lacks_has_its_rules() {
        let zone = find_in(&TimeZoneDatabase::none(), "US/Eastern").expect("the table has it");
        let offset = |date: &str| zone.to_offset(date.parse::<Timestamp>().unwrap()).to_string();
        assert_eq!([offset("2026-01-01T00:00Z"), offset("2026-07-01T00:00Z")], ["-05", "-04"]);
    }

    #[test]
    fn a_zone_without_a_name_is_utc_only_if_its_clocks_always_show_utc() {
        let name = |rules| name_of(&TimeZone::posix(rules).unwrap());
        assert_eq!([name("UTC0"), name("JST-9"), name("GMT0BST,M3.5.0/1,M10.5.0")], [Some("UTC".into()), None, None]);
    }

    #[test]
    fn other_names_are_no_zones() {
        for name in ["", "Mars/Olympus", "../zoneinfo/UTC", "Europe"] {
            assert_eq!(find(name), None, "{name}");
        }
    }
}
