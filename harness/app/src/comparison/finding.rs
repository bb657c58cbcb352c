//! Makes the finding `app-effects` from the differences of the data, and from the data that was not compared.

use std::collections::BTreeSet;

use ferret_analysis::{
    findings::{counted, holds},
    outcome::{Difference, Doubt, Gap, Judgement},
};
use ferret_record::{ByExperiment, FindingName, InvariantResult};
use ferret_scenario::{Scenario, findings::Severity};

use super::{SHOWN, causes::Causes, effects_severity, rows};
use crate::run::NotCompared;

/// The kind of the finding if some data was not compared, and the rest shows no damage.
pub(super) const NOT_COMPARED: &str = "not-compared";
const PROMISE: &str = "the data is the same as in a run without faults";
const REPEATED_REQUEST: &str = "The load repeated a request that had failed, and both attempts took effect. To require \
                                one effect, give the `[[load]]` an `Idempotency-Key` header";
const BOOKKEEPING: &str = "That is probably bookkeeping, so it does not fail the run. To make it count, remove \
                           `compare-data` under `[application]`";

pub(super) struct DataFinding<'a> {
    pub judgement: &'a Judgement,
    /// The gaps whose data a run may have changed.
    pub gaps: &'a [Gap],
    pub causes: Causes<'a>,
    pub scenario: &'a Scenario,
}

impl DataFinding<'_> {
    /// Returns `None` if the system has no data.
    pub fn result(&self) -> Option<InvariantResult> {
        let mut result = self.worst(holds(FindingName::Effects, PROMISE, self.judgement.rows, "rows"));
        if self.judgement.rows == 0 && !result.has_problem() {
            return None;
        }

        result.finding.data_lines = rows::lines(self.judgement, self.gaps);
        Some(result)
    }

    fn worst(&self, result: InvariantResult) -> InvariantResult {
        let Judgement { differences, undecided, doubt, of_repeated_input, bookkeeping, damaged, .. } = self.judgement;
        let rules = &self.scenario.application.data;
        let is_own_dump = |gap: &Gap| gap.table.is_none() && rules.dumps.contains_key(&gap.store);

        if let Some(gap) = damaged.first() {
            let explanation = format!("It cannot be read, because {}", gap.reason);
            let mut result = result.violated(format!("{} is damaged", gap.store), explanation);
            result.finding.kind = format!("damaged/{}", gap.store);
            return result;
        }
        if !differences.is_empty() {
            return self.violated(result, differences, None);
        }
        if let Some(gap) = self.gaps.iter().find(|gap| !rules.is_lenient || is_own_dump(gap)) {
            return with_kind(result.undecided(format!("{}. {}", rows::describe_gap(gap), remedy(gap))), NOT_COMPARED);
        }
        if let Some(doubt) = doubt {
            return self.in_doubt(result, undecided, *doubt);
        }
        if !of_repeated_input.is_empty() {
            return self.repeated_request(result, of_repeated_input);
        }
        if !bookkeeping.is_empty() {
            return with_kind(self.warning(result, bookkeeping, BOOKKEEPING), "bookkeeping");
        }
        match self.gaps.first() {
            Some(gap) => with_kind(result.at_risk(rows::describe_gap(gap), remedy(gap)), NOT_COMPARED),
            None => result,
        }
    }

    fn in_doubt(&self, result: InvariantResult, differences: &[Difference], doubt: Doubt) -> InvariantResult {
        let reason = match doubt {
            Doubt::Order => {
                "Another order of the inputs may explain this, and Ferret could not try every order. It can if the \
                 inputs come from `[[load]]` tables, and number at most 4"
            }
            Doubt::Request => {
                "A request failed and was sent again, so it may have taken effect twice. Ferret can try that only with \
                 the requests of a `[[load]]`. To require one effect, send an `Idempotency-Key` header"
            }
            Doubt::ParkedWork => {
                "A message in a dead-letter queue or a failed request may explain this. A run without that work did \
                 not become quiet or took another course, so Ferret could not compare the two"
            }
            Doubt::Draw => {
                "That number varies without faults, but this value is far outside those of all runs without faults. \
                 If it is a duration, or its range is that wide, leave it out with `ignore-data`"
            }
            Doubt::Variation => {
                "A time or a random value may explain this. Ferret could not measure that, because a run without \
                 faults fails with other random numbers and a later clock. Try `ferret run --seeds 1..32` without steps"
            }
        };

        let is_exact = !self.scenario.application.data.is_lenient;
        match doubt {
            Doubt::Request if !is_exact => return self.repeated_request(result, differences),
            Doubt::ParkedWork if !is_exact => return self.warning(result, differences, reason),
            _ => {}
        }

        let found = self.violated(result.clone(), differences, Some(reason));
        if effects_severity(self.scenario) != Severity::Fail {
            return found;
        }
        let mut result =
            result.undecided(format!("{}. {}", differences[0].describe(), self.explanation(differences, Some(reason))));
        result.finding = found.finding;
        result
    }

    fn repeated_request(&self, result: InvariantResult, differences: &[Difference]) -> InvariantResult {
        let mut result = with_kind(self.violated(result, differences, Some(REPEATED_REQUEST)), "repeated-request");
        result.excuse(ByExperiment::RepeatedRequest.because("the data fits a run with the request twice"));
        result
    }

    fn warning(&self, result: InvariantResult, differences: &[Difference], reason: &str) -> InvariantResult {
        let mut result = result.at_risk(differences[0].describe(), self.explanation(differences, Some(reason)));
        result.finding.cases = differences.len() as u64;
        result
    }

    /// `reason` is one for the differences that need not be a mistake.
    fn violated(&self, result: InvariantResult, differences: &[Difference], reason: Option<&str>) -> InvariantResult {
        let first = &differences[0];
        let mut result = result.violated(first.describe(), self.explanation(differences, reason));
        if let patterns @ [_, ..] = &self.judgement.unused_patterns[..] {
            result.finding.circumstances.push(format!("These patterns name no data of this run: {patterns:?}"));
        }
        result.finding.cases = differences.len() as u64;
        result.finding.kind = format!("{}/{}", first.kind.name(), first.table);
        result.finding.subjects.messages.extend(self.causes.message_id(first));

        if reason.is_none() {
            self.causes.explain(differences, &mut result);
        }
        result
    }

    fn explanation(&self, differences: &[Difference], reason: Option<&str>) -> String {
        let mut sentences = Vec::from_iter(reason.map(str::to_owned));
        sentences.extend(differences[1..].iter().take(SHOWN - 1).map(|it| format!("Also, {}", it.describe())));
        let patterns: BTreeSet<String> = differences.iter().flat_map(Difference::patterns).collect();
        if differences.len() == 1 && patterns.len() == 1 && reason.is_none() {
            sentences.push("That is the only difference that counts".to_owned());
        } else if differences.len() == 1 && patterns.len() > 1 {
            sentences.push(format!("In all, {} columns of that row differ", patterns.len()));
        } else if differences.len() > SHOWN {
            sentences.push(format!("In all, there are {}", counted(differences.len(), "difference", "differences")));
        }
        sentences.join(". ")
    }
}

/// Returns the result of a run of which no data was compared.
pub(super) fn not_compared(reason: &NotCompared, scenario: &Scenario) -> InvariantResult {
    let result = holds(FindingName::Effects, PROMISE, 0, "rows");
    let sentence = describe_not_compared(reason);
    let remedy = reason.remedy();

    let result = if scenario.application.data.is_lenient || effects_severity(scenario) != Severity::Fail {
        result.at_risk(sentence, remedy.to_owned())
    } else {
        let line = "`findings.app-effects = \"off\"` under `[expect]`";
        result.undecided(format!("{sentence}. {remedy}. To rely on the traffic and your checks alone, write {line}"))
    };
    with_kind(result, NOT_COMPARED)
}

pub(super) fn describe_not_compared(reason: &NotCompared) -> String {
    format!("the data was not compared with a run without faults, because {reason}")
}

/// Describes a gap of the run without faults.
pub(super) fn describe_obstacle(gap: &Gap) -> String {
    format!("{}. So no run with a fault can pass. {}", rows::describe_gap(gap), remedy(gap))
}

fn remedy(gap: &Gap) -> String {
    format!(
        "To compare it, name a command that prints it under `[application.dumps]`. To leave it out, write `{}`",
        rows::scenario_line("ignore-data", &[gap.pattern()])
    )
}

fn with_kind(mut result: InvariantResult, kind: &str) -> InvariantResult {
    kind.clone_into(&mut result.finding.kind);
    result
}
