//! Masks the passwords of URLs, options and variables in text that is printed or stored.
//!
//! `secrets` collects the tokens of the variables and of `files`, and the passwords that `written` finds in a scenario.
//! It replaces them wherever they appear. The patterns of this file are for secrets of another origin, such as a
//! token that a server has issued, and for text that has unknown quoting or is cut off.
//!
//! The URLs may be malformed, for example by a password that is not percent-encoded. So a password is everything from
//! the first `:` of the login to the last `@` before the next URL, which may mask too much.

mod clients;
mod copies;
mod encodings;
mod fields;
mod files;
mod index;
mod secrets;
mod settings;
mod source_paths;
mod sqlite;
mod stream;
mod written;

use std::{collections::BTreeSet, ops::Range};

pub(crate) use self::encodings::URL_ENCODED;
use self::{clients::Client, fields::mask_fields};
pub use self::{
    copies::{UnmaskError, mask_copy, unmask_copy},
    files::FileKind,
    index::Origin,
    secrets::{Secrets, public_settings},
    settings::mask_settings,
    stream::MaskedStream,
};
use crate::{
    application::{Application, MASK},
    text::{
        secret_names::{header_credentials, is_masked_variable, is_scheme_of, is_secret_header, takes_secret},
        tokens::{self, Content},
        variables::{Operator, Reference, Template},
    },
};

/// Each replacement reads the whole line, and an error shows only a few hundred bytes of it.
const PASSWORDS_MAX: usize = 100;
/// The keys of `[repro]` whose values are Ferret's own hashes.
const HASH_KEYS: [&str; 4] = ["trace", "build", "programs", "text-hash"];
const QUOTES: [char; 2] = ['"', '\''];
const QUOTING: [char; 3] = ['"', '\'', '\\'];

/// Returns the text of a scenario without the passwords of its variables and URLs.
pub fn mask_scenario(text: &str, application: &Application) -> String {
    let mut text = text.to_owned();
    let mut spans = Vec::from_iter(application.secrets.iter().map(|(_, span)| span));
    spans.sort_by_key(|span| span.start);
    // A service and its checks share a password.
    spans.dedup();
    spans.into_iter().rev().for_each(|span| text.replace_range(span.clone(), &format!("\"{MASK}\"")));
    let of_commands = application.commands().flat_map(|command| &command.env).map(|(name, value)| (&**name, value));
    let of_cluster = application.credentials.iter().map(|credentials| ("password", &credentials.password));
    let defaults: BTreeSet<String> =
        of_commands.chain(of_cluster).flat_map(|(name, value)| secret_defaults(name, value)).collect();
    for default in defaults {
        text = text.replace(&format!("-{default}}}"), &format!("-{MASK}}}"));
    }
    let secrets = Secrets::of(application, &[]).without_words();
    secrets.mask_values(&mask_scenario_patterns(&copies::mask_written(text)))
}

/// Returns the secret defaults in the text of the variable `name`, such as `hunter2` in `${DB_PASSWORD:-hunter2}`.
fn secret_defaults(name: &str, text: &str) -> Vec<String> {
    let secret_default = |reference: &Reference| {
        let default = reference.modifier.as_ref().filter(|modifier| modifier.operator == Operator::Default)?;
        let word = default.word.as_literal()?;
        let has_secret_name = is_masked_variable(name, word) || is_masked_variable(&reference.name, word);
        let is_secret = has_secret_name || !tokens::find(word, Content::Settings).is_empty();
        (is_secret && !word.is_empty()).then(|| word.to_owned())
    };
    Template::parse(text).unwrap_or_default().references().into_iter().filter_map(secret_default).collect()
}

/// Masks the passwords of URLs and options, except RabbitMQ's default login and references to variables.
fn mask_scenario_patterns(text: &str) -> String {
    let text = mask_fields(&mask_arguments(text));
    let is_public = |word: &str| word.contains("//guest:guest@") || word.contains("}@");
    let words = text.split_inclusive(|c: char| c.is_whitespace() || c == '"');
    words.map(|word| if is_public(word) { word.to_owned() } else { mask_urls_in(word) }).collect()
}

/// Masks a line of a scenario that may not be valid: its tokens, the passwords of URLs and options, and the
/// values of secret keys.
pub fn mask_scenario_line(line: &str) -> String {
    let mut masked = String::new();
    let mut is_secret = false;
    let mut previous = "";
    for piece in line.split_inclusive(QUOTES) {
        let text = piece.trim_end_matches(QUOTES);
        masked += &with_masks(text, written::in_variable(if is_secret { "password" } else { "" }, text));
        masked += &piece[text.len()..];
        // A quoted key is the previous piece.
        let key = text.trim_end().strip_suffix('=').map(|before| before.split_whitespace().last().unwrap_or(previous));
        is_secret = key.is_some_and(is_secret_header);
        previous = text;
    }

    let masked = mask_scenario_patterns(&masked);
    let key = line.split_once(" = ").and_then(|(before, _)| before.split_whitespace().last());
    if key.is_some_and(|key| HASH_KEYS.contains(&key)) {
        return masked;
    }

    let passwords = tokens::secrets_of_line(&masked).into_iter().filter(|secret| tokens::is_password(secret));
    let masked = passwords.take(PASSWORDS_MAX).fold(masked.clone(), |text, password| text.replace(password, MASK));
    with_masks(&masked, tokens::find(&masked, Content::Settings))
}

/// Masks the start of a message's body: the passwords of URLs and options, and the secret fields of JSON.
pub fn mask_preview(text: &str, is_cut: bool) -> String {
    let text = mask_arguments(&mask_urls_in(&mask_fields(text)));
    // The cut may have removed the `@` that ends a password.
    let last_url =
        text.rsplit_once("://").map(|(_, rest)| rest).filter(|rest| is_cut && !rest.contains(['@', ' ', '/']));
    match last_url.and_then(|rest| rest.split_once(':')) {
        Some((_, password)) => format!("{}{MASK}", &text[..text.len() - password.len()]),
        None => text,
    }
}

/// Masks the password of every URL in `text`. Text without `://` is read as one URL that lacks its scheme.
pub fn mask_passwords(text: &str) -> String {
    let masked = text.split("://").map(|part| {
        let login = part.rsplit_once('@').and_then(|(login, host)| Some((login.split_once(':')?.0, host)));
        login.map_or_else(|| part.to_owned(), |(user, host)| format!("{user}:{MASK}@{host}"))
    });
    masked.collect::<Vec<_>>().join("://")
}

/// Masks passwords in a command or a log line, where `:` and `@` also occur outside URLs.
pub fn mask_urls_in(text: &str) -> String {
    let words = text.split_inclusive(char::is_whitespace);
    words.map(|word| if word.contains("://") { mask_passwords(word) } else { word.to_owned() }).collect()
}

/// Masks URL passwords, the values of secret options and variables, and the environment's secrets in a command line.
pub fn mask_command(command: &str) -> String {
    // A quoted URL can contain spaces.
    let is_url = |part: &str| part.split(' ').next().is_some_and(|word| word.contains("://"));
    let mask = |part: &str| if is_url(part) { mask_passwords(part) } else { part.to_owned() };
    let masked = mask_arguments(&mask_urls_in(command).split_inclusive('\'').map(mask).collect::<String>());
    Secrets::of(&Application::default(), &[]).without_words().mask_values(&masked)
}

/// Masks the values in `--password VALUE` and `API_TOKEN=VALUE`, in shell words or in a TOML array.
fn mask_arguments(text: &str) -> String {
    with_masks(text, argument_values(text))
}

/// `secrets` must be in order.
fn with_masks(text: &str, secrets: Vec<Range<usize>>) -> String {
    let mut masked = String::new();
    let mut copied = 0;
    for secret in secrets {
        masked += &text[copied..secret.start];
        masked += MASK;
        copied = secret.end;
    }
    masked + &text[copied..]
}

/// Returns the positions of the values of secret options, variables and headers, in order.
fn argument_values(text: &str) -> Vec<Range<usize>> {
    let in_name = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
    let mut values = Vec::new();
    let mut position = 0;
    let mut client = None;
    while let Some(offset) = text[position..].find(in_name) {
        let start = position + offset;
        let rest = text[start..].trim_start_matches(in_name);
        let end = text.len() - rest.len();
        let before = &text[position..start];
        let name = &text[start..end];
        let is_same_command = !before.contains(['\n', ';', '&', '|', ']']);
        client = Client::named(name).or(client.filter(|_| is_same_command));
        let of_client = client.and_then(|client| client.password(before, name, &text[start..]));
        let of_client = of_client.map(|value| start + value.start..start + value.end);
        let of_name = || secret_value(before, name, rest).map(|value| end + value.start..end + value.end);
        let Some(value) = of_client.or_else(of_name) else {
            position = end;
            continue;
        };
        // A password can contain shell operators, so in `--token a&&mysql` the value includes the next program.
        let next_program = text[value.clone()].rsplit_once(['&', ';', '|']).map(|(_, program)| program);
        client = next_program.and_then(|path| Client::named(path.rsplit('/').next()?)).or(client);
        position = value.end;
        values.push(value);
    }

    // The value of an option can contain a header.
    values.extend(header_credentials(text));
    values.sort_by_key(|value| value.start);
    values.dedup_by(|next, kept| {
        let overlaps = next.start < kept.end;
        if overlaps {
            kept.end = kept.end.max(next.end);
        }
        overlaps
    });
    values
}

/// Returns the position in `rest` of the value of `name`, if that is a secret option or variable.
fn secret_value(before: &str, name: &str, rest: &str) -> Option<Range<usize>> {
    let is_option = name.starts_with('-');
    let next_word = || rest.strip_prefix(' ').or_else(|| rest.strip_prefix(QUOTES)?.strip_prefix(','));
    let quoted = rest.strip_prefix('=').or_else(|| next_word().filter(|_| is_option).map(str::trim_start))?;
    if !takes_secret(name) {
        return None;
    }

    value_at(before, is_option, rest, quoted).filter(|value| !is_scheme_of(name, &rest[value.clone()]))
}

/// Returns the position in `rest` of the value with which its suffix `quoted` begins.
fn value_at(before: &str, is_option: bool, rest: &str, quoted: &str) -> Option<Range<usize>> {
    let value = quoted.trim_start_matches(QUOTING);
    if ["--", "${", " ", "]", ","].iter().any(|no_value| value.starts_with(no_value)) {
        return None;
    }
    let start = rest.len() - value.len();
    let last_quote = |text: &str| text.chars().last().filter(|c| QUOTES.contains(c));
    let quote = last_quote(&rest[..start]).or(last_quote(before).filter(|_| is_option));
    let ends_word =
        |after: &str| after.trim_start_matches(QUOTING).chars().next().is_none_or(|c| " \t\r\n,]};".contains(c));
    let is_closing_quote =
        |at: usize, c: char| quote.map_or(QUOTES.contains(&c), |quote| c == quote) && ends_word(&value[at..]);
    let is_separator = |c: char| if quote.is_some() { c == '\n' } else { c.is_whitespace() };
    let end = value
        .char_indices()
        .find(|&(at, c)| is_separator(c) || is_closing_quote(at, c))
        .map_or(value.len(), |(at, _)| at);
    let value = value[..end].trim_end_matches(QUOTING);
    let is_reference =
        value.strip_prefix('$').is_some_and(|name| name.chars().all(|c| c.is_ascii_uppercase() || c == '_'));
    (!value.is_empty() && !is_reference).then(|| start..start + value.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_of_an_invalid_scenario_has_no_password() {
        let line = r#"a = { key = "k", password = 'sesame', URL = "redis://:sesame@h", TOKEN = "sesame"#;
        let expected = r#"a = { key = "k", password = 'PASSWORD', URL = "redis://:PASSWORD@h", TOKEN = "PASSWORD"#;
        assert_eq!(mask_scenario_line(line), expected);
        for line in [r#"header = { X-Auth = "%", "Cookie" = "%", Accept = "a" }"#, r#"jsn = '{"password": "%"}'"#] {
            assert_eq!(mask_scenario_line(&line.replace('%', "abc")), line.replace('%', MASK));
        }
    }

    #[test]
    fn a_line_of_an_invalid_scenario_has_no_token_under_any_name() {
        let line = r#"env = { A = "Er5Ro9Rr3Tt7Kk", B = 'k8v!2z(x^m4&p)r9', C = "orders.v2" }"#;
        assert_eq!(mask_scenario_line(line), r#"env = { A = "PASSWORD", B = 'PASSWORD', C = "orders.v2" }"#);
    }

    #[test]
    fn passwords_are_masked_in_valid_and_malformed_urls() {
        for password in ["guest", "a%40b", "a@b", "a/b", "a,b", "a b", "a:b#c?"] {
            for url in ["amqp://u:PASSWORD@h:1/v", "u:PASSWORD@h", "amqp://h:1,amqp://u:PASSWORD@i,x://v:PASSWORD@j"] {
                assert_eq!(mask_passwords(&url.replace(MASK, password)), url);
            }
        }
    }

    #[test]
    fn the_values_of_secret_options_and_variables_are_masked() {
        for (command, secret) in [
            ("app --password % -v", "hunter2"),
            ("app --db-password '%' -v", r"it'\''s é"),
            ("app '--api-key=%' 'amqp://u:%@h' -v", "a b"),
            (r#"sh -c 'PGPASSWORD="%" app'"#, "a b"),
            (r"sh -c 'TOKEN='\''%'\'' app'", "a b"),
            ("app 'pg://h/db?user=u&password=%'", "x"),
            ("mysqladmin ping -h db -p% --silent", "hunter2!"),
            ("command = [\"mysql\", \"-p%\", \"shop\"]", "a b"),
            ("sh -c 'redis-cli -a % ping; ls -a b'", "hunter2"),
            ("redis-server --requirepass % --port 1", "hunter2"),
            ("command = [\"app\", \"--token\",\n  \"%\"]", "a, b"),
            ("command = \"app --token %\"\nname = 'a'", "x"),
        ] {
            assert_eq!(mask_command(&command.replace('%', secret)), command.replace('%', MASK));
        }
    }

    #[test]
    fn a_client_that_directly_follows_a_secret_has_its_password_masked() {
        for first in ["app --token a&&", "redis-cli -a a;/usr/bin/"] {
            let masked = mask_command(&format!("{first}mysql -phunter2 shop"));
            assert!(masked.ends_with(" PASSWORD -pPASSWORD shop"), "{masked}");
        }
    }

    #[test]
    fn flags_files_and_references_are_not_masked() {
        for command in [
            "ferret live tokens.toml --env API_TOKEN -- pytest password.py -x",
            "app --no-password --max-tokens 5 --token-file a.txt --secret $SECRET --token ${token}",
            "mysql -p shop -p$PASS -p${PASS} && mkdir -pv a",
            "command = \"app --ask-password\"\nname = ['TOKEN=', '--token',]",
        ] {
            assert_eq!(mask_command(command), command);
        }
    }

    #[test]
    fn a_preview_has_no_password_even_if_it_is_cut_off() {
        for preview in [r#"{"user": "me", "password":"%"}"#, r#"{"api_key": "%"#, "token=% user=me", "to pg://me:%"] {
            assert_eq!(mask_preview(&preview.replace('%', "abc"), true), preview.replace('%', MASK));
        }
        let harmless = r#"{"kind": "token", "url": "http://host:80"}"#;
        assert_eq!(mask_preview(harmless, false), harmless);
    }

    #[test]
    fn text_outside_urls_is_unchanged() {
        let line = "12:00 http://h:1 n1@localhost --url=amqp://u:PASSWORD@h a:b@c";
        assert_eq!(mask_urls_in(&line.replace(MASK, "secret")), line);
    }
}
