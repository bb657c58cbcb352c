//! Finds the tokens among the words, numbers and names that a process got from its environment or its files.
//!
//! The name of a setting plays no part. People write names as words with a separator between them, and perhaps a
//! number at the end: `orders.v2`, `getUser` or `customer17`. A generator does not, so each departure from that form
//! counts as an *irregularity*. `x7Kq92pLm4` has seven, and `customer17` has one.
//!
//! A *run* is a sequence of letters and digits. A token has one irregular run, or many short ones as in
//! `ab12-cd34-ef56-gh78`.

use std::{
    cmp::Reverse,
    ops::{Range, RangeInclusive},
};

use crate::text::secrets::HOLE;

/// Replaces a secret in any output.
pub const MASK: &str = "PASSWORD";

/// A shorter text equals a part of other text too often.
const TOKEN_BYTES_MIN: usize = 6;
/// Shorter runs such as `utf8mb4` and `i18n` are usual in names.
const RUN_BYTES_MIN: usize = 8;
const RUN_IRREGULARITIES_MIN: usize = 2;
/// `utf8mb4_0900_ai_ci` has three.
const IRREGULARITIES_MIN: usize = 4;
/// From this length, a setting such as `Summer2024` is more often a password than a name such as `psycopg2`.
const PASSWORD_BYTES_MIN: usize = 10;
/// A time in milliseconds has 13 digits.
const NUMBER_DIGITS_MAX: usize = 14;
/// `postgresql` has four in a row.
const CONSONANTS_MAX: usize = 4;
/// Shorter sequences of words, such as `read-committed`, are usual as the values of settings.
const PHRASE_BYTES_MIN: usize = 16;
/// Password managers generate up to 128 characters.
const PASSWORD_LENGTHS: RangeInclusive<usize> = RUN_BYTES_MIN..=128;
/// A random text of printable characters has one irregularity in two bytes.
const BYTES_PER_IRREGULARITY_MAX: usize = 4;

/// These end a value in the usual formats of settings.
const DELIMITERS: &str = "\"'`,;=&<>()[]{}|\\";
const URL_DELIMITERS: [char; 5] = ['/', '?', '#', '@', ':'];
/// Names lack these, and passwords have them.
const SYMBOLS: [char; 7] = ['!', '#', '$', '*', '?', '@', '^'];

/// The kind of a text, which decides how irregular a token must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    /// Variables and files of settings.
    Settings,
    /// Code, commands and data, which have many ids such as `order12345`.
    Other,
}

/// Returns the positions of the tokens, in order. Only a URL of HTTP has some in its host, as a webhook does.
pub fn find(text: &str, content: Content) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    for chunk in text.split(is_delimiter).filter(|chunk| chunk.len() >= TOKEN_BYTES_MIN) {
        for candidate in candidates(chunk) {
            let candidate = candidate.trim_matches(['-', '_', '.', ':']);
            if is_token(candidate, content) {
                let start = candidate.as_ptr().addr() - text.as_ptr().addr();
                found.push(start..start + candidate.len());
            }
        }
    }
    found
}

/// Returns the values that are generated passwords with punctuation, such as `k8v!2z(x^m4&p) r9`. [`find`] takes their
/// punctuation for the syntax around several values. The candidates are each line, its end after the first `=` or
/// `: `, and each quoted text.
pub fn passwords(text: &str) -> Vec<&str> {
    let mut candidates = Vec::new();
    for line in text.lines().map(str::trim) {
        candidates.push(line);
        for sign in ["=", ": "] {
            candidates.extend(line.split_once(sign).map(|(_, value)| value.trim()));
        }
        for quote in ['"', '\''] {
            candidates.extend(quoted(line, quote));
        }
    }

    candidates.retain(|candidate| is_password(candidate));
    candidates
}

/// Returns whether so much of `text` is punctuation and irregular that it is no sentence, statement or list.
pub fn is_password(text: &str) -> bool {
    let is_structured = text.contains("://") || ["{\"", "[\"", "[{", "-"].iter().any(|start| text.starts_with(start));
    if !PASSWORD_LENGTHS.contains(&text.len()) || is_structured || !text.contains(is_delimiter) {
        return false;
    }

    // In `key = "x7Kq92pLm4"`, one token has all irregularities, and the rest is syntax.
    let of_runs: usize = runs(text).map(irregularities).sum();
    let is_one_token = find(text, Content::Other).into_iter().any(|token| {
        let is_enclosed = text[token.end..].chars().all(|c| "\"'`,;)]}".contains(c));
        is_enclosed && runs(&text[token]).map(irregularities).sum::<usize>() == of_runs
    });
    if is_one_token {
        return false;
    }

    let punctuation = text.chars().filter(|c| c.is_ascii_punctuation() && !"-_./:,".contains(*c)).count();
    of_runs >= RUN_IRREGULARITIES_MIN && (of_runs + punctuation) * BYTES_PER_IRREGULARITY_MAX >= text.len()
}

/// Returns the texts between the pairs of `quote` that have no backslash before them.
fn quoted(line: &str, quote: char) -> Vec<&str> {
    let quotes = Vec::from_iter(line.match_indices(quote).map(|(at, _)| at).filter(|at| !line[..*at].ends_with('\\')));
    quotes.as_chunks().0.iter().map(|[opening, closing]| &line[opening + 1..*closing]).collect()
}

fn is_delimiter(c: char) -> bool {
    c.is_whitespace() || c.is_control() || c == HOLE || DELIMITERS.contains(c)
}

/// Returns the tokens and passwords of a line of settings, the longest first.
pub(crate) fn secrets_of_line(line: &str) -> Vec<&str> {
    let mut found = Vec::from_iter(find(line, Content::Settings).into_iter().map(|place| &line[place]));
    // An unquoted candidate would be a part of the syntax that an error has to show.
    found.extend(['"', '\''].into_iter().flat_map(|quote| quoted(line, quote)).filter(|text| is_password(text)));
    found.sort_by_key(|secret| Reverse(secret.len()));
    found
}

/// Returns the runs of `token` that are secret by themselves. A program may split `ID:KEY`, and use only the key.
pub fn parts(token: &str) -> impl Iterator<Item = &str> {
    runs(token).filter(move |run| run.len() < token.len() && is_irregular_run(run, Content::Other))
}

/// Returns whether a whole value can be a password as well as a name, as `blue-heron-at-dawn` and `hunter2` can.
pub fn is_phrase(value: &str) -> bool {
    if !value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) || value.starts_with('-') {
        return false;
    }

    let is_word_with_number =
        value.starts_with(char::is_alphabetic) && value.ends_with(char::is_numeric) && !value.contains(['-', '_']);
    let bytes_min = if is_word_with_number { TOKEN_BYTES_MIN } else { PHRASE_BYTES_MIN };
    value.len() >= bytes_min && value.contains(char::is_alphabetic)
}

pub fn is_token(text: &str, content: Content) -> bool {
    if text.len() < TOKEN_BYTES_MIN || is_date(text) || is_host_name(text) {
        return false;
    }
    if runs(text).any(|run| is_irregular_run(run, content)) {
        return true;
    }

    let of_runs: usize = runs(text).map(irregularities).sum();
    of_runs > 0 && of_runs + text.matches(SYMBOLS).count() >= IRREGULARITIES_MIN
}

/// Divides a URL or a path into its parts. Any other text stays whole, because Base64 has `/` too.
fn candidates(chunk: &str) -> Vec<&str> {
    let Some((scheme, rest)) = chunk.split_once("://") else {
        let is_path = chunk.starts_with(['/', '.', '~']);
        return if is_path { chunk.split(URL_DELIMITERS).collect() } else { vec![chunk] };
    };

    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let (login, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    let mut after_host = host.split(['?', '#']);
    let host = after_host.next().filter(|_| scheme.ends_with("http") || scheme.ends_with("https")).unwrap_or_default();
    login.split(':').chain(host.split(['.', ':'])).chain(after_host).chain(path.split(URL_DELIMITERS)).collect()
}

fn runs(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|run| !run.is_empty())
}

fn is_irregular_run(run: &str, content: Content) -> bool {
    if run.len() < RUN_BYTES_MIN {
        return false;
    }

    let has_letters_and_digits = run.contains(char::is_alphabetic) && run.contains(char::is_numeric);
    let may_be_password = content == Content::Settings && run.len() >= PASSWORD_BYTES_MIN && has_letters_and_digits;
    may_be_password || irregularities(run) >= RUN_IRREGULARITIES_MIN
}

fn irregularities(run: &str) -> usize {
    let is_digit = u8::is_ascii_digit;
    let groups: Vec<&[u8]> = run.as_bytes().chunk_by(|one, next| is_digit(one) == is_digit(next)).collect();

    let mut count = groups.len() - 1;
    for group in groups {
        if !is_digit(&group[0]) {
            count += irregularities_of_letters(group);
        } else if group.len() > NUMBER_DIGITS_MAX {
            count += RUN_IRREGULARITIES_MIN;
        }
    }
    count
}

fn irregularities_of_letters(letters: &[u8]) -> usize {
    let words = words(letters);
    let mut count = 0;
    for word in &words {
        let is_acronym = word.iter().all(u8::is_ascii_uppercase) || !word.iter().any(is_vowel);
        if is_unpronounceable(word) {
            count += RUN_IRREGULARITIES_MIN;
        } else if is_acronym && words.len() > 1 {
            count += 1;
        }
    }
    count
}

/// Divides `getHTTPResponse` into `get`, `HTTP` and `Response`.
fn words(letters: &[u8]) -> Vec<&[u8]> {
    let mut words = Vec::new();
    let mut start = 0;
    for index in 1..letters.len() {
        let follows_lowercase = letters[index - 1].is_ascii_lowercase();
        let precedes_lowercase = letters.get(index + 1).is_some_and(u8::is_ascii_lowercase);
        if letters[index].is_ascii_uppercase() && (follows_lowercase || precedes_lowercase) {
            words.push(&letters[start..index]);
            start = index;
        }
    }
    words.push(&letters[start..]);
    words
}

fn is_unpronounceable(word: &[u8]) -> bool {
    let word = word.to_ascii_lowercase();
    // An `h` or a `k` usually forms one sound with the consonant before it, as in `healthcheck`.
    let sounds = |consonants: &[u8]| consonants.iter().filter(|letter| !b"hk".contains(letter)).count();
    let rare_letters = word.iter().filter(|letter| b"jqxz".contains(letter)).count();
    word.split(is_vowel).any(|consonants| sounds(consonants) > CONSONANTS_MAX) || rare_letters > 2
}

fn is_vowel(letter: &u8) -> bool {
    b"aeiouy".contains(&letter.to_ascii_lowercase())
}

/// Recognizes `2026-01-01`, with or without a time.
fn is_date(text: &str) -> bool {
    let has_dashes = text.get(4..5) == Some("-") && text.get(7..8) == Some("-");
    has_dashes && text.chars().all(|c| c.is_ascii_digit() || "-:.+TZ".contains(c))
}

/// Recognizes `db.c9akciq32.example.com:5432`. An error must be able to name the server.
fn is_host_name(text: &str) -> bool {
    let host = text.split_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(text, |(host, _)| host);
    let is_in_name = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-.".contains(c);
    let Some((_, domain)) = host.rsplit_once('.') else { return false };

    let is_top_level_domain = (2..=8).contains(&domain.len()) && domain.bytes().all(|byte| byte.is_ascii_lowercase());
    host.chars().all(is_in_name) && host.matches('.').count() >= 2 && is_top_level_domain
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn found(text: &str, content: Content) -> Vec<&str> {
        find(text, content).into_iter().map(|range| &text[range]).collect()
    }

    #[test]
    fn a_token_is_found_in_any_form_of_setting() {
        for token in [
            "x7Kq92pLm4",
            "madeupPARTNER3",
            "7001:AAmadeupBOT1x9Qz",
            "550e8400-e29b-41d4-a716-446655440000",
            "ab12-cd34-ef56-gh78",
            "wJalrXUtnFEMI/K7MDENG+bPxRfiCY",
            "p@ss!w0rd#9x",
            "qzkxwvbnmtyplr",
            "4929173846502817",
        ] {
            for form in ["%", r#"{"a": "%", "b": 1}"#, "a: %\nb: c", "A=%;B=c", "<a>%</a>", "a = '%'"] {
                assert_eq!(found(&form.replace('%', token), Content::Other), [token]);
            }
        }
    }

    #[test]
    fn a_password_with_punctuation_is_found_as_a_whole() {
        for password in ["k#8v!2z@q$w7(x^m4&p)r9*t_5y+u=3e%h6j-b1n0c", "p9Xw<7&Lk|z4 Qe81Vb"] {
            for form in ["%", r#"{"a": "%", "b": "c"}"#, "a: %\nb: c", "A=%", "KEY = '%'"] {
                assert!(passwords(&form.replace('%', password)).contains(&password), "{form} {password}");
            }
        }
        for text in
            ["select * from t1 where a = 1", "-Xmx512m -XX:+UseG1GC", r#"{"a1":2,"b2":3}"#, "Host=db1;Port=5432"]
        {
            assert_eq!(passwords(text), [""; 0], "{text}");
        }
        assert_eq!(passwords("key = \"x7Kq92pLm4\"\nKEY=x7Kq92pLm4"), [""; 0]);
    }

    #[test]
    fn the_host_of_a_webhook_can_be_a_token_and_that_of_a_database_cannot() {
        let url = "https://a1b2c3d4e5@f6g7h8i9j0.invalid:443/hooks/k1l2m3n4o5?key=p6q7r8s9t0";
        assert_eq!(found(url, Content::Settings), ["a1b2c3d4e5", "f6g7h8i9j0", "k1l2m3n4o5", "p6q7r8s9t0"]);
        assert_eq!(found("postgres://f6g7h8i9j0.invalid/shop", Content::Settings), [""; 0]);
    }

    #[test]
    fn words_numbers_and_names_are_no_tokens() {
        let text = "orders.v2 order-12345 utf8mb4_0900_ai_ci en_US.UTF-8 x86_64-linux-gnu getHTTPResponse PostgreSQL \
                    RabbitMQ healthcheck sqlalchemy psycopg2 1767225600000 2026-01-01T00:00:00Z eu-west-1 \
                    db.c9akciq32.example.com:5432 alice@example.com amqp://guest:guest@rabbitmq:5672/%2F \
                    -XX:+UseSerialGC /usr/lib/python3.11/site-packages internationalization";
        assert_eq!(found(text, Content::Settings), [""; 0]);
    }

    #[test]
    fn a_word_with_a_number_is_a_token_only_among_settings() {
        assert_eq!(found("Summer2024", Content::Settings), ["Summer2024"]);
        assert_eq!(found("order12345", Content::Other), [""; 0]);
    }

    #[test]
    fn a_phrase_is_long_or_ends_with_a_number() {
        for value in ["blue-heron-at-dawn", "correcthorsebattery", "hunter2"] {
            assert!(is_phrase(value), "{value}");
        }
        for value in ["read-committed", "shop.settings.production", "eu-west-1", "256mb", "two words and more words"] {
            assert!(!is_phrase(value), "{value}");
        }
    }

    #[test]
    fn generated_tokens_of_the_usual_alphabets_are_recognized() {
        const LOWERCASE: &str = "abcdefghijklmnopqrstuvwxyz";
        let uppercase = LOWERCASE.to_uppercase();
        let alphabets = [
            "0123456789abcdef".to_owned(),
            format!("{LOWERCASE}0123456789"),
            format!("{uppercase}234567"),
            format!("{LOWERCASE}{uppercase}"),
            format!("{LOWERCASE}{uppercase}0123456789-_"),
            LOWERCASE.to_owned(),
        ];

        let mut random = rand_pcg::Pcg64::seed_from_u64(1);
        for alphabet in alphabets.iter().map(String::as_bytes) {
            for _ in 0..1_000 {
                let token: String =
                    (0..20).map(|_| char::from(alphabet[random.random_range(0..alphabet.len())])).collect();
                assert!(is_token(&token, Content::Settings) || is_phrase(&token), "{token}");
            }
        }
    }

    #[test]
    fn the_ranges_of_any_text_are_in_order() {
        let parts = ["x7Kq92pLm4", "http", "://", "@", ":", "=", "?", "#", "/", " ", "\"", ".", "-", "é", "2026-01-"];
        let mut random = rand_pcg::Pcg64::seed_from_u64(1);
        for _ in 0..5_000 {
            let text: String = (0..12).map(|_| parts[random.random_range(0..parts.len())]).collect();
            assert!(find(&text, Content::Settings).is_sorted_by(|one, next| one.end <= next.start), "{text}");
        }
    }
}
