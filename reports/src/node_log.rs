//! The log lines of RabbitMQ nodes in virtual time, and which of them matter to a reader.

/// The length of a line's summary, in characters.
const SUMMARY_CHARACTERS_MAX: usize = 200;

/// Parts of the messages with which Ra and mirrored queues report a change of leader.
const ELECTION_PHRASES: [&str; 5] = ["-> candidate", "-> leader", "leader -> ", "new leader", "Promoting"];

/// One entry of a node's log. Its text may have several lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeLine {
    /// Virtual nanoseconds since the start of the load. The lines of the boot have time 0.
    pub at_ns: u64,
    pub node: String,
    /// The log level, in any letter case.
    pub level: String,
    pub text: String,
}

/// Why a line is notable, the most important reason first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Topic {
    Error,
    /// An election, or a node that has come up or gone down.
    Cluster,
    Warning,
}

impl NodeLine {
    /// Returns whether the line is an error, a warning, an election, or about a node going up or down.
    pub fn is_notable(&self) -> bool {
        self.topic().is_some()
    }

    /// Returns the beginning of the text, on one line.
    pub fn summary(&self) -> String {
        shortened(&self.text.split_whitespace().collect::<Vec<_>>().join(" "), SUMMARY_CHARACTERS_MAX)
    }

    pub(crate) fn topic(&self) -> Option<Topic> {
        let level = self.level.to_ascii_lowercase();
        if ["err", "crit", "alert", "emerg"].iter().any(|prefix| level.starts_with(prefix)) {
            return Some(Topic::Error);
        }
        let text = self.text.lines().next().unwrap_or_default().trim_end();
        let is_election = ELECTION_PHRASES.iter().any(|phrase| text.contains(phrase));
        let is_up_or_down = text.ends_with(" up") || text.ends_with(" down") || text.contains(" down: ");
        let is_about_node = (text.contains("node ") && is_up_or_down) || text.contains("Server startup complete");
        if is_election || is_about_node {
            return Some(Topic::Cluster);
        }
        level.starts_with("warn").then_some(Topic::Warning)
    }
}

pub(crate) fn shortened(text: &str, characters_max: usize) -> String {
    match text.char_indices().nth(characters_max) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_warnings_elections_and_lost_nodes_are_notable() {
        for (level, text, topic) in [
            ("ERROR", "** Generic server <0.1.0> terminating", Some(Topic::Error)),
            ("warning", "closing AMQP connection", Some(Topic::Warning)),
            ("NOTICE", "queue 'q' in vhost '/': candidate -> leader in term: 2", Some(Topic::Cluster)),
            ("INFO", "node rabbit@n2 down: net_tick_timeout", Some(Topic::Cluster)),
            ("INFO", "accepting AMQP connection", None),
        ] {
            let line = NodeLine { at_ns: 0, node: "n1".to_owned(), level: level.to_owned(), text: text.to_owned() };
            assert_eq!(line.topic(), topic, "{text}");
        }
    }
}
