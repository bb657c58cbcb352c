//! Finds the observations in which two runs of a program differ.
//!
//! A different header or count leaves both runs in the same state, so the comparison continues. After another reply or
//! delivery, the states differ, and only a new crash still says something about the newer release.

use std::collections::{BTreeMap, BTreeSet};

use ferret_reports::DifferenceRank;
use ferret_run::programs::{Observed, ObservedKind, Program, Source, Transcript};

/// The effect of a race that is no difference. See [`Pair::has_race_of_paths`].
pub(super) const RACE_OF_PATHS: &str = "race-of-paths";

/// One observation that differs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Symptom {
    /// An index into the transcript's steps.
    pub step: usize,
    source: Source,
    aspect: Aspect,
    /// The kind of the difference, without the values that belong to this program.
    pub effect: String,
    pub rank: DifferenceRank,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Aspect {
    /// Which observations the source has, and their order.
    Sequence,
    Field {
        index: usize,
        name: String,
    },
    /// Whether a process with this initial call has crashed.
    Crash(String),
}

/// Returns the first symptom of each effect.
pub(super) fn symptoms(program: &Program, older: &Transcript, newer: &Transcript) -> Vec<Symptom> {
    let mut found = Vec::new();
    let mut has_diverged = false;
    for (step, (before, after)) in older.steps.iter().zip(&newer.steps).enumerate() {
        let request = program.steps.get(step).map_or("delete_vhost", |step| step.request());
        let sources =
            before.keys().chain(after.keys()).filter(|source| **source != Source::Crashes).collect::<BTreeSet<_>>();
        for source in sources {
            let pair = Pair { step, request, source, older: older.of(step, source), newer: newer.of(step, source) };
            if pair.older.iter().map(identity).eq(pair.newer.iter().map(identity)) {
                found.extend(pair.changed_fields());
                continue;
            }

            found.push(pair.changed_sequence());
            has_diverged = *source != Source::Listing;
            if has_diverged {
                break;
            }
        }
        if has_diverged {
            break;
        }
    }

    let step = program.steps.len();
    let crashes =
        |run: &Transcript| run.of(step, &Source::Crashes).iter().map(|it| it.subject.clone()).collect::<BTreeSet<_>>();
    let crash = |call: &String, change: &str, rank| {
        let effect = format!("{change}.{}", call.split(':').next().unwrap_or(call));
        Symptom { step, source: Source::Crashes, aspect: Aspect::Crash(call.clone()), effect, rank }
    };
    let [before, after] = [crashes(older), crashes(newer)];
    found.extend(after.difference(&before).map(|call| crash(call, "crash", DifferenceRank::Crash)));
    if !has_diverged {
        found.extend(before.difference(&after).map(|call| crash(call, "no-crash", DifferenceRank::Outcome)));
    }

    let mut effects = BTreeSet::new();
    found.retain(|symptom| effects.insert(symptom.effect.clone()));
    found
}

fn identity(observed: &Observed) -> (ObservedKind, &str) {
    (observed.kind, &observed.subject)
}

/// The observations of one source in one step.
struct Pair<'a> {
    step: usize,
    request: &'a str,
    source: &'a Source,
    older: &'a [Observed],
    newer: &'a [Observed],
}

impl Pair<'_> {
    fn symptom(&self, aspect: Aspect, effect: String, rank: DifferenceRank) -> Symptom {
        Symptom { step: self.step, source: self.source.clone(), aspect, effect, rank }
    }

    fn changed_fields(&self) -> Vec<Symptom> {
        let mut found = Vec::new();
        for (index, (before, after)) in self.older.iter().zip(self.newer).enumerate() {
            for name in before.fields.keys().chain(after.fields.keys()).collect::<BTreeSet<_>>() {
                let [old, new] = [before, after].map(|it| it.fields.get(name).map(String::as_str));
                if old == new {
                    continue;
                }

                let change = match (old, new) {
                    (None, _) => "added".to_owned(),
                    (_, None) => "removed".to_owned(),
                    (_, Some(flag @ ("true" | "false"))) => format!("becomes-{flag}"),
                    (Some(text), _) if name == "text" && *self.source != Source::Operator => first_words(text),
                    _ => "changed".to_owned(),
                };
                // Any request can meet a close, and any step can cause a delivery.
                let is_of_request = matches!(before.kind, ObservedKind::Ok | ObservedKind::Error | ObservedKind::Row);
                let owner = if is_of_request { self.request } else { before.kind.name() };
                let aspect = Aspect::Field { index, name: name.clone() };
                found.push(self.symptom(aspect, format!("{owner}.{name}.{change}"), DifferenceRank::Detail));
            }
        }
        found
    }

    fn changed_sequence(&self) -> Symptom {
        let (effect, rank) = self.changed_messages().unwrap_or_else(|| self.first_change());
        self.symptom(Aspect::Sequence, effect, rank)
    }

    /// Returns `None` if more than the delivered messages differs.
    fn changed_messages(&self) -> Option<(String, DifferenceRank)> {
        let is_delivery = |it: &Observed| matches!(it.kind, ObservedKind::Message | ObservedKind::Empty);
        if !self.older.iter().chain(self.newer).all(is_delivery) {
            return None;
        }

        if self.has_race_of_paths() {
            return Some((RACE_OF_PATHS.to_owned(), DifferenceRank::Outcome));
        }

        let exceeds = |one: &[Observed], other: &[Observed]| {
            let count = |list: &[Observed], message| list.iter().filter(|it| identity(it) == identity(message)).count();
            one.iter().any(|it| it.kind == ObservedKind::Message && count(one, it) > count(other, it))
        };
        let (effect, rank) = match (exceeds(self.older, self.newer), exceeds(self.newer, self.older)) {
            (true, false) => ("missing-messages", DifferenceRank::MissingMessages),
            // One change of the order gives extra, other or reordered messages, depending on the prefetch.
            _ => ("other-messages", DifferenceRank::Outcome),
        };
        Some((effect.to_owned(), rank))
    }

    /// Returns whether both releases deliver the same messages, and in the same order for each path into the queue.
    ///
    /// A channel and each queue that dead-letters are separate Erlang processes, and Erlang orders only the signals of
    /// one sender. Which is first follows the length of their code paths, so it can be equal in all runs of one build.
    fn has_race_of_paths(&self) -> bool {
        fn by_path(messages: &[Observed]) -> BTreeMap<Option<&String>, Vec<(ObservedKind, &str)>> {
            let mut paths: BTreeMap<_, Vec<_>> = BTreeMap::new();
            for message in messages {
                paths.entry(message.fields.get("header.x-last-death-queue")).or_default().push(identity(message));
            }
            paths
        }

        by_path(self.older) == by_path(self.newer)
    }

    fn first_change(&self) -> (String, DifferenceRank) {
        if *self.source == Source::Listing {
            return (format!("{}.rows", self.request), DifferenceRank::Detail);
        }

        let equal = self.older.iter().zip(self.newer).take_while(|(one, other)| identity(one) == identity(other));
        let index = equal.count();
        let name = |list: &[Observed]| match list.get(index) {
            None => "nothing".to_owned(),
            Some(it) if matches!(it.kind, ObservedKind::ChannelError | ObservedKind::ConnectionError) => {
                it.subject.clone()
            }
            Some(it) => it.kind.name().to_owned(),
        };
        let change = format!("{}-becomes-{}", name(self.older), name(self.newer));

        let hangs = self.newer.get(index).is_some_and(|it| it.kind == ObservedKind::NoAnswer);
        let rank = if hangs { DifferenceRank::Hang } else { DifferenceRank::Outcome };
        match self.source {
            Source::Operator | Source::Replies(_) => (format!("{}.{change}", self.request), rank),
            _ => (change, rank),
        }
    }
}

impl Symptom {
    /// Returns what one run has in the place of this symptom. Runs agree if their values are equal.
    pub fn value(&self, run: &Transcript) -> String {
        let observed = run.of(self.step, &self.source);
        match &self.aspect {
            Aspect::Sequence => summary(observed, false),
            Aspect::Field { index, name } => {
                let value = observed.get(*index).and_then(|it| it.fields.get(name));
                value.cloned().unwrap_or_else(|| "absent".to_owned())
            }
            Aspect::Crash(call) if observed.iter().any(|it| it.subject == *call) => "it crashes".to_owned(),
            Aspect::Crash(_) => "no crash".to_owned(),
        }
    }

    /// Returns whether a run has the observation whose field differs. It lacks that after a race in an earlier step.
    pub fn has_place_in(&self, run: &Transcript) -> bool {
        match self.aspect {
            Aspect::Field { index, .. } => index < run.of(self.step, &self.source).len(),
            Aspect::Sequence | Aspect::Crash(_) => true,
        }
    }

    /// Like [`Self::value`], with the texts of errors.
    pub fn outcome(&self, run: &Transcript) -> String {
        if self.aspect == Aspect::Sequence { summary(run.of(self.step, &self.source), true) } else { self.value(run) }
    }

    /// Says what the outcomes are of.
    pub fn subject(&self, run: &Transcript) -> String {
        match &self.aspect {
            Aspect::Sequence => self.source.to_string(),
            Aspect::Crash(call) => format!("a process that began with {call}"),
            Aspect::Field { index, name } => {
                let observed = run.of(self.step, &self.source).get(*index..=*index).unwrap_or_default();
                format!("{}: {name} of {}", self.source, summary(observed, false))
            }
        }
    }
}

/// Returns each step of a program, followed by comments with what it has observed.
pub fn annotated_steps(program: &Program, run: &Transcript) -> Vec<String> {
    let mut lines = Vec::new();
    for (step, sources) in program.steps.iter().zip(&run.steps) {
        lines.push(step.to_string());
        lines.extend(sources.iter().map(|(source, observed)| format!("#   {source}: {}", summary(observed, true))));
    }
    lines
}

/// Distinguishes the texts of errors by their first words, such as `number-of-channels-opened`.
fn first_words(text: &str) -> String {
    const WORDS: usize = 4;

    let words = text.split_whitespace().filter(|word| word.bytes().all(|byte| byte.is_ascii_lowercase()));
    let words = Vec::from_iter(words.take(WORDS));
    if words.is_empty() { "changed".to_owned() } else { words.join("-") }
}

/// Returns a text such as `message 1 2 3, cancelled`.
fn summary(observed: &[Observed], has_texts: bool) -> String {
    let mut parts = Vec::new();
    for run in observed.chunk_by(|one, next| one.kind == next.kind && !one.subject.is_empty()) {
        let subjects = run.iter().map(|it| it.subject.as_str());
        let mut words = Vec::from_iter([run[0].kind.name()].into_iter().chain(subjects));
        if has_texts {
            words.extend(run[0].fields.get("text").map(String::as_str));
        }
        words.retain(|word| !word.is_empty());
        parts.push(words.join(" "));
    }
    if parts.is_empty() { "nothing".to_owned() } else { parts.join(", ") }
}
