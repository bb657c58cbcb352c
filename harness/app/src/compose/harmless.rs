//! Decides which values of variables may stay in a scenario that is committed.
//!
//! No rule recognizes every secret: `LOGIN=sesame` looks like any other setting. So a value stays only if each of its
//! parts is plainly harmless.

use std::collections::BTreeSet;

use ferret_scenario::text::{
    secret_names::is_flag,
    tokens::{self, Content},
};

use crate::compose::{draft::Draft, url, variables::PROJECT_NAME, words::HOLE};

/// No password is this short.
const SHORT_BYTES_MAX: usize = 3;
const UNITS: &str = "b d g gb gi gib h k kb ki kib m mb mi mib min minutes ms ns s sec seconds t us w %";
/// A setting with one of these words in its name has the name of something as its value.
const NAMING_WORDS: &str = "ADDR ADDRESS APP BACKEND BUCKET CHARSET COLLECTION DATABASE DB DBNAME DIR DIRECTORY DLQ DLX \
                            DRIVER ENCODING ENGINE ENV ENVIRONMENT EXCHANGE FILE FOLDER FORMAT GROUP HOST HOSTNAME HOSTS \
                            LANG LC LEVEL LOCALE MODE MODULE NAME NAMESPACE PATH PREFIX PROFILE PROFILES PYTHONPATH QUEUE \
                            QUEUES REGION ROLE ROUTING SCHEMA SERVER SERVICE SSLMODE STREAM TABLE TIMEZONE TOPIC TYPE TZ \
                            USER USERNAME VERSION VHOST";
const USUAL_WORDS: &str = "amqp always auto classic critical debug default dev development disable disabled docker enable \
                           enabled error guest http https info json local localhost never none null prod production \
                           quorum rabbitmq staging stderr stdout test testing text trace utf-8 utf8 warn warning";

/// The names that the scenario has anyway.
pub(crate) struct Harmless {
    names: BTreeSet<String>,
}

impl Harmless {
    pub(crate) fn of(draft: &Draft) -> Self {
        let mut names = BTreeSet::from_iter(draft.hosts.keys().cloned());
        names.extend(draft.variables.get(PROJECT_NAME));
        names.extend(draft.processes.iter().map(|process| process.name.clone()));
        names.extend(draft.cluster.vhost.clone());
        names.extend(draft.cluster.user.iter().filter_map(|user| user.as_literal().map(str::to_owned)));
        for server in &draft.servers {
            names.insert(server.name.clone());
            names.extend(server.user.iter().chain(&server.database).cloned());
        }
        Self { names }
    }

    /// `value` has a [`HOLE`] in place of each reference, password and token.
    pub(crate) fn is_value(&self, name: &str, value: &str) -> bool {
        let mut parts = value.split(|c: char| c.is_whitespace() || ",;&\"'{}[]".contains(c));
        parts.all(|part| self.is_part(name, part))
    }

    fn is_part(&self, name: &str, part: &str) -> bool {
        let before_sign = part.split('=').next().unwrap_or_default();
        if before_sign.contains("://") {
            return self.is_url(name, part);
        }
        if let Some((key, value)) = part.split_once('=') {
            return self.is_part(key, value);
        }

        let is_option = part.starts_with('-');
        let is_path = part.starts_with(['/', '.', '~']) || part.starts_with(HOLE) && part[1..].starts_with('/');
        if is_option || is_path || has_naming_word(name) {
            return true;
        }

        // This covers `db:5432`, and `shop:…@tcp(db)/shop`.
        part.split([HOLE, ':', '@', '/', '(', ')']).all(|word| self.is_word(word))
    }

    /// The host or the path of a server outside the project can be its only secret, as with a webhook.
    fn is_url(&self, name: &str, text: &str) -> bool {
        let (address, query) = text.split_once('?').unwrap_or((text, ""));
        let Some(url) = url::find_all(address).into_iter().next() else { return false };

        let host = &address[url.host];
        let is_own = !host.contains('.') || url::is_loopback(host) || self.names.contains(host);
        let is_store = url::ServerKind::of_scheme(&address[url.scheme]).is_some();
        let has_plain_path = is_own || is_store || address[url.path].split(['/', HOLE]).all(|word| self.is_word(word));
        let has_plain_host = !host.split('.').any(|label| tokens::is_token(label, Content::Other));
        has_plain_host && has_plain_path && (query.is_empty() || query.contains('=') && self.is_part(name, query))
    }

    fn is_word(&self, word: &str) -> bool {
        word.len() <= SHORT_BYTES_MAX
            || is_flag(word)
            || is_quantity(word)
            || self.names.contains(word)
            || is_among(word, USUAL_WORDS)
    }
}

/// Recognizes `30`, `0.5`, `256mb` and `10.0.0.1`.
fn is_quantity(word: &str) -> bool {
    let unit = word.trim_start_matches(|c: char| c.is_ascii_digit() || "._".contains(c));
    word.starts_with(|c: char| c.is_ascii_digit()) && (unit.is_empty() || is_among(unit, UNITS))
}

fn has_naming_word(name: &str) -> bool {
    let mut words = name.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).rev();
    let last = words.next().unwrap_or_default();

    // `DB_LOGIN` is no name, and `QUEUE_ORDERS`, `ROUTING_KEY` and `LC_ALL` are names.
    let leads = |word: &str| is_among(word, "EXCHANGE LC PROFILES QUEUE ROUTING TOPIC");
    is_among(last, NAMING_WORDS) || words.any(leads)
}

fn is_among(word: &str, list: &str) -> bool {
    list.split(' ').any(|listed| listed.eq_ignore_ascii_case(word))
}
