//! Values as hashes of their words. A hash links a request to an id that appears elsewhere, without storing the text.
//!
//! The hash is not cryptographic, so a short value can be guessed from it. The decoders therefore do not hash logins,
//! SQL that sets a password, the arguments of `AUTH`, `HELLO`, `ACL` and `CONFIG`, or any HTTP header except an
//! idempotency key. In an unknown protocol, every word is hashed.

/// The most words that are kept for one request.
const WORDS_MAX: usize = 64;
/// Only this many bytes of a word are hashed.
const WORD_BYTES_MAX: usize = 256;
const JOINERS: [char; 4] = ['-', '_', '.', '@'];

/// The hash of one word of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Word(pub u64);

impl Word {
    /// Hashes a word. The hash is the same in every process.
    pub fn of(word: &str) -> Self {
        Self(xxhash_rust::xxh3::xxh3_64(word.as_bytes()))
    }
}

/// Splits text into words: runs of letters, digits and `-_.@`, trimmed of `-_.@` at both ends. "order-3" is one word.
pub fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|character: char| !character.is_alphanumeric() && !JOINERS.contains(&character))
        .map(|word| word.trim_matches(JOINERS))
        .filter(|word| !word.is_empty())
}

/// Collects the distinct words of one request. A value may arrive in pieces.
#[derive(Clone, Default)]
pub(crate) struct Values {
    words: Vec<Word>,
    /// How many of `words` were already reported.
    reported: usize,
    /// The word that the next piece may continue.
    unfinished: Vec<u8>,
}

impl Values {
    /// Adds a whole value.
    pub fn add(&mut self, value: &[u8]) {
        self.add_piece(value);
        self.end_value();
    }

    /// Adds a value of unknown type, as a UUID if it has 16 bytes, and as text if it is text.
    pub fn add_binary(&mut self, value: &[u8]) {
        if let Ok(bytes) = <[u8; 16]>::try_from(value) {
            let hex = format!("{:032x}", u128::from_be_bytes(bytes));
            self.insert(Word::of(&[&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")));
        }
        if !value.contains(&0) && str::from_utf8(value).is_ok() {
            self.add(value);
        }
    }

    pub fn add_piece(&mut self, piece: &[u8]) {
        for &byte in piece {
            if self.words.len() == WORDS_MAX {
                return;
            }
            let may_be_in_word = !byte.is_ascii() || byte.is_ascii_alphanumeric() || JOINERS.contains(&byte.into());
            if !may_be_in_word {
                self.end_value();
            } else if self.unfinished.len() < WORD_BYTES_MAX {
                self.unfinished.push(byte);
            }
        }
    }

    pub fn end_value(&mut self) {
        let text = std::mem::take(&mut self.unfinished);
        for word in words(&String::from_utf8_lossy(&text)) {
            self.insert(Word::of(word));
        }
    }

    fn insert(&mut self, word: Word) {
        if self.words.len() < WORDS_MAX && !self.words.contains(&word) {
            self.words.push(word);
        }
    }

    /// Returns the words that were added since the last call.
    pub fn take_new(&mut self) -> Vec<Word> {
        let new = self.words[self.reported..].to_vec();
        self.reported = self.words.len();
        new
    }
}
