//! The features of a program: its unusual requests and its options. Those of a shrunk program name its difference.

use std::collections::BTreeSet;

use ferret_reports::DifferenceRank;
use ferret_run::programs::{Program, Setup, Step, Verb};

/// The options that only set an amount, or that go with another option.
const INCIDENTAL: [&str; 19] = [
    "apply-to",
    "count",
    "dead-letter-routing-key",
    "dest-queue",
    "dest-uri",
    "gap-ms",
    "exchange",
    "id",
    "key",
    "ms",
    "node",
    "passive",
    "prefetch",
    "queue",
    "src-queue",
    "src-uri",
    "uri",
    "user",
    "without-output",
];

/// The options whose value selects the behaviour.
const CHOICES: [&str; 4] = ["queue-type", "overflow", "dead-letter-strategy", "default-queue-type"];

const QUEUE_TYPES: [&str; 3] = ["classic", "quorum", "stream"];

pub(super) type Features = BTreeSet<String>;

/// Returns the features that can name a difference of this rank.
///
/// A new header or count shows after every request that moves a message. So a detail has only the types of its queues.
pub(super) fn features(program: &Program, rank: DifferenceRank) -> Features {
    let mut features = all_features(program);
    if rank == DifferenceRank::Detail {
        features.retain(|feature| QUEUE_TYPES.contains(&feature.as_str()));
    }
    features
}

/// Returns what two programs with one effect have in common, if that is more than most programs have.
pub(super) fn common_cause(one: &Features, other: &Features) -> Option<Features> {
    /// Many unrelated differences need one of these.
    const USUAL: [&str; 11] = [
        "ack",
        "cancel",
        "clear_policy",
        "dead-letter-exchange",
        "mandatory",
        "multiple",
        "nack",
        "recover",
        "reject",
        "requeue",
        "set_policy",
    ];

    let setups = [Setup::OtherStore, Setup::Plugins, Setup::ThreeNodes].map(Setup::name);
    let is_usual = |feature: &str| {
        let is_method = feature.contains('.');
        is_method || [&USUAL[..], &QUEUE_TYPES, &setups].iter().any(|list| list.contains(&feature))
    };
    let common = one & other;
    common.iter().any(|feature| !is_usual(feature)).then_some(common)
}

fn all_features(program: &Program) -> Features {
    let mut features = BTreeSet::new();
    if program.setup != Setup::OneNode {
        features.insert(program.setup.name().to_owned());
    }

    for step in &program.steps {
        features.extend(request_of(step));
        for (key, value) in &step.options {
            // An argument and the key of a policy have the same effect.
            let key = key.trim_start_matches("--").trim_start_matches("x-");
            let is_choice = CHOICES.contains(&key) || (key == "type" && step.verb == Verb::DeclareExchange);
            match value.as_str() {
                Some(choice) if is_choice => features.insert(choice.to_owned()),
                _ if INCIDENTAL.contains(&key) => false,
                _ if key == "priority" && step.verb == Verb::Consume => features.insert("consumer-priority".to_owned()),
                _ => features.insert(key.to_owned()),
            };
        }
    }
    features
}

/// Returns `None` for a request that nearly every program has.
fn request_of(step: &Step) -> Option<String> {
    let name = match step.verb {
        Verb::DeclareQueue if !step.has("x-queue-type") && !step.has("passive") => "classic",
        Verb::DeclareQueue | Verb::DeclareExchange | Verb::Bind | Verb::Publish | Verb::Wait | Verb::Set => {
            return None;
        }
        Verb::Get | Verb::Consume | Verb::Qos | Verb::Connect => return None,
        Verb::Kill => return Some(format!("kill-{}", step.words[0])),
        Verb::Ctl if step.request() == "set_parameter" => step.words.get(1)?,
        _ => step.request().trim_start_matches("basic."),
    };
    Some(name.to_owned())
}

/// Returns the name of a difference, such as `ack-becomes-nack:clear_policy+max-length+quorum`.
pub(super) fn name(effect: &str, features: &Features) -> String {
    // The effect may name its request already.
    let is_repeated = |feature: &str| effect.strip_prefix(feature).is_some_and(|rest| rest.starts_with('.'));
    let features = Vec::from_iter(features.iter().map(String::as_str).filter(|feature| !is_repeated(feature)));
    if features.is_empty() { effect.to_owned() } else { format!("{effect}:{}", features.join("+")) }
}

/// Returns whether a name in a policy accepts the difference `name`. It does if that has its effect and its features.
pub fn accepts(accepted: &str, name: &str) -> bool {
    fn parts(name: &str) -> (&str, BTreeSet<&str>) {
        name.split_once(':')
            .map_or((name, BTreeSet::new()), |(effect, features)| (effect, features.split('+').collect()))
    }

    let [(wanted_effect, wanted), (effect, features)] = [accepted, name].map(parts);
    wanted_effect == effect && wanted.is_subset(&features)
}
