//! Tracks the faults of a run, and which clients they have stopped.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::conditions::Impact;
use ferret_record::Service;

pub(super) struct Fault {
    pub(super) number: u32,
    pub(super) impact: Impact,
    pub(super) began: u64,
    /// `u64::MAX` while the fault lasts.
    pub(super) ended: u64,
}

impl Fault {
    /// Returns the fault with its impact on one service.
    pub(super) fn on(&self, service: Service) -> Self {
        let impact = match &self.impact {
            Impact::BlocksPublishers(nodes) if service == Service::Confirms => Impact::StopsNodes(nodes.clone()),
            other => other.clone(),
        };
        Self { impact, ..*self }
    }
}

#[derive(Default)]
pub(super) struct FaultLog {
    /// In the order of their start.
    pub(super) all: Vec<Fault>,
    /// The index in `all` of each active fault, by its number.
    active: BTreeMap<u32, usize>,
    /// In ascending order.
    end_times: Vec<u64>,
    /// The faults that keep each client from running.
    stopping: BTreeMap<u32, BTreeSet<u32>>,
}

impl FaultLog {
    pub(super) fn begin(&mut self, number: u32, impact: Impact, at: u64) {
        self.active.insert(number, self.all.len());
        self.all.push(Fault { number, impact, began: at, ended: u64::MAX });
    }

    /// Records that the fault hits `client`. Returns whether it stops a client that was running.
    pub(super) fn hit(&mut self, number: u32, client: u32) -> bool {
        if self.active.get(&number).is_none_or(|index| self.all[*index].impact != Impact::StopsClients) {
            return false;
        }
        let faults = self.stopping.entry(client).or_default();
        faults.insert(number);
        faults.len() == 1
    }

    /// Ends a fault. Returns the clients that run again.
    pub(super) fn end(&mut self, number: u32, at: u64) -> Vec<u32> {
        let Some(index) = self.active.remove(&number) else { return Vec::new() };
        self.all[index].ended = at;
        self.end_times.push(at);

        let released = self.stopping.extract_if(.., |_, faults| faults.remove(&number) && faults.is_empty());
        released.map(|(client, _)| client).collect()
    }

    pub(super) fn has_end_between(&self, from: u64, to: u64) -> bool {
        let first = self.end_times.partition_point(|at| *at < from);
        self.end_times.get(first).is_some_and(|at| *at <= to)
    }

    pub(super) fn stops_nodes_now(&self) -> bool {
        self.active.values().any(|index| matches!(self.all[*index].impact, Impact::StopsNodes(_)))
    }
}
