//! Parsers for values on the command line and in HTTP queries.
//!
//! A function whose name ends in `_text` is the inverse of a parser: `duration_text` writes what `duration` reads.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::temporal::DateTimePrinter;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Span, SpanRelativeTo, Timestamp, ZonedDateTime};
use tenure_protocol::sorting::CollectTree as _;
use tenure_protocol::{SessionId, TaskId, UnixTime};
use tenure_state::{Resources, When};

use crate::cron::Cron;

/// Parses a duration: `250ms`, `5m`, `1h 30m`, `7d`, `2w`, or a number of seconds. A day has 24 hours. The maximum is a
/// thousand years, so that the result can be added to any point in time.
///
/// # Errors
///
/// The message for the user.
pub fn duration(text: &str) -> Result<Duration, String> {
    let text = text.trim();
    let bounded =
        |span| if span <= DURATION_MAX { Ok(span) } else { Err(format!("`{text}` is more than a thousand years")) };
    let invalid = || format!("`{text}` is not a duration; use for example 250ms, 5s, 1h30m or 7d");
    // jiff reads no fractions of a day.
    let (number, unit_s) = text.strip_suffix('d').map_or((text, 1), |days| (days, DAY_S));
    if let Ok(number) = number.parse::<f64>() {
        return Duration::try_from_secs_f64(number * unit_s as f64).map_err(|_| invalid()).and_then(bounded);
    }
    let with_days = |_| text.parse::<Span>()?.to_duration(SpanRelativeTo::days_are_24_hours());
    let span = text.parse::<SignedDuration>().or_else(with_days).map_err(|_| invalid())?;
    Duration::try_from(span).map_err(|_| format!("`{text}` is negative")).and_then(bounded)
}

/// Returns a duration in whole milliseconds as one word that [`duration`] reads: `250ms`, `1.5s`, `1h30m`, `7d`.
#[must_use]
pub fn duration_text(duration: Duration) -> String {
    let (seconds, ms) = (duration.as_secs(), duration.subsec_millis());
    if seconds == 0 {
        return if ms == 0 { "0s".to_owned() } else { format!("{ms}ms") };
    }
    let parts = [(seconds / DAY_S, 'd'), (seconds / 3600 % 24, 'h'), (seconds / 60 % 60, 'm')];
    let parts = parts.into_iter().filter(|(count, _)| *count > 0).map(|(count, unit)| format!("{count}{unit}"));
    let rest_ms = seconds % 60 * 1000 + u64::from(ms);
    parts.chain((rest_ms > 0).then(|| format!("{}s", rest_ms as f64 / 1000.0))).collect()
}

/// Parses a date: `2026-12-24 02:00`, `2026-12-24T02:00+01:00`, or a time of day. `02:00` means the next moment that a
/// clock shows it. Without an offset, the date is in the time zone of this machine.
///
/// # Errors
///
/// The message for the user.
pub fn date(text: &str) -> Result<UnixTime, String> {
    let text = text.trim();
    let in_a_zone = || text.parse().ok().map(|date: ZonedDateTime| date.timestamp());
    let in_local_zone = || text.parse().ok().and_then(|date: DateTime| date.to_zoned_datetime(TimeZone::system()).ok());
    let next_time_of_day = || text.parse().ok().and_then(|time: Time| next_time(time, &ZonedDateTime::now()));
    let date: Option<Timestamp> = text.parse().ok().or_else(in_a_zone);
    let date = date.or_else(|| in_local_zone().or_else(next_time_of_day).map(|date| date.timestamp()));
    date.and_then(|date| u64::try_from(date.as_millisecond()).ok()).map(UnixTime).ok_or_else(|| {
        format!("`{text}` is not a date; use for example 02:00, `2026-12-24 02:00` or 2026-12-24T02:00:00+01:00")
    })
}

/// Returns the first moment after `now` at which a clock shows this time.
fn next_time(time: Time, now: &ZonedDateTime) -> Option<ZonedDateTime> {
    let on = |date: Date| date.to_datetime(time).to_zoned_datetime(now.time_zone().clone()).ok();
    on(now.date()).filter(|today| today > now).or_else(|| on(now.date().tomorrow().ok()?))
}

/// Parses a duration from now on, like [`duration`], or a date, like [`date`].
///
/// # Errors
///
/// The message for the user.
pub fn when(text: &str) -> Result<When, String> {
    // A duration such as `02:00:00` would be taken for two hours.
    let is_date = text.contains([':', '-']);
    let when = if is_date { date(text).map(When::At) } else { duration(text).map(When::In) };
    when.map_err(|_| {
        format!("`{}` is neither a duration nor a date; use for example 10m, 02:00 or `2026-12-24 02:00`", text.trim())
    })
}

/// Parses a moment in the past: a duration before now, a date, the last time at which the clock showed `02:00`, or
/// the start of `today` or `yesterday`.
///
/// # Errors
///
/// The message for the user.
pub fn past(text: &str) -> Result<UnixTime, String> {
    past_from(text, &ZonedDateTime::now())
}

fn past_from(text: &str, now: &ZonedDateTime) -> Result<UnixTime, String> {
    let unix_ms = |date: &ZonedDateTime| u64::try_from(date.timestamp().as_millisecond()).unwrap_or(0);
    let day = match text.trim() {
        "today" => Some(now.clone()),
        "yesterday" => now.yesterday().ok(),
        _ => None,
    };
    if let Some(start) = day.and_then(|day| day.start_of_day().ok()) {
        return Ok(UnixTime(unix_ms(&start)));
    }
    // A full date would also parse as a time of day, so a string with `-` or `+` is excluded.
    let time = text.trim().parse::<Time>().ok().filter(|_| !text.contains(['-', '+']));
    // The first such time after this moment yesterday is the most recent one.
    let last_time = time.and_then(|time| next_time(time, &now.yesterday().ok()?));
    Ok(match when(text)? {
        When::In(span) => UnixTime(unix_ms(now).saturating_sub(crate::types::millis(span))),
        When::At(date) => last_time.map_or(date, |last| UnixTime(unix_ms(&last))),
    })
}

/// Returns a date in the form of RFC 3339, in UTC and with milliseconds. `None` if it is after the year 9999.
#[must_use]
pub fn date_text(date: UnixTime) -> Option<String> {
    let date = Timestamp::from_millisecond(i64::try_from(date.0).ok()?).ok()?;
    Some(DateTimePrinter::new().precision(Some(3)).timestamp_to_string(&date))
}

/// Checks a cron expression: `0 2 * * *` or `@daily`.
///
/// # Errors
///
/// The message for the user.
pub fn cron(text: &str) -> Result<String, String> {
    text.parse::<Cron>().map(|_| text.to_owned())
}

/// Parses a size in bytes: `512MiB`, `4 GiB`, or a number of bytes.
///
/// # Errors
///
/// The message for the user.
pub fn size(text: &str) -> Result<u64, String> {
    let text = text.trim();
    let digits = text.trim_end_matches(|c: char| !c.is_ascii_digit());
    let unit: Option<u64> = match text[digits.len()..].trim_start().to_ascii_lowercase().as_str() {
        "" | "b" => Some(1),
        "kib" => Some(1 << 10),
        "mib" => Some(1 << 20),
        "gib" => Some(1 << 30),
        "tib" => Some(1 << 40),
        _ => None,
    };
    let count: Option<u64> = digits.parse().ok();
    let bytes = count.zip(unit).and_then(|(count, unit)| count.checked_mul(unit));
    bytes.ok_or_else(|| format!("`{text}` is not a size; use for example 512MiB or 4GiB"))
}

/// Parses an amount of memory: `8GiB`, `8G`, `8GB`, `1.5Gi`, `512m` or `0`. All units are powers of 1024, as in Docker
/// and Slurm. The unit is required, because Docker takes a bare number for bytes, and Slurm for MiB.
///
/// # Errors
///
/// The message for the user.
pub fn memory(text: &str) -> Result<u64, String> {
    let text = text.trim();
    let invalid = |why: &str| format!("`{}` {why}; use for example 512MiB or 8GiB", text.escape_debug());
    let unit = text.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    let count: f64 = text[..text.len() - unit.len()].parse().map_err(|_| invalid("is not an amount of memory"))?;
    let unit: u64 = match unit.trim_start().to_ascii_lowercase().as_str() {
        "" if count > 0.0 => return Err(invalid("has no unit")),
        "" | "b" => 1,
        "k" | "kb" | "ki" | "kib" => 1 << 10,
        "m" | "mb" | "mi" | "mib" => 1 << 20,
        "g" | "gb" | "gi" | "gib" => 1 << 30,
        "t" | "tb" | "ti" | "tib" => 1 << 40,
        _ => return Err(invalid("is not an amount of memory")),
    };
    let bytes = (count * unit as f64).ceil() as u64;
    if bytes <= Resources::MAX_AMOUNT { Ok(bytes) } else { Err(invalid("is more than 256TiB")) }
}

/// Returns an amount of memory as one word that [`memory`] reads back exactly: `1.5GiB`, `1500MiB`.
#[must_use]
pub fn memory_text(bytes: u64) -> String {
    let spellings =
        [Resources::amount_text("memory", bytes), format!("{}MiB", bytes >> 20), format!("{}KiB", bytes >> 10)];
    spellings.into_iter().find(|text| memory(text) == Ok(bytes)).unwrap_or_else(|| format!("{bytes}B"))
}

/// Parses the amount of any resource: `cpus=4`, `memory=8GiB`, `licence=2`.
///
/// # Errors
///
/// The message for the user.
pub fn amount(text: &str) -> Result<(String, u64), String> {
    let invalid = |advice: &str| format!("`{}` is not a resource; {advice}", text.escape_debug());
    let (name, number) = text.trim().split_once('=').ok_or_else(|| invalid("use NAME=N, for example licence=2"))?;
    resource_names([name])?;
    if Resources::from_iter([(name, 1)]).check().is_err() {
        return Err(invalid(&format!(
            "its name must have 1 to {} ASCII letters, digits or `-_./`",
            Resources::MAX_NAME
        )));
    }
    let number = if name == "memory" { Some(memory(number)?) } else { number.parse::<u64>().ok() };
    let number = number.filter(|number| *number <= Resources::MAX_AMOUNT);
    Ok((name.to_owned(), number.ok_or_else(|| invalid("its amount must be a whole number, at most 2^48"))?))
}

/// Returns the amount of a resource as [`amount`] reads it.
#[must_use]
pub fn amount_text(name: &str, amount: u64) -> String {
    if name == "memory" { format!("{name}={}", memory_text(amount)) } else { format!("{name}={amount}") }
}

/// Parses the amount of a resource with a name of the user's own: `licence=2`.
///
/// # Errors
///
/// The message for the user.
pub fn resource(text: &str) -> Result<(String, u64), String> {
    let name = text.split_once('=').map_or(text, |(name, _)| name).trim();
    match Resources::standard_name(name) {
        Some(standard) => Err(format!("`{name}` has a flag of its own; use --{standard}")),
        None => amount(text),
    }
}

/// Refuses names like `gpu` and `CPUS`. They would count as custom resources, for which a task would wait forever.
///
/// # Errors
///
/// The message for the user.
pub fn resource_names(names: impl IntoIterator<Item = impl AsRef<str>>) -> Result<(), String> {
    for name in names {
        let name = name.as_ref();
        if let Some(standard) = Resources::standard_name(name).filter(|standard| *standard != name) {
            return Err(format!("`{name}` is not the name of a resource; use `{standard}`"));
        }
    }
    Ok(())
}

/// Returns the amounts of repeated flags by their names.
///
/// # Errors
///
/// The message for the user, if a name has different amounts.
pub fn amounts_by_name(named: &[(String, u64)]) -> Result<BTreeMap<String, u64>, String> {
    let amounts: BTreeMap<String, u64> = named.iter().cloned().collect_tree();
    if let Some((name, _)) = named.iter().find(|(name, amount)| amounts[name] != *amount) {
        return Err(format!("the resource `{name}` has two amounts"));
    }
    Ok(amounts)
}

/// Parses the name of a coordination primitive or a counter.
///
/// # Errors
///
/// The message for the user.
pub fn name(text: &str) -> Result<String, String> {
    if text.is_empty() { Err("a name must not be empty".into()) } else { Ok(text.into()) }
}

/// Parses the name of a cluster.
///
/// # Errors
///
/// The message for the user.
pub fn cluster(text: &str) -> Result<String, String> {
    if text.is_empty() || text.len() > NAME_MAX {
        return Err(format!("a cluster's name must have 1 to {NAME_MAX} bytes, not {}", text.len()));
    }
    Ok(text.into())
}

/// Parses an address of a node, `host:port`. The host is not looked up.
///
/// # Errors
///
/// The message for the user.
pub fn address(text: &str) -> Result<String, String> {
    crate::address::check_own(text).map(|()| text.into())
}

/// Parses a task's id, `t42`.
///
/// # Errors
///
/// The message for the user.
pub fn task(text: &str) -> Result<TaskId, String> {
    let number = text.strip_prefix('t').and_then(|digits| digits.parse().ok());
    number.map(TaskId).ok_or_else(|| format!("`{text}` is not a task id; use for example t42"))
}

/// Parses the id of a session, such as `s42`.
///
/// # Errors
///
/// The message for the user.
pub fn session(text: &str) -> Result<SessionId, String> {
    let number = text.trim_start_matches('s').parse();
    number.map(SessionId).map_err(|_| format!("`{}` is not a session; use for example s42", text.escape_debug()))
}

/// Parses a label, `key=value`.
///
/// # Errors
///
/// The message for the user.
pub fn label(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err(format!("`{text}` is not a label; use KEY=VALUE")),
    }
}

/// Converts the content of a text file to plain UTF-8. It removes a byte order mark, and converts from UTF-16 if the
/// mark says so. Content without a mark stays unchanged.
pub fn text_of_file(bytes: &[u8]) -> Cow<'_, [u8]> {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        let (units, odd) = rest.as_chunks::<2>();
        let units = units.iter().map(|pair| unit(*pair));
        let text: Option<String> = char::decode_utf16(units).map(Result::ok).collect();
        text.filter(|_| odd.is_empty()).map(String::into_bytes)
    };
    let text = match bytes {
        [0xef, 0xbb, 0xbf, rest @ ..] => return Cow::Borrowed(rest),
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => None,
    };
    text.map_or(Cow::Borrowed(bytes), Cow::Owned)
}

/// Does the same as [`text_of_file`] for a file of lines. If it has no LF, each CR ends a line, and becomes an LF.
pub fn lines_of_file(bytes: &[u8]) -> Cow<'_, [u8]> {
    let text = text_of_file(bytes);
    if text.contains(&b'\n') {
        return text;
    }
    text.iter().map(|&byte| if byte == b'\r' { b'\n' } else { byte }).collect()
}

/// Splits a list into its entries. Commas, blanks and line ends separate them, and empty entries are skipped.
pub fn list(text: &str) -> impl Iterator<Item = &str> {
    let is_separator = |c: char| c == ',' || c == '\u{feff}' || c.is_whitespace();
    text.split(is_separator).filter(|entry| !entry.is_empty())
}

/// Splits these strings into addresses, because each may be a list. An empty string is kept, so that it is reported as
/// an error later.
pub fn addresses(texts: impl IntoIterator<Item = String>) -> Vec<String> {
    let entries = |text: String| -> Vec<String> {
        let entries: Vec<String> = list(&text).map(str::to_owned).collect();
        if entries.is_empty() { vec![text] } else { entries }
    };
    texts.into_iter().flat_map(entries).collect()
}

/// The maximum length of the name of a cluster or node, in bytes. A name must fit into a table and into the data that
/// gossip carries.
pub const NAME_MAX: usize = 64;

/// The longest duration that is accepted.
const DURATION_MAX: Duration = Duration::from_secs(1_000 * 365 * DAY_S);

const DAY_S: u64 = 24 * 3600;

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    #[test]
    fn memory_has_binary_units_and_needs_one() {
        for text in ["1.5GiB", "1.5G", "1.5Gi", " 1.5 gb ", "1536m", "1572864K", "1610612736B"] {
            assert_eq!(memory(text), Ok(3 << 29), "{text}");
        }
        assert_eq!((memory("0"), memory("0.1b")), (Ok(0), Ok(1)));
        for wrong in ["", "4096", "0.5", "G", "-1G", "1e3G", "infG", "1,5G", "1.2.3G", "8GG", "257T"] {
            assert!(memory(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_resource_has_a_name_of_its_own_and_a_whole_amount() {
        assert_eq!(resource("example.com/fpga=2"), Ok(("example.com/fpga".to_owned(), 2)));
        for wrong in ["", "a", "a=", "=1", "a b=0", "a=-1", "a=0.5", "a=1G", "a=281474976710657", "gpus=1"] {
            assert!(resource(wrong).is_err(), "{wrong}");
        }
        assert!(amount("gpus=1").is_ok() && amount("gpu=1").is_err() && amount("CPUS=1").is_err());
    }

    #[test]
    fn every_printed_amount_is_read_back() {
        assert_eq!([0, 7, 3 << 29, 1_500 << 20].map(memory_text), ["0", "7B", "1.5GiB", "1500MiB"]);
        let mut random = SmallRng::seed_from_u64(1);
        for name in ["memory", "cpus", "licence"].repeat(3_000) {
            let bits: u64 = random.random_range(0..=Resources::MAX_AMOUNT);
            let dropped: u32 = random.random_range(0..48);
            let zeros: u32 = random.random_range(0..=dropped);
            let number = (bits >> dropped) << zeros;
            assert_eq!(amount(&amount_text(name, number)), Ok((name.to_owned(), number)));
        }
    }

    #[test]
    fn any_text_is_a_valid_amount_or_gets_a_printable_error() {
        let pieces = ["memory=", "a=", "=", "0", "7", "99999999", ".", "-", " ", "G", "iB", "é", "\n", "\u{1b}"];
        let mut random = SmallRng::seed_from_u64(2);
        for round in 0..20_000 {
            let text: String = (0..round % 6).map(|_| pieces[random.random_range(0..pieces.len())]).collect();
            match amount(&text) {
                Ok(read) => assert!(Resources::from_iter([read]).check().is_ok(), "{text:?}"),
                Err(why) => assert!(!why.contains(char::is_control), "{text:?}"),
            }
        }
    }

    #[test]
    fn spans_of_time_are_read_as_people_write_them() {
        assert_eq!(duration("250ms"), Ok(Duration::from_millis(250)));
        assert_eq!(duration("30s"), Ok(Duration::from_secs(30)));
        assert_eq!(duration("1h 30m"), Ok(Duration::from_secs(5400)));
        assert_eq!(duration("1.5"), Ok(Duration::from_millis(1500)));
        assert_eq!(duration("31536000000"), Ok(DURATION_MAX));
        for wrong in ["", "soon", "-5s", "-1", "NaN", "1e300", "1e19", "31536000001", "9000000h"] {
            assert!(duration(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_day_has_24_hours_and_a_month_has_no_fixed_length() {
        for (text, hours) in [("7d", 168), ("1.5d", 36), ("1d12h", 36), ("2 days 1h", 49), ("2w", 336), ("P1D", 24)] {
            assert_eq!(duration(text), Ok(Duration::from_secs(hours * 3600)), "{text}");
        }
        for wrong in ["d", "-1d", "1d ago", "infd", "1h1d", "365001d", "365000d1s", "1mo", "1y"] {
            assert!(duration(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn every_printed_duration_is_read_back() {
        for text in ["0s", "250ms", "1.5s", "1m0.001s", "1h30m", "30d", "1d1s"] {
            assert_eq!(duration(text).map(duration_text).as_deref(), Ok(text));
        }
        let all_sizes = std::iter::successors(Some(0), |ms| Some(ms + ms / 200 + 1));
        for ms in all_sizes.take_while(|ms| Duration::from_millis(*ms) <= DURATION_MAX) {
            for unit_ms in [1, 1_000, 60_000, 3_600_000, DAY_S * 1_000] {
                let time = Duration::from_millis(ms - ms % unit_ms);
                assert_eq!(duration(&duration_text(time)), Ok(time));
            }
        }
    }

    #[test]
    fn dates_are_read_as_people_write_them() {
        let christmas = UnixTime(1_798_074_000_000);
        for text in ["2026-12-24T01:00Z", "2026-12-24 02:00+01:00", "2026-12-24T02:00[Europe/Berlin]"] {
            assert_eq!(date(text), Ok(christmas), "{text}");
        }
        assert!(date("2026-12-24 02:00").is_ok() && date("2026-12-24").is_ok() && date("02:00").is_ok());
        let now: ZonedDateTime = "2026-12-24T12:00[Europe/Berlin]".parse().unwrap();
        for (time, next) in [("12:01", "2026-12-24T11:01:00Z"), ("12:00", "2026-12-25T11:00:00Z")] {
            let found = next_time(time.parse().unwrap(), &now).unwrap();
            assert_eq!(found.timestamp().to_string(), next);
        }
        for wrong in ["", "soon", "25:00", "2026-13-01", "1969-12-31T00:00Z"] {
            assert!(date(wrong).is_err(), "{wrong}");
        }
        assert_eq!(when("10m"), Ok(When::In(Duration::from_mins(10))));
        assert_eq!(when("2026-12-24T01:00Z"), Ok(When::At(christmas)));
        assert!(matches!(when("02:00:00"), Ok(When::At(_))) && when("soon").is_err());
    }

    #[test]
    fn sizes_have_binary_units() {
        for (text, bytes) in [("512MiB", 512 << 20), (" 4 gib ", 4 << 30), ("1TiB", 1 << 40), ("64KiB", 65_536)] {
            assert_eq!(size(text), Ok(bytes), "{text}");
        }
        assert_eq!((size("7"), size("7B")), (Ok(7), Ok(7)));
        for wrong in ["", "GiB", "4GB", "4G", "1.5GiB", "-1", "4GiB 2", "ü", "20000000TiB"] {
            assert!(size(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn printed_ids_paste_back() {
        assert_eq!(task(&TaskId(42).to_string()), Ok(TaskId(42)));
        for wrong in ["42", "t", "t-1", "t42#2", "tx"] {
            assert!(task(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn files_are_read_as_editors_save_them() {
        let utf16 = |unit: fn(u16) -> [u8; 2]| "\u{feff}{\"ü\": 1}".encode_utf16().flat_map(unit).collect::<Vec<u8>>();
        for saved in [
            &b"{\"\xc3\xbc\": 1}"[..],
            b"\xef\xbb\xbf{\"\xc3\xbc\": 1}",
            &utf16(u16::to_le_bytes),
            &utf16(u16::to_be_bytes),
        ] {
            assert_eq!(text_of_file(saved), "{\"ü\": 1}".as_bytes(), "{saved:?}");
        }
        // Invalid UTF-16 stays unchanged.
        for other in [&b"\xff\xfea"[..], b"\xff\xfe\x00\xd8", b"\xff\x00", b""] {
            assert_eq!(text_of_file(other), other);
        }
    }

    #[test]
    fn a_list_may_have_blanks_line_ends_and_empty_entries() {
        for text in ["a:1,b:2", " a:1, b:2 ", "a:1,,b:2,", "\u{feff}a:1\r\nb:2\r\n", "a:1 b:2"] {
            assert_eq!(list(text).collect::<Vec<_>>(), ["a:1", "b:2"], "{text:?}");
        }
        assert_eq!(list(" ,\n").count(), 0);
    }

    #[test]
    fn names_have_something_in_them() {
        assert_eq!(name("a b"), Ok("a b".into()));
        assert!(name("").is_err());
        assert_eq!(cluster("a b"), Ok("a b".into()));
        assert!(cluster("").is_err() && cluster(&"a".repeat(NAME_MAX + 1)).is_err());
    }

    #[test]
    fn labels_need_a_key() {
        assert_eq!(label("zone=a"), Ok(("zone".into(), "a".into())));
        assert_eq!(label("flag="), Ok(("flag".into(), String::new())));
        assert!(label("=a").is_err() && label("zone").is_err());
    }

    #[test]
    fn one_text_may_hold_several_addresses() {
        let listed = |texts: &[&str]| addresses(texts.iter().map(|text| (*text).to_owned()));
        assert_eq!(listed(&["a:1, b:2,", "c:3"]), ["a:1", "b:2", "c:3"]);
        assert_eq!(listed(&["", "a:1"]), ["", "a:1"]);
    }

    #[test]
    fn a_time_in_the_past_is_the_last_one_that_the_clock_showed() {
        let now: ZonedDateTime = "2026-12-24T08:00[UTC]".parse().unwrap();
        for (text, date) in [
            ("12h", "2026-12-23T20"),
            ("02:00", "2026-12-24T02"),
            ("22:00", "2026-12-23T22"),
            ("today", "2026-12-24T00"),
            ("yesterday", "2026-12-23T00"),
            ("2026-12-01T02:00:00+01:00", "2026-12-01T01"),
            ("36500d", "1970-01-01T00"),
        ] {
            assert_eq!(date_text(past_from(text, &now).unwrap()), Some(format!("{date}:00:00.000Z")), "{text}");
        }
        assert!(past_from("soon", &now).is_err());
    }

    #[test]
    fn cr_ends_the_lines_of_a_file_without_lf() {
        for saved in [&b"#\ra\r"[..], b"\xff\xfe#\0\r\0a\0\r\0"] {
            assert_eq!(&*lines_of_file(saved), b"#\na\n");
        }
        assert_eq!(&*lines_of_file(b"tr -d '\r'\n"), b"tr -d '\r'\n");
    }
}
