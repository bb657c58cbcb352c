//! Runs the failed cells of a table again with changed files, and writes the files and the commands that have helped.

use std::path::Path;

use ferret_record::counted;
use ferret_reports::QueueTable;
use ferret_scenario::{
    Overrides, Scenario, Threshold,
    failures::{Correction, FailurePlan},
};
use ferret_search::{AdviceRound, AdviceSearch, queue_table};

use super::table_runs::{RoundError, TableRunner};
use crate::{
    files::{
        layout::{ADVICE_COMMANDS, ADVICE_CONF, ADVICE_DEFINITIONS},
        paths::read_source,
    },
    terminal::streams::Streams,
};

/// Tests the advice of one gate.
pub(super) struct Adviser<'a> {
    pub(super) runner: TableRunner<'a>,
    pub(super) thresholds: &'a [Threshold],
    /// Whether the options allow further runs.
    pub(super) is_wanted: bool,
}

impl Adviser<'_> {
    /// Adds the advice that has helped to the failed rows. The cells stay those of the user's files.
    pub(super) fn advise(&self, plan: &FailurePlan, table: &mut QueueTable, streams: &mut Streams<'_>) {
        if let Err(error) = self.search(plan, table, streams) {
            table.advice_notes.push(format!("Ferret has not tested a change for the failed cells: {error}."));
        }
    }

    fn search(&self, plan: &FailurePlan, table: &mut QueueTable, streams: &mut Streams<'_>) -> Result<(), RoundError> {
        let (advised, correction) = AdviceSearch::new(plan, table).run(|round| self.run_round(plan, round, streams))?;
        *table = QueueTable { advice_files: self.write(&correction)?, ..advised };
        Ok(())
    }

    fn run_round(
        &self,
        before: &FailurePlan,
        round: &AdviceRound,
        streams: &mut Streams<'_>,
    ) -> Result<(FailurePlan, QueueTable), RoundError> {
        if !self.is_wanted {
            return Err(RoundError::Skipped);
        }
        if !self.runner.may_start() {
            return Err(RoundError::Stopped);
        }

        let mut overrides = Overrides { queues: Some(round.queues.clone()), ..self.runner.overrides.clone() };
        overrides.layout.nodes = round.correction.nodes.or(overrides.layout.nodes);
        if round.correction.definitions.is_some() {
            overrides.definitions = Some(ADVICE_DEFINITIONS.to_owned());
        }
        if round.correction.conf.is_some() {
            overrides.conf_file = Some(ADVICE_CONF.to_owned());
        }

        // The changed files are only in memory until they have helped.
        let policy = Path::new(&self.runner.policy.path);
        let read = |file: &Path| match changed_files(&round.correction)
            .find(|(name, _)| file == policy.with_file_name(name))
        {
            Some((_, text)) => Ok(text.to_owned()),
            None => read_source(file),
        };
        let read_beside_policy = |file: &Path| read(&policy.with_file_name(file));
        let runner = TableRunner { overrides: &overrides, ..self.runner };

        let mut files = overrides.table_files(read_beside_policy)?;
        files.refusals.clone_from(&before.refusals);
        let inquiry = overrides.inquiry(&files)?.applying(&round.correction);
        let nodes = runner.load("nodes", &inquiry.nodes_scenario, inquiry.node_files.as_ref(), read)?;
        let survey = runner.resources.simulate.survey(&nodes, &inquiry.questions, runner.resources.interrupt.flag())?;
        let plan = overrides.failure_plan(&files, inquiry, survey.answers, None)?;

        let wanted = plan.scenarios.iter().filter(|it| round.failures.contains(&plan.failures[it.failure].name()));
        let scenarios = wanted.map(|planned| runner.load(&planned.name, &planned.text, plan.node_files.as_ref(), read));
        let scenarios: Vec<Scenario> = scenarios.collect::<Result<_, _>>()?;
        let mut jobs = Vec::new();
        for scenario in &scenarios {
            let seeds = super::seeds_of(runner.policy, scenario, &[]);
            jobs.extend((seeds.first..).take(seeds.count.unwrap_or(1) as usize).map(|seed| (scenario, seed)));
        }

        writeln!(streams.err, "testing a change for the failed cells: {}", counted(jobs.len() as u64, "more run"))?;
        let records = runner.run(&jobs)?;
        let table = queue_table(&plan, &records, self.thresholds);
        Ok((plan, table))
    }

    /// Returns the paths of the written files, relative to the output folder.
    fn write(&self, files: &Correction) -> Result<Vec<String>, RoundError> {
        let output = self.runner.resources.artifacts.output();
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
