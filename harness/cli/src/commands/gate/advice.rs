//! Runs the failed cells of a table again with changed files, and writes the files and the commands that have helped.

use std::{io, path::Path};

use ferret_engine::RunOptions;
use ferret_record::{RunResult, counted};
use ferret_reports::QueueTable;
use ferret_scenario::{
    OverrideError, Overrides, Problem, Scenario, Threshold,
    failures::{Correction, FailurePlan},
    parse_with_definitions,
};
use ferret_search::{AdviceRound, AdviceSearch, gate::Policy, queue_table, slim};
use ferret_virtual_time::SurveyError;

use super::more_seeds::MoreSeeds;
use crate::{
    files::{
        layout::{ADVICE_COMMANDS, ADVICE_CONF, ADVICE_DEFINITIONS},
        paths::read_source,
    },
    runner::{
        broker::{BrokerOption, Refusal},
        run_thread::simulate_on_new_thread,
        simulate::RunRequest,
        workers::Workers,
    },
    terminal::streams::Streams,
};

/// Tests the advice of one gate.
pub(super) struct Adviser<'a> {
    pub(super) policy: &'a Policy,
    pub(super) overrides: &'a Overrides,
    pub(super) thresholds: &'a [Threshold],
    pub(super) runner: &'a MoreSeeds<'a>,
    /// Whether the options allow further runs.
    pub(super) is_wanted: bool,
}

/// Why the runs of a round were not made.
#[derive(Debug, thiserror::Error)]
enum RoundError {
    #[error(transparent)]
    Files(#[from] OverrideError),
    #[error("a scenario is invalid: {}", .0[0].message)]
    Scenario(Vec<Problem>),
    #[error(transparent)]
    Machine(#[from] Refusal),
    #[error("the changed definitions failed: {0}")]
    Survey(#[from] SurveyError),
    #[error("--fail-fast and --sabotage skip those runs")]
    Skipped,
    #[error("the budget was spent, or the gate was interrupted")]
    Stopped,
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl Adviser<'_> {
    /// Adds the advice that has helped to the failed rows. The cells stay those of the user's files.
    pub(super) fn advise(&self, plan: &FailurePlan, table: &mut QueueTable, streams: &mut Streams<'_>) {
        if let Err(error) = self.search(plan, table, streams) {
            table.advice_notes.push(format!("Ferret has not tested a change for the failed cells: {error}."));
        }
    }

    fn search(&self, plan: &FailurePlan, table: &mut QueueTable, streams: &mut Streams<'_>) -> Result<(), RoundError> {
        let (advised, correction) = AdviceSearch::new(plan, table).run(|round| self.run_round(round, streams))?;
        *table = QueueTable { advice_files: self.write(&correction)?, ..advised };
        Ok(())
    }

    fn run_round(
        &self,
        round: &AdviceRound,
        streams: &mut Streams<'_>,
    ) -> Result<(FailurePlan, QueueTable), RoundError> {
        let MoreSeeds { simulate, interrupt, limits, workers, .. } = *self.runner;
        let may_start = || !interrupt.asked() && !limits.is_past_deadline();
        if !self.is_wanted {
            return Err(RoundError::Skipped);
        }
        if !may_start() {
            return Err(RoundError::Stopped);
        }

        let mut overrides = Overrides { queues: Some(round.queues.clone()), ..self.overrides.clone() };
        overrides.layout.nodes = round.correction.nodes.or(overrides.layout.nodes);
        if round.correction.definitions.is_some() {
            overrides.definitions = Some(ADVICE_DEFINITIONS.to_owned());
        }
        if round.correction.conf.is_some() {
            overrides.conf_file = Some(ADVICE_CONF.to_owned());
        }

        // The changed files are only in memory until they have helped.
        let policy = Path::new(&self.policy.path);
        let read = |file: &Path| match changed_files(&round.correction)
            .find(|(name, _)| file == policy.with_file_name(name))
        {
            Some((_, text)) => Ok(text.to_owned()),
            None => read_source(file),
        };
        let read_beside_policy = |file: &Path| read(&policy.with_file_name(file));
        let load = |text: &str| {
            let text = overrides.apply_to_planned(text);
            let parsed = parse_with_definitions(&self.policy.path, text, read, Scenario::parse_for_builtin_clients);
            let mut scenario = parsed.map_err(RoundError::Scenario)?;
            overrides.accepted.iter().for_each(|accepted| scenario.accept(accepted));
            BrokerOption::default().prepare(&mut scenario, simulate)?;
            Ok::<_, RoundError>(scenario)
        };

        let files = overrides.table_files(read_beside_policy)?;
        let inquiry = overrides.inquiry(&files)?.applying(&round.correction);
        let survey = simulate.survey(&load(&inquiry.nodes_scenario)?, &inquiry.questions, interrupt.flag())?;
        let plan = overrides.failure_plan(&files, inquiry, survey.answers)?;

        let wanted = plan.scenarios.iter().filter(|it| round.failures.contains(&plan.failures[it.failure].name()));
        let scenarios: Vec<Scenario> = wanted.map(|planned| load(&planned.text)).collect::<Result<_, _>>()?;
        let mut jobs = Vec::new();
        for scenario in &scenarios {
            let seeds = super::seeds_of(self.policy, scenario, &[]);
            jobs.extend((seeds.first..).take(seeds.count.unwrap_or(1) as usize).map(|seed| (scenario, seed)));
        }

        writeln!(streams.err, "testing a change for the failed cells: {}", counted(jobs.len() as u64, "more run"))?;
        let records: Vec<RunResult> = Workers::new(workers, jobs.len()).map(may_start, |index| {
            let (scenario, seed) = jobs[index];
            let request = RunRequest::new(scenario, seed).with_options(RunOptions::default());
            slim(simulate_on_new_thread(simulate, request, interrupt).record)
        });
        if records.len() < jobs.len() || interrupt.asked() {
            return Err(RoundError::Stopped);
        }
        let table = queue_table(&plan, &records, self.thresholds);
        Ok((plan, table))
    }

    /// Returns the paths of the written files, relative to the output folder.
    fn write(&self, files: &Correction) -> Result<Vec<String>, RoundError> {
        let output = self.runner.artifacts.output();
        changed_files(files).try_for_each(|(name, _)| output.check(&output.path().join(name)))?;

        let mut written = Vec::new();
        for (name, text) in changed_files(files) {
            output.write(&output.path().join(name), text)?;
            written.push(name.to_owned());
        }
        Ok(written)
    }
}

/// Returns the name and the text of each file that has changed.
fn changed_files(files: &Correction) -> impl Iterator<Item = (&'static str, &str)> {
    let all =
        [(ADVICE_COMMANDS, &files.commands), (ADVICE_DEFINITIONS, &files.definitions), (ADVICE_CONF, &files.conf)];
    all.into_iter().filter_map(|(name, text)| Some((name, text.as_deref()?)))
}
