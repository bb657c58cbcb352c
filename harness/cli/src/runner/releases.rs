//! The two releases that `--against` compares, and their clusters for programs.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::{Arc, Mutex, PoisonError, atomic::AtomicBool},
    thread::{self, Scope},
    time::Duration,
};

use ferret_events::releases::{Behavior, Version};
use ferret_reports::ReleaseComparison;
use ferret_run::programs::{Features, Program, Setup, Store, Transcript};
use ferret_scenario::{Scenario, SimulatedBroker};
use ferret_search::{Releases, Side};
use ferret_virtual_time::{ClusterError, ProgramCluster, Release, Reuse, Sharing};

use crate::{
    error::{CommandError, usage::UsageError},
    runner::{
        broker::{Refusal, absolute_if_present},
        simulate::Simulate,
    },
};

const WARREN: &str = "warren";

pub(crate) struct ComparedReleases {
    pub(crate) older: Release,
    /// The versions of RabbitMQ. Warren has none.
    older_version: Option<String>,
    newer_version: String,
    /// The boots of the programs' clusters. They are kept apart from those of the runs, so that both fit.
    sharing: Sharing,
    cpu: Arc<Mutex<Duration>>,
}

/// The clusters of one job. Each boots when a program needs it.
pub(crate) struct Clusters<'scope, 'env> {
    releases: &'env ComparedReleases,
    scope: &'scope Scope<'scope, 'env>,
    seed: u64,
    stop: &'env AtomicBool,
    started: BTreeMap<(Side, Setup), ProgramCluster<'scope, 'env>>,
}

impl ComparedReleases {
    /// Finds both releases. A relative path in `older` refers to `folder`.
    pub(crate) fn find(older: &str, folder: &Path, simulate: &dyn Simulate) -> Result<Self, Refusal> {
        let version = |release: &Release| {
            let scenario = release.scenario(Setup::OneNode, Store::Default);
            let version = simulate.installed_rabbitmq(&scenario)?;
            simulate.check_rabbitmq(&scenario).map(|()| version)
        };

        let newer_version = version(&Release::Installed)?;
        let (older, older_version) = if older == WARREN {
            (Release::Warren, None)
        } else {
            let named = Release::Named(absolute_if_present(folder, older));
            let older_version = version(&named)?;
            (named, Some(older_version))
        };
        let sharing = Sharing { reuse: Reuse::Everything, ..Sharing::default() };
        Ok(Self { older, older_version, newer_version, sharing, cpu: Arc::default() })
    }

    /// Returns the value of `against` that finds the older release from any folder.
    pub(crate) fn older_name(&self) -> &str {
        if let Release::Named(name) = &self.older { name } else { WARREN }
    }

    pub(crate) fn features(&self) -> Features {
        if self.older == Release::Warren { Features::OfWarren } else { Features::OfRabbitMq }
    }

    /// Returns a scenario of the installed release as one of the older release.
    pub(crate) fn on_older(&self, scenario: &Scenario) -> Scenario {
        // The checkers and the known bugs depend on the version, so both releases are judged alike only with it.
        let broker = SimulatedBroker::RabbitMq { version: self.older_version.clone() };
        let mut older = scenario.with_broker(broker).expect("the scenario is valid for RabbitMQ");
        older.rabbitmq.other_release = Some(self.older_name().to_owned());
        older
    }

    /// Returns a comparison that has only the names of the releases.
    pub(crate) fn blank_comparison(&self) -> ReleaseComparison {
        let newer = &self.newer_version;
        let (older, newer) = match &self.older_version {
            None => ("Warren".to_owned(), format!("RabbitMQ {newer}")),
            Some(older) if older == newer => (format!("the older {older}"), format!("the installed {newer}")),
            Some(older) => (format!("RabbitMQ {older}"), format!("RabbitMQ {newer}")),
        };
        ReleaseComparison { older, newer, ..ReleaseComparison::default() }
    }

    /// Returns the CPU time of the clusters that have ended.
    pub(crate) fn cpu(&self) -> Duration {
        *self.cpu.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Calls `work` with clusters whose timing `seed` decides, and ends them.
    pub(crate) fn with_clusters<T>(
        &self,
        seed: u64,
        stop: &AtomicBool,
        work: impl FnOnce(&mut Clusters<'_, '_>) -> Result<T, ClusterError>,
    ) -> Result<T, ClusterError> {
        thread::scope(|scope| work(&mut Clusters { releases: self, scope, seed, stop, started: BTreeMap::new() }))
    }

    /// Both releases get the same store where they would not both use it by default.
    fn store(&self, setup: Setup) -> Store {
        let Some(older) = self.older_version.as_deref().filter(|_| setup == Setup::OtherStore) else {
            return Store::Default;
        };
        let newest = Version::parse(older).max(Version::parse(&self.newer_version));
        if newest.has(Behavior::KhepriByDefault) && newest.has(Behavior::Mnesia) {
            Store::Mnesia
        } else {
            Store::Khepri
        }
    }
}

impl Releases for Clusters<'_, '_> {
    type Error = ClusterError;

    fn run(&mut self, side: Side, program: &Program) -> Result<Transcript, ClusterError> {
        let Self { releases, scope, seed, stop, started } = self;
        let cluster = started.entry((side, program.setup)).or_insert_with(|| {
            let release = if side == Side::Older { &releases.older } else { &Release::Installed };
            let store = releases.store(program.setup);
            let scenario = release.scenario(program.setup, store);
            ProgramCluster::new(scope, (scenario, store), *seed, &releases.sharing, &releases.cpu, stop)
        });
        cluster.run(program)
    }
}

impl From<ClusterError> for CommandError {
    fn from(error: ClusterError) -> Self {
        match error {
            ClusterError::Interrupted => Self::Interrupted,
            ClusterError::Failed(reason) => UsageError::Against(reason).into(),
        }
    }
}
