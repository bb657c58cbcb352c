//! Counts and describes the measured effect of a fault.

use std::time::Duration;

use ferret_record::grouped;
use ferret_scenario::faults::format_duration;

/// The minimum total delay or clock error that counts as an effect. Timers have a resolution of one millisecond.
const NOTICEABLE: Duration = Duration::from_millis(1);

/// The effect of one fault so far.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Effect {
    pub packets_dropped: u64,
    pub processes_ended: u64,
    pub bytes_lost: u64,
    pub streams_reset: u64,
    pub operations_held: u64,
    pub syncs_slowed: u64,
    /// The total delay added to the slowed fsyncs.
    pub slowed_for: Duration,
    pub polls_held: u64,
    /// The longest time for which a process stayed down because of this fault.
    pub kept_down: Duration,
    pub faults_ended: u64,
    pub nodes_started: u64,
    pub disks_wiped: u64,
    /// A counter whose meaning depends on the fault kind. `hit_label` has the verb and noun that describe it.
    pub hits: u64,
    /// The total delay or clock error behind `hits`, for the kinds of faults that have one.
    pub hit_time: Option<Duration>,
    pub hit_label: (&'static str, &'static str),
    /// The fault kind's text for a lack of effect.
    pub no_effect: &'static str,
    /// Remarks on unexpected conditions, such as "n2 was down already".
    pub notes: Vec<String>,
}

impl Effect {
    pub fn add_timed_hits(&mut self, hits: u64, time: Duration) {
        self.hits += hits;
        *self.hit_time.get_or_insert_default() += time;
    }

    fn noticeable_hits(&self) -> u64 {
        if self.hit_time.is_some_and(|time| time < NOTICEABLE) { 0 } else { self.hits }
    }

    /// Returns whether the fault had a measurable effect.
    ///
    /// A power loss is effective if it kills a process. If no process was running, it must lose unsynced bytes or keep
    /// the node down for longer.
    pub fn is_effective(&self) -> bool {
        let Self {
            packets_dropped,
            processes_ended,
            bytes_lost,
            streams_reset,
            operations_held,
            syncs_slowed: _,
            slowed_for,
            polls_held,
            faults_ended,
            nodes_started,
            disks_wiped,
            kept_down,
            hits: _,
            hit_time: _,
            hit_label: _,
            no_effect: _,
            notes: _,
        } = self;
        *slowed_for >= NOTICEABLE
            || *kept_down >= NOTICEABLE
            || [
                packets_dropped,
                processes_ended,
                bytes_lost,
                streams_reset,
                operations_held,
                polls_held,
                faults_ended,
                nodes_started,
                disks_wiped,
                &self.noticeable_hits(),
            ]
            .into_iter()
            .any(|count| *count > 0)
    }

    /// Describes the effect in one phrase. Returns `fallback` if there is neither an effect nor a note.
    pub fn describe(&self, fallback: &str) -> String {
        let mut parts = Vec::new();
        let mut part = |verb: &str, count: u64, noun: &str, plural: &str| {
            if count > 0 {
                parts.push(format!("{verb} {} {noun}{}", grouped(count), if count == 1 { "" } else { plural }));
            }
        };
        part("dropped", self.packets_dropped, "packet", "s");
        part("ended", self.processes_ended, "process", "es");
        part("lost", self.bytes_lost, "unsynced byte", "s");
        part("reset", self.streams_reset, "connection", "s");
        part("held", self.operations_held, "disk operation", "s");
        part("slowed", if self.slowed_for >= NOTICEABLE { self.syncs_slowed } else { 0 }, "sync", "s");
        part("held", self.polls_held, "poll", "s");
        part("ended", self.faults_ended, "fault", "s");
        part("started", self.nodes_started, "node", "s");
        part("wiped", self.disks_wiped, "disk", "s");
        part(self.hit_label.0, self.noticeable_hits(), self.hit_label.1, "s");
        if self.kept_down >= NOTICEABLE && self.processes_ended + self.hits == 0 {
            parts.push(format!("delayed a start by {}", format_duration(self.kept_down)));
        }
        if parts.is_empty() && self.hits > 0 {
            return "it changed the time by less than 1ms".to_owned();
        }

        let done = parts.join(", ");
        match (done.is_empty(), self.notes.is_empty()) {
            (true, true) => fallback.to_owned(),
            (true, false) => self.notes.join("; "),
            (false, true) => done,
            (false, false) => format!("{done}; {}", self.notes.join("; ")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn describe_lists_counters_and_notes_or_returns_the_fallback() {
        let mut effect = Effect { packets_dropped: 12_345, processes_ended: 1, ..Effect::default() };
        assert_eq!(effect.describe(""), "dropped 12,345 packets, ended 1 process");
        effect.notes.push("n2 was down already".into());
        assert_eq!(effect.describe(""), "dropped 12,345 packets, ended 1 process; n2 was down already");
        assert!(effect.is_effective());
        assert_eq!(Effect::default().describe("no packet came"), "no packet came");
        assert!(!Effect::default().is_effective());
    }

    #[test]
    fn a_note_alone_is_not_an_effect() {
        let effect = Effect { notes: vec!["n2 was down already".into()], ..Effect::default() };
        assert!(!effect.is_effective());
        assert_eq!(effect.describe("nothing"), "n2 was down already");
    }
}
