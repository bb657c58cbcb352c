//! Detects that the disk of the nodes' data has filled up by itself. A node then exits or blocks its publishers, which
//! is the fault of neither the broker nor the application.

use std::{fs, io, path::Path};

use ferret_reports::size;
use ferret_scenario::{Action, Scenario};

use crate::{Broker, LiveError};

/// With less free space, a Warren node cannot allocate a segment of its log.
const WARREN_BYTES_MIN: u64 = 1 << 20;
/// RabbitMQ's default `disk_free_limit`, below which it blocks publishers.
const RABBITMQ_BYTES_MIN: u64 = 50_000_000;

/// Returns an error if the nodes in `folder` had too little space. Call it before their data is removed.
pub fn check(folder: &Path, broker: &Broker, scenario: &Scenario) -> Result<(), LiveError> {
    let needed = match broker {
        Broker::Warren(_) => WARREN_BYTES_MIN,
        Broker::RabbitMq(_) => RABBITMQ_BYTES_MIN,
        Broker::Existing(..) => return Ok(()),
    };
    // A file system that does not count its blocks reports a size of zero.
    let usage = rustix::fs::statvfs(folder).ok().filter(|usage| usage.f_blocks > 0);
    let Some(free) = usage.map(|usage| usage.f_bavail.saturating_mul(usage.f_frsize)) else { return Ok(()) };
    // A fault of the disk causes the same line in the log.
    let has_disk_faults = scenario.steps.iter().any(|step| matches!(step.action, Action::Trouble { .. }));
    if free >= needed && (has_disk_faults || !has_logged_no_space(folder)) {
        return Ok(());
    }
    let why = format!("the disk is full ({} free); make room there, or name another folder with --out", size(free));
    let what = format!("write the nodes' data to {}", folder.display());
    Err(LiveError::Io { what, source: io::Error::new(io::ErrorKind::StorageFull, why) })
}

fn has_logged_no_space(folder: &Path) -> bool {
    let files = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut logs = files.filter(|file| file.extension().is_some_and(|extension| extension == "log"));
    logs.any(|log| String::from_utf8_lossy(&fs::read(log).unwrap_or_default()).contains("No space left on device"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Program;

    #[test]
    fn a_node_without_space_is_an_error_unless_a_fault_took_the_space() {
        let folder = tempfile::tempdir().unwrap();
        let is_error = |log: &str, steps: &str| {
            fs::write(folder.path().join("n1.log"), log).unwrap();
            let text =
                format!("version = 1\nname = 's'\nrun.duration = '9s'\ncluster.nodes = 1\ntimeline.steps = [{steps}]");
            let scenario = Scenario::parse_for_application("s.toml", &text).unwrap();
            check(folder.path(), &Broker::Warren(Program::new("ferret".into())), &scenario).is_err()
        };
        let no_space = "cannot write wal-1: No space left on device";
        assert!(is_error(no_space, ""));
        assert!(!is_error("cannot bind its port", ""));
        assert!(!is_error(no_space, "{ at = '1s', disk-full.node = 'n1', for = '1s' }"));
    }
}
