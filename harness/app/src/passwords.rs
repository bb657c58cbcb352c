//! Masks the passwords of URLs, options and variables in text that is printed or stored.
//!
//! The URLs may be malformed, for example by a password that is not percent-encoded. So a password is everything from
//! the first `:` of the login to the last `@` before the next URL, which may mask too much.

use std::ops::Range;

use ferret_scenario::application::{Application, is_secret_name};

const MASK: &str = "PASSWORD";
/// Masking a shorter value would garble ordinary words.
const SECRET_BYTES_MIN: usize = 6;
const SECRET_ENDINGS: [&str; 5] = ["PASSWORD", "PASSWD", "SECRET", "TOKEN", "KEY"];

/// The values that must not appear in the recorded output of processes.
#[derive(Default)]
pub struct Secrets(Vec<String>);

impl Secrets {
    /// Collects the password of the cluster's `url`, and the secret variables of the scenario and of the environment.
    pub fn of(application: &Application, url: &str) -> Self {
        let inherited = std::env::vars_os().filter(|(name, _)| is_secret_name(&name.to_string_lossy()));
        let mut values: Vec<String> = inherited.filter_map(|(_, value)| value.into_string().ok()).collect();
        values.extend(application.secrets.iter().map(|(value, _)| value.clone()));
        values.extend(url.parse::<amq_protocol::uri::AMQPUri>().map(|uri| uri.authority.userinfo.password));
        values.retain(|value| value.len() >= SECRET_BYTES_MIN);
        Self(values)
    }

    pub fn mask(&self, text: &str) -> String {
        self.0.iter().fold(mask_arguments(&mask_urls_in(text)), |text, secret| text.replace(secret, MASK))
    }
}

/// Returns the text of a scenario without the passwords of its variables and URLs.
pub fn mask_scenario(text: &str, application: &Application) -> String {
    let (mut text, mut spans) = (text.to_owned(), Vec::from_iter(application.secrets.iter().map(|(_, span)| span)));
    spans.sort_by_key(|span| span.start);
    spans.into_iter().rev().for_each(|span| text.replace_range(span.clone(), &format!("\"{MASK}\"")));
    let text = mask_arguments(&text);
    let is_public = |word: &str| word.contains("//guest:guest@") || word.contains("}@");
    let words = text.split_inclusive(|c: char| c.is_whitespace() || c == '"');
    words.map(|word| if is_public(word) { word.to_owned() } else { mask_urls_in(word) }).collect()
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

/// Masks URL passwords, and the values of secret options and variables, in a command line.
pub fn mask_command(command: &str) -> String {
    // A quoted URL can contain spaces.
    let is_url = |part: &str| part.split(' ').next().is_some_and(|word| word.contains("://"));
    let mask = |part: &str| if is_url(part) { mask_passwords(part) } else { part.to_owned() };
    mask_arguments(&mask_urls_in(command).split_inclusive('\'').map(mask).collect::<String>())
}

/// Masks the values in `--password VALUE` and `API_TOKEN=VALUE`, in shell words or in a TOML array.
fn mask_arguments(mut text: &str) -> String {
    let in_name = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
    let mut masked = String::new();
    while let Some(start) = text.find(in_name) {
        let rest = text[start..].trim_start_matches(in_name);
        let head = &text[..text.len() - rest.len()];
        masked += head;
        text = rest;
        if let Some(value) = secret_value(&head[..start], &head[start..], rest) {
            masked = masked + &rest[..value.start] + MASK;
            text = &rest[value.end..];
        }
    }
    masked + text
}

/// Returns the position in `rest` of the value of `name`, if that is a secret option or variable.
fn secret_value(before: &str, name: &str, rest: &str) -> Option<Range<usize>> {
    const QUOTES: [char; 2] = ['"', '\''];
    const QUOTING: [char; 3] = ['"', '\'', '\\'];
    let (is_option, name) = (name.starts_with('-'), name.replace('-', "_").to_uppercase());
    // `--max-tokens` and `--token-file` take no secret.
    if !is_secret_name(&name) || !SECRET_ENDINGS.iter().any(|ending| name.ends_with(ending)) {
        return None;
    }
    let next_word = || rest.strip_prefix(' ').or_else(|| rest.strip_prefix(QUOTES)?.strip_prefix(','));
    let quoted = rest.strip_prefix('=').or_else(|| next_word().filter(|_| is_option).map(str::trim_start))?;
    let value = quoted.trim_start_matches(QUOTING);
    if ["--", "${", " ", "]", ","].iter().any(|no_value| value.starts_with(no_value)) {
        return None;
    }
    let start = rest.len() - value.len();
    let last_quote = |text: &str| text.chars().last().filter(|c| QUOTES.contains(c));
    let quote = last_quote(&rest[..start]).or(last_quote(before).filter(|_| is_option));
    let ends_word =
        |after: &str| after.trim_start_matches(QUOTING).chars().next().is_none_or(|c| " \t\r\n,]};".contains(c));
    let is_end = |&(at, c): &(usize, char)| match quote {
        Some(quote) => c == '\n' || c == quote && ends_word(&value[at..]),
        None => c.is_whitespace() || QUOTES.contains(&c) && ends_word(&value[at..]),
    };
    let end = value.char_indices().find(is_end).map_or(value.len(), |(at, _)| at);
    let value = value[..end].trim_end_matches(QUOTING);
    let is_reference =
        value.strip_prefix('$').is_some_and(|name| name.chars().all(|c| c.is_ascii_uppercase() || c == '_'));
    (!value.is_empty() && !is_reference).then(|| start..start + value.len())
}

#[cfg(test)]
mod tests {
    use super::*;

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
            ("command = [\"app\", \"--token\",\n  \"%\"]", "a, b"),
            ("command = \"app --token %\"\nname = 'a'", "x"),
        ] {
            assert_eq!(mask_command(&command.replace('%', secret)), command.replace('%', MASK));
        }
    }

    #[test]
    fn flags_files_and_references_are_not_masked() {
        for command in [
            "ferret live tokens.toml --env API_TOKEN -- pytest password.py -x",
            "app --no-password --max-tokens 5 --token-file a.txt --secret $SECRET --token ${token}",
            "command = \"app --ask-password\"\nname = ['TOKEN=', '--token',]",
        ] {
            assert_eq!(mask_command(command), command);
        }
    }

    #[test]
    fn text_outside_urls_is_unchanged() {
        let line = "12:00 http://h:1 n1@localhost --url=amqp://u:PASSWORD@h a:b@c";
        assert_eq!(mask_urls_in(&line.replace(MASK, "secret")), line);
    }
}
