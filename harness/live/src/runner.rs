//! Runs scenarios on one broker, one after another.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::atomic::AtomicBool,
};

use ferret_app::{Observations, Secrets, secrets_of};
use ferret_engine::{FinishedRun, progress::Progress};
use ferret_record::Verdict;
use ferret_scenario::{Action, Scenario};
use tokio::{runtime::Runtime, task::LocalSet};

use crate::{App, Broker, LiveError, app, backend::LiveBackend, builtin, full_disk, real};

/// The inputs of one live run.
#[derive(Clone, Copy)]
pub struct LiveRun<'a> {
    /// A scenario from [`supported_scenario`](crate::supported_scenario).
    pub scenario: &'a Scenario,
    pub seed: u64,
    /// Receives the data and the logs of a new cluster.
    pub folder: &'a Path,
    /// A command that replaces the built-in clients.
    pub app: Option<&'a App<'a>>,
    /// Interrupts the run when it is set.
    pub stop: &'a AtomicBool,
    pub progress: &'a Progress,
}

/// The result of a finished live run.
/// The cluster of an earlier run.
struct KeptCluster {
    backend: LiveBackend,
    /// The folder of its nodes.
    folder: PathBuf,
}

/// A RabbitMQ cluster takes about ten seconds to start. So the runner keeps it after the run of an application, and
/// empties it for the next run of the same scenario file.
pub struct Runner<'a> {
    broker: &'a Broker,
    kept: Option<KeptCluster>,
    /// The tasks of the cluster, such as the links between its nodes.
    tasks: LocalSet,
    runtime: Option<Runtime>,
    /// The secrets of the last run, which the nodes may have logged.
    secrets: Secrets,
}

impl<'a> Runner<'a> {
    /// # Errors
    /// If the runtime cannot be created.
    pub fn new(broker: &'a Broker) -> Result<Self, LiveError> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = Some(runtime.map_err(LiveError::io("start the clients"))?);
        Ok(Self { broker, kept: None, tasks: LocalSet::new(), runtime, secrets: Secrets::default() })
    }

    /// Runs one scenario.
    ///
    /// # Errors
    /// If the cluster cannot be started or controlled.
    pub(crate) fn execute(&mut self, run: LiveRun<'_>) -> Result<FinishedRun<Option<Observations>>, LiveError> {
        let LiveRun { scenario, seed, folder, app, stop, progress } = run;
        let began = real::now();
        let broker = self.broker;
        let runtime = self.runtime.as_ref().expect("only a drop takes the runtime");
        let kept = self.kept.take().filter(|kept| kept.backend.scenario.path == scenario.path);
        if kept.is_none() {
            self.tasks = LocalSet::new();
        }
        let mut outcome = self.tasks.block_on(runtime, async {
            if app.is_none() && !scenario.has_processes() {
                return builtin::execute(scenario, seed, broker, folder, stop).await;
            }
            app::check_commands(scenario, app)?;
            let folder = kept.as_ref().map_or(folder, |kept| &kept.folder).to_owned();
            let backend = match kept {
                Some(kept) => kept.backend.reuse(scenario, seed, &folder).await?,
                None => LiveBackend::prepare(scenario, seed, broker, &folder).await?,
            };
            let running = app::run_application(backend, seed, broker, &folder, app, stop, progress);
            let (judged, backend) = LocalSet::new().run_until(running).await?;
            if app.is_none() && is_reusable(broker, scenario) {
                self.kept = Some(KeptCluster { backend, folder });
            }
            Ok(judged.map_observations(Some))
        })?;
        outcome.record.wall_seconds = began.elapsed().as_secs_f64();
        Ok(outcome)
    }

    /// Like [`Self::execute`], but empties the folder first, and afterwards keeps only the nodes' logs in it.
    ///
    /// # Errors
    /// As [`Self::execute`], or if the folder cannot be written.
    pub fn execute_and_clean_up(&mut self, run: LiveRun<'_>) -> Result<FinishedRun<Option<Observations>>, LiveError> {
        let LiveRun { scenario, folder, app, .. } = run;
        let removed = fs::remove_dir_all(folder).or_else(|error| match error.kind() {
            io::ErrorKind::NotFound => Ok(()),
            _ => Err(error),
        });
        removed
            .and_then(|()| fs::create_dir_all(folder))
            .map_err(LiveError::io(format!("write to {}", folder.display())))?;
        let earlier = self.kept.as_ref().map(|kept| kept.folder.clone());
        let mut result = self.execute(run);
        if !result.as_ref().is_ok_and(|outcome| outcome.record.verdict() == Verdict::Pass) {
            result = full_disk::check(folder, self.broker).and(result);
        }
        let is_unused = |folder: &&Path| self.kept.as_ref().is_none_or(|kept| kept.folder != *folder);
        earlier.as_deref().filter(is_unused).into_iter().for_each(|earlier| remove_data(earlier, &self.secrets));
        let is_kept = !is_unused(&folder);
        let command = app.iter().flat_map(|app| app.command).map(|word| word.to_string_lossy().into_owned());
        self.secrets = secrets_of(scenario, &command.collect::<Vec<_>>(), None);
        if !is_kept {
            remove_data(folder, &self.secrets);
        }
        result
    }

    /// Stops a kept cluster, and removes its data.
    pub fn clean_up(mut self) {
        if let Some(KeptCluster { backend, folder }) = self.kept.take() {
            drop(backend);
            remove_data(&folder, &self.secrets);
        }
    }
}

impl Drop for Runner<'_> {
    fn drop(&mut self) {
        self.kept = None;
        self.tasks = LocalSet::new();
        // Do not block: a disk probe may still be waiting for its fsync.
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

/// Returns whether the cluster is slow to start, and is as good as new after the scenario's faults.
fn is_reusable(broker: &Broker, scenario: &Scenario) -> bool {
    let leaves_no_trace =
        |action: &Action<_>| matches!(action, Action::Kill { .. } | Action::Client { .. } | Action::Process(_));
    let is_one_rabbitmq = matches!(broker, Broker::RabbitMq(program) if program.older.is_none());
    is_one_rabbitmq && scenario.steps.iter().all(|step| leaves_no_trace(&step.action))
}

/// Leaves only the logs of nodes that have exited, with `secrets` masked.
fn remove_data(folder: &Path, secrets: &Secrets) {
    for path in fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()) {
        // The run's verdict does not depend on this, so errors are ignored.
        if path.is_dir() {
            let _ = fs::remove_dir_all(path);
        } else if path.extension().is_some_and(|extension| extension == "log") && secrets.mask_log(&path).is_err() {
            let _ = fs::remove_file(path);
        }
    }
}
