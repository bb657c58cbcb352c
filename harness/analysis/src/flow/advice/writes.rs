//! The remedies for a write that the handling of a message repeated or omitted.

use std::collections::BTreeSet;

use ferret_record::{Advice, Fact, Facts, Remedy};

use super::{Runs, has_changed_data, has_same_object, is_acked, is_read};
use crate::flow::{Call, Origin, Protocol, RequestKind, effects::Difference};

impl Runs<'_> {
    pub fn advice_for(&self, difference: &Difference) -> Option<Advice> {
        let flow = self.run.flow;
        let work = &flow.works[difference.works[0]];
        let advice = match difference.calls[..] {
            [first, second, ..] => repeated(&flow.calls[first], &flow.calls[second])?,
            _ => self.omitted(difference)?,
        };

        // A key belongs to one request. Any other mistake in a handler can affect each of its writes.
        let needs_key = matches!(advice.remedy, Remedy::IdempotencyKey | Remedy::SameIdempotencyKey);
        let site = if needs_key { &difference.statement.name } else { flow.name_of(work) };
        Some(advice.at(&work.peer.group, site))
    }

    /// Returns the remedy for a check that fails without faults, if a handler gave up on a row that was uncommitted.
    pub fn advice_without_faults(&self) -> Option<Advice> {
        let flow = self.run.flow;
        // A handler that publishes may have scheduled its own retry.
        let publishers: BTreeSet<usize> = flow.messages.iter().filter_map(|message| message.work).collect();
        let has_given_up = |work: &usize| {
            // A framework may store the handler's error in Redis.
            let has_worked = self.run.calls(*work).any(|it| it.protocol != Protocol::Redis && has_changed_data(it));
            is_acked(&flow.works[*work]) && !has_worked && !publishers.contains(work)
        };

        (0..flow.works.len()).filter(has_given_up).find_map(|work| self.read_before_commit(work))
    }

    fn omitted(&self, difference: &Difference) -> Option<Advice> {
        let works = &self.run.flow.works;
        let last_acked = difference.works.iter().copied().rfind(|work| is_acked(&works[*work]))?;

        self.read_before_commit(last_acked)
            .or_else(|| self.early_ack(difference))
            .or_else(|| self.swallowed_error(last_acked))
            .or_else(|| self.ack_during_outage(&difference.statement.server, last_acked))
            .or_else(|| self.early_marker(difference, last_acked))
            .or_else(|| self.skipped_redelivery(last_acked))
    }

    /// The handler found no row, and the publisher's transaction on that table was open at the publish.
    fn read_before_commit(&self, work: usize) -> Option<Advice> {
        let message = self.run.flow.message_of(&self.run.flow.works[work])?;
        let read = self.run.calls(work).find(|call| is_read(call) && call.rows() == Some(0))?;
        let write = self.run.calls(message.work?).find(|call| call.is_write() && has_same_object(call, read))?;

        let was_uncommitted = !has_changed_data(write) || self.run.commit_of(write) > read.sent;
        Facts::NONE.with(Fact::ReadBeforeCommit, was_uncommitted).because(format!(
            "{} found no row, because {} had not committed its {}",
            read.request.name, write.client.process, write.request.name
        ))
    }

    /// Even without faults, the handler acks before each such write has been answered.
    fn early_ack(&self, difference: &Difference) -> Option<Advice> {
        let flow = self.reference.flow;
        let group = &self.run.flow.works[difference.works[0]].peer.group;
        let follows_ack = |call: &Call| {
            let answered = call.reply.as_ref().map_or(call.sent, |(at, _)| *at).max(self.reference.commit_of(call));
            call.work.and_then(|work| flow.works[work].ended).is_some_and(|acked| acked < answered)
        };

        let own = flow.calls.iter().filter(|call| call.client.group == *group);
        let mut writes = own.filter(|call| flow.statement(call) == difference.statement).peekable();
        let name = &difference.statement.name;
        let facts = Facts::NONE.with(Fact::AckedBeforeWrite, writes.peek().is_some() && writes.all(follows_ack));
        facts.because(format!("{group} acks before its {name} has succeeded"))
    }

    /// A request failed, the handler did not turn to that server again, and it acked.
    fn swallowed_error(&self, work: usize) -> Option<Advice> {
        let flow = self.run.flow;
        let handler = &flow.works[work];
        let acked = handler.ended?;
        let mut requests = self.run.calls(work).filter(|call| call.sent < acked && !is_cleanup(call));
        let failed = requests.clone().rfind(|call| call.has_failed())?;
        if requests.any(|it| it.server == failed.server && it.sent > failed.sent) || self.has_published_retry(work) {
            return None;
        }

        let evidence =
            format!("{} acked the message after its {} had failed", handler.peer.process, failed.request.name);
        Facts::from(Fact::AckedAfterError).because(evidence)
    }

    /// A request that cannot connect is not seen, so the evidence is that its server was down.
    fn ack_during_outage(&self, server: &str, work: usize) -> Option<Advice> {
        let handler = &self.run.flow.works[work];
        let acked = handler.ended?;
        let last_change = self.run.flow.changes.iter().rfind(|it| it.process == server && it.at_ns <= acked.at_ns)?;
        if last_change.end.is_none() || self.has_published_retry(work) {
            return None;
        }
        let evidence = format!("{} acked the message while {server} was down", handler.peer.process);
        Facts::from(Fact::AckedAfterError).because(evidence)
    }

    /// After a swallowed error, the next message was acked without any request. A broken connection fails unseen.
    pub(super) fn acks_on_broken_connection(&self) -> Option<Advice> {
        let flow = self.run.flow;
        let mut acked = (0..flow.works.len()).filter(|work| is_acked(&flow.works[*work]));
        let (first, advice) = acked.by_ref().find_map(|work| Some((&flow.works[work], self.swallowed_error(work)?)))?;

        let name = flow.name_of(first);
        let next =
            acked.find(|work| flow.works[*work].peer == first.peer && flow.name_of(&flow.works[*work]) == name)?;
        if self.run.calls(next).next().is_some() {
            return None;
        }
        let evidence = format!("{}, and acked the next one without a request", advice.evidence?);
        Some(Facts::from(Fact::AckedAfterError).because(evidence)?.at(&first.peer.group, name))
    }

    fn has_published_retry(&self, work: usize) -> bool {
        let flow = self.run.flow;
        let task = flow.name_of(&flow.works[work]);
        flow.messages.iter().any(|message| message.work == Some(work) && message.name.as_deref() == Some(task))
    }

    /// An interrupted attempt committed another write. The next attempt met that write, and did nothing more.
    fn early_marker(&self, difference: &Difference, work: usize) -> Option<Advice> {
        let is_data = |call: &&Call| call.is_write() || is_read(call);
        let last = self.run.calls(work).rfind(is_data)?;
        let is_marker = |call: &&Call| {
            let is_of_earlier_attempt = call.work != last.work || call.has_failed();
            has_changed_data(call) && call.sent < last.sent && is_of_earlier_attempt && has_same_object(call, last)
        };
        let marker = difference.works.iter().flat_map(|work| self.run.calls(*work)).find(is_marker)?;

        Facts::of(&[Fact::SkippedRedelivery, Fact::StoresMessageId]).because(format!(
            "the first attempt stored its {} without {}, and the next attempt skipped the message",
            marker.request.name, difference.statement.name
        ))
    }

    fn skipped_redelivery(&self, work: usize) -> Option<Advice> {
        let handler = &self.run.flow.works[work];
        let is_redelivery = matches!(handler.origin, Origin::Delivery { is_redelivery: true, .. });
        let evidence = format!("{} acked the redelivery without a request", handler.peer.process);
        Facts::NONE
            .with(Fact::SkippedRedelivery, is_redelivery && self.run.calls(work).next().is_none())
            .because(evidence)
    }
}

fn repeated(first: &Call, second: &Call) -> Option<Advice> {
    let name = &first.request.name;

    // No transaction can include a request to another service.
    if first.protocol == Protocol::Http {
        let has_key = first.request.idempotency_key.or(second.request.idempotency_key).is_some();
        let evidence = format!("{name} was repeated {}", if has_key { "with another key" } else { "without a key" });
        return Facts::from(Fact::RepeatedRequest).with(Fact::HasIdempotencyKey, has_key).because(evidence);
    }

    if first.work != second.work {
        let evidence = format!("two deliveries of the message each committed {name}");
        return Facts::from(Fact::RepeatedWrite).because(evidence);
    }
    let facts = Facts::NONE.with(Fact::RetriedCommittedWrite, first.connection != second.connection);
    facts.because(format!("{name} was committed, and repeated on a new connection"))
}

/// A client sends these after an error, whether or not it retries.
fn is_cleanup(call: &Call) -> bool {
    let is_rollback = matches!(call.request.kind, RequestKind::Rollback | RequestKind::RollbackToSavepoint);
    !call.has_failed() && (is_rollback || call.is_overhead())
}
