//! Draws the programs of a seed.
//!
//! As in swarm testing, a program has only one or two subjects, and takes most of its steps from them. A program that
//! mixed everything would seldom fill a queue before it purged it. `queues` draws the declarations, `traffic` the
//! requests of publishers and consumers, `commands` the operator's steps, and `plugins` those of bundled plugins.
//!
//! c1 declares and publishes, c2 and c3 consume, and c4 reads what is left at the end.

mod commands;
mod plugins;
mod queues;
mod traffic;

use ferret_clients::Draws;
use serde_json::{Value as Json, json};

use self::queues::Queue;
use crate::programs::{Program, Setup, Step, Verb};
use ferret_scenario::QueueKind;

/// The programs of a seed share one boot.
const PROGRAMS_PER_SEED: usize = 64;
/// A program on three nodes costs about three times as much.
const PROGRAMS_ON_THREE_NODES: usize = 40;

const OWNER: u8 = 1;
const READER: u8 = 4;

/// The requests that both brokers must know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Features {
    OfRabbitMq,
    /// AMQP without streams, policies, users and permissions.
    OfWarren,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Subject {
    Consumers,
    Limits,
    Policies,
    DeadLetters,
    Expiry,
    Priorities,
    Routing,
    Declarations,
    Properties,
    Transactions,
    Streams,
    Access,
    Settings,
    Crashes,
    Maintenance,
    Replicas,
    Shovels,
    Federation,
}

impl Subject {
    fn of(setup: Setup, features: Features) -> Vec<Self> {
        use Subject::*;

        let mut subjects = match setup {
            Setup::Plugins => return vec![Shovels, Shovels, Federation, Federation, Routing],
            Setup::ThreeNodes => return vec![Replicas, Replicas, Replicas, Maintenance],
            Setup::OtherStore => vec![Routing, Routing, Declarations, Declarations, Policies],
            Setup::OneNode => vec![
                Consumers,
                Consumers,
                Consumers,
                Limits,
                Limits,
                Policies,
                Policies,
                DeadLetters,
                DeadLetters,
                Expiry,
                Priorities,
                Access,
                Routing,
                Declarations,
                Declarations,
                Properties,
                Transactions,
            ],
        };
        if features == Features::OfRabbitMq {
            subjects.extend([Streams, Settings, Crashes, Crashes, Maintenance]);
        }
        subjects
    }
}

pub fn programs_of_seed(seed: u64, features: Features) -> Vec<Program> {
    let setup = if features == Features::OfWarren { Setup::OneNode } else { Setup::of_seed(seed) };
    let count = if setup == Setup::ThreeNodes { PROGRAMS_ON_THREE_NODES } else { PROGRAMS_PER_SEED };
    let draws = Draws::new(seed);
    (0..count).map(|_| Writer::new(&draws, setup, features).program()).collect()
}

/// A program that is being drawn.
struct Writer<'a> {
    draws: &'a Draws,
    setup: Setup,
    features: Features,
    subjects: Vec<Subject>,
    steps: Vec<Step>,
    /// The first is the one that most steps use.
    queues: Vec<Queue>,
    /// Each exchange with its type.
    exchanges: Vec<(&'static str, &'static str)>,
    bindings: Vec<Step>,
    /// Each client that has subscribed, with its queue.
    consumers: Vec<(u8, &'static str)>,
    published: u64,
}

impl<'a> Writer<'a> {
    fn new(draws: &'a Draws, setup: Setup, features: Features) -> Self {
        let mut subjects = vec![draws.pick(&Subject::of(setup, features))];
        if draws.one_in(2) {
            subjects.push(draws.pick(&Subject::of(Setup::OneNode, features)));
        }
        Self {
            draws,
            setup,
            features,
            subjects,
            steps: Vec::new(),
            queues: Vec::new(),
            exchanges: Vec::new(),
            bindings: Vec::new(),
            consumers: Vec::new(),
            published: 0,
        }
    }

    fn program(mut self) -> Program {
        self.begin();
        for _ in 0..8 + self.draws.below(10) {
            if self.draws.one_in(12) {
                self.any_request();
            } else {
                self.step_of(self.draws.pick(&self.subjects));
            }
        }
        self.end();
        Program { setup: self.setup, steps: self.steps }
    }

    fn is_about(&self, subject: Subject) -> bool {
        self.subjects.contains(&subject)
    }

    fn add(&mut self, client: u8, verb: Verb, words: &[&str], options: Json) {
        self.steps.push(Step::new(client, verb, words).with(options));
    }

    fn wait(&mut self, millis: u64) {
        self.add(0, Verb::Wait, &[], json!({ "ms": millis }));
    }

    fn begin(&mut self) {
        if self.is_about(Subject::Settings) {
            self.change_setting();
        }
        if self.is_about(Subject::Access) {
            self.add_user();
        }

        self.declare_queues();
        if self.is_about(Subject::Routing) {
            self.declare_routes();
        }
        if self.is_about(Subject::Policies) {
            self.set_policy();
        }
        if self.is_about(Subject::Transactions) {
            self.add(self.draws.pick(&[OWNER, OWNER, 2]), Verb::SelectTransactions, &[], Json::Null);
        }
        if self.is_about(Subject::Consumers) {
            self.consume_from(2, "q1");
        }
        self.publish();

        // The second consumer then arrives while the first one holds a delivery.
        if self.is_about(Subject::Consumers) && !self.draws.one_in(3) {
            self.consume_from(3, "q1");
        }
    }

    fn step_of(&mut self, subject: Subject) {
        let draw = self.draws.below(10);
        match (subject, draw) {
            (Subject::Consumers, 0..2) => self.publish(),
            (Subject::Consumers, 2..4) => self.consume(),
            (Subject::Consumers, 4..8) => self.settle(),
            (Subject::Consumers, _) => self.change_consumer(),

            (Subject::Policies, 0..2) => self.set_policy(),
            (Subject::Policies, 2..4) => self.clear_policy(),
            (Subject::Limits | Subject::Policies | Subject::Priorities, 0..8) => self.publish(),
            (Subject::DeadLetters, 0..3) => self.receive(),
            (Subject::DeadLetters, 3..7) => self.refuse(),
            (Subject::Expiry, 0..3) => self.wait(self.draws.pick(&[200, 600, 1_200])),

            (Subject::Routing, 0..4) => self.change_routes(),
            (Subject::Routing, _) => self.publish_to_exchange(),
            (Subject::Declarations, 0..8) => self.change_declaration(),
            (Subject::Properties, 0..2) => self.request_and_reply(),
            (Subject::Transactions, 0..3) => self.end_transaction(),
            (Subject::Streams, 0..3) => self.consume(),

            (Subject::Access, 0..5) => self.change_access(),
            (Subject::Access, 5..8) => self.any_request(),
            (Subject::Settings, 0) => self.wait(1_200),
            (Subject::Crashes, 0..3) => self.crash(),
            (Subject::Crashes, 3..5) => self.inspect_or_remove(),
            (Subject::Maintenance, 0..3) => self.maintain(),
            (Subject::Maintenance, 3..6) => self.inspect_or_remove(),
            (Subject::Replicas, 0..7) => self.change_replicas(),
            (Subject::Shovels, 0..5) => self.change_shovel(),
            (Subject::Federation, 0..6) => self.change_federation(),
            _ => self.use_queue(),
        }
    }

    fn any_request(&mut self) {
        match self.draws.below(6) {
            0 => self.change_declaration(),
            1 => self.change_consumer(),
            2 => self.add(OWNER, Verb::Purge, &[self.queue().name], Json::Null),
            3 if self.features == Features::OfRabbitMq => self.inspect_or_remove(),
            _ => self.use_queue(),
        }
    }

    /// Ends the consumers, and reads each queue. A message that one release has lost is then missing.
    fn end(&mut self) {
        if self.features == Features::OfRabbitMq && self.draws.one_in(4) {
            self.list_queues();
        }

        for client in [2, 3] {
            if self.steps.iter().any(|step| step.client == client) {
                self.add(client, Verb::Disconnect, &[], Json::Null);
            }
        }
        for Queue { name, kind, .. } in self.queues.clone() {
            let mut options = json!({ "prefetch": 1_000 });
            if kind == QueueKind::Stream {
                options["x-stream-offset"] = "first".into();
            }
            self.add(READER, Verb::Consume, &[name], options);
        }
    }
}

/// Returns the keys of a policy as the arguments of a queue.
fn as_arguments(keys: &Json) -> Json {
    keys.as_object().into_iter().flatten().map(|(key, value)| (format!("x-{key}"), value.clone())).collect()
}

fn merge(object: &mut Json, more: Json) {
    if let (Json::Object(object), Json::Object(more)) = (object, more) {
        object.extend(more);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::programs::warren::call_for;

    #[test]
    fn sixteen_seeds_have_each_setup_and_each_kind_of_request() {
        let programs: Vec<Program> = (1..=16).flat_map(|seed| programs_of_seed(seed, Features::OfRabbitMq)).collect();
        assert_eq!(programs.iter().map(|program| program.setup).collect::<BTreeSet<_>>().len(), 4);

        let verbs: BTreeSet<&str> = programs.iter().flat_map(|it| &it.steps).map(|step| step.verb.name()).collect();
        for verb in Verb::ALL {
            assert!(verbs.contains(verb.name()), "{verb:?}");
        }
    }

    #[test]
    fn a_program_for_warren_has_only_requests_that_warren_knows() {
        for step in (1..=16).flat_map(|seed| programs_of_seed(seed, Features::OfWarren)).flat_map(|it| it.steps) {
            let has_call = step.verb == Verb::Ctl && call_for("v", &step.words, &[].into(), &Json::Null).is_some();
            assert!(step.client > 0 || step.verb == Verb::Wait || has_call, "{step}");
            assert_ne!(step.text("x-queue-type").as_deref(), Some("stream"));
        }
    }
}
