//! Makes the finding `app-effects` from the differences of the data.

use ferret_findings::{counted, holds};
use ferret_flow::{Flow, advice::Runs, effects};
use ferret_model::{Scenario, findings::Severity};
use ferret_outcome::{Difference, Gap, Judgement, Kind};
use ferret_record::{ExcuseKind, FindingName, InvariantResult};
use ferret_wire::Protocol;

use super::{
    SHOWN, requests,
    rows::{accepting_line, names_table},
};

const PROMISE: &str = "the data is the same as in a run without faults";

pub(super) struct DataFinding<'a> {
    pub judgement: &'a Judgement,
    pub writes: &'a [effects::Difference],
    pub flow: &'a Flow,
    pub runs: Option<&'a Runs<'a>>,
    pub scenario: &'a Scenario,
}

impl DataFinding<'_> {
    /// Returns `None` if the system has no data.
    pub fn result(&self) -> Option<InvariantResult> {
        let Judgement { rows, differences, undecided, of_repeated_input, damaged, .. } = self.judgement;
        let mut result = holds(FindingName::Effects, PROMISE, *rows, "rows");

        if let Some(gap) = damaged.first() {
            let explanation = format!("It cannot be read, because {}", gap.reason);
            result = result.violated(format!("{} is damaged", gap.store), explanation);
            result.finding.kind = format!("damaged/{}", gap.store);
        } else if !differences.is_empty() {
            result = self.violated(result, differences, None);
        } else if let Some(gap) = self.judgement.gaps.iter().find(|gap| self.is_own_dump(gap)) {
            result = result.undecided(format!("the data of {} was not read, because {}", gap.store, gap.reason));
        } else if !undecided.is_empty() {
            let doubt = "Another order of the inputs may explain this, and Ferret could not try every order. It can \
                         if the inputs come from `[[load]]` tables, and number at most 4";
            let found = self.violated(result.clone(), undecided, Some(doubt));
            if self.scenario.expect.severities.get(&FindingName::Effects) != Some(&Severity::Fail) {
                return Some(found);
            }
            result = result.undecided(format!("{}. {}", found.lost?, found.explanation?));
            result.finding = found.finding;
        } else if !of_repeated_input.is_empty() {
            let reason = "The load repeated a request that had failed, and both attempts took effect. To require one \
                          effect, give the `[[load]]` an `Idempotency-Key` header";
            result = self.violated(result, of_repeated_input, Some(reason));
            result.finding.kind = "repeated-request".to_owned();
            result.excuse(ExcuseKind::RepeatedRequest.because("the data equals that of a run with the request twice"));
        } else if *rows == 0 {
            return None;
        }
        Some(result)
    }

    fn is_own_dump(&self, gap: &Gap) -> bool {
        gap.table.is_none() && self.scenario.application.data.dumps.contains_key(&gap.store)
    }

    /// `cause` is a reason for the differences that need not be a mistake.
    fn violated(&self, result: InvariantResult, differences: &[Difference], cause: Option<&str>) -> InvariantResult {
        let first = &differences[0];
        let write = if cause.is_none() { self.explaining_write(differences) } else { None };

        let mut sentences = Vec::from_iter(cause.map(str::to_owned));
        sentences.extend(write.map(|write| format!("On the wire, {}", write.describe(self.flow))));
        let store = &first.table.store;
        if self.flow.calls.iter().any(|call| call.server.process == *store && call.protocol == Protocol::Other) {
            sentences.push(format!("Ferret cannot read the requests to {store}, which use TLS or another protocol"));
        }
        sentences.extend(differences[1..].iter().take(SHOWN - 1).map(|it| format!("Also, {}", it.describe())));
        if differences.len() == 1 {
            sentences.push("That is the only difference that counts".to_owned());
        } else if differences.len() > SHOWN {
            sentences.push(format!("In all, there are {}", counted(differences.len(), "difference", "differences")));
        }

        let mut result = result.violated(first.describe(), sentences.join(". "));
        let acceptance = format!("If this is intended, write `{}` under `[application]`", accepting_line(differences));
        result.finding.circumstances.push(acceptance);
        if let patterns @ [_, ..] = &self.judgement.unused_patterns[..] {
            result.finding.circumstances.push(format!("These patterns name no data of this run: {patterns:?}"));
        }
        result.finding.cases = differences.len() as u64;
        result.finding.kind = format!("{}/{}", first.kind.name(), first.table);
        result.finding.subjects.messages.extend(self.message_ids(first));

        if let Some(write) = write {
            result.witness = requests::witness(write, self.flow);
            result.finding.subjects.clients.insert(self.flow.works[write.works[0]].peer.process.clone());
            result.finding.advice = self.runs.and_then(|runs| runs.advice_for(write));
        } else if cause.is_none() && !self.flow.calls.is_empty() {
            result.finding.advice = self.runs.and_then(Runs::advice_without_difference);
        }
        result
    }

    fn explaining_write(&self, differences: &[Difference]) -> Option<&effects::Difference> {
        let fits = |write: &effects::Difference, difference: &Difference| {
            let contradicted = if write.calls.is_empty() { Kind::Repeated } else { Kind::Missing };
            difference.kind != contradicted
        };
        let of_table = differences.iter().take(SHOWN).find_map(|difference| {
            self.writes.iter().find(|it| fits(it, difference) && names_table(&it.statement.name, &difference.table))
        });
        of_table.or_else(|| self.writes.iter().find(|write| write.is_certain && fits(write, &differences[0])))
    }

    /// Returns the ids of the messages that the row names.
    fn message_ids(&self, difference: &Difference) -> Vec<String> {
        let words = Vec::from_iter(difference.row().values().flat_map(|text| ferret_wire::words(text)));
        let ids = self.flow.messages.iter().filter_map(|message| message.id_text.as_ref());
        // A plain number may be an amount.
        ids.filter(|id| id.parse::<u64>().is_err() && words.contains(&id.as_str())).take(1).cloned().collect()
    }
}
