//! Scenarios whose processes only help the built-in clients, such as a load balancer or an operator's script.

use super::{Application, Role};
use crate::{Field, Metric, Problems, Scenario, Step};

impl Scenario {
    /// Returns whether the built-in clients are judged as in a scenario without processes.
    pub fn has_only_helpers(&self) -> bool {
        self.has_processes() && self.why_application().is_none()
    }

    /// Returns the scenario as its built-in clients see it.
    #[must_use]
    pub fn without_helpers(&self) -> Self {
        let application = Application { processes: Vec::new(), ..self.application.clone() };
        Self { application, ..self.clone() }
    }

    /// Returns the port of the process that `connect-through` names.
    pub fn balancer_port(&self) -> Option<u16> {
        let name = self.application.balancer.as_ref()?;
        self.application.processes.iter().find(|process| process.name == *name)?.port
    }

    /// Returns what makes this the test of an application.
    fn why_application(&self) -> Option<&'static str> {
        let Self { application, expect, .. } = self;
        let reasons = [
            (!self.has_builtin_clients(), "it has no built-in clients"),
            (
                application.processes.iter().any(|it| !matches!(it.role, Role::Helper | Role::Job)),
                "a process is no helper",
            ),
            (!application.checks.is_empty(), "it has `[[checks]]`"),
            (self.steps.iter().any(Step::needs_application), "a step is aimed at a process"),
            (self.swarm.is_some(), "it has a swarm"),
            (!expect.fates.0.is_empty(), "it has `fates`"),
            (expect.thresholds.iter().any(|it| it.metric == Metric::StandstillMax), "it limits `standstill.max`"),
            (self.definitions.file.is_some(), "it has `definitions`"),
            (application.credentials.is_some(), "it has `user` or `password`"),
        ];
        reasons.into_iter().find(|(applies, _)| *applies).map(|(_, reason)| reason)
    }

    /// Reads `connect-through`.
    pub(crate) fn set_balancer(&mut self, field: &Field<String>, problems: &mut Problems) {
        let Some(at) = &field.0 else { return };
        self.application.balancer = Some(at.value.clone());

        let processes = &self.application.processes;
        let mistake = match processes.iter().find(|process| process.name == at.value) {
            None => {
                let names = Vec::from_iter(processes.iter().map(|process| process.name.as_str()));
                Some(("no process has this name", format!("name one of `[[processes]]`: {}", names.join(", "))))
            }
            Some(process) if process.role != Role::Helper => {
                Some(("it is no helper", "add `role = \"helper\"` to it".to_owned()))
            }
            Some(process) if process.port.is_none() => {
                Some(("it has no port", "add the `port` on which it listens".to_owned()))
            }
            Some(_) => None,
        };
        if let Some((label, help)) = mistake {
            problems.add(&at.span, format!("cannot connect through `{}`", at.value), label, Some(help));
        } else if let Some(reason) = self.why_application() {
            let help = "an application connects to a load balancer itself: give it that address".to_owned();
            problems.add(&at.span, "`connect-through` is for built-in clients with only helpers", reason, Some(help));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(keys: &str, rest: &str) -> Result<Scenario, Vec<crate::Problem>> {
        let text = format!(
            "version = 1\nname = 's'\nrun.duration = '1s'\ncluster = {{ nodes = 1, connect-through = 'lb' }}\n\
             queues = [{{ name = 'q' }}]\npublishers = [{{ name = 'p', queue = 'q', rate = 1 }}]\n\
             processes = [{{ name = 'lb', command = ['haproxy'], {keys} }}]\n{rest}"
        );
        Scenario::parse("s.toml", &text)
    }

    #[test]
    fn clients_connect_only_through_a_helper_with_a_port() {
        let scenario = parse("role = 'helper', port = 5670", "").expect("it is valid");
        assert_eq!((scenario.has_only_helpers(), scenario.balancer_port()), (true, Some(5670)));
        let written = Scenario::parse("s.toml", &scenario.to_toml()).expect("the copy is valid");
        assert_eq!(written.balancer_port(), Some(5670));

        assert!(parse("role = 'helper'", "").is_err());
        assert!(parse("port = 5670", "").is_err());
        assert!(parse("role = 'helper', port = 5670", "checks = [{ name = 'c', command = ['true'] }]").is_err());
    }
}
