//! Validates timeline steps. Each needs exactly one action, existing targets and a start time within the run.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use warren_platform::NodeId;

use super::{
    Action, MachineFault, Publishers, Run, Spread, Step, Target,
    application::{LinkFault, Process, ProcessFault},
    check::line_of,
    step_table::StepTable,
    syntax,
    target::TargetScope,
    trigger::{PREVIOUS_STEP, StepSchedule},
    values::{At, DurationRangeText, DurationText, Field, OneOrMany},
};
use crate::{
    application::Hosts,
    text::problem::{Problems, suggestion},
};

/// Checks steps against the rest of the scenario.
pub(super) struct StepChecker<'a> {
    pub(super) problems: &'a mut Problems,
    pub(super) text: &'a str,
    pub(super) roles: TargetScope<'a>,
    /// Names of the groups of clients.
    pub(super) clients: &'a [String],
    pub(super) publishers: &'a [Publishers],
    pub(super) run: &'a Run,
    /// The spare nodes that earlier `add-member` steps have used.
    pub(super) joining: BTreeSet<NodeId>,
    /// The name of each earlier step, also of an invalid one.
    pub(super) earlier: Vec<Option<String>>,
    pub(super) processes: &'a [Process],
    pub(super) hosts: &'a Hosts,
    /// The key `links` of `[application]`.
    pub(super) links: Option<bool>,
}

impl StepChecker<'_> {
    pub(super) fn check(&mut self, tables: &[At<StepTable>]) -> Vec<Step> {
        let mut steps: Vec<Step> = Vec::new();
        for (position, table) in tables.iter().enumerate() {
            if let Some(step) = self.step(position, table) {
                self.check_restart(&step, &steps);
                self.check_erlang_process(&step, &table.value);
                steps.push(step);
            }
            self.add_name(&table.value.name);
        }
        steps
    }

    fn add_name(&mut self, name: &Field<String>) {
        if let Field(Some(at)) = name
            && (at.value.is_empty() || at.value == PREVIOUS_STEP || self.earlier.contains(&Some(at.value.clone())))
        {
            let label = format!("it is empty, `{PREVIOUS_STEP}`, or the name of an earlier step");
            self.problems.add(&at.span, "invalid name of a step", label, Some("choose another name".into()));
        }
        self.earlier.push(name.value().cloned());
    }

    fn step(&mut self, position: usize, at: &At<StepTable>) -> Option<Step> {
        let table = &at.value;
        let begins = self.schedule(at);
        let lasts = self.range(&table.lasts);
        if let Some(lasts) = lasts
            && let Field(Some(field)) = &table.lasts
            && lasts.max == Duration::ZERO
        {
            self.problems.add(
                &field.span,
                "the duration of this step is zero",
                "must be above 0",
                Some("leave `for` out".into()),
            );
        }
        let action = self.action(at)?;
        if let Field(Some(field)) = &table.lasts
            && !action.descriptor().accepts_for
        {
            let message = format!("`{}` does not accept `for`", action.kind());
            self.problems.add(&field.span, message, "this action ends by itself", Some("leave `for` out".into()));
        }
        let outlasts_load = table.outlasts_load.0.as_ref().filter(|at| at.value);
        if let Some(field) = outlasts_load.filter(|_| table.lasts.0.is_none() || self.processes.is_empty()) {
            let label = "it needs `for`, and a scenario with `[[processes]]`";
            self.problems.add(&field.span, "`outlasts-load` has no effect", label, Some("leave it out".into()));
        }
        let last = table.last.0.as_ref().filter(|at| at.value);
        if let Some(field) = last.filter(|_| !self.processes.is_empty()) {
            let label = "an application's load has the same length in each run";
            self.problems.add(&field.span, "`last` needs the built-in clients", label, Some("leave it out".into()));
        }
        self.check_process_options(table, &action);
        let StepSchedule { at: begins, trigger, repeat } = begins?;
        Some(Step {
            name: table.name.value().cloned(),
            number: u32::try_from(position + 1).expect("the step number fits in u32"),
            line: line_of(self.text, at.span.start),
            span: at.span.clone(),
            at: begins,
            trigger,
            repeat,
            lasts,
            may_miss: table.may_miss.0.as_ref().is_some_and(|at| at.value),
            is_last: last.is_some(),
            outlasts_load: outlasts_load.is_some(),
            max_retries: table.max_retries.value().copied(),
            action,
        })
    }

    /// Reports the keys that apply only to some faults of processes.
    fn check_process_options(&mut self, table: &StepTable, action: &Action<Vec<Target>>) {
        let fault = action.of_process().map(|action| action.fault);
        if let Some(side) = table.reset.value().and_then(|reset| reset.side.0.as_ref())
            && fault.is_none()
        {
            self.problems.add(&side.span, "`side` has no effect", "it needs `process`", Some("leave it out".into()));
        }

        let stops_server = matches!(fault, Some(ProcessFault::Kill | ProcessFault::Link(LinkFault::FailRequest)));
        let is_outage = stops_server && table.lasts.0.is_some();
        if let Field(Some(field)) = &table.max_retries
            && !is_outage
        {
            let label = "it needs `for`, and `fail-request` or the `kill` of a process";
            self.problems.add(&field.span, "`max-retries` has no effect", label, Some("leave it out".into()));
        }
    }

    /// Parses the action of a step. Reports a step that has no action or more than one.
    fn action(&mut self, at: &At<StepTable>) -> Option<Action<Vec<Target>>> {
        let actions = at.value.actions();
        let process_keys = at.value.process_keys();
        let mut given: Vec<_> = actions.iter().filter_map(|&(fault, span)| Some((fault.key(), span?))).collect();
        given.extend(
            process_keys.iter().filter(|key| key.is_only_for_processes()).map(|key| (key.fault.key(), key.span)),
        );
        let link_keys = at.value.link_keys();
        given.extend(link_keys.iter().map(|&(fault, span)| (ProcessFault::Link(fault).key(), span)));
        given.sort_by_key(|(_, span)| span.start);
        match given[..] {
            [_] => {
                if let Some(&(fault, span)) = link_keys.first() {
                    return self.link_action(fault, span, &at.value).map(Action::Process);
                }
                if let Some(key) = process_keys.iter().find(|key| key.targets_process()) {
                    return self.process_action(key, &at.value).map(Action::Process);
                }
                let (fault, _) = actions.iter().find(|(_, span)| span.is_some())?;
                return (fault.parse)(self, &at.value);
            }
            // A misspelled or invalid action may have been reported already.
            [] if self.problems.any_within(&at.span) => {}
            [] => {
                let mut keys: Vec<&str> = actions.iter().map(|(fault, _)| fault.key()).collect();
                let is_new = |key: &&str| actions.iter().all(|(fault, _)| fault.key() != *key);
                keys.extend(ProcessFault::with_links().map(ProcessFault::key).filter(is_new));
                let help = format!("add one of {}", keys.join(", "));
                self.problems.add(&at.span, "this step does nothing", "no action here", Some(help));
            }
            [_, (_, second), ..] => {
                let names: Vec<String> = given.iter().map(|(key, _)| format!("`{key}`")).collect();
                let message = format!("this step has {} actions: {}", names.len(), names.join(", "));
                let help = "write one step for each, with the same `at`".to_owned();
                self.problems.add(second, message, format!("{} is the first", names[0]), Some(help));
            }
        }
        None
    }

    /// Combines `fault` with its targets. The targets are checked even if the fault is invalid.
    pub(super) fn machine_fault(
        &mut self,
        node: &Field<OneOrMany>,
        fault: Option<MachineFault>,
    ) -> Option<Action<Vec<Target>>> {
        Some(Action::Trouble { node: self.targets(node)?, trouble: fault? })
    }

    /// Returns the name of a client group, or reports that the group does not exist.
    pub(super) fn group(&mut self, client: &At<String>) -> Option<String> {
        if self.clients.contains(&client.value) {
            return Some(client.value.clone());
        }
        let known: Vec<&str> = self.clients.iter().map(String::as_str).collect();
        let help = suggestion(&client.value, &known);
        let message = format!("unknown client `{}`", client.value);
        self.problems.add(&client.span, message, "no such group of clients", Some(help));
        None
    }

    pub(super) fn report_not_exactly_one_key(&mut self, both: bool, span: &Range<usize>, what: &str, keys: &str) {
        if both {
            let help = "write one step for each".to_owned();
            self.problems.add(span, format!("{what} needs exactly one of {keys}"), "more than one is set", Some(help));
        } else if !self.problems.any_within(span) {
            self.problems.add(span, format!("{what} needs exactly one of {keys}"), "none is set", None);
        }
    }

    fn check_restart(&mut self, step: &Step, before: &[Step]) {
        let takes_down = |earlier: &Step| earlier.action.descriptor().may_stop_node;
        if matches!(step.action, Action::Restart { .. }) && !before.iter().any(takes_down) {
            let help = "put a `kill` or a `power-loss` before it".to_owned();
            self.problems.add(&step.span, "there is nothing to restart", "no node is down here", Some(help));
        }
    }

    pub(super) fn targets(&mut self, field: &Field<OneOrMany>) -> Option<Vec<Target>> {
        let at = field.0.as_ref()?;
        self.list(&at.value, &at.span)
    }

    pub(super) fn list(&mut self, targets: &OneOrMany, span: &Range<usize>) -> Option<Vec<Target>> {
        match targets {
            OneOrMany::One(text) => Some(vec![self.roles.target(text, span, self.problems)?]),
            OneOrMany::Many(list) => {
                let found: Vec<Option<Target>> =
                    list.iter().map(|at| self.roles.target(&at.value, &at.span, self.problems)).collect();
                found.into_iter().collect()
            }
        }
    }

    pub(super) fn range(&mut self, field: &Field<DurationRangeText>) -> Option<Spread<Duration>> {
        let at = field.0.as_ref()?;
        match syntax::duration_range(&at.value.0) {
            Ok(spread) => Some(spread),
            Err(error) => {
                self.problems.add(&at.span, "invalid duration", error.label, Some(error.help));
                None
            }
        }
    }

    /// Parses a duration that must be above zero. Returns `default` if the key is absent.
    pub(super) fn positive_duration(
        &mut self,
        field: &Field<DurationText>,
        default: Option<Duration>,
    ) -> Option<Duration> {
        let Field(Some(at)) = field else { return default };
        match syntax::duration(at.value.as_ref()) {
            Ok(Duration::ZERO) => {
                self.problems.add(&at.span, "this duration is out of range", "must be above 0", None);
                None
            }
            Ok(time) => Some(time),
            Err(error) => {
                self.problems.add(&at.span, "invalid duration", error.label, Some(error.help));
                None
            }
        }
    }
}
