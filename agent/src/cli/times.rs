//! Reads a point in time as etcd, `kubectl`, `journalctl` and `date` print it.

use jiff::{Timestamp, civil::DateTime, fmt::strtime, tz::TimeZone};

/// The layouts other than ISO 8601, without their zone.
const LAYOUTS: [&str; 8] = [
    "%a %b %d %T %Y",          // date
    "%a %b %d %I:%M:%S %p %Y", // date, en_US
    "%a %d %b %Y %I:%M:%S %p", // date, en_US before glibc 2.32
    "%a %d %b %T %Y",          // date, en_GB
    "%a, %d %b %Y %T",         // kubectl describe, date -R
    "%a %F %T%.f",             // journalctl -o short-full, systemctl
    "%b %d %T%.f",             // journalctl
    "%T%.f",
];
/// A smaller number is more likely a revision than seconds since 1970.
const UNIX_MIN: u64 = 1_500_000_000;

const INVALID: &str = "expected an age such as 2h, or a time such as 2026-01-31T12:00:00Z";
const NO_ZONE: &str = "the time has no zone: write it as 2026-01-31T12:00:00Z or 2026-01-31T13:00:00+01:00, \
                       which `journalctl -o short-iso` prints";

/// Returns the seconds since 1970 of a time that is not in the future.
pub(super) fn past(text: &str) -> Result<u64, String> {
    let time = parse(text.trim(), &TimeZone::system())?;
    let now = Timestamp::now();
    if time > now {
        return Err(format!("{time:.0} is in the future: this machine's clock shows {now:.0}"));
    }
    u64::try_from(time.as_second()).map_err(|_| INVALID.into())
}

fn parse(text: &str, local: &TimeZone) -> Result<Timestamp, String> {
    if let Some(time) = text.parse().ok().or_else(|| unix(text)) {
        return Ok(time);
    }
    // Go appends the reading of its monotonic clock.
    let words = Vec::from_iter(text.split_whitespace().filter(|word| !word.starts_with("m=")));
    let clock = words.iter().position(|word| word.contains(':')).unwrap_or(0);
    let (start, end) = words.split_at_checked(clock + 1).ok_or(INVALID)?;
    let (zones, end): (Vec<&str>, Vec<&str>) = end.iter().partition(|word| is_zone(word));
    let rest = [start, &end].concat().join(" ");
    let iso = rest.parse::<DateTime>().ok().map(Into::into);
    let fields = iso.or_else(|| LAYOUTS.iter().find_map(|it| strtime::parse(it, &rest).ok()));
    let fields = fields.ok_or(INVALID)?;
    let zone = match zones[..] {
        [] => return Err(NO_ZONE.into()),
        [zone] => zone,
        [offset, _name] if offset.starts_with(['+', '-']) => offset,
        _ => return Err(INVALID.into()),
    };
    fields.year().ok_or("the time has no year: write it as 2026-01-31T12:00:00Z")?;
    let civil = fields.to_datetime().map_err(|why| why.to_string())?;
    // In `13:00:00+01:00 CET`, the offset takes precedence over the name.
    rest.parse().or_else(|_| in_zone(civil, &zone.to_uppercase(), local))
}

fn unix(text: &str) -> Option<Timestamp> {
    let seconds = text.trim_start_matches('@').parse::<f64>().ok()?;
    Timestamp::from_second(seconds as i64).ok().filter(|_| seconds >= UNIX_MIN as f64)
}

fn is_zone(word: &str) -> bool {
    let is_meridiem = word.eq_ignore_ascii_case("am") || word.eq_ignore_ascii_case("pm");
    !is_meridiem && !word.starts_with(|first: char| first.is_ascii_digit())
}

/// Names such as CST and IST stand for several zones, so only those of the local zone are accepted.
fn in_zone(civil: DateTime, zone: &str, local: &TimeZone) -> Result<Timestamp, String> {
    let offset = if matches!(zone, "UTC" | "GMT") { "Z" } else { zone };
    let ambiguous = local.to_ambiguous_timestamp(civil);
    let mut in_local = [ambiguous.earlier(), ambiguous.later()].into_iter().flatten();
    let found = format!("{civil}{offset}").parse().ok();
    found.or_else(|| in_local.find(|it| local.to_offset_info(*it).abbreviation() == zone)).ok_or_else(|| {
        format!("{zone} is not this machine's zone at that time: replace it with an offset such as +01:00")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(text: &str) -> Result<i64, String> {
        let berlin = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").expect("a zone");
        parse(text, &berlin).map(Timestamp::as_second)
    }

    #[test]
    fn the_output_of_common_tools_is_accepted() {
        for text in [
            "2026-01-03T12:00:00Z",
            "2026-01-03t12:00:00.5z",
            "2026-01-03T13:00:00.123456+0100",
            "2026-01-03T13:00:00,123456789+01:00",
            "2026-01-03 13:00:00+01:00",
            "2026-01-03 13:00:00 +01:00",
            "2026-01-03 12:00:00 utc",
            "2026-01-03T12:00:00 Z",
            "2026-01-03 06:00:00.12 -0600 CST m=+3.5",
            "Sat, 03 Jan 2026 13:00:00 +0100",
            "Sat, 03 Jan 2026 12:00:00 GMT",
            "Sat 2026-01-03 13:00:00 CET",
            "Sat Jan  3 12:00:00 UTC 2026",
            "Sat Jan  3 15:00:00 +03 2026",
            "Sat Jan  3 01:00:00 PM CET 2026",
            "Sat 03 Jan 2026 12:00:00 PM UTC",
            "Sat  3 Jan 12:00:00 GMT 2026",
            "1767441600.123456",
            "@1767441600",
        ] {
            assert_eq!(seconds(text), Ok(1_767_441_600), "{text}");
        }
    }

    #[test]
    fn the_zone_decides_in_the_hour_that_is_repeated() {
        assert_eq!(seconds("2025-10-26 02:30:00 CEST"), seconds("2025-10-26T00:30:00Z"));
        assert_eq!(seconds("2025-10-26 02:30:00 CET"), seconds("2025-10-26T01:30:00Z"));
    }

    #[test]
    fn a_refusal_names_its_cause() {
        for (text, cause) in [
            ("2026-01-03T12:00:00", "no zone"),
            ("2026-01-03", "no zone"),
            ("Jan 03 12:00:00", "no zone"),
            ("Jan 03 12:00:00 UTC", "no year"),
            ("Sat Jan  3 12:00:00 IST 2026", "IST is not"),
            ("2026-13-03T12:00:00Z", "expected"),
            ("2026-01-03 13:00:00 UTC +01:00", "expected"),
            ("1000008112", "expected"),
            ("yesterday", "expected"),
            ("", "expected"),
        ] {
            assert!(seconds(text).is_err_and(|why| why.contains(cause)), "{text}");
        }
        assert!(past("2999-01-01T00:00:00Z").is_err_and(|why| why.contains("future")));
    }
}
