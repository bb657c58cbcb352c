//! Samples the memory and disk usage of the nodes that Ferret started, once a second.

use std::{fs, os::unix::fs::MetadataExt, path::Path};

use ferret_history::{Nanos, Samples};
use ferret_reports::DiskSample;

use super::cluster::Cluster;

const EVERY_NS: u64 = 1_000_000_000;

pub struct Growth {
    due: u64,
    samples: Samples,
}

impl Default for Growth {
    fn default() -> Self {
        Self { due: 0, samples: Samples { every_ns: EVERY_NS, ..Samples::default() } }
    }
}

impl Growth {
    /// Takes a sample if one is due.
    pub fn look(&mut self, cluster: &Cluster, now: Nanos) {
        if now.0 < self.due {
            return;
        }
        let sample = now.0 / EVERY_NS;
        self.due = (sample + 1) * EVERY_NS;
        let sizes = (0..).zip(cluster.sizes());
        self.samples.disks.extend(sizes.filter_map(|(node, size)| {
            let (memory, data) = size?;
            Some(DiskSample { sample, node, stored: stored_in(data), memory, ..DiskSample::default() })
        }));
    }

    pub fn finish(self) -> Samples {
        self.samples
    }
}

/// Returns the disk space, in bytes, of the files under `path`. Files that disappear during the scan are ignored.
fn stored_in(path: &Path) -> u64 {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    let bytes = entries.map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => stored_in(&entry.path()),
        // `st_blocks` is always in units of 512 bytes.
        Ok(metadata) => metadata.blocks() * 512,
        Err(_) => 0,
    });
    bytes.sum()
}
