//! Combines the processes that have `image` with the settings of their images, by the rules of Docker.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    os::unix::fs::FileTypeExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use ferret_app::{
    AppRun, CONTAINER_VARIABLE, Environment, Launch, Variables,
    images::{Config, Image, User},
    load_image,
};
use ferret_scenario::{
    Scenario,
    application::{
        Application, Command, Container as Settings, Process, QUERY_SCRIPT, Ready, Role, Volume, VolumeSource,
    },
};
use ferret_supervisor::{Container, ContainerUser, FileUsage, Mount, MountSource, Program};

use crate::driver::container_of;

/// Docker's `PATH` for an image that sets none.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

#[derive(Clone, Default)]
pub(crate) struct Containers {
    /// One for each process of each group.
    pub all: Arc<[Container]>,
    groups: BTreeMap<String, Group>,
}

#[derive(Clone)]
struct Group {
    settings: Arc<Settings>,
    image: Arc<Image>,
    user: User,
    instances: Vec<String>,
    words: Vec<String>,
}

/// Why a process cannot run from its image.
#[derive(Debug, thiserror::Error)]
#[error("{path}: the process `{process}` cannot start: {cause}")]
pub struct ContainerError {
    path: String,
    process: String,
    cause: Box<Cause>,
}

#[derive(Debug, thiserror::Error)]
enum Cause {
    #[error(transparent)]
    Image(#[from] ferret_app::images::Error),
    #[error("its image has no command. Add `command`")]
    NoCommand,
    #[error("there is no file {}. Create that secret, or remove it from `volumes`", .0.display())]
    MissingSecret(PathBuf),
    #[error("{} is a socket or a device, of which a run cannot have a copy. Remove it from `volumes`", .0.display())]
    SpecialFile(PathBuf),
}

impl Containers {
    /// Downloads the images that are missing.
    pub fn of(scenario: &Scenario) -> Result<Self, ContainerError> {
        let application = &scenario.application;
        let mut all = Vec::new();
        let mut groups = BTreeMap::new();
        for process in &application.processes {
            let Some(settings) = &process.command.container else { continue };
            let in_context = |cause| ContainerError {
                path: scenario.path.clone(),
                process: process.name.clone(),
                cause: Box::new(cause),
            };

            let group = Group::load(process, settings, &scenario.working_directory()).map_err(in_context)?;
            for name in &group.instances {
                all.push(group.container(name, process, application).map_err(in_context)?);
            }
            groups.insert(process.name.clone(), group);
        }
        Ok(Self { all: all.into(), groups })
    }

    /// Returns the scenario with the entrypoints, commands and health checks of the images.
    pub fn complete(&self, mut scenario: Scenario) -> Scenario {
        for process in &mut scenario.application.processes {
            let Some(group) = self.groups.get(&process.name) else { continue };
            process.command.words.clone_from(&group.words);

            if let Some(words) = group.image.config.health_check.as_ref().filter(|_| group.settings.uses_health_check) {
                let mut probe = process.command.clone();
                probe.words.clone_from(words);
                process.ready = Ready::Command(probe);
            }
        }
        scenario
    }

    /// Adds to `run` the secrets of the files that its processes have opened, and of their images.
    pub fn add_secrets(&self, run: &mut AppRun<'_>, usage: &FileUsage) {
        let mut files = BTreeSet::clone(&usage.read);
        for (name, inner) in usage.read_in_images.iter() {
            let group = self.groups.values().find(|group| group.instances.contains(name));
            files.extend(group.map(|group| group.image.root.join(inner.strip_prefix("/").unwrap_or(inner))));
        }

        let of_images = self.groups.values().map(|group| Variables::from_iter(group.image.config.env.clone()));
        run.add_secrets(files, &Vec::from_iter(of_images));
    }

    pub fn program(&self, launch: &Launch) -> Program {
        let Launch { name, words, env, folder, .. } = launch;
        let mut program = Program {
            name: name.clone(),
            words: words.clone(),
            env: env.clone(),
            folder: folder.clone(),
            container: None,
        };
        let Some(group) = env.get(CONTAINER_VARIABLE).and_then(|group| self.groups.get(group)) else { return program };

        // A probe and a check use the group's first container, and a replacement uses that of its predecessor.
        let own = group.instances.iter().filter(|instance| name.starts_with(*instance)).max_by_key(|it| it.len());
        program.container = own.or(group.instances.first()).cloned();
        program.folder = group.folder();
        program.env = group.variables(env);
        program
    }
}

impl Group {
    fn load(process: &Process, settings: &Arc<Settings>, folder: &Path) -> Result<Self, Cause> {
        let image = load_image(&settings.image, folder)?;
        let user = image.user(settings.user.as_ref().unwrap_or(&image.config.user))?;
        let words = words_of(&process.command, settings, &image.config);
        if words.is_empty() {
            return Err(Cause::NoCommand);
        }
        Ok(Self { settings: Arc::clone(settings), image, user, instances: process.instances(), words })
    }

    fn container(&self, name: &str, process: &Process, application: &Application) -> Result<Container, Cause> {
        let mut container = Container {
            user: ContainerUser { id: self.user.id, group: self.user.group, groups: self.user.groups.clone() },
            folder: self.folder(),
            is_server: process.role == Role::Helper,
            ..container_of(name, &self.image)
        };
        for volume in &self.settings.volumes {
            let source = source_of(volume, name, &application.working_directory())?;
            container.mounts.push(Mount { source, target: volume.target.clone(), is_read_only: volume.is_read_only });
        }

        // A `VOLUME` of the image matters only where another mount would hide it.
        for target in self.image.config.volumes.iter().map(PathBuf::from) {
            let around = container.mounts.iter().map(|it| &it.target).filter(|it| target.starts_with(it)).max();
            if around.is_some_and(|around| *around != target) {
                container.mounts.push(Mount { source: anonymous_volume(name, &target), target, is_read_only: false });
            }
        }

        container.files.insert(QUERY_SCRIPT.into(), include_str!("query.sh").to_owned());
        let mut values = Environment::of_checked(application).preview(&process.command).unwrap_or_default();
        for (path, variable) in &self.settings.files {
            container.files.insert(path.clone(), values.remove(variable).unwrap_or_default());
        }
        Ok(container)
    }

    fn folder(&self) -> PathBuf {
        Path::new("/").join(self.settings.folder.as_ref().unwrap_or(&self.image.config.folder))
    }

    fn variables(&self, own: &Variables) -> Variables {
        let mut variables = BTreeMap::from_iter([
            ("PATH".to_owned(), DEFAULT_PATH.to_owned()),
            ("HOME".to_owned(), self.user.home.clone()),
        ]);
        variables.extend(self.image.config.env.clone());
        variables.extend(own.clone());
        variables.retain(|name, _| self.settings.files.values().all(|of_file| of_file != name));
        variables
    }
}

fn words_of(command: &Command, settings: &Settings, image: &Config) -> Vec<String> {
    let keeps_command = command.words.is_empty() && settings.entrypoint.is_none();
    let entrypoint = settings.entrypoint.as_ref().unwrap_or(&image.entrypoint);
    let arguments = if keeps_command { &image.command } else { &command.words };
    // `ENTRYPOINT [""]` clears that of a base image.
    entrypoint.iter().skip_while(|word| word.is_empty()).chain(arguments).cloned().collect()
}

fn source_of(volume: &Volume, container: &str, folder: &Path) -> Result<MountSource, Cause> {
    let path = match &volume.source {
        VolumeSource::Named(name) => return Ok(MountSource::Volume(name.clone())),
        VolumeSource::Anonymous => return Ok(anonymous_volume(container, &volume.target)),
        VolumeSource::Tmpfs => return Ok(MountSource::Tmpfs),
        VolumeSource::Path(path) => path,
    };
    let resolved = match path.strip_prefix("~").ok().zip(env::home_dir()) {
        Some((rest, home)) => home.join(rest).canonicalize(),
        None => folder.join(path).canonicalize(),
    };

    if resolved.is_err() && volume.target.starts_with("/run/secrets") {
        return Err(Cause::MissingSecret(path.clone()));
    }
    // Docker would create the missing folder.
    let Ok(resolved) = resolved else { return Ok(MountSource::Volume(path.display().to_string())) };
    let is_special = |kind: fs::FileType| kind.is_socket() || kind.is_block_device() || kind.is_fifo();
    if resolved.metadata().is_ok_and(|metadata| is_special(metadata.file_type())) {
        return Err(Cause::SpecialFile(path.clone()));
    }
    Ok(MountSource::Machine(resolved))
}

fn anonymous_volume(container: &str, target: &Path) -> MountSource {
    MountSource::Volume(format!("{container}:{}", target.display()))
}
