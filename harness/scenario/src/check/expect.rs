//! Validates `[expect]`.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use ferret_check::{Invariant, LivenessCheck};

use super::{Checker, Clients};
use crate::{
    Expect, KnownBug, Metric, Scenario, Sometimes, Threshold,
    expect::invariant_of,
    fates::ExpectedFates,
    file::ExpectTable,
    findings::{FindingName, Severity},
    required, syntax,
    text::problem::Problems,
    values::At,
};

impl Checker<'_> {
    pub(super) fn expect(&mut self, table: &ExpectTable, scenario: &Scenario) -> Expect {
        let violated = table.violated.iter().filter_map(|at| invariant_of(&at.value.text)).collect::<BTreeSet<_>>();
        let listed = table.invariants.value();
        let selects_all = listed.is_none_or(|names| names.iter().any(|at| at.value.text == "all"));
        let named: Vec<Invariant> =
            listed.into_iter().flatten().filter_map(|at| invariant_of(&at.value.text)).collect();
        // An invariant listed next to `all` is required even if the scenario does not exercise it.
        let mut invariants: BTreeSet<Invariant> = named.iter().copied().collect();
        if selects_all {
            invariants.extend(&required::exercised_invariants(scenario) - &violated);
        }
        for at in &table.violated {
            if table.tolerate.iter().any(|other| invariant_of(&other.value.text) == invariant_of(&at.value.text)) {
                let message = format!("`{}` is both tolerated and expected to be violated", at.value.text);
                let help = "remove it from one of the two lists".to_owned();
                self.problems.add(&at.span, message, "also under `tolerate`", Some(help));
            }
            if invariant_of(&at.value.text).is_some_and(|violated| invariants.contains(&violated)) {
                let message = format!("`{}` is expected both to hold and to be violated", at.value.text);
                let help = "remove it from one of the two lists".to_owned();
                self.problems.add(&at.span, message, "also under `invariants`", Some(help));
            }
        }
        let severity =
            |(name, at): (&String, &At<String>)| FindingName::from_name(name).zip(Severity::from_name(&at.value));
        let only_tolerates = table.accept.value().is_none() && table.tolerate_known_bugs.or(false);
        let accepted = if only_tolerates {
            BTreeSet::from_iter(KnownBug::ALL)
        } else {
            let names = table.accept.value().into_iter().flatten();
            names.filter_map(|name| KnownBug::from_name(&name.value.text)).collect::<BTreeSet<_>>()
        };
        if let Some(at) = table.tolerate_losses.0.as_ref().filter(|_| !table.tolerate_known_bugs.or(false)) {
            let help = "write `tolerate-known-bugs = true`, or move these names to `accept`".to_owned();
            self.problems.add(&at.span, "`tolerate-losses` has no effect", "no bug is tolerated", Some(help));
        }
        for name in table.tolerate_losses.value().into_iter().flatten() {
            if KnownBug::from_name(&name.value.text).is_some_and(|bug| !bug.loses_messages()) {
                let message = format!("`{}` never excuses a lost message", name.value.text);
                self.problems.add(&name.span, message, "it has no effect here", Some("leave it out".to_owned()));
            }
        }
        let losses = table.tolerate_losses.value().into_iter().flatten().filter(|_| only_tolerates);

        let mut expect = Expect {
            invariants,
            named,
            violated,
            violated_liveness: violated_liveness(table),
            tolerated: table
                .tolerate
                .iter()
                .filter_map(|at| Invariant::from_name(&at.value.text))
                .collect::<BTreeSet<_>>(),
            added_thresholds: Vec::new(),
            sometimes: table
                .sometimes
                .iter()
                .filter_map(|at| Sometimes::from_name(&at.value.text))
                .collect::<BTreeSet<_>>(),
            thresholds: Vec::new(),
            severities: table.findings.iter().filter_map(severity).collect::<BTreeMap<_, _>>(),
            fates: fates(table),
            accepted,
            only_tolerates,
            tolerated_losses: losses.filter_map(|name| KnownBug::from_name(&name.value.text)).collect::<BTreeSet<_>>(),
            effective_faults: table.effective_faults.or(0),
        };
        for (name, limit) in &table.thresholds {
            self.add_threshold(name, limit, &mut expect);
        }
        expect
    }

    fn add_threshold(&mut self, name: &str, written: &At<String>, expect: &mut Expect) {
        let Some(metric) = Metric::from_name(name) else { return };
        let text = written.value.trim().to_owned();
        match syntax::limit(metric, &written.value) {
            Ok((comparison, limit)) => expect.thresholds.push(Threshold { metric, comparison, limit, text }),
            Err(error) => self.report_invalid(&written.span, &format!("`{name}` has no valid limit"), error),
        }
    }
}

/// Reports a threshold whose metric does not exist for the run's kind of clients.
pub(super) fn check_measurable(
    metric: Metric,
    span: &Range<usize>,
    clients: Clients,
    scenario: &Scenario,
    problems: &mut Problems,
) {
    let name = metric.name();
    let has_application = clients == Clients::External || scenario.has_processes();
    if has_application
        && metric.needs_builtin_clients()
        && (clients == Clients::External || !scenario.has_only_helpers())
    {
        let message = format!("`{name}` is not measured with an application");
        let help = "use `standstill.max`, `confirm.p99` or `unavailable.max`".to_owned();
        problems.add(span, message, "Ferret cannot see when an application wants to publish or consume", Some(help));
    } else if !has_application && clients == Clients::OfFileOnly && metric == Metric::StandstillMax {
        let message = format!("`{name}` is measured only for an application");
        let help = "use `unavailable.max`, or run `ferret live SCENARIO -- COMMAND`".to_owned();
        problems.add(span, message, "this run has built-in clients", Some(help));
    }
}

/// Returns the liveness checks that `violated` names, unless it also names `liveness` as a whole.
fn violated_liveness(table: &ExpectTable) -> Vec<LivenessCheck> {
    let names = || table.violated.iter().map(|at| at.value.text.as_str());
    if names().any(|name| name == Invariant::Liveness.name()) {
        return Vec::new();
    }
    names().filter_map(LivenessCheck::from_name).collect()
}

fn fates(table: &ExpectTable) -> ExpectedFates {
    let texts = |names: &[At<String>]| names.iter().map(|at| at.value.clone()).collect();
    ExpectedFates(table.fates.iter().map(|(fate, names)| (fate.clone(), texts(names))).collect::<BTreeMap<_, _>>())
}
