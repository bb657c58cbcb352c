//! Runs the built-in clients beside helper processes, and judges them as in a run without processes.

use std::{
    mem,
    rc::Rc,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use ferret_analysis::outcome::Variant;
use ferret_app::{AppRun, Host, Observations, mask_scenario};
use ferret_engine::{
    Backend, BuiltinClients, Faults, FinishedRun, Halt, PhaseResult, client_roles,
    progress::{Phase, Progress},
    run_phases,
};
use ferret_events::recorder::Recorder;
use ferret_record::FindingName;
use ferret_run::SimBackend;
use ferret_scenario::{Expect, Invariant, Scenario, findings::Severity};
use ferret_supervisor::Session;

use crate::{
    balancer::Balancer,
    builtin::{EndedRun, Nodes, warning},
    error::{Error, node_error, simulation_error},
    host::SimHost,
    isolation::add_isolation,
    rabbitmq_nodes::Cluster,
    trial::{Trial, abandon, boot_rabbitmq, combined},
};

/// Returns `None` if a helper has sent or taken messages, and so is an application.
pub(crate) fn execute(
    trial: &Trial,
    stop: &Arc<AtomicBool>,
    progress: &Progress,
) -> Result<Option<FinishedRun<Observations>>, Error> {
    let Trial { ref scenario, ref rabbitmq, seeds, ref options, ref sharing, .. } = *trial;
    let mut clients = scenario.without_helpers();
    // A finding about built-in clients is only a warning by default.
    clients.expect.severities.entry(FindingName::Command).or_insert(Severity::Fail);
    if scenario.application.balancer.is_some() && rabbitmq.is_none() {
        // The check finds a client's channel among those of a Warren node by its address, which the balancer hides.
        let Expect { invariants, named, .. } = &mut clients.expect;
        invariants.retain(|invariant| *invariant != Invariant::SettleApplied || named.contains(invariant));
    }
    let clients = &clients;

    let cluster =
        rabbitmq.clone().map(|it| Cluster::new(clients, it, seeds.run, &sharing.clusters, sharing.reuse, stop));
    let backend = match &cluster {
        Some(cluster) => boot_rabbitmq(trial, clients, cluster, stop, progress)?,
        None => SimBackend::build_without_clients(clients, seeds, options, progress),
    };
    let variant = Variant::default();
    let mut host = trial.new_host(backend, &variant, cluster.clone(), stop)?;
    host.has_own_clients = true;

    let (outcome, log) = ferret_run::drive(options, async {
        if let Err(Halt::Failed(error)) = start_cluster(&mut host, cluster.as_deref(), clients, stop).await {
            return Err(error);
        }
        let mut run = AppRun::prepare(&mut host, scenario, None, stop).await?;
        let result = WithHelpers { host: &mut host, run: &mut run }.run(scenario, clients, stop, progress).await;
        Ok((run, result))
    });
    let mut remains = cluster.as_ref().map(|cluster| cluster.finish()).unwrap_or_default();
    let programs = combined([host.programs.call(Session::finish)].into_iter().chain(mem::take(&mut remains.summaries)));
    if programs.must_repeat {
        return Err(Error::Diverged);
    }
    let (mut run, result) = outcome?;
    ferret_sim::without_watchdog(|| trial.containers.add_secrets(&mut run, &programs.file_usage));
    let sender = run.helper_with_messages();
    if sender.is_some() && scenario.application.balancer.is_none() {
        return Ok(None);
    }

    progress.enter(Phase::Judging);
    let booting = host.backend.booting_nodes();
    let mut raw = host.backend.into_raw_run().with_log(log);
    host.programs.balancer.get().inspect(|balancer| balancer.correct(&mut raw.history, raw.load_began));
    let observations = run.judge_helpers(&mut raw);
    let nodes = rabbitmq.as_ref().map(|installation| Nodes { installation, remains, booting });
    let mut output = EndedRun { raw, result, nodes, programs: &programs }.evaluate(clients, seeds.run, options);
    if let Some((name, balancer)) = scenario.application.balancer.as_ref().zip(host.programs.balancer.get())
        && !balancer.has_reached_node()
    {
        let explanation =
            format!("{name} must listen on its `port`, and pass connections on to n1:5672, n2:5672 and so on");
        let lost = "no client reached a node through the load balancer";
        output.record.invariants.push(warning("not-checked", "the clients reach the nodes", lost, explanation));
    }
    if let Some(helper) = sender {
        abandon(&mut output.record, Error::HelperWithMessages { helper });
    }

    output.record.scenario.text = mask_scenario(&output.record.scenario.text, &scenario.application);
    let mut judged = output.with_observations(observations);
    run.mask_secrets(&mut judged);
    add_isolation(&mut judged, &programs.isolation, scenario, &run.masker());
    Ok(Some(judged))
}

async fn start_cluster(
    host: &mut SimHost<'_>,
    cluster: Option<&Cluster>,
    clients: &Scenario,
    stop: &AtomicBool,
) -> PhaseResult<Error> {
    host.wait_for_nodes().await?;
    if let Some(cluster) = cluster {
        cluster.begin_timeline();
        cluster.set_up(&mut host.backend, clients, stop).await.map_err(node_error)?;
    }
    host.zero = host.backend.clock()();
    Ok(())
}

/// A cluster whose helpers are watched and restarted while time passes.
struct WithHelpers<'a, 'host, 'run> {
    host: &'a mut SimHost<'host>,
    run: &'a mut AppRun<'run>,
}

impl WithHelpers<'_, '_, '_> {
    async fn run(
        mut self,
        scenario: &Scenario,
        clients: &Scenario,
        stop: &AtomicBool,
        progress: &Progress,
    ) -> PhaseResult<Error> {
        if !self.run.start_helpers(self.host).await? {
            return if self.run.is_complete { Ok(()) } else { Err(Halt::Interrupted) };
        }
        if let Some(port) = scenario.balancer_port() {
            let programs = Rc::clone(&self.host.programs);
            let count = client_roles(clients).len() as u32;
            programs.balancer.get_or_init(|| Balancer::start(&mut self.host.backend, &programs.driver, port, count));
        }

        let state = self.host.backend.start_clients(stop).await.map_err(simulation_error)?;
        let is_complete =
            run_phases(&mut self, &mut BuiltinClients { scenario: clients, state, stop }, progress).await?;
        if is_complete { Ok(()) } else { Err(Halt::Interrupted) }
    }
}

impl Backend for WithHelpers<'_, '_, '_> {
    type Error = Error;

    const START_TIMEOUT: Duration = SimBackend::START_TIMEOUT;

    fn recorder(&self) -> &Recorder {
        self.host.recorder()
    }

    fn tick(&self) -> Duration {
        self.host.tick()
    }

    async fn advance(&mut self, faults: Faults) -> PhaseResult<Error> {
        let tick = self.tick();
        self.run.wait_until(self.host, tick, faults, |_, _| false).await
    }

    fn begin_timeline(&mut self) {
        self.host.begin_timeline();
    }

    fn timeline(&self) -> &ferret_engine::Scheduler {
        self.host.timeline()
    }

    fn timeline_delay(&self) -> Duration {
        self.host.timeline_delay()
    }

    fn end_faults(&mut self) -> Result<(), Error> {
        self.host.end_faults()
    }

    async fn wait_for_boots(&mut self, stop: &AtomicBool) -> PhaseResult<Error> {
        self.host.backend.wait_for_boots(stop).await.map_err(simulation_error)
    }

    async fn inspect_and_repair(&mut self, stop: &AtomicBool) -> Result<bool, Halt<Error>> {
        self.host.backend.inspect_and_repair(stop).await.map_err(simulation_error)
    }

    fn has_recovered(&self) -> bool {
        self.host.backend.has_recovered()
    }

    async fn wait_for_dead_letters(&mut self, stop: &AtomicBool) -> PhaseResult<Error> {
        self.host.backend.wait_for_dead_letters(stop).await.map_err(simulation_error)
    }

    async fn wait_for_replicas(&mut self, stop: &AtomicBool) -> PhaseResult<Error> {
        self.host.backend.wait_for_replicas(stop).await.map_err(simulation_error)
    }
}
