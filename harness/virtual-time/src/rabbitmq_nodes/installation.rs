//! The RabbitMQ installation whose nodes run in the simulation.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use ferret_events::releases::Behavior;
use ferret_rabbitmq::{
    features, installation,
    plugins::Catalog,
    settings::{InvalidValue, NodeSettings, SettingsError, Usage},
};
use ferret_scenario::{Scenario, SimulatedBroker, failures::Declared, rabbitmq::conf};

use super::{
    image::{IMAGE_VARIABLE, NodeImage},
    upgrade::{self, UpgradeError},
};

const INSTALL: &str = "micromamba create -p DIR -c conda-forge rabbitmq-server";

#[derive(Clone, Debug)]
pub struct Installation {
    /// The start script.
    pub server: PathBuf,
    pub plugins: PathBuf,
    /// The folder with `erl`.
    pub erlang: PathBuf,
    pub version: String,
    /// The settings of the scenario for which the installation was found.
    pub settings: NodeSettings,
    /// The container image in which the paths above lie.
    pub image: Option<NodeImage>,
    /// The installation with which the nodes begin, if the scenario upgrades them to this one.
    pub older: Option<Box<Self>>,
}

/// Why a scenario cannot run on the installed RabbitMQ.
#[derive(Debug, thiserror::Error)]
pub enum InstallationError {
    #[error(
        "RabbitMQ is not installed: there is no `rabbitmq-server` in RABBITMQ_HOME or PATH. Install it, for example \
         with `{INSTALL}=4.2.5`, and set RABBITMQ_HOME to DIR/lib/rabbitmq. Or name a container image: \
         {IMAGE_VARIABLE}=rabbitmq:4.2"
    )]
    Missing,
    #[error("the nodes cannot start: {0}")]
    Image(#[from] Box<ferret_app::images::Error>),
    #[error("the nodes cannot start: {0}. To use an installed RabbitMQ instead, remove `image` under `[cluster]`")]
    ClusterImage(Box<ferret_app::images::Error>),
    #[error("the image {image} has no `{program}` in its PATH. Name an image of RabbitMQ, such as rabbitmq:4.2")]
    NotInImage { image: String, program: &'static str },
    #[error("RABBITMQ_HOME is {}, which has no `sbin/rabbitmq-server`. Set it to the folder that has `sbin` and `plugins`", .0.display())]
    WrongHome(PathBuf),
    #[error("{} is not in a RabbitMQ installation. Set RABBITMQ_HOME to the folder that has `sbin` and `plugins`", .0.display())]
    Incomplete(PathBuf),
    #[error("RabbitMQ needs Erlang, and there is no `erl` beside {} or in PATH", .0.display())]
    NoErlang(PathBuf),
    #[error("RabbitMQ {0} is installed, and virtual time needs 3.13 or later. Use `ferret live --broker rabbitmq`")]
    TooOld(String),
    #[error("the image has RabbitMQ {0}, and virtual time needs 3.13 or later. Name a newer one in `[cluster] image`")]
    OldImage(String),
    #[error(
        "{path}: it names RabbitMQ {wanted}, and {installed} is installed. Add `--broker rabbitmq` to use \
         {installed}, or install the other with `{INSTALL}={wanted}` and set RABBITMQ_HOME to DIR/lib/rabbitmq"
    )]
    OtherVersion { path: String, wanted: String, installed: String },
    #[error("{path}: {reason}")]
    Feature { path: String, reason: String },
    #[error("{path}: {reason}")]
    Settings { path: String, reason: SettingsError },
    #[error("{path}: {reason}")]
    InvalidValue { path: String, reason: InvalidValue },
    #[error(
        "`{0}` is neither an installation of RabbitMQ nor an image with a tag. Name the folder that has `sbin` and \
         `plugins`, or an image such as rabbitmq:3.13"
    )]
    UnknownRelease(String),
    #[error("cannot test the upgrade: {0}")]
    Upgrade(#[from] UpgradeError),
}

impl Installation {
    /// Finds the RabbitMQ in the scenario's image, or else in that of the environment, or else on this machine.
    pub fn find(scenario: Option<&Scenario>) -> Result<Self, InstallationError> {
        let found = if let Some(name) = scenario.and_then(|scenario| scenario.rabbitmq.other_release.as_ref()) {
            Self::named(name, Path::new("."))?
        } else if let Some(scenario) = scenario
            && let Some(image) = &scenario.rabbitmq.image
        {
            Self::in_image(image, &scenario.working_directory()).map_err(|error| match error {
                InstallationError::Image(cause) => InstallationError::ClusterImage(cause),
                other => other,
            })?
        } else if let Some(image) = std::env::var(IMAGE_VARIABLE).ok().filter(|image| !image.is_empty()) {
            Self::in_image(&image, Path::new("."))?
        } else {
            Self::on_machine()?
        };
        found.if_supported()
    }

    fn if_supported(self) -> Result<Self, InstallationError> {
        match self.image {
            _ if self.release().has(Behavior::RunsSupervised) => Ok(self),
            Some(_) => Err(InstallationError::OldImage(self.version)),
            None => Err(InstallationError::TooOld(self.version)),
        }
    }

    fn on_machine() -> Result<Self, InstallationError> {
        let home = std::env::var_os("RABBITMQ_HOME").filter(|home| !home.is_empty());
        let missing = home.map_or(InstallationError::Missing, |home| InstallationError::WrongHome(home.into()));
        Self::with_script(installation::installed().ok_or(missing)?)
    }

    pub(super) fn with_script(server: PathBuf) -> Result<Self, InstallationError> {
        let incomplete = || InstallationError::Incomplete(server.clone());
        let plugins = installation::plugins(&server).ok_or_else(incomplete)?;
        let version = installation::version(&server).ok_or_else(incomplete)?;
        let search_path = installation::search_path(&server);
        let erlang = std::env::split_paths(&search_path).find(|folder| folder.join("erl").is_file());
        let erlang = erlang.ok_or_else(|| InstallationError::NoErlang(server.clone()))?;
        // The nodes have another working directory.
        let server = server.canonicalize().map_err(|_| incomplete())?;
        Ok(Self { server, plugins, erlang, version, settings: NodeSettings::default(), image: None, older: None })
    }

    /// Returns the copy of this installation in `home`, if there is one.
    pub fn copied_to(self, home: Option<&Path>) -> Self {
        let Some(home) = home else { return self };
        Self { server: home.join("sbin/rabbitmq-server"), plugins: home.join("plugins"), ..self }
    }

    /// Returns the installation with which the nodes begin.
    pub fn initial(&self) -> &Self {
        self.older.as_deref().unwrap_or(self)
    }

    pub(super) fn of_node(&self, is_upgraded: bool) -> &Self {
        if is_upgraded { self } else { self.initial() }
    }

    /// Finds the installations, and checks that they have the version and the features that `scenario` needs.
    pub fn for_scenario(scenario: &Scenario) -> Result<Self, InstallationError> {
        let found = Self::find(Some(scenario))?;
        if let SimulatedBroker::RabbitMq { version: Some(wanted) } = &scenario.broker
            && *wanted != found.version
        {
            let path = scenario.path.clone();
            return Err(InstallationError::OtherVersion { path, wanted: wanted.clone(), installed: found.version });
        }

        let Some(from) = &scenario.from else { return found.with_queues_of(scenario)?.with_settings_of(scenario) };
        let older = Self::named(from, &scenario.working_directory())?.if_supported()?;
        upgrade::check_path(&older.version, &found.version)?;
        // An application also has a run without steps.
        if !upgrade::can_upgrade(scenario) && !scenario.has_processes() {
            return Err(UpgradeError::NoStep(older.version).into());
        }
        let older = Some(Box::new(older.with_queues_of(scenario)?.with_settings_of(scenario)?));
        Ok(Self { older, ..found.with_settings_of(scenario)? })
    }

    /// Returns each key of the scenario's `rabbitmq.conf` and each plugin with which the nodes would not boot.
    pub fn refused_settings(&self, scenario: &Scenario) -> BTreeSet<Declared> {
        let catalog = Catalog::read(&self.plugins);
        let mut scenario = scenario.clone();
        let mut refused = BTreeSet::new();
        loop {
            let key = match NodeSettings::new(&scenario, &catalog, Usage { is_live: false, has_application: false }) {
                Err(SettingsError::MissingPlugin(name)) if scenario.rabbitmq.plugins.remove(&name) => {
                    refused.insert(Declared::Plugin(name));
                    continue;
                }
                Err(SettingsError::UnknownKey(key))
                | Ok(NodeSettings { invalid_value: Some(InvalidValue { key, .. }), .. }) => key,
                Ok(_) | Err(_) => return refused,
            };

            let others = conf::settings(&scenario.rabbitmq_conf).filter(|setting| setting.key != key);
            scenario.rabbitmq_conf = others.map(|setting| format!("{} = {}\n", setting.key, setting.written)).collect();
            refused.insert(Declared::Setting(key));
        }
    }

    /// Returns the image or the folder that has this build.
    pub fn origin(&self) -> String {
        match &self.image {
            Some(image) => format!("the image {}", image.id()),
            None => self.plugins.parent().unwrap_or(&self.plugins).display().to_string(),
        }
    }

    /// Only the first version must have each type of queue. An upgrade then shows what the next one does with it.
    fn with_queues_of(self, scenario: &Scenario) -> Result<Self, InstallationError> {
        match features::removed_feature(scenario, &self.version) {
            Some(reason) => Err(InstallationError::Feature { path: scenario.path.clone(), reason }),
            None => Ok(self),
        }
    }

    fn with_settings_of(self, scenario: &Scenario) -> Result<Self, InstallationError> {
        let path = scenario.path.clone();

        // An application declares its queues itself.
        let has_application = scenario.has_processes() && !scenario.has_only_helpers();
        let refused = features::refused_request(scenario).or(features::removed_request(scenario, &self.version));
        if !has_application && let Some(reason) = refused {
            return Err(InstallationError::Feature { path, reason });
        }

        let mut scenario = scenario.clone();
        if let Some(image) = self.image.as_ref().filter(|_| scenario.rabbitmq.plugins.is_empty()) {
            scenario.rabbitmq.plugins = image.enabled_plugins(has_application);
        }
        match NodeSettings::new(&scenario, &Catalog::read(&self.plugins), Usage { is_live: false, has_application }) {
            Ok(NodeSettings { invalid_value: Some(reason), .. }) => {
                Err(InstallationError::InvalidValue { path, reason })
            }
            Ok(settings) => Ok(Self { settings, ..self }),
            Err(reason) => Err(InstallationError::Settings { path, reason }),
        }
    }
}
