//! The rows in which the data of a run differs from that of a run without faults.

use std::collections::{BTreeMap, BTreeSet};

use ferret_record::{DataComparison, DataDifference};
use maud::{Markup, PreEscaped, html};

use super::{Ids, diagram::marks};
use crate::{
    html::{prose::prose_with, run::sentence, time_link},
    quantity::plural,
};

/// Further differences are folded, so that the diagram stays near.
const OPEN_MAX: usize = 2;

pub(super) fn section(data: &DataComparison, ids: Ids<'_>) -> Markup {
    let (open, folded) = data.differences.split_at(data.differences.len().min(OPEN_MAX));
    html! {
        @if !open.is_empty() {
            style { (PreEscaped(include_str!("../page/data.css"))) }
            section.story.data #data {
                header { h3 { "What is wrong with the data" } }
                @for difference in open { (article(difference, ids)) }
                @if !folded.is_empty() {
                    details {
                        summary { (plural(folded.len() + data.omitted as usize, "more difference")) }
                        @for difference in folded { (article(difference, ids)) }
                        @if data.omitted > 0 { p.faint { "The last " (data.omitted) " are not shown." } }
                    }
                }
            }
        }
    }
}

fn article(difference: &DataDifference, ids: Ids<'_>) -> Markup {
    html! {
        article {
            p { b.kind { (difference.kind) } " " (prose_with(&sentence(&difference.sentence), |part| ids.linked(part))) }
            div.scroll { (rows(difference, ids)) }
            div {
                @if !difference.writes.is_empty() {
                    h4 { "Its writes in this run" }
                    ul {
                        @for write in &difference.writes {
                            li { (time_link(write.at_ns)) " " (write.from) ": " code { (write.detail) } (marks(write)) }
                        }
                    }
                }
                p.faint { "If this is intended: " code { (difference.accepted_by) } }
            }
        }
    }
}

/// Each row of the data is a column of the table, so that a wide row fits a narrow screen.
fn rows(difference: &DataDifference, ids: Ids<'_>) -> Markup {
    let DataDifference { table, rows, without_faults, columns, .. } = difference;
    let names = BTreeSet::from_iter(rows.iter().chain(without_faults).flat_map(BTreeMap::keys));
    let is_wrong = |copy: usize, name: &String| {
        if columns.is_empty() { copy >= without_faults.len() } else { columns.contains(name) }
    };
    let value = |row: &BTreeMap<String, String>, name| {
        html! { @if let Some(text) = row.get(name) { code { (ids.linked(text)) } } @else { span.faint { "null" } } }
    };

    html! {
        table {
            thead { tr {
                th scope="col" { (table) }
                th scope="col" colspan=(rows.len().max(1)) { "This run" }
                th scope="col" colspan=(without_faults.len().max(1)) { "Without faults" }
            } }
            tbody {
                @for (index, name) in names.iter().copied().enumerate() {
                    tr {
                        th scope="row" { (name) }
                        @for (copy, row) in rows.iter().enumerate() { td.wrong[is_wrong(copy, name)] { (value(row, name)) } }
                        @if rows.is_empty() && index == 0 { td.wrong rowspan=(names.len()) { "missing" } }
                        @for row in without_faults { td { (value(row, name)) } }
                        @if without_faults.is_empty() && index == 0 { td.faint rowspan=(names.len()) { "none" } }
                    }
                }
            }
        }
    }
}
