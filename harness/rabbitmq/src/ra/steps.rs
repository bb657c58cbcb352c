//! Reads the lines in which a probe reports the steps of its node. `steps.erl` writes them.

use ferret_events::broker_steps::{StepClass, StepKind};

/// The source of the Erlang module `ferret_steps`.
pub const STEPS_SOURCE: &str = include_str!("steps.erl");

#[derive(Debug, PartialEq, Eq)]
pub enum StepLine<'a> {
    Step {
        class: StepClass,
        /// The address of the Erlang process, such as `<0.215.0>`. The probe kills it if it gets this text back.
        process: &'a str,
    },
    /// A process has died of such a kill.
    Killed,
}

impl<'a> StepLine<'a> {
    /// Returns `None` for the probe's other lines.
    pub fn parse(line: &'a [u8]) -> Option<Self> {
        let line = str::from_utf8(line.strip_prefix(b"!")?).ok()?.trim_end();
        if line == "killed" {
            return Some(Self::Killed);
        }

        let (kind, rest) = line.split_once('\t')?;
        let (process, name) = rest.split_once('\t')?;
        let kind: StepKind = serde_json::from_value(kind.into()).ok()?;
        Some(Self::Step { class: StepClass { name: name.to_owned(), kind, has_process: !process.is_empty() }, process })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_step_with_an_address_has_a_process_to_kill() {
        let has_process = |line: &str| match StepLine::parse(line.as_bytes()) {
            Some(StepLine::Step { class, .. }) => Some(class.has_process),
            _ => None,
        };
        assert_eq!(has_process("!sync\t<0.9.0>\tra_log_wal syncs quorum/*.wal\n"), Some(true));
        assert_eq!(has_process("!names\t\ta helper removes quorum/*.segment\n"), Some(false));
        assert_eq!(has_process("{\"released\":{\"channel\":1}}\n"), None);
    }
}
