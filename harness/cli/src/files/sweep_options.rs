//! The options of `ferret run` that `merge` and `gate --from` must know.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The options that applied to all runs of a sweep.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct SweepOptions {
    /// `live` or `explore`, if that command made the runs.
    pub(crate) command: Option<String>,
    /// The name of the planted bug, or `matching` if each scenario names its own.
    pub(crate) sabotage: Option<String>,
    pub(crate) client: Option<String>,
    pub(crate) swarm: bool,
    pub(crate) verify_determinism: bool,
}

impl SweepOptions {
    pub(crate) fn of_command(name: &str) -> Self {
        Self { command: Some(name.to_owned()), ..Self::default() }
    }

    /// Returns whether the runs differ from those that their scenarios describe.
    pub(crate) fn overrides_scenarios(&self) -> bool {
        self.command.is_some() || self.sabotage.is_some() || self.client.is_some() || self.swarm
    }

    pub(crate) fn command_line(&self) -> String {
        let mut options = Vec::from_iter(self.command.clone());
        options.extend(self.sabotage.iter().map(|bug| format!("--sabotage {bug}")));
        options.extend(self.client.iter().map(|client| format!("--client {client}")));
        if self.swarm {
            options.push("--swarm".to_owned());
        }
        if self.verify_determinism {
            options.push("--verify-determinism".to_owned());
        }
        options.join(" ")
    }
}
