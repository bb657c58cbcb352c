//! Reviews the user's files for a newer RabbitMQ: refused, ignored and deprecated parts, and changed behavior.
//!
//! An upgrade keeps each existing queue, so the runs cannot show that the next declaration fails. Both versions
//! therefore get one *trial* for each distinct argument and key of a policy. That finds all refusals at once.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::releases::{Behavior, Version};
use serde_json::{Value as Json, json};

use super::{
    Answers, Configuration, FailurePlan, Inquiry, NodeFiles, Notice, PlanError, Questions, Request,
    changes::Notices,
    export::Export,
    queue::KnownQueue,
    survey::{LOCATORS, NAMING_ARGUMENTS},
};
use crate::{
    QueueKind,
    rabbitmq::{Arguments, conf},
};

/// The failure that `accept-cells` names to accept a refused declaration.
const COLUMN: &str = "upgrade";

/// A part of the user's files that a node can refuse.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Declared {
    /// An argument of a queue of this type. `value` is JSON.
    Argument {
        kind: QueueKind,
        key: String,
        value: String,
    },
    /// A classic queue that is neither durable nor exclusive.
    Transient,
    /// The keys of a policy that are valid only together, as a JSON object.
    PolicyKeys {
        is_of_operator: bool,
        keys: String,
    },
    /// A key of `rabbitmq.conf`.
    Setting(String),
    Plugin(String),
}

/// The parts of the user's files that one version of RabbitMQ refuses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Refusals(pub BTreeSet<Declared>);

/// The declarations that both versions are asked to make.
pub struct Trials(Vec<Declared>);

/// The older version's view of the user's files.
pub struct OlderVersion {
    pub answers: Answers,
    pub refusals: Refusals,
    /// Where the newer version is installed.
    pub newer_build: String,
}

/// The parts of the report about an upgrade. Each is about the newer version.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UpgradeReview {
    pub older: String,
    pub newer: String,
    pub newer_build: String,
    pub refused: Vec<Notice>,
    pub ignored: Vec<Notice>,
    pub deprecated: Vec<Notice>,
    pub different: Vec<Notice>,
}

impl Declared {
    fn of_argument(kind: QueueKind, key: &str, value: &Json) -> Self {
        // A mirrored queue is declared as a classic one, and any name of an exchange or a key is valid.
        let kind = if kind.is_classic() { QueueKind::Classic } else { kind };
        let value = if NAMING_ARGUMENTS.contains(&key) { json!("") } else { value.clone() };
        Self::Argument { kind, key: key.to_owned(), value: value.to_string() }
    }

    fn of_queue(kind: QueueKind, entry: &Json) -> impl Iterator<Item = Self> {
        let arguments = entry["arguments"].as_object().into_iter().flatten().filter(|(key, _)| *key != "x-queue-type");
        let is_transient = entry["durable"] == false && entry["exclusive"] != true;
        arguments
            .map(move |(key, value)| Self::of_argument(kind, key, value))
            .chain(is_transient.then_some(Self::Transient))
    }

    fn of_policy(definition: &Arguments, is_of_operator: bool) -> impl Iterator<Item = Self> {
        // The test cluster lacks the federation plugin.
        let mut families: BTreeMap<&str, Arguments> = BTreeMap::new();
        for (key, value) in definition.iter().filter(|(key, _)| !key.starts_with("federation-")) {
            let family = ["ha-", "delayed-retry-"].into_iter().find(|prefix| key.starts_with(prefix));
            families.entry(family.unwrap_or(key)).or_default().insert(key.clone(), value.clone());
        }
        families.into_values().map(move |keys| Self::PolicyKeys { is_of_operator, keys: json!(keys).to_string() })
    }

    /// Returns what `survey.erl` is to do. `number` makes the names unique.
    fn trial(&self, number: usize) -> Json {
        let name = format!("ferret.trial-{number}");
        let parsed = |text: &str| serde_json::from_str::<Json>(text).expect("it was written as JSON");
        match self {
            Self::Argument { kind, key, value } => {
                let mut arguments = json!({ "x-queue-type": kind.declared_name(), key: parsed(value) });
                if key == "x-dead-letter-routing-key" {
                    arguments["x-dead-letter-exchange"] = "".into();
                }
                json!({ "queue": name, "durable": true, "arguments": arguments })
            }
            Self::Transient => json!({ "queue": name, "durable": false, "arguments": { "x-queue-type": "classic" } }),
            Self::PolicyKeys { is_of_operator, keys } => {
                let mut policy = json!({ "pattern": "^ferret-none$", "apply-to": "queues", "priority": 0 });
                policy["definition"] = parsed(keys);
                if *is_of_operator {
                    let entry = json!({ "vhost": "/", "component": "operator_policy", "name": name, "value": policy });
                    return json!({ "import": { "parameters": [entry] } });
                }
                policy["vhost"] = "/".into();
                policy["name"] = name.into();
                json!({ "import": { "policies": [policy] } })
            }
            Self::Setting(_) | Self::Plugin(_) => unreachable!("the installation's files decide these"),
        }
    }

    fn policy_keys(&self) -> Vec<String> {
        let Self::PolicyKeys { keys, .. } = self else { return Vec::new() };
        serde_json::from_str::<Arguments>(keys)
            .expect("it was written as JSON")
            .into_iter()
            .map(|(key, _)| key)
            .collect()
    }
}

impl Refusals {
    /// With `None` for the type, this returns whether any type refuses the argument.
    pub(super) fn has_argument(&self, kind: Option<QueueKind>, key: &str, value: &Json) -> bool {
        let kinds = kind.map_or(vec![QueueKind::Classic, QueueKind::Quorum, QueueKind::Stream], |kind| vec![kind]);
        !self.0.is_empty() && kinds.into_iter().any(|kind| self.0.contains(&Declared::of_argument(kind, key, value)))
    }

    pub(super) fn has_policy_key(&self, key: &str) -> bool {
        self.0.iter().any(|declared| declared.policy_keys().iter().any(|other| other == key))
    }

    /// Returns the files without the refused settings and plugins, if there are any.
    pub(super) fn accepted_part(&self, request: Request<'_>) -> Option<NodeFiles> {
        let has = |declared| self.0.contains(&declared);
        let settings = conf::settings(request.conf).filter(|it| !has(Declared::Setting(it.key.to_owned())));
        let lines: Vec<String> = settings.map(|it| format!("{} = {}", it.key, it.written)).collect();
        let plugins =
            Vec::from_iter(request.plugins.iter().filter(|it| !has(Declared::Plugin((*it).clone()))).cloned());

        let has_any = self.0.iter().any(|declared| matches!(declared, Declared::Setting(_) | Declared::Plugin(_)));
        has_any.then(|| NodeFiles::new(&lines.join("\n"), &plugins))
    }
}

impl Inquiry {
    /// `older` has the type of each queue.
    pub fn trials(&self, older: &Answers) -> Trials {
        let export = self.export();
        let mut all = BTreeSet::new();
        for (_, kind, entry) in typed_queues(export, older) {
            all.extend(Declared::of_queue(kind, entry));
        }
        for (_, policy, is_of_operator) in export.all_policies() {
            all.extend(Declared::of_policy(&policy.definition, is_of_operator));
        }
        Trials(all.into_iter().collect())
    }
}

impl Trials {
    pub fn questions(&self) -> Questions {
        let trials = self.0.iter().enumerate().map(|(number, declared)| declared.trial(number));
        Questions { trials: trials.collect(), ..Questions::default() }
    }

    pub fn refusals(&self, answers: &Answers) -> Refusals {
        let results = self.0.iter().zip(&answers.refusals);
        Refusals(results.filter(|(_, is_refused)| **is_refused).map(|(declared, _)| declared.clone()).collect())
    }
}

/// Returns the label, the type and the entry of each queue.
fn typed_queues<'a>(export: &'a Export, answers: &'a Answers) -> impl Iterator<Item = (String, QueueKind, &'a Json)> {
    export.hosts.iter().flat_map(move |host| {
        host.queues.iter().filter_map(move |(name, entry)| {
            let kind = answers.hosts.get(&host.name)?.queues.get(name)?.kind()?;
            Some((format!("`{}`", export.label(&host.name, name)), kind, entry))
        })
    })
}

impl FailurePlan {
    /// `request` must be that of this plan.
    ///
    /// # Errors
    /// If the definitions cannot be read again.
    pub fn review_upgrade(&self, request: Request<'_>, older: &OlderVersion) -> Result<UpgradeReview, PlanError> {
        let reviewer = Reviewer { plan: self, request, older };
        let before = Configuration { answers: older.answers.clone(), ..self.configuration.clone() };
        let mut different = Notices::default();
        self.configuration.compare_hosts(&before, &mut different)?;
        reviewer.add_behaviors(&mut different);

        Ok(UpgradeReview {
            older: older.answers.version.clone(),
            newer: self.answers().version.clone(),
            newer_build: older.newer_build.clone(),
            refused: reviewer.refused(),
            ignored: reviewer.ignored(),
            deprecated: reviewer.deprecated(),
            different: different.finish().into_iter().map(|notice| Notice { is_harmful: false, ..notice }).collect(),
        })
    }
}

struct Reviewer<'a> {
    plan: &'a FailurePlan,
    request: Request<'a>,
    older: &'a OlderVersion,
}

impl Reviewer<'_> {
    fn is_newly_refused(&self, declared: &Declared) -> bool {
        self.request.refusals.0.contains(declared) && !self.older.refusals.0.contains(declared)
    }

    fn queues(&self) -> impl Iterator<Item = (String, QueueKind, &Json)> {
        typed_queues(&self.plan.export, &self.older.answers)
    }

    fn refused(&self) -> Vec<Notice> {
        let mut notices = Notices::default();
        let acceptance = super::classes::Acceptance::new(self.request);
        for (subject, kind, entry) in self.queues() {
            let is_accepted = acceptance.of(entry["name"].as_str().unwrap_or_default()).contains(COLUMN);
            for declared in Declared::of_queue(kind, entry).filter(|it| self.is_newly_refused(it)) {
                let predicate = match &declared {
                    Declared::Argument { key, value, .. } => {
                        format!("can no longer be declared with `{key}` {value}. {}", change_of_argument(key))
                    }
                    _ => format!("can no longer be declared, because it is transient. {TRANSIENT_CHANGE}"),
                };
                notices.add(subject.clone(), predicate, !is_accepted);
            }
        }

        for (_, policy, is_of_operator) in self.plan.export.all_policies() {
            let noun = if is_of_operator { "operator policy" } else { "policy" };
            for declared in Declared::of_policy(&policy.definition, is_of_operator) {
                if self.is_newly_refused(&declared) {
                    let keys = declared.policy_keys().join("`, `");
                    let predicate = format!("can no longer be set or imported with `{keys}`. Remove that from it");
                    notices.add(format!("the {noun} `{}`", policy.name), predicate, true);
                }
            }
        }

        for declared in &self.request.refusals.0 {
            let (subject, predicate) = match declared {
                Declared::Setting(key) => (format!("`{key}` of rabbitmq.conf"), "keeps a node from booting. Remove it"),
                Declared::Plugin(name) => (format!("the plugin `{name}`"), "is not installed. Install or disable it"),
                _ => continue,
            };
            notices.add(subject, predicate, true);
        }
        notices.finish()
    }

    fn ignored(&self) -> Vec<Notice> {
        let mut notices = Notices::default();
        for (subject, kind, entry) in self.queues() {
            for declared in Declared::of_queue(kind, entry).filter(|it| !self.request.refusals.0.contains(it)) {
                let Declared::Argument { kind, key, .. } = &declared else { continue };
                let is_read = |answers: &Answers| answers.arguments.get(kind.name()).is_some_and(|it| it.contains(key));
                if is_read(&self.older.answers) && !is_read(self.plan.answers()) {
                    notices.add(
                        subject.clone(),
                        format!("has `{key}`, which no longer has an effect. Remove it"),
                        false,
                    );
                }
            }
        }

        for (subject, host, queue) in self.known_queues() {
            let earlier = self.older.answers.hosts.get(host).and_then(|host| host.queues.get(&queue.name));
            let ignored = queue.answer.policy.ignored.iter();
            for (policy, key) in ignored.filter(|(policy, _)| earlier.is_some_and(|it| it.policy.best.contains(policy)))
            {
                let predicate = format!("ignores the whole policy `{policy}`, because of `{key}`. Remove that key");
                notices.add(subject.clone(), predicate, false);
            }
        }

        let key = "cluster_partition_handling";
        if self.loses(Behavior::Mnesia) && conf::find(self.request.conf, key).is_some() {
            let predicate = "no longer has an effect, because the metadata is in Khepri. Remove it";
            notices.add(format!("`{key}` of rabbitmq.conf"), predicate, false);
        }
        notices.finish()
    }

    fn deprecated(&self) -> Vec<Notice> {
        let features = &self.plan.answers().deprecated_features;
        let is_permitted = |feature: &str| features.get(feature) == Some(&true);
        let locator = format!("x-{}", LOCATORS[1]);

        let mut notices = Notices::default();
        for (subject, kind, entry) in self.queues() {
            for declared in Declared::of_queue(kind, entry) {
                let predicate = match &declared {
                    Declared::Transient if is_permitted(TRANSIENT_FEATURE) => {
                        format!("is transient. {TRANSIENT_CHANGE}")
                    }
                    Declared::Argument { key, .. } if *key == locator && is_permitted(LOCATOR_FEATURE) => {
                        format!("has `{key}`. {}", change_of_argument(key))
                    }
                    _ => continue,
                };
                notices.add(subject.clone(), predicate, false);
            }
        }

        // The definitions do not show whether these are in use, as with a global prefetch.
        for (feature, _) in features.iter().filter(|(_, is_permitted)| !**is_permitted) {
            let was_permitted = self.older.answers.deprecated_features.get(feature) == Some(&true);
            if was_permitted && ![TRANSIENT_FEATURE, LOCATOR_FEATURE].contains(&feature.as_str()) {
                let predicate = "is now denied by default. Check whether your applications or nodes use it";
                notices.add(format!("`{feature}`"), predicate, false);
            }
        }
        notices.finish()
    }

    /// Adds the differences between the releases that concern these queues, and that no setting shows.
    fn add_behaviors(&self, notices: &mut Notices) {
        let quorum_queues = self.known_queues().filter(|(.., queue)| queue.kind == QueueKind::Quorum);
        for (subject, _, queue) in quorum_queues {
            let mut add = |predicate: &str| notices.add(subject.clone(), predicate, false);
            if self.loses(Behavior::CountsEveryReturn) && queue.typed.delivery_limit.is_some() {
                add(
                    "no longer counts `basic.nack` towards its delivery limit. Use `basic.reject` for a failed message",
                );
            }
            if self.loses(Behavior::CountsOnlyBodies) && queue.typed.bytes_max.is_some() {
                add("now counts the properties of a message towards `max-length-bytes`. Raise that limit");
            }
            if self.gains(Behavior::StrictPriorities) {
                add("now serves each priority before all lower ones. Set no `priority` if a message must not starve");
            } else if self.gains(Behavior::TwoPriorities) {
                add("now prefers messages with a `priority` above 4. Set none to keep their order");
            }
        }

        if self.gains(Behavior::FewChannels) && conf::find(self.request.conf, "channel_max").is_none() {
            notices.add("a connection".to_owned(), "can now have only 256 channels. Set `channel_max` for more", false);
        }
    }

    /// Returns each queue with its quoted label and its virtual host.
    fn known_queues(&self) -> impl Iterator<Item = (String, &String, &KnownQueue)> {
        self.plan.hosts.iter().flat_map(move |host| {
            let label = move |queue: &KnownQueue| format!("`{}`", self.plan.export.label(&host.name, &queue.name));
            host.queues.iter().map(move |queue| (label(queue), &host.name, queue))
        })
    }

    fn gains(&self, behavior: Behavior) -> bool {
        self.has(behavior) == [false, true]
    }

    fn loses(&self, behavior: Behavior) -> bool {
        self.has(behavior) == [true, false]
    }

    fn has(&self, behavior: Behavior) -> [bool; 2] {
        [&self.older.answers, self.plan.answers()].map(|answers| Version::parse(&answers.version).has(behavior))
    }
}

const TRANSIENT_FEATURE: &str = "transient_nonexcl_queues";
const LOCATOR_FEATURE: &str = "queue_master_locator";
const TRANSIENT_CHANGE: &str = "Declare it as durable with `x-expires`, or as exclusive";

fn change_of_argument(key: &str) -> &'static str {
    match key {
        "x-queue-master-locator" => "Use `x-queue-leader-locator`",
        _ => "Remove that argument in your applications",
    }
}
