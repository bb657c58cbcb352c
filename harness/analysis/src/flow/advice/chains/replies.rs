//! Finds the reply that a client has taken for the answer to another request.

use std::collections::BTreeSet;

use ferret_record::Fact;

use super::{Chain, Effect, Tracer};
use crate::flow::{Flow, Message, Word};

/// The delivery of a message that has the `correlation_id` of one of its consumer's requests.
struct Reply<'a> {
    work: usize,
    message: &'a Message,
    /// Whether its request had been answered already, or its client had sent a later one.
    is_stale: bool,
}

impl Tracer<'_> {
    pub(super) fn wrong_reply(&self) -> Option<Chain> {
        if self.damage.effect != Effect::Changed {
            return None;
        }

        let own = self.replies(self.flow);
        let usual = self.replies(self.usual);
        let count_stale = |replies: &[Reply<'_>]| replies.iter().filter(|reply| reply.is_stale).count();
        if count_stale(&own) <= count_stale(&usual) {
            return None;
        }

        // The right value has arrived, and the row has that of another reply.
        let with =
            |value: &BTreeSet<Word>| own.iter().find(|it| it.message.words.iter().any(|word| value.contains(word)));
        let values = with(&self.damage.wrong_value).zip(with(&self.damage.usual_value));
        let has_other_value =
            values.is_some_and(|(wrong, right)| wrong.message.correlation_id != right.message.correlation_id);

        // The client may compute the value. If the server has given only its usual answers, the client is wrong.
        let usual_bodies: BTreeSet<u64> = usual.iter().map(|reply| reply.message.body_hash).collect();
        let has_usual_answers = own.iter().all(|reply| usual_bodies.contains(&reply.message.body_hash));
        if !has_other_value && !has_usual_answers {
            return None;
        }

        let stale = own.iter().find(|reply| reply.is_stale)?;
        let client = &self.flow.works[stale.work].peer.group;
        let summary = format!(
            "{client} received the reply {}, whose `correlation_id` was that of a request that it had finished or given up",
            stale.message.description
        );
        Some(self.finish(&[stale.work], summary, Fact::WrongReplyUsed.into(), (client, "replies")))
    }

    /// Returns the replies to the writers of the row, in order.
    fn replies<'f>(&self, flow: &'f Flow) -> Vec<Reply<'f>> {
        let requests: Vec<&Message> = flow.messages.iter().filter(|message| message.has_reply_address).collect();
        let mut answered = BTreeSet::new();
        let mut replies = Vec::new();

        for (index, work) in flow.works.iter().enumerate() {
            let Some(message) = flow.message_of(work).filter(|message| !message.has_reply_address) else { continue };
            let Some(id) = message.correlation_id.filter(|_| self.damage.writers.contains(&work.peer.group)) else {
                continue;
            };

            let mut sent = requests.iter().filter(|it| it.publisher == work.peer.process && it.published < work.began);
            let is_of_latest = sent.clone().next_back().is_some_and(|latest| latest.correlation_id == Some(id));
            if sent.any(|request| request.correlation_id == Some(id)) {
                replies.push(Reply { work: index, message, is_stale: !answered.insert(id) || !is_of_latest });
            }
        }
        replies
    }
}
