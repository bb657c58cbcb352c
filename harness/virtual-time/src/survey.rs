//! Boots RabbitMQ in virtual time, and asks it about the user's definitions.

use std::{
    mem,
    rc::Rc,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use ferret_engine::{Halt, RunOptions, progress::Progress};
use ferret_run::{RunSeeds, SimBackend};
use ferret_scenario::{
    Scenario,
    failures::{Answers, Questions, Refusals},
};
use ferret_supervisor::Reuse;

use crate::{
    error::Error,
    rabbitmq_nodes::{BOOT_SEED, Cluster, Error as NodeError, Installation},
    run::Sharing,
    support::{check_support, rabbitmq_for},
    trial::combined,
};

/// The answers of a node.
pub struct NodeSurvey {
    pub answers: Answers,
    /// The CPU time of the simulation and of the nodes.
    pub cpu: Duration,
}

/// Why a node has not answered.
#[derive(Debug, thiserror::Error)]
pub enum SurveyError {
    #[error("RabbitMQ {version} refuses them: {reason}")]
    Refused { version: String, reason: String },
    #[error("interrupted")]
    Interrupted,
    #[error("cannot ask RabbitMQ about them: {reason}")]
    NoAnswer { reason: String },
}

/// Boots the nodes of `scenario`, and asks one of them. Later runs with the same `sharing` continue from that boot.
///
/// # Errors
/// If RabbitMQ refuses the definitions, or does not boot.
pub fn survey(
    scenario: &Scenario,
    questions: &Questions,
    sharing: &Sharing,
    stop: &AtomicBool,
) -> Result<NodeSurvey, SurveyError> {
    let no_answer = |error: Error| SurveyError::NoAnswer { reason: error.to_string() };
    check_support(scenario).map_err(|error| no_answer(error.into()))?;
    let installation = rabbitmq_for(scenario).map_err(|error| no_answer(error.into()))?;

    let attempt = |reuse| {
        let inquiry = Inquiry {
            scenario: scenario.clone(),
            questions: questions.clone(),
            installation: installation.clone(),
            sharing: Sharing { reuse, ..sharing.clone() },
        };
        let work = move |stop: &_, progress: &_| inquiry.execute(stop, progress);
        let result = ferret_run::on_simulation_thread(BOOT_SEED, stop, &Progress::default(), work);
        result.map_err(|error| Halt::Failed(Error::Simulation(error)))?
    };
    let result = match attempt(sharing.reuse) {
        Err(Halt::Failed(Error::Diverged)) => attempt(Reuse::Nothing),
        result => result,
    };

    result.map_err(|halt| match halt {
        Halt::Interrupted => SurveyError::Interrupted,
        Halt::Failed(Error::RabbitMq(NodeError::Definitions { reason })) => {
            SurveyError::Refused { version: installation.version.clone(), reason }
        }
        Halt::Failed(error) => no_answer(error),
    })
}

/// Returns where the RabbitMQ of `scenario` is installed, and the settings and plugins that it refuses.
///
/// # Errors
/// If there is no installation.
pub fn inspect_installation(scenario: &Scenario) -> Result<(String, Refusals), SurveyError> {
    let installation =
        Installation::find(Some(scenario)).map_err(|error| SurveyError::NoAnswer { reason: error.to_string() })?;
    Ok((installation.origin(), Refusals(installation.refused_settings(scenario))))
}

/// The inputs of a survey. The simulation's thread owns them, because it may be abandoned.
struct Inquiry {
    scenario: Scenario,
    questions: Questions,
    installation: Installation,
    sharing: Sharing,
}

impl Inquiry {
    fn execute(self, stop: &Arc<AtomicBool>, progress: &Progress) -> Result<NodeSurvey, Halt<Error>> {
        let Self { scenario, questions, installation, sharing } = self;
        let options = RunOptions::default();
        let seed = scenario.run.seeds.from;
        let cluster = Cluster::new(&scenario, installation, seed, &sharing.clusters, sharing.reuse, stop);
        let seeds = RunSeeds { start: BOOT_SEED, run: seed };
        let broker = Some(Rc::clone(&cluster) as _);
        let mut backend = SimBackend::build_with_broker(&scenario, seeds, &options, progress, broker);

        let (result, _) = ferret_run::drive(&options, async {
            cluster.boot(&mut backend, &scenario, stop).await?;
            backend.reseed(seed);
            cluster.begin_timeline();
            cluster.survey(&mut backend, &questions, stop).await
        });

        let programs = combined(mem::take(&mut cluster.finish().summaries));
        if programs.must_repeat {
            return Err(Error::Diverged.into());
        }
        let answers = result.map_err(crate::error::node_error)?;
        Ok(NodeSurvey { answers, cpu: ferret_run::thread_cpu().unwrap_or_default() + programs.cpu_time })
    }
}
