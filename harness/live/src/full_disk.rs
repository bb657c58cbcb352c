//! Detects that the disk of the nodes' data has filled up by itself. A node then exits or blocks its publishers, which
//! is the fault of neither the broker nor the application.

use std::{fs, io, path::Path};

use ferret_record::size;

use crate::{Broker, LiveError};

/// With less free space, a Warren node cannot allocate a segment of its log.
const WARREN_BYTES_MIN: u64 = 1 << 20;
/// RabbitMQ's default `disk_free_limit`, below which it blocks publishers.
const RABBITMQ_BYTES_MIN: u64 = 50_000_000;
/// A node that fails may release space as it exits. With more free space than this, an `ENOSPC` in its log is that of
/// the fault `disk-error`.
const RELEASED_BYTES_MAX: u64 = 64 << 20;

/// Returns an error if the nodes in `folder` had too little space. Call it before their data is removed.
pub fn check(folder: &Path, broker: &Broker) -> Result<(), LiveError> {
    let needed = match broker {
        Broker::Warren(_) => WARREN_BYTES_MIN,
        Broker::RabbitMq(_) => RABBITMQ_BYTES_MIN,
        Broker::Existing(..) => return Ok(()),
    };
    // A file system that does not count its blocks reports a size of zero.
    let usage = rustix::fs::statvfs(folder).ok().filter(|usage| usage.f_blocks > 0);
    let Some(free) = usage.map(|usage| usage.f_bavail.saturating_mul(usage.f_frsize)) else { return Ok(()) };
    if !is_full(free, needed, folder) {
        return Ok(());
    }
    let why = format!("the disk is full ({} free); make room there, or name another folder with --out", size(free));
    let what = format!("write the nodes' data to {}", folder.display());
    Err(LiveError::Io { what, source: io::Error::new(io::ErrorKind::StorageFull, why) })
}

fn is_full(free: u64, needed: u64, folder: &Path) -> bool {
    let was_full_earlier = || free < RELEASED_BYTES_MAX && has_logged_no_space(folder);
    free < needed || was_full_earlier()
}

fn has_logged_no_space(folder: &Path) -> bool {
    let files = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut logs = files.filter(|file| file.extension().is_some_and(|extension| extension == "log"));
    logs.any(|log| String::from_utf8_lossy(&fs::read(log).unwrap_or_default()).contains("No space left on device"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_logged_lack_of_space_counts_only_on_a_nearly_full_disk() {
        let folder = tempfile::tempdir().unwrap();
        let is_full_with = |free, log: &str| {
            fs::write(folder.path().join("n1.log"), log).unwrap();
            is_full(free, WARREN_BYTES_MIN, folder.path())
        };
        let no_space = "cannot write wal-1: No space left on device";
        assert!(is_full_with(0, "") && is_full_with(2 << 20, no_space));
        assert!(!is_full_with(2 << 20, "cannot bind its port") && !is_full_with(1 << 30, no_space));
    }
}
