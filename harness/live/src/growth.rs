//! Samples the memory and disk usage of the nodes that Ferret started, once a second.

use std::{fs, os::unix::fs::MetadataExt, path::Path};

use ferret_events::{Nanos, Samples};
use ferret_record::DiskSample;

use super::cluster::Cluster;

const SAMPLE_INTERVAL_NS: u64 = 1_000_000_000;

pub struct UsageSampler {
    due: u64,
    samples: Samples,
}

impl Default for UsageSampler {
    fn default() -> Self {
        Self { due: 0, samples: Samples { every_ns: SAMPLE_INTERVAL_NS, ..Samples::default() } }
    }
}

impl UsageSampler {
    /// Takes a sample if one is due.
    pub fn sample_if_due(&mut self, cluster: &Cluster, now: Nanos) {
        if now.0 < self.due {
            return;
        }
        let sample = now.0 / SAMPLE_INTERVAL_NS;
        self.due = (sample + 1) * SAMPLE_INTERVAL_NS;
        let sizes = (0..).zip(cluster.resource_usage());
        self.samples.disks.extend(sizes.filter_map(|(node, size)| {
            let (memory, data) = size?;
            Some(DiskSample { sample, node, stored: disk_usage(data), memory, ..DiskSample::default() })
        }));
    }

    pub fn finish(self) -> Samples {
        self.samples
    }
}

/// Returns the disk space, in bytes, of the files under `path`. Files that disappear during the scan are ignored.
fn disk_usage(path: &Path) -> u64 {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    let bytes = entries.map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => disk_usage(&entry.path()),
        // `st_blocks` is always in units of 512 bytes.
        Ok(metadata) => metadata.blocks() * 512,
        Err(_) => 0,
    });
    bytes.sum()
}
