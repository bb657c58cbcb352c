//! Periodically samples disk activity, link traffic and node sizes from the world's counters, for the report.
//!
//! Reading the counters affects neither the simulation nor its trace.

use std::collections::BTreeMap;

use ferret_events::{Nanos, Samples, Stored};
use ferret_record::{DiskSample, LinkSample};
use ferret_sim::{DiskCounters, LinkCounters, MachineId, World};
use warren::storage::{PAGE_FILE_PREFIX, RESERVE_FILE};
use warren_platform::NodeId;

/// The sampling interval. 500 ms would hide a short partition, and 10 ms would cover only a packet or two.
const SAMPLE_INTERVAL_NS: u64 = 50_000_000;

/// Above this number of rows, samples are merged into longer intervals that keep their sums and peaks.
const ROWS_MAX: usize = 200_000;

/// Converts cumulative counters into the change during each sampling interval.
pub struct Sampler {
    /// The machine of each node, ordered by node id.
    nodes: Vec<MachineId>,
    clients: Vec<MachineId>,
    due: u64,
    disks: Vec<DiskCounters>,
    /// Each node's disk and memory usage in bytes at its last recorded sample.
    before: Vec<(u64, u64)>,
    links: BTreeMap<(u32, u32), Counts>,
    samples: Samples,
}

#[derive(Clone, Copy, Default, PartialEq)]
struct Counts {
    sent: u64,
    dropped: u64,
    delayed: u64,
}

impl Sampler {
    pub fn new(nodes: &BTreeMap<NodeId, MachineId>, clients: impl IntoIterator<Item = MachineId>) -> Self {
        Self {
            nodes: nodes.values().copied().collect(),
            clients: clients.into_iter().collect(),
            due: SAMPLE_INTERVAL_NS,
            disks: vec![DiskCounters::default(); nodes.len()],
            before: vec![(0, 0); nodes.len()],
            links: BTreeMap::new(),
            samples: Samples { every_ns: SAMPLE_INTERVAL_NS, ..Samples::default() },
        }
    }

    pub fn add_clients(&mut self, clients: impl IntoIterator<Item = MachineId>) {
        self.clients.extend(clients);
    }

    /// Takes the first sample that was due in a stretch of idle time. The later ones would show no change.
    pub fn sample_after_jump(&mut self, world: &World, now: Nanos) {
        if now.0 >= self.due {
            self.sample_if_due(world, Nanos(self.due));
            self.due = (now.0 / SAMPLE_INTERVAL_NS + 1) * SAMPLE_INTERVAL_NS;
        }
    }

    /// Samples the last, incomplete interval, which can hold a peak.
    pub fn sample_rest(&mut self, world: &World) {
        self.sample_if_due(world, Nanos(self.due));
    }

    /// Takes a sample if one is due.
    pub fn sample_if_due(&mut self, world: &World, now: Nanos) {
        if now.0 < self.due {
            return;
        }
        let sample = now.0 / SAMPLE_INTERVAL_NS - 1;
        self.due = (sample + 2) * SAMPLE_INTERVAL_NS;
        self.downsample_if_full();
        let sample = sample * SAMPLE_INTERVAL_NS / self.samples.every_ns;
        for (node, before) in self.disks.iter_mut().enumerate() {
            let disk = world.disk(self.nodes[node]).counters();
            let now = DiskSample {
                sample,
                node: index(node),
                syncs: disk.syncs - before.syncs,
                held: disk.operations_held_now,
                slowed: disk.syncs_slowed - before.syncs_slowed,
                failed: disk.syncs_failed - before.syncs_failed,
                stored: world.disk(self.nodes[node]).take_stored_peak(),
                memory: world.take_held_peak(self.nodes[node]),
            };
            *before = disk;
            let (stored, memory) = self.before[node];
            let unchanged = DiskSample { sample, node: index(node), stored, memory, ..DiskSample::default() };
            if now != unchanged {
                self.before[node] = (now.stored, now.memory);
                self.samples.disks.push(now);
            }
        }
        let mut seen = Vec::new();
        for (from, &one) in self.nodes.iter().enumerate() {
            for (to, &other) in self.nodes.iter().enumerate().filter(|(to, _)| *to != from) {
                seen.push(((index(from), index(to)), counts([world.link(one, other)])));
            }
            let out = counts(self.clients.iter().map(|&client| world.link(one, client)));
            let back = counts(self.clients.iter().map(|&client| world.link(client, one)));
            seen.push(((index(from), LinkSample::CLIENTS), out));
            seen.push(((LinkSample::CLIENTS, index(from)), back));
        }
        for (ends, counts) in seen {
            let before = self.links.entry(ends).or_default();
            if *before != counts {
                self.samples.links.push(LinkSample {
                    sample,
                    from: ends.0,
                    to: ends.1,
                    sent: counts.sent - before.sent,
                    dropped: counts.dropped - before.dropped,
                    delayed: counts.delayed - before.delayed,
                });
                *before = counts;
            }
        }
    }

    /// Returns the current size of the log and the page files on each node's disk.
    pub fn stored(&self, world: &World) -> Vec<Stored> {
        let stored = |&node: &MachineId| {
            let pages = world.disk(node).stored_bytes_in(PAGE_FILE_PREFIX);
            let reserve = world.disk(node).stored_bytes_in(RESERVE_FILE);
            Stored { log: world.disk(node).stored_bytes() - pages - reserve, pages }
        };
        self.nodes.iter().map(stored).collect()
    }

    pub fn finish(mut self) -> Samples {
        self.merge(1);
        self.samples
    }

    fn rows(&self) -> usize {
        self.samples.disks.len() + self.samples.links.len()
    }

    fn downsample_if_full(&mut self) {
        if self.rows() > ROWS_MAX {
            self.merge(1);
            while self.rows() > ROWS_MAX / 2 && self.samples.every_ns < self.due {
                self.merge(2);
            }
        }
    }

    /// Multiplies the sampling interval by `factor`, and merges the rows so that each interval has one for each disk
    /// and link.
    fn merge(&mut self, factor: u64) {
        let Samples { every_ns, disks, links } = &mut self.samples;
        *every_ns *= factor;
        if *every_ns == SAMPLE_INTERVAL_NS {
            return;
        }
        disks.iter_mut().for_each(|disk| disk.sample /= factor);
        disks.sort_by_key(|disk| (disk.sample, disk.node));
        disks.dedup_by(|later, disk| {
            let same = (later.sample, later.node) == (disk.sample, disk.node);
            if same {
                *disk = DiskSample {
                    syncs: disk.syncs + later.syncs,
                    held: disk.held.max(later.held),
                    slowed: disk.slowed + later.slowed,
                    failed: disk.failed + later.failed,
                    stored: disk.stored.max(later.stored),
                    memory: disk.memory.max(later.memory),
                    ..*disk
                };
            }
            same
        });
        links.iter_mut().for_each(|link| link.sample /= factor);
        links.sort_by_key(|link| (link.sample, link.from, link.to));
        links.dedup_by(|later, link| {
            let same = (later.sample, later.from, later.to) == (link.sample, link.from, link.to);
            if same {
                link.sent += later.sent;
                link.dropped += later.dropped;
                link.delayed += later.delayed;
            }
            same
        });
    }
}

fn counts(links: impl IntoIterator<Item = LinkCounters>) -> Counts {
    links.into_iter().fold(Counts::default(), |sum, link| Counts {
        sent: sum.sent + link.sent,
        dropped: sum.dropped + link.cut + link.lost + link.overflowed,
        delayed: sum.delayed + link.delayed + link.held_back,
    })
}

fn index(position: usize) -> u32 {
    u32::try_from(position).expect("a handful of nodes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_run_has_longer_samples_with_the_same_sums_and_peaks() {
        let mut sampler = Sampler::new(&BTreeMap::new(), []);
        let ticks = ROWS_MAX as u64 * 2;
        for tick in 0..ticks {
            sampler.due = (tick + 2) * SAMPLE_INTERVAL_NS;
            sampler.downsample_if_full();
            let sample = tick * SAMPLE_INTERVAL_NS / sampler.samples.every_ns;
            let stored = if tick == 1_234 { 99 } else { 1 };
            sampler.samples.disks.push(DiskSample { sample, syncs: 2, stored, ..DiskSample::default() });
            sampler.samples.links.push(LinkSample { sample, from: 0, to: 1, sent: 3, dropped: 1, delayed: 0 });
            assert!(sampler.rows() <= ROWS_MAX + 2);
        }
        let Samples { every_ns, disks, links } = sampler.finish();
        assert_eq!(disks.len() as u64, (ticks * SAMPLE_INTERVAL_NS).div_ceil(every_ns));
        assert_eq!(disks.iter().map(|disk| disk.syncs).sum::<u64>(), 2 * ticks);
        assert_eq!(links.iter().map(|link| link.sent + link.dropped).sum::<u64>(), 4 * ticks);
        let peak = disks.iter().find(|disk| disk.stored == 99).expect("the peak is kept");
        assert_eq!(peak.sample, 1_234 * SAMPLE_INTERVAL_NS / every_ns);
    }
}
