//! Generates `docs/ferret/invariants.md` from the descriptors, and tests that the file is current.

use super::{DESCRIPTORS, DataLoss, Descriptor, FromOutside};
use crate::liveness::checks::{CHECKS, CheckDescriptor};

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/ferret/invariants.md");

const INTRODUCTION: &str = "\
# Invariants

<!-- Generated from harness/check/src/invariant. To update: UPDATE_DOCS=1 cargo test -p ferret-check manual -->

An invariant is a guarantee of the broker that Ferret checks on the history of a run. A violation fails the run, unless
the scenario lists the invariant in `[expect] violated`. An invariant in `[expect] invariants` must also be decided and
have something to check. The default, `all`, selects those that the scenario exercises.

## Guarantees

RabbitMQ and a live cluster of Warren provide no internal events. An invariant that needs them is *vacuous* there, which
fails the run only if the scenario names it. The column for RabbitMQ describes runs with the scenario's own clients. For
an application, see [findings](findings.md).

| invariant | guarantee | checked | counts | on RabbitMQ |
|---|---|---|---|---|
";

const EXCUSES: &str = "
`delivery-limit` is another name for `delivery-count`.

## Excuses

No broker can recover if a majority loses fsynced data, or if a voter with undetected data loss decides an election.
Where this excuses a later violation, the verdict is *not recoverable* and the run passes. A violation that was visible
before the loss still fails the run.

| invariant | excused by unrecoverable data loss | other exceptions |
|---|---|---|
";

const LIVENESS: &str = r#"
## Liveness checks

The bound is `[run] liveness`, 15 s by default. All checks share one result, named `liveness`. It reports the first
check that fails, and its explanation ends with the check's name, such as `[liveness/unsent-delivery]`.

| in `[expect]` | meaning |
|---|---|
| `violated = ["liveness"]` | Any check must fail. |
| `violated = ["liveness/unsent-delivery"]` | This check must be reported. If several are listed, one of them must be. |
| `invariants = ["liveness/unsent-delivery"]` | The same as `liveness`. All checks run, and they share one count. |

A check that does not apply during faults is skipped if faults leave no majority at the end. If the run ends before the
bound, unfinished work makes the result *undecided*.

| check | guarantee | during faults | on RabbitMQ |
|---|---|---|---|
"#;

#[test]
fn the_page_is_current() {
    let mut page = INTRODUCTION.to_owned();
    page.extend(DESCRIPTORS.iter().map(guarantee_row));
    page += EXCUSES;
    page.extend(DESCRIPTORS.iter().map(excuse_row));
    page += LIVENESS;
    page.extend(CHECKS.iter().map(check_row));
    if std::env::var("UPDATE_DOCS").as_deref() == Ok("1") {
        std::fs::write(PATH, &page).unwrap();
    }
    assert!(
        std::fs::read_to_string(PATH).is_ok_and(|stored| stored == page),
        "docs/ferret/invariants.md is outdated: run `UPDATE_DOCS=1 cargo test -p ferret-check manual`"
    );
}

fn guarantee_row(Descriptor { name, guarantee, applies, unit, from_outside, .. }: &Descriptor) -> String {
    let checked = applies.map_or("always".to_owned(), |(condition, _)| format!("if {condition}"));
    let rabbitmq = match from_outside {
        FromOutside::Yes => "yes".to_owned(),
        FromOutside::Partly(limit) => format!("yes, {limit}"),
        FromOutside::No => "no".to_owned(),
    };
    format!("| `{name}` | {guarantee} | {checked} | {unit} | {rabbitmq} |\n")
}

fn excuse_row(Descriptor { name, data_loss, excuses, .. }: &Descriptor) -> String {
    let data_loss = match data_loss {
        DataLoss::Excuses => "yes",
        DataLoss::ExcusesAfterAmnesiacElection => "only if a voter could not detect its loss",
        DataLoss::NeverExcuses => "no",
    };
    format!("| `{name}` | {data_loss} | {excuses} |\n")
}

fn check_row(check: &CheckDescriptor) -> String {
    let [during_faults, rabbitmq] = [check.during_faults, check.from_outside].map(|is| if is { "yes" } else { "no" });
    format!("| `{}` | {} | {during_faults} | {rabbitmq} |\n", check.name, check.guarantee)
}
