//! Findings about the built-in clients.

use ferret_check::{DiscardCause, Discards};
use ferret_events::{History, QueueId};
use ferret_record::{ByEvidence, ByWord, Excuse, InvariantResult, grouped, how_to_accept};
use ferret_scenario::{
    Router, Scenario,
    findings::{FindingName, Severity},
};

/// Returns the findings about built-in clients: each one that is violated, and each one whose severity the scenario
/// sets to `fail`.
pub(super) fn of_builtin_clients(
    scenario: &Scenario,
    history: &History,
    discards: &Discards,
    published: u64,
) -> Vec<InvariantResult> {
    let risks = scenario.risks();
    let of_settings = |result: InvariantResult, lost: &str| {
        let found = risks.iter().filter(|risk| risk.is_certain && risk.finding == result.name);
        let sentences: Vec<String> = found.map(|risk| risk.explanation.clone()).collect();
        let mut result = violated_by(result, lost.to_owned(), &sentences);
        let excuse = ByEvidence::NothingMissing.because("`no-confirmed-loss` reports each message that is lost");
        result.excuse(of_drawn_clients(scenario).unwrap_or(excuse));
        result
    };
    let of_messages = |name, promise| {
        discarded(InvariantResult::holding(name, promise, published, "publishes"), scenario, history, discards)
    };
    let queues = scenario.queues.len() as u64;
    let readers = (scenario.consumers.len() + scenario.getters.len()) as u64;
    let mut results = vec![
        of_settings(
            InvariantResult::holding(
                FindingName::Durability,
                "confirmed messages go to quorum queues",
                queues,
                "queues",
            ),
            "confirmed messages are at risk",
        ),
        of_settings(
            InvariantResult::holding(
                FindingName::Acks,
                "a message is acked only after it is processed",
                readers,
                "groups of clients",
            ),
            "a consumer can lose messages",
        ),
        of_messages(FindingName::Poison, "no message is dropped at a delivery limit"),
        of_messages(FindingName::Drops, "no message is dropped by a TTL, a length limit or a reject"),
    ];
    let mut failing = scenario.expect.severities.clone();
    // The backend reports crashes.
    failing.retain(|name, severity| *severity == Severity::Fail && *name != FindingName::BrokerCrashes);
    results.retain(|result| {
        result.finding_name().and_then(|name| failing.remove(&name)).is_some() || result.has_occurred()
    });
    results.extend(
        failing.keys().map(|name| InvariantResult::holding(name, "checked only for an application", 0, "applications")),
    );
    results
}

fn of_drawn_clients(scenario: &Scenario) -> Option<Excuse> {
    let swarm = scenario.swarm.as_ref()?;
    swarm.combinations.then(|| ByWord::GeneratedClients.because("`[swarm]` has `combinations`"))
}

/// Adds the discarded messages that belong to the finding `result`.
fn discarded(result: InvariantResult, scenario: &Scenario, history: &History, discards: &Discards) -> InvariantResult {
    let router = scenario.router();
    let dead_end = |&(QueueId(queue), cause): &(QueueId, DiscardCause)| {
        let is_relevant = (cause == DiscardCause::DeliveryLimit) == (result.name == FindingName::Poison);
        let name = &scenario.queues.get(queue as usize).filter(|_| is_relevant)?.name;
        Some((name, why_not_kept(scenario, &router, queue as usize, cause)))
    };
    let mut total = 0;
    let mut unaccepted = Vec::new();
    let mut sentences = Vec::new();
    for (case, (count, first)) in &discards.counted {
        let Some((queue, why)) = dead_end(case) else { continue };
        let how = match case.1 {
            DiscardCause::DeliveryLimit => "exceeded the delivery limit of",
            DiscardCause::Rejected => "got a reject in",
            DiscardCause::Expired => "expired in",
            DiscardCause::Overflow => "exceeded the length limit of",
            DiscardCause::ExpiredOrOverflow => "exceeded the TTL or the length limit of",
        };
        let publisher = history.clients.get(first.publisher.0 as usize).map_or("?", String::as_str);
        sentences.push(format!("{} {how} `{queue}` (first: {publisher}/{}). {why}.", grouped(*count), first.sequence));
        total += count;

        // The user has set every other rule, and has asked the clients for their rejects.
        let is_default = case.1 == DiscardCause::DeliveryLimit && scenario.queues[case.0.0 as usize].has_default_limit;
        if is_default && !scenario.accepts_loss("dropped", queue) {
            unaccepted.push(queue);
        }
    }
    let lacks_confirms = scenario.publishers.iter().any(|group| !group.confirms && !group.transactions);
    let mut uncertain = discards.uncertain.iter().chain(discards.unconfirmed.iter().filter(|_| lacks_confirms));
    if total == 0
        && let Some((queue, _)) = uncertain.find_map(dead_end)
    {
        let explanation = format!(
            "messages for `{queue}` are missing, and the queue may have dropped them. To decide it, use confirms and \
             manual acks, remove admins and delays, and let the final drain complete"
        );
        return result.undecided(explanation);
    }
    let lost = format!("{} {} dropped", grouped(total), if total == 1 { "message was" } else { "messages were" });
    let mut result = violated_by(result, lost, &sentences);
    if let Some(excuse) = of_drawn_clients(scenario) {
        result.excuse(excuse);
    } else if unaccepted.is_empty() {
        result.excuse(ByWord::OwnRule.because("the scenario has the rule that has dropped them"));
    } else if let Some(explanation) = &mut result.explanation {
        result.finding.subjects.queues = unaccepted.iter().map(|name| (*name).clone()).collect();
        let accept = how_to_accept("dropped", unaccepted);
        *explanation += &format!(" That limit is RabbitMQ's default, and not one that you have set. {accept}.");
    }
    result
}

/// Returns why no other queue got the messages that `queue` has discarded, and what to change.
fn why_not_kept(scenario: &Scenario, router: &Router<'_>, queue: usize, cause: DiscardCause) -> String {
    let name = &scenario.queues[queue].name;
    let rules = &scenario.queues[queue].rules;
    if cause == DiscardCause::Overflow && rules.refuses && !rules.forwards_refused {
        return format!(
            "`{name}` was full and refused them. Raise its limit, or give the queue before it `dead-letter-strategy = \
             \"at-least-once\"`"
        );
    }

    let dead_end = router.dead_end(queue, cause == DiscardCause::Rejected);
    dead_end.unwrap_or_else(|| format!("The dead letters of `{name}` had no route at that time"))
}

/// Makes `result` a violation that `sentences` explain. Returns it unchanged if there are no sentences.
fn violated_by(result: InvariantResult, lost: String, sentences: &[String]) -> InvariantResult {
    const SHOWN: usize = 3;
    let explanation = match sentences.len() {
        0 => return result,
        1..=SHOWN => sentences.join(" "),
        all => format!("{} And {} more.", sentences[..SHOWN].join(" "), all - SHOWN),
    };
    result.violated(lost, explanation)
}

#[cfg(test)]
mod tests {
    use ferret_events::{ChannelId, ClientId, Delivery, Event, EventKind, MessageId, Nanos};
    use ferret_record::{InvariantVerdict, RunResult, Standstill, Verdict};

    use super::*;
    use crate::{Clients, Evaluation, RawRun, RunOptions, evaluate};

    fn delivery() -> EventKind {
        let delivery = Delivery { message: None, redelivered: false, delivery_count: None, tag: 1 };
        EventKind::Deliver { channel: ChannelId(0), queue: QueueId(0), delivery }
    }

    fn judged(expect: &str, events: Vec<EventKind>, found: Vec<InvariantResult>, pauses: Vec<Standstill>) -> RunResult {
        let text = format!(
            "version = 1\nname = 's'\nrun.duration = '1s'\ncluster.nodes = 1\nqueues = [{{ name = 'q' }}]\n\
             [expect]\n{expect}"
        );
        let scenario = Scenario::parse_for_application("s", &text).unwrap();
        let events = events.into_iter().map(|kind| Event { at: Nanos(0), kind }).collect();
        let history = History { events, queues: vec!["q".to_owned()], ..History::default() };
        let raw = RawRun { history, found, from_outside: true, ..RawRun::default() };
        let clients = Clients::Application { standstills: pauses, stalls: Vec::new() };
        evaluate(Evaluation { scenario: &scenario, seed: 1, options: &RunOptions::default(), raw, clients }).record
    }

    #[test]
    fn severity_decides_whether_a_finding_fails_and_never_hides_an_undecided_result() {
        use InvariantVerdict::{Holds, Undecided, Vacuous, Violated};
        for (expect, name, verdict, expected) in [
            ("", FindingName::Poison.name(), Violated, (Verdict::Violated, 0)),
            ("findings.app-poison = 'warn'", FindingName::Poison.name(), Violated, (Verdict::Pass, 1)),
            ("", FindingName::Durability.name(), Violated, (Verdict::Pass, 1)),
            ("findings.app-poison = 'off'", FindingName::Poison.name(), Violated, (Verdict::Pass, 0)),
            ("findings.app-poison = 'off'", FindingName::Poison.name(), Undecided, (Verdict::Pass, 0)),
            ("findings.app-poison = 'note'", FindingName::Poison.name(), Undecided, (Verdict::Undecided, 0)),
            ("", "app-repeats", Violated, (Verdict::Pass, 0)),
            ("findings.app-repeats = 'warn'", "app-repeats", Violated, (Verdict::Pass, 1)),
            ("findings.app-repeats = 'fail'", "app-repeats", Violated, (Verdict::Violated, 0)),
            ("findings.app-durability = 'fail'", FindingName::Durability.name(), Violated, (Verdict::Violated, 0)),
            ("findings.app-durability = 'fail'", FindingName::Durability.name(), Holds, (Verdict::Pass, 0)),
            ("", "no-confirmed-loss", Violated, (Verdict::Violated, 0)),
            ("invariants = []", "no-confirmed-loss", Undecided, (Verdict::Undecided, 0)),
            ("violated = ['no-confirmed-loss']", "no-confirmed-loss", Undecided, (Verdict::Undecided, 0)),
            ("", FindingName::Drops.name(), Undecided, (Verdict::Undecided, 0)),
            ("findings.app-drops = 'fail'", FindingName::Drops.name(), Vacuous, (Verdict::Pass, 0)),
            ("findings.broker-crashes = 'fail'", FindingName::BrokerCrashes.name(), Vacuous, (Verdict::Vacuous, 0)),
            ("", FindingName::BrokerCrashes.name(), Vacuous, (Verdict::Pass, 0)),
        ] {
            let result = InvariantResult::holding(name, "", u64::from(verdict != Vacuous), "messages");
            let found = vec![match verdict {
                Violated => result.violated(None, String::new()),
                Undecided => result.undecided(String::new()),
                _ => result,
            }];
            let record = judged(expect, vec![delivery()], found, Vec::new());
            assert_eq!((record.verdict(), record.warnings().count()), expected, "{expect} {name} {verdict:?}");
        }
    }

    #[test]
    fn a_drop_at_the_default_limit_fails_unless_the_scenario_sets_or_accepts_it() {
        let verdict = |has_default_limit: bool, expect: &str| {
            let text = format!(
                "version = 1\nname = 's'\nrun.duration = '1s'\ncluster.nodes = 1\n{expect}\n\
                 queues = [{{ name = 'q' }}]\npublishers = [{{ name = 'p', queue = 'q', rate = 1 }}]"
            );
            let mut scenario = Scenario::parse("s.toml", &text).expect("the scenario is valid");
            scenario.queues[0].has_default_limit = has_default_limit;

            let first = MessageId { publisher: ClientId(0), sequence: 1, attempt: 1 };
            let counted = [((QueueId(0), DiscardCause::DeliveryLimit), (1, first))].into();
            let holding = InvariantResult::holding(FindingName::Poison, "", 1, "publishes");
            discarded(holding, &scenario, &History::default(), &Discards { counted, ..Discards::default() })
        };

        assert!(verdict(true, "").is_violated());
        assert!(verdict(true, "").explanation.is_some_and(|text| text.contains(r#"`fates.dropped = ["q"]`"#)));
        assert!(verdict(true, "expect.fates.dropped = ['other']").is_violated());
        assert!(verdict(true, "expect.fates.dropped = ['q']").is_warning());
        assert!(verdict(false, "").is_warning());
    }

    #[test]
    fn an_application_that_only_consumes_is_tested_and_an_idle_one_is_not() {
        let verdict = |events| judged("", events, Vec::new(), Vec::new()).verdict();
        assert_eq!(verdict(vec![delivery(), EventKind::DrainBegan]), Verdict::Pass);
        assert_eq!(verdict(vec![EventKind::DrainBegan, delivery()]), Verdict::Vacuous);
    }

    #[test]
    fn a_standstill_crosses_the_threshold_if_it_is_too_long_or_never_ends() {
        let verdict = |limit: &str, pauses: &[(u64, bool)]| {
            let pause = |&(ms, went_on): &(u64, bool)| Standstill {
                client: "worker".to_owned(),
                from_ns: 0,
                to_ns: ms * 1_000_000,
                went_on,
                went_on_as: None,
            };
            let expect = format!("thresholds.'standstill.max' = '{limit}'");
            judged(&expect, vec![delivery()], Vec::new(), pauses.iter().map(pause).collect()).verdict()
        };
        assert_eq!(verdict("< 2s", &[]), Verdict::Pass);
        assert_eq!(verdict("< 2s", &[(1999, true)]), Verdict::Pass);
        assert_eq!(verdict("< 2s", &[(2000, true)]), Verdict::Threshold);
        assert_eq!(verdict("< 2s", &[(1999, true), (500, false)]), Verdict::Threshold);
        assert_eq!(verdict("> 1ms", &[(500, false)]), Verdict::Threshold);
    }
}
