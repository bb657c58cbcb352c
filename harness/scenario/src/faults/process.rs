//! Faults that end, suspend or slow a node's process.

use std::time::Duration;

use ferret_record::FaultKind;
use schemars::JsonSchema;
use serde::Deserialize;

use super::{Capability, DEFAULTS, Fault, FaultOption, Overlap, format::format_duration, write_node};
use crate::{
    Action, MachineFault,
    values::{DurationText, Field, Name, OneOrMany, names},
    write::time,
};

pub(super) const FAULTS: &[Fault] =
    &[KILL, POWER_LOSS, KILL_ERLANG_PROCESS, WIPE, RESTART, ROLLING_RESTART, PAUSE, SLOW_CPU];

pub(crate) const KILL: Fault = Fault {
    kind: FaultKind::Kill,
    examples: &[(
        "the process is killed; unsynced writes survive in the page cache",
        r#"{ at = "5s", kill = { node = "leader:orders" }, for = "3s" }"#,
    )],
    notes: "The node is started again when the step ends. A live run sends SIGKILL.",
    needs: Some(Capability::Kill),
    may_stop_node: true,
    overlap: Overlap::Holds,
    no_effect: "the node was not running",
    parse: |checker, step| Some(Action::Kill { node: checker.targets(&step.kill.value()?.node)? }),
    write: write_node,
    describe: |action, _| {
        let Action::Kill { node } = action else { unreachable!() };
        format!("kill {node}")
    },
    ..DEFAULTS
};

pub(crate) const POWER_LOSS: Fault = Fault {
    kind: FaultKind::PowerLoss,
    examples: &[(
        "the machine loses power; unsynced writes are lost or torn, sector by sector",
        r#"{ at = "5s", power-loss = { node = "all" }, for = "3s" }"#,
    )],
    notes: "In the simulation, a sector that is being written may be lost entirely, including its synced data. A \
            live run sends SIGKILL, hides the closed connections from peers, and [undoes unsynced \
            writes](../guides/service-faults.md).",
    needs: Some(Capability::Machine),
    may_stop_node: true,
    overlap: Overlap::Holds,
    no_effect: "the node was not running",
    parse: |checker, step| Some(Action::PowerLoss { node: checker.targets(&step.power_loss.value()?.node)? }),
    write: write_node,
    describe: |action, _| {
        let Action::PowerLoss { node } = action else { unreachable!() };
        format!("cut the power of {node}")
    },
    ..DEFAULTS
};

pub(crate) const KILL_ERLANG_PROCESS: Fault = Fault {
    kind: FaultKind::KillErlangProcess,
    examples: &[(
        "the Erlang process that has just made a step is killed; its node keeps running",
        concat!(
            r#"{ after = { step = 9, node = "n1", name = "ra_log_wal syncs quorum/*.wal" }, "#,
            r#"kill-erlang-process = { node = "n1" } }"#
        ),
    )],
    notes: "It needs a [`step`](../guides/explore-the-broker.md#aim-at-a-step) of the same node as its trigger. The \
            process is killed when it next waits, which is at the latest in its next file operation.",
    needs: Some(Capability::ErlangProcesses),
    accepts_for: false,
    no_effect: "the process had already ended",
    parse: |checker, step| {
        checker.machine_fault(&step.kill_erlang_process.value()?.node, Some(MachineFault::KillErlangProcess))
    },
    write: write_node,
    describe: |action, _| {
        let Action::Trouble { node, .. } = action else { unreachable!() };
        format!("kill an Erlang process of {node}")
    },
    ..DEFAULTS
};

pub(crate) const WIPE: Fault = Fault {
    kind: FaultKind::Wipe,
    examples: &[(
        "the machine loses power and restarts with an empty disk",
        r#"{ at = "5s", wipe = { node = "one-follower:orders" }, for = "3s", may-miss = true }"#,
    )],
    notes: "A wiped voter cannot vote until it has caught up. No broker can recover from the loss of a \
            majority's disks. A live run sends SIGKILL and empties the data folder. This fault destroys synced \
            data, so `invariants = [\"all\"]` does not require `durability`. On RabbitMQ, an operator then \
            [replaces the node](../guides/operations.md#steps-of-an-operator), unless `replace` is false.",
    needs: Some(Capability::Wipe),
    may_stop_node: true,
    overlap: Overlap::Holds,
    no_effect: "the node was not running",
    parse: |checker, step| {
        let table = step.wipe.value()?;
        Some(Action::Wipe { node: checker.targets(&table.node)?, replace: table.replace.or(true) })
    },
    write: |action, _| {
        let Action::Wipe { node, replace } = action else { unreachable!() };
        format!("{{ node = {node}{} }}", if *replace { "" } else { ", replace = false" })
    },
    describe: |action, _| {
        let Action::Wipe { node, .. } = action else { unreachable!() };
        format!("wipe the disk of {node}")
    },
    ..DEFAULTS
};

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["node"]))]
pub(crate) struct WipeTable {
    node: Field<OneOrMany>,
    /// On RabbitMQ: whether the cluster forgets the node before it starts, and then gives it its replicas back. With
    /// false, the node only starts with its empty disk. Default true.
    replace: Field<bool>,
}

pub(crate) const RESTART: Fault = Fault {
    kind: FaultKind::Restart,
    examples: &[("a node that is down is started", r#"{ at = "8s", restart = { node = "all" } }"#)],
    notes: "An earlier step must be able to take a node down.",
    needs: Some(Capability::Kill),
    accepts_for: false,
    overlap: Overlap::Ends,
    no_effect: "the node was already running",
    parse: |checker, step| Some(Action::Restart { node: checker.targets(&step.restart.value()?.node)? }),
    write: write_node,
    describe: |action, _| {
        let Action::Restart { node } = action else { unreachable!() };
        format!("restart {node}")
    },
    ..DEFAULTS
};

pub(crate) const ROLLING_RESTART: Fault = Fault {
    kind: FaultKind::RollingRestart,
    examples: &[(
        "nodes are killed, or asked to stop (`how = \"stop\"`), and started one after the other",
        r#"{ at = "5s", rolling-restart = { node = "all", down = "1s", pause = "2s" } }"#,
    )],
    notes: "The nodes restart in the order of the list. A node that does not stop gracefully is killed after 20 s, \
            or after 30 s in a live run. A live run, and one on RabbitMQ, waits for each node to boot. With `from` \
            under `[cluster]` or `--upgrade-from`, this is a rolling upgrade.",
    needs: Some(Capability::Kill),
    option: Some(FaultOption {
        text: "how = \"stop\"",
        is_set: |action| matches!(action, Action::RollingRestart { stop: true, .. }),
        needs: Capability::GracefulStop,
    }),
    accepts_for: false,
    overlap: Overlap::Holds,
    no_effect: "no node was restarted",
    parse: |checker, step| {
        let table = step.rolling_restart.value()?;
        let down = checker.positive_duration(&table.down, Some(Duration::from_secs(1)));
        let pause = checker.positive_duration(&table.pause, Some(Duration::from_secs(2)));
        let stop = table.how.name() == Some("stop");
        Some(Action::RollingRestart { node: checker.targets(&table.node)?, down: down?, pause: pause?, stop })
    },
    write: |action, _| {
        let Action::RollingRestart { node, down, pause, stop } = action else { unreachable!() };
        let how = if *stop { ", how = \"stop\"" } else { "" };
        format!("{{ node = {node}, down = {}, pause = {}{how} }}", time(*down), time(*pause))
    },
    describe: |action, _| {
        let Action::RollingRestart { node, down, stop, .. } = action else { unreachable!() };
        let how = if *stop { "stop and start" } else { "restart" };
        format!("{how} {node} one by one, each down for {}", format_duration(*down))
    },
    ..DEFAULTS
};

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["node"]))]
pub(crate) struct RollingTable {
    node: Field<OneOrMany>,
    /// How long each node stays down. Default 1s.
    down: Field<DurationText>,
    /// The time between starting one node and stopping the next. Default 2s.
    pause: Field<DurationText>,
    /// How to stop each node: `kill` it immediately, or `stop` it gracefully. Default `kill`.
    how: Field<Name<names::StopName>>,
}

pub(crate) const PAUSE: Fault = Fault {
    kind: FaultKind::Pause,
    examples: &[(
        "the process is suspended, as by SIGSTOP; its timers fire late",
        r#"{ at = "5s", pause = { node = "leader:orders" }, for = "4s" }"#,
    )],
    notes: "A live run sends SIGSTOP and SIGCONT.",
    needs: Some(Capability::Pause),
    overlap: Overlap::Holds,
    no_effect: "no task was runnable during the fault",
    parse: |checker, step| Some(Action::Pause { node: checker.targets(&step.pause.value()?.node)? }),
    write: write_node,
    describe: |action, _| {
        let Action::Pause { node } = action else { unreachable!() };
        format!("pause {node}")
    },
    ..DEFAULTS
};

pub(crate) const SLOW_CPU: Fault = Fault {
    kind: FaultKind::SlowCpu,
    examples: &[(
        "each poll of a task takes `poll` of CPU time",
        r#"{ at = "5s", slow-cpu = { node = "leader:orders", poll = "2ms" }, for = "6s" }"#,
    )],
    notes: "A live run delays each wake-up of the process by `poll`.",
    needs: Some(Capability::Machine),
    hit_label: ("delayed", "poll"),
    overlap: Overlap::Adds,
    no_effect: "no task had to wait",
    parse: |checker, step| {
        let table = step.slow_cpu.value()?;
        let poll = checker.positive_duration(&table.poll, None);
        checker.machine_fault(&table.node, poll.map(|poll| MachineFault::SlowCpu { poll }))
    },
    write: |action, _| {
        let Action::Trouble { node, trouble: MachineFault::SlowCpu { poll } } = action else { unreachable!() };
        format!("{{ node = {node}, poll = {} }}", time(*poll))
    },
    describe: |action, _| {
        let Action::Trouble { node, trouble: MachineFault::SlowCpu { poll } } = action else { unreachable!() };
        format!("slow the CPU of {node} to {} per poll", format_duration(*poll))
    },
    ..DEFAULTS
};

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["node", "poll"]))]
pub(crate) struct SlowCpuTable {
    node: Field<OneOrMany>,
    /// The CPU time that each poll of a task takes.
    poll: Field<DurationText>,
}
