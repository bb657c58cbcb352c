//! Hides the time of day in a value. Every fault delays work, and two references may agree on a time by chance.
//!
//! The date stays, so a subscription that was extended twice is still a difference. A run begins at midnight.

use std::{fmt::Write, ops::Range};

/// The Unix times from a year before the start of the virtual clock to ten years after it.
const PLAUSIBLE_SECONDS: Range<u64> = 1_735_689_600..2_082_758_400;
const SECONDS_DIGITS: usize = 10;
const DAY_SECONDS: u64 = 86_400;
/// The date of a run in a compact time, such as `20260101T000003`.
const COMPACT_DATE: &str = "20260101";

pub(crate) fn without_times(text: &str) -> String {
    let mut result = String::new();
    let mut rest = text;
    while let Some(start) = rest.find(|c: char| c.is_ascii_digit()) {
        let (before, from_digit) = rest.split_at(start);
        let (digits, after) = from_digit.split_at(count_digits(from_digit));
        result += before;

        if let Some(after_clock) = skip_clock(from_digit) {
            result += "hh:mm";
            rest = after_clock;
        } else if !before.ends_with(char::is_alphabetic)
            && !after.starts_with(char::is_alphabetic)
            && let Some(day) = day_of_unix_time(digits)
        {
            _ = write!(result, "day {day}");
            rest = skip_fraction(after);
        } else if let Some(after_time) = skip_compact_time(from_digit) {
            result += COMPACT_DATE;
            rest = after_time;
        } else {
            result += digits;
            rest = after;
        }
    }
    result + rest
}

/// Skips `12:34`, `12:34:56` or `12:34:56.789`.
fn skip_clock(text: &str) -> Option<&str> {
    let after_hours = text.get(count_digits(text)..).filter(|_| count_digits(text) <= 2)?;
    let after_minutes = skip_clock_field(after_hours)?;
    Some(skip_clock_field(after_minutes).map_or(after_minutes, skip_fraction))
}

fn skip_clock_field(text: &str) -> Option<&str> {
    let field = text.strip_prefix(':')?;
    (count_digits(field) == 2).then(|| &field[2..])
}

fn skip_compact_time(text: &str) -> Option<&str> {
    let time = text.strip_prefix(COMPACT_DATE)?.trim_start_matches(['T', '-', '_']);
    (count_digits(time) >= 6).then(|| skip_fraction(&time[count_digits(time)..]))
}

fn skip_fraction(text: &str) -> &str {
    match text.strip_prefix('.') {
        Some(fraction) if count_digits(fraction) > 0 => &fraction[count_digits(fraction)..],
        _ => text,
    }
}

/// The unit is a second, a millisecond, a microsecond or a nanosecond.
fn day_of_unix_time(digits: &str) -> Option<u64> {
    if ![10, 13, 16, 19].contains(&digits.len()) {
        return None;
    }
    let seconds = digits[..SECONDS_DIGITS].parse().ok()?;
    PLAUSIBLE_SECONDS.contains(&seconds).then_some(seconds / DAY_SECONDS)
}

fn count_digits(text: &str) -> usize {
    text.bytes().take_while(u8::is_ascii_digit).count()
}
