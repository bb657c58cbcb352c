//! The released interface: old names of renamed items, and wrappers around the internal functions.

use ferret_history::History;
use ferret_reports::RunRecord;
use ferret_scenario::Scenario;

use crate::{
    filter::Filter,
    gate::Baseline,
    internal,
    shrink::{Goal, ShrinkHints, Size},
};

pub(crate) mod filter {
    #[deprecated = "renamed"]
    pub use crate::filter::FilterError as Mistake;
}

pub(crate) mod gate_baseline {
    #[doc(hidden)]
    #[deprecated = "renamed"]
    pub use self::parse_percent as share;

    /// Parses a percentage as a fraction: `5%` becomes 0.05.
    ///
    /// # Errors
    /// Returns a message that shows the expected format.
    pub fn parse_percent(text: &str) -> Result<f64, String> {
        crate::internal::parse_percent(text).map_err(|error| error.to_string())
    }
}

pub(crate) mod plan {
    use crate::{internal, plan::SeedRange};

    /// Parses a single seed.
    ///
    /// # Errors
    /// Fails if `text` is not a number. If it is a range, the error suggests `--seeds`.
    pub fn parse_seed(text: &str) -> Result<u64, String> {
        internal::parse_seed(text).map_err(|error| error.to_string())
    }

    /// Parses a seed range such as `1..100` or `7..`.
    ///
    /// # Errors
    /// Fails if the range is malformed or reversed. The error shows the correct form.
    pub fn seed_range(text: &str) -> Result<SeedRange, String> {
        internal::seed_range(text).map_err(|error| error.to_string())
    }
}

pub(crate) mod explore {
    use ferret_reports::{FailureCause, RunRecord};
    use ferret_scenario::application::{Application, ProtocolEvent};

    use crate::{explore::Point, internal};

    /// Chooses the failure points of an exploration.
    pub struct Planner<'a> {
        pub application: &'a Application,
        pub can_kill_nodes: bool,
        /// The time and the process of each fsync in the run whose events are planned from.
        pub fsyncs: &'a [(u64, String)],
    }

    impl Planner<'_> {
        /// Returns the points for the `events` of a run without faults. The likeliest failures come first.
        pub fn first_faults(&self, events: &[ProtocolEvent]) -> Vec<Point> {
            self.with_internal(|planner| planner.first_faults(events))
        }

        /// Returns the points that add a fault to `first`. `events` are from its run, whose fault began at `began_ns`.
        pub fn second_faults(&self, first: &Point, events: &[ProtocolEvent], began_ns: u64) -> Vec<Point> {
            self.with_internal(|planner| planner.second_faults(first, events, began_ns))
        }

        /// Returns a sentence for each kind of point that the plan leaves out.
        pub fn untested(&self, events: &[ProtocolEvent]) -> Vec<String> {
            self.with_internal(|planner| planner.untested(events))
        }

        fn with_internal<T>(&self, call: impl FnOnce(internal::Planner<'_>) -> T) -> T {
            call(internal::Planner {
                application: &self.application.to_model(),
                can_kill_nodes: self.can_kill_nodes,
                fsyncs: self.fsyncs,
                flow: None,
            })
        }
    }

    /// Groups failed runs by their probable cause. The caller fills in [`FailureCause::reproduce`] and
    /// [`FailureCause::remedy`].
    pub fn causes<'a>(
        runs: impl Iterator<Item = (&'a Point, &'a RunRecord)>,
        application: &Application,
    ) -> Vec<FailureCause> {
        let diagnosis = &internal::Diagnosis::default();
        let runs: Vec<_> = runs.map(|(point, run)| internal::Explored { point, run, diagnosis }).collect();
        internal::causes(runs.into_iter(), &application.to_model())
    }
}

pub(crate) mod gate_comparison {
    #[deprecated = "renamed"]
    pub use crate::gate::comparison::UndecidedScenario as Open;
}

/// Evaluates a policy against the results of its runs.
pub mod judge {
    use ferret_reports::{GateRecord, RunRecord};

    pub use crate::gate::checks::{Evidence, PlantedBugResult, edited_since, is_expected_catch};
    #[doc(hidden)]
    #[deprecated = "renamed"]
    pub use crate::gate::checks::{PlantedBugResult as Chased, is_expected_catch as tells};
    use crate::{
        gate::{Policy, edits::Edits, unit::Unit},
        internal,
    };

    /// Evaluates every check of `policy`, and returns the results with the overall verdict.
    pub fn judge(policy: &Policy, evidence: Evidence<'_>) -> GateRecord {
        let records = evidence.records;
        internal::judge(policy, evidence, &[], records, None)
    }

    /// Evaluates a policy with live runs and explorations. `evidence` has only the simulated sweep. `records` has its
    /// runs and those of `units`.
    pub fn judge_with_units(
        policy: &Policy,
        evidence: Evidence<'_>,
        (units, records): (&[Unit], &[RunRecord]),
        edits: Option<&Edits>,
    ) -> GateRecord {
        internal::judge(policy, evidence, units, records, edits)
    }
}

pub(crate) mod gate_policy {
    #[deprecated = "renamed"]
    pub use crate::gate::policy::WithLine as Lined;
}

pub(crate) mod hunt {
    use super::Scenario;
    #[doc(hidden)]
    #[deprecated = "renamed"]
    pub use crate::hunt::{ControlSummary as Toll, Detection as Catch, HuntResult as Hunted};

    /// Returns the scenario to run with `seed`, which counts from 1. Scenarios are used round-robin. Scenarios that
    /// generate random combinations differ with every seed, so they get all even seeds.
    pub fn scenario_of(scenarios: &[Scenario], seed: u64) -> &Scenario {
        let converted: Vec<_> = scenarios.iter().map(Scenario::to_model).collect();
        let chosen = crate::internal::scenario_of(&converted, seed);
        let index = converted.iter().position(|scenario| std::ptr::eq(scenario, chosen));
        &scenarios[index.expect("the chosen scenario is one of the list")]
    }
}

pub(crate) mod parts {
    #[deprecated = "renamed"]
    pub use crate::parts::MergeError as Refusal;
}

pub(crate) mod shrink {
    use ferret_reports::RunRecord;
    use ferret_scenario::Scenario;

    #[doc(hidden)]
    #[deprecated = "renamed"]
    pub use crate::shrink::{Reproduction as Found, ShrinkHints as Sights};
    use crate::{
        internal,
        shrink::{Goal, ShrinkHints, Size},
    };

    /// A scenario that reproduces the goal, with the results of its run.
    #[derive(Clone, Debug)]
    pub struct Reproduction {
        /// The scenario. Its `run.seeds` contains only the failing seed.
        pub scenario: Scenario,
        pub record: RunRecord,
        pub sights: ShrinkHints,
    }

    impl Reproduction {
        pub fn size(&self) -> Size {
            Size::of(&self.scenario, &self.record)
        }

        fn from_internal(found: internal::Reproduction) -> Self {
            Self { scenario: found.scenario.into(), record: found.record, sights: found.sights }
        }

        fn into_internal(self) -> internal::Reproduction {
            internal::Reproduction { scenario: self.scenario.to_model(), record: self.record, sights: self.sights }
        }
    }

    /// Runs the candidate scenarios that the shrinker proposes.
    pub trait Trials {
        /// Returns the first of `proposals` whose run reproduces the goal and is smaller than `than`. Returns `None` if
        /// there is none or the time limit is reached.
        fn first(&mut self, proposals: Vec<Scenario>, than: &Size) -> Option<Reproduction>;

        /// Returns whether shrinking should stop and keep the best result so far.
        fn over(&self) -> bool;

        /// Reports a new best result, for progress output.
        fn better(&mut self, best: &Reproduction);
    }

    /// Shrinks `start` until no pass makes progress or the time limit is reached.
    pub fn shrink(goal: Goal, start: Reproduction, trials: &mut impl Trials) -> Reproduction {
        Reproduction::from_internal(internal::shrink(goal, start.into_internal(), &mut Adapter(trials)))
    }

    /// Lets the shrinker use an implementation of the released trait.
    struct Adapter<'a, T>(&'a mut T);

    impl<T: Trials> internal::Trials for Adapter<'_, T> {
        fn first(&mut self, proposals: Vec<ferret_model::Scenario>, than: &Size) -> Option<internal::Reproduction> {
            let proposals = proposals.into_iter().map(Scenario::from).collect();
            self.0.first(proposals, than).map(Reproduction::into_internal)
        }

        fn over(&self) -> bool {
            self.0.over()
        }

        fn better(&mut self, best: &internal::Reproduction) {
            self.0.better(&Reproduction::from_internal(best.clone()));
        }
    }
}

impl Filter {
    /// Returns whether the filter selects `scenario`.
    pub fn picks(&self, scenario: &Scenario) -> bool {
        self.matches(&scenario.to_model())
    }
}

impl ShrinkHints {
    pub fn of(goal: Goal, record: &RunRecord, history: &History) -> Self {
        Self::from_history(goal, record, &history.to_model())
    }
}

impl Size {
    pub fn of(scenario: &Scenario, record: &RunRecord) -> Self {
        Self::measure(&scenario.to_model(), record)
    }
}

impl Baseline {
    /// Parses and validates a baseline.
    ///
    /// # Errors
    /// Fails on invalid JSON, an unknown version, a duplicate run or an unknown metric.
    pub fn parse(text: &str) -> Result<Self, String> {
        internal::parse_baseline(text).map_err(|error| error.to_string())
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `is_baseline`"]
    pub fn is_one(text: &str) -> bool {
        Self::is_baseline(text)
    }
}
