//! The supervisor's work for each kind of system call. These counts do not depend on the machine's load.

use ferret_virtual_time::{CallCost, CallKind, take_call_costs};
use serde_json::{Value, json};

/// The supervisor and a program share one CPU, so a stop switches to the former and back.
const SWITCHES_PER_STOP: u64 = 2;

pub(super) struct CallCosts(Vec<(CallKind, CallCost)>);

/// The work for one kind of call, or for all of them.
struct Row {
    name: &'static str,
    calls: u64,
    stops: u64,
    own_calls: u64,
}

impl CallCosts {
    /// Returns the result of `work`, and the costs of the runs that it has made.
    pub fn of<T>(work: impl FnOnce() -> T) -> (T, Self) {
        take_call_costs();
        let result = work();
        (result, Self(take_call_costs()))
    }

    pub fn rows(&self) -> Vec<String> {
        let header = format!(
            "\n{:<22}{:>9}{:>8}{:>18}{:>16}",
            "for each call", "calls", "stops", "context switches", "Ferret's calls"
        );
        [header].into_iter().chain(self.table().iter().map(Row::text)).collect()
    }

    pub fn json(&self) -> Vec<Value> {
        self.table().iter().map(Row::json).collect()
    }

    fn table(&self) -> Vec<Row> {
        let mut all = Row { name: "all", calls: 0, stops: 0, own_calls: 0 };
        let mut rows = Vec::new();
        for (kind, CallCost { calls, effort, .. }) in self.0.iter().copied() {
            all.calls += calls;
            all.stops += effort.stops;
            all.own_calls += effort.own_calls;
            rows.push(Row { name: kind.name(), calls, stops: effort.stops, own_calls: effort.own_calls });
        }

        // The work between calls belongs to all of them.
        rows[CallKind::Scheduling as usize].calls = all.calls;
        rows.push(all);
        rows
    }
}

impl Row {
    fn text(&self) -> String {
        let per_call = |count: u64| count as f64 / self.calls.max(1) as f64;
        format!(
            "{:<22}{:>9}{:>8.2}{:>18.2}{:>16.2}",
            self.name,
            self.calls,
            per_call(self.stops),
            per_call(SWITCHES_PER_STOP * self.stops),
            per_call(self.own_calls),
        )
    }

    fn json(&self) -> Value {
        json!({
            "figure": format!("calls-{}", self.name),
            "calls": self.calls,
            "stops": self.stops,
            "context_switches": SWITCHES_PER_STOP * self.stops,
            "ferret_calls": self.own_calls,
        })
    }
}
