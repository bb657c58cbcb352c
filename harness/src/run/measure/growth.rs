//! How large nodes and queues grew.

use std::collections::BTreeMap;

use ferret_reports::{DiskSample, Growth};
use warren::platform::{GroupId, Observation};

use crate::history::History;

#[derive(Default)]
pub(super) struct Depths {
    queues: BTreeMap<GroupId, Depth>,
    /// The most messages that a queue had, and its name.
    deepest: (u64, String),
}

/// A queue as the first replica to tell each fact tells it.
#[derive(Default)]
struct Depth {
    name: String,
    /// Messages are numbered from 1 on.
    numbered: u64,
    /// A bit for each.
    settled: Vec<u64>,
    settled_count: u64,
}

impl Depths {
    pub(super) fn see(&mut self, observation: &Observation) {
        match observation {
            Observation::GroupOpened { group, queue } if *group != GroupId::META => {
                self.queues.entry(*group).or_default().name.clone_from(queue);
            }
            Observation::Enqueued { group, last } => {
                let queue = self.queues.entry(*group).or_default();
                queue.numbered = queue.numbered.max(*last);
                let depth = queue.numbered.saturating_sub(queue.settled_count);
                if depth > self.deepest.0 {
                    self.deepest.0 = depth;
                    self.deepest.1.clone_from(&queue.name);
                }
            }
            Observation::Settled { group, message } => self.queues.entry(*group).or_default().settle(*message),
            _ => {}
        }
    }

    pub(super) fn finish(self, history: &History) -> Growth {
        let largest = |bytes: fn(&DiskSample) -> u64| {
            let sample = history.samples.disks.iter().rev().max_by_key(|sample| bytes(sample));
            let node = sample.and_then(|sample| history.nodes.get(sample.node as usize));
            (sample.map_or(0, bytes), node.map(ToString::to_string).unwrap_or_default())
        };
        let (disk_max_bytes, disk_max_node) = largest(|sample| sample.stored);
        let (memory_max_bytes, memory_max_node) = largest(|sample| sample.memory);
        let (queue_depth_max, queue_depth_max_queue) = self.deepest;
        let memory_max_bytes = Some(memory_max_bytes);
        Growth {
            disk_max_bytes,
            disk_max_node,
            memory_max_bytes,
            memory_max_node,
            queue_depth_max,
            queue_depth_max_queue,
        }
    }
}

impl Depth {
    fn settle(&mut self, message: u64) {
        let word = usize::try_from(message / 64).expect("a history has fewer messages than memory has bits");
        self.settled.resize(self.settled.len().max(word + 1), 0);
        let bit = 1 << (message % 64);
        self.settled_count += u64::from(self.settled[word] & bit == 0);
        self.settled[word] |= bit;
    }
}
