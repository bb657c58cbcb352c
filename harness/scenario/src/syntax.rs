//! Parsers for values that are written as strings: durations, sizes, ranges and limits.
//!
//! Each parser returns the value, or an error with a suggested fix.

use std::time::Duration;

pub(crate) use warren_protocol::quantity::ValueError;
use warren_protocol::quantity::{self, bytes};

use super::{Comparison, Limit, Metric, Spread};

/// Parses a duration such as `5s` or `1.5ms`. The maximum is one year.
pub fn duration(text: &str) -> Result<Duration, ValueError> {
    let duration = quantity::duration(text)?;
    if duration > Duration::from_hours(365 * 24) {
        return Err(ValueError::new("more than a year", "write a shorter duration"));
    }
    Ok(duration)
}

/// Parses a wall-clock time budget such as `90s`, `10m` or `1h`. Unlike [`duration`], it accepts `m` for minutes.
pub fn budget(text: &str) -> Result<Duration, ValueError> {
    let minutes = text.strip_suffix('m').filter(|number| number.parse::<f64>().is_ok());
    duration(&minutes.map_or(text.to_owned(), |minutes| format!("{minutes}min")))
}

/// Parses a duration or a range, such as `5s` or `1ms..15ms`.
pub(super) fn duration_range(text: &str) -> Result<Spread<Duration>, ValueError> {
    range(text, duration)
}

/// Parses a size or a range, such as `1KiB` or `64B..4KiB`, into bytes.
pub(super) fn size_range(text: &str) -> Result<Spread<u64>, ValueError> {
    range(text, bytes)
}

/// Parses a size such as `1KiB` into bytes.
pub fn parse_size(text: &str) -> Result<u64, ValueError> {
    bytes(text)
}

/// Parses a limit for `metric`, such as `< 400ms`, or `> 100` for a throughput.
pub fn limit(metric: Metric, text: &str) -> Result<(Comparison, Limit), ValueError> {
    let operators = [
        ("<=", Comparison::LessOrEqual),
        (">=", Comparison::GreaterOrEqual),
        ("<", Comparison::Less),
        (">", Comparison::Greater),
    ];
    let example = metric.example();
    let found = operators.iter().find_map(|(sign, comparison)| Some((text.trim().strip_prefix(sign)?, *comparison)));
    let Some((value, comparison)) = found else {
        return Err(ValueError::new("a limit begins with <, <=, > or >=", format!("write `\"{example}\"`")));
    };
    let value = value.trim();
    let error = |what: &str| ValueError::new(what, format!("write `\"{example}\"`"));
    let limit = match metric {
        Metric::ThroughputMin => match value.parse::<f64>() {
            Ok(number) if number.is_finite() && number >= 0.0 => Limit::PerSecond(number),
            _ => return Err(error("expected messages per second, a plain number")),
        },
        Metric::DiskMax | Metric::MemoryMax => Limit::Bytes(bytes(value)?),
        Metric::QueueDepthMax => {
            let number = value.strip_suffix("messages").unwrap_or(value).trim_end();
            Limit::Messages(number.parse().map_err(|_| error("expected a number of messages"))?)
        }
        _ => Limit::Time(duration(value)?),
    };
    Ok((comparison, limit))
}

fn range<T: Copy + PartialOrd>(
    text: &str,
    parse: impl Fn(&str) -> Result<T, ValueError>,
) -> Result<Spread<T>, ValueError> {
    let Some((min, max)) = text.split_once("..") else {
        return parse(text).map(Spread::exactly);
    };
    // Accept `..=` as a synonym of `..`.
    let spread = Spread { min: parse(min.trim())?, max: parse(max.trim_start_matches('=').trim())? };
    if spread.min > spread.max {
        let help = format!("write `\"{}..{}\"`", max.trim(), min.trim());
        return Err(ValueError::new("the range ends before it begins", help));
    }
    Ok(spread)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_a_number_and_a_unit() {
        assert_eq!(duration("5s"), Ok(Duration::from_secs(5)));
        assert_eq!(duration("1.5ms"), Ok(Duration::from_micros(1500)));
        assert_eq!(duration("2min"), Ok(Duration::from_secs(120)));
        assert_eq!(duration("0s"), Ok(Duration::ZERO));
    }

    #[test]
    fn a_budget_accepts_m_for_minutes() {
        assert_eq!(budget("10m"), Ok(Duration::from_secs(600)));
        assert_eq!(budget("10min"), Ok(Duration::from_secs(600)));
        assert_eq!(budget("90s"), Ok(Duration::from_secs(90)));
        assert!(budget("10").is_err() && budget("m").is_err());
    }

    #[test]
    fn an_invalid_duration_gets_a_suggestion() {
        for (text, help) in [
            ("5 sec", "write `\"5s\"`"),
            ("5 s", "write `\"5s\"`"),
            ("5", "write `\"5s\"` or `\"5ms\"`"),
            ("5S", "write `\"5s\"`"),
            ("3 minutes", "write `\"3min\"`"),
            ("10m", "write `\"10min\"`"),
            ("-5s", "write `\"5s\"`"),
            ("soon", "write it like `\"5s\"`"),
        ] {
            assert_eq!(duration(text).map_err(|error| error.help), Err(help.to_owned()), "{text}");
        }
    }

    #[test]
    fn ranges_have_two_ends_in_order() {
        let spread = Spread { min: Duration::from_millis(1), max: Duration::from_millis(15) };
        assert_eq!(duration_range("1ms..15ms"), Ok(spread));
        assert_eq!(duration_range("1ms ..= 15ms"), Ok(spread));
        assert_eq!(duration_range("2s..1s").map_err(|error| error.help), Err("write `\"1s..2s\"`".to_owned()));
    }

    #[test]
    fn sizes_are_whole_bytes() {
        assert_eq!(size_range("1KiB"), Ok(Spread::exactly(1024)));
        assert_eq!(size_range("0.5KiB"), Ok(Spread::exactly(512)));
        assert_eq!(size_range("1kb").map_err(|error| error.help), Err("write `\"1KiB\"`".to_owned()));
        assert_eq!(size_range("100").map_err(|error| error.help), Err("write `\"100KiB\"` or `\"100B\"`".to_owned()));
    }

    #[test]
    fn a_limit_compares_with_the_unit_of_its_metric() {
        let confirm = Metric::from_name("confirm.p99").unwrap();
        assert_eq!(limit(confirm, "< 400ms"), Ok((Comparison::Less, Limit::Time(Duration::from_millis(400)))));
        assert_eq!(limit(Metric::ThroughputMin, ">= 100"), Ok((Comparison::GreaterOrEqual, Limit::PerSecond(100.0))));
        assert_eq!(limit(Metric::DiskMax, "< 2MiB"), Ok((Comparison::Less, Limit::Bytes(2 << 20))));
        assert_eq!(limit(Metric::DiskMax, "< 1.5GiB"), Ok((Comparison::Less, Limit::Bytes(3 << 29))));
        for text in ["< 5000", "< 5000 messages", "<5000messages"] {
            assert_eq!(limit(Metric::QueueDepthMax, text), Ok((Comparison::Less, Limit::Messages(5000))), "{text}");
        }
        for (metric, text) in [(Metric::DiskMax, "< 5"), (Metric::DiskMax, "< 5s"), (Metric::QueueDepthMax, "< 5MiB")] {
            assert!(limit(metric, text).is_err(), "{text}");
        }
        assert!(limit(confirm, "400ms").is_err());
        assert!(limit(Metric::ThroughputMin, "> 100ms").is_err());
    }
}
