//! Generates random faults from the seed before the run starts.
//!
//! As in swarm testing (Groce et al., ISSTA 2012), each seed enables a random subset of the fault kinds. Enabling all
//! kinds at once would hide interactions that appear only when the other kinds are absent. The number, targets and
//! times of faults are random too, as are network, disk and client behavior.
//!
//! The output is a scenario file with concrete steps and without `[swarm]`. It is parsed and run like any other file. A
//! run can therefore be repeated without this generator, and contains nothing that a user could not write. [`draw`]
//! makes the choices and [`text`] writes them.
//!
//! A correct broker survives every generated timeline. Stopped nodes restart by the end of the load. Removed nodes
//! never return, and [`members`] ensures that enough remain. At most one node per run loses synced data, during an
//! otherwise fault-free period and without voter changes. Until that replica has caught up, one more failure could lose
//! confirmed messages on any broker.
//!
//! With [`combinations`], a seed also generates whole workloads and sequences of related faults. [`rabbitmq`] has a
//! smaller draw for RabbitMQ, [`chain`] chooses its faults during the run, and [`rabbitmq_combinations`] has its
//! workloads and operations.
//!
//! On Warren with built-in clients, a seed is drawn again if no step has an effect, or if a required invariant has
//! nothing to check. It then gets only kills, power losses and rolling restarts, with the file's clients and network.

mod aimed;
mod application;
pub mod chain;
mod clients;
mod combinations;
mod draw;
mod growth;
mod kind;
mod links;
mod members;
mod rabbitmq;
mod rabbitmq_combinations;
mod sampling;
mod text;

use std::{collections::BTreeSet, time::Duration};

use crate::scenario_file::ScenarioFile;

pub use aimed::{RequestSpan, Survey};
pub(crate) use combinations::Focus;
pub use kind::Kind;
pub(crate) use rabbitmq::check_swarm_for_rabbitmq;
pub use text::without_swarm_heading;

use super::{
    Scenario, SimulatedBroker, Spread,
    application::{LinkFault, ProcessFault},
    check::Checker,
    file::SwarmTable,
    trigger::span,
    values::Field,
};

/// The settings for random fault generation.
#[derive(Clone, Debug, PartialEq)]
pub struct Swarm {
    /// The fault kinds that seeds choose from. Empty only if the scenario has processes.
    pub faults: BTreeSet<Kind>,
    /// The faults of processes that seeds choose from.
    pub process_faults: Vec<ProcessFault>,
    /// The maximum number of faults per virtual minute. Each seed uses 25% to 100% of this rate.
    pub intensity: f64,
    /// The range of fault durations, sampled on a logarithmic scale.
    pub lasts: Spread<Duration>,
    /// The longest fault of an aimed draw.
    pub aimed_lasts_max: Duration,
    /// Whether steps are aimed at the events of processes, or at the states of RabbitMQ's replicas (version 2).
    pub is_aimed: bool,
    /// Whether a period without faults is added to each load of built-in clients on RabbitMQ (version 3).
    pub ends_calm: bool,
    /// Whether `combinations` leaves out those that fail on every release of RabbitMQ.
    pub avoids_known_failures: bool,
    /// Whether to randomize the baseline network and disk behavior.
    pub weather: bool,
    /// Whether to randomize the client options that the file leaves unset.
    pub clients: bool,
    /// Whether some seeds start with a smaller cluster and add nodes during the run.
    pub growth: bool,
    /// Whether each seed also generates extra queues with clients, and sequences of related faults.
    pub combinations: bool,
    /// The situations that replace the episodes of `combinations`, one for each seed.
    pub focus: Vec<Focus>,
    /// Whether to keep the file's timeline, `thresholds` and `sometimes` conditions.
    pub keeps: bool,
}

impl Default for Swarm {
    /// Returns the settings for `--swarm`, which suit any scenario. They discard the scenario's own timeline.
    fn default() -> Self {
        let millis = Duration::from_millis;
        Self {
            faults: Kind::ALL.into_iter().filter(|kind| !kind.is_opt_in()).collect::<BTreeSet<_>>(),
            process_faults: application::drawn_faults().collect(),
            intensity: 24.0,
            lasts: Spread { min: millis(100), max: millis(8_000) },
            aimed_lasts_max: Duration::from_secs(300),
            is_aimed: true,
            ends_calm: false,
            avoids_known_failures: true,
            weather: true,
            clients: true,
            growth: true,
            combinations: false,
            focus: Vec::new(),
            keeps: false,
        }
    }
}

impl Scenario {
    /// Returns the scenario with concrete steps generated from `seed`. Only role targets remain unresolved. A scenario
    /// without a swarm is returned unchanged.
    #[must_use]
    pub fn drawn_by_swarm(self, seed: u64) -> Self {
        self.drawn_with_survey(seed, None)
    }

    /// Returns whether the steps of `seed` depend on a [`Survey`].
    pub fn needs_survey(&self, seed: u64) -> bool {
        self.has_processes() && self.may_aim(seed)
    }

    /// Returns whether the steps of `seed` come from a [`chain::FaultChain`], and so are known only after its run.
    pub fn chains_faults(&self, seed: u64) -> bool {
        let has_own_steps = self.swarm.as_ref().is_some_and(|swarm| draw::has_own_steps(self, swarm));
        let has_other_theme =
            self.swarm.as_ref().is_some_and(|it| it.combinations && !rabbitmq_combinations::chains(self, it, seed));
        self.uses_rabbitmq() && !self.has_processes() && !has_own_steps && !has_other_theme && self.may_aim(seed)
    }

    /// A seed that was stored before the swarm aimed keeps its random steps.
    fn may_aim(&self, seed: u64) -> bool {
        self.swarm.as_ref().is_some_and(|swarm| swarm.is_aimed) && !self.application.first_swarm_seeds.contains(&seed)
    }

    /// Like [`Self::drawn_by_swarm`]. The steps for processes are aimed at the events of `survey`, if there is one.
    #[must_use]
    pub fn drawn_with_survey(self, seed: u64, survey: Option<&Survey>) -> Self {
        let Some(swarm) = &self.swarm else { return self };
        let concrete = |swarm: &Swarm| {
            let file = if let Some(survey) = survey {
                aimed::draw(&self, swarm, survey, seed)
            } else if self.has_processes() {
                application::draw(&self, swarm, seed)
            } else if self.uses_rabbitmq() && swarm.combinations {
                let (extended, drawn) = rabbitmq_combinations::draw(&self, swarm, seed);
                let ends_calm = rabbitmq_combinations::ends_calm(&self, swarm, seed);
                text::write(&extended, &Swarm { ends_calm, ..swarm.clone() }, seed, &drawn)
            } else if self.uses_rabbitmq() {
                text::write(&self, swarm, seed, &rabbitmq::draw(&self, swarm, seed))
            } else if swarm.combinations {
                let (extended, drawn) = combinations::draw(&self, swarm, seed);
                text::write(&extended, swarm, seed, &drawn)
            } else {
                text::write(&self, swarm, seed, &draw::draw(&self, swarm, seed))
            };
            file.validate(&self.path).map_err(|problems| (problems, file.to_string()))
        };
        // A smaller initial cluster can make the clients' `node` targets invalid. In that case, retry without growth.
        let drawn = match concrete(swarm) {
            Err(_) if swarm.growth => concrete(&Swarm { growth: false, ..swarm.clone() }),
            drawn => drawn,
        };
        let concrete =
            drawn.unwrap_or_else(|(problems, text)| panic!("the swarm drew an invalid scenario: {problems:?}\n{text}"));
        let mut concrete = self.accepting_drawn_risks(concrete);
        concrete.swarm = self.swarm;
        concrete
    }

    /// Returns `drawn`, which then accepts by name the losses that the swarm inflicts.
    fn accepting_drawn_risks(&self, drawn: Self) -> Self {
        let inflicted = self.queues_with_drawn_risks(&drawn);
        if inflicted.is_empty() {
            return drawn;
        }
        drawn.file_accepting_losses(&inflicted).validate(&self.path).expect("`fates` takes any name")
    }

    /// Returns the queues of `drawn` that lose messages on a correct broker because of what the swarm has added: a
    /// queue, a dead-letter route, or a client with automatic acks. The user cannot change those.
    fn queues_with_drawn_risks(&self, drawn: &Self) -> Vec<String> {
        let has_automatic_acks = |scenario: &Self, name: &str| {
            let consumers = scenario.consumers.iter().map(|group| (group.queue, group.ack));
            let mut readers = consumers.chain(scenario.getters.iter().map(|group| (group.queue, group.ack)));
            readers.any(|(queue, ack)| scenario.queues[queue].name == name && ack == crate::AckMode::Auto)
        };

        let mut names = Vec::new();
        for queue in drawn.queues.iter().filter(|queue| !drawn.expect.fates.allows("lost", &queue.name)) {
            let has_route = |queue: &crate::Queue| queue.rules.letter_queues().next().is_some();
            let is_changed = match self.queues.iter().find(|own| own.name == queue.name) {
                Some(own) => has_route(queue) && !has_route(own),
                None => true,
            };
            if is_changed || has_automatic_acks(drawn, &queue.name) && !has_automatic_acks(self, &queue.name) {
                names.push(queue.name.clone());
            }
        }
        names
    }

    /// Returns the scenario with a swarm of only those faults that always have an effect, if its swarm has any.
    /// That swarm keeps the file's clients, network and cluster.
    pub fn with_certain_faults(&self) -> Option<Self> {
        let original = self.swarm.as_ref()?;
        let mut swarm = Swarm {
            weather: false,
            clients: false,
            growth: false,
            combinations: false,
            focus: Vec::new(),
            ..original.clone()
        };
        swarm.faults.retain(|kind| kind.is_always_effective() && kind.applies_to(self, original));
        if swarm.faults.is_empty() {
            return None;
        }
        Some(Self { swarm: Some(swarm), ..self.clone() })
    }

    /// Enables random fault generation with default settings, unless the file has a `[swarm]` table.
    pub fn enable_swarm(&mut self) {
        self.swarm.get_or_insert_default();
    }
}

/// Validates a `file` of `scenario` that a swarm has edited.
fn with_drawn_file(scenario: &Scenario, file: &ScenarioFile) -> Scenario {
    scenario
        .with_file(file)
        .unwrap_or_else(|problems| panic!("the swarm drew an invalid scenario: {problems:?}\n{file}"))
}

/// Returns the names that `faults` and `without` accept.
pub(crate) fn fault_names() -> Vec<&'static str> {
    let of_processes = application::drawn_faults().map(ProcessFault::key).filter(|key| Kind::from_name(key).is_none());
    Kind::ALL.into_iter().map(Kind::name).chain(of_processes).collect()
}

fn allowed_process_faults(table: &SwarmTable) -> Vec<ProcessFault> {
    let is_allowed = |fault: &ProcessFault| {
        let is_listed =
            table.faults.value().is_none_or(|names| names.iter().any(|name| name.value.text == fault.key()));
        is_listed && table.without.iter().all(|name| name.value.text != fault.key())
    };
    application::drawn_faults().filter(is_allowed).collect()
}

impl Checker<'_> {
    /// Reports swarm settings that conflict with the scenario or cannot generate a fault for any seed.
    pub(super) fn check_swarm(&mut self, field: &Field<SwarmTable>, scenario: &Scenario) {
        let Some((at, swarm)) = field.0.as_ref().zip(scenario.swarm.as_ref()) else { return };
        if !self.problems.is_empty() {
            return;
        }
        self.check_focus(&at.value, scenario, swarm);
        // `--broker warren` leaves the key in the text, but a file for Warren alone has no use for it.
        let can_aim = scenario.has_processes() || scenario.broker_option().is_some();
        if !can_aim && let Some(span) = span(&at.value.version) {
            let help = Some("leave it out".to_owned());
            self.problems.add(span, "`version` has no effect", "it is only for `[[processes]]` and RabbitMQ", help);
        }
        let has_exclusions = swarm.combinations && scenario.broker_option().is_some();
        if !has_exclusions && let Some(span) = span(&at.value.avoid_known_failures) {
            let help = Some("leave it out".to_owned());
            let label = "it is only for `combinations` on RabbitMQ";
            self.problems.add(span, "`avoid-known-failures` has no effect", label, help);
        }
        if scenario.has_processes() {
            let keys = Vec::from_iter(application::fault_keys());
            for name in at.value.faults.value().into_iter().flatten().filter(|name| !keys.contains(&&*name.value.text))
            {
                let message = format!("a swarm does not generate `{}` for `[[processes]]`", name.value.text);
                let help = format!("write it as a timeline step, or choose from: {}", keys.join(", "));
                self.problems.add(&name.span, message, "only for built-in clients", Some(help));
            }
            let is_of_links = |name: &str| LinkFault::ALL.iter().any(|fault| ProcessFault::Link(*fault).key() == name);
            let listed = at.value.faults.value().into_iter().flatten().find(|name| is_of_links(&name.value.text));
            let draws_links = scenario.application.links.unwrap_or(swarm.is_aimed);
            if let Some(name) = listed.filter(|_| !draws_links) {
                let help = "write `links = true` under `[application]`".to_owned();
                self.problems.add(&name.span, "this swarm draws no faults of links", "this is one", Some(help));
                return;
            }
            let needs_builtin_clients = swarm.combinations || swarm.clients || swarm.growth;
            let can_draw = application::can_draw(scenario, swarm) || aimed::can_draw(scenario, swarm);
            if needs_builtin_clients || !can_draw {
                let help = "remove `combinations`, `clients` and `growth`, and allow a fault such as `kill` or `reset`";
                let message = "this swarm cannot generate faults for `[[processes]]`";
                self.problems.add(&at.span, message, "these settings are for built-in clients", Some(help.to_owned()));
            }
        } else if swarm.combinations && scenario.run.duration < combinations::LOAD_MIN {
            let help = format!("write `duration = \"{}s\"` or more", combinations::LOAD_MIN.as_secs());
            self.problems.add(
                &at.span,
                "the load is too short for combinations",
                "the fault sequences do not fit",
                Some(help),
            );
        } else if swarm.combinations && !scenario.expect.thresholds.is_empty() {
            let label = "the generated queues and outages would exceed the thresholds";
            let help = "take `thresholds` out of `[expect]`";
            self.problems.add(
                &at.span,
                "`combinations` cannot be used with `thresholds`",
                label,
                Some(help.to_owned()),
            );
        } else if let Some(reason) = draw::no_fault_reason(scenario, swarm) {
            self.problems.add(
                &at.span,
                "this swarm cannot generate any fault",
                "no usable fault kind",
                Some(reason.to_owned()),
            );
        }
    }

    pub(super) fn swarm(
        &mut self,
        field: &Field<SwarmTable>,
        has_processes: bool,
        broker: &SimulatedBroker,
    ) -> Option<Swarm> {
        let Field(Some(at)) = field else { return None };
        let SwarmTable { faults, without, intensity, lasts, weather, clients, growth, combinations, version, .. } =
            &at.value;
        if combinations.or(false) {
            let spans = [("intensity", span(intensity)), ("for", span(lasts))];
            for (key, span) in spans.into_iter().chain([("clients", span(clients)), ("growth", span(growth))]) {
                let Some(span) = span else { continue };
                let help = Some(format!("leave `{key}` or `combinations` out"));
                self.problems.add(span, format!("`{key}` has no effect"), "overridden by `combinations`", help);
            }
        }
        let defaults = Swarm::default();
        let mut kinds = match faults {
            Field(None) => defaults.faults,
            Field(Some(names)) => {
                names.value.iter().filter_map(|name| Kind::from_name(&name.value.text)).collect::<BTreeSet<_>>()
            }
        };
        // No seed of this draw was stored before it had drains.
        if faults.0.is_none() && combinations.or(false) && *broker != SimulatedBroker::Warren {
            kinds.insert(Kind::Drain);
        }
        for name in without {
            kinds.retain(|kind| kind.name() != name.value.text);
        }
        let shortest = Duration::from_millis(1);
        let has_lasts = lasts.0.is_some();
        let lasts = self.duration_range(lasts, defaults.lasts, shortest..=Duration::from_secs(3_600));
        if kinds.is_empty() && !has_processes && !self.problems.any_within(&at.span) {
            let help = "list a kind under `faults` that is not under `without`, or remove both keys".to_owned();
            self.problems.add(&at.span, "all fault kinds are excluded", "no usable fault kind", Some(help));
        }
        let grows = growth::REQUIRED_KINDS.iter().all(|kind| kinds.contains(kind));
        if let Some(span) = span(growth).filter(|_| growth.or(false) && !grows && !combinations.or(false)) {
            let help = "allow `add-member` and `grow` among the faults, or leave `growth` out".to_owned();
            self.problems.add(span, "`growth` has no effect", "`add-member` or `grow` is excluded", Some(help));
        }
        Some(Swarm {
            faults: kinds,
            process_faults: allowed_process_faults(&at.value),
            intensity: intensity.or(defaults.intensity),
            lasts,
            aimed_lasts_max: if has_lasts { lasts.max } else { defaults.aimed_lasts_max },
            is_aimed: version.or(2) >= 2,
            ends_calm: version.or(2) >= 3,
            avoids_known_failures: at.value.avoid_known_failures.or(true),
            weather: weather.or(defaults.weather),
            clients: clients.or(false),
            growth: growth.or(false),
            combinations: combinations.or(false),
            focus: Focus::listed_in(&at.value),
            keeps: true,
        })
    }
}
