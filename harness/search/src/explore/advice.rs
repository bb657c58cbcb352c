//! Chooses the usual fix for a failed run of an exploration.
//!
//! The failure point alone does not show the mistake: a lost ack also exposes a race, or code that depends on the order
//! of messages. So a fix needs evidence on the wire, and is given with that evidence. If there is none, or if it
//! supports several fixes, there is no advice.

use std::collections::BTreeSet;

use ferret_analysis::flow::{Flow, Protocol};
use ferret_record::{
    Advice, Fact, Facts, FindingName, InvariantResult, ProcessRecord, RunResult, Source,
    traffic::{DeliveryTraffic, MessageTraffic, Traffic},
};
use ferret_scenario::{
    application::{Application, ProcessFault, ProtocolEvent},
    findings::is_finding,
};

use super::{observations::observations, point::Point};

/// In a live run, the frame that triggers a fault is recorded a moment after the fault's start.
const TRIGGER_DELAY_NS: u64 = 5_000_000;

pub struct FailedRun<'a> {
    pub application: &'a Application,
    pub point: &'a Point,
    pub run: &'a RunResult,
    pub events: &'a [ProtocolEvent],
    pub traffic: &'a Traffic,
    /// The traffic of the run without faults.
    pub baseline: &'a Traffic,
    pub flow: &'a Flow,
    pub processes: &'a [ProcessRecord],
}

/// The evidence about a mistake in the traffic of a failed run.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct Diagnosis {
    pub advice: Option<Advice>,
    /// Sentences about what happened, such as a refusal by the broker or the last error of a process.
    pub observations: Vec<String>,
    /// Whether each message that the failed check names was delivered more often than without faults.
    pub is_repeated: bool,
    /// Whether the process handled a SIGTERM, and exited with status 0.
    pub is_orderly_stop: bool,
}

/// The last fault of the run.
struct Fault<'a> {
    /// `None` for the kill of a node.
    kind: Option<ProcessFault>,
    /// The instance whose event triggered the fault.
    process: &'a str,
    began_ns: u64,
}

impl Fault<'_> {
    fn ends_process(&self) -> bool {
        matches!(self.kind, Some(ProcessFault::Kill | ProcessFault::PowerLoss | ProcessFault::Stop))
    }

    fn follows(&self, at_ns: u64) -> bool {
        at_ns <= self.began_ns + TRIGGER_DELAY_NS
    }
}

impl<'a> FailedRun<'a> {
    pub fn diagnose(&self) -> Diagnosis {
        let check = self.run.violated().find(|result| result.finding.source == Source::Check);
        let named = check.map(|check| self.named_messages(check)).unwrap_or_default();
        let is_repeated = |id: &&str| deliveries(self.traffic, id).count() > deliveries(self.baseline, id).count();
        Diagnosis {
            advice: self.advice(),
            observations: observations(self.run, self.flow, self.processes),
            is_repeated: !named.is_empty() && named.iter().all(is_repeated),
            is_orderly_stop: self.traffic.has_orderly_stop,
        }
    }

    fn advice(&self) -> Option<Advice> {
        // If the broker has broken a promise, the application need not change.
        if self.run.violated().any(|it| it.finding.source == Source::Ferret && !is_finding(&it.name)) {
            return None;
        }

        let fault = self.last_fault();
        let of_run = self.run.violated().filter_map(|result| result.finding.advice.clone());
        let of_point = fault.iter().flat_map(|fault| [self.ignored_cancel(fault), self.stale_tag(fault)]);
        let earliest = Advice::earliest(of_point.chain([self.for_lost_writes()]).flatten().chain(of_run));

        // A finding is about the use of AMQP, which comes before the work that a check names.
        let has_finding =
            self.run.violated().any(|it| it.finding.source == Source::Ferret && it.name != FindingName::Effects);
        let check = self.run.violated().find(|it| it.finding.source != Source::Ferret && !has_finding);
        earliest.or_else(|| self.for_check(check?, &fault?))
    }

    /// Returns `None` unless the fault was aimed at an AMQP event, and had an effect.
    fn last_fault(&self) -> Option<Fault<'a>> {
        let last = self.run.faults.iter().max_by_key(|fault| fault.began_ns)?;
        if !last.bit {
            return None;
        }
        Some(Fault {
            kind: self.point.site.as_ref()?.fault,
            process: self.point.target(self.events)?,
            began_ns: last.began_ns?,
        })
    }

    /// A power loss is tried only if no crash has failed, so the lost writes make the difference.
    fn for_lost_writes(&self) -> Option<Advice> {
        let lost = self.run.faults.iter().map(|fault| &fault.lost_writes).find(|lost| !lost.is_empty())?;
        let evidence = format!("the runs with a mere crash passed, and the power loss undid {lost}");
        Facts::from(Fact::UnsyncedWritesLost).because(evidence)
    }

    fn ignored_cancel(&self, fault: &Fault<'_>) -> Option<Advice> {
        let own = self.traffic.connections.iter().filter(|connection| connection.process == fault.process);
        let last_subscribed = own.flat_map(|connection| &connection.subscriptions).map(|it| it.at_ns).max()?;
        if fault.kind != Some(ProcessFault::Cancel) || last_subscribed > fault.began_ns {
            return None;
        }

        let evidence = format!("{} sent no `basic.consume` after the broker had cancelled its consumer", fault.process);
        Facts::of(&[Fact::ConsumerCancelled, Fact::ConsumerStopped]).because(evidence)
    }

    /// Returns the ids of the messages that the last line of a failed check names.
    fn named_messages(&self, check: &InvariantResult) -> Vec<&'a str> {
        let messages = self.traffic.messages.iter().chain(&self.baseline.messages);
        let ids: BTreeSet<&str> = messages.filter_map(|message| message.id.as_deref()).collect();
        let line = check.lost.as_deref().unwrap_or_default();
        let words = line.split(|c: char| c.is_whitespace() || "\"'`,;=()[]{}<>".contains(c));
        let find = |word: &str| ids.get(word).or_else(|| ids.get(word.trim_end_matches(['.', ':', '!']))).copied();
        words.filter_map(find).collect()
    }

    /// The check passed without the crash, and passes if the process crashes just after an ordinary ack.
    fn stale_tag(&self, fault: &Fault<'_>) -> Option<Advice> {
        if !self.point.tests_stale_tag() {
            return None;
        }

        let all = self.traffic.messages.iter().flat_map(|message| &message.deliveries);
        let before_crash =
            all.filter(|it| it.process == fault.process && it.acked_ns.is_some_and(|at| fault.follows(at)));
        let last = before_crash.filter(|it| it.earlier_holder.is_some()).max_by_key(|it| it.acked_ns)?;
        let evidence = format!(
            "just before the crash, {} acked delivery tag {}. It had held that tag on its lost channel, and the new \
             channel had given it to another message",
            fault.process, last.tag
        );
        Facts::from(Fact::StaleTag).because(evidence)
    }

    /// Returns the fix that fits every message which a failed check names.
    fn for_check(&self, check: &InvariantResult, fault: &Fault<'_>) -> Option<Advice> {
        let mut advice = self.named_messages(check).into_iter().map(|id| self.for_message(id, fault));
        let first = advice.next()??;
        advice.all(|other| other.is_some_and(|other| other.remedy == first.remedy)).then_some(first)
    }

    fn for_message(&self, id: &str, fault: &Fault<'_>) -> Option<Advice> {
        let lost = self.never_published(id, fault).or_else(|| self.acked_before_crash(id, fault));
        let repeated = self.acked_twice(id).or_else(|| self.interrupted(id, fault));
        lost.xor(repeated)
    }

    /// The process published this id without faults. In this run it left the id out, and published later messages.
    fn never_published(&self, id: &str, fault: &Fault<'_>) -> Option<Advice> {
        let process = fault.process;
        let group = self.application.processes.iter().find(|group| group.name == self.point.group)?;
        let instances = group.instances();
        let has_arrived = |message: &MessageTraffic| {
            instances.contains(&message.publisher) && (message.is_confirmed || !message.deliveries.is_empty())
        };
        let is_missing = with_id(self.baseline, id).any(has_arrived) && !with_id(self.traffic, id).any(has_arrived);

        // A message that the fault has held is not a later one, so the order is that of the run without faults.
        let after_missing = self.baseline.messages.iter().skip_while(|message| message.id.as_deref() != Some(id));
        let later_ids: BTreeSet<&str> = after_missing.filter_map(|message| message.id.as_deref()).collect();
        let is_later = |message: &MessageTraffic| {
            message.published_ns > fault.began_ns && message.id.as_deref().is_some_and(|it| later_ids.contains(it))
        };
        if !is_missing || !self.traffic.messages.iter().any(|message| is_later(message) && has_arrived(message)) {
            return None;
        }

        let is_input = |delivery: &&DeliveryTraffic| instances.contains(&delivery.process);
        if deliveries(self.traffic, id).filter(is_input).any(|delivery| delivery.acked_ns.is_some()) {
            let evidence = format!("{process} acked {id}, and its own message with that id reached no queue");
            return Facts::of(&[Fact::OutputMissing, Fact::InputAcked]).because(evidence);
        }
        // A relay cannot forward a message that it never received.
        let is_relay = deliveries(self.baseline, id).any(|delivery| is_input(&delivery));
        let evidence = format!("{id} reached no queue, and {process} went on with later messages");
        Facts::from(Fact::OutputMissing).with(Fact::StoredBeforePublish, !is_relay).because(evidence)
    }

    /// The ack of this id was the last one before the process was killed, and the broker did not deliver it again.
    fn acked_before_crash(&self, id: &str, fault: &Fault<'_>) -> Option<Advice> {
        let ack_before_fault = |delivery: &DeliveryTraffic| {
            delivery.acked_ns.filter(|acked| delivery.process == fault.process && fault.follows(*acked))
        };
        let last_ack = self.traffic.messages.iter().flat_map(|it| &it.deliveries).filter_map(ack_before_fault).max()?;
        let acked = deliveries(self.traffic, id).find(|delivery| ack_before_fault(delivery) == Some(last_ack))?;
        let came_again = deliveries(self.traffic, id).any(|other| other.queue == acked.queue && other.at_ns > last_ack);
        if acked.has_automatic_ack {
            let evidence = format!("{} received {id} with an automatic ack before the fault", fault.process);
            return Facts::from(Fact::AutomaticAck).because(evidence);
        }
        let evidence = format!("{id} was the last message that {} acked before the fault", fault.process);
        Facts::NONE.with(Fact::AckedBeforeWrite, fault.ends_process() && !came_again).because(evidence)
    }

    /// Consumers of one queue finished this id more often than without faults.
    fn acked_twice(&self, id: &str) -> Option<Advice> {
        let acks = |traffic: &Traffic, queue: &str| {
            deliveries(traffic, id).filter(|delivery| delivery.queue == queue && delivery.acked_ns.is_some()).count()
        };
        let is_repeated = |queue: &str| acks(self.traffic, queue) > acks(self.baseline, queue).max(1);
        // In a chain of queues, the last consumer is the one whose work is not a mere forwarding.
        let last = deliveries(self.traffic, id).filter(|it| is_repeated(&it.queue)).max_by_key(|it| it.at_ns)?;
        let count = acks(self.traffic, &last.queue);
        self.repeated_work(&last.process)
            .because(format!("{count} deliveries of {id} from queue {} were acked", last.queue))
    }

    /// No transaction can include a request to another service, so a process that sends one gets no such advice.
    fn repeated_work(&self, process: &str) -> Facts {
        let mut calls = self.flow.calls.iter().filter(|call| call.client.process == process);
        let calls_a_service = calls.any(|call| call.protocol == Protocol::Http && call.is_write());
        Facts::NONE.with(Fact::RepeatedWrite, !calls_a_service)
    }

    /// The process was killed while it held this id, and the redelivery was acked in the original order.
    ///
    /// After a mere loss of the connection, a stale delivery tag would look the same. And if a later message overtook
    /// the redelivery, the check may be about order.
    fn interrupted(&self, id: &str, fault: &Fault<'_>) -> Option<Advice> {
        let was_held = |delivery: &&DeliveryTraffic| {
            delivery.process == fault.process && fault.follows(delivery.at_ns) && delivery.acked_ns.is_none()
        };
        let held = deliveries(self.traffic, id).find(was_held)?;
        let acked = deliveries(self.traffic, id).filter(|it| it.queue == held.queue).find_map(|it| it.acked_ns)?;
        let later = self.traffic.messages.iter().skip_while(|message| message.id.as_deref() != Some(id));
        let was_overtaken = later
            .flat_map(|message| &message.deliveries)
            .any(|other| other.queue == held.queue && other.acked_ns.is_some_and(|at| at < acked));
        if was_overtaken || !fault.ends_process() {
            return None;
        }

        let process = fault.process;
        let evidence = format!("the fault ended {process} before its ack of {id}, which was then delivered again");
        self.repeated_work(process).with(Fact::ExitedBeforeAck, self.traffic.has_orderly_stop).because(evidence)
    }
}

fn with_id<'a>(traffic: &'a Traffic, id: &'a str) -> impl Iterator<Item = &'a MessageTraffic> {
    traffic.messages.iter().filter(move |message| message.id.as_deref() == Some(id))
}

fn deliveries<'a>(traffic: &'a Traffic, id: &'a str) -> impl Iterator<Item = &'a DeliveryTraffic> {
    with_id(traffic, id).flat_map(|message| &message.deliveries)
}
