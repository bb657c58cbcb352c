//! Reads the lines of a node's log, and finds the crashes of Erlang processes in them.

use ferret_scenario::KnownBug;

/// A crash's reason is cut after this many characters.
const REASON_CHARACTERS_MAX: usize = 160;

/// A line such as `2026-01-01 00:00:00.000000+00:00 [info] <0.209.0> Starting`.
#[derive(Debug, PartialEq, Eq)]
pub struct Line<'a> {
    /// The nearest level of Ferret's logs.
    pub level: &'static str,
    /// The Erlang process and the message.
    pub text: &'a str,
}

impl<'a> Line<'a> {
    /// Output that did not come from the logger, such as the banner, is kept whole.
    pub fn parse(line: &'a str) -> Self {
        let logged = || {
            let (timestamp, rest) = line.split_once(" [")?;
            let (level, text) = rest.split_once("] ")?;
            let level = match level {
                "debug" => "DEBUG",
                "warning" => "WARN",
                "error" | "critical" | "alert" | "emergency" => "ERROR",
                _ => "INFO",
            };
            let has_date = timestamp.get(..4).is_some_and(|year| year.bytes().all(|digit| digit.is_ascii_digit()));
            (has_date && timestamp.get(4..5) == Some("-")).then_some(Self { level, text })
        };
        logged().unwrap_or(Self { level: "INFO", text: line })
    }
}

/// Decides which lines of one node show a failure. A supervisor also logs a child's orderly exit as an error, for
/// example that of a shovel which has finished.
#[derive(Default)]
pub struct FailureFilter {
    /// The supervisor whose report has shown no failure so far.
    supervisor: Option<String>,
}

impl FailureFilter {
    /// Takes each line of the node, in order.
    pub fn shows_failure(&mut self, line: &Line<'_>) -> bool {
        if line.level != "ERROR" {
            return false;
        }
        let Some((process, message)) = split_process(line.text) else { return true };
        if message.starts_with("supervisor:") {
            self.supervisor = Some(process.to_owned());
            return false;
        }

        let is_in_report = self.supervisor.as_deref() == Some(process) && message != "crasher:";
        let is_failure = match message.strip_prefix("reason: ") {
            Some(reason) if is_in_report => !is_orderly_exit(reason),
            _ => !is_in_report,
        };
        if is_failure {
            self.supervisor = None;
        }
        is_failure
    }
}

/// These are the reasons for which OTP logs no crash report.
fn is_orderly_exit(reason: &str) -> bool {
    matches!(reason, "normal" | "shutdown") || reason.starts_with("{shutdown,")
}

/// An Erlang process that has ended with an error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Crash {
    /// The index of the report's first line.
    pub line: usize,
    /// The function with which the process began, such as `ra_server_proc:init/1`.
    pub initial_call: String,
    /// The exception, with the beginning of its stack.
    pub reason: String,
}

/// Finds the crash reports in the texts of one node's lines.
pub fn crashes(texts: &[&str]) -> Vec<Crash> {
    recognized_crashes(texts).into_iter().map(|(crash, _)| crash).collect()
}

/// Finds the crash reports, each with the known bug that has such a stack. Another bug can have it too.
pub fn recognized_crashes(texts: &[&str]) -> Vec<(Crash, Option<KnownBug>)> {
    let crash_at = |line: usize| {
        let (process, _) = split_process(texts[line]).filter(|(_, message)| *message == "crasher:")?;
        let following = texts[line + 1..].iter().map_while(|text| split_process(text));
        let report = following.take_while(|(other, _)| *other == process).map(|(_, message)| message);
        let report: Vec<&str> = report.take_while(|message| !message.starts_with("ancestors:")).collect();
        let initial_call = report.iter().find_map(|message| message.strip_prefix("initial call: "))?;
        let exception = report.iter().position(|message| message.starts_with("exception "))?;
        let mut reason = report[exception..].join(" ");
        let known_bug = known_bug(&reason);
        if let Some((end, _)) = reason.char_indices().nth(REASON_CHARACTERS_MAX) {
            reason.replace_range(end.., "…");
        }
        Some((Crash { line, initial_call: initial_call.to_owned(), reason }, known_bug))
    };
    (0..texts.len()).filter_map(crash_at).collect()
}

/// Recognizes a bug by the exception and the stack of its crash.
fn known_bug(exception: &str) -> Option<KnownBug> {
    const SIGNATURES: [(KnownBug, [&str; 2]); 6] = [
        (KnownBug::RecoveredMembers, ["previous_cluster", "pre_append_log_follower"]),
        (KnownBug::UninstalledSnapshot, ["unexpected_sparse_stage", "handle_follower"]),
        (KnownBug::TruncationToSnapshot, ["{not_found,", "handle_follower"]),
        (KnownBug::TruncationToSnapshot, ["false", "set_last_index0"]),
        (KnownBug::ReadAfterSnapshot, ["zipwith", "delivery_effect"]),
        (KnownBug::ReadAfterSnapshot, ["badkey", "exec_read"]),
    ];
    let matching = SIGNATURES.iter().find(|(_, parts)| parts.iter().all(|part| exception.contains(part)));
    matching.map(|(bug, _)| *bug)
}

/// Splits a text into its Erlang process and its trimmed message.
fn split_process(text: &str) -> Option<(&str, &str)> {
    let (process, message) = text.strip_prefix('<')?.split_once('>')?;
    Some((process, message.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_loses_its_timestamp_only_if_the_logger_wrote_it() {
        let line = Line::parse("2026-01-01 00:00:00.5+00:00 [warning] <0.9.0> closing [a] connection");
        assert_eq!(line, Line { level: "WARN", text: "<0.9.0> closing [a] connection" });
        let banner = "  Erlang:      27.3.4 [jit] ";
        assert_eq!(Line::parse(banner), Line { level: "INFO", text: banner });
    }

    #[test]
    fn a_supervisor_report_is_a_failure_unless_the_exit_was_orderly() {
        let has_failure = |reason: &str, next: &str| {
            let texts = [
                "<0.8.0>     supervisor: {<0.8.0>,rabbit_shovel_dyn_worker_sup}",
                "<0.8.0>     errorContext: child_terminated",
                &format!("<0.8.0>     reason: {reason}"),
                "<0.8.0>     offender: [{pid,<0.9.0>},",
                next,
            ];
            let mut filter = FailureFilter::default();
            texts.into_iter().any(|text| filter.shows_failure(&Line { level: "ERROR", text }))
        };

        assert!(!has_failure("{shutdown,autodelete}", "<0.8.0> "));
        assert!(has_failure("killed", "<0.8.0> "));
        assert!(has_failure("{shutdown,autodelete}", "<0.7.0> Error on AMQP connection"));
        assert!(has_failure("{shutdown,autodelete}", "<0.8.0>   crasher:"));
    }

    #[test]
    fn a_crash_report_is_found_and_another_error_is_not() {
        let texts = [
            "<0.7.0> Error on AMQP connection",
            "<0.9.0>   crasher:",
            "<0.9.0>     initial call: ra_server_proc:init/1",
            "<0.9.0>     pid: <0.9.0>",
            "<0.9.0>     exception error: no match of right hand side value 3",
            "<0.9.0>       in function  ra_log:write/2",
            "<0.9.0>     ancestors: [<0.8.0>]",
        ];
        let reason = "exception error: no match of right hand side value 3 in function  ra_log:write/2".to_owned();
        assert_eq!(crashes(&texts), [Crash { line: 1, initial_call: "ra_server_proc:init/1".to_owned(), reason }]);
        assert_eq!(crashes(&texts[..1]), []);
    }
}
