//! Decides which variables, options, fields and headers hold secrets. All crates use this one list, so a run masks
//! every value that `ferret init` keeps out of a scenario.
//!
//! Case and separators do not matter: `--api-key`, `api.key` and `API_KEY` are the same name.

use std::ops::Range;

/// These mark a secret in any part of a name.
const SURE_PARTS: &str = "PASSWORD PASSWD PASSPHRASE SECRET TOKEN API_KEY APIKEY PRIVATE_KEY SECRET_KEY ACCESS_KEY \
                          ACCESS_KEY_ID SIGNING_KEY ENCRYPTION_KEY MASTERAUTH";
/// These mark a secret only at the end. `AUTHORIZATION_QUEUE` is an ordinary setting of a payment service.
const SURE_ENDINGS: &str = "_PASS _PWD REQUIREPASS AUTHORIZATION COOKIE";
const LIKELY_WORDS: &str = "PASS PWD PSW PW PIN SALT PEPPER";
const LIKELY_ENDINGS: &str = "KEY PASS _AUTH CREDENTIAL CREDENTIALS";
/// A name with one of these as its last word describes a secret, as `TOKEN_TTL` does.
const DESCRIPTIONS: &str = "FILE PATH DIR URL URI ENDPOINT HOST PORT QUEUE EXCHANGE TTL MINUTES SECONDS HOURS DAYS \
                            LIFETIME EXPIRY EXPIRATION TIMEOUT LENGTH ALGORITHM PLUGIN";
/// The kinds of keys that identify data.
const PUBLIC_KEYS: &str = "ROUTING ROUTE BINDING PARTITION CACHE PUBLIC QUEUE IDEMPOTENCY IDEMPOTENCE DEDUP DEDUPE \
                           DEDUPLICATION SORT SHARD";
/// An option with one of these as its first word takes no value, as in `--no-auth`.
const SWITCHES: &str = "NO SKIP USE ENABLE DISABLE REQUIRE";
const SCHEMES: &str = "BASIC BEARER TOKEN APIKEY API-KEY API-TOKEN NEGOTIATE SPLUNK";
/// A shorter word after `authorization:` is likely to be prose, such as "declined".
const BARE_CREDENTIAL_BYTES_MIN: usize = 12;

/// Returns whether a variable or a setting with this name usually holds a secret.
pub fn is_secret_name(name: &str) -> bool {
    let name = Name::new(name);
    !is_among(name.last_word(), DESCRIPTIONS) && (name.is_sure() || name.is_likely())
}

/// Like [`is_secret_name`], but the value decides the doubtful cases.
pub fn is_secret_variable(name: &str, value: &str) -> bool {
    let is_working_directory = name == "PWD" && value.starts_with('/');
    if is_flag(value) || is_working_directory {
        return false;
    }

    // Such a URL has a token in its path or as its user.
    let normal = Name::new(name);
    if normal.contains("WEBHOOK DSN") && value.starts_with("https://") {
        return true;
    }

    // Masking `ORDERS_KEY=orders.created` would hide the routing key of every message.
    let is_data_key = !normal.is_sure() && normal.ends_with("KEY") && is_dotted_name(value);
    is_secret_name(name) && !is_data_key
}

/// Returns whether reports mask this variable. To be safe, they also mask one such as `SECRET_URL`.
pub(crate) fn is_masked_variable(name: &str, value: &str) -> bool {
    is_always_masked(name) || is_secret_variable(name, value)
}

/// Returns whether reports mask a variable with this name, whatever its value.
pub fn is_always_masked(name: &str) -> bool {
    Name::new(name).is_sure()
}

/// Returns whether a secret follows this option or field in free text. Only the end of the name counts, so
/// `--max-tokens` and `token_type` have none.
pub fn takes_secret(name: &str) -> bool {
    let normal = Name::new(name);
    let is_switch = normal.words().next().is_some_and(|first| is_among(first, SWITCHES));
    // Test runners print `pass=12`, and shells print `PWD=/home`.
    if !normal.is_sure() && (is_switch || normal.0 == "PASS" || name == "PWD") {
        return false;
    }

    let has_likely_ending = normal.ends_with(LIKELY_ENDINGS) || is_among(normal.last_word(), LIKELY_WORDS);
    surely_takes_secret(name) || has_likely_ending && is_secret_name(name)
}

/// Like [`takes_secret`], but the value decides for a name such as `SECRET_KEY_BASE` or `--max-tokens`.
pub fn has_secret_value(name: &str, value: &str) -> bool {
    let is_switch = Name::new(name).words().next().is_some_and(|first| is_among(first, SWITCHES));
    let is_number = value.bytes().all(|byte| byte.is_ascii_digit());
    takes_secret(name) || is_secret_variable(name, value) && !is_switch && !is_number
}

/// Like [`takes_secret`], without the doubtful names. Use it where hiding a value changes the run.
pub(crate) fn surely_takes_secret(name: &str) -> bool {
    let name = Name::new(name);
    name.ends_with(SURE_PARTS) || name.ends_with(SURE_ENDINGS)
}

/// Returns whether reports mask the value of this HTTP header.
pub(crate) fn is_secret_header(name: &str) -> bool {
    is_surely_secret_header(name) || is_secret_name(name)
}

/// Like [`is_secret_header`], without the doubtful names. A check may need a header such as `X-Order-Key`.
pub fn is_surely_secret_header(name: &str) -> bool {
    let name = Name::new(name);
    name.is_sure() || name.contains("AUTH COOKIE")
}

/// Returns whether `value` only switches something on or off.
pub fn is_flag(value: &str) -> bool {
    is_among(value, "TRUE FALSE YES NO ON OFF 0 1")
}

/// Returns whether `word` is a scheme of HTTP authentication that follows the header `name`, such as `Bearer`.
pub(crate) fn is_scheme_of(name: &str, word: &str) -> bool {
    is_among(word, SCHEMES) && is_secret_header(name) && Name::new(name).contains("AUTH")
}

/// Returns the positions of the credentials in `Authorization=Basic VALUE` and `X-Api-Key: VALUE`, in order.
pub(crate) fn header_credentials(text: &str) -> Vec<Range<usize>> {
    let mut found: Vec<Range<usize>> = Vec::new();
    for (at, sign) in text.match_indices([':', '=']) {
        let name = name_before(&text[..at]);
        if found.last().is_some_and(|last| at < last.end) || !takes_secret(name) {
            continue;
        }

        let mut value = word_at(text, at + 1);
        let looks_like_header = name == "Cookie" || name.trim_start_matches('-').contains('-');
        let is_bare_credential = name.eq_ignore_ascii_case("authorization") && value.len() >= BARE_CREDENTIAL_BYTES_MIN;
        if is_scheme_of(name, &text[value.clone()]) {
            value = word_at(text, value.end);
        } else if sign == "=" || !(looks_like_header || is_bare_credential) {
            continue;
        }

        // In `my-auth:8080`, the name is a host.
        let is_port = text[value.clone()].split('/').next().is_some_and(|port| port.parse::<u16>().is_ok());
        if !value.is_empty() && !is_port && !text[value.start..].starts_with(['$', '`']) {
            found.push(value);
        }
    }
    found
}

/// Returns the name with which `text` ends. It is empty if there is none.
pub(crate) fn name_before(text: &str) -> &str {
    &text[text.trim_end_matches(|c: char| c.is_ascii_alphanumeric() || "_-.".contains(c)).len()..]
}

/// Returns the position of the word that follows any spaces at `start`.
fn word_at(text: &str, start: usize) -> Range<usize> {
    let rest = text[start..].trim_start_matches(' ');
    let start = text.len() - rest.len();
    let length = rest.find(|c: char| !c.is_ascii_graphic() || "\"'\\,;&".contains(c));
    start..start + length.unwrap_or(rest.len())
}

/// Recognizes a routing key or a key of Redis, such as `orders.*` or `jobs:done`.
fn is_dotted_name(value: &str) -> bool {
    value.contains(['.', ':']) && value.chars().all(|c| c.is_ascii_lowercase() || ".:_-*#".contains(c))
}

fn is_among(word: &str, list: &str) -> bool {
    list.split(' ').any(|listed| listed.eq_ignore_ascii_case(word))
}

/// A name in upper case, with `_` for each separator. Its methods take lists that are separated by spaces.
struct Name(String);

impl Name {
    fn new(name: &str) -> Self {
        Self(name.chars().map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_uppercase() } else { '_' }).collect())
    }

    fn is_sure(&self) -> bool {
        self.contains(SURE_PARTS) || self.ends_with(SURE_ENDINGS)
    }

    fn is_likely(&self) -> bool {
        // OpenTelemetry's variable has the credential under a header name of the vendor's choice.
        let is_exporter_login = self.contains("OTLP") && self.ends_with("HEADERS");
        if is_exporter_login || self.contains("CREDENTIAL") || self.words().any(|word| is_among(word, LIKELY_WORDS)) {
            return true;
        }

        if self.ends_with("KEY") {
            let is_public = self.words().any(|word| is_among(word.trim_end_matches("KEY"), PUBLIC_KEYS));
            return !is_public && self.0.trim_matches('_') != "KEY";
        }
        self.ends_with(LIKELY_ENDINGS) && !self.ends_with("BYPASS")
    }

    fn words(&self) -> impl Iterator<Item = &str> {
        self.0.split('_').filter(|word| !word.is_empty())
    }

    fn last_word(&self) -> &str {
        self.words().last().unwrap_or_default()
    }

    fn contains(&self, parts: &str) -> bool {
        parts.split(' ').any(|part| self.0.contains(part))
    }

    fn ends_with(&self, endings: &str) -> bool {
        endings.split(' ').any(|ending| self.0.ends_with(ending))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_secret_as_a_variable_an_option_and_a_header() {
        for name in ["STRIPE_KEY", "aws-access-key", "OPENROUTER_KEY", "CACHE_API_KEY", "db.psw", "BASIC_AUTH"] {
            assert!(is_secret_variable(name, "hunter2"), "{name}");
            assert!(takes_secret(&format!("--{name}")), "{name}");
            assert!(is_secret_header(name), "{name}");
        }
    }

    #[test]
    fn ordinary_settings_are_not_masked() {
        for (name, value) in [
            ("routingKey", "orders"),
            ("Idempotency-Key", "order-1"),
            ("ORDERS_KEY", "orders.created"),
            ("AUTHORIZATION_QUEUE", "payments"),
            ("SHOP_AUTH", "false"),
            ("PWD", "/home/me"),
        ] {
            assert!(!is_masked_variable(name, value), "{name}");
        }
    }

    #[test]
    fn the_credential_of_a_header_is_found_without_its_scheme() {
        for text in ["a=b,Authorization=Basic %,c=d", "-H 'authorization: bearer %'", "X-Api-Key: %", "Cookie: %"] {
            let text = text.replace('%', "YTpi==");
            let found: Vec<&str> = header_credentials(&text).into_iter().map(|range| &text[range]).collect();
            assert_eq!(found, ["YTpi=="], "{text}");
        }
        for text in ["authorization: declined", "Authorization: Bearer $TOKEN", "http://my-auth:8080/a"] {
            assert!(header_credentials(text).is_empty(), "{text}");
        }
    }
}
