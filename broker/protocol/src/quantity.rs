//! Parses durations and sizes, and suggests a correction for a misspelled unit.

use std::time::Duration;

/// The error for a string that cannot be parsed as a value.
#[derive(Debug, PartialEq, Eq)]
pub struct ValueError {
    /// The text shown under the highlighted source span.
    pub label: String,
    pub help: String,
}

impl ValueError {
    pub fn new(label: impl Into<String>, help: impl Into<String>) -> Self {
        Self { label: label.into(), help: help.into() }
    }
}

/// The time units, as (name, spellings that get a correction hint, nanoseconds).
const TIME_UNITS: [(&str, &[&str], u64); 6] = [
    ("ns", &["nanos", "nanosecond", "nanoseconds", "nsec"], 1),
    ("us", &["µs", "micros", "microsecond", "microseconds", "usec"], 1_000),
    ("ms", &["millis", "millisecond", "milliseconds", "msec", "msecs"], 1_000_000),
    ("s", &["sec", "secs", "second", "seconds"], 1_000_000_000),
    ("min", &["m", "mins", "minute", "minutes"], 60_000_000_000),
    ("h", &["hr", "hrs", "hour", "hours"], 3_600_000_000_000),
];

const SIZE_UNITS: [(&str, &[&str], u64); 4] = [
    ("B", &["byte", "bytes", "b"], 1),
    ("KiB", &["k", "kb", "kib", "kilobyte", "kilobytes"], 1024),
    ("MiB", &["m", "mb", "mib", "megabyte", "megabytes"], 1024 * 1024),
    ("GiB", &["g", "gb", "gib", "gigabyte", "gigabytes"], 1024 * 1024 * 1024),
];

/// Parses a duration such as `5s` or `1.5ms`. It saturates at 584 years.
pub fn duration(text: &str) -> Result<Duration, ValueError> {
    let nanos = quantity(text, "duration", "5s", &TIME_UNITS, "ns, us, ms, s, min, h")?;
    Ok(Duration::from_nanos(nanos.round() as u64))
}

/// Parses a size such as `1KiB` into bytes.
pub fn bytes(text: &str) -> Result<u64, ValueError> {
    let bytes = quantity(text, "size", "1KiB", &SIZE_UNITS, "B, KiB, MiB, GiB")?;
    if bytes.fract() != 0.0 {
        return Err(ValueError::new("not a whole number of bytes", "write a whole number, such as `512B`"));
    }
    Ok(bytes as u64)
}

/// Parses a number with a unit and converts it to the smallest unit.
fn quantity(
    text: &str,
    what: &str,
    example: &str,
    units: &[(&str, &[&str], u64)],
    known: &str,
) -> Result<f64, ValueError> {
    let end = text.find(|c: char| !(c.is_ascii_digit() || c == '.')).unwrap_or(text.len());
    let (digits, unit) = text.split_at(end);
    if digits.is_empty() && unit.trim_start().starts_with('-') {
        return Err(ValueError::new(format!("a {what} cannot be negative"), format!("write `\"{example}\"`")));
    }
    let Ok(number) = digits.parse::<f64>() else {
        return Err(ValueError::new(
            format!("a {what} is a number and a unit ({known})"),
            format!("write it like `\"{example}\"`"),
        ));
    };
    if let Some((_, _, factor)) = units.iter().find(|(name, _, _)| *name == unit) {
        return Ok(number * *factor as f64);
    }
    let spelled = unit.trim().to_lowercase();
    let is_zero_size = what == "size" && number == 0.0;
    if spelled.is_empty() && is_zero_size {
        return Err(ValueError::new(
            "a size must be above 0 and have a unit",
            format!("write it like `\"{example}\"`"),
        ));
    }
    if spelled.is_empty() {
        let (small, large) = if what == "duration" { ("ms", "s") } else { ("B", "KiB") };
        return Err(ValueError::new(
            "the unit is missing",
            format!("write `\"{digits}{large}\"` or `\"{digits}{small}\"`"),
        ));
    }
    let meant = units.iter().find(|(name, others, _)| spelled == name.to_lowercase() || others.contains(&&*spelled));
    match meant {
        Some((name, _, _)) => Err(ValueError::new(
            format!("unsupported spelling of a {what} unit (units: {known})"),
            format!("write `\"{digits}{name}\"`"),
        )),
        None => Err(ValueError::new(
            format!("unknown unit `{}` (units: {known})", unit.trim()),
            format!("write it like `\"{example}\"`"),
        )),
    }
}
