//! Asks RabbitMQ about the user's definitions, and plans their table.
//!
//! For an upgrade, the older version must accept the files. The newer one is then asked about each of their parts, and
//! the runs leave out what it refuses.

use std::{path::Path, sync::atomic::AtomicBool};

use ferret_scenario::{
    OverrideError, Overrides, Problem, Scenario, TableFiles,
    failures::{FailurePlan, Inquiry, OlderVersion},
    parse_with_definitions,
};
use ferret_virtual_time::{SurveyError, inspect_installation, left_out};

use crate::{
    files::{overridden::nodes_path, paths::read_source},
    runner::{
        broker::{BrokerOption, Refusal, absolute_if_present},
        simulate::Simulate,
    },
};

pub(crate) struct TablePlanner<'a> {
    pub(crate) policy: &'a Path,
    pub(crate) overrides: &'a Overrides,
    pub(crate) simulate: &'a dyn Simulate,
    pub(crate) stop: &'a AtomicBool,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum TablePlanError {
    #[error(transparent)]
    Files(#[from] OverrideError),
    #[error("{}:{}: {}", .0[0].path(), .0[0].line(), .0[0].message)]
    Nodes(Vec<Problem>),
    #[error(transparent)]
    Machine(#[from] Refusal),
    #[error("cannot use the definitions {path}: {error}")]
    Survey { path: String, error: SurveyError },
}

impl TablePlanner<'_> {
    /// `announce` gets the version of each RabbitMQ before that boots.
    pub(crate) fn plan(
        &self,
        files: &TableFiles,
        announce: &mut dyn FnMut(&str),
    ) -> Result<FailurePlan, TablePlanError> {
        let mut files = files.clone();
        let older = self.overrides.layout.from.as_ref().map(|from| self.ask_both_versions(from, &mut files, announce));
        let older = older.transpose()?;

        let inquiry = self.overrides.inquiry(&files)?;
        let nodes = self.prepared_nodes(&inquiry)?;
        if older.is_none() {
            announce(nodes.broker.version().unwrap_or_default());
        }
        let survey = self.simulate.survey(&nodes, &inquiry.questions, self.stop).map_err(failure_of(&files))?;

        let mut plan = self.overrides.failure_plan(&files, inquiry, survey.answers, older.as_ref())?;
        plan.left_out.extend(left_out(&nodes));
        Ok(plan)
    }

    /// Notes in `files` what the newer version refuses.
    fn ask_both_versions(
        &self,
        from: &str,
        files: &mut TableFiles,
        announce: &mut dyn FnMut(&str),
    ) -> Result<OlderVersion, TablePlanError> {
        let failed = failure_of(files);
        let ask = |nodes: &Scenario, questions| self.simulate.survey(nodes, questions, self.stop).map_err(&failed);
        let inquiry = self.overrides.inquiry(files)?;
        let newer = self.nodes(&inquiry)?;

        let mut older = newer.clone();
        older.rabbitmq.other_release = Some(absolute_if_present(&older.working_directory(), from));
        announce(&self.simulate.installed_rabbitmq(&older).map_err(Refusal::from)?);
        self.simulate.check_rabbitmq(&older).map_err(Refusal::from)?;
        let answers = ask(&older, &inquiry.questions)?.answers;
        let trials = inquiry.trials(&answers);
        let questions = trials.questions();
        let refusals = trials.refusals(&ask(&older, &questions)?.answers);

        // The newer version boots only without the settings that it refuses.
        announce(&self.simulate.installed_rabbitmq(&newer).map_err(Refusal::from)?);
        let (newer_build, refused_settings) = inspect_installation(&newer).map_err(&failed)?;
        files.refusals = refused_settings;
        let newer = self.prepared_nodes(&self.overrides.inquiry(files)?)?;
        files.refusals.0.extend(trials.refusals(&ask(&newer, &questions)?.answers).0);
        Ok(OlderVersion { answers, refusals, newer_build })
    }

    fn nodes(&self, inquiry: &Inquiry) -> Result<Scenario, TablePlanError> {
        let text = self.overrides.apply_to_planned(&inquiry.nodes_scenario, inquiry.node_files.as_ref());
        let path = nodes_path(self.policy);
        parse_with_definitions(&path.to_string_lossy(), text, read_source, Scenario::parse)
            .map_err(TablePlanError::Nodes)
    }

    fn prepared_nodes(&self, inquiry: &Inquiry) -> Result<Scenario, TablePlanError> {
        let mut nodes = self.nodes(inquiry)?;
        BrokerOption::default().prepare(&mut nodes, self.simulate)?;
        Ok(nodes)
    }
}

fn failure_of(files: &TableFiles) -> impl Fn(SurveyError) -> TablePlanError + use<> {
    let path = files.path.clone();
    move |error| TablePlanError::Survey { path: path.clone(), error }
}
