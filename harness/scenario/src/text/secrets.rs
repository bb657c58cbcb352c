//! Finds the secrets in the value of a variable, in a command and in a file of settings.
//!
//! `ferret init` moves these secrets out of a scenario, and a run masks them. A secret is recognized by its place, such
//! as the login of a URL or the value of `--password`. Each result is in order, and its ranges do not overlap.

use std::ops::Range;

use crate::text::secret_names::{
    has_secret_value, header_credentials, is_flag, is_scheme_of, is_secret_name, name_before,
};

/// Stands for a reference to a variable. No variable or argument can hold this character.
pub const HOLE: char = '\0';

const QUOTES: [char; 2] = ['"', '\''];
/// The programs with a short option for a password.
const CLIENTS: [&str; 9] =
    ["mysql", "mariadb", "redis-cli", "valkey-cli", "curl", "mongo", "sqlcmd", "rabbitmqadmin", "sshpass"];

pub struct Secret {
    pub range: Range<usize>,
    /// The name of its key or field, if it has one.
    pub name: Option<String>,
}

impl From<Range<usize>> for Secret {
    fn from(range: Range<usize>) -> Self {
        Self { range, name: None }
    }
}

/// Finds the secrets in a URL, a connection string, JSON, YAML or a script.
pub fn in_text(text: &str) -> Vec<Secret> {
    let mut found: Vec<Secret> = logins(text).into_iter().map(Secret::from).collect();
    found.extend(assignments(text));
    found.extend(header_credentials(text).into_iter().map(Secret::from));
    found.extend(settings(text).into_iter().filter(|it| it.is_distinct).map(|it| Secret::from(it.value)));

    let tokens = tokens(text);
    let words: Vec<&str> = tokens.iter().map(|token| &text[token.clone()]).collect();
    for (token, start) in tokens.iter().zip(secret_arguments(&words)) {
        found.extend(start.map(|start| Secret::from(value_at(text, token.start + start, ";&|)"))));
    }
    in_order(found, text)
}

/// Like [`in_text`]. It also takes `password = value`, which elsewhere is more likely code.
pub fn in_file(text: &str) -> Vec<Secret> {
    let mut found: Vec<Secret> = settings(text).into_iter().map(|setting| setting.value.into()).collect();
    found.extend(in_text(text));
    in_order(found, text)
}

/// Returns the secrets of each word.
pub fn in_command(words: &[&str]) -> Vec<Vec<Secret>> {
    let starts = secret_arguments(words).into_iter().zip(words);
    starts.map(|(start, word)| start.map_or_else(|| in_text(word), |start| vec![(start..word.len()).into()])).collect()
}

fn in_order(mut found: Vec<Secret>, text: &str) -> Vec<Secret> {
    found.retain(|secret| is_literal(&text[secret.range.clone()]));
    found.sort_by_key(|secret| secret.range.start);
    found.dedup_by(|next, kept| next.range.start < kept.range.end);
    found
}

/// A shell replaces a value that begins with `$`.
fn is_literal(value: &str) -> bool {
    !value.is_empty() && !value.starts_with(['$', '`']) && !is_flag(value)
}

/// Finds the passwords and tokens in front of an `@`.
fn logins(text: &str) -> Vec<Range<usize>> {
    let is_boundary = |c: char| c.is_whitespace() || c == '"';
    let mut found = Vec::new();

    for (mark, _) in text.match_indices("://") {
        let start = mark + "://".len();
        let rest = text[start..].split("://").next().and_then(|rest| rest.split(is_boundary).next());
        let secret = url_secret(name_before(&text[..mark]), rest.unwrap_or_default());
        found.extend(secret.map(|range| start + range.start..start + range.end));
    }

    // Go has `user:password@tcp(host)/database`, and Oracle `jdbc:oracle:thin:user/password@host`.
    let mut start = 0;
    for word in text.split_inclusive(is_boundary) {
        let of_go = ["@tcp(", "@unix(", "@(", "@/"].iter().find_map(|end| word.rfind(end));
        let bounds = match word.contains("jdbc:oracle:") {
            true => word.find('/').zip(word.rfind('@')),
            false => word.find(':').zip(of_go),
        };
        if let Some((separator, end)) = bounds.filter(|(separator, end)| separator < end && !word.contains("://")) {
            found.push(start + separator + 1..start + end);
        }
        start += word.len();
    }
    found
}

/// `rest` follows `://`. People write `@`, `#`, `?` and `/` in passwords without encoding them.
fn url_secret(scheme: &str, rest: &str) -> Option<Range<usize>> {
    let authority = rest.split('/').next().unwrap_or_default();
    let is_port = |text: &str| text.chars().all(|c| c.is_ascii_digit() || c == HOLE) || text.ends_with(']');
    let has_slash_in_password = authority.rsplit_once(':').is_some_and(|(_, last)| !is_port(last));
    let end = authority.rfind('@').or(rest.rfind('@').filter(|_| has_slash_in_password))?;

    let (user, password) = rest[..end].split_once(':').unwrap_or((&rest[..end], ""));
    let takes_token = scheme.starts_with("http") || scheme.starts_with("redis") || scheme == "nats";
    let is_token = takes_token && matches!(password, "" | "x-oauth-basic") && !user.contains(['?', '\'']);
    Some(if is_token { 0..user.len() } else { end - password.len()..end })
}

/// Returns for each word of a command the offset at which a secret begins.
fn secret_arguments(words: &[&str]) -> Vec<Option<usize>> {
    let mut client = "";
    let mut previous = "";
    let mut starts = Vec::new();
    for word in words {
        let is_option = word.starts_with('-');
        let assigned = word.split_once('=').filter(|(option, value)| has_secret_value(option, value));
        let start = match (client, previous) {
            ("mysql" | "mariadb", _) if word.starts_with("-p") => Some(2),
            _ if is_option => assigned.map(|(option, _)| option.len() + 1),
            ("redis-cli" | "valkey-cli", "-a") | ("mongo" | "rabbitmqadmin" | "sshpass", "-p") | ("sqlcmd", "-P") => {
                Some(0)
            }
            ("curl", "-u" | "--user") => word.find(':').map(|colon| colon + 1),
            (_, "Bearer") => Some(0),
            _ => {
                (previous.starts_with('-') && !previous.contains('=') && has_secret_value(previous, word)).then_some(0)
            }
        };
        starts.push(start.filter(|start| is_literal(&word[*start..])));

        if matches!(*word, "&&" | "||" | "|") || word.ends_with(';') {
            client = "";
        }
        let program = word.rsplit(['/', '&', ';', '|', '(', '\'', '"']).next().unwrap_or_default();
        client = CLIENTS.into_iter().find(|client| program.starts_with(client)).unwrap_or(client);
        previous = word;
    }
    starts
}

/// Finds `password=value`, `"password": "value"` and `<password>value<`.
fn assignments(text: &str) -> Vec<Secret> {
    let mut found = Vec::new();
    let mut done = 0;
    for (at, sign) in text.match_indices(['=', ':', '>']) {
        let before = text[..at].trim_end_matches(' ');
        let is_field = sign == ":" && before.ends_with(QUOTES);
        let name = name_before(if is_field { before.trim_end_matches(['"', '\'', '\\']) } else { &text[..at] });
        if at < done || name.is_empty() {
            continue;
        }

        let rest = &text[at + 1..];
        let range = match sign {
            _ if !is_secret_name(name) => continue,
            "=" => value_at(text, at + 1, ";&|,"),
            ">" if text[..at - name.len()].ends_with('<') => value_at(text, at + 1, "<"),
            ":" if is_field => value_at(text, text.len() - rest.trim_start().len(), ",{}[]"),
            _ => continue,
        };
        done = range.end;

        let value = &text[range.clone()];
        if has_secret_value(name, value) && !is_scheme_of(name, value) && value != "null" {
            found.push(Secret { range, name: Some(name.to_owned()) });
        }
    }
    found
}

struct Setting {
    value: Range<usize>,
    /// Whether the form is unlike code and prose.
    is_distinct: bool,
}

/// Finds the forms of configuration files and SQL: `password: x`, `default_pass = x` and `PASSWORD 'x'`.
fn settings(text: &str) -> Vec<Setting> {
    let mut tokens = tokens(text);
    tokens.retain(|token| !matches!(&text[token.clone()], "=" | "=>"));
    let creates_user = tokens.iter().any(|token| text[token.clone()].eq_ignore_ascii_case("identified"));

    let mut found = Vec::new();
    for [key, next] in tokens.array_windows() {
        let name = &text[key.clone()];
        let gap = &text[key.end..next.start];
        let is_quoted = text[next.clone()].starts_with(QUOTES);
        let is_assigned = is_quoted || gap.contains('=') || name.ends_with([':', '=']);
        let is_of_redis = matches!(name, "requirepass" | "masterauth");

        let bare_name = name_before(name.trim_end_matches([':', '=', '"', '\'']));
        let value = &text[next.clone()];
        let has_secret_name = has_secret_value(bare_name, value) || creates_user && name.eq_ignore_ascii_case("by");
        let is_secret = is_assigned && has_secret_name && !is_scheme_of(bare_name, value) || is_of_redis;
        let is_text =
            !value.starts_with(['{', '[']) && !matches!(value.trim_end_matches([',', '}']), "null" | "true" | "false");
        if is_secret && is_text && !gap.contains('\n') {
            let begins_line = text[..key.start].trim_end_matches(' ').chars().next_back().is_none_or(|c| c == '\n');
            let is_distinct = is_quoted || is_of_redis || begins_line && name.ends_with(':');
            found.push(Setting { value: value_at(text, next.start, ""), is_distinct });
        }
    }
    found
}

/// Returns the text between the quotes at `start`, or else up to a blank, a quote or one of `stops`.
fn value_at(text: &str, start: usize, stops: &str) -> Range<usize> {
    let rest = &text[start..];
    let Some(quote) = ["\"", "'", "\\\""].into_iter().find(|quote| rest.starts_with(quote)) else {
        let length = rest.find(|c: char| c.is_whitespace() || QUOTES.contains(&c) || stops.contains(c));
        return start..start + length.unwrap_or(rest.len());
    };

    let start = start + quote.len();
    let mut ends = text[start..].match_indices(quote).map(|(length, _)| start + length);
    let is_escaped = |end: &usize| text[..*end].bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1;
    start..ends.find(|end| !is_escaped(end)).unwrap_or(text.len())
}

fn tokens(text: &str) -> Vec<Range<usize>> {
    let mut start = 0;
    let mut tokens = Vec::new();
    for piece in text.split_inclusive(char::is_whitespace) {
        tokens.push(start..start + piece.trim_end().len());
        start += piece.len();
    }
    tokens.retain(|token| !token.is_empty());
    tokens
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn found(text: &str) -> Vec<&str> {
        in_text(text).into_iter().map(|secret| &text[secret.range]).collect()
    }

    #[test]
    fn a_password_may_have_the_separators_of_its_form() {
        assert_eq!(found("pg://me:a/b@c#d@db/shop"), ["a/b@c#d"]);
        assert_eq!(found("me:a:b@c@tcp(db:3306)/shop"), ["a:b@c"]);
        assert_eq!(found(r#"{"password": "a\"b, c"}"#), [r#"a\"b, c"#]);
    }

    #[test]
    fn similar_texts_have_no_secret() {
        for text in [
            "postgres://shop@db:5432/shop http://api:80/users/me@shop.invalid http://api?to=me@shop.invalid",
            "run --max-tokens 100000 --no-auth worker.py --token-file token.txt --password $PASSWORD",
            "redis-cli ping && ls -a folder",
            "select id from sessions where token = other_token order by 'id'",
            r#"{"token": null, "secrets": {"count": 2}}"#,
        ] {
            assert_eq!(found(text), [""; 0], "{text}");
        }
    }

    #[test]
    fn the_ranges_of_any_text_are_in_order() {
        let parts = [
            "password", "--token", "mysql", "-p", "http", "://", "@", "@tcp(", ":", "=", "<", ">", "/", " ", "\"", "'",
            "\\", "é",
        ];
        let mut random = rand_pcg::Pcg64::seed_from_u64(1);
        for _ in 0..5_000 {
            let text: String = (0..12).map(|_| parts[random.random_range(0..parts.len())]).collect();
            assert!(in_file(&text).is_sorted_by(|one, next| one.range.end <= next.range.start), "{text}");
        }
    }
}
