//! The settings with which an image starts: the `config` object of the OCI image configuration, and Docker's
//! `Healthcheck`, which that specification lacks.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize, de::IgnoredAny};

use crate::images::error::{Problem, Result};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Config {
    pub entrypoint: Vec<String>,
    pub command: Vec<String>,
    pub env: BTreeMap<String, String>,
    /// Empty if the image sets none.
    pub user: String,
    /// The working directory. Empty if the image sets none.
    pub folder: String,
    /// The words to execute. A check in shell form begins with the image's shell.
    pub health_check: Option<Vec<String>>,
    /// The exposed TCP ports, in ascending order.
    pub ports: Vec<u16>,
    pub volumes: Vec<String>,
    /// The signal's number on Linux.
    pub stop_signal: Option<i32>,
}

/// Each field can be absent or `null`.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct RawConfig {
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    env: Option<Vec<String>>,
    user: Option<String>,
    working_dir: Option<String>,
    pub healthcheck: Option<HealthCheck>,
    shell: Option<Vec<String>>,
    exposed_ports: Option<BTreeMap<String, IgnoredAny>>,
    volumes: Option<BTreeMap<String, IgnoredAny>>,
    stop_signal: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct HealthCheck {
    test: Option<Vec<String>>,
}

impl RawConfig {
    pub fn interpret(self) -> Result<Config> {
        let exposed = self.exposed_ports.unwrap_or_default();
        let mut ports: Vec<u16> =
            exposed.keys().filter_map(|port| port.trim_end_matches("/tcp").parse().ok()).collect();
        ports.sort();
        ports.dedup();

        let stop_signal = match self.stop_signal {
            Some(name) if !name.is_empty() => Some(signal_number(&name).ok_or(Problem::UnknownSignal(name))?),
            _ => None,
        };

        let variables = self.env.iter().flatten().filter_map(|variable| variable.split_once('='));
        Ok(Config {
            entrypoint: self.entrypoint.unwrap_or_default(),
            command: self.cmd.unwrap_or_default(),
            env: variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect::<BTreeMap<_, _>>(),
            user: self.user.unwrap_or_default(),
            folder: self.working_dir.unwrap_or_default(),
            health_check: self.healthcheck.and_then(|check| check.words(self.shell.unwrap_or_default())),
            ports,
            volumes: self.volumes.unwrap_or_default().into_keys().collect(),
            stop_signal,
        })
    }
}

impl HealthCheck {
    fn words(&self, mut shell: Vec<String>) -> Option<Vec<String>> {
        let (form, words) = self.test.as_ref()?.split_first()?;
        if words.is_empty() {
            return None;
        }
        if shell.is_empty() {
            shell = vec!["/bin/sh".to_owned(), "-c".to_owned()];
        }

        match form.as_str() {
            "CMD" => Some(words.to_vec()),
            "CMD-SHELL" => Some([&shell, words].concat()),
            _ => None,
        }
    }
}

/// Accepts `SIGINT`, `int`, `2` and `SIGRTMIN+3`.
fn signal_number(text: &str) -> Option<i32> {
    const NAMES: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT STOP \
                         TSTP TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS";
    const RTMIN: i32 = 34;
    const RTMAX: i32 = 64;

    let text = text.to_ascii_uppercase();
    let name = text.strip_prefix("SIG").unwrap_or(&text);
    if let Some((_, number)) = NAMES.split(' ').zip(1..).find(|(known, _)| *known == name) {
        return Some(number);
    }

    let (base, offset) = match name.split_at_checked("RTMIN".len()) {
        Some(("RTMIN", offset)) => (RTMIN, offset),
        Some(("RTMAX", offset)) => (RTMAX, offset),
        _ => (0, name),
    };
    let number = if offset.is_empty() { base } else { base.checked_add(offset.parse().ok()?)? };
    (1..=RTMAX).contains(&number).then_some(number)
}
