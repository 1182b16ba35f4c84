//! Times and sizes as people read and write them.

use time::{OffsetDateTime, format_description::well_known::Rfc3339};

/// A length of time such as `42s`, `4m12s`, `1h05m` or `3d04h`.
pub fn duration(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3600 => format!("{}m{:02}s", seconds / 60, seconds % 60),
        3600..86_400 => format!("{}h{:02}m", seconds / 3600, seconds % 3600 / 60),
        _ => format!("{}d{:02}h", seconds / 86_400, seconds % 86_400 / 3600),
    }
}

/// Parses a time such as `90s`, `15m`, `1h30m` or `30d` to seconds.
pub fn seconds(text: &str) -> Option<u64> {
    let part = |part: &str| {
        let (at, unit) = part.char_indices().last()?;
        let seconds = match unit {
            's' => 1,
            'm' => 60,
            'h' => 3600,
            'd' => 24 * 3600,
            _ => return None,
        };
        part[..at].trim_start().parse::<u64>().ok()?.checked_mul(seconds)
    };
    let mut parts = text.trim().split_inclusive(['s', 'm', 'h', 'd']).map(part);
    let first = parts.next()??;
    parts.try_fold(first, |sum, part| sum.checked_add(part?))
}

/// How long before `now` something was, such as `42s ago`.
pub fn ago(then: u64, now: u64) -> String {
    format!("{} ago", duration(now.saturating_sub(then)))
}

/// A size such as `20.5 kB`.
pub fn size(bytes: u64) -> String {
    const UNITS: [&str; 4] = ["kB", "MB", "GB", "TB"];
    if bytes < 1000 {
        return format!("{bytes} B");
    }
    let (mut value, mut unit) = (bytes as f64 / 1000.0, 0);
    while value >= 999.95 && unit + 1 < UNITS.len() {
        value /= 1000.0;
        unit += 1;
    }
    format!("{value:.1} {}", UNITS[unit])
}

/// Seconds since 1970 as a date, in UTC.
pub fn moment(seconds: u64) -> String {
    let seconds = i64::try_from(seconds).unwrap_or(i64::MAX);
    let date = OffsetDateTime::from_unix_timestamp(seconds).ok();
    date.and_then(|date| date.format(&Rfc3339).ok()).unwrap_or_else(|| "no date".into())
}

/// An amount of USD, rounded to cents.
pub(super) fn in_cents(usd: f64) -> f64 {
    (usd * 100.0).round() / 100.0
}

/// `a`, `a and b`, or `a, b and c`.
pub fn listed(names: &[String]) -> String {
    match names.split_last() {
        Some((last, [])) => last.clone(),
        Some((last, others)) => format!("{} and {last}", others.join(", ")),
        None => "the others".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_times_are_formatted() {
        assert_eq!(size(999), "999 B");
        assert_eq!(size(20_480), "20.5 kB");
        assert_eq!(size(999_999), "1.0 MB");
        assert_eq!(size(1_251_000_000), "1.3 GB");
        assert_eq!(moment(1_790_000_000), "2026-09-21T14:13:20Z");
        assert_eq!(moment(u64::MAX), "no date");
        assert_eq!([59, 252, 3900, 273_600].map(duration), ["59s", "4m12s", "1h05m", "3d04h"]);
        assert_eq!(ago(9, 5), "0s ago", "another machine's clock may be ahead");
    }
}
