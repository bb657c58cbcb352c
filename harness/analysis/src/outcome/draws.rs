//! The range of a random number, as far as the references show it.

use std::collections::BTreeSet;

/// The chance that a further draw from a uniform distribution counts as an outlier.
const CHANCE_MAX: f64 = 1e-3;
/// Many draws show the bounds of a uniform distribution closely, but not those of a skewed one.
const MARGIN_MIN: f64 = 2.0;

/// Fewer values show no range. They are also those of a process id, of which each reference has one.
const DRAWS_MIN: usize = 4;

/// A token has no sign, so these are magnitudes.
#[derive(Default)]
pub(crate) struct Draws {
    /// Many rows can have the result of one draw, so equal values count once.
    distinct: BTreeSet<String>,
    bounds: Option<(f64, f64)>,
    /// Whether a token is not a number, as in a random text that has only digits by chance.
    has_text: bool,
}

impl Draws {
    pub fn add(&mut self, token: &str) {
        let Some(value) = number(token) else {
            self.has_text = true;
            return;
        };

        self.distinct.insert(token.to_owned());
        let (least, greatest) = self.bounds.unwrap_or((value, value));
        self.bounds = Some((least.min(value), greatest.max(value)));
    }

    pub fn is_outlier(&self, token: &str) -> bool {
        let Some((value, (least, greatest))) = number(token).zip(self.bounds) else { return false };
        if self.has_text || self.distinct.len() < DRAWS_MIN {
            return false;
        }

        // After n uniform draws, the next is more than m times their range outside it with the chance
        // 2 / (n + 1) / (1 + m)^(n - 1).
        let count = self.distinct.len() as f64;
        let margin = (2.0 / (count + 1.0) / CHANCE_MAX).powf(1.0 / (count - 1.0)) - 1.0;
        let distance = (least - value).max(value - greatest);
        distance > margin.max(MARGIN_MIN) * (greatest - least)
    }
}

/// `parse` alone would also take `1e5` and `inf`.
fn number(token: &str) -> Option<f64> {
    token.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.').then(|| token.parse().ok())?
}
