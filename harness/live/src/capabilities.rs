//! Declares the capabilities of each live backend, and finds the steps and thresholds that it does not support.

use ferret_engine::Support;
use ferret_scenario::{
    ClientKind, Scenario, Step, Threshold,
    faults::Capability::{
        BuiltinClients, FileData, GracefulStop, Kill, LogEvents, Machine, Packets, Pause, PeerLinks, QueueRoles,
        WallClock, Wipe,
    },
};

use super::{Broker, existing::Commands, machine::is_preload_available};

impl Broker {
    /// Returns the capabilities of a run on this broker. `has_app` is true if an application replaces the built-in
    /// clients.
    pub fn support(&self, has_app: bool) -> Support {
        let cluster = match self {
            Self::Warren(_) => local_processes(),
            Self::RabbitMq(_) => {
                local_processes().without(&[Wipe], "RabbitMQ does not let a wiped node rejoin under its old name")
            }
            Self::Existing(_, commands) => existing_cluster(commands),
        };
        cluster
            .without(&[Packets], "TCP hides duplicated and reordered packets")
            .without(&[LogEvents], "real nodes do not report snapshots or log compaction to Ferret")
            .only_if(BuiltinClients, !has_app, "it needs the scenario's own clients, which an application replaces")
    }
}

fn local_processes() -> Support {
    let support = Support::only(&[
        PeerLinks,
        Kill,
        GracefulStop,
        Pause,
        Wipe,
        Machine,
        WallClock,
        FileData,
        BuiltinClients,
        QueueRoles,
    ]);
    if is_preload_available() {
        return support;
    }
    support.without(&[Machine, WallClock, FileData], "this build has no preload library, which needs Linux with glibc")
}

fn existing_cluster(Commands { kill, start, pause, resume }: &Commands) -> Support {
    Support::only(&[Kill, Pause, BuiltinClients])
        .only_if(Kill, kill.is_some() && start.is_some(), "it needs `--kill` and `--start`")
        .only_if(Pause, pause.is_some() && resume.is_some(), "it needs `--pause` and `--resume`")
        .without(&[PeerLinks], "the traffic between the nodes does not pass through Ferret")
        .without(&[GracefulStop, Wipe, Machine, WallClock, FileData], "it needs nodes that Ferret has started")
        .without(&[QueueRoles], "Ferret does not know the queue leaders of an existing cluster")
}

/// Returns `scenario` adapted to a live run. It uses the native client, and omits [`unsupported_steps`],
/// [`unsupported_thresholds`] and the swarm.
pub fn supported_scenario(scenario: &Scenario, broker: &Broker, has_app: bool) -> Scenario {
    let mut scenario = scenario.clone();
    let skipped: Vec<u32> = unsupported_steps(&scenario, broker, has_app).into_iter().map(|step| step.number).collect();
    scenario.steps.retain(|step| !skipped.contains(&step.number));
    scenario.expect.thresholds.retain(|threshold| !threshold.metric.needs_node_state());
    let had_swarm = scenario.swarm.take().is_some();
    scenario.run.client = ClientKind::Native;
    if matches!(broker, Broker::Existing(..)) {
        // Do not change the policies of an existing cluster. Queue arguments carry the same settings.
        scenario.queues.iter_mut().for_each(|queue| queue.rules.by_policy = false);
    }
    if had_swarm || !skipped.is_empty() {
        scenario.expect.effective_faults = scenario.expect.effective_faults.min(scenario.steps.len() as u64);
    }
    scenario
}

/// Returns the steps that cannot run on `broker`. `has_app` is true if an application replaces the built-in clients.
pub fn unsupported_steps<'a>(scenario: &'a Scenario, broker: &Broker, has_app: bool) -> Vec<&'a Step> {
    scenario.steps.iter().filter(|step| refusal(scenario, step, broker, has_app).is_some()).collect()
}

/// Names `step` and the reason why it cannot run on `broker`. Built-in clients run beside the processes of a scenario.
pub fn refusal(scenario: &Scenario, step: &Step, broker: &Broker, has_app: bool) -> Option<String> {
    let reason = broker.support(has_app && !scenario.has_processes()).refusal(&step.needs())?;
    let suffix = if step.trigger.is_some() { ", with its trigger" } else { "" };
    Some(format!("{}{suffix} ({reason})", step.action.kind()))
}

/// Returns the thresholds that a live run cannot check, because they need the nodes' internal metrics.
pub fn unsupported_thresholds(scenario: &Scenario) -> impl Iterator<Item = &Threshold> {
    scenario.expect.thresholds.iter().filter(|threshold| threshold.metric.needs_node_state())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Program;

    #[test]
    fn a_step_is_refused_for_its_fault_option_target_or_trigger() {
        let warren = Broker::Warren(Program::new("w".into()));
        let rabbitmq = Broker::RabbitMq(Program::new("r".into()));
        let commands = Commands { kill: Some("true".into()), start: Some("true".into()), ..Commands::default() };
        let existing = Broker::Existing(Vec::new(), commands);
        for (step, broker, has_app, reason) in [
            ("at = '1s', wipe.node = 'n1'", &warren, true, None),
            ("at = '1s', wipe.node = 'n1'", &rabbitmq, false, Some("wipe (RabbitMQ does not")),
            ("at = '1s', back-up.node = 'n1'", &warren, false, Some("only the simulation")),
            ("at = '1s', pause.node = 'n1'", &existing, false, Some("`--pause`")),
            ("at = '1s', rolling-restart.node = 'all'", &existing, false, None),
            ("at = '1s', rolling-restart = { node = 'all', how = 'stop' }", &existing, false, Some("has started")),
            ("at = '1s', kill.node = 'leader:q'", &existing, false, Some("queue leaders")),
            ("after.acked = 1, kill.node = 'n1'", &warren, false, None),
            ("after.acked = 1, kill.node = 'n1'", &warren, true, None),
            ("when = 'compacted:q', kill.node = 'n1'", &warren, false, Some("compaction")),
        ] {
            let text = format!(
                "version = 1\nname = 's'\nrun = {{ duration = '9s' }}\ncluster = {{ nodes = 3 }}\n\
                 queues = [{{ name = 'q' }}]\ntimeline = {{ steps = [{{ {step} }}] }}"
            );
            let scenario = Scenario::parse_for_application("s.toml", &text).expect(step);
            let found = refusal(&scenario, &scenario.steps[0], broker, has_app);
            assert_eq!(found.is_some(), reason.is_some(), "{step}: {found:?}");
            assert!(found.unwrap_or_default().contains(reason.unwrap_or_default()), "{step}");
        }
    }
}
