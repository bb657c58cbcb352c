//! Searches a text for many secrets at once.
//!
//! A project's files can have thousands of tokens, and each run searches megabytes for them. Reports also cut long
//! texts off, so the search must find the beginning of a secret too. A sorted list answers both questions.

use std::{ops::Range, sync::Arc};

use super::encodings;

/// No form is shorter, so these first bytes decide whether the list is searched at a position.
pub(super) const FORM_BYTES_MIN: usize = 4;
/// A private key is shorter. The search of a text that repeats a secret's beginning grows with the square of this.
const SECRET_BYTES_MAX: usize = 16 << 10;
/// 32 KiB of flags reject nearly all positions for the usual few hundred forms.
const START_BITS: u32 = 15;

/// Why a value counts as a secret. That decides whether something can show that it is none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    /// Its name or its place marks it, as in `API_TOKEN=…` or in the login of a URL.
    Named,
    /// A token in a variable.
    Variable,
    /// A token in a file of settings or of code.
    File,
    /// A token in a file of records. It can be the id of an input.
    Record,
    /// The whole value of a setting that can also be a name. See [`crate::text::tokens::is_phrase`].
    Phrase,
}

/// One way to write a secret.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Form {
    pub bytes: Box<[u8]>,
    pub origin: Origin,
    pub secret: Arc<str>,
    pub is_encoded: bool,
}

/// The secrets from which an [`Index`] is built.
#[derive(Default)]
pub(super) struct Builder {
    secrets: Vec<(String, Origin)>,
}

pub(super) struct Index {
    /// Sorted.
    forms: Vec<Form>,
    /// By [`start_of`]: whether a form may begin with those bytes.
    starts: Vec<bool>,
    longest: usize,
}

impl Builder {
    pub fn add(&mut self, secret: &str, origin: Origin) {
        self.secrets.push((secret[..secret.floor_char_boundary(SECRET_BYTES_MAX)].to_owned(), origin));
    }

    pub fn len(&self) -> usize {
        self.secrets.len()
    }

    pub fn build(mut self) -> Index {
        self.secrets.sort();
        self.secrets.dedup();

        let mut forms = Vec::new();
        for (secret, origin) in self.secrets {
            let secret = Arc::<str>::from(secret);
            for (texts, is_encoded) in [(encodings::escaped(&secret), false), (encodings::encoded(&secret), true)] {
                for text in texts.into_iter().filter(|text| text.len() >= FORM_BYTES_MIN) {
                    forms.push(Form {
                        bytes: text.into_bytes().into(),
                        origin,
                        secret: Arc::clone(&secret),
                        is_encoded,
                    });
                }
            }
        }
        forms.sort();
        forms.dedup();

        let mut starts = vec![false; 1 << START_BITS];
        for form in &forms {
            starts[start_of(&form.bytes)] = true;
        }
        let longest = forms.iter().map(|form| form.bytes.len()).max().unwrap_or(0);
        Index { forms, starts, longest }
    }
}

impl Index {
    pub fn values(&self, origin: Origin) -> impl Iterator<Item = &str> {
        let plain =
            self.forms.iter().filter(move |form| form.origin == origin && *form.bytes == *form.secret.as_bytes());
        plain.map(|form| &*form.secret)
    }

    /// Returns each occurrence of each form.
    pub fn occurrences(&self, text: &[u8]) -> Vec<(Range<usize>, &Form)> {
        let mut found = Vec::new();
        if self.forms.is_empty() {
            return found;
        }

        for start in 0..text.len().saturating_sub(FORM_BYTES_MIN - 1) {
            if self.starts[start_of(&text[start..])] {
                let forms = self.prefixes_of(&text[start..]);
                found.extend(forms.into_iter().map(|form| (start..start + form.bytes.len(), form)));
            }
        }
        found
    }

    /// Returns the longest end of `text` that is the beginning of a form, as its position. `counts` gets the length of
    /// that end.
    pub fn unfinished(&self, text: &[u8], counts: impl Fn(usize, &Form) -> bool) -> Option<usize> {
        (text.len().saturating_sub(self.longest)..text.len()).find(|start| {
            let end = &text[*start..];
            if end.len() >= FORM_BYTES_MIN && !self.starts[start_of(end)] {
                return false;
            }

            let following = &self.forms[self.forms.partition_point(|form| *form.bytes <= *end)..];
            following.iter().take_while(|form| form.bytes.starts_with(end)).any(|form| counts(end.len(), form))
        })
    }

    /// Returns the forms with which `text` begins.
    fn prefixes_of(&self, mut text: &[u8]) -> Vec<&Form> {
        let mut found = Vec::new();
        let mut candidates = &self.forms[..];
        while text.len() >= FORM_BYTES_MIN {
            // A prefix sorts before the text. Each further one is also a prefix of the last form before the text.
            candidates = &candidates[..candidates.partition_point(|form| *form.bytes <= *text)];
            let Some((last, earlier)) = candidates.split_last() else { break };

            let common = last.bytes.iter().zip(text).take_while(|(one, other)| one == other).count();
            if common == last.bytes.len() {
                found.push(last);
            }
            candidates = earlier;
            text = &text[..common];
        }
        found
    }
}

/// Hashes the first [`FORM_BYTES_MIN`] bytes, by multiplication with the golden ratio.
fn start_of(bytes: &[u8]) -> usize {
    let start = u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]);
    (start.wrapping_mul(0x9e37_79b9) >> (u32::BITS - START_BITS)) as usize
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn the_search_agrees_with_one_for_each_form() {
        let mut random = rand_pcg::Pcg64::seed_from_u64(1);
        for _ in 0..200 {
            // With two letters, the secrets overlap and begin alike.
            let mut text =
                |length: usize| -> String { (0..length).map(|_| ['a', 'b'][random.random_range(0..2)]).collect() };
            let mut builder = Builder::default();
            for length in [4, 5, 5, 6, 7, 7] {
                builder.add(&text(length), Origin::Named);
            }
            let index = builder.build();
            let text = text(60);

            let mut expected = Vec::new();
            for start in 0..text.len() {
                let forms = index.forms.iter().rev().filter(|form| text.as_bytes()[start..].starts_with(&form.bytes));
                expected.extend(forms.map(|form| start..start + form.bytes.len()));
            }
            let found = Vec::from_iter(index.occurrences(text.as_bytes()).into_iter().map(|(place, _)| place));
            assert_eq!(found, expected, "{text}");
        }
    }
}
