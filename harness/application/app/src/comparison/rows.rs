//! Prepares the differing rows for a report: without secrets, and with the requests that wrote them.

use std::collections::BTreeSet;

use ferret_environment::passwords::mask_preview;
use ferret_flow::{Call, Flow, Outcome};
use ferret_model::application::MASK;
use ferret_outcome::{Difference, Judgement, Kind, Row, TableId, TableKind};
use ferret_record::{Arrow, ArrowKind, DataComparison, DataDifference};
use ferret_text::{internal::secret_names::is_secret_name, visible::escape_line};
use ferret_wire::{Word, words};

const DIFFERENCES_MAX: usize = 20;
const COPIES_MAX: usize = 4;
const WRITES_MAX: usize = 6;
const CHARACTERS_MAX: usize = 2_000;

/// The scenario's own secrets are masked already. This masks the values that their names mark as secrets.
pub(super) fn mask_secrets(judgement: &mut Judgement) {
    for difference in judgement.all_differences_mut() {
        let is_key_value = difference.table_kind != TableKind::Calls;
        for row in difference.actual.iter_mut().chain(&mut difference.expected) {
            let mut names = ["key", "field", "name"].into_iter().filter_map(|column| row.get(column));
            let has_secret_value = is_key_value && names.any(|name| is_secret_column(name));
            for (column, text) in row.iter_mut() {
                let is_secret = is_secret_column(column) || (has_secret_value && column == "value");
                *text = if is_secret { MASK.to_owned() } else { shortened(text) };
            }
        }
    }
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
    let Judgement { differences, undecided, of_repeated_input, of_other_order, harmless, gaps, .. } = judgement;
    let mut data = DataComparison::default();
    data.rows = judgement.rows as u64;
    data.has_loss_in_files = differences.iter().any(Difference::is_loss_in_file);

    if let Some(reported) = [differences, undecided, of_repeated_input].into_iter().find(|it| !it.is_empty()) {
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
    for difference in harmless {
        let patterns = difference.patterns();
        let nature = match (difference.table_kind, difference.kind) {
            (TableKind::Log, _) => "a log",
            (TableKind::ExpiringKeys, _) => "a cache",
            (TableKind::Files, Kind::Extra) => "a temporary file",
            _ => "bookkeeping",
        };
        let line = scenario_line("ignore-data", &patterns);
        let text = format!("{} differs, and counts as {nature}. `{line}` hides this note", patterns.join(", "));
        data.add_remark(&difference.table.to_string(), text, true);
    }
    for gap in gaps {
        let name = gap.table.as_ref().map_or(gap.store.clone(), |table| format!("{}:{table}", gap.store));
        data.add_remark(
            &name,
            format!("the data of {name} was not compared, because {}", shortened(&gap.reason)),
            false,
        );
    }
    data
}

/// Returns the narrowest line of `[application]` that accepts all these differences.
pub(super) fn accepting_line(differences: &[Difference]) -> String {
    let of_tables = BTreeSet::from_iter(differences.iter().filter(|it| it.columns.is_empty()).map(|it| &it.table));
    let uncovered = differences.iter().filter(|it| it.columns.is_empty() || !of_tables.contains(&it.table));
    let patterns = BTreeSet::from_iter(uncovered.flat_map(Difference::patterns));

    let key = if differences.iter().all(Difference::may_be_repeated_work) { "may-repeat" } else { "ignore-data" };
    scenario_line(key, &Vec::from_iter(patterns))
}

/// Returns whether the name of a request, such as `UPDATE orders`, has that of the table.
pub(super) fn names_table(request: &str, table: &TableId) -> bool {
    let unqualified =
        |name: &str| name.rsplit(['.', ' ']).next().unwrap_or_default().trim_end_matches(')').to_lowercase();
    unqualified(request) == unqualified(&table.name)
}

fn scenario_line(key: &str, patterns: &[String]) -> String {
    // A string of JSON is also one of TOML.
    let strings = Vec::from_iter(patterns.iter().map(|pattern| serde_json::json!(pattern).to_string()));
    format!("{key} = [{}]", strings.join(", "))
}

fn record_of(difference: &Difference, flow: &Flow, usual: &Flow) -> DataDifference {
    let first_rows = |rows: &[Row]| rows.iter().take(COPIES_MAX).cloned().collect();
    let identity = difference.identity.iter().filter_map(|column| difference.row().get(column));

    let mut record = DataDifference::default();
    record.table = difference.table.to_string();
    record.kind = difference.kind.name().to_owned();
    record.sentence = difference.describe();
    record.identity = Vec::from_iter(identity.cloned()).join(" ");
    record.rows = first_rows(&difference.actual);
    record.without_faults = first_rows(&difference.expected);
    record.columns.clone_from(&difference.columns);
    record.accepted_by = accepting_line(std::slice::from_ref(difference));
    record.writes = writes_of(difference, &record.identity, flow, usual).map(arrow).collect();
    record
}

/// Returns the writes to the row's table that have the most of its identifying words.
fn writes_of<'a>(
    difference: &Difference,
    identity: &str,
    flow: &'a Flow,
    usual: &'a Flow,
) -> impl Iterator<Item = &'a Call> {
    let table = &difference.table;
    let is_candidate = |call: &&Call| call.may_write() && call.server.process == table.store;
    let identity = BTreeSet::from_iter(words(identity).map(Word::of));
    let score = |call: &Call| {
        let common_words = call.request.values.iter().filter(|word| identity.contains(word)).count();
        (names_table(&call.request.name, table), common_words)
    };

    // The writes of other rows must not stand in for one that is missing.
    let others = if difference.kind == Kind::Missing { &usual.calls[..] } else { &[] };
    let best = flow.calls.iter().chain(others).filter(is_candidate).map(score).max().filter(|it| *it > (false, 0));
    let writes = Vec::from_iter(flow.calls.iter().filter(is_candidate).filter(|call| Some(score(call)) == best));

    // A counter has many writes, and those near the fault are the interesting ones.
    let fault = flow.triggered.first().map_or(0, |fault| writes.partition_point(|call| call.sent < fault.at));
    let skipped = fault.saturating_sub(WRITES_MAX / 2).min(writes.len().saturating_sub(WRITES_MAX));
    writes.into_iter().skip(skipped).take(WRITES_MAX)
}

fn arrow(call: &Call) -> Arrow {
    let mut arrow = Arrow::default();
    arrow.at_ns = call.sent.at_ns;
    arrow.from.clone_from(&call.client.process);
    arrow.to.clone_from(&call.server.process);
    arrow.kind = ArrowKind::Write;
    arrow.label.clone_from(&call.request.name);
    arrow.detail.clone_from(&call.request.shape);
    arrow.set_difference((call.outcome == Outcome::Void).then_some(ferret_record::DifferenceKind::NoEffect));
    arrow
}
