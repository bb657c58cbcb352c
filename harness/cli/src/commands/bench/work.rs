//! The simulator's work in a benchmark, for each message and for each virtual second.
//!
//! Unlike times, these counts do not depend on the machine or on its load.

use ferret_app::Observations;
use ferret_engine::FinishedRun;
use serde_json::Value;

const NAMES: [&str; 5] = ["ticks", "polls", "timers", "packets", "events"];

pub(super) struct Work {
    benchmark: String,
    /// The totals of the run, in the order of [`NAMES`].
    counts: [u64; NAMES.len()],
    messages: u64,
    virtual_seconds: f64,
}

pub(super) fn table_header() -> String {
    let columns = NAMES.map(|name| format!("{name:>9}")).concat();
    format!("{:<16}{:>9}{columns}", "work", "for each")
}

impl Work {
    pub(super) fn of(benchmark: String, run: &FinishedRun<Option<Observations>>) -> Self {
        let work = run.work;
        Self {
            benchmark,
            counts: [work.ticks, work.polls, work.timers, work.packets, run.history.events.len() as u64],
            messages: run.record.messages.published,
            virtual_seconds: run.record.virtual_seconds,
        }
    }

    /// Divides the work of an idle run by its seconds, and that of any other by its messages.
    pub(super) fn row(&self) -> String {
        let is_idle = (self.messages as f64) < self.virtual_seconds;
        let (unit, units) = if is_idle { ("second", self.virtual_seconds) } else { ("message", self.messages as f64) };
        let columns = self.counts.map(|count| format!("{:>9.1}", count as f64 / units)).concat();
        format!("{:<16}{unit:>9}{columns}", self.benchmark)
    }

    pub(super) fn json(&self) -> Value {
        NAMES.into_iter().zip(self.counts).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_run_is_divided_by_its_seconds_and_a_busy_one_by_its_messages() {
        let row = |messages| {
            let work =
                Work { benchmark: "b".into(), counts: [100, 200, 300, 400, 50], messages, virtual_seconds: 10.0 };
            work.row().split_whitespace().collect::<Vec<_>>().join(" ")
        };
        assert_eq!(row(1), "b second 10.0 20.0 30.0 40.0 5.0");
        assert_eq!(row(100), "b message 1.0 2.0 3.0 4.0 0.5");
    }
}
