//! Reads a token as a point in time. Only an experiment decides whether the token follows the clock.

use chrono::NaiveDate;

const DAY_SECONDS: f64 = 86_400.0;
/// The units of a time that is a number: from days, as in SQLite's `julianday`, to nanoseconds.
const UNITS_PER_SECOND: [f64; 7] = [1.0 / DAY_SECONDS, 1.0 / 60.0, 1.0, 1e3, 1e6, 1e7, 1e9];
/// Every usual epoch is longer ago than this. A smaller number can move like the clock by chance.
const EPOCH_AGE_SECONDS_MIN: f64 = 1e8;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Reading {
    /// `2026-01-01T00:00:03.5` or `20260101_000003`.
    DateAndTime,
    /// `00:00:03`, without a date that Ferret can read.
    TimeOfDay,
    Number {
        units_per_second: f64,
    },
}

impl Reading {
    /// Returns the reading by which `after` is about `shift_seconds` later than `before`, and its error in seconds.
    pub fn that_follows(before: &str, after: &str, shift_seconds: f64) -> Option<(Self, f64)> {
        let numbers = UNITS_PER_SECOND.map(|units_per_second| Self::Number { units_per_second });
        [Self::DateAndTime, Self::TimeOfDay].into_iter().chain(numbers).find_map(|reading| {
            let deviation = (reading.distance(reading.seconds(before)?, reading.seconds(after)?) - shift_seconds).abs();
            // The two runs also differ in their timing, and a value may be rounded to minutes.
            (deviation < shift_seconds / 4.0).then_some((reading, deviation))
        })
    }

    pub fn seconds(self, token: &str) -> Option<f64> {
        let mut cursor = Cursor(token);
        let seconds = match self {
            Self::DateAndTime => cursor.date_and_time()?,
            Self::TimeOfDay => cursor.time_of_day(":")?,
            Self::Number { units_per_second } => {
                let seconds = token.parse::<f64>().ok()? / units_per_second;
                return (seconds.is_finite() && seconds >= EPOCH_AGE_SECONDS_MIN).then_some(seconds);
            }
        };
        cursor.0.is_empty().then_some(seconds)
    }

    /// Returns how much later `to` is. A time of day can pass midnight.
    pub fn distance(self, from: f64, to: f64) -> f64 {
        if self == Self::TimeOfDay {
            (to - from + DAY_SECONDS / 2.0).rem_euclid(DAY_SECONDS) - DAY_SECONDS / 2.0
        } else {
            to - from
        }
    }
}

/// Returns the length in bytes of the time with which `text` begins.
pub(crate) fn length(text: &str) -> Option<usize> {
    let mut cursor = Cursor(text);
    if cursor.date_and_time().is_none() {
        cursor = Cursor(text);
        cursor.time_of_day(":")?;
    }
    (!cursor.0.starts_with(|c: char| c.is_ascii_digit())).then_some(text.len() - cursor.0.len())
}

struct Cursor<'a>(&'a str);

impl Cursor<'_> {
    fn date_and_time(&mut self) -> Option<f64> {
        let year = self.number(4)?;
        self.skip_one_of("-/");
        let month = self.number(2)?;
        self.skip_one_of("-/");
        let day = self.number(2)?;
        let midnight = NaiveDate::from_ymd_opt(year.cast_signed(), month, day)?.and_hms_opt(0, 0, 0)?;

        self.skip_one_of("T _-");
        let separator = self.0.get(2..3).filter(|next| ":-._".contains(*next)).unwrap_or("");
        let time = self.time_of_day(separator)?;
        if separator.is_empty() {
            // A compact time can end with its milliseconds.
            self.0 = self.0.trim_start_matches(|c: char| c.is_ascii_digit());
        }
        Some(midnight.and_utc().timestamp() as f64 + time)
    }

    fn time_of_day(&mut self, separator: &str) -> Option<f64> {
        let hours = self.number(2).or_else(|| self.number(1))?;
        self.0 = self.0.strip_prefix(separator)?;
        let minutes = self.number(2)?;
        let whole_minutes = f64::from(hours * 3600 + minutes * 60);

        let mut rest = Cursor(self.0.strip_prefix(separator).unwrap_or_default());
        let Some(seconds) = rest.number(2) else { return Some(whole_minutes) };
        self.0 = rest.0;
        Some(whole_minutes + f64::from(seconds) + self.fraction())
    }

    /// Python's logging has a comma before its milliseconds.
    fn fraction(&mut self) -> f64 {
        let Some(rest) = self.0.strip_prefix(['.', ',']) else { return 0.0 };
        let (digits, after) = rest.split_at(rest.bytes().take_while(u8::is_ascii_digit).count());
        let is_next_field = self.0.starts_with(',') && (digits.len() != 3 || !after.starts_with([' ', ':', ']']));
        if digits.is_empty() || is_next_field {
            return 0.0;
        }

        self.0 = after;
        format!("0.{digits}").parse().unwrap_or(0.0)
    }

    fn number(&mut self, digits: usize) -> Option<u32> {
        let text = self.0.get(..digits).filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()))?;
        self.0 = &self.0[digits..];
        text.parse().ok()
    }

    fn skip_one_of(&mut self, characters: &str) {
        self.0 = self.0.strip_prefix(|c| characters.contains(c)).unwrap_or(self.0);
    }
}
