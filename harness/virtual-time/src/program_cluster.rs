//! A simulated cluster that runs the programs of `ferret_run::programs`, one after the other.
//!
//! The simulation has a thread of its own, and stands still between two programs. Its results depend only on its
//! seed, and on the programs that it has run.

use std::{
    cell::RefCell,
    mem,
    rc::Rc,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::AtomicBool,
        mpsc::{self, Receiver, Sender},
    },
    thread::{self, Scope},
    time::Duration,
};

use ferret_engine::{Backend, Faults, Halt, PhaseResult, RunOptions, progress::Progress};
use ferret_run::{
    RunSeeds, SimBackend,
    programs::{Finished, Operator, Program, Setup, Store, Transcript, WarrenOperator, run_program},
};
use ferret_scenario::Scenario;
use ferret_sim::without_watchdog;
use ferret_supervisor::Reuse;

use crate::{
    error::{Error, node_error, simulation_error},
    rabbitmq_nodes::{BOOT_SEED, Cluster},
    run::Sharing,
    support::rabbitmq_for,
    trial::combined,
};

/// Warren elects the leader of its metadata within this time.
const WARREN_START_TIME: Duration = Duration::from_secs(3);
/// The simulation notices the end of a program within this time.
const JUMP_MAX: Duration = Duration::from_millis(50);

/// One side of a comparison.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Release {
    /// The RabbitMQ that any other run would use.
    Installed,
    /// An installation or an image of RabbitMQ.
    Named(String),
    Warren,
}

#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    #[error("interrupted")]
    Interrupted,
    #[error("{0}")]
    Failed(String),
}

/// Boots when it gets its first program, and again after a program has left it in a bad state.
pub struct ProgramCluster<'scope, 'env> {
    scope: &'scope Scope<'scope, 'env>,
    boot: Boot,
    stop: &'env AtomicBool,
    running: Option<Running>,
}

/// The inputs of a simulation. Its thread owns them, because it may be abandoned.
#[derive(Clone)]
struct Boot {
    scenario: Scenario,
    enables_khepri: bool,
    seed: u64,
    sharing: Sharing,
    cpu: Arc<Mutex<Duration>>,
}

struct Running {
    programs: Sender<Program>,
    results: Receiver<Result<Finished, Halt<Error>>>,
    has_run: bool,
}

impl Release {
    /// Returns a scenario with the cluster of `setup`.
    pub fn scenario(&self, setup: Setup, store: Store) -> Scenario {
        let mut text = setup.scenario_text();
        if *self != Self::Warren {
            text += "broker = 'rabbitmq'\n";
        }
        if store == Store::Mnesia {
            text += "disabled-feature-flags = ['khepri_db']\n";
        }
        let mut scenario = Scenario::parse("programs", &text).expect("each setup is a valid scenario");
        if let Self::Named(name) = self {
            scenario.rabbitmq.other_release = Some(name.clone());
        }
        scenario
    }
}

impl<'scope, 'env> ProgramCluster<'scope, 'env> {
    /// `scenario` comes from [`Release::scenario`]. The cluster adds its CPU time to `cpu` when its thread ends.
    pub fn new(
        scope: &'scope Scope<'scope, 'env>,
        (scenario, store): (Scenario, Store),
        seed: u64,
        sharing: &Sharing,
        cpu: &Arc<Mutex<Duration>>,
        stop: &'env AtomicBool,
    ) -> Self {
        let enables_khepri = store == Store::Khepri;
        let boot = Boot { scenario, enables_khepri, seed, sharing: sharing.clone(), cpu: Arc::clone(cpu) };
        Self { scope, boot, stop, running: None }
    }

    /// # Errors
    /// If a cluster that has just booted cannot run the program.
    pub fn run(&mut self, program: &Program) -> Result<Transcript, ClusterError> {
        loop {
            let mut running = match self.running.take() {
                Some(running) => running,
                None => self.start()?,
            };
            // If the simulation has ended, its error is among the results.
            let _ = running.programs.send(program.clone());
            match running.results.recv() {
                Ok(Ok(Finished { transcript, is_cluster_clean })) => {
                    running.has_run = true;
                    self.running = is_cluster_clean.then_some(running);
                    return Ok(transcript);
                }
                Ok(Err(Halt::Interrupted)) => return Err(ClusterError::Interrupted),
                Ok(Err(Halt::Failed(Error::Diverged))) if self.boot.sharing.reuse != Reuse::Nothing => {
                    self.boot.sharing.reuse = Reuse::Nothing;
                }
                // An earlier program may be the cause.
                Ok(Err(_)) if running.has_run => {}
                Ok(Err(Halt::Failed(error))) => return Err(ClusterError::Failed(error.to_string())),
                Err(error) => return Err(ClusterError::Failed(error.to_string())),
            }
        }
    }

    fn start(&mut self) -> Result<Running, ClusterError> {
        let (programs, waiting) = mpsc::channel();
        let (finished, results) = mpsc::channel();
        let boot = self.boot.clone();
        let stop = self.stop;
        // The next boot must not repeat the timing of this one.
        self.boot.seed = self.boot.seed.wrapping_add(1 << 32);

        let simulate = move || {
            let failures = finished.clone();
            let work = move |stop: &_, progress: &_| boot.execute(&waiting, &finished, stop, progress);
            let result = ferret_run::on_simulation_thread(BOOT_SEED, stop, &Progress::default(), work);
            if let Err(halt) = result.unwrap_or_else(|error| Err(Error::Simulation(error).into())) {
                let _ = failures.send(Err(halt));
            }
        };
        let thread = thread::Builder::new().name("programs".to_owned()).spawn_scoped(self.scope, simulate);
        thread.map_err(|error| ClusterError::Failed(error.to_string()))?;
        Ok(Running { programs, results, has_run: false })
    }
}

type Results = Sender<Result<Finished, Halt<Error>>>;

impl Boot {
    fn execute(
        self,
        programs: &Receiver<Program>,
        results: &Results,
        stop: &Arc<AtomicBool>,
        progress: &Progress,
    ) -> PhaseResult<Error> {
        let Self { scenario, enables_khepri, seed, sharing, cpu } = self;
        let options = RunOptions::default();
        let add_cpu = |of_nodes: Duration| {
            *cpu.lock().unwrap_or_else(PoisonError::into_inner) +=
                ferret_run::thread_cpu().unwrap_or_default() + of_nodes;
        };

        if !scenario.uses_rabbitmq() {
            let seeds = RunSeeds { start: seed, run: seed };
            let mut backend = SimBackend::build_without_clients(&scenario, seeds, &options, progress);
            let (result, _) = ferret_run::drive(&options, async {
                backend.wait(stop, WARREN_START_TIME, Faults::Off, |_| false).await.map_err(simulation_error)?;
                serve(&mut backend, Rc::new(WarrenOperator), programs, results, stop)
            });
            add_cpu(Duration::ZERO);
            return result;
        }

        let installation = rabbitmq_for(&scenario).map_err(Error::from)?;
        let cluster = Cluster::new(&scenario, installation, seed, &sharing.clusters, sharing.reuse, stop);
        let seeds = RunSeeds { start: BOOT_SEED, run: seed };
        let broker = Some(Rc::clone(&cluster) as _);
        let mut backend = SimBackend::build_with_broker(&scenario, seeds, &options, progress, broker);
        let (result, _) = ferret_run::drive(&options, async {
            cluster.boot(&mut backend, &scenario, stop).await.map_err(node_error)?;
            cluster.prepare_for_programs(&mut backend, enables_khepri, stop).await.map_err(node_error)?;
            backend.reseed(seed);
            cluster.begin_timeline();
            backend
                .wait(stop, crate::start_seed::start_delay(seed), Faults::Off, |_| false)
                .await
                .map_err(simulation_error)?;
            serve(&mut backend, Rc::clone(&cluster) as _, programs, results, stop)
        });

        let nodes = combined(mem::take(&mut cluster.finish().summaries));
        add_cpu(nodes.cpu_time);
        if nodes.must_repeat { Err(Error::Diverged.into()) } else { result }
    }
}

/// Runs programs until their sender is dropped.
fn serve(
    backend: &mut SimBackend<'_>,
    operator: Rc<dyn Operator>,
    programs: &Receiver<Program>,
    results: &Results,
    stop: &AtomicBool,
) -> PhaseResult<Error> {
    let (inbox, unread) = tokio::sync::mpsc::unbounded_channel::<Program>();
    let unread = RefCell::new(Some(unread));
    let outbox = Rc::new(RefCell::new(None));
    let finished = Rc::clone(&outbox);
    backend.add_client("the program", move |platform| {
        let mut unread = unread.take().expect("the client starts once");
        let operator = Rc::clone(&operator);
        let finished = Rc::clone(&finished);
        Box::pin(async move {
            let mut number = 0;
            while let Some(program) = unread.recv().await {
                number += 1;
                let result = run_program(&platform, &*operator, &program, number).await;
                finished.replace(Some(result));
            }
        })
    });

    while let Ok(program) = without_watchdog(|| programs.recv()) {
        let _ = inbox.send(program);
        let result = loop {
            if stop.load(std::sync::atomic::Ordering::Relaxed) {
                return Err(Halt::Interrupted);
            }
            backend.advance_up_to(Faults::Off, JUMP_MAX).map_err(simulation_error)?;
            if let Some(result) = outbox.take() {
                break result;
            }
        };
        let _ = results.send(Ok(result.map_err(|reason| Error::NoVirtualHost { reason })?));
    }
    Ok(())
}
