//! Runs scenarios on one broker, one after another.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::atomic::AtomicBool,
};

use ferret_app::{Observations, Secrets};
use ferret_events::History;
use ferret_model::{Action, Scenario};
use ferret_reports::Verdict;
use tokio::{runtime::Runtime, task::LocalSet};

use crate::{App, Broker, LiveError, LiveOutput, app, backend::LiveBackend, builtin, full_disk, real};

/// A RabbitMQ cluster takes about ten seconds to start. So the runner keeps it after the run of an application, and
/// empties it for the next run of the same scenario file.
pub struct Runner<'a> {
    broker: &'a Broker,
    /// The cluster of the last run, with the folder of its nodes.
    kept: Option<(LiveBackend, PathBuf)>,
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

    /// Runs `scenario`, which must come from [`crate::supported_scenario`]. The data and the logs of a new cluster go
    /// to `folder`.
    ///
    /// # Errors
    /// If the cluster cannot be started or controlled.
    pub fn run(
        &mut self,
        (scenario, seed): (&Scenario, u64),
        folder: &Path,
        app: Option<&App<'_>>,
        stop: &AtomicBool,
    ) -> Result<(LiveOutput, Option<Observations>), LiveError> {
        let began = real::now();
        let broker = self.broker;
        let runtime = self.runtime.as_ref().expect("only a drop takes the runtime");
        let kept = self.kept.take().filter(|(backend, _)| backend.scenario.path == scenario.path);
        if kept.is_none() {
            self.tasks = LocalSet::new();
        }
        let (mut live, observations) = self.tasks.block_on(runtime, async {
            if app.is_none() && !scenario.has_processes() {
                return Ok((builtin::execute(scenario, seed, (broker, folder), stop).await?, None));
            }
            app::check_commands(scenario, app)?;
            let (backend, folder) = match kept {
                Some((backend, folder)) => (backend.reuse(scenario, seed, &folder).await?, folder),
                None => (
                    LiveBackend::prepare(scenario, seed, (broker, folder), History::default()).await?,
                    folder.to_owned(),
                ),
            };
            let play = app::play(backend, seed, (broker, &folder), app, stop);
            let (judged, backend) = LocalSet::new().run_until(play).await?;
            let leaves_no_trace = |action: &Action<_>| matches!(action, Action::Kill { .. } | Action::Client { .. });
            if matches!(broker, Broker::RabbitMq(program) if program.older.is_none())
                && app.is_none()
                && scenario.steps.iter().all(|step| leaves_no_trace(&step.action))
            {
                self.kept = Some((backend, folder));
            }
            let live = LiveOutput { record: judged.output.record, history: judged.output.history };
            Ok::<_, LiveError>((live, Some(judged.observations)))
        })?;
        live.record.wall_seconds = began.elapsed().as_secs_f64();
        Ok((live, observations))
    }

    /// Like [`Self::run`], but empties `folder` first, and afterwards keeps only the nodes' logs in it.
    ///
    /// # Errors
    /// As [`Self::run`], or if the folder cannot be written.
    pub fn run_and_clean_up(
        &mut self,
        run: (&Scenario, u64),
        folder: &Path,
        app: Option<&App<'_>>,
        stop: &AtomicBool,
    ) -> Result<(LiveOutput, Option<Observations>), LiveError> {
        let removed = fs::remove_dir_all(folder).or_else(|error| match error.kind() {
            io::ErrorKind::NotFound => Ok(()),
            _ => Err(error),
        });
        removed
            .and_then(|()| fs::create_dir_all(folder))
            .map_err(LiveError::io(format!("write to {}", folder.display())))?;
        let earlier = self.kept.as_ref().map(|(_, folder)| folder.clone());
        let mut result = self.run(run, folder, app, stop);
        if !result.as_ref().is_ok_and(|(live, _)| live.record.verdict == Verdict::Pass) {
            result = full_disk::check(folder, self.broker).and(result);
        }
        let is_unused = |folder: &&Path| self.kept.as_ref().is_none_or(|(_, used)| used != folder);
        earlier.as_deref().filter(is_unused).into_iter().for_each(|earlier| remove_data(earlier, &self.secrets));
        let is_kept = !is_unused(&folder);
        let command = app.iter().flat_map(|app| app.command).map(|word| word.to_string_lossy().into_owned());
        self.secrets = Secrets::of(&run.0.application(), &command.collect::<Vec<_>>());
        if !is_kept {
            remove_data(folder, &self.secrets);
        }
        result
    }

    /// Stops a kept cluster, and removes its data.
    pub fn clean_up(mut self) {
        if let Some((backend, folder)) = self.kept.take() {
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
