//! Runs the programs of a gate on both releases, and investigates those that differ.

use std::{collections::BTreeMap, path::Path};

use ferret_record::counted;
use ferret_reports::{DifferenceStanding, ReleaseComparison, Slice};
use ferret_run::programs::programs_of_seed;
use ferret_search::{FirstRuns, Investigation, Suspect, accepts, compare_once, investigate};
use ferret_virtual_time::ClusterError;

use super::{Against, Resources};
use crate::{
    error::CommandError,
    files::{
        artifacts::Artifacts,
        programs::{FirstPass, write_difference},
    },
    runner::{
        releases::Clusters,
        workers::{Event, Workers},
    },
    terminal::streams::Streams,
};

/// As many would take months. The limit keeps their list small.
pub(super) const SEEDS_MAX: usize = 100_000;
/// With `--fail-fast`, the suspects are investigated after this many seeds.
const SEEDS_PER_ROUND: usize = 4;

pub(in crate::commands::gate) struct Programs<'a> {
    against: &'a Against,
    resources: Resources<'a>,
    first_pass: FirstPass,
    /// The number of seeds whose suspects are decided.
    decided_seeds: usize,
    found: Investigation,
}

impl<'a> Programs<'a> {
    pub(crate) fn new(against: &'a Against, resources: Resources<'a>) -> Self {
        let ReleaseComparison { older, newer, .. } = against.releases.blank_comparison();
        let first_pass = FirstPass { releases: format!("{newer} with {older}"), ..FirstPass::default() };
        Self { against, resources, first_pass, decided_seeds: 0, found: Investigation::default() }
    }

    /// Runs the programs of a part of the gate, without deciding them.
    pub(crate) fn run_part(&mut self, slice: Slice, streams: &mut Streams<'_>) -> Result<(), CommandError> {
        let seeds = self.against.seeds.iter().enumerate().filter(|(place, _)| slice.holds(*place));
        self.run_seeds(&Vec::from_iter(seeds.map(|(_, seed)| *seed)), streams)
    }

    /// Decides the programs that the parts of the gate have run.
    pub(crate) fn decide_stored(&mut self, folder: &Path, streams: &mut Streams<'_>) -> Result<(), CommandError> {
        if let Some(mut stored) = FirstPass::read(folder)? {
            stored.require(&self.first_pass.releases, folder)?;
            stored.seeds.retain(|seed, _| self.against.seeds.binary_search(seed).is_ok());
            self.first_pass = stored;
        }
        self.decide(&Vec::from_iter(self.first_pass.seeds.keys().copied()), streams)
    }

    /// Runs and decides all programs.
    pub(crate) fn run(&mut self, fails_fast: bool, streams: &mut Streams<'_>) -> Result<(), CommandError> {
        let per_round = if fails_fast { SEEDS_PER_ROUND.max(self.resources.workers) } else { SEEDS_MAX };
        for seeds in self.against.seeds.chunks(per_round) {
            self.run_seeds(seeds, streams)?;
            self.decide(seeds, streams)?;
            if fails_fast && self.has_new_difference() {
                break;
            }
        }
        Ok(())
    }

    pub(crate) fn has_new_difference(&self) -> bool {
        self.found.findings.iter().any(|finding| finding.difference.standing == DifferenceStanding::New)
    }

    /// Returns whether a part of the gate has run all its programs.
    pub(crate) fn has_all_of(&self, slice: Slice) -> bool {
        (0..self.against.seeds.len()).filter(|place| slice.holds(*place)).count() == self.first_pass.seeds.len()
    }

    pub(super) fn missing_seeds(&self) -> usize {
        self.against.seeds.len() - self.decided_seeds
    }

    /// Writes the files of the programs, and returns their results.
    pub(crate) fn finish(&mut self, artifacts: &Artifacts) -> ReleaseComparison {
        artifacts.record_write(self.first_pass.write(artifacts.output()));

        let releases = &self.against.releases;
        let mut comparison = releases.blank_comparison();
        comparison.programs = self.first_pass.seeds.values().map(|seed| seed.programs).sum();
        comparison.deliveries = self.first_pass.seeds.values().map(|seed| seed.deliveries).sum();
        comparison.varying = self.found.varying;
        comparison.unrepeated = self.found.unrepeated;

        self.found.findings.sort_by_cached_key(|finding| {
            let difference = &finding.difference;
            (difference.standing == DifferenceStanding::Accepted, difference.rank, difference.name.clone())
        });
        for (number, finding) in (1..).zip(&mut self.found.findings) {
            let written = write_difference(finding, number, &comparison, releases.older_name(), artifacts.output());
            artifacts.record_write(written);
            comparison.differences.push(finding.difference.clone());
        }
        comparison
    }

    fn run_seeds(&mut self, seeds: &[u64], streams: &mut Streams<'_>) -> Result<(), CommandError> {
        if self.first_pass.seeds.is_empty() && !seeds.is_empty() {
            writeln!(streams.err, "comparing {} on generated programs", self.first_pass.releases)?;
        }

        let features = self.against.releases.features();
        let run = |seed: &u64, clusters: &mut Clusters<'_, '_>| {
            Ok((*seed, compare_once(&programs_of_seed(*seed, features), clusters)?))
        };
        let results = self.in_parallel(seeds, "seeds of programs", streams, |seed| *seed, run)?;
        self.first_pass.seeds.extend(results);
        Ok(())
    }

    fn decide(&mut self, seeds: &[u64], streams: &mut Streams<'_>) -> Result<(), CommandError> {
        let results: Vec<&FirstRuns> = seeds.iter().filter_map(|seed| self.first_pass.seeds.get(seed)).collect();
        let mut by_effect: BTreeMap<&str, Vec<&Suspect>> = BTreeMap::new();
        for suspect in results.iter().flat_map(|result| &result.suspects) {
            by_effect.entry(&suspect.effect).or_default().push(suspect);
        }

        // The longest jobs start first, so that all workers end together.
        let mut jobs = Vec::from_iter(by_effect.into_values());
        jobs.sort_by_key(|suspects| usize::MAX - suspects.len());
        if !jobs.is_empty() {
            let kinds = counted(jobs.len() as u64, "kind");
            writeln!(streams.err, "repeating and shrinking the programs that have differed, of {kinds}")?;
        }
        // No seed of the first pass has this timing.
        let timing = |_: &_| !seeds[0];
        let investigations = self.in_parallel(&jobs, "kinds", streams, timing, |suspects, clusters| {
            investigate(suspects.clone(), clusters)
        })?;

        if investigations.len() == jobs.len() {
            self.decided_seeds += results.len();
        }
        investigations.into_iter().for_each(|investigation| self.add(investigation));
        Ok(())
    }

    fn add(&mut self, Investigation { findings, varying, unrepeated }: Investigation) {
        self.found.varying += varying;
        self.found.unrepeated += unrepeated;
        for mut finding in findings {
            let difference = &mut finding.difference;
            if self.against.accepted.iter().any(|accepted| accepts(accepted, &difference.name)) {
                difference.standing = DifferenceStanding::Accepted;
            }
            match self.found.findings.iter_mut().find(|known| known.difference.name == difference.name) {
                Some(known) if known.difference.standing == DifferenceStanding::Undecided => *known = finding,
                Some(known) => known.difference.programs += difference.programs,
                None => self.found.findings.push(finding),
            }
        }
    }

    /// Gives each job separate clusters. Returns the results of the jobs that have finished, in their order.
    fn in_parallel<J: Sync, R: Send>(
        &self,
        jobs: &[J],
        what: &str,
        streams: &mut Streams<'_>,
        seed_of: impl Fn(&J) -> u64 + Sync,
        work: impl Fn(&J, &mut Clusters<'_, '_>) -> Result<R, ClusterError> + Sync,
    ) -> Result<Vec<R>, CommandError> {
        /// A log gets about this many lines of progress.
        const LINES: usize = 4;

        let Self { against, resources, .. } = self;
        let run =
            |job: &J| against.releases.with_clusters(seed_of(job), resources.interrupt.flag(), |it| work(job, it));
        let mut results = BTreeMap::new();
        let mut failure = None;
        Workers::new(resources.workers, jobs.len()).run(run, |queue| {
            while let Some(event) =
                queue.next(|index| (resources.may_start() && failure.is_none()).then(|| &jobs[index]))
            {
                match event {
                    Event::Finished { index, result: Ok(result) } => {
                        results.insert(index, result);
                        if jobs.len() > 2 * LINES && results.len().is_multiple_of(jobs.len() / LINES) {
                            // A closed stream is reported when the verdict is printed.
                            let _ = writeln!(streams.err, "{} of {} {what}", results.len(), jobs.len());
                        }
                    }
                    Event::Finished { result: Err(error @ ClusterError::Failed(_)), .. } => failure = Some(error),
                    Event::Finished { result: Err(ClusterError::Interrupted), .. } | Event::Tick => {}
                }
            }
        });
        failure.map_or_else(|| Ok(results.into_values().collect()), |error| Err(error.into()))
    }
}
