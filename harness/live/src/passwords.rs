//! Masks the passwords of URLs in text that is printed or stored.
//!
//! The URLs may be malformed, for example by a password that is not percent-encoded. So a password is everything from
//! the first `:` of the login to the last `@` before the next URL, which may mask too much.

const MASK: &str = "PASSWORD";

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
