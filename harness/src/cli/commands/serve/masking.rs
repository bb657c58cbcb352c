//! Removes passwords from stored commands before they are shown. Records of earlier versions may contain any.

use crate::{
    live::{mask_passwords, mask_urls_in},
    scenario::application::is_secret_name,
};

/// Masks the passwords of URLs, and ends the command at the first secret option or variable.
///
/// The rest is omitted because the end of the value is uncertain, for example inside the script of `sh -c`.
pub(super) fn mask_command(command: &str) -> String {
    // A quoted URL can contain spaces.
    let mask = |part: &str| if part.contains("://") { mask_passwords(part) } else { part.to_owned() };
    let command: String = mask_urls_in(command).split_inclusive('\'').map(mask).collect();
    let mut end = 0;
    for word in command.split_inclusive(|c: char| c.is_whitespace() || c == '=') {
        end += word.len();
        // In a URL, only the name of a query parameter counts.
        let name = word.rsplit(['?', '&', '\'', '"']).find(|part| !part.trim().is_empty()).unwrap_or(word);
        let takes_value = end < command.len() && (name.starts_with('-') || name.ends_with('='));
        if takes_value && is_secret_name(&name.replace('-', "_")) {
            return format!("{}…", &command[..end]);
        }
    }
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_in_urls_options_and_variables_are_removed() {
        for (command, shown) in [
            ("app 'amqp://u:a b@h/?heartbeat=5' -v", "app 'amqp://u:PASSWORD@h/?heartbeat=5' -v"),
            ("app amqp://u:x@h --password 'a b' -v", "app amqp://u:PASSWORD@h --password …"),
            ("app '--api-key=a=b'", "app '--api-key=…"),
            ("sh -c 'PGPASSWORD=\"a b\" app'", "sh -c 'PGPASSWORD=…"),
            ("app 'pg://h/db?user=u&password=x'", "app 'pg://h/db?user=u&password=…"),
        ] {
            assert_eq!(mask_command(command), shown);
        }
    }

    #[test]
    fn a_command_without_passwords_is_unchanged() {
        let command = "ferret live tokens.toml --broker 'amqp://u:PASSWORD@h?heartbeat=5' -- pytest password.py -x";
        assert_eq!(mask_command(command), command);
    }
}
