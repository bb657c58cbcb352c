//! Prepares the differing rows for a report: without secrets, and with the requests that wrote them.

use std::collections::BTreeSet;

use ferret_analysis::{
    flow::{Call, Flow, Outcome},
    outcome::{Difference, Gap, Judgement, Row, TableId, TableKind},
    wire::{Word, words},
};
use ferret_record::{Arrow, ArrowKind, DataComparison, DataDifference, DataGuess, DataLine};
use ferret_scenario::{
    application::MASK,
    environment::passwords::{Secrets, mask_preview},
    text::{secret_names::is_secret_name, visible::escape_line},
};

const DIFFERENCES_MAX: usize = 20;
const LINES_MAX: usize = 100;
const COPIES_MAX: usize = 4;
const WRITES_MAX: usize = 6;
const CHARACTERS_MAX: usize = 2_000;

/// Masks the rows of a run and of its reference. Each run knows the tokens of the files that it has opened.
#[derive(Clone, Copy)]
pub(super) struct RowSecrets<'a> {
    pub of_run: &'a Secrets,
    pub of_reference: &'a Secrets,
}

impl RowSecrets<'_> {
    /// Masks the known secrets, and the values that the names of their columns mark as secrets.
    pub fn mask(self, difference: &mut Difference) {
        // The names come first, because a key with a mask in it would look like the name of a password.
        mask_secret_columns(difference);
        for row in difference.actual.iter_mut().chain(&mut difference.expected) {
            for text in row.values_mut() {
                *text = shortened(&self.of_reference.mask_values(&self.of_run.mask_values(text)));
            }
        }
    }
}

/// These can have a token that a server has issued, or the hash of a password.
fn mask_secret_columns(difference: &mut Difference) {
    let is_key_value = difference.table_kind != TableKind::Calls;
    for row in difference.actual.iter_mut().chain(&mut difference.expected) {
        let mut names = ["key", "field", "name"].into_iter().filter_map(|column| row.get(column));
        let has_secret_value = is_key_value && names.any(|name| is_secret_column(name));
        for (column, text) in row.iter_mut() {
            let is_secret = is_secret_column(column) || (has_secret_value && column == "value");
            if is_secret && !is_small_id(text) {
                MASK.clone_into(text);
            }
        }
    }
}

/// Recognizes `17` and `order-2`, which a list named `tokens_used` can hold. No server issues such a token.
fn is_small_id(text: &str) -> bool {
    let (word, number) = text.rsplit_once('-').unwrap_or(("", text));
    word.bytes().all(|byte| byte.is_ascii_lowercase()) && number.parse::<u16>().is_ok_and(|it| it < 1_000)
}

/// In a database, a plain key is an id.
fn is_secret_column(name: &str) -> bool {
    let is_plain_key = name.rsplit('.').next().is_some_and(|last| last.eq_ignore_ascii_case("key"));
    is_secret_name(name) && !is_plain_key
}

fn shortened(text: &str) -> String {
    let start: String = text.chars().take(CHARACTERS_MAX).collect();
    let is_cut = start.len() < text.len();
    escape_line(&mask_preview(&start, is_cut)) + if is_cut { "…" } else { "" }
}

pub(super) fn comparison(judgement: &Judgement, flow: &Flow, usual: &Flow) -> DataComparison {
    let Judgement { differences, undecided, of_repeated_input, of_other_order, bookkeeping, gaps, .. } = judgement;
    let mut data = DataComparison {
        rows: judgement.rows as u64,
        has_loss_in_files: differences.iter().any(Difference::is_loss_in_file),
        ..DataComparison::default()
    };

    if let Some(reported) =
        [differences, undecided, of_repeated_input, bookkeeping].into_iter().find(|it| !it.is_empty())
    {
        data.differences = reported.iter().take(DIFFERENCES_MAX).map(|it| record_of(it, flow, usual)).collect();
        data.omitted = reported.len().saturating_sub(DIFFERENCES_MAX) as u64;
    }

    for difference in of_other_order {
        let text = format!(
            "a fault changed the order of the work, and {}. If the order matters, write a check",
            difference.describe()
        );
        data.add_remark(&format!("order of {}", difference.table), text, true);
    }
    data.masked = judgement.masked.iter().map(|(table, column)| escape_line(&format!("{table}.{column}"))).collect();
    for gap in gaps {
        data.add_remark(&gap.pattern(), describe_gap(gap), false);
    }
    data
}

pub(super) fn describe_gap(gap: &Gap) -> String {
    format!("the data of {} was not compared, because {}", gap.pattern(), shortened(&gap.reason))
}

/// Returns the narrowest entries of `ignore-data` that accept all differences and gaps.
pub(super) fn lines(judgement: &Judgement, gaps: &[Gap]) -> Vec<DataLine> {
    let line_of_gap = |gap: &Gap| DataLine::new(gap.pattern(), DataGuess::NotCompared, shortened(&gap.reason), false);
    let mut lines: Vec<DataLine> = gaps.iter().map(line_of_gap).collect();

    for difference in judgement.differences.iter().chain(&judgement.undecided).chain(&judgement.bookkeeping) {
        for (index, pattern) in difference.patterns().into_iter().enumerate().take(LINES_MAX) {
            let mut part = difference.clone();
            part.columns = difference.columns.get(index).cloned().into_iter().collect();
            let guess =
                if difference.bookkeeping.contains(&pattern) { DataGuess::Bookkeeping } else { DataGuess::Damage };
            let mut line =
                DataLine::new(pattern, guess, part.describe(), part.may_be_repeated_work() && !part.is_of_time);
            line.table = (!part.columns.is_empty()).then(|| difference.table.to_string());
            lines.push(line);
        }
    }

    let mut lines = DataLine::merged(lines);
    lines.truncate(LINES_MAX);
    lines
}

/// Returns the narrowest line of `[application]` that accepts the difference.
fn accepting_line(difference: &Difference) -> String {
    let key = if difference.may_be_repeated_work() { "may-repeat" } else { "ignore-data" };
    scenario_line(key, &difference.patterns())
}

/// Returns whether the name of a request, such as `UPDATE orders`, has that of the table.
pub(super) fn names_table(request: &str, table: &TableId) -> bool {
    let unqualified =
        |name: &str| name.rsplit(['.', ' ']).next().unwrap_or_default().trim_end_matches(')').to_lowercase();
    unqualified(request) == unqualified(&table.name)
}

pub(super) fn scenario_line(key: &str, patterns: &[String]) -> String {
    // A string of JSON is also one of TOML.
    let strings = Vec::from_iter(patterns.iter().map(|pattern| serde_json::json!(pattern).to_string()));
    format!("{key} = [{}]", strings.join(", "))
}

fn record_of(difference: &Difference, flow: &Flow, usual: &Flow) -> DataDifference {
    let first_rows = |rows: &[Row]| rows.iter().take(COPIES_MAX).cloned().collect();
    let mut record = DataDifference {
        table: difference.table.to_string(),
        kind: difference.kind.name().to_owned(),
        sentence: difference.describe(),
        identity: identity(difference),
        rows: first_rows(&difference.actual),
        without_faults: first_rows(&difference.expected),
        ..DataDifference::default()
    };
    record.columns.clone_from(&difference.columns);
    record.accepted_by = accepting_line(difference);
    record.writes = shown_writes(difference, flow, usual).map(arrow).collect();
    record
}

fn identity(difference: &Difference) -> String {
    let values = difference.identity.iter().filter_map(|column| difference.row().get(column));
    Vec::from_iter(values.cloned()).join(" ")
}

/// Returns the writes to the row's table that have the most of its identifying words: in the run, and without faults.
pub(super) fn writes_of_row<'a>(
    difference: &Difference,
    flow: &'a Flow,
    usual: &'a Flow,
) -> (Vec<&'a Call>, Vec<&'a Call>) {
    let table = &difference.table;
    let is_candidate = |call: &&Call| call.may_write() && call.server.process == table.store;
    let identity = BTreeSet::from_iter(words(&identity(difference)).map(Word::of));
    let score = |call: &Call| {
        let common_words = call.request.values.iter().filter(|word| identity.contains(word)).count();
        (names_table(&call.request.name, table), common_words)
    };

    // The writes of other rows must not stand in for one that is missing.
    let best =
        flow.calls.iter().chain(&usual.calls).filter(is_candidate).map(score).max().filter(|it| *it > (false, 0));
    let best_of =
        |flow: &'a Flow| flow.calls.iter().filter(is_candidate).filter(|it| Some(score(it)) == best).collect();
    (best_of(flow), best_of(usual))
}

fn shown_writes<'a>(difference: &Difference, flow: &'a Flow, usual: &'a Flow) -> impl Iterator<Item = &'a Call> {
    let (writes, _) = writes_of_row(difference, flow, usual);

    // A counter has many writes, and those near the fault are the interesting ones.
    let fault = flow.triggered.first().map_or(0, |fault| writes.partition_point(|call| call.sent < fault.at));
    let skipped = fault.saturating_sub(WRITES_MAX / 2).min(writes.len().saturating_sub(WRITES_MAX));
    writes.into_iter().skip(skipped).take(WRITES_MAX)
}

fn arrow(call: &Call) -> Arrow {
    let mut arrow = Arrow { at_ns: call.sent.at_ns, ..Arrow::default() };
    arrow.from.clone_from(&call.client.process);
    arrow.to.clone_from(&call.server.process);
    arrow.kind = ArrowKind::Write;
    arrow.label.clone_from(&call.request.name);
    arrow.detail.clone_from(&call.request.shape);
    arrow.set_difference((call.outcome == Outcome::Void).then_some(ferret_record::DifferenceKind::NoEffect));
    arrow
}
