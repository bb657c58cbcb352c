//! The sentences that sum up a table of queues and failures. They have no full stop.

use super::{AdviceProof, FailureColumn, QueueCell, QueueRow, QueueTable};
use crate::{
    Verdict,
    quantity::{count, plural},
};

/// A cell with its row and its column.
type Place<'a> = (&'a QueueRow, &'a QueueCell, &'a FailureColumn);

impl QueueTable {
    /// Names the queue, the damage, the failure and the cause of the worst cell with this verdict.
    pub fn worst_damage(&self, verdict: Verdict) -> Vec<String> {
        let candidates: Vec<Place<'_>> = self.places().filter(|(_, cell, _)| cell.verdict == verdict).collect();
        let Some((row, cell, failure)) = candidates.iter().rev().max_by_key(|(_, cell, _)| cell.lost) else {
            return Vec::new();
        };

        let queue = &row.queues[0];
        let clause = &failure.clause;
        let mut text = match &cell.problem {
            Some(problem) if cell.lost == 0 => format!("queue {queue}, when {clause}: {problem}"),
            _ => format!("queue {queue} loses {} when {clause}", plural(cell.lost as usize, "confirmed message")),
        };
        let has_failed = |(_, cell, _): &Place<'_>| matches!(cell.verdict, Verdict::Violated | Verdict::Threshold);
        let failed = self.places().filter(has_failed).count();
        if failed > 1 {
            text += &format!(" (and {})", plural(failed - 1, "more failed cell"));
        }

        let cause = cell.cause.as_ref().map(|cause| format!("Cause: {cause}"));
        let helps = |proof: &&AdviceProof| {
            proof.cells.iter().any(|it| it.failure == failure.name && it.after.verdict == Verdict::Pass)
        };
        let change = row.proof.as_ref().filter(helps).map(|proof| format!("Tested change: {}", proof.change));
        [text].into_iter().chain(cause).chain(change).collect()
    }

    /// Names the losses, the drops and the longest outage of a table that passes.
    pub fn summary_of_pass(&self) -> Vec<String> {
        let tested = plural(self.rows.iter().map(|row| row.queues.len()).sum(), "queue");
        let worst = |figure: fn(&QueueCell) -> u64| {
            let places = self.places().filter(|(_, cell, _)| figure(cell) > 0);
            let (row, cell, failure) = places.max_by_key(|(_, cell, _)| figure(cell))?;
            Some(format!("{} of {} in {}", count(figure(cell)), row.queues[0], failure.name))
        };

        let mut sentences = vec![match worst(|cell| cell.lost) {
            Some(lost) => format!("{tested} tested, with accepted losses: up to {lost}"),
            None => format!("{tested} tested, and no confirmed message lost"),
        }];
        sentences.extend(worst(|cell| cell.dropped).map(|dropped| format!("Dropped: up to {dropped}")));

        let outages = self.places().filter_map(|place @ (_, cell, _)| Some((cell.longest_outage()?, place)));
        if let Some((outage, (row, _, failure))) = outages.max_by_key(|(outage, _)| outage.length_ns) {
            sentences.push(format!("Longest outage: {outage}, of {} in {}", row.queues[0], failure.name));
        }
        sentences
    }

    /// Says how many durable queues have no row, unless all have one.
    pub fn untested_summary(&self) -> Option<String> {
        match self.untested.iter().filter(|untested| untested.are_durable).map(|untested| untested.queues.len()).sum() {
            0 => None,
            1 => Some("1 durable queue was not tested".to_owned()),
            queues => Some(format!("{} were not tested", plural(queues, "durable queue"))),
        }
    }

    fn places(&self) -> impl Iterator<Item = Place<'_>> {
        self.rows
            .iter()
            .flat_map(|row| row.cells.iter().zip(&self.failures).map(move |(cell, failure)| (row, cell, failure)))
    }
}
