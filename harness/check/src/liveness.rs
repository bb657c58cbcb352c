//! `liveness`: the cluster works again within a time bound after the last heal.
//!
//! [`checks`] lists the checks. The first one that fails is reported. Some also apply during faults, regardless of how
//! the run ends. The others are skipped if the cluster or a group has no majority at the end, and each applies only if
//! the history is long enough to decide it. If all pass but the final drain did not empty every queue through every
//! node that can run (see `drained`), the verdict is undecided.

mod admission;
mod blocked;
pub(crate) mod checks;
mod consumer_timeout;
mod detached_consumers;
mod disk_usage;
mod exited_nodes;
mod leaderless;
mod orphaned_messages;
mod recovery;
mod slow_shutdown;
mod stalled_leader;
mod stalled_queue;
mod starvation;
mod stuck_dead_letters;
mod unanswered;
mod unexplained_disconnects;
mod unfinished_removal;
mod unsent;

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use consumer_timeout::consumer_timeout_ns;
use ferret_events::{QueueId, nanos};
pub(crate) use starvation::consumer_priority;
use warren_platform::{GroupId, NodeId};

use crate::{
    CheckConfig, LivenessCheck,
    analysis::{
        ledger::{Ledger, Position},
        verdict::{Judgement, Tally, Witness, seconds},
    },
    clients::{self, progress::check_waiting_messages, turns::check_fair_turns},
    liveness::{
        blocked::find_blocked_while_empty,
        consumer_timeout::check_consumer_timeout,
        detached_consumers::check_revoked_consumers,
        disk_usage::check_disk_usage,
        exited_nodes::{NodeExit, unexplained_exits},
        leaderless::check_leaderless,
        orphaned_messages::check_orphaned_messages,
        recovery::{RecoveryChecker, recovery_start},
        slow_shutdown::check_shutdown_time,
        stalled_leader::check_stalled_leader,
        stalled_queue::check_stalled_queue,
        starvation::{ConsumerKey, Holder, ReplayResult, replay_queues},
        unanswered::{find_late_answer, find_unanswered_publish},
        unexplained_disconnects::check_disconnects,
        unfinished_removal::check_removals,
        unsent::check_assignments_sent,
    },
    queues::{
        drained::{DrainProof, drain_proof},
        ignored_settles::check_settle_deadlines,
    },
};

/// A consumer with credit must be served within the liveness bound divided by this value.
const ATTACH_BOUND_DIVISOR: u64 = 2;

pub(crate) fn liveness(ledger: &Ledger<'_>, config: &CheckConfig) -> Judgement {
    let running = ledger.running();
    let Some(healed) = ledger.healed else {
        return match unrecoverable_reason(ledger, &running, &BTreeMap::new()) {
            Some(reason) => after_damage(ledger, 0, &reason),
            None => Judgement::undecided(0, "the history ends before the faults were healed".to_owned()),
        };
    };
    let bound = nanos(config.liveness_bound);
    let DuringFaults { checked, held, attached, violation } = DuringFaults::check(ledger, bound);
    if let Some(witness) = violation {
        return Judgement::violated(checked, witness);
    }
    let exits = unexplained_exits(ledger, &running, healed);
    if let Some(reason) = unrecoverable_reason(ledger, &running, &exits) {
        return after_damage(ledger, checked, &reason);
    }
    let revoked = check_revoked_consumers(ledger, healed, bound);
    let checked = checked + revoked.checked;
    if let Some(witness) = LivenessCheck::DetachedConsumer.found(revoked.violation) {
        return Judgement::violated(checked, witness);
    }
    let start = recovery_start(ledger, healed);
    let bound_end = start.saturating_add(bound);
    let end = ledger.end().0;
    // A run may end before the bound expires. It passes if all work is done. Unfinished work is not yet late, so it
    // makes the verdict undecided.
    let early = end < bound_end;
    let (deadline, timeout) = if early { (end, 0) } else { (bound_end, bound) };
    let mut checker = RecoveryChecker { ledger, running, healed, deadline, timeout, end, checked };
    let violation = LivenessCheck::ExitedNode
        .found(checker.check_members(&exits))
        .or_else(|| LivenessCheck::UnansweredPublish.found(find_unanswered_publish(ledger, bound)))
        .or_else(|| LivenessCheck::UnansweredPublish.found(checker.check_publish_outcomes()))
        .or_else(|| LivenessCheck::NoLeaderAfterHeal.found(checker.check_leaders()))
        .or_else(|| LivenessCheck::LaggingReplica.found(checker.check_convergence()))
        .or_else(|| LivenessCheck::StaleAssignment.found(checker.check_orphans()))
        .or_else(|| LivenessCheck::DetachedConsumer.found(checker.check_consumers()))
        .or_else(|| LivenessCheck::UnreleasedChannel.found(checker.check_closed_channels(&held, &attached)))
        .or_else(|| LivenessCheck::BlockedPublisher.found(checker.check_blocked()))
        .or_else(|| LivenessCheck::BlockedWhileEmpty.found(find_blocked_while_empty(ledger, start)))
        .or_else(|| checker.check_clients(bound));
    let disk_usage = check_disk_usage(ledger, bound);
    checker.checked += disk_usage.checked;
    let since_heal = seconds(end.saturating_sub(ledger.time(healed).0));
    // Disk space is reclaimed continuously, so excess usage is a violation even if the run ends before the bound.
    if violation.is_none()
        && let Some(witness) = LivenessCheck::UnreclaimedSpace.found(disk_usage.violation)
    {
        return Judgement::violated(checker.checked, witness);
    }
    match (violation, drain_proof(ledger)) {
        (Some(witness), _) if early => {
            let reason = format!(
                "{}; but the run ended {since_heal} after the heal, before the bound of {}",
                witness.explanation,
                seconds(bound)
            );
            Judgement::undecided(checker.checked, reason)
        }
        (Some(witness), _) => Judgement::violated(checker.checked, witness),
        (None, Err(reason)) => Judgement::undecided(checker.checked, reason.to_string()),
        (None, Ok(DrainProof { skipped_nodes: without, .. })) => Judgement::holds_with(checker.checked, without),
    }
}

/// Runs only the liveness checks that also apply during faults. Used on a prefix of the history.
pub(crate) fn check_during_faults(ledger: &Ledger<'_>, config: &CheckConfig) -> Judgement {
    let DuringFaults { checked, violation, .. } = DuringFaults::check(ledger, nanos(config.liveness_bound));
    Judgement::from_witness(checked, violation)
}

/// A cluster without a majority cannot show whether it would have recovered.
fn after_damage(ledger: &Ledger<'_>, checked: u64, reason: &str) -> Judgement {
    match ledger.excuse_damage(reason) {
        Ok(excuse) => Judgement::not_recoverable(checked, excuse),
        Err(why) => Judgement::undecided(checked, why),
    }
}

/// Runs only the checks on how a queue serves its own clients. They do not depend on the `removed` queues.
pub(crate) fn check_own_clients(ledger: &Ledger<'_>, config: &CheckConfig, removed: &BTreeSet<QueueId>) -> Judgement {
    let bound = nanos(config.liveness_bound);
    let ReplayResult { checked, starved, .. } = replay_queues(ledger);
    let clients = check_client_progress(ledger, bound, Tally::NOTHING_CHECKED);
    let unanswered = || LivenessCheck::UnansweredPublish.found(find_late_answer(ledger, bound, removed));
    Judgement::from_witness(checked + clients.checked, starved.or(clients.violation).or_else(unanswered))
}

/// Runs the liveness checks for a run in progress: the checks that apply during faults, and the checks on messages that
/// are about to be pruned.
pub(crate) fn check_in_progress(ledger: &Ledger<'_>, config: &CheckConfig) -> Judgement {
    let bound = nanos(config.liveness_bound);
    let DuringFaults { checked, violation, .. } = DuringFaults::check(ledger, bound);
    let clients = check_client_progress(ledger, bound, check_disconnects(ledger));
    Judgement::from_witness(checked + clients.checked, violation.or(clients.violation))
}

/// Checks deliveries, settles and the consumer timeout, and adds the result for `disconnects`. Returns the number of
/// cases checked and the first violation.
fn check_client_progress(ledger: &Ledger<'_>, bound: u64, disconnects: Tally) -> Tally {
    let deliveries = check_assignments_sent(ledger, bound / ATTACH_BOUND_DIVISOR);
    // Allow the full bound, because a lost command is resent only after a delay and may be lost again.
    let settles = check_settle_deadlines(ledger, bound);
    let timeouts = check_consumer_timeout(ledger);
    let waits = clients::run(ledger, |ledger, evidence| check_waiting_messages(ledger, evidence, bound));
    let turns = clients::run(ledger, |ledger, evidence| check_fair_turns(ledger, evidence, bound));
    let checked = [&deliveries, &settles, &disconnects, &timeouts, &waits, &turns].iter().map(|it| it.checked).sum();

    let violation = LivenessCheck::UnsentDelivery
        .found(deliveries.violation)
        .or(LivenessCheck::IgnoredSettle.found(settles.violation))
        .or(LivenessCheck::UnexplainedDisconnect.found(disconnects.violation))
        .or(LivenessCheck::ConsumerTimeout.found(timeouts.violation))
        .or(waits.violation)
        .or(LivenessCheck::UnfairDispatch.found(turns.violation));
    Tally { checked, violation }
}

/// The results of the liveness checks that also apply during faults, regardless of how the run ends.
struct DuringFaults {
    checked: u64,
    held: BTreeMap<(GroupId, u64), Holder>,
    attached: BTreeMap<(GroupId, ConsumerKey), Position>,
    violation: Option<Witness>,
}

impl DuringFaults {
    fn check(ledger: &Ledger<'_>, bound: u64) -> Self {
        let ReplayResult { checked, starved, held, attached } = replay_queues(ledger);
        let leaders = check_stalled_leader(ledger, bound);
        let orphans = check_orphaned_messages(ledger, bound);
        let commits = check_stalled_queue(ledger, bound);
        let elections = check_leaderless(ledger, bound);
        let shutdowns = check_shutdown_time(ledger);
        let removals = check_removals(ledger, bound);
        let tallies = [&leaders, &orphans, &commits, &elections, &shutdowns, &removals];
        let checked = checked + tallies.iter().map(|tally| tally.checked).sum::<u64>();
        let violation = starved
            .or(LivenessCheck::StalledLeader.found(leaders.violation))
            .or(LivenessCheck::OrphanedMessage.found(orphans.violation))
            .or(LivenessCheck::StalledQueue.found(commits.violation))
            .or(LivenessCheck::Leaderless.found(elections.violation))
            .or(LivenessCheck::SlowShutdown.found(shutdowns.violation))
            .or(LivenessCheck::UnfinishedRemoval.found(removals.violation));
        Self { checked, held, attached, violation }
    }
}

/// Returns the reason why the cluster has no majority to recover with after the heal, if any.
fn unrecoverable_reason(
    ledger: &Ledger<'_>,
    running: &BTreeMap<NodeId, Option<Position>>,
    exits: &BTreeMap<NodeId, NodeExit<'_>>,
) -> Option<String> {
    let gone: BTreeSet<NodeId> = running
        .iter()
        .filter(|(node, since)| since.is_none() && !exits.contains_key(node))
        .map(|(node, _)| *node)
        .collect();
    if !running.is_empty() && gone.len() * 2 >= running.len() {
        let gone = gone.len();
        let all = running.len();
        return Some(format!("{gone} of {all} nodes are down at the end, so no majority can form"));
    }
    let without_quorum =
        ledger.group_without_quorum(|node, group| gone.contains(&node) || ledger.is_missing_data(node, group));
    if let Some(group) = without_quorum {
        let group = ledger.group(group);
        return Some(format!("at least half of the voters of {group} are down or missing data at the end"));
    }
    ledger.majority_lost().map(|loss| loss.reason.clone())
}
