//! Names the request or the message that has written a row twice, or never.
//!
//! The requests to a server are the best evidence. The writes to a file are not seen, so the deliveries to the
//! processes that write it stand for them.

use std::collections::BTreeSet;

use ferret_analysis::{
    flow::{
        Call, Flow, Outcome,
        advice::{Chain, Runs},
        effects,
    },
    outcome::{Difference, Kind},
    wire::Protocol,
};
use ferret_record::{Advice, InvariantResult};

use super::{SHOWN, requests, rows, writers::Writers};

pub(super) struct Causes<'a> {
    pub flow: &'a Flow,
    pub usual: &'a Flow,
    pub writes: &'a [effects::Difference],
    pub runs: Option<&'a Runs<'a>>,
    pub stale_tag: Option<&'a str>,
    pub writers: Writers<'a>,
}

impl Causes<'_> {
    /// Adds the chain of events, and the remedy for its earliest link if the run shows one.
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

        let chain = self.chain(differences);
        let of_chain = chain.as_ref().and_then(|chain| chain.advice.clone());
        if let Some(write) = self.explaining_write(differences) {
            finding.circumstances.insert(0, format!("On the wire, {}", write.describe(self.flow)));
            finding.subjects.clients.insert(self.flow.works[write.works[0]].peer.process.clone());
            let of_write = self.runs.and_then(|runs| runs.advice_for(write));
            finding.advice = Advice::earliest(of_write.into_iter().chain(of_chain));
            result.witness = requests::witness(write, self.flow);
            return;
        }

        let of_calls = self.runs.filter(|_| !self.flow.calls.is_empty()).and_then(Runs::advice_without_difference);
        finding.advice = Advice::earliest(of_calls.into_iter().chain(of_chain));
        if let Some(Chain { summary, events, .. }) = chain {
            // The finding itself now states that evidence.
            finding.advice.iter_mut().for_each(|advice| _ = advice.evidence.take_if(|it| *it == summary));
            finding.circumstances.insert(0, format!("In this run, {summary}"));
            result.witness = events;
        }
        finding.circumstances.splice(..0, self.counted_requests(first));
    }

    /// Returns the chain of the first differences that has the earliest remedy, or else the first one.
    fn chain(&self, differences: &[Difference]) -> Option<Chain> {
        let runs = self.runs?;
        let mut chains = Vec::new();
        for difference in differences.iter().take(SHOWN) {
            let mut chain = runs.chain(&self.writers.damage(difference), &self.writers.stores(difference));
            // A counter of attempts is right to differ, so its name withholds the remedy. It still excuses nothing.
            if let Some(chain) = chain.as_mut().filter(|_| difference.is_bookkeeping()) {
                chain.advice = None;
            }
            chains.extend(chain);
        }

        let earliest = Advice::earliest(chains.iter().filter_map(|chain| chain.advice.clone()));
        chains.into_iter().find(|chain| chain.advice == earliest)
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
}

fn times(count: usize) -> String {
    match count {
        1 => "once".to_owned(),
        _ => format!("{count} times"),
    }
}
