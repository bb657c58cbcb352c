//! Shows on standard error what the runs of an application are doing.
//!
//! A terminal gets one line that is redrawn, and a log gets a plain line now and then. Remarks are held back at first,
//! so a quick command prints only its result. Write errors are ignored, because they must not stop the runs.

mod lines;
mod slowness;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    io::stderr,
    mem,
    sync::Arc,
    time::{Duration, Instant},
};

use ferret_engine::progress::monitor::{Monitor, Notice};
use ferret_scenario::text::visible::escape_line;

pub(crate) use self::{lines::Count, slowness::Slowness};
use crate::{
    runner::{reporter::HEARTBEAT, ticker::now},
    terminal::{escape::CLEAR_LINE, streams::Streams},
};

/// A command that ends within this time prints no remarks, and no progress to a log.
const QUICK: Duration = Duration::from_secs(15);
/// The same limit for a crash loop.
const QUICK_CRASH_LOOP: Duration = Duration::from_secs(2);
/// A terminal shows each process that is not ready for this many seconds.
const ROTATION_SECONDS: u64 = 2;

pub(crate) struct StatusDisplay {
    began: Instant,
    shows_output: bool,
    /// Only a run with processes reports its stage.
    shows_stage: bool,
    /// The jobs in progress, by their numbers.
    jobs: BTreeMap<usize, WatchedJob>,
    /// The job whose output was printed last.
    speaker: Option<usize>,
    held: Vec<HeldLine>,
    topics: BTreeSet<Topic>,
    next_log_line: Duration,
    is_drawn: bool,
}

struct WatchedJob {
    label: String,
    monitor: Arc<Monitor>,
}

struct HeldLine {
    /// Counts from the start of the command.
    due: Duration,
    text: String,
}

/// Each topic gets one remark.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Topic {
    CrashLoop(String),
    /// With the table.
    Provisional(String),
    Slowness(slowness::Kind),
}

impl StatusDisplay {
    pub(crate) fn new(shows_output: bool) -> Self {
        Self {
            began: now(),
            shows_output,
            shows_stage: true,
            jobs: BTreeMap::new(),
            speaker: None,
            held: Vec::new(),
            topics: BTreeSet::new(),
            next_log_line: QUICK,
            is_drawn: false,
        }
    }

    pub(crate) fn hide_stage(&mut self) {
        self.shows_stage = false;
    }

    /// Returns the monitor for a job that starts.
    pub(crate) fn watch(&mut self, job: usize, label: String) -> Arc<Monitor> {
        let monitor = Arc::new(Monitor::new(self.shows_output));
        self.jobs.insert(job, WatchedJob { label, monitor: Arc::clone(&monitor) });
        monitor
    }

    /// Prints the last output of a job that has ended.
    pub(crate) fn finish(&mut self, job: usize, streams: &mut Streams<'_>) {
        self.read_notices(job);
        self.jobs.remove(&job);
        self.print_due(self.began.elapsed(), streams);
    }

    /// Names the processes for which an interrupted job was waiting.
    pub(crate) fn explain_stop(&mut self, job: usize) {
        let not_ready = self.jobs.get(&job).map(|job| lines::not_ready(&job.monitor.status())).unwrap_or_default();
        for line in not_ready {
            self.print_next(format!("stopped while {line}"));
        }
    }

    pub(crate) fn is_watching(&self) -> bool {
        !self.jobs.is_empty()
    }

    /// Adds a line that a quick command omits.
    pub(crate) fn remark(&mut self, text: &str) {
        self.held.push(HeldLine { due: QUICK, text: escape_line(text) });
    }

    /// Adds a line that every command prints.
    pub(crate) fn note(&mut self, text: &str) {
        self.print_next(format!("note: {text}"));
    }

    pub(crate) fn explain(&mut self, slowness: &Slowness) {
        if self.topics.insert(Topic::Slowness(slowness.kind)) {
            self.remark(&format!("slow: {slowness}"));
        }
    }

    /// `count` is `None` while there is only one run.
    pub(crate) fn draw(&mut self, count: Option<Count>, streams: &mut Streams<'_>) {
        self.draw_at(self.began.elapsed(), count, streams);
    }

    /// Erases the line on a terminal, before other output.
    pub(crate) fn clear(&mut self, streams: &mut Streams<'_>) {
        if mem::take(&mut self.is_drawn) {
            let _ = write!(streams.err, "{CLEAR_LINE}").and_then(|()| streams.err.flush());
        }
    }

    fn draw_at(&mut self, elapsed: Duration, count: Option<Count>, streams: &mut Streams<'_>) {
        for job in Vec::from_iter(self.jobs.keys().copied()) {
            self.read_notices(job);
        }
        self.print_due(elapsed, streams);

        // The oldest job is the likeliest to be stuck.
        let Some(WatchedJob { label, monitor }) = self.jobs.values().next() else { return };
        let status = monitor.status();
        let not_ready = lines::not_ready(&status);
        let mut parts = vec![lines::clock(elapsed)];
        parts.extend(count.map(|count| count.line(streams.progress)));
        parts.extend(self.shows_stage.then(|| lines::stage(&status)));

        if streams.progress {
            let turn = (elapsed.as_secs() / ROTATION_SECONDS) as usize % not_ready.len().max(1);
            parts.push(not_ready.get(turn).unwrap_or(label).clone());

            // A line that wraps cannot be erased.
            let width = terminal_size::terminal_size_of(stderr()).map(|(width, _)| usize::from(width.0));
            let line = lines::cut(&parts.join(" | "), width.unwrap_or(streams.err_style.width).saturating_sub(1));
            let _ = write!(streams.err, "{CLEAR_LINE}{line}").and_then(|()| streams.err.flush());
            self.is_drawn = true;
        } else if elapsed >= self.next_log_line {
            self.next_log_line = elapsed + HEARTBEAT.min(2 * elapsed);
            let _ = writeln!(streams.err, "{} | {label}", parts.join(" | "));
            for line in not_ready {
                let _ = writeln!(streams.err, "  {line}");
            }
        }
    }

    fn read_notices(&mut self, job: usize) {
        let Some(WatchedJob { label, monitor }) = self.jobs.get(&job) else { return };
        let label = label.clone();
        for notice in monitor.take_notices() {
            match notice {
                Notice::Output { process, line } => {
                    if self.speaker.replace(job) != Some(job) {
                        self.print_next(format!("--- {label}"));
                    }
                    self.print_next(format!("{process} | {line}"));
                }
                Notice::OutputDropped { lines } => self.print_next(format!("[{lines} lines omitted]")),
                Notice::FurtherRun => {
                    self.speaker = Some(job);
                    self.print_next(format!("--- {label}: a further run"));
                }
                Notice::Provisional { table, sentence } => {
                    if self.topics.insert(Topic::Provisional(table)) {
                        self.remark(&format!("provisional, in {label}: {sentence}. Further runs will decide that"));
                    }
                }
                Notice::CrashLoop { process, how, last_line } => {
                    let output = last_line.map_or("It has no output".to_owned(), |it| format!("Its last line: {it}"));
                    let text = format!("crash loop: {process} {how} repeatedly, without a fault. {output}");
                    if self.topics.insert(Topic::CrashLoop(process)) {
                        self.held.push(HeldLine { due: QUICK_CRASH_LOOP, text });
                    }
                }
            }
        }
    }

    fn print_next(&mut self, text: String) {
        self.held.push(HeldLine { due: Duration::ZERO, text });
    }

    fn print_due(&mut self, elapsed: Duration, streams: &mut Streams<'_>) {
        let text: String = self.held.extract_if(.., |line| line.due <= elapsed).map(|line| line.text + "\n").collect();
        if !text.is_empty() {
            self.clear(streams);
            let _ = streams.err.write_all(text.as_bytes());
        }
    }
}
