//! Builds the outcome of a run from the data of its stores and from the messages that are left in its queues.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use ferret_analysis::{
    findings::Wait,
    ledger::{message::Properties, recording::Recording},
    outcome::{Gap, Outcome, Part, Period, Table, TableKind, digest},
};
use ferret_scenario::{
    application::name_pattern,
    environment::{
        Variables,
        passwords::{Secrets, mask_scenario},
    },
};

use super::{AppRun, parking::Parking};
use crate::Launch;

const QUEUES: &str = "queues";

/// The data that a host has read.
#[derive(Default)]
pub struct StoredData {
    pub parts: Vec<Part>,
    /// The processes that were asked for their data.
    pub servers: BTreeSet<String>,
}

#[derive(Clone, Debug)]
pub struct RunData {
    pub outcome: Arc<Outcome>,
    /// See [`ferret_analysis::outcome::Inputs::failures`].
    pub failures: Vec<usize>,
    /// When each process has written files.
    pub file_writes: BTreeMap<String, Vec<u64>>,
    /// Whether the run has ended with as long a silence as a wait for late work would add.
    pub has_waited: bool,
    pub parking: Parking,
    /// The secrets that the rows of `outcome` can have.
    pub secrets: Secrets,
}

/// Why the data of a run is not compared. Each text can follow "because".
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum NotCompared {
    #[error("Ferret reads stores only in virtual time")]
    RealTime,
    #[error("the run uses a server or a file outside the scenario")]
    NotIsolated,
    #[error("the application did not become quiet")]
    NotQuiet,
    #[error("{0}")]
    Unreadable(String),
    #[error("the run without faults gave no data")]
    NoReference,
    #[error("the faults changed the inputs from {0}")]
    OtherInputs(String),
    #[error("the inputs from {0} were not recorded. They are too many, or links are off")]
    UnseenInputs(String),
}

impl NotCompared {
    /// Returns an instruction, without a full stop.
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::RealTime => "Use `ferret run` or `ferret explore` in virtual time",
            Self::NotIsolated => "Start that server as a process or a service of the scenario",
            Self::NotQuiet => "Give a process that publishes without end `role = \"load\"`",
            Self::Unreadable(_) => "Leave the store out with `ignore-data`",
            Self::NoReference => "Make the scenario pass without its steps",
            Self::OtherInputs(_) | Self::UnseenInputs(_) => "Send the inputs with a `[[load]]`, which repeats each one",
        }
    }
}

impl AppRun<'_> {
    /// Returns whether the application had no work in progress when Ferret stopped it.
    pub fn has_finished(&self) -> bool {
        self.is_complete && self.services.start_failure.is_none() && self.final_activity.wait() == Wait::Complete
    }

    /// Returns the time of the run's clock at which the timeline began.
    pub fn load_began_ns(&self) -> u64 {
        self.load_began
    }

    /// Returns the commands of `[application] dumps`.
    pub fn dumps(&self) -> Vec<Launch> {
        let launcher = &self.services.launcher;
        let dumps = self.scenario.application.data.dumps.iter();
        dumps
            .map(|(name, command)| launcher.prepare(name, command, &Variables::new(), &launcher.new_output()))
            .collect()
    }

    /// `began` is the Unix time, in seconds, that the processes saw at the start of the run's clock.
    pub fn data(&self, StoredData { parts, servers }: StoredData, failures: Vec<usize>, began: f64) -> RunData {
        let left = messages_left(&self.recorder.read());
        let mask = self.masker();
        let unix_time = |at_ns: u64| began + Duration::from_nanos(at_ns).as_secs_f64();
        let period = Period { began, ended: unix_time(self.recorder.now()) };
        let failed_checks = self
            .checks
            .iter()
            .filter(|run| run.has_failed())
            .map(|run| run.check.name.clone())
            .collect::<BTreeSet<_>>();

        let mut outcome =
            Outcome { servers, period, failed_checks, output: self.printed_lines(), ..Outcome::default() };
        for part in parts.into_iter().chain(left) {
            outcome.add(part, &mask);
        }
        let last_writes = self.last_writes();
        for (id, table) in &mut outcome.tables {
            table.written_until = table.written_until.or(last_writes.get(&id.store).copied().map(unix_time));
        }

        RunData {
            outcome: Arc::new(outcome),
            failures,
            file_writes: self.file_writes.clone(),
            has_waited: self.has_waited,
            parking: Parking::of(&self.recorder.read(), &mask),
            secrets: self
                .known_secrets()
                .without_words_of(mask_scenario(&self.scenario.text, &self.scenario.application)),
        }
    }

    fn printed_lines(&self) -> Option<BTreeMap<String, usize>> {
        /// A process keeps only about this many of its lines.
        const LINES_MAX: usize = 1_000;

        let mut counts = BTreeMap::new();
        for instance in self.services.under_test() {
            let lines = instance.output.borrow().lines();
            if lines.len() >= LINES_MAX {
                return None;
            }
            for line in lines {
                *counts.entry(line.text.replace(|it: char| it.is_ascii_digit(), "")).or_default() += 1;
            }
        }
        Some(counts)
    }

    /// Notes the writes and the timers of the processes, before they are stopped.
    pub(super) fn note_effects(&mut self) {
        self.has_waited = self.has_had_long_pause();

        let now = self.recorder.now();
        self.file_writes = self
            .services
            .under_test()
            .map(|it| (it.owner.name.clone(), it.file_writes(now)))
            .collect::<BTreeMap<_, _>>();
    }

    /// Returns when each server has finished its last request that may write.
    fn last_writes(&self) -> BTreeMap<String, u64> {
        let log = self.links.log.borrow();
        let mut last_writes = BTreeMap::new();
        for call in log.calls.iter().filter(|call| call.may_write() && !log.is_truncated()) {
            let Some(arrived) = call.arrived else { continue };
            // Without a reply, the server may have worked on the request until the end.
            let finished = call.reply.as_ref().map_or(self.recorder.now(), |(at, _)| at.at_ns).max(arrived.at_ns);
            let last = last_writes.entry(call.server.process.clone()).or_default();
            *last = finished.max(*last);
        }
        last_writes
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct MessageKey {
    id: Option<String>,
    body_hash: u64,
}

/// Returns the messages that the final drain has found, as rows.
fn messages_left(recording: &Recording) -> Vec<Part> {
    let mut left = Vec::new();
    let mut consumed = BTreeSet::new();
    let mut is_truncated = false;
    for delivery in &recording.deliveries {
        let Some(publish) = delivery.publish.map(|index| &recording.publishes[index]) else { continue };
        if publish.is_control_traffic() {
            continue;
        }

        let queue = &recording.queue(delivery.queue).name;
        let name = name_pattern(queue);
        let properties = Properties::decode(&publish.properties);
        let key = MessageKey { id: properties.message_id, body_hash: publish.body.hash };
        if recording.connection(delivery.channel).is_of_application() {
            consumed.extend(delivery.acked().map(|_| (delivery.queue, key)));
            continue;
        }

        // The copy of a consumed message is no further work.
        if consumed.contains(&(delivery.queue, key.clone())) {
            continue;
        }
        is_truncated |= publish.body.head.is_empty() && publish.body.bytes > 0;
        let mut row =
            BTreeMap::from_iter([("body".to_owned(), String::from_utf8_lossy(&publish.body.head).into_owned())]);
        if publish.body.bytes > publish.body.head.len() as u64 {
            row.insert("whole_body".to_owned(), digest(publish.body.bytes, publish.body.hash));
        }
        if name != **queue {
            row.insert("queue".to_owned(), queue.to_string());
        }
        row.extend(key.id.map(|id| ("message_id".to_owned(), id)));
        let table = Table { store: QUEUES.to_owned(), name, kind: TableKind::Messages, ..Table::default() };
        left.push(Part::Table(Table { rows: vec![row], ..table }));
    }

    if is_truncated {
        let reason = "the run has too many messages".to_owned();
        left = vec![Part::Gap(Gap { store: QUEUES.to_owned(), reason, ..Gap::default() })];
    }
    left
}
