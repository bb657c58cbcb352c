//! Names the request or the message that has written a row twice, or never.
//!
//! The requests to a server are the best evidence. The writes to a file are not seen, so the deliveries stand for them.

use std::collections::{BTreeMap, BTreeSet};

use ferret_analysis::{
    flow::{Call, Flow, Origin, Outcome, Work, advice::Runs, effects},
    outcome::{Difference, Kind, TableKind},
    wire::Protocol,
};
use ferret_record::{InvariantResult, Remedy};

use super::{SHOWN, requests, rows};

pub(super) struct Causes<'a> {
    pub flow: &'a Flow,
    pub usual: &'a Flow,
    pub writes: &'a [effects::Difference],
    pub runs: Option<&'a Runs<'a>>,
    pub stale_tag: Option<&'a str>,
}

impl Causes<'_> {
    /// Adds the evidence, and the remedy if the evidence supports one.
    pub fn explain(&self, differences: &[Difference], result: &mut InvariantResult) {
        let first = &differences[0];
        let finding = &mut result.finding;
        let store = &first.table.store;
        if self.flow.calls.iter().any(|call| call.server.process == *store && call.protocol == Protocol::Other) {
            let sentence = format!("Ferret cannot read the requests to {store}, which use TLS or another protocol");
            finding.circumstances.push(sentence);
        }

        if let Some(sentence) = self.stale_tag.filter(|_| first.kind == Kind::Missing) {
            finding.circumstances.push(format!("In this run, {sentence}"));
        }

        if let Some(write) = self.explaining_write(differences) {
            finding.circumstances.insert(0, format!("On the wire, {}", write.describe(self.flow)));
            finding.subjects.clients.insert(self.flow.works[write.works[0]].peer.process.clone());
            finding.advice = self.runs.and_then(|runs| runs.advice_for(write));
            result.witness = requests::witness(write, self.flow);
            return;
        }

        let of_requests = self.counted_requests(first);
        if !self.flow.calls.is_empty() {
            finding.advice = self.runs.and_then(Runs::advice_without_difference);
        }
        if let Some((sentence, remedy)) = self.handling(first) {
            if finding.advice.is_none() {
                finding.advice = remedy.map(|remedy| remedy.because(sentence.clone()));
            }
            finding.circumstances.insert(0, format!("In this run, {sentence}"));
        }
        finding.circumstances.splice(..0, of_requests);
    }

    /// Returns the id of a message that the row names.
    pub fn message_id(&self, difference: &Difference) -> Option<String> {
        let words = Vec::from_iter(difference.row().values().flat_map(|text| ferret_analysis::wire::words(text)));
        let mut ids = self.flow.messages.iter().filter_map(|message| message.id_text.as_ref());
        // A plain number may be an amount.
        ids.find(|id| id.parse::<u64>().is_err() && words.contains(&id.as_str())).cloned()
    }

    fn explaining_write(&self, differences: &[Difference]) -> Option<&effects::Difference> {
        let fits = |write: &effects::Difference, difference: &Difference| {
            let contradicted = if write.calls.is_empty() { Kind::Repeated } else { Kind::Missing };
            difference.kind != contradicted
        };
        let of_table = differences.iter().take(SHOWN).find_map(|difference| {
            self.writes
                .iter()
                .find(|it| fits(it, difference) && rows::names_table(&it.statement.name, &difference.table))
        });
        of_table.or_else(|| self.writes.iter().find(|write| write.is_certain && fits(write, &differences[0])))
    }

    /// Names a request for the row that has taken effect more or less often than without faults.
    fn counted_requests(&self, difference: &Difference) -> Option<String> {
        let (own, usual) = rows::writes_of_row(difference, self.flow, self.usual);
        let count = |calls: &[&Call], like: &Call| {
            let is_same =
                |call: &&&Call| call.request.name == like.request.name && call.client.group == like.client.group;
            calls.iter().filter(is_same).filter(|call| call.outcome != Outcome::Void && call.rows() != Some(0)).count()
        };

        let mut names = BTreeSet::new();
        let mut kinds = own.iter().chain(&usual).filter(|call| names.insert((&call.client.group, &call.request.name)));
        let call = kinds.find(|call| call.protocol != Protocol::Other && count(&own, call) != count(&usual, call))?;
        Some(format!(
            "For such a row, {}'s {} took effect {}; without faults, {}",
            call.client.group,
            call.request.name,
            times(count(&own, call)),
            times(count(&usual, call))
        ))
    }

    /// Finds the only message that was handled twice, or whose consumer ended just after its ack.
    fn handling(&self, difference: &Difference) -> Option<(String, Option<Remedy>)> {
        let is_transactional = difference.table_kind == TableKind::Rows;
        if difference.kind != Kind::Missing
            && let [(work, count)] = self.repeated_deliveries()[..]
        {
            let message = &self.flow.message_of(work)?.description;
            let sentence = format!("{} received {message} {}", work.peer.group, times(count));
            let is_repeated_work = difference.may_be_repeated_work() || difference.is_of_number();
            return Some((sentence, (is_transactional && is_repeated_work).then_some(Remedy::SkipRepeats)));
        }

        let work = self.acked_before_end().filter(|_| matches!(difference.kind, Kind::Missing | Kind::Different))?;
        let message = &self.flow.message_of(work)?.description;
        let sentence = format!("{message} was the last message that {} acked before it ended", work.peer.process);
        Some((sentence, None))
    }

    /// Returns the first delivery of each message that a group has acked after an earlier one, with their number.
    fn repeated_deliveries(&self) -> Vec<(&Work, usize)> {
        let mut deliveries: BTreeMap<_, Vec<&Work>> = BTreeMap::new();
        for work in self.flow.works.iter().filter(|work| !work.is_control()) {
            if let Some(message) = self.flow.message_of(work)
                && let Origin::Delivery { queue, message: index, .. } = &work.origin
            {
                // Without an id, equal bodies may be different messages.
                let identity = (message.id, index.filter(|_| message.id.is_none()));
                deliveries.entry((queue, identity)).or_default().push(work);
            }
        }

        // A prefetched message that was requeued has not been handled. Its consumer was still at the first one.
        let mut repeated: Vec<_> = deliveries.into_values().filter(|works| works.len() > 1).collect();
        repeated.sort_by_key(|works| works[0].began);
        let is_answered = |works: &Vec<&Work>| matches!(works[0].origin, Origin::Delivery { answer: Some(_), .. });
        if repeated.iter().any(is_answered) {
            repeated.retain(is_answered);
        } else {
            repeated.truncate(1);
        }
        repeated.into_iter().map(|works| (works[0], works.len())).collect()
    }

    fn acked_before_end(&self) -> Option<&Work> {
        let end = self.flow.changes.iter().find(|change| change.end.is_some() && change.is_injected)?;
        let own = self.flow.works.iter().filter(|work| work.peer.process == end.process && !work.is_control());
        let acked = own.filter(|work| matches!(work.origin, Origin::Delivery { is_acked: true, .. }));
        acked.filter(|work| work.ended.is_some_and(|at| at.at_ns <= end.at_ns)).max_by_key(|work| work.ended)
    }
}

fn times(count: usize) -> String {
    match count {
        1 => "once".to_owned(),
        _ => format!("{count} times"),
    }
}
