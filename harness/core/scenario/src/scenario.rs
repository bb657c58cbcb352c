//! The released scenario, and its conversions to and from the model.

mod methods;

use ferret_model as model;
use warren_platform::Sabotage;

use crate::{
    Admins, Cluster, Consumers, Exchange, Expect, Getters, Lockers, Publishers, Queue, Repro, Run, Step, Subscribers,
    Swarm,
};

/// A scenario, ready to be run with any seed.
#[derive(Clone, Debug, PartialEq)]
pub struct Scenario {
    pub name: String,
    pub description: String,
    pub tags: Vec<String>,
    /// The path of the scenario file, as given on the command line.
    pub path: String,
    /// The file's text. It also supplies the settings that have no field here, such as the application.
    pub text: String,
    /// The planted bug that the scenario enables.
    pub sabotage: Option<Sabotage>,
    /// A planted bug that this scenario must detect. It is enabled only by `--sabotage matching`.
    pub matching_sabotage: Option<Sabotage>,
    pub run: Run,
    pub cluster: Cluster,
    /// The older Warren version that the nodes start with. See `ferret_run::Release`.
    pub from: Option<String>,
    /// Lines for the `rabbitmq.conf` of nodes that run RabbitMQ.
    pub rabbitmq_conf: String,
    /// Empty only if there are no built-in clients.
    pub queues: Vec<Queue>,
    pub exchanges: Vec<Exchange>,
    pub publishers: Vec<Publishers>,
    pub consumers: Vec<Consumers>,
    pub getters: Vec<Getters>,
    pub lockers: Vec<Lockers>,
    pub subscribers: Vec<Subscribers>,
    pub admins: Vec<Admins>,
    /// The timeline steps in file order. [`Scenario::draw`] sorts them by time.
    pub steps: Vec<Step>,
    /// The settings for generating random faults from each seed. See [`Scenario::drawn_by_swarm`].
    pub swarm: Option<Swarm>,
    pub expect: Expect,
    /// The expected failure, if the file is a reproducer.
    pub repro: Option<Repro>,
}

impl Scenario {
    /// Converts the scenario. This parses its text, so keep the result instead of calling it in a loop.
    #[doc(hidden)]
    pub fn to_model(&self) -> model::Scenario {
        let mut scenario = self.fields();
        let Some(parsed) = self.parsed() else { return scenario };
        scenario.steps = self.steps.iter().map(|step| step.to_model_in(&parsed.steps)).collect();
        scenario.swarm = self.swarm.as_ref().map(|swarm| swarm.to_model_over(parsed.swarm.unwrap_or_default()));
        scenario.expect = self.expect.to_model_over(parsed.expect);
        scenario.broker = parsed.broker;
        scenario.rabbitmq = parsed.rabbitmq;
        scenario.application = parsed.application;
        scenario.definitions = parsed.definitions;
        scenario
    }

    /// Converts a step that was made from this scenario, and may since have been changed or removed from it.
    #[doc(hidden)]
    pub fn step_to_model(&self, step: &Step) -> model::Step {
        step.to_model_in(&self.parsed().map(|parsed| parsed.steps).unwrap_or_default())
    }

    /// Returns `None` only if a caller built the scenario by hand.
    fn parsed(&self) -> Option<model::Scenario> {
        model::Scenario::parse_unchecked(&self.path, &self.text)
    }

    /// Converts only the fields, for a question that does not depend on the rest of the text.
    pub(crate) fn fields(&self) -> model::Scenario {
        model::Scenario {
            name: self.name.clone(),
            description: self.description.clone(),
            tags: self.tags.clone(),
            path: self.path.clone(),
            text: self.text.clone(),
            sabotage: self.sabotage,
            matching_sabotage: self.matching_sabotage,
            run: self.run.clone(),
            cluster: self.cluster,
            from: self.from.clone(),
            rabbitmq_conf: self.rabbitmq_conf.clone(),
            queues: self.queues.clone(),
            exchanges: self.exchanges.clone(),
            publishers: self.publishers.clone(),
            consumers: self.consumers.clone(),
            getters: self.getters.clone(),
            lockers: self.lockers.clone(),
            subscribers: self.subscribers.clone(),
            admins: self.admins.clone(),
            repro: self.repro.clone(),
            steps: self.steps.iter().map(Step::to_model).collect(),
            swarm: self.swarm.as_ref().map(|swarm| swarm.to_model_over(model::Swarm::default())),
            expect: self.expect.to_model(),
            broker: model::SimulatedBroker::default(),
            rabbitmq: model::rabbitmq::RabbitMqSetup::default(),
            application: model::application::Application::default(),
            definitions: model::DefinitionsSource::default(),
        }
    }
}

impl From<model::Scenario> for Scenario {
    fn from(scenario: model::Scenario) -> Self {
        Self {
            name: scenario.name,
            description: scenario.description,
            tags: scenario.tags,
            path: scenario.path,
            text: scenario.text,
            sabotage: scenario.sabotage,
            matching_sabotage: scenario.matching_sabotage,
            run: scenario.run,
            cluster: scenario.cluster,
            from: scenario.from,
            rabbitmq_conf: scenario.rabbitmq_conf,
            queues: scenario.queues,
            exchanges: scenario.exchanges,
            publishers: scenario.publishers,
            consumers: scenario.consumers,
            getters: scenario.getters,
            lockers: scenario.lockers,
            subscribers: scenario.subscribers,
            admins: scenario.admins,
            repro: scenario.repro,
            steps: scenario.steps.into_iter().map(Step::from).collect(),
            swarm: scenario.swarm.map(Swarm::from),
            expect: scenario.expect.into(),
        }
    }
}
