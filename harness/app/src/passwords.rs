//! Masks the passwords of URLs in text that is printed or stored.
//!
//! The URLs may be malformed, for example by a password that is not percent-encoded. So a password is everything from
//! the first `:` of the login to the last `@` before the next URL, which may mask too much.

use ferret_scenario::application::{Application, is_secret_name};

const MASK: &str = "PASSWORD";
/// Masking a shorter value would garble ordinary words.
const SECRET_BYTES_MIN: usize = 6;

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
        self.0.iter().fold(mask_urls_in(text), |text, secret| text.replace(secret, MASK))
    }
}

/// Returns the text of a scenario without the passwords of its variables and URLs.
pub fn mask_scenario(text: &str, application: &Application) -> String {
    let (mut text, mut spans) = (text.to_owned(), Vec::from_iter(application.secrets.iter().map(|(_, span)| span)));
    spans.sort_by_key(|span| span.start);
    spans.into_iter().rev().for_each(|span| text.replace_range(span.clone(), &format!("\"{MASK}\"")));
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
    fn text_outside_urls_is_unchanged() {
        let line = "12:00 http://h:1 n1@localhost --url=amqp://u:PASSWORD@h a:b@c";
        assert_eq!(mask_urls_in(&line.replace(MASK, "secret")), line);
    }
}
