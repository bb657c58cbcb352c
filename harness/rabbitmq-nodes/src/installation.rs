//! The RabbitMQ installation whose nodes run in the simulation.

use std::path::{Path, PathBuf};

use ferret_model::{Scenario, SimulatedBroker};
use ferret_rabbitmq::{
    features, installation,
    plugins::Catalog,
    settings::{NodeSettings, SettingsError, Usage},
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
}

/// Why a scenario cannot run on the installed RabbitMQ.
#[derive(Debug, thiserror::Error)]
pub enum InstallationError {
    #[error(
        "RabbitMQ is not installed: there is no `rabbitmq-server` in RABBITMQ_HOME or PATH. Install it, for example \
         with `{INSTALL}=4.2.5`, and set RABBITMQ_HOME to DIR/lib/rabbitmq"
    )]
    Missing,
    #[error("RABBITMQ_HOME is {}, which has no `sbin/rabbitmq-server`. Set it to the folder that has `sbin` and `plugins`", .0.display())]
    WrongHome(PathBuf),
    #[error("{} is not in a RabbitMQ installation. Set RABBITMQ_HOME to the folder that has `sbin` and `plugins`", .0.display())]
    Incomplete(PathBuf),
    #[error("RabbitMQ needs Erlang, and there is no `erl` beside {} or in PATH", .0.display())]
    NoErlang(PathBuf),
    #[error("RabbitMQ {0} is installed, and virtual time needs 3.13 or later. Use `ferret live --broker rabbitmq`")]
    TooOld(String),
    #[error(
        "{path}: it names RabbitMQ {wanted}, and {installed} is installed. Add `--broker rabbitmq` to use \
         {installed}, or install the other with `{INSTALL}={wanted}` and set RABBITMQ_HOME to DIR/lib/rabbitmq"
    )]
    OtherVersion { path: String, wanted: String, installed: String },
    #[error("{path}: {reason}")]
    Feature { path: String, reason: String },
    #[error("{path}: {reason}")]
    Settings { path: String, reason: SettingsError },
}

impl Installation {
    pub fn find() -> Result<Self, InstallationError> {
        let home = std::env::var_os("RABBITMQ_HOME").filter(|home| !home.is_empty());
        let missing = home.map_or(InstallationError::Missing, |home| InstallationError::WrongHome(home.into()));
        let server = installation::installed().ok_or(missing)?;
        let incomplete = || InstallationError::Incomplete(server.clone());
        let plugins = installation::plugins(&server).ok_or_else(incomplete)?;
        let version = installation::version(&server).ok_or_else(incomplete)?;
        if !features::is_at_least(&version, &[3, 13]) {
            return Err(InstallationError::TooOld(version));
        }
        let search_path = installation::search_path(&server);
        let erlang = std::env::split_paths(&search_path).find(|folder| folder.join("erl").is_file());
        let erlang = erlang.ok_or_else(|| InstallationError::NoErlang(server.clone()))?;
        // The nodes have another working directory.
        let server = server.canonicalize().map_err(|_| incomplete())?;
        Ok(Self { server, plugins, erlang, version, settings: NodeSettings::default() })
    }

    /// Returns the copy of this installation in `home`, if there is one.
    pub fn copied_to(self, home: Option<&Path>) -> Self {
        let Some(home) = home else { return self };
        Self { server: home.join("sbin/rabbitmq-server"), plugins: home.join("plugins"), ..self }
    }

    /// Finds the installation, and checks that it has the version and the features that `scenario` needs.
    pub fn for_scenario(scenario: &Scenario) -> Result<Self, InstallationError> {
        let found = Self::find()?;
        let path = scenario.path.clone();
        if let SimulatedBroker::RabbitMq { version: Some(wanted) } = &scenario.broker
            && *wanted != found.version
        {
            return Err(InstallationError::OtherVersion { path, wanted: wanted.clone(), installed: found.version });
        }

        // An application declares its queues itself.
        let has_application = scenario.has_processes();
        let mut refused = features::removed_feature(scenario, &found.version);
        if !has_application {
            refused =
                refused.or(features::refused_request(scenario)).or(features::removed_request(scenario, &found.version));
        }
        if let Some(reason) = refused {
            return Err(InstallationError::Feature { path, reason });
        }

        match NodeSettings::new(scenario, &Catalog::read(&found.plugins), Usage { is_live: false, has_application }) {
            Ok(settings) => Ok(Self { settings, ..found }),
            Err(reason) => Err(InstallationError::Settings { path, reason }),
        }
    }
}
