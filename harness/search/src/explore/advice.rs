//! Chooses the usual fix for a failed run of an exploration.
//!
//! The failure point alone does not show the mistake: a lost ack also exposes a race, or code that depends on the order
//! of messages. So a fix needs evidence on the wire, and is given with that evidence. If there is none, or if it
//! supports several fixes, there is no advice.

use std::collections::BTreeSet;

use ferret_flow::story::OVERTAKES;
use ferret_model::{
    application::{Application, POWER_LOSS_UNDID, ProcessFault, ProtocolEvent},
    findings::EFFECTS,
};
use ferret_record::traffic::{DeliveryTraffic, MessageTraffic, Traffic};
use ferret_reports::{InvariantResult, RunRecord, WorkStory};

use super::{
    Point,
    causes::{is_check, summary},
};

const ACK_LAST: &str = "Ack only after the work is stored, and after the confirms of the messages that it publishes";
const SKIP_REPEATS: &str = "Store the message's id in the same transaction as the work, and skip ids that are stored";
const WORK_ATOMICALLY: &str = "If the work was repeated, skipped or half done, store it in one transaction with the \
                               message's id, and skip only ids that are stored";
const KEEP: &str = "Store the message with the work that causes it, and publish it until it is confirmed. Only then \
                    mark it as sent";
const WRITE_ATOMICALLY: &str = "Compute the new value in the write itself, make the write conditional on a version, or \
                                lock the row from the read to the commit";
const FINISH_FIRST: &str = "On SIGTERM, stop consuming, and ack the work in progress before closing the connection";
const DROP_STALE_TAGS: &str = "Keep each delivery's channel with it, and drop its ack if that channel has closed";
const SYNC_FIRST: &str = "Make each write durable before the ack or the publish that depends on it: call `fsync` on \
                          the file, or switch on the synchronous commits of the database";
const SUBSCRIBE_AGAIN: &str = "Handle `basic.cancel` by subscribing again";

/// Separates a fix from its evidence.
const EVIDENCE: &str = ". Evidence: ";

/// The findings about the application begin with this. The other results are about the broker, or are checks.
const FINDING_PREFIX: &str = "app-";

/// In a live run, the frame that triggers a fault is recorded a moment after the fault's start.
const TRIGGER_DELAY_NS: u64 = 5_000_000;

pub struct FailedRun<'a> {
    pub application: &'a Application,
    pub point: &'a Point,
    pub run: &'a RunRecord,
    pub events: &'a [ProtocolEvent],
    pub traffic: &'a Traffic,
    /// The traffic of the run without faults.
    pub baseline: &'a Traffic,
    pub story: Option<&'a WorkStory>,
}

/// The evidence about a mistake in the traffic of a failed run.
#[derive(Clone, Debug, Default)]
pub struct Diagnosis {
    /// The usual fix, followed by its evidence.
    pub usual_fix: Option<String>,
    /// Whether each message that the failed check names was delivered more often than without faults.
    pub is_repeated: bool,
    /// Whether the process handled a SIGTERM, and exited with status 0.
    pub is_orderly_stop: bool,
}

impl Diagnosis {
    /// Returns the fix without its evidence.
    pub(super) fn fix(&self) -> Option<&str> {
        self.usual_fix.as_deref()?.split(EVIDENCE).next()
    }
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

struct Advice<'a> {
    fix: &'a str,
    evidence: String,
}

impl<'a> FailedRun<'a> {
    pub fn diagnose(&self) -> Diagnosis {
        let check = self.run.violated().find(|result| is_check(result, self.application));
        let named = check.map(|check| self.named_messages(check)).unwrap_or_default();
        let is_repeated = |id: &&str| deliveries(self.traffic, id).count() > deliveries(self.baseline, id).count();
        Diagnosis {
            usual_fix: self.usual_fix(),
            is_repeated: !named.is_empty() && named.iter().all(is_repeated),
            is_orderly_stop: self.traffic.has_orderly_stop,
        }
    }

    /// Returns the fix, followed by its evidence.
    pub fn usual_fix(&self) -> Option<String> {
        let for_traffic = self.for_lost_writes().or_else(|| self.for_traffic());
        for_traffic.or_else(|| self.for_effects()).or_else(|| self.for_overtaken_write())
    }

    /// A power loss is tried only if no crash has failed, so the lost writes make the difference.
    fn for_lost_writes(&self) -> Option<String> {
        let (_, lost) = self.run.faults.iter().find_map(|fault| fault.effect.split_once(POWER_LOSS_UNDID))?;
        Some(format!("{SYNC_FIRST}{EVIDENCE}the runs with a mere crash passed, and the power loss undid {lost}"))
    }

    /// A repeated or omitted write is evidence in itself.
    fn for_effects(&self) -> Option<String> {
        let effects = self.run.invariants.iter().find(|result| result.name == EFFECTS && result.lost.is_some())?;
        let (_, fix) = effects.explanation.as_deref()?.rsplit_once(". ")?;
        Some(format!("{fix}{EVIDENCE}{}", summary(effects)))
    }

    fn for_overtaken_write(&self) -> Option<String> {
        let arrow = self.story?.arrows.iter().find(|arrow| arrow.difference.as_deref() == Some(OVERTAKES))?;
        Some(format!("{WRITE_ATOMICALLY}{EVIDENCE}other work committed {} before the delayed work did", arrow.label))
    }

    fn for_traffic(&self) -> Option<String> {
        let fault = Fault {
            kind: self.point.site.as_ref()?.fault,
            process: self.point.target(self.events)?,
            began_ns: self.run.faults.iter().max_by_key(|fault| fault.began_ns).filter(|it| it.bit)?.began_ns?,
        };
        let (checks, findings): (Vec<_>, Vec<_>) =
            self.run.violated().partition(|result| is_check(result, self.application));
        if !findings.iter().all(|finding| finding.name.starts_with(FINDING_PREFIX)) {
            return None;
        }
        let advice = self.ignored_cancel(&fault).or_else(|| match findings[..] {
            [] => self.stale_tag(&fault).or_else(|| self.for_check(checks.first()?, &fault)),
            [finding] => self.for_finding(finding, &fault),
            _ => None,
        })?;
        Some(format!("{}{EVIDENCE}{}", advice.fix.trim_end_matches('.'), advice.evidence))
    }

    fn ignored_cancel(&self, fault: &Fault<'_>) -> Option<Advice<'a>> {
        let own = self.traffic.connections.iter().filter(|connection| connection.process == fault.process);
        let last_subscribed = own.flat_map(|connection| &connection.subscriptions).map(|it| it.at_ns).max()?;
        (fault.kind == Some(ProcessFault::Cancel) && last_subscribed <= fault.began_ns).then(|| Advice {
            fix: SUBSCRIBE_AGAIN,
            evidence: format!("{} sent no `basic.consume` after the broker had cancelled its consumer", fault.process),
        })
    }

    /// Returns a finding's own remedy if its process went on working. A process that hangs or has exited shows the same
    /// symptoms for another reason.
    fn for_finding(&self, finding: &'a InvariantResult, fault: &Fault<'_>) -> Option<Advice<'a>> {
        let case = finding.witness.first()?;
        let since = fault.began_ns.max(case.at_ns);
        let went_on = self.events.iter().any(|event| event.process == case.who && event.at_ns > since);
        Some(Advice { fix: finding.remedy().filter(|_| went_on)?, evidence: summary(finding) })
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
    fn stale_tag(&self, fault: &Fault<'_>) -> Option<Advice<'a>> {
        let messages = self.traffic.messages.iter().filter(|_| self.point.tests_stale_tag());
        let all = messages.flat_map(|message| &message.deliveries);
        let before_crash =
            all.filter(|it| it.process == fault.process && it.acked_ns.is_some_and(|at| fault.follows(at)));
        let last = before_crash.filter(|it| it.earlier_holder.is_some()).max_by_key(|it| it.acked_ns)?;
        let evidence = format!(
            "just before the crash, {} acked delivery tag {}. It had held that tag on its lost channel, and the new \
             channel had given it to another message",
            fault.process, last.tag
        );
        Some(Advice { fix: DROP_STALE_TAGS, evidence })
    }

    /// Returns the fix that fits every message which a failed check names.
    fn for_check(&self, check: &InvariantResult, fault: &Fault<'_>) -> Option<Advice<'a>> {
        let mut advice = self.named_messages(check).into_iter().map(|id| self.for_message(id, fault));
        let first = advice.next()??;
        advice.all(|other| other.is_some_and(|other| other.fix == first.fix)).then_some(first)
    }

    fn for_message(&self, id: &str, fault: &Fault<'_>) -> Option<Advice<'a>> {
        let lost = self.never_published(id, fault).or_else(|| self.acked_before_crash(id, fault));
        let repeated = self.acked_twice(id).or_else(|| self.interrupted(id, fault));
        lost.xor(repeated)
    }

    /// The process published this id without faults. In this run it left the id out, and published later messages.
    fn never_published(&self, id: &str, fault: &Fault<'_>) -> Option<Advice<'a>> {
        let process = fault.process;
        let group = self.application.processes.iter().find(|group| group.name == self.point.group)?;
        let instances = group.instances();
        let has_arrived = |message: &MessageTraffic| {
            instances.contains(&message.publisher) && (message.is_confirmed || !message.deliveries.is_empty())
        };
        let is_missing = with_id(self.baseline, id).any(has_arrived) && !with_id(self.traffic, id).any(has_arrived);
        let is_later = |message: &MessageTraffic| message.publisher == process && message.published_ns > fault.began_ns;
        if !is_missing || !self.traffic.messages.iter().any(|message| is_later(message) && has_arrived(message)) {
            return None;
        }
        let is_input = |delivery: &&DeliveryTraffic| instances.contains(&delivery.process);
        if deliveries(self.traffic, id).filter(is_input).any(|delivery| delivery.acked_ns.is_some()) {
            let evidence = format!("{process} acked {id}, and its own message with that id reached no queue");
            return Some(Advice { fix: ACK_LAST, evidence });
        }
        // A relay cannot forward a message that it never received.
        let is_relay = deliveries(self.baseline, id).any(|delivery| is_input(&delivery));
        let evidence = format!("{id} reached no queue, and {process} went on with later messages");
        (!is_relay).then_some(Advice { fix: KEEP, evidence })
    }

    /// The ack of this id was the last one before the process was killed, and the broker did not deliver it again.
    fn acked_before_crash(&self, id: &str, fault: &Fault<'_>) -> Option<Advice<'a>> {
        let ack_before_fault = |delivery: &DeliveryTraffic| {
            delivery.acked_ns.filter(|acked| delivery.process == fault.process && fault.follows(*acked))
        };
        let last_ack = self.traffic.messages.iter().flat_map(|it| &it.deliveries).filter_map(ack_before_fault).max()?;
        let acked = deliveries(self.traffic, id).find(|delivery| ack_before_fault(delivery) == Some(last_ack))?;
        let came_again = deliveries(self.traffic, id).any(|other| other.queue == acked.queue && other.at_ns > last_ack);
        (fault.ends_process() && !came_again).then(|| Advice {
            fix: ACK_LAST,
            evidence: format!("{id} was the last message that {} acked before the fault", fault.process),
        })
    }

    /// Consumers of one queue finished this id more often than without faults.
    fn acked_twice(&self, id: &str) -> Option<Advice<'a>> {
        let acks = |traffic: &Traffic, queue: &str| {
            deliveries(traffic, id).filter(|delivery| delivery.queue == queue && delivery.acked_ns.is_some()).count()
        };
        let is_repeated = |queue: &str| acks(self.traffic, queue) > acks(self.baseline, queue).max(1);
        // In a chain of queues, the last consumer is the one whose work is not a mere forwarding.
        let last = deliveries(self.traffic, id).filter(|it| is_repeated(&it.queue)).max_by_key(|it| it.at_ns)?;
        let count = acks(self.traffic, &last.queue);
        Some(Advice {
            fix: SKIP_REPEATS,
            evidence: format!("{count} deliveries of {id} from queue {} were acked", last.queue),
        })
    }

    /// The process was killed while it held this id, and the redelivery was acked in the original order.
    ///
    /// After a mere loss of the connection, a stale delivery tag would look the same. And if a later message overtook
    /// the redelivery, the check may be about order.
    fn interrupted(&self, id: &str, fault: &Fault<'_>) -> Option<Advice<'a>> {
        let was_held = |delivery: &&DeliveryTraffic| {
            delivery.process == fault.process && fault.follows(delivery.at_ns) && delivery.acked_ns.is_none()
        };
        let held = deliveries(self.traffic, id).find(was_held).filter(|_| fault.ends_process())?;
        let acked = deliveries(self.traffic, id).filter(|it| it.queue == held.queue).find_map(|it| it.acked_ns)?;
        let later = self.traffic.messages.iter().skip_while(|message| message.id.as_deref() != Some(id));
        let was_overtaken = later
            .flat_map(|message| &message.deliveries)
            .any(|other| other.queue == held.queue && other.acked_ns.is_some_and(|at| at < acked));
        (!was_overtaken).then(|| Advice {
            fix: if self.traffic.has_orderly_stop { FINISH_FIRST } else { WORK_ATOMICALLY },
            evidence: format!(
                "the fault ended {} before its ack of {id}, which was then delivered again",
                fault.process
            ),
        })
    }
}

fn with_id<'a>(traffic: &'a Traffic, id: &'a str) -> impl Iterator<Item = &'a MessageTraffic> {
    traffic.messages.iter().filter(move |message| message.id.as_deref() == Some(id))
}

fn deliveries<'a>(traffic: &'a Traffic, id: &'a str) -> impl Iterator<Item = &'a DeliveryTraffic> {
    with_id(traffic, id).flat_map(|message| &message.deliveries)
}
