//! Generates output folder names: a timestamp, and a suffix that distinguishes invocations in the same second.

use std::time::{SystemTime, UNIX_EPOCH};

use chrono::{DateTime, NaiveDateTime};

const TIME_FORMAT: &str = "%Y%m%d-%H%M%S-";

/// Returns a new id such as `20260419-142501-1f3c`. It uses UTC, because local time needs the system's time zone files.
pub(crate) fn generate() -> String {
    #[expect(clippy::disallowed_methods, reason = "names a folder; no simulation sees it")]
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let suffix = since_epoch.subsec_micros() ^ std::process::id();
    format_id(since_epoch.as_secs(), suffix)
}

/// Parses the timestamp of an id from [`generate`], in seconds since the Unix epoch.
pub(crate) fn parse_timestamp(name: &str) -> Option<u64> {
    let (time, suffix) = NaiveDateTime::parse_and_remainder(name, TIME_FORMAT).ok()?;
    u64::try_from(time.and_utc().timestamp()).ok().filter(|_| name.len() == 20 && suffix.len() == 4)
}

fn format_id(seconds: u64, suffix: u32) -> String {
    let time = DateTime::from_timestamp(seconds.cast_signed(), 0).unwrap_or_default();
    format!("{}{:04x}", time.format(TIME_FORMAT), suffix & 0xffff)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamp_round_trips_through_an_id() {
        for seconds in [0, 951_827_696, 951_868_799, 951_868_800, 1_582_934_400, 1_798_761_599] {
            assert_eq!(parse_timestamp(&format_id(seconds, 7)), Some(seconds));
        }
        for other in ["", "latest", "20261331-235959-0007", "2026123x-235959-0007", "found"] {
            assert_eq!(parse_timestamp(other), None, "{other}");
        }
    }

    #[test]
    fn a_run_is_named_by_its_time() {
        assert_eq!(format_id(0, 0), "19700101-000000-0000");
        assert_eq!(format_id(951_827_696, 0x1_2345), "20000229-123456-2345");
        assert_eq!(format_id(1_798_761_599, 7), "20261231-235959-0007");
    }
}
