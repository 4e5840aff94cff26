//! Cron expressions, as `crontab(5)` describes them: `0 2 * * *`, `*/15 8-17 * * mon-fri`, `@daily`.
//!
//! Clocks change twice a year in many time zones. These changes are handled as in Debian's `cron(8)`:
//!
//! * An expression whose minute or hour begins with `*` follows the real time. It has no matches in an hour that is
//!   skipped, and matches again in an hour that is repeated.
//! * Any other expression counts once for each of its times. A repeated time counts at its first occurrence. Skipped
//!   times count right after the change, one second apart, because two ticks of a schedule cannot have the same time.
//!
//! A tick may have been computed with other time zone data. So it has its local time, and the next tick is the first
//! match after that local time. If that match has passed already, it follows after one second. An expression that
//! follows the real time in all hours needs no local time.

use std::str::FromStr;

use jiff::civil::{Date, DateTime};
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use jiff::{Timestamp, ToSpan as _, ZonedDateTime};
use tenure_protocol::UnixTime;
use tenure_state::{LocalTime, PlannedTick};

use crate::zones;

/// The times that match an expression. Each `u64` is a set of bits: bit `n` is set if the value `n` matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cron {
    minutes: u64,
    hours: u64,
    days: u64,
    months: u64,
    /// Sunday is zero.
    weekdays: u64,
    /// True if a day matches when either its number or its weekday matches. This is the case if both fields are
    /// restricted.
    is_either_day: bool,
    /// True if the minute or the hour begins with `*`.
    follows_real_time: bool,
}

/// One field of an expression.
struct CronField {
    name: &'static str,
    least: u8,
    most: u8,
    /// The names of the values, beginning with the least one.
    names: &'static [&'static str],
}

const FIELDS: [CronField; 5] = [
    CronField { name: "minute", least: 0, most: 59, names: &[] },
    CronField { name: "hour", least: 0, most: 23, names: &[] },
    CronField { name: "day of the month", least: 1, most: 31, names: &[] },
    CronField {
        name: "month",
        least: 1,
        most: 12,
        names: &["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"],
    },
    // Seven is Sunday, too.
    CronField { name: "day of the week", least: 0, most: 7, names: &["sun", "mon", "tue", "wed", "thu", "fri", "sat"] },
];

/// Expressions with a name.
const NAMED: [(&str, &str); 7] = [
    ("@yearly", "0 0 1 1 *"),
    ("@annually", "0 0 1 1 *"),
    ("@monthly", "0 0 1 * *"),
    ("@weekly", "0 0 * * 0"),
    ("@daily", "0 0 * * *"),
    ("@midnight", "0 0 * * *"),
    ("@hourly", "0 * * * *"),
];

impl FromStr for Cron {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        if text.starts_with('@') {
            let named = NAMED.iter().find(|(name, _)| name.eq_ignore_ascii_case(text));
            return match named {
                Some((_, expression)) => expression.parse(),
                None => {
                    let known = NAMED.map(|(name, _)| name).join(", ");
                    Err(format!("`{}` is not the name of a cron expression; use one of: {known}", text.escape_debug()))
                }
            };
        }
        let words: Vec<&str> = text.split_ascii_whitespace().collect();
        let &[minute, hour, day, month, weekday] = &words[..] else {
            let text = text.escape_debug();
            return Err(format!(
                "`{text}` is not a cron expression; use minute, hour, day, month and day of the week: `0 2 * * *`"
            ));
        };
        let [minutes, hours, days, months] =
            [FIELDS[0].values(minute)?, FIELDS[1].values(hour)?, FIELDS[2].values(day)?, FIELDS[3].values(month)?];
        let weekdays = FIELDS[4].values(weekday)?;
        // Both 0 and 7 mean Sunday, so bit 7 is folded into bit 0.
        let weekdays = (weekdays | weekdays >> 7) & 0x7f;
        let is_either_day = !day.starts_with('*') && !weekday.starts_with('*');
        let follows_real_time = minute.starts_with('*') || hour.starts_with('*');
        let cron = Self { minutes, hours, days, months, weekdays, is_either_day, follows_real_time };
        // Reject an expression that never matches, such as the 30th of February.
        let begin = Timestamp::UNIX_EPOCH.to_zoned_datetime(TimeZone::UTC);
        match cron.next(&begin) {
            Some(_) => Ok(cron),
            None => Err(format!("no date matches `{}`", text.escape_debug())),
        }
    }
}

impl CronField {
    /// Parses a field, for example `1,15`, `mon-fri` or `*/5`, into the set of its values, with one bit for each.
    fn values(&self, text: &str) -> Result<u64, String> {
        let invalid = || {
            let (name, least, most) = (self.name, self.least, self.most);
            let article = if name == "hour" { "an" } else { "a" };
            format!(
                "`{}` is not {article} {name} of a cron expression; use {least} to {most}, `*`, `1-5`, `1,3` or `*/2`",
                text.escape_debug()
            )
        };
        let mut values = 0_u64;
        for part in text.split(',') {
            let (range, step) = match part.split_once('/') {
                Some((range, step)) => {
                    (range, Some(step.parse::<usize>().ok().filter(|step| *step > 0).ok_or_else(invalid)?))
                }
                None => (part, None),
            };
            let (first, last) = match range.split_once('-') {
                _ if range == "*" => (self.least, self.most),
                Some((first, last)) => {
                    let (first, last) = (self.value(first), self.value(last));
                    let (first, last) = first.zip(last).ok_or_else(invalid)?;
                    // Sunday is both 0 and 7. At the end of a range such as `fri-sun`, it is 7.
                    (first, if last == 0 && self.most == 7 && first > 0 { 7 } else { last })
                }
                None => {
                    let value = self.value(range).ok_or_else(invalid)?;
                    // `5/15` means from 5 on.
                    (value, if step.is_some() { self.most } else { value })
                }
            };
            if first > last {
                return Err(invalid());
            }
            let matching = (first..=last).step_by(step.unwrap_or(1));
            values |= matching.fold(0_u64, |values, value| values | 1_u64 << value);
        }
        Ok(values)
    }

    fn value(&self, text: &str) -> Option<u8> {
        let named = self.names.iter().position(|name| name.eq_ignore_ascii_case(text));
        let named = named.and_then(|index| u8::try_from(index).ok()).map(|index| index + self.least);
        let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        let number = || text.parse().ok().filter(|value| is_number && (self.least..=self.most).contains(value));
        named.or_else(number)
    }
}

impl Cron {
    /// Returns the first matching time after this one. `None` if there is none within eight years, in which every date
    /// comes at least once.
    pub(crate) fn next(&self, after: &ZonedDateTime) -> Option<ZonedDateTime> {
        self.next_tick(after, None).map(|(moment, _)| moment)
    }

    /// Returns the moment and the local time of the next match. `last` is the local time of the tick at `after`.
    fn next_tick(&self, after: &ZonedDateTime, last: Option<DateTime>) -> Option<(ZonedDateTime, Option<DateTime>)> {
        // A schedule that is resumed in the second pass of a repeated hour keeps a local time from the first pass.
        let is_repeated = |time: DateTime| {
            matches!(after.time_zone().to_ambiguous_timestamp(time).offset(), AmbiguousOffset::Fold { .. })
        };
        let fits_zone =
            |last: DateTime| last == after.datetime() || (is_repeated(last) && is_repeated(after.datetime()));
        if self.follows_real_time && last.is_none_or(fits_zone) {
            let next = self.next_minute(after)?;
            let local_time = (self.hours != ALL_HOURS).then(|| next.datetime());
            Some((next, local_time))
        } else {
            self.next_wall_clock_time(after, last).map(|(next, local_time)| (next, Some(local_time)))
        }
    }

    /// Searches through the minutes as they really pass, for an expression that follows the real time.
    fn next_minute(&self, after: &ZonedDateTime) -> Option<ZonedDateTime> {
        let minute = Timestamp::from_second(after.timestamp().as_second().div_euclid(60) * 60).ok()?;
        let mut time = minute.to_zoned_datetime(after.time_zone().clone()).checked_add(1.minute()).ok()?;
        for _ in 0..DAYS_MAX {
            if !self.has_day(time.date()) {
                time = time.tomorrow().ok()?.start_of_day().ok()?;
                continue;
            }
            let date = time.date();
            while time.date() == date {
                let has_hour = has_bit(self.hours, time.hour());
                if has_hour && has_bit(self.minutes, time.minute()) {
                    return Some(time);
                }
                // An hour that does not match is crossed in steps to the next quarter of an hour. Clocks change only at
                // such times, so no matching hour is missed.
                let step = if has_hour { 1 } else { 15 - time.minute() % 15 };
                time = time.checked_add(step.minutes()).ok()?;
            }
        }
        None
    }

    /// Searches through the local times that the expression names, and converts each to a moment. So each time counts
    /// once, even if a change of the clocks skips or repeats it.
    fn next_wall_clock_time(&self, after: &ZonedDateTime, last: Option<DateTime>) -> Option<(ZonedDateTime, DateTime)> {
        let (begin, floor) = match last {
            Some(last) => (last.checked_add(1.second()).ok()?, after.timestamp()),
            // A time that the clocks skip counts after the change, so the search begins some hours before `after`.
            None => (after.datetime().checked_sub(3.hours()).ok()?, Timestamp::MIN),
        };
        let (zone, mut date) = (after.time_zone(), begin.date());
        for _ in 0..DAYS_MAX {
            if self.has_day(date) {
                let mut moment = floor;
                for time in self.times(date).filter(|time| *time >= begin) {
                    // All skipped times map to the moment of the change. Keep them one second apart.
                    moment = first_moment(time, zone)?.max(moment.checked_add(1.second()).ok()?);
                    if moment > after.timestamp() {
                        return Some((moment.to_zoned_datetime(zone.clone()), time));
                    }
                }
            }
            date = date.tomorrow().ok()?;
        }
        None
    }

    fn times(&self, date: Date) -> impl Iterator<Item = DateTime> {
        let (hours, minutes) = (self.hours, self.minutes);
        let hours = (0..24).filter(move |hour| has_bit(hours, *hour));
        hours.flat_map(move |hour| {
            (0..60).filter(move |minute| has_bit(minutes, *minute)).map(move |minute| date.at(hour, minute, 0, 0))
        })
    }

    fn has_day(&self, date: Date) -> bool {
        let is_day = has_bit(self.days, date.day());
        let is_weekday = has_bit(self.weekdays, date.weekday().to_sunday_zero_offset());
        has_bit(self.months, date.month())
            && if self.is_either_day { is_day || is_weekday } else { is_day && is_weekday }
    }
}

/// Returns the first tick after this one that matches an expression in a time zone.
pub fn next(expression: &str, zone: &str, after: PlannedTick) -> Option<PlannedTick> {
    let timestamp = |ms: u64| Timestamp::from_millisecond(i64::try_from(ms).ok()?).ok();
    let ms = |time: Timestamp| u64::try_from(time.as_millisecond()).ok();
    let cron: Cron = expression.parse().ok()?;
    let last = after.local_time.and_then(|time| Some(Offset::UTC.to_datetime(timestamp(time.0)?)));
    let (next, local_time) = cron.next_tick(&timestamp(after.at.0)?.to_zoned_datetime(zones::find(zone)?), last)?;
    let local_time = local_time.and_then(|time| ms(Offset::UTC.to_timestamp(time).ok()?)).map(LocalTime);
    Some(PlannedTick { at: UnixTime(ms(next.timestamp())?), local_time })
}

/// Returns the first moment at which the clocks of a zone show this time or a later one.
fn first_moment(time: DateTime, zone: &TimeZone) -> Option<Timestamp> {
    let moments = zone.to_ambiguous_timestamp(time);
    let earlier = moments.earlier().ok()?;
    match moments.offset() {
        AmbiguousOffset::Gap { .. } => zone.following(earlier).next().map(|change| change.timestamp()),
        _ => Some(earlier),
    }
}

/// Returns true if a set of values has this one.
fn has_bit(values: u64, value: i8) -> bool {
    values >> value & 1 == 1
}

const ALL_HOURS: u64 = (1 << 24) - 1;

/// The number of days after which each date has come. There may be eight years between two 29ths of February.
const DAYS_MAX: usize = 8 * 366 + 1;

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the first matching times after a date.
    fn times<const N: usize>(expression: &str, after: &str) -> [String; N] {
        let cron: Cron = expression.parse().unwrap();
        let mut time: ZonedDateTime = after.parse().unwrap();
        std::array::from_fn(|_| {
            time = cron.next(&time).unwrap();
            time.strftime("%a %F %H:%M %:z").to_string()
        })
    }

    #[test]
    fn expressions_match_as_crontab_describes_them() {
        for (expression, next) in [
            ("0 2 * * *", "Thu 2026-01-01 02:00 +00:00"),
            ("*/15 * * * *", "Thu 2026-01-01 00:15 +00:00"),
            ("5/20 * * * *", "Thu 2026-01-01 00:05 +00:00"),
            ("30 8-17/4 * * Mon-fri", "Thu 2026-01-01 08:30 +00:00"),
            ("0 0 * * 7", "Sun 2026-01-04 00:00 +00:00"),
            ("0 0 * * sat-sun", "Sat 2026-01-03 00:00 +00:00"),
            ("0 0 13 * fri", "Fri 2026-01-02 00:00 +00:00"),
            ("0 0 */2 * fri", "Fri 2026-01-09 00:00 +00:00"),
            ("1,59 23 31 FEB,dec *", "Thu 2026-12-31 23:01 +00:00"),
            ("0 0 29 2 *", "Tue 2028-02-29 00:00 +00:00"),
            ("@hourly", "Thu 2026-01-01 01:00 +00:00"),
            ("@Yearly", "Fri 2027-01-01 00:00 +00:00"),
        ] {
            assert_eq!(times(expression, "2026-01-01T00:00[UTC]"), [next], "{expression}");
        }
    }

    #[test]
    fn wrong_expressions_name_the_wrong_part() {
        for (expression, part) in [
            ("", "minute, hour"),
            ("0 2 * *", "`0 2 * *`"),
            ("60 * * * *", "`60` is not a minute"),
            ("0 2-1 * * *", "hour"),
            ("0 0 0 * *", "day of the month"),
            ("0 0 * juli *", "`juli`"),
            ("0 0 * * +1", "day of the week"),
            ("*/0 * * * *", "minute"),
            ("0 0 30 2 *", "no date matches"),
            ("@reboot", "`@reboot`"),
        ] {
            let why = expression.parse::<Cron>().unwrap_err();
            assert!(why.contains(part), "{expression}: {why}");
        }
    }

    /// `tests/cron/record` has noted when Debian's cron runs these expressions in Berlin, by the minute in UTC.
    #[test]
    fn the_nights_in_which_the_clocks_change_have_the_runs_of_cron() {
        let read = |name| std::fs::read_to_string(format!("{}/../../tests/cron/{name}", env!("CARGO_MANIFEST_DIR")));
        for (recorded, begin) in [("spring.runs", "2027-03-27T23:30Z"), ("autumn.runs", "2027-10-30T23:30Z")] {
            let begin = begin.parse::<Timestamp>().unwrap().to_zoned_datetime(zones::find("Europe/Berlin").unwrap());
            let (end, mut runs) = (&begin + 195.minutes(), Vec::new());
            for expression in read("expressions").unwrap().lines() {
                let cron: Cron = expression.parse().unwrap();
                let dates = std::iter::successors(cron.next(&begin), |last| cron.next(last));
                let dates = Vec::from_iter(dates.take_while(|date| *date < end));
                // The local times of the ticks change nothing if the rules are the same.
                let ticks = std::iter::successors(cron.next_tick(&begin, None), |(at, time)| cron.next_tick(at, *time));
                assert_eq!(Vec::from_iter(ticks.map(|(at, _)| at).take_while(|at| *at < end)), dates, "{expression}");
                runs.extend(dates.iter().map(|date| format!("{} {expression}", date.timestamp().strftime("%H:%M"))));
            }
            runs.sort();
            assert_eq!(runs, read(recorded).unwrap().lines().collect::<Vec<_>>(), "{recorded}");
        }
    }

    #[test]
    fn a_resume_in_the_repeated_hour_loses_no_run() {
        let utc = |time: &str| {
            UnixTime(format!("2027-10-31T{time}Z").parse::<Timestamp>().unwrap().as_millisecond().unsigned_abs())
        };
        let after = |tick: PlannedTick| next("*/20 2 * * *", "Europe/Berlin", tick).unwrap();
        // The schedule is paused before the first 02:40, and resumed before the second 02:20.
        let (paused, first) = (after(utc("00:30").into()), after(utc("01:05").into()));
        assert_eq!((paused.at, first.at), (utc("00:40"), utc("01:20")));
        assert_eq!(after(PlannedTick { at: first.at, ..paused }).at, utc("01:40"));
    }

    #[test]
    fn a_skipped_midnight_counts_at_the_beginning_of_the_day() {
        let days = ["Sun 2026-09-06 01:00 -03:00", "Mon 2026-09-07 00:00 -03:00"];
        assert_eq!(times("@daily", "2026-09-05T12:00[America/Santiago]"), days);
    }

    #[test]
    fn a_name_and_a_date_are_enough_to_find_the_next_one() {
        // 2026-07-01 00:00 UTC is 02:00 in Berlin.
        let (summer, day) = (1_782_864_000_000, 24 * 3_600_000);
        let after = |date| Some(next("0 2 * * *", "Europe/Berlin", UnixTime(date).into())?.at);
        assert_eq!(after(summer - 1), Some(UnixTime(summer)));
        assert_eq!(after(summer), Some(UnixTime(summer + day)));
        assert_eq!(next("0 2 * * *", "Nowhere", UnixTime(summer).into()), None);
    }

    /// Zones with different offsets stand for versions of one zone's rules. Each digit of `plan` chooses the rules for
    /// one tick.
    #[test]
    fn each_local_time_counts_once_whichever_rules_plan_the_ticks() {
        let zones = ["UTC", "Europe/Berlin", "Pacific/Auckland"];
        for (expression, minutes) in [
            ("0 8,9 * * *", [480, 540, 1920, 1980, 3360]),
            ("*/20 8 * * *", [480, 500, 520, 1920, 1940]),
            // The clocks of Berlin skip these times on the second day.
            ("30,45 2 * * *", [150, 165, 1590, 1605, 3030]),
        ] {
            let begin = "2026-03-28T00:00Z".parse::<Timestamp>().unwrap().as_millisecond().unsigned_abs();
            for plan in 0..3_usize.pow(5) {
                let mut tick = PlannedTick { at: UnixTime(begin), local_time: Some(LocalTime(begin)) };
                for (digit, minute) in (0..).zip(minutes) {
                    let later = next(expression, zones[plan / 3_usize.pow(digit) % 3], tick).unwrap();
                    assert!(later.at > tick.at, "{expression} {plan}");
                    assert_eq!(later.local_time, Some(LocalTime(begin + minute * 60_000)), "{expression} {plan}");
                    tick = later;
                }
            }
        }
        assert_eq!(next("*/15 * * * *", "Europe/Berlin", UnixTime(0).into()), Some(UnixTime(900_000).into()));
    }
}
