//! An answer may differ after a fault, as "pending" does from "done". These two kinds of difference are wrong anyway.

use std::collections::{BTreeMap, BTreeSet};

use crate::outcome::{Difference, Kind, Outcome, Row, Rules, TableKind, times};

/// A shorter word may be equal to a stored one by chance.
const ID_BYTES_MIN: usize = 16;

/// Returns whether a request got the answer that exactly one other request gets without faults.
pub(crate) fn is_mixed_up(difference: &Difference, usual_answers: &[Row]) -> bool {
    let count = |answer: &Row| {
        usual_answers.iter().filter(|usual| difference.columns.iter().all(|it| usual.get(it) == answer.get(it))).count()
    };
    difference.kind == Kind::Different && count(&difference.actual[0]) == 1 && count(&difference.expected[0]) == 1
}

/// Finds the answers with an id that no store has, although it is stored without faults.
pub(crate) fn with_unknown_ids(run: &Outcome, usual: &Outcome, rules: &Rules) -> Vec<Difference> {
    let mut differences = Vec::new();
    for (id, table) in usual.tables.iter().filter(|(_, table)| table.kind == TableKind::Answers) {
        if run.rows(id) == table.rows || run.gaps != usual.gaps {
            continue;
        }

        let [stored, usually_stored] = [run, usual].map(stored_ids);
        let request = |row: &Row| Vec::from_iter(table.key.iter().map(|column| row.get(column).cloned()));
        let usual_answers = BTreeMap::from_iter(table.rows.iter().map(|row| (request(row), row)));
        for answer in run.rows(id) {
            let Some(expected) = usual_answers.get(&request(answer)) else { continue };
            let is_unknown = |column: &&String| {
                let Some((own, usual)) = answer.get(*column).zip(expected.get(*column)) else { return false };
                !rules.ignores_column(id, column)
                    && own != usual
                    && is_id(own)
                    && !stored.contains(&**own)
                    && usually_stored.contains(&**usual)
            };

            differences.extend(answer.keys().filter(is_unknown).map(|column| Difference {
                table: id.clone(),
                table_kind: table.kind,
                kind: Kind::WrongReference,
                actual: vec![answer.clone()],
                expected: vec![(*expected).clone()],
                columns: vec![column.clone()],
                identity: table.key.clone(),
                is_of_time: false,
                is_of_draw: false,
                may_vary: false,
                bookkeeping: BTreeSet::new(),
            }));
        }
    }
    differences
}

fn stored_ids(outcome: &Outcome) -> BTreeSet<&str> {
    let rows = outcome.tables.values().filter(|table| table.kind.is_lasting()).flat_map(|table| &table.rows);
    rows.flat_map(Row::values).flat_map(|text| words(text)).filter(|word| is_id(word)).collect::<BTreeSet<_>>()
}

fn is_id(text: &str) -> bool {
    let is_word = text.len() >= ID_BYTES_MIN && words(text).eq([text]);
    let is_time = times::length(text).is_some() || text.parse::<f64>().is_ok();
    is_word && text.contains(char::is_numeric) && !is_time
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && !"-_.".contains(c))
}
