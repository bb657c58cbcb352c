//! The account of one or several runs in a sentence, with which each format begins.

use std::collections::BTreeMap;

use ferret_record::{Fate, MessageLedger, RunResult, Verdict};

use crate::quantity::{count, duration};

/// Returns `None` for the record of an earlier version, and for a run without a publish.
pub(crate) fn of_run(run: &RunResult) -> Option<&MessageLedger> {
    run.figures.as_ref()?.account.as_ref().filter(|account| account.publishes > 0)
}

/// Returns "1,543 confirmed: 1,543 acked, none lost. Longest outage 6.2 s", for all of `runs` together.
pub fn account_summary(runs: &[&RunResult]) -> Option<String> {
    let mut published: BTreeMap<Fate, u64> = BTreeMap::new();
    let mut confirmed: BTreeMap<Fate, u64> = BTreeMap::new();
    let mut letters: BTreeMap<Fate, u64> = BTreeMap::new();
    for account in runs.iter().filter_map(|run| of_run(run)) {
        add(&mut published, &account.fates);
        add(&mut confirmed, &account.confirmed);
        add(&mut letters, &account.dead_letters);
    }
    if published.is_empty() {
        return None;
    }

    let is_excused = runs.iter().all(|run| run.verdict() == Verdict::Pass);
    let published_count: u64 = published.values().sum();
    let confirmed_count: u64 = confirmed.values().sum();
    let mut text = if confirmed_count == 0 {
        format!(
            "{} published, none confirmed: {}",
            count(published_count),
            list_fates(&published, &letters, is_excused)
        )
    } else {
        format!("{} confirmed: {}", count(confirmed_count), list_fates(&confirmed, &letters, is_excused))
    };

    if (1..published_count).contains(&confirmed_count) {
        text += &format!("; {} not confirmed", count(published_count - confirmed_count));
        for fate in [Fate::Nacked, Fate::Returned, Fate::Lost] {
            let messages = published.get(&fate).unwrap_or(&0) - confirmed.get(&fate).unwrap_or(&0);
            if messages > 0 {
                text += &format!(", {} of them {}", count(messages), short_label(fate));
            }
        }
    }
    text.extend(longest_outage(runs).map(|outage| format!(". {outage}")));
    Some(text)
}

/// Returns the thresholds that a run has met, such as "confirm.p99 is 12.0ms (limit < 400ms)".
pub(crate) fn met_thresholds(run: &RunResult) -> Vec<String> {
    let met = run.thresholds.iter().filter(|threshold| threshold.held);
    met.filter_map(|it| Some(format!("{} is {} (limit {})", it.name, it.measured.as_ref()?, it.limit))).collect()
}

fn add(sums: &mut BTreeMap<Fate, u64>, counts: &BTreeMap<Fate, u64>) {
    for (fate, count) in counts {
        *sums.entry(*fate).or_default() += count;
    }
}

/// `letters` are the final fates of the dead letters.
fn list_fates(fates: &BTreeMap<Fate, u64>, letters: &BTreeMap<Fate, u64>, is_excused: bool) -> String {
    let counted = |(fate, messages): (&Fate, &u64)| format!("{} {}", count(*messages), short_label(*fate));

    let has_purged = fates.contains_key(&Fate::Purged) || letters.contains_key(&Fate::Purged);

    // A publish whose dead letter is lost or unchecked has that fate itself.
    let letters: Vec<String> = letters.range(..Fate::Unchecked).map(counted).collect();

    let mut parts = Vec::new();
    for (fate, messages) in fates {
        let mut part = counted((fate, messages));
        if *fate == Fate::DeadLettered && !letters.is_empty() {
            part += &format!(" (then {})", letters.join(", "));
        }
        if *fate == Fate::Lost && is_excused {
            part += " with an excuse";
        }
        parts.push(part);
    }

    // An unchecked message may be lost. So is one that a runbook has purged, unless the scenario expects that.
    let may_be_lost = fates.contains_key(&Fate::Unchecked) || (has_purged && !is_excused);
    if !fates.contains_key(&Fate::Lost) && !may_be_lost {
        parts.push("none lost".to_owned());
    }
    parts.join(", ")
}

fn short_label(fate: Fate) -> &'static str {
    match fate {
        Fate::Acked => "acked",
        Fate::Queued => "still queued",
        Fate::Rejected => "rejected",
        Fate::Unknown => "not seen",
        Fate::Unchecked => "unchecked",
        other => other.label(),
    }
}

fn longest_outage(runs: &[&RunResult]) -> Option<String> {
    let measured = runs.iter().filter(|run| run.latency.confirm.is_some() || run.latency.unavailable_max_ns > 0);
    let worst = measured.rev().max_by_key(|run| run.latency.unavailable_max_ns)?;
    let longest = worst.latency.unavailable_max_ns;

    // An outage can have been longer if it outlasted the load, or if no client was waiting for its queue.
    let has_unended = runs.iter().any(|run| run.latency.unended_ns.is_some());
    let has_unwatched = runs.iter().any(|run| run.figures.as_ref().is_some_and(|it| it.unwatched_queue.is_some()));
    let bound = if has_unended || has_unwatched { "at least " } else { "" };
    let place = if runs.len() > 1 && longest > 0 {
        format!(" ({} seed {})", worst.scenario.name, worst.seed)
    } else {
        String::new()
    };
    Some(format!("Longest outage {bound}{}{place}", duration(longest)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(fates: &[(Fate, u64)], letters: &[(Fate, u64)]) -> String {
        list_fates(&fates.iter().copied().collect(), &letters.iter().copied().collect(), false)
    }

    #[test]
    fn none_are_lost_only_if_all_were_checked() {
        assert_eq!(listed(&[(Fate::Acked, 1543)], &[]), "1,543 acked, none lost");
        assert_eq!(listed(&[(Fate::Acked, 5), (Fate::Lost, 2)], &[]), "5 acked, 2 lost");
        assert_eq!(listed(&[(Fate::Acked, 5), (Fate::Unchecked, 2)], &[]), "5 acked, 2 unchecked");
    }

    #[test]
    fn a_loss_in_a_run_that_passes_is_marked() {
        assert_eq!(list_fates(&[(Fate::Lost, 2)].into(), &BTreeMap::new(), true), "2 lost with an excuse");
    }

    #[test]
    fn the_fates_of_dead_letters_are_named() {
        let letters = [(Fate::Queued, 3), (Fate::Dropped, 4)];
        assert_eq!(
            listed(&[(Fate::DeadLettered, 7)], &letters),
            "7 dead-lettered (then 3 still queued, 4 dropped by a limit), none lost"
        );
    }
}
