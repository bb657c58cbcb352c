//! Formatting of counts, times and lists in reports.

pub(crate) use ferret_record::{grouped as count, size, took as duration};

/// `1 fault`, `3 faults`, `no faults`. The plural is the singular with an `s`.
pub(crate) fn plural(n: usize, singular: &str) -> String {
    match n {
        0 => format!("no {singular}s"),
        n => ferret_record::counted(n as u64, singular),
    }
}

/// A point in virtual time, to the millisecond: `14.203 s`.
pub(crate) fn instant(ns: u64) -> String {
    format!("{:.3} s", ns as f64 / 1e9)
}

/// A point in virtual time for labels, to a hundredth: `14.2 s`, `5 s`.
pub(crate) fn instant_short(ns: u64) -> String {
    let text = format!("{:.2}", ns as f64 / 1e9);
    format!("{} s", text.trim_end_matches('0').trim_end_matches('.'))
}

/// Formats seconds. A negative or non-finite value becomes `unknown`.
pub(crate) fn seconds(s: f64) -> String {
    match s {
        s if !s.is_finite() || s < 0.0 => "unknown".to_owned(),
        s if s < 100.0 => format!("{s:.2} s"),
        s => format!("{} s", count(s.round() as u64)),
    }
}

/// The ratio of simulated time to wall time; `None` unless it is finite and positive.
pub(crate) fn speed(virtual_seconds: f64, wall_seconds: f64) -> Option<String> {
    let ratio = virtual_seconds / wall_seconds;
    (ratio.is_finite() && ratio > 0.0)
        .then(|| if ratio < 10.0 { format!("{ratio:.1}×") } else { format!("{ratio:.0}×") })
}

/// `a`, `a and b`, `a, b and c`.
pub(crate) fn list<S: AsRef<str>>(items: &[S]) -> String {
    match items {
        [] => String::new(),
        [only] => only.as_ref().to_owned(),
        [head @ .., last] => {
            let head: Vec<&str> = head.iter().map(AsRef::as_ref).collect();
            format!("{} and {}", head.join(", "), last.as_ref())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_seconds_are_unknown() {
        assert_eq!(seconds(f64::NAN), "unknown");
        assert_eq!(speed(60.0, 0.0), None);
        assert_eq!(speed(60.0, 2.0).as_deref(), Some("30×"));
    }

    #[test]
    fn lists_read_as_sentences() {
        assert_eq!(list(&["a", "b", "c"]), "a, b and c");
        assert_eq!(list(&["a"]), "a");
    }
}
