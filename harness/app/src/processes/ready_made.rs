//! Supports the commands of `[services]`, `[[load]]` and SQL checks: their placeholders, their start and their end.

use std::{collections::BTreeMap, path::Path};

use ferret_analysis::ledger::recording::{Recording, SECOND, Time};
use ferret_scenario::{
    Scenario,
    application::{Command, Ready},
    environment::Variables,
};

use super::{Services, instance::Instance};
use crate::{
    host::Host,
    services::{Installation, NOTE, find_scripts},
};

/// A process without `ready` has declared its queues this long after its last new connection or subscription.
const SETTLE_TIME: Time = SECOND;
/// A load does not wait longer for such a process, which may connect only when it has work.
const START_TIME: Time = 10 * SECOND;

/// Returns the values of `${NAME}` that only the words of a command have.
pub fn placeholders(scenario: &Scenario, host: &impl Host) -> Variables {
    let mut values = BTreeMap::from_iter([("FERRET_PROGRAM".to_owned(), crate::services::program().to_owned())]);
    if scenario.application.commands().any(|command| command.internal_verb().is_some()) {
        let time = if host.has_virtual_time() { "virtual" } else { "real" };
        values.insert("FERRET_TIME".to_owned(), time.to_owned());
        // On an existing cluster, its URL decides the virtual host.
        let vhost = scenario.chosen_vhost().filter(|_| host.shared_cluster_run().is_none());
        values.insert("FERRET_VHOST".to_owned(), vhost.unwrap_or_default());
    }
    values
}

/// Returns why a ready-made server cannot start in `folder`, as far as that is known before the run.
pub fn find_problem(command: &Command, folder: &Path, has_own_path: bool) -> Option<String> {
    let name = command.internal_option("--name").next()?;
    let kind = command.internal_option("--kind").find_map(|kind| kind.parse().ok())?;
    let missing = Installation::find(kind).err().filter(|_| !has_own_path);
    let scripts = command.internal_option("--script").filter(|path| !path.contains("${"));
    let unreadable = || scripts.map(|path| folder.join(path)).find_map(|path| find_scripts(&path).err());
    let why = missing.map(|error| error.to_string()).or_else(|| unreadable().map(|error| error.to_string()))?;
    Some(format!("the service `{name}` cannot start: {why}"))
}

impl Services {
    /// Returns whether the group is a load that must give its dependencies time to declare their queues. A message that
    /// reached only some of those would be missing in a correct application.
    pub(super) fn is_early_load(&self, group: usize) -> bool {
        let group = &self.groups[group];
        let is_load = self.instances[group.instances.clone()].iter().any(|it| it.spec.is_simple_load());
        let mut dependencies =
            group.depends_on.iter().flat_map(|it| &self.instances[self.groups[*it].instances.clone()]);
        let recorder = &self.launcher.recorder;
        is_load && dependencies.any(|instance| is_starting(instance, &recorder.read(), recorder.now()))
    }

    /// Fails each load that still has something to send, although the application has had its time to recover.
    pub fn fail_unfinished_loads(&mut self) {
        for load in self.instances.iter_mut().filter(|it| it.spec.is_simple_load() && it.is_alive()) {
            load.failure = Some(format!("{} had not finished when Ferret stopped waiting", load.owner.name));
            load.failure_output = load.output.borrow().tail();
        }
    }

    /// Returns the notes that the ready-made servers have printed at their first start, and those about readiness.
    pub fn notes(&self) -> Vec<String> {
        let servers = self.instances.iter().filter(|it| it.spec.command.internal_verb() == Some("serve"));
        let note = |server: &Instance| {
            let first = server.output.borrow().lines().into_iter().next()?;
            Some(format!("In {}, {}", server.owner.name, first.text.strip_prefix(NOTE)?))
        };
        servers.filter_map(note).chain(self.unready.iter().cloned()).collect()
    }
}

fn is_starting(instance: &Instance, recording: &Recording, now: Time) -> bool {
    if instance.spec.ready != Ready::Started {
        return false;
    }
    let name = instance.owner.name.as_str();
    let connections = recording.connections.iter().filter(|it| it.service() == Some(name)).map(|it| it.opened);
    let consumers = recording.consumers.iter().filter(|it| recording.client_name(it.channel) == name);
    let has_settled = connections.chain(consumers.map(|it| it.asked)).max().is_some_and(|at| now >= at + SETTLE_TIME);
    let has_had_time = instance.lives.first().is_some_and(|life| now >= life.from_ns + START_TIME);
    !(has_settled || has_had_time || instance.is_over())
}
