//! Warns if a run depends on behaviour that differs between brokers, so that its verdict may not hold in production.
//!
//! [`DIFFERENCES`] is the whole list. Each entry has a function that finds the traffic which depends on it. Only the
//! differences that can change an application's behaviour are here. `docs/warren/differences.md` lists all of them.

mod declarations;
mod faults;
mod redeliveries;

use std::collections::BTreeMap;

use ferret_record::{Facts, FaultRecord, FindingName, InvariantResult};
use ferret_scenario::{fates::ExpectedFates, findings::Severity};

use self::{declarations::Declaration, faults::NodeFault};
use super::{Case, holds, violated_by};
use crate::ledger::{Ledger, recording::Time};

const DIFFERENCES: [Difference; 18] = [
    Difference {
        finding: DEPRECATED,
        topic: "transient non-exclusive queues",
        find: declarations::transient_queues,
        advice: "RabbitMQ 4.3 closes the connection with code 541. Declare the queue as exclusive, or as durable with \
                 `x-expires`",
    },
    Difference {
        finding: DEPRECATED,
        topic: "global prefetch",
        find: declarations::global_prefetch,
        advice: "RabbitMQ 4.3 ignores the flag, and limits each consumer that starts later. Set the prefetch with \
                 `global = false`, before `basic.consume`",
    },
    Difference {
        finding: DEPRECATED,
        topic: "removed arguments of classic queues",
        find: declarations::removed_arguments,
        advice: "RabbitMQ 4.3 refuses the declaration. Remove the argument; `x-queue-leader-locator` places a queue",
    },
    Difference {
        finding: DEPRECATED,
        topic: "delayed exchanges",
        find: declarations::delayed_exchanges,
        advice: "Their plugin needs Mnesia, which RabbitMQ 4.3 has removed. Use a queue with a TTL and a dead-letter \
                 exchange, or `x-delayed-retry-*` of a quorum queue",
    },
    Difference {
        finding: DEPRECATED,
        topic: "a delivery limit for nacks",
        find: redeliveries::counted_nacks,
        advice: "RabbitMQ 4.3 does not count `basic.nack`, so the message would return without end. Use `basic.reject`",
    },
    Difference {
        finding: DEPRECATED,
        topic: "a consumer timeout for classic queues",
        find: redeliveries::classic_timeouts,
        advice: "On RabbitMQ 4.3, the consumer keeps the message until its channel closes. Use a quorum queue",
    },
    Difference {
        finding: OF_WARREN,
        topic: "the delivery limit of imported queues",
        find: redeliveries::missed_dead_letters,
        advice: "Warren gives an imported queue no default limit. RabbitMQ 4 dead-letters the message",
    },
    Difference {
        finding: OF_WARREN,
        topic: "the smallest frame size",
        find: declarations::small_frames,
        advice: "Warren accepts that. Since version 4.1, RabbitMQ refuses the connection. Set `frame_max` to at least \
                 8192, or upgrade the client library",
    },
    Difference {
        finding: OF_WARREN,
        topic: "the number of channels",
        find: declarations::many_channels,
        advice: "Warren accepts that. Since version 4.4, RabbitMQ's default `channel_max` is 256",
    },
    Difference {
        finding: OF_WARREN,
        topic: "policies with unsupported keys",
        find: declarations::ignored_policies,
        advice: "Warren applies the other keys. RabbitMQ ignores the whole policy for this type of queue",
    },
    Difference {
        finding: OF_WARREN,
        topic: "delayed retries",
        find: declarations::delayed_retries,
        advice: "Warren delivers a returned message at once. Since version 4.3, a quorum queue holds it back",
    },
    Difference {
        finding: OF_WARREN,
        topic: "delivery times",
        find: redeliveries::delayed_messages,
        advice: "Warren delivers it at once. Since version 4.4, a quorum queue holds it back until that time",
    },
    Difference {
        finding: OF_WARREN,
        topic: "redeclarations with another queue type",
        find: declarations::changed_types,
        advice: "Warren accepts that, and RabbitMQ closes the channel with code 406",
    },
    Difference {
        finding: OF_WARREN,
        topic: "priorities of quorum queues",
        find: declarations::quorum_priorities,
        advice: "Warren accepts that, and RabbitMQ 4.2 closes the channel with code 406",
    },
    Difference {
        finding: OF_WARREN,
        topic: "routing during a fault",
        find: faults::delayed_routing,
        advice: "Warren routes a message only after a majority has confirmed the node's bindings. RabbitMQ routes it \
                 at once",
    },
    Difference {
        finding: OF_WARREN,
        topic: "the replication of classic queues",
        find: faults::replicated_classic_queues,
        advice: "Warren replicates a durable classic queue. RabbitMQ keeps it on one node, and it is unavailable \
                 without that node",
    },
    Difference {
        finding: OF_WARREN,
        topic: "the time to detect a silent node",
        find: faults::early_requeues,
        advice: "Warren requeues the deliveries of a silent node after 5 s, and RabbitMQ after about a minute",
    },
    Difference {
        finding: OF_WARREN,
        topic: "dead letters during a fault",
        find: faults::unprotected_dead_letters,
        advice: "Warren never loses a dead letter. RabbitMQ can, unless a quorum queue has the `dead-letter-strategy` \
                 `at-least-once` and the `overflow` `reject-publish`",
    },
];

const DEPRECATED: Finding = Finding {
    name: FindingName::Deprecated,
    promise: "the application uses only features that RabbitMQ 4.3 permits by default",
    summary: "by default, RabbitMQ 4.3 does not permit",
    next_step: None,
    applies_only_to_warren: false,
};

const OF_WARREN: Finding = Finding {
    name: FindingName::Differences,
    promise: "the run depends on no known difference between Warren and RabbitMQ",
    summary: "the result may not hold on RabbitMQ, which differs from Warren in",
    next_step: Some("To decide, run the scenario with `--broker rabbitmq`"),
    applies_only_to_warren: true,
};

struct Difference {
    finding: Finding,
    /// Continues the finding's summary.
    topic: &'static str,
    /// Returns the traffic that depends on the difference.
    find: fn(&Run<'_>) -> Vec<Case>,
    advice: &'static str,
}

#[derive(Clone, Copy)]
struct Finding {
    name: FindingName,
    promise: &'static str,
    summary: &'static str,
    next_step: Option<&'static str>,
    applies_only_to_warren: bool,
}

/// The inputs of [`Difference::find`].
struct Run<'a> {
    ledger: &'a Ledger<'a>,
    declarations: Vec<Declaration<'a>>,
    faults: Vec<NodeFault>,
    ended: Time,
}

/// Returns each of the two findings that is violated, or that has an entry in `severities`.
pub fn check(
    ledger: &Ledger<'_>,
    faults: &[FaultRecord],
    ended: Time,
    severities: &BTreeMap<FindingName, Severity>,
) -> Vec<InvariantResult> {
    let run = Run {
        ledger,
        declarations: declarations::all(ledger.evidence.recording),
        faults: faults::of_nodes(ledger.evidence, faults),
        ended,
    };
    let applies = |finding: &Finding| ledger.evidence.recording.is_on_warren() || !finding.applies_only_to_warren;
    let results = [DEPRECATED, OF_WARREN].into_iter().filter(applies).map(|finding| judge(finding, &run));
    results.filter(|it| it.is_violated() || severities.keys().any(|name| it.name == *name)).collect()
}

/// Says why RabbitMQ can have lost a message of this run on Warren, unless the scenario accepts that loss.
pub fn loss_on_rabbitmq(
    ledger: &Ledger<'_>,
    faults: &[FaultRecord],
    ended: Time,
    expected: &ExpectedFates,
) -> Option<String> {
    let recording = ledger.evidence.recording;
    let faults = faults::of_nodes(ledger.evidence, faults);
    if !recording.is_on_warren() || faults.is_empty() {
        return None;
    }

    let run = Run { ledger, declarations: declarations::all(recording), faults, ended };
    let mut losses = faults::unsynced_messages(&run).into_iter().chain(faults::dead_letters_at_risk(&run));
    let (_, case) = losses.find(|(queue, _)| !expected.allows("lost", &recording.queue(*queue).name))?;
    Some(format!("{} {}", recording.owner(case.channel), case.text))
}

/// The explanation has one example of each difference. The summary has no count, so that an exploration reports a
/// difference once, however often its runs meet it.
fn judge(finding: Finding, run: &Run<'_>) -> InvariantResult {
    let recording = run.ledger.evidence.recording;
    let differences = DIFFERENCES.iter().filter(|difference| difference.finding.name == finding.name);
    let mut result = holds(finding.name, finding.promise, differences.clone().count(), "known differences");
    let mut topics = Vec::new();
    let mut sentences = Vec::new();
    let mut witness = Vec::new();
    for difference in differences {
        let mut first_cases = BTreeMap::new();
        for case in (difference.find)(run) {
            first_cases.entry(recording.owner(case.channel)).or_insert(case);
        }
        let cases = first_cases.into_values();
        let found = violated_by(result.clone(), recording, cases, |_| String::new(), Facts::NONE);
        let Some(explanation) = found.explanation else { continue };
        let explanation = format!("{explanation}. {}", difference.advice);
        topics.push(difference.topic);
        result.finding.subjects.clients.extend(found.finding.subjects.clients);
        result.finding.subjects.references.extend(found.finding.subjects.references);
        sentences.push(if sentences.is_empty() { explanation } else { format!("Also, {explanation}") });
        witness.extend(found.witness);
    }
    if !topics.is_empty() {
        sentences.extend(finding.next_step.map(str::to_owned));
        witness.sort_by_key(|event| event.at_ns);
        result = result.violated(format!("{} {}", finding.summary, topics.join(" and ")), sentences.join(". "));
        result.witness = witness;
        result.finding.kind = topics.join(", ");
    }
    result
}
