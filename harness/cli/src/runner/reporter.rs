//! Prints results and progress while a sweep is running.

use std::{
    cell::RefCell,
    collections::BTreeSet,
    fmt::Write as _,
    io::{self, Write},
    time::{Duration, Instant},
};

use ferret_record::{DataLine, RunResult};
use ferret_reports::{Verdict, account_summary, lock_overlaps, summarize_stacks};
use ferret_scenario::Sometimes;

use crate::{
    files::artifacts::read_observations,
    runner::{
        pool::{Finished, Job, Pool, Running},
        ticker::{Ticker, now},
    },
    terminal::{
        application::{application_summary, fates_line, stack_lines},
        assertions::is_builtin,
        data_lines::data_block,
        escape::{CLEAR_LINE, Shown},
        failure::{failure, first_failure},
        metrics::format_metrics,
        outcome,
        run_object::run_object,
        streams::Streams,
        style::{Style, wrapped},
    },
};

/// In a sweep with more runs than this, passing runs are not printed individually.
const LINES_MAX: usize = 50;
/// The interval between progress lines when standard error is not a terminal. Some CI systems kill a job that prints
/// nothing.
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(60);

/// Runs the jobs, and prints one line per run followed by each scenario's metrics and invariants. Progress goes to
/// standard error.
pub(crate) fn run_with_text_output<'a>(
    pool: &Pool<'_>,
    jobs: &'a [Job<'a>],
    streams: &mut Streams<'_>,
) -> io::Result<Finished<'a>> {
    let out_style = streams.out_style;
    let width = streams.err_style.width;
    let name_width = jobs.iter().map(|job| job.scenario.name.len()).max().unwrap_or(0);
    let quiet = jobs.len() > LINES_MAX;
    // If the runs of several scenarios are interleaved, each summary must name its scenario.
    let mixed = jobs.windows(2).any(|pair| pair[0].group != pair[1].group && !pair[0].last);
    let block = |finished: &Finished<'_>, group: usize| {
        scenario_block(finished, group, mixed || quiet, pool.verbose, out_style)
    };
    // A `RefCell`, because both closures below write to the display.
    let screen = RefCell::new(ProgressDisplay {
        shown: false,
        heartbeat: Ticker::every(HEARTBEAT),
        tally: Tally::new((!pool.is_open).then_some(jobs.len())),
        width,
    });
    let finished = pool.run(
        jobs,
        streams,
        |finished, Streams { out, err, .. }| {
            let mut screen = screen.borrow_mut();
            screen.clear(*err)?;
            let index = finished.records.len() - 1;
            let record = &finished.records[index];
            let job = finished.jobs[index];
            screen.tally.add(record);

            if !quiet || record.verdict() != Verdict::Pass {
                writeln!(out, "{}", outcome::run_line(record, name_width, out_style))?;
                write!(out, "{}", run_details(job, record, jobs.len() == 1, pool.verbose, out_style))?;
                if job.uses_swarm() && record.verdict() != Verdict::Pass {
                    writeln!(out, "  drawn:  {}", job.generated_scenario_path().shown())?;
                }
            }
            if job.last {
                write!(out, "{}", block(finished, job.group))?;
            }
            out.flush()
        },
        |done, running, streams| {
            let mut screen = screen.borrow_mut();
            if streams.progress {
                screen.show(done, jobs, running, streams.err);
            } else {
                screen.print_heartbeat(done, streams.err);
            }
        },
    )?;
    screen.borrow_mut().clear(streams.err)?;

    // Also summarise scenarios that were only partly run when the sweep stopped.
    let begun: BTreeSet<usize> = finished.jobs.iter().map(|job| job.group).collect();
    let whole: BTreeSet<usize> = finished.jobs.iter().filter(|job| job.last).map(|job| job.group).collect();
    for group in begun.difference(&whole) {
        write!(streams.out, "{}", block(&finished, *group))?;
    }
    write!(streams.out, "{}", first_failure(&finished.records, out_style))?;
    write!(streams.out, "{}", data_block(&DataLine::of_runs(&finished.records)))?;
    Ok(finished)
}

/// Formats a run's failure. An application has also stored its stacks and the fates of its messages in its folder.
fn run_details(job: &Job<'_>, record: &RunResult, is_only_run: bool, verbose: bool, style: Style) -> String {
    let observations = job.scenario.has_processes().then(|| read_observations(&job.folder)).flatten();
    let Some(observations) = observations else { return failure(record, "", verbose, style) };

    let fates = if is_only_run {
        application_summary(record, &observations, verbose, style)
    } else {
        fates_line(&observations.ledger, style)
    };
    let stacks = stack_lines(&summarize_stacks(record, &observations.application.stacks), "  ", verbose);
    fates + &failure(record, &stacks, verbose, style)
}

/// Formats a scenario's metrics and invariants over all its finished seeds.
fn scenario_block(
    Finished { jobs, records }: &Finished<'_>,
    group: usize,
    named: bool,
    verbose: bool,
    style: Style,
) -> String {
    let all = jobs.iter().zip(records);
    let records: Vec<&RunResult> = all.filter(|(job, _)| job.group == group).map(|(_, record)| record).collect();
    let mut text = String::new();
    if named && let Some(first) = records.first() {
        let passed = records.iter().filter(|record| record.verdict() == Verdict::Pass).count();
        let overlapping = records.iter().filter(|record| lock_overlaps(record).is_some()).count();
        let overlaps = match overlapping {
            0 => String::new(),
            _ => format!("; in {overlapping}, clients believed to hold a lock at the same time"),
        };
        let _ = writeln!(text, "{}: {} of {} seeds pass{overlaps}", first.scenario.name, passed, records.len());
    }

    let is_application = jobs.iter().any(|job| job.group == group && job.scenario.has_processes());
    if is_application && !verbose && records.iter().all(|record| record.verdict() == Verdict::Violated) {
        return text + &outcome::other_findings(&records, style);
    }

    // An application's fates have been listed with each run.
    if let Some(account) = account_summary(&records).filter(|_| !is_application) {
        let _ = writeln!(text, "{}", wrapped("  ", &account, style.width));
    }
    text + &format_metrics(&records, style) + &outcome::invariants(&records, verbose, style)
}

struct ProgressDisplay {
    shown: bool,
    heartbeat: Ticker,
    tally: Tally,
    width: usize,
}

impl ProgressDisplay {
    fn clear(&mut self, err: &mut dyn Write) -> io::Result<()> {
        if std::mem::take(&mut self.shown) {
            write!(err, "{CLEAR_LINE}")?;
            err.flush()?;
        }
        Ok(())
    }

    fn show(&mut self, done: usize, jobs: &[Job<'_>], running: &[Running], err: &mut dyn Write) {
        let mut line = self.tally.line(done, elapsed_since(self.tally.began));
        for one in running {
            let job = &jobs[one.job];
            let virtual_time = one.progress.virtual_time().as_secs_f64();
            let phase = one.progress.phase().name();
            let _ = write!(line, " | {} seed {}: {phase}, {virtual_time:.1} s", job.scenario.name, job.seed);
        }
        let line: String = line.chars().take(self.width.saturating_sub(1)).collect();
        // A failure to write the progress line must not stop the runs.
        let _ = write!(err, "{CLEAR_LINE}{line}");
        let _ = err.flush();
        self.shown = true;
    }

    fn print_heartbeat(&mut self, done: usize, err: &mut dyn Write) {
        if self.heartbeat.poll_tick() {
            let _ = writeln!(err, "{}", self.tally.line(done, elapsed_since(self.tally.began)));
        }
    }
}

/// The running totals shown in the progress line.
struct Tally {
    /// The total number of runs, or `None` for an open seed range.
    planned: Option<usize>,
    began: Instant,
    failed: usize,
    virtual_seconds: f64,
    /// The `sometimes` conditions that have occurred in at least one run.
    reached: BTreeSet<String>,
    /// The `sometimes` conditions that at least one scenario requires.
    required: BTreeSet<String>,
}

impl Tally {
    fn new(planned: Option<usize>) -> Self {
        let began = now();
        Self { planned, began, failed: 0, virtual_seconds: 0.0, reached: BTreeSet::new(), required: BTreeSet::new() }
    }

    fn add(&mut self, record: &RunResult) {
        self.failed += usize::from(record.verdict() != Verdict::Pass);
        self.virtual_seconds += record.virtual_seconds;
        for result in record.sometimes.iter().filter(|result| is_builtin(&result.name)) {
            if result.count > 0 && !self.reached.contains(&result.name) {
                self.reached.insert(result.name.clone());
            }
            if result.required && !self.required.contains(&result.name) {
                self.required.insert(result.name.clone());
            }
        }
    }

    /// Formats the progress line: `37/600 | about 5 min left | 1.9 runs/s | 41.2x | sometimes 7/9 | 1 failed`.
    fn line(&self, done: usize, wall: Duration) -> String {
        let of = self.planned.map_or(" runs".to_owned(), |planned| format!("/{planned}"));
        let seconds = wall.as_secs_f64().max(0.001);
        let rate = done as f64 / seconds;
        let ratio = self.virtual_seconds / seconds;
        let missing: Vec<&str> = self.required.difference(&self.reached).map(String::as_str).collect();
        let missing = if missing.is_empty() { String::new() } else { format!(", missing {}", missing.join(", ")) };
        let reached = self.reached.len();
        let all = Sometimes::ALL.len();
        let failed = self.failed;
        let left = self.time_left(done, wall).map(|left| format!(" | about {left} left")).unwrap_or_default();
        format!(
            "{done}{of}{left} | {rate:.1} runs/s | {ratio:.1}x | sometimes {reached}/{all}{missing} | {failed} failed"
        )
    }

    /// Assumes that the remaining runs take as long as the finished ones.
    fn time_left(&self, done: usize, wall: Duration) -> Option<String> {
        let remaining = self.planned?.saturating_sub(done) as u64;
        let seconds = (wall.as_secs() * remaining).checked_div(done as u64).filter(|seconds| *seconds > 0)?;
        Some(if seconds < 90 { format!("{seconds} s") } else { format!("{} min", seconds.div_ceil(60)) })
    }
}

fn elapsed_since(since: Instant) -> Duration {
    now().saturating_duration_since(since)
}

/// Runs the jobs and prints one JSON object per run.
pub(crate) fn run_with_json_output<'a>(
    pool: &Pool<'_>,
    jobs: &'a [Job<'a>],
    streams: &mut Streams<'_>,
) -> io::Result<Finished<'a>> {
    pool.run(
        jobs,
        streams,
        |Finished { jobs, records }, Streams { out, .. }| {
            let index = records.len() - 1;
            let report = jobs[index].folder.join(crate::files::artifacts::page_name(&jobs[index].folder));
            writeln!(out, "{}", run_object(&records[index], &report.to_string_lossy()))?;
            out.flush()
        },
        |_, _, _| (),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_line_shows_rate_ratio_coverage_and_failures() {
        let mut tally = Tally::new(Some(8));
        let all = Sometimes::ALL.len();
        let line = tally.line(0, Duration::from_secs(1));
        assert_eq!(line, format!("0/8 | 0.0 runs/s | 0.0x | sometimes 0/{all} | 0 failed"));
        tally.failed = 1;
        tally.virtual_seconds = 100.0;
        tally.reached = ["redelivered".to_owned()].into();
        tally.required = ["nacked".to_owned(), "redelivered".to_owned()].into();
        assert_eq!(
            tally.line(5, Duration::from_secs(2)),
            format!("5/8 | about 1 s left | 2.5 runs/s | 50.0x | sometimes 1/{all}, missing nacked | 1 failed")
        );
        let line = Tally::new(None).line(5, Duration::from_secs(2));
        assert!(line.starts_with("5 runs | 2.5 runs/s"), "seeds without an end are not counted down: {line}");
    }
}
