//! Measures peak queue depth, and the peak disk and memory usage of nodes.

use std::collections::BTreeMap;

use ferret_events::{History, Nanos};
use ferret_record::{DiskSample, Growth};
use warren_platform::{GroupId, Observation};

pub(super) struct Depths {
    bucket_ns: u64,
    queues: BTreeMap<GroupId, Depth>,
    /// The greatest depth of any queue.
    depth_max: u64,
    /// The queue that reached `depth_max`.
    depth_max_queue: String,
}

/// The depth of one queue. Each enqueue and settle counts when the first replica reports it.
#[derive(Default)]
struct Depth {
    name: String,
    /// The highest message number so far. Numbers start at 1.
    enqueued: u64,
    /// A bit set of the settled message numbers.
    settled: Vec<u64>,
    settled_count: u64,
    /// The queue's peak depth in each time bucket.
    peaks: Vec<u64>,
}

impl Depths {
    pub(super) fn new(bucket_ns: u64) -> Self {
        Self { bucket_ns, queues: BTreeMap::new(), depth_max: 0, depth_max_queue: String::new() }
    }

    pub(super) fn observe(&mut self, at: Nanos, observation: &Observation) {
        let bucket = || usize::try_from(at.0 / self.bucket_ns).expect("few buckets");
        match observation {
            Observation::GroupOpened { group, queue } if *group != GroupId::META => {
                self.queues.entry(*group).or_default().name.clone_from(queue);
            }
            Observation::Enqueued { group, last } => {
                let queue = self.queues.entry(*group).or_default();
                let bucket = bucket();
                queue.extend_to(bucket);
                queue.enqueued = queue.enqueued.max(*last);
                let depth = queue.depth();
                queue.peaks[bucket] = queue.peaks[bucket].max(depth);
                if depth > self.depth_max {
                    self.depth_max = depth;
                    self.depth_max_queue.clone_from(&queue.name);
                }
            }
            Observation::Settled { group, message } => {
                let queue = self.queues.entry(*group).or_default();
                queue.extend_to(bucket());
                queue.settle(*message);
            }
            _ => {}
        }
    }

    /// Returns the run's peak figures, and each queue's peak depth by time bucket. A queue's last value applies to all
    /// later buckets.
    pub(super) fn finish(self, history: &History) -> (Growth, BTreeMap<GroupId, Vec<u64>>) {
        let largest = |bytes: fn(&DiskSample) -> u64| {
            let sample = history.samples.disks.iter().rev().max_by_key(|sample| bytes(sample));
            let node = sample.and_then(|sample| history.nodes.get(sample.node as usize));
            (sample.map_or(0, bytes), node.map(ToString::to_string).unwrap_or_default())
        };
        let (disk_max_bytes, disk_max_node) = largest(|sample| sample.stored);
        let (memory_max_bytes, memory_max_node) = largest(|sample| sample.memory);
        let memory_max_bytes = Some(memory_max_bytes);
        let growth = Growth {
            disk_max_bytes,
            disk_max_node,
            memory_max_bytes,
            memory_max_node,
            queue_depth_max: self.depth_max,
            queue_depth_max_queue: self.depth_max_queue,
        };
        let peaks = |(group, mut queue): (GroupId, Depth)| {
            queue.extend_to(queue.peaks.len());
            (group, queue.peaks)
        };
        (growth, self.queues.into_iter().map(peaks).collect::<BTreeMap<_, _>>())
    }
}

impl Depth {
    fn depth(&self) -> u64 {
        self.enqueued.saturating_sub(self.settled_count)
    }

    /// Extends `peaks` up to and including `bucket`, filling it with the current depth.
    fn extend_to(&mut self, bucket: usize) {
        self.peaks.resize(self.peaks.len().max(bucket + 1), self.depth());
    }

    fn settle(&mut self, message: u64) {
        let word = usize::try_from(message / 64).expect("a history has fewer messages than memory has bits");
        self.settled.resize(self.settled.len().max(word + 1), 0);
        let bit = 1 << (message % 64);
        self.settled_count += u64::from(self.settled[word] & bit == 0);
        self.settled[word] |= bit;
    }
}
