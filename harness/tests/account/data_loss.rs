//! A wipe destroys `one`, a queue with a single replica. That must excuse nothing in the queues beside it.

use ferret_check::{CheckConfig, applicable_invariants};
use ferret_record::{Fate, InvariantVerdict};
use ferret_run::simulate_losses;
use ferret_scenario::Scenario;

const ACCEPT: &str = "expect.fates.lost = ['one']";
const WIPE: &str = "timeline.steps = [{ at = '1500ms', for = '500ms', wipe = { node = 'leader:one' } }]";

/// Returns the violated invariants, and the number of lost messages.
fn outcome(tables: &str, bug: Option<&str>) -> (Vec<String>, u64) {
    let bug = bug.map(|name| format!("sabotage = '{name}'")).unwrap_or_default();
    let text =
        format!("version = 1\nname = 's'\n{bug}\ncluster.nodes = 3\nrun.duration = '2500ms'\n{ACCEPT}\n{tables}");
    let scenario = Scenario::parse("s.toml", &text).unwrap_or_else(|problems| panic!("{problems:?}"));
    let (raw, _) = simulate_losses(&scenario, 1, None);

    let names = applicable_invariants(&raw.history, &Default::default());
    let (results, account) = ferret_check::check_with_account(&raw.history, &CheckConfig::default(), &names);
    let violated = results.into_iter().filter(|result| result.verdict() == InvariantVerdict::Violated);
    (violated.map(|result| result.name).collect(), account.ledger.fates.get(&Fate::Lost).copied().unwrap_or(0))
}

fn assert_is_caught(tables: &str, bug: &str, invariant: &str) {
    let tables = format!("{tables}\n{WIPE}");
    assert_eq!(outcome(&tables, None).0, [""; 0]);

    let (violated, _) = outcome(&tables, Some(bug));
    assert!(violated.iter().any(|name| name == invariant), "{violated:?}");
}

#[test]
#[ignore = "second tier: slow"]
fn a_dead_letter_that_its_source_had_forwarded() {
    let tables = "publishers = [{ name = 'p', queue = 'one', rate = 20, messages = 20 }]
        queues = [{ name = 'one', group-size = 1, ttl = '50ms', dead-letters = 'd' }, { name = 'd' }]
        admins = [{ name = 'admin', queue = 'd', rate = 2, requests = ['declare'] }]";
    assert_is_caught(tables, "redeclare-purges", "no-confirmed-loss");
}

#[test]
#[ignore = "second tier: slow"]
fn a_dead_letter_of_another_target() {
    let tables = "publishers = [{ name = 'p', queue = 'q', rate = 100 }]
        consumers = [{ name = 'c', queue = 'q', reject = 0.5 }]
        queues = [{ name = 'q', dead-letter-exchange = 'x' }, { name = 'd' }, { name = 'one', group-size = 1 }]
        exchanges = [{ name = 'x', type = 'fanout', queues = ['d', 'one'] }]";
    assert_is_caught(tables, "buries-all", "dead-letter");
}

#[test]
#[ignore = "second tier: slow"]
fn a_duplicate_behind_the_same_exchange() {
    let tables = "publishers = [{ name = 'p', queue = 'q', rate = 50, messages = 50, exchange = 'x' }]
        queues = [{ name = 'q' }, { name = 'one', group-size = 1 }]
        exchanges = [{ name = 'x', type = 'fanout', queues = ['q', 'one'] }]";
    assert_is_caught(tables, "publish-twice", "no-fresh-duplicate");
}

#[test]
#[ignore = "second tier: slow"]
fn a_delivery_that_never_arrives() {
    let tables = "publishers = [{ name = 'p', queue = 'q', rate = 100 }]
        consumers = [{ name = 'c', queue = 'q', prefetch = 5 }]
        queues = [{ name = 'q' }, { name = 'one', group-size = 1 }]";
    assert_is_caught(tables, "delivery-lost", "liveness");
}

#[test]
#[ignore = "second tier: slow"]
fn a_queue_that_forgets_its_log_loses_only_what_it_held() {
    let tables = "publishers = [{ name = 'p', queue = 'q', rate = 50, messages = 100 }]
        queues = [{ name = 'q', max-length = 10 }]
        timeline.steps = [{ at = '1s', for = '500ms', power-loss = { node = 'all' } }]";
    assert_eq!(outcome(tables, Some("recover-nothing")).1, 10);
}
