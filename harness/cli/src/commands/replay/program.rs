//! Replays the program of a difference between two releases.

use std::path::Path;

use ferret_reports::{DifferenceStanding, Verdict};
use ferret_run::programs::Program;
use ferret_scenario::text::visible::escape_line;
use ferret_search::{Releases, Side, annotated_steps, replay};

use crate::{
    error::CommandResult,
    exit_status::Exit,
    runner::{interrupt::Interrupt, releases::ComparedReleases, simulate::Simulate},
    terminal::{differences::differences, streams::Streams},
};

/// A replay repeats the program with many timings, so one seed is enough.
const SEED: u64 = 1;

pub(super) fn replay_program(
    path: &Path,
    against: &str,
    program: &Program,
    simulate: &dyn Simulate,
    interrupt: &Interrupt,
    streams: &mut Streams<'_>,
) -> CommandResult {
    let releases = ComparedReleases::find(against, path.parent().unwrap_or(Path::new(".")), simulate)?;
    let mut comparison = releases.blank_comparison();
    writeln!(streams.err, "running the program on {} and on {}", comparison.older, comparison.newer)?;

    let (findings, run) = releases.with_clusters(SEED, interrupt.flag(), |clusters| {
        Ok((replay(program, clusters)?, clusters.run(Side::Newer, program)?))
    })?;
    comparison.differences = findings.into_iter().map(|finding| finding.difference).collect();
    if comparison.differences.is_empty() {
        // Two releases also agree if both refuse a step, so the outcomes are shown.
        for line in annotated_steps(program, &run) {
            writeln!(streams.out, "    {}", escape_line(&line))?;
        }
        writeln!(streams.out, "no difference between {} and {}", comparison.older, comparison.newer)?;
        return Ok(Exit::Pass);
    }

    write!(streams.out, "{}", differences(&comparison, streams.out_style))?;
    let is_certain = comparison.differences.iter().any(|difference| difference.standing == DifferenceStanding::New);
    Ok(if is_certain { Verdict::Violated } else { Verdict::Vacuous }.into())
}
