//! Formatting of counts, sizes and durations for display.

/// Formats a number with thousands separators: `1,234,567`.
pub fn count(n: u64) -> String {
    let digits = n.to_string();
    let mut out = String::with_capacity(digits.len() + digits.len() / 3);
    for (i, digit) in digits.chars().enumerate() {
        if i > 0 && (digits.len() - i).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

/// Formats a count with its noun, whose plural ends in `s`: `1 run`, `1,200 runs`.
pub fn counted(n: u64, noun: &str) -> String {
    format!("{} {noun}{}", count(n), plural_ending(n))
}

/// Returns the ending of a regular noun after this count.
pub fn plural_ending(n: u64) -> &'static str {
    if n == 1 { "" } else { "s" }
}

/// Bytes with three significant digits: `512 B`, `12.3 KiB`, `4.00 MiB`.
pub fn size(bytes: u64) -> String {
    let value = bytes as f64;
    match bytes {
        0..1_024 => format!("{bytes} B"),
        1_024..1_048_064 => format!("{} KiB", three_digits(value / 1024.0)),
        _ => format!("{} MiB", three_digits(value / 1_048_576.0)),
    }
}

/// Formats a duration with three significant digits: `312 ms`, `6.21 s`, `85.0 µs`.
pub fn duration(ns: u64) -> String {
    let value = ns as f64;
    match ns {
        0 => "0 ms".to_owned(),
        1..1_000 => format!("{ns} ns"),
        1_000..999_500 => format!("{} µs", three_digits(value / 1e3)),
        999_500..999_500_000 => format!("{} ms", three_digits(value / 1e6)),
        _ => format!("{} s", three_digits(value / 1e9)),
    }
}

fn three_digits(value: f64) -> String {
    match value {
        v if v < 9.995 => format!("{v:.2}"),
        v if v < 99.95 => format!("{v:.1}"),
        v if v < 999.5 => format!("{v:.0}"),
        v => count(v.round() as u64),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thousands_are_grouped() {
        assert_eq!([0, 999, 1_000, 1_234_567].map(count), ["0", "999", "1,000", "1,234,567"]);
    }

    #[test]
    fn durations_have_three_digits_and_switch_units_at_the_boundary() {
        let cases = [0, 17, 1_000, 85_000, 999_499, 999_500, 312_000_000, 999_499_999, 999_500_000, 6_214_000_000];
        assert_eq!(
            cases.map(duration),
            ["0 ms", "17 ns", "1.00 µs", "85.0 µs", "999 µs", "1.00 ms", "312 ms", "999 ms", "1.00 s", "6.21 s"]
        );
    }
}
