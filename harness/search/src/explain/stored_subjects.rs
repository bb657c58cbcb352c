//! Recovers the subjects of a finding from its sentences, for a stored record that has no typed subjects.

use ferret_events::{History, Victim};
use ferret_record::{InvariantResult, Subjects};
use warren_platform::GroupId;

use crate::explain::{MessageName, excerpt::KeptMessages, narrator::Narrator};

impl Narrator<'_> {
    pub(crate) fn subjects_from_sentences(&self, result: &InvariantResult) -> Subjects {
        let ledger = &self.ledger;
        let mut subjects = Subjects::default();

        let text = text_of(result);
        subjects.queues.extend(ledger.groups_in(&text).into_iter().map(str::to_owned));
        for participant in ledger.named_in(&text) {
            match participant {
                Victim::Node(node) => subjects.nodes.insert(node.to_string()),
                Victim::Client(client) => subjects.clients.insert(ledger.history.clients[client.0 as usize].clone()),
            };
        }

        let mut sentences = vec![explanation_of(result)];
        for event in &result.witness {
            sentences.push(event.what.clone());
            let position = self.positions_at(event.at_ns).find(|at| ledger.format_event(*at) == *event);
            subjects.releases.extend(position.and_then(|at| ledger.release_at(at)));
        }
        subjects.messages = self.messages_in(&sentences.join(" ")).iter().map(ToString::to_string).collect();
        subjects
    }

    /// Returns the messages that `text` mentions, without duplicates. Messages mentioned by name or as `message 7 of
    /// orders` come first, in text order. The messages of entries mentioned as `entry 12 of orders` follow.
    pub fn messages_in(&self, text: &str) -> Vec<MessageName> {
        let separates = |c: char| c.is_whitespace() || ",;:()".contains(c);
        let words: Vec<&str> =
            text.split(separates).map(|word| word.trim_end_matches('.')).filter(|word| !word.is_empty()).collect();
        let places = 0..words.len();
        // Direct mentions come first, because the mention of an entry may refer to any of its messages, or to none.
        let named = places.clone().flat_map(|place| self.parse_message_reference(&words[place..]));
        let in_entries = places.flat_map(|place| self.parse_entry_reference(&words[place..]));
        let mut found: Vec<MessageName> = Vec::new();
        for name in named.chain(in_entries) {
            if !found.contains(&name) {
                found.push(name);
            }
        }
        found
    }

    /// Parses a message reference at the start of `words`: a name, or `message N of QUEUE`.
    fn parse_message_reference(&self, words: &[&str]) -> Option<MessageName> {
        if let ["message", number, "of", queue, rest @ ..] = words
            && let Some((group, number)) = self.resolve_in_queue(number, queue, rest)
        {
            return self.message_by_number(group, number);
        }
        self.message(words.first()?).ok()
    }

    /// If `words` starts with `entry N of QUEUE`, returns the messages that this entry enqueued.
    fn parse_entry_reference(&self, words: &[&str]) -> Vec<MessageName> {
        let ["entry", index, "of", queue, rest @ ..] = words else { return Vec::new() };
        let term = match rest {
            ["term", term, ..] => term.parse().ok(),
            _ => None,
        };
        self.resolve_in_queue(index, queue, rest)
            .map(|(group, index)| self.messages_in_entry(group, index, term))
            .unwrap_or_default()
    }

    /// Resolves `number` and `queue` to a group and an integer. A redeclared queue restarts its numbering, so the first
    /// timestamp in `rest` selects the incarnation of the queue.
    fn resolve_in_queue(&self, number: &str, queue: &str, rest: &[&str]) -> Option<(GroupId, u64)> {
        let seconds = rest.windows(2).find_map(|pair| pair[0].parse::<f64>().ok().filter(|_| pair[1] == "s"));
        let events = &self.ledger.history.events;
        // Times are written in whole milliseconds.
        let until = seconds.map(|seconds| events.partition_point(|event| event.at.seconds() < seconds + 0.001));
        Some((self.group_of(queue, until)?, number.parse().ok()?))
    }
}

impl KeptMessages {
    pub(crate) fn add_from_sentences(&mut self, history: &History, result: &InvariantResult) {
        let text = explanation_of(result);
        let words: Vec<&str> = text.split([' ', ',', ';', ':']).collect();
        for word in &words {
            self.add_name(history, word);
        }

        let numbered = words.windows(2).filter(|pair| pair[0] == "message");
        self.numbers.extend(numbered.filter_map(|pair| pair[1].parse::<u64>().ok()));
    }
}

/// Returns the explanation and the witness events as one string, without the fault events.
fn text_of(result: &InvariantResult) -> String {
    let mut text = explanation_of(result);
    for event in result.deeds() {
        text += &format!(" {} {}", event.who, event.what);
    }
    text
}

/// Returns the explanation as it was stored, with the output of a process.
fn explanation_of(result: &InvariantResult) -> String {
    result.details().map(|details| details.to_string()).unwrap_or_default()
}
