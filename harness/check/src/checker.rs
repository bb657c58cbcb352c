//! Runs the checkers on a history, and applies the excuses for unrecoverable data loss.

use std::{collections::BTreeSet, time::Duration};

use ferret_events::{History, QueueId};
use ferret_record::{FurtherViolation, InvariantResult};

use crate::{
    account::AccountTotals,
    analysis::{
        intact::{PartialHistory, history_of_intact_groups, history_of_intact_queues, history_without},
        ledger::{Ledger, Position},
        verdict::{Judgement, seconds},
    },
    clients, incremental,
    invariant::{DataLoss, Invariant},
    liveness, queues, raft, streams,
};

/// Settings for the checkers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckConfig {
    /// How long the cluster may take to recover after the last heal, in virtual time.
    pub liveness_bound: Duration,
}

impl Default for CheckConfig {
    fn default() -> Self {
        Self { liveness_bound: Duration::from_secs(10) }
    }
}

/// Returns the invariants to check. An invariant about a feature that the run does not use is omitted unless it is in
/// `requested`.
pub fn applicable_invariants(history: &History, requested: &BTreeSet<Invariant>) -> Vec<Invariant> {
    let applies = |invariant: &Invariant| invariant.descriptor().applies.is_none_or(|(_, applies)| applies(history));
    Invariant::ALL.into_iter().filter(|invariant| requested.contains(invariant) || applies(invariant)).collect()
}

/// Checks `history` against each invariant in `names`, in order. Every result is marked as required.
///
/// After a loss that no broker could recover from (see [`Ledger::unrecoverable_loss`]), new violations and newly
/// undecided results are reported as *not recoverable*, if the scenario accepts that loss. The history before the loss
/// is checked separately. A violation found there remains a violation, and a result that is undecided both there and at
/// the end remains undecided. A violation in a queue that the loss cannot have affected also remains one.
pub fn check(history: &History, config: &CheckConfig, names: &[Invariant]) -> Vec<InvariantResult> {
    let without_readers = streams::without_readers(history);
    check_ledger(&Ledger::new(without_readers.as_ref().unwrap_or(history)), config, names)
}

/// Like [`check`], and also returns the totals of the account that the checkers have read.
pub fn check_with_account(
    history: &History,
    config: &CheckConfig,
    names: &[Invariant],
) -> (Vec<InvariantResult>, AccountTotals) {
    let without_readers = streams::without_readers(history);
    let ledger = Ledger::new(without_readers.as_ref().unwrap_or(history));
    (check_ledger(&ledger, config, names), AccountTotals::of(&ledger))
}

fn check_ledger(ledger: &Ledger<'_>, config: &CheckConfig, names: &[Invariant]) -> Vec<InvariantResult> {
    let history = ledger.history;
    let data_loss = ledger.unrecoverable_loss();
    let before = data_loss.as_ref().map(|data_loss| history_prefix(history, data_loss.at));
    let before = before.as_ref().map(Ledger::new);
    let intact = data_loss.as_ref().and_then(|_| history_of_intact_queues(ledger));
    let intact = intact.as_ref().map(Part::of);
    let intact_groups = data_loss.as_ref().and_then(|_| history_of_intact_groups(ledger));
    let intact_groups = intact_groups.as_ref().map(Ledger::new);
    let amnesiac_election = data_loss.is_some() && ledger.has_amnesiac_election();
    let reappeared_at = incremental::pruned_message_reappeared_at(ledger);
    let judge = |&name: &Invariant| {
        if let Some(violated) = earlier_violation(history, name) {
            return violated.clone();
        }
        let excused = match name.descriptor().data_loss {
            DataLoss::Excuses | DataLoss::ExcusesOwnQueues | DataLoss::ExcusesOwnGroup => true,
            DataLoss::ExcusesAfterAmnesiacElection => amnesiac_election,
            DataLoss::ExcusesOwnMessages | DataLoss::NeverExcuses => false,
        };
        let prefix = before.as_ref().filter(|_| excused);
        let mut was_undecided = false;
        if let Some(prefix) = prefix {
            let judgement = run_checker_on_prefix(prefix, config, name);
            if judgement.is_violated() {
                return judgement.into_result(name, prefix);
            }
            was_undecided = judgement.is_undecided();
            if name == Invariant::CommittedStays
                && let Some(violated) = raft::rebootstrap::find_rebootstrap(ledger)
            {
                let mut result = violated.into_result(name, ledger);
                "elections".clone_into(&mut result.unit);
                return result;
            }
        }
        let mut judgement = run_checker(ledger, config, name);
        let may_hide_violation = judgement.is_violated() || name == Invariant::Liveness;
        if data_loss.is_some()
            && may_hide_violation
            && reappeared_at.is_none()
            && let Some(violated) = violation_in_intact_queues(ledger, intact.as_ref(), config, name)
        {
            return violated;
        }
        let is_of_raft =
            matches!(name.descriptor().data_loss, DataLoss::ExcusesOwnGroup | DataLoss::ExcusesAfterAmnesiacElection);
        if let Some(groups) = &intact_groups
            && is_of_raft
            && judgement.is_violated()
        {
            let of_intact_groups = run_checker(groups, config, name);
            if of_intact_groups.is_violated() {
                return of_intact_groups.into_result(name, groups);
            }
        }
        if let Some(at) = reappeared_at.filter(|_| name.descriptor().needs_message_history) {
            let reason = format!(
                "a message reappeared at {} after its events were pruned; rerun with `--hold all`",
                seconds(at.0)
            );
            judgement = judgement.downgrade_to_undecided(reason);
        }
        let stays_undecided = was_undecided && judgement.is_undecided();
        let is_violated = judgement.is_violated();
        let mut result = judgement.into_result(name, ledger);
        if is_violated && data_loss.is_none() && !ledger.has_logs() {
            result.finding.further = violations_in_other_queues(ledger, config, name, &result.finding.subjects.queues);
        }
        if let Some(data_loss) = data_loss.as_ref().filter(|_| excused && !stays_undecided) {
            match ledger.excuse_damage(&data_loss.reason) {
                Ok(excuse) => result.excuse(excuse),
                Err(why) if is_violated => result.finding.circumstances.push(format!("Before that, {why}")),
                Err(_) => {}
            }
        }
        result
    };
    names.iter().map(judge).collect()
}

/// The ledger of a [`PartialHistory`].
struct Part<'h> {
    ledger: Ledger<'h>,
    removed: &'h BTreeSet<QueueId>,
}

impl<'h> Part<'h> {
    fn of(partial: &'h PartialHistory) -> Self {
        Self { ledger: Ledger::new(&partial.history), removed: &partial.removed }
    }
}

/// Returns a violation that the loss of data in other queues does not excuse. `intact` is the history without those.
fn violation_in_intact_queues(
    ledger: &Ledger<'_>,
    intact: Option<&Part<'_>>,
    config: &CheckConfig,
    name: Invariant,
) -> Option<InvariantResult> {
    // The account has an excuse for each lost message, so these parts need no other history.
    let losses = match name {
        Invariant::DeadLetter => queues::dead_letter::check_lost_letters(ledger),
        Invariant::SettleApplied => {
            clients::add_checks(Judgement::holds(0), ledger, &[queues::returned::check_returned_messages])
        }
        _ => Judgement::holds(0),
    };
    if losses.is_violated() {
        return Some(losses.into_result(name, ledger));
    }

    violation_in_part(ledger, intact?, config, name)
}

/// Checks `part`, which is the history of `ledger` without some queues, if the invariant allows that.
fn violation_in_part(
    ledger: &Ledger<'_>,
    Part { ledger: part, removed }: &Part<'_>,
    config: &CheckConfig,
    name: Invariant,
) -> Option<InvariantResult> {
    let judgement = match name.descriptor().data_loss {
        DataLoss::ExcusesOwnQueues => run_checker(part, config, name),
        // The drain shows that the other queues have a majority.
        _ if name == Invariant::Liveness && ledger.drain_evidence().is_ok() => {
            liveness::check_own_clients(part, config, removed)
        }
        _ => return None,
    };
    judgement.is_violated().then(|| judgement.into_result(name, part))
}

/// A checker stops at its first violation. This repeats it without the queues in `reported`, until it finds no more.
fn violations_in_other_queues(
    ledger: &Ledger<'_>,
    config: &CheckConfig,
    name: Invariant,
    reported: &BTreeSet<String>,
) -> Vec<FurtherViolation> {
    /// Each round reads the whole history again. A run of the swarm has about seven queues.
    const ROUNDS_MAX: usize = 12;

    let mut reported = reported.clone();
    let mut further = Vec::new();
    while !reported.is_empty() && further.len() < ROUNDS_MAX {
        let numbered = (0..).map(QueueId).zip(&ledger.history.queues);
        let queues =
            numbered.filter(|(_, name)| reported.contains(*name)).map(|(queue, _)| queue).collect::<BTreeSet<_>>();
        let Some(history) = history_without(ledger, queues) else { break };
        let Some(result) = violation_in_part(ledger, &Part::of(&history), config, name) else { break };

        let queues = &result.finding.subjects.queues - &reported;
        if queues.is_empty() {
            break;
        }
        reported.extend(queues.iter().cloned());
        let explanation = result.explanation.unwrap_or_default();
        further.push(FurtherViolation { kind: result.finding.kind, queues, explanation });
    }
    further
}

/// Returns how often a client acquired a lock while another client still believed that it held the lock.
pub fn lock_overlaps(history: &History) -> u64 {
    queues::lock::overlap(history).times
}

/// Returns a copy of the history before `at`.
fn history_prefix(history: &History, at: Position) -> History {
    History { events: history.events[..at].to_vec(), forgotten: history.forgotten.clone(), ..history.without_events() }
}

/// Returns the violation of the invariant that incremental checking found during the run, if any.
pub(crate) fn earlier_violation(history: &History, name: Invariant) -> Option<&InvariantResult> {
    history.forgotten.violated.iter().find(|result| result.name == name.name())
}

/// Checks one invariant on a prefix of the history, skipping the checks that apply only after the heal.
fn run_checker_on_prefix(ledger: &Ledger<'_>, config: &CheckConfig, name: Invariant) -> Judgement {
    match name {
        Invariant::Liveness => liveness::check_during_faults(ledger, config),
        _ => run_checker(ledger, config, name),
    }
}

pub(crate) fn run_checker(ledger: &Ledger<'_>, config: &CheckConfig, name: Invariant) -> Judgement {
    let descriptor = name.descriptor();
    clients::add_checks((descriptor.checker)(ledger, config), ledger, descriptor.client_checks)
}
