//! The broker of simulated runs: `broker` and `broker-version` under `[cluster]`.

#[cfg(test)]
mod tests;

use std::ops::Range;

use warren_platform::Sabotage;

use crate::{
    Problem, Problems, Scenario,
    check::Checker,
    file::File,
    scenario_file::{ScenarioFile, Section},
    swarm::check_swarm_for_rabbitmq,
    trigger::span,
    write::{line, quoted},
};

const BROKER_KEY: &str = "broker";
const VERSION_KEY: &str = "broker-version";
/// The most nodes that a cluster of RabbitMQ can have, with its spares.
pub const RABBITMQ_NODES_MAX: u64 = 7;

/// The broker whose nodes run in virtual time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum SimulatedBroker {
    #[default]
    Warren,
    /// The installed RabbitMQ. If `version` is set, the installation must have that version.
    RabbitMq { version: Option<String> },
}

impl SimulatedBroker {
    pub const WARREN: &str = "warren";
    pub const RABBITMQ: &str = "rabbitmq";

    /// Returns the value of `[cluster] broker` and of `--broker`.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Warren => Self::WARREN,
            Self::RabbitMq { .. } => Self::RABBITMQ,
        }
    }

    /// Returns the pinned version of RabbitMQ.
    pub fn version(&self) -> Option<&str> {
        match self {
            Self::Warren => None,
            Self::RabbitMq { version } => version.as_deref(),
        }
    }

    /// Returns whether this broker has the planted bug. For `skip-sync`, the simulation skips RabbitMQ's fsyncs.
    pub fn can_plant(&self, bug: Sabotage) -> bool {
        *self == Self::Warren || bug == Sabotage::SkipSync
    }

    pub(crate) fn write(&self, is_named: bool, out: &mut String) {
        if is_named || *self != Self::Warren {
            line(out, BROKER_KEY, quoted(self.name()));
        }
        if let Some(version) = self.version() {
            line(out, VERSION_KEY, quoted(version));
        }
    }
}

impl Scenario {
    /// Returns whether a simulated run of this scenario has RabbitMQ nodes.
    pub fn uses_rabbitmq(&self) -> bool {
        matches!(self.broker, SimulatedBroker::RabbitMq { .. })
    }

    /// Returns the scenario with another broker, which is also written into its text.
    ///
    /// # Errors
    /// If the scenario has a setting that does not apply to `broker`.
    pub fn with_broker(&self, broker: SimulatedBroker) -> Result<Self, Vec<Problem>> {
        if broker == self.broker && self.broker_option().is_some() {
            return Ok(self.clone());
        }
        let mut problems = Problems::new(&self.path, &self.text);
        let file: File = toml::from_str(&self.text).expect("the text has been parsed before");
        match broker {
            SimulatedBroker::Warren => check_for_warren(&file, &mut problems),
            SimulatedBroker::RabbitMq { .. } => check_for_rabbitmq(&file, &mut problems),
        }
        if !problems.is_empty() {
            return Err(problems.into_sorted());
        }

        let mut file = self.file();
        file.set_broker(&broker);
        file.tidy(Section::Cluster);
        Ok(Self { text: file.text_aligned_with(&self.text), broker, names_broker: true, ..self.clone() }
            .with_moved_steps())
    }

    /// Returns the scenario with another `[cluster] from`, which is also written into its text.
    #[must_use]
    pub fn starting_from(&self, older: &str) -> Self {
        let mut file = self.file();
        file.set(Section::Cluster, "from", older);
        file.tidy(Section::Cluster);
        let text = file.text_aligned_with(&self.text);
        Self { text, from: Some(older.to_owned()), ..self.clone() }.with_moved_steps()
    }

    /// Finds the steps again after an edit of `[cluster]` in the text.
    fn with_moved_steps(mut self) -> Self {
        let edited = Self::parse_unchecked(&self.path, &self.text).expect("only keys of `[cluster]` have changed");
        for step in &mut self.steps {
            if let Some(moved) = edited.steps.iter().find(|moved| moved.number == step.number) {
                step.span = moved.span.clone();
                step.line = moved.line;
            }
        }
        self
    }

    /// Returns the value of `--broker` that selects this scenario's broker whatever its file says, or `None` if the
    /// text names no broker.
    pub fn broker_option(&self) -> Option<&'static str> {
        (self.names_broker || self.uses_rabbitmq()).then(|| self.broker.name())
    }

    /// Returns whether the scenario names a broker, or has a setting that only Warren has.
    pub fn asks_for_broker(&self) -> bool {
        let is_about_warren = self.sabotage.is_some() || self.run.chaos > 0.0 || self.from.is_some();
        self.broker_option().is_some() || is_about_warren
    }
}

/// Returns the text of a scenario with the broker RabbitMQ, or `None` if it is not TOML.
pub fn text_for_rabbitmq(text: &str) -> Option<String> {
    let mut file: ScenarioFile = text.parse().ok()?;
    file.set(Section::Cluster, "broker", SimulatedBroker::RABBITMQ);
    file.tidy(Section::Cluster);
    Some(file.text_aligned_with(text))
}

impl Checker<'_> {
    pub(super) fn broker(&mut self, file: &File) -> SimulatedBroker {
        let version = file.cluster.broker_version.0.as_ref();
        if file.cluster.broker.name() != Some(SimulatedBroker::RABBITMQ) {
            if let Some(at) = version {
                let help = Some("write `broker = \"rabbitmq\"`, or leave `broker-version` out".to_owned());
                self.problems.add(&at.span, "`broker-version` is only for RabbitMQ", "the broker is Warren", help);
            }
            return SimulatedBroker::Warren;
        }
        if let Some(at) = version.filter(|at| !is_version(&at.value)) {
            let help = Some("write all three numbers, such as `broker-version = \"4.2.5\"`".to_owned());
            self.problems.add(&at.span, "invalid version of RabbitMQ", "not a whole version", help);
        }
        check_for_rabbitmq(file, self.problems);
        SimulatedBroker::RabbitMq { version: version.map(|at| at.value.clone()) }
    }
}

/// Accepts `4.2.5`, and versions with a suffix such as `4.3.0-rc.1`.
fn is_version(text: &str) -> bool {
    let numbers = text.split(['-', '+']).next().unwrap_or_default();
    let has_three_numbers = numbers.split('.').map(|part| part.parse::<u32>().is_ok()).eq([true; 3]);
    has_three_numbers && text.chars().all(|it| it.is_ascii_alphanumeric() || ".-+".contains(it))
}

fn check_for_warren(file: &File, problems: &mut Problems) {
    let types = file.queues.iter().map(|queue| &queue.value.kind);
    for span in types.filter(|kind| kind.name() == Some(crate::QueueKind::Stream.name())).filter_map(span) {
        problems.add(span, "Warren has no streams", "a stream", Some("use the broker `rabbitmq`".to_owned()));
    }
}

/// Reports each setting that RabbitMQ would ignore. A passing run would otherwise claim to have tested it.
fn check_for_rabbitmq(file: &File, problems: &mut Problems) {
    let cluster = &file.cluster;
    let mut refuse = |key: &str, span: Option<&Range<usize>>, label: &str| {
        let Some(span) = span else { return };
        let help = format!("leave `{key}` out, or use the broker `warren`");
        problems.add(span, format!("`{key}` does not work with RabbitMQ in virtual time"), label, Some(help));
    };
    let chaos = span(&file.run.chaos).filter(|_| file.run.chaos.or(0.0) > 0.0);
    let planted = span(&file.sabotage).filter(|_| file.sabotage.name() != Some(Sabotage::SkipSync.name()));
    refuse("chaos", chaos, "only Warren has chaos points");
    refuse("sabotage", planted, "only `skip-sync` can be planted in RabbitMQ");
    refuse("backlog", span(&cluster.backlog), "a setting of Warren");
    refuse("memory", span(&cluster.memory), "set `vm_memory_high_watermark.absolute` in `rabbitmq-conf` instead");

    if let Some(span) =
        span(&cluster.spares).filter(|_| cluster.nodes.or(0) + cluster.spares.or(0) > RABBITMQ_NODES_MAX)
    {
        let label = format!("`nodes` and `spares` add up to more than {RABBITMQ_NODES_MAX}");
        problems.add(span, "too many nodes for RabbitMQ in virtual time", label, Some("lower one of them".to_owned()));
    }
    check_swarm_for_rabbitmq(file, problems);
}
