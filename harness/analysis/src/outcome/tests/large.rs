//! Tests of tables of which only some rows are listed.

use std::hash::{DefaultHasher, Hash, Hasher};

use super::{System, tables};
use crate::outcome::{Extent, Hashes, Kind, Table};

/// Returns the table `stock`, with `listed` in memory and `others` only as hashes.
fn hashed(listed: &str, others: &str) -> Vec<Table> {
    let table = |rows: &str| tables(&format!("stock !id left = {rows}")).remove(0);
    let hash = |row| {
        let mut hasher = DefaultHasher::new();
        Hash::hash(row, &mut hasher);
        hasher.finish()
    };

    let listed = table(listed);
    let others = table(others);
    let mut hashes = Hashes { of_rows: listed.rows.iter().map(hash).collect(), ..Hashes::default() };
    others.rows.iter().for_each(|row| hashes.add_other(hash(row)));
    vec![Table { extent: Extent::Ends(hashes), ..listed }]
}

fn kinds(shop: &System<'_>, run: Vec<Table>) -> Vec<Kind> {
    shop.judge_tables(run).differences.iter().map(|difference| difference.kind).collect()
}

#[test]
fn a_row_may_cross_the_boundary_but_may_not_change_on_either_side() {
    let shop = System::of(|_| Some(hashed("a 1, b 1", "c 1, d 1")));
    assert_eq!(kinds(&shop, hashed("a 1, c 1", "b 1, d 1")), []);
    assert_eq!(kinds(&shop, hashed("a 0, c 1", "b 1, d 1")), [Kind::Different]);
    assert_eq!(kinds(&shop, hashed("a 1, b 1", "c 1, d 0")), [Kind::Hashed]);
}

#[test]
fn hashes_that_vary_without_faults_are_a_gap_only_if_the_run_has_others() {
    let shop = System::of(|it| Some(hashed("a 1", if it.is_shifted { "c 7" } else { "c 1" })));
    assert!(shop.judge_tables(hashed("a 1", "c 1")).proves_equality());
    assert_eq!(shop.judge_tables(hashed("a 1", "c 3")).gaps.len(), 1);
    assert_eq!(kinds(&shop, hashed("a 1", "c 3, d 3")), [Kind::Hashed]);
}

#[test]
fn an_untouched_table_is_equal_only_if_the_reference_has_not_touched_it_either() {
    let stock = |is_untouched: bool| {
        vec![Table { untouched: is_untouched.then_some(0), ..tables("stock !id left = a 1").remove(0) }]
    };
    let skipped = || vec![Table { rows: Vec::new(), extent: Extent::Skipped, ..stock(true).remove(0) }];
    assert_eq!(kinds(&System::of(|_| Some(stock(true))), skipped()), []);
    assert_eq!(kinds(&System::of(|_| Some(stock(false))), skipped()), [Kind::Hashed]);
}

#[test]
fn a_long_table_has_the_same_differences_as_a_short_one() {
    let seed: String = (0..6000).map(|number| format!("s{number} 1, ")).collect();
    let stock = |rest: &str| tables(&format!("stock !id left = {seed}{rest}"));
    let shop = System::of(|_| Some(stock("a 1, b 1")));
    assert_eq!(kinds(&shop, stock("b 1, a 1")), []);
    assert_eq!(kinds(&shop, stock("a 1, a 1, b 0")), [Kind::Repeated, Kind::Different]);
}
