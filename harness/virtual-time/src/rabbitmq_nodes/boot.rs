//! Boots a cluster, and sends it the requests of an administrator.
//!
//! The boot does not depend on the run's seed, clients, timeline or tick. So the runs of a command repeat the calls of
//! the first one, and continue from its snapshots. [`boot_cache`](super::boot_cache) keeps those for later commands.
//!
//! Scenarios share a boot if they have the same number of nodes, settings, plugins, `consumer-timeout`, `run.net` and
//! `run.disk`. Where snapshots are not possible, each run boots its cluster.
//!
//! Imported queues count as synced. RabbitMQ loses the replica of a new quorum queue if its node loses power before the
//! kernel has written `names.dets` (the known bug `rabbitmq-17710`).

use std::{
    cell::RefCell,
    pin::pin,
    sync::{PoisonError, atomic::AtomicBool},
    task::{Context, Poll, Waker},
    time::Duration,
};

use ferret_app::TestDefinitions;
use ferret_engine::{Backend, Faults, Halt, PhaseResult};
use ferret_events::{Nanos, nanos, releases::Behavior};
use ferret_rabbitmq::policies;
use ferret_run::{ExternalBroker, SimBackend};
use ferret_scenario::Scenario;
use ferret_sim::without_watchdog;
use ferret_supervisor::Reuse;
use serde_json::Value;
use warren_platform::NodeId;

use super::{
    agent::{AgentError, Request},
    boot_cache::CachedBoot,
    cluster::Cluster,
    import,
};
use crate::rabbitmq_nodes::error::{Error, simulation_error};

/// The seed of the world until the cluster has booted.
pub const BOOT_SEED: u64 = u64::MAX;
const BOOT_TIMEOUT: Duration = Duration::from_secs(120);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The time in which the nodes finish their work after the last boot, and after an import.
pub(super) const SETTLE_TIME: Duration = Duration::from_secs(1);
/// The boot acts only at multiples of this, so it is the same with every tick that divides it.
const BOOT_INTERVAL: Duration = Duration::from_millis(50);

impl Cluster {
    /// Boots the nodes, and waits until they form one cluster.
    pub async fn boot(
        &self,
        backend: &mut SimBackend<'_>,
        scenario: &Scenario,
        stop: &AtomicBool,
    ) -> PhaseResult<Error> {
        self.clock.get_or_init(|| Box::new(backend.clock()));
        let run = &scenario.run;
        let server = &self.installation.initial().server;
        let key = format!("{:?}", (server, &self.initial_files, scenario.cluster.nodes, run.net, run.disk));
        // Parallel runs wait for the first boot, so that they can continue from it.
        let gate = self.shared.gate(key.clone());
        let lock = || without_watchdog(|| gate.lock().unwrap_or_else(PoisonError::into_inner));
        let mut first_boot = (self.reuse != Reuse::Nothing).then(lock).filter(|has_booted| !**has_booted);

        let snapshots = &self.shared.snapshots;
        let uses_cache = first_boot.is_some() && snapshots.is_enabled();
        let cached = if uses_cache { CachedBoot::of(self.installation.initial(), &key) } else { None };
        let was_cached = cached.as_ref().is_some_and(|cached| without_watchdog(|| cached.load(snapshots)));

        for node in scenario.cluster.node_ids() {
            self.last_started.set(node);
            self.wait_for_boot(backend, node, stop).await?;
            self.align(backend, stop).await?;
            if self.modules.get().is_none() {
                let modules = self.complete(backend, node, &Request::ListModules, stop).await?;
                self.modules.get_or_init(|| modules.unwrap_or_default());
                self.align(backend, stop).await?;
            }
        }
        backend.wait(stop, SETTLE_TIME, Faults::Off, |_| false).await.map_err(simulation_error)?;
        let running = self.complete(backend, NodeId(1), &Request::CountRunningNodes, stop).await?;
        if running.ok().and_then(|count| count.parse().ok()) != Some(scenario.cluster.nodes) {
            let node = NodeId(scenario.cluster.nodes);
            return Err(Error::NoCluster { log: self.log_excerpt(node) }.into());
        }
        if !scenario.rabbitmq.disabled_flags.is_empty() {
            self.check_disabled_flags(backend, stop).await?;
        }
        self.align(backend, stop).await?;
        self.for_each_session(|NodeId(node), session| {
            // RabbitMQ does not sync some files of its first boot. A power loss is meant to hit an established cluster.
            session.write_back();
            session.branch(BOOT_SEED - node);
        });
        if let Some(cached) = cached {
            without_watchdog(|| self.update_cache(&cached, was_cached));
        }
        first_boot.iter_mut().for_each(|has_booted| **has_booted = true);
        Ok(())
    }

    /// Stores a new boot. Removes a stored one that could not be restored, so that the next command stores its own.
    fn update_cache(&self, cached: &CachedBoot, was_cached: bool) {
        let bookmarks = RefCell::new(Vec::new());
        self.for_each_session(|_, session| bookmarks.borrow_mut().push(session.bookmark()));

        match bookmarks.into_inner().into_iter().collect::<Option<Vec<_>>>() {
            None => cached.remove(),
            Some(_) if was_cached || self.reuse != Reuse::Everything => {}
            // The disk may be full or read-only. The next command then boots again.
            Some(bookmarks) => drop(cached.store(&self.shared.snapshots, &bookmarks)),
        }
    }

    /// RabbitMQ enables a feature flag anyway if it is required, or if another one needs it.
    async fn check_disabled_flags(&self, backend: &mut SimBackend<'_>, stop: &AtomicBool) -> PhaseResult<Error> {
        #[derive(serde::Deserialize)]
        struct Answer {
            /// Each with the enabled flags that need it.
            enabled: Vec<(String, Vec<String>)>,
            optional: Vec<String>,
        }

        let failed = |reason: String| Error::Survey { reason };
        let reply = self.complete(backend, NodeId(1), &Request::ListEnabledFlags, stop).await?;
        let json = reply.map_err(|error| failed(error.to_string()))?;
        let Answer { enabled, optional } = serde_json::from_str(&json).map_err(|error| failed(error.to_string()))?;

        let Some((flag, dependents)) = enabled.into_iter().max_by_key(|(_, dependents)| dependents.len()) else {
            return Ok(());
        };
        if !dependents.is_empty() {
            return Err(Error::NeededFeatureFlag { flag, dependents }.into());
        }
        Err(Error::FeatureFlag { flag, version: self.installation.initial().version.clone(), optional }.into())
    }

    /// Waits for the next multiple of [`BOOT_INTERVAL`].
    async fn align(&self, backend: &mut SimBackend<'_>, stop: &AtomicBool) -> PhaseResult<Error> {
        let Nanos(now) = backend.clock()();
        let left = Duration::from_nanos(now.next_multiple_of(nanos(BOOT_INTERVAL)) - now);
        if left.is_zero() {
            return Ok(());
        }
        backend.wait(stop, left, Faults::Off, |_| false).await.map_err(simulation_error)
    }

    /// Waits until a node that has been started accepts clients.
    pub async fn wait_for_boot(
        &self,
        backend: &mut SimBackend<'_>,
        node: NodeId,
        stop: &AtomicBool,
    ) -> PhaseResult<Error> {
        let is_over = |backend: &SimBackend<'_>| self.has_booted(node) || backend.exited_nodes().any(|it| it == node);
        backend.wait(stop, BOOT_TIMEOUT, Faults::Off, is_over).await.map_err(simulation_error)?;
        match self.has_booted(node) {
            true => Ok(()),
            false => Err(Error::NodeFailed { node, log: self.log_excerpt(node) }.into()),
        }
    }

    /// Sets the scenario's policies, and imports the user's definitions. Returns a line for each entry of the
    /// definitions that was left out.
    pub async fn set_up(
        &self,
        backend: &mut SimBackend<'_>,
        scenario: &Scenario,
        stop: &AtomicBool,
    ) -> Result<Vec<String>, Halt<Error>> {
        let refused = |reason| Error::Definitions { reason };
        let installation = self.installation.initial();
        let declared = import::declared(scenario, &installation.settings)?;
        self.tracker.borrow_mut().prefer_vhost(&declared.vhost);

        let mut own = policies::without_those_of(declared.file.as_ref(), &declared.vhost, scenario);
        if scenario.is_of_table() && !installation.release().has(Behavior::MirroredQueues) {
            // RabbitMQ 4 refuses the keys of mirroring.
            for exported in own.queues.iter_mut().filter_map(|queue| queue.exported.as_mut()) {
                exported.policy.retain(|key, _| !key.starts_with("ha-"));
            }
        }
        if let Some(definitions) = policies::definitions(&own, installation.release()) {
            let imported = self.import(backend, &definitions, stop).await?;
            imported.map_err(|error| Error::Policies { reason: error.to_string() })?;
        }

        let Some(TestDefinitions { definitions, skipped, .. }) = declared.for_import() else { return Ok(Vec::new()) };
        let imported = self.import(backend, &definitions, stop).await?;
        imported.map_err(|error| refused(declared.mask(&error.to_string())))?;
        // The queues of a definitions file stand for old ones. A new quorum queue does not survive an early kill.
        backend.wait(stop, SETTLE_TIME, Faults::Off, |_| false).await.map_err(simulation_error)?;
        self.for_each_session(|_, session| session.write_back());
        Ok(skipped)
    }

    /// Returns the cluster's definitions, from the first node that has them.
    pub async fn definitions(&self, backend: &mut SimBackend<'_>, stop: &AtomicBool) -> Option<Value> {
        for node in backend.members().into_iter().filter(|node| self.has_booted(*node)) {
            if let Ok(json) = self.complete(backend, node, &Request::ExportDefinitions, stop).await.ok()? {
                return serde_json::from_str(&json).ok();
            }
        }
        None
    }

    async fn import(
        &self,
        backend: &mut SimBackend<'_>,
        definitions: &Value,
        stop: &AtomicBool,
    ) -> Result<Result<String, AgentError>, Halt<Error>> {
        self.complete(backend, NodeId(1), &Request::ImportDefinitions(&definitions.to_string()), stop).await
    }

    /// Sends a request to a node's agent, and lets time pass until the answer arrives.
    pub(super) async fn complete(
        &self,
        backend: &mut SimBackend<'_>,
        node: NodeId,
        request: &Request<'_>,
        stop: &AtomicBool,
    ) -> Result<Result<String, AgentError>, Halt<Error>> {
        let mut reply = pin!(self.ask(node, request));
        let mut answer = Err(AgentError::NoAnswer);
        let has_answer = |_: &SimBackend<'_>| match reply.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => {
                answer = result;
                true
            }
            Poll::Pending => false,
        };
        backend.wait(stop, REQUEST_TIMEOUT, Faults::Off, has_answer).await.map_err(simulation_error)?;
        Ok(answer)
    }
}
