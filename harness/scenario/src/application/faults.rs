//! Faults that target a process of the application or its connections.
//!
//! To add one:
//! 1. In this file, add its variant, its descriptor, and its entries in `ProcessFault::ALL` and `process_keys`.
//! 2. Add its key in `step_table.rs`.
//! 3. Inject it in `run/faults.rs` of `ferret-app`.
//! 4. If it acts on single frames, handle it in `proxy/relay/` of that crate.
//!
//! A swarm and an exploration choose from their own lists. The first version of the swarm must not get new faults.

use std::{ops::Range, time::Duration};

use ferret_record::FaultKind;
use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    hosts::DnsOptions,
    link::{LinkFault, LinkOptions},
};
use crate::{
    Action,
    faults::{Capability, DEFAULTS, Fault, format_duration},
    step_table::StepTable,
    steps::StepChecker,
    text::{problem::suggestion, toml_writer::inline_table},
    values::{At, Field},
    write::{quoted, time},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub enum ProcessFault {
    Kill,
    Stop,
    Pause,
    Restart,
    Reset,
    Churn,
    BlackHole,
    LoseConfirm,
    LoseAck,
    Nack,
    Cancel,
    Block,
    Refuse,
    CloseOnAccept,
    Forget,
    DelayPublish,
    ConsumerTimeout,
    DiskStall,
    Deploy,
    PowerLoss,
    FailDns,
    ChangeDns,
    /// `reset` with `side = "client"`.
    ClientReset,
    /// A fault between two processes.
    Link(LinkFault),
}

/// The fault of a step, with its target.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ProcessAction {
    pub fault: ProcessFault,
    /// A group, or one process of a group. `None` targets the whole application.
    pub process: Option<String>,
    /// The queue whose consumers `cancel` targets.
    pub queue: Option<String>,
    /// The interval of `churn`.
    pub every: Option<Duration>,
    pub link: LinkOptions,
    pub dns: DnsOptions,
}

/// The syntax and the texts of one fault.
pub(crate) struct Descriptor {
    pub(crate) fault: Fault,
    /// Precedes the target in a description.
    pub(super) verb: &'static str,
    pub(super) summary: &'static str,
}

/// A fault that ends by itself.
pub(super) const INSTANT: Fault = Fault { accepts_for: false, ..LASTING };
/// A fault that accepts `for`.
pub(super) const LASTING: Fault = Fault {
    write: |action, _| of_process(action).table(),
    describe: |action, _| of_process(action).describe(None),
    ..DEFAULTS
};

const NOT_RUNNING: &str = "the process was not running";
const NOT_CONNECTED: &str = "the process had no connection";
const NO_LOOKUP: &str = "the process looked up no host name that the step affects";
const NOT_CONNECTING: &str = "the process had no connection, and tried to open none";

impl ProcessFault {
    /// The faults of one process and of its connections to the broker.
    pub const ALL: [Self; 23] = {
        use ProcessFault::*;
        [
            Kill,
            PowerLoss,
            Stop,
            Deploy,
            Pause,
            DiskStall,
            Restart,
            Reset,
            ClientReset,
            Churn,
            BlackHole,
            Refuse,
            CloseOnAccept,
            Forget,
            FailDns,
            ChangeDns,
            LoseConfirm,
            LoseAck,
            Nack,
            DelayPublish,
            Cancel,
            ConsumerTimeout,
            Block,
        ]
    };

    /// Returns [`Self::ALL`], and then the faults of links.
    pub fn with_links() -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().chain(LinkFault::ALL.map(Self::Link))
    }

    pub(crate) fn descriptor(self) -> &'static Descriptor {
        match self {
            Self::Link(fault) => fault.descriptor(),
            Self::Kill => &Descriptor {
                fault: Fault { kind: FaultKind::Kill, no_effect: NOT_RUNNING, ..LASTING },
                verb: "kill",
                summary: "the process and its children get SIGKILL",
            },
            Self::PowerLoss => &Descriptor {
                fault: Fault {
                    kind: FaultKind::PowerLoss,
                    needs: Some(Capability::SimulatedDisk),
                    no_effect: NOT_RUNNING,
                    ..LASTING
                },
                verb: "cut the power of",
                summary: "the process is killed, and loses its unsynced writes; only in virtual \
                          time",
            },
            Self::Stop => &Descriptor {
                fault: Fault { kind: FaultKind::Stop, no_effect: NOT_RUNNING, ..LASTING },
                verb: "stop",
                summary: "the process gets SIGTERM, and SIGKILL after 10 s",
            },
            Self::Pause => &Descriptor {
                fault: Fault { kind: FaultKind::Pause, no_effect: NOT_RUNNING, ..LASTING },
                verb: "pause",
                summary: "the process and its children are suspended, as by SIGSTOP",
            },
            Self::Restart => &Descriptor {
                fault: Fault { kind: FaultKind::Restart, no_effect: "the process was running", ..INSTANT },
                verb: "start",
                summary: "a process that is down is started",
            },
            Self::Reset => &Descriptor {
                fault: Fault { kind: FaultKind::Reset, no_effect: NOT_CONNECTED, ..INSTANT },
                verb: "cut the connections of",
                summary: "the process loses its connections",
            },
            Self::ClientReset => &Descriptor {
                fault: Fault { kind: FaultKind::Reset, no_effect: NOT_CONNECTED, ..LASTING },
                verb: "cut only the client's side of the connections of",
                summary: "with `side = \"client\"`, the broker keeps its side, with its exclusive queues and \
                          deliveries, until its heartbeat timeout or the end of the step",
            },
            Self::Churn => &Descriptor {
                fault: Fault { kind: FaultKind::Churn, no_effect: NOT_CONNECTED, ..LASTING },
                verb: "repeatedly cut the connections of",
                summary: "the connections are cut at an interval",
            },
            Self::BlackHole => &Descriptor {
                fault: Fault { kind: FaultKind::BlackHole, no_effect: "no data was sent", ..LASTING },
                verb: "stall the connections of",
                summary: "no data passes between the process and the cluster",
            },
            Self::LoseConfirm => &Descriptor {
                fault: Fault { kind: FaultKind::LoseConfirm, no_effect: "no confirm was sent", ..INSTANT },
                verb: "lose the next confirm of",
                summary: "the connection breaks before the next confirm arrives, so the queue has the message",
            },
            Self::LoseAck => &Descriptor {
                fault: Fault { kind: FaultKind::LoseAck, no_effect: "no ack was sent", ..INSTANT },
                verb: "lose the next ack of",
                summary: "the connection breaks before the next ack reaches the broker, so the message is redelivered",
            },
            Self::Nack => &Descriptor {
                fault: Fault { kind: FaultKind::Nack, no_effect: "nothing was published in confirm mode", ..LASTING },
                verb: "nack the next publish of",
                summary: "the next publish in confirm mode, or with `for` each one, reaches no queue and gets basic.nack",
            },
            Self::DelayPublish => &Descriptor {
                fault: Fault {
                    kind: FaultKind::DelayPublish,
                    no_effect: "no publish overtook another one in confirm mode",
                    ..LASTING
                },
                verb: "delay the next publish of",
                summary: "the next publish in confirm mode waits for its queues, so publishes to other queues are \
                          confirmed first",
            },
            Self::Refuse => &Descriptor {
                fault: Fault { kind: FaultKind::Refuse, no_effect: NOT_CONNECTING, ..LASTING },
                verb: "cut and refuse the connections of",
                summary: "the process loses its connections, and every node refuses new ones",
            },
            Self::CloseOnAccept => &Descriptor {
                fault: Fault { kind: FaultKind::CloseOnAccept, no_effect: NOT_CONNECTING, ..LASTING },
                verb: "cut the connections, and close the new ones, of",
                summary: "the process loses its connections, and new ones are accepted and closed, as by a load \
                          balancer without a backend",
            },
            Self::Forget => &Descriptor {
                fault: Fault { kind: FaultKind::Forget, no_effect: "the process had no idle connection", ..LASTING },
                verb: "forget the idle connections of",
                summary: "each idle connection ends without a sign to the process, which learns of it when it next \
                          sends something; the step ends then",
            },
            Self::FailDns => &Descriptor {
                fault: Fault {
                    kind: FaultKind::FailDns,
                    needs: Some(Capability::HostNames),
                    no_effect: NO_LOOKUP,
                    ..LASTING
                },
                verb: "fail the lookups of",
                summary: "lookups of `host`, or of all names, get a temporary failure; only in virtual time",
            },
            Self::ChangeDns => &Descriptor {
                fault: Fault {
                    kind: FaultKind::ChangeDns,
                    needs: Some(Capability::HostNames),
                    no_effect: NO_LOOKUP,
                    ..LASTING
                },
                verb: "resolve",
                summary: "`host` resolves to the nodes or processes in `to`; only in virtual time",
            },
            Self::ConsumerTimeout => &Descriptor {
                fault: Fault { kind: FaultKind::ConsumerTimeout, no_effect: "no delivery was unacked", ..INSTANT },
                verb: "time out the unacked deliveries of",
                summary: "the broker closes each channel that has an unacked delivery, as after its consumer timeout",
            },
            Self::DiskStall => &Descriptor {
                fault: Fault {
                    kind: FaultKind::DiskStall,
                    needs: Some(Capability::SimulatedDisk),
                    no_effect: "the process changed no file",
                    ..LASTING
                },
                verb: "stall the disk of",
                summary: "each thread that changes a file waits until the step ends; only in virtual time",
            },
            Self::Deploy => &Descriptor {
                fault: Fault { kind: FaultKind::Deploy, no_effect: NOT_RUNNING, ..LASTING },
                verb: "start a replacement beside",
                summary: "a new process starts beside the old one, which is stopped at once, or with `for` when the \
                          step ends",
            },
            Self::Cancel => &Descriptor {
                fault: Fault {
                    kind: FaultKind::Cancel,
                    no_effect: "there was no consumer that accepts basic.cancel",
                    ..INSTANT
                },
                verb: "cancel the consumers of",
                summary: "the broker cancels the consumers with basic.cancel; `queue` selects those of one queue",
            },
            Self::Block => &Descriptor {
                fault: Fault { kind: FaultKind::Block, no_effect: "nothing was published", ..LASTING },
                verb: "block the publishers of",
                summary: "a connection that publishes gets connection.blocked and is no longer read, as in a resource alarm",
            },
        }
    }

    pub fn key(self) -> &'static str {
        self.descriptor().fault.key()
    }

    pub fn summary(self) -> &'static str {
        self.descriptor().summary
    }

    /// Returns the reason to report if the fault had no effect.
    pub fn no_effect(self) -> &'static str {
        self.descriptor().fault.no_effect
    }

    pub(crate) fn accepts_for(self) -> bool {
        self.descriptor().fault.accepts_for
    }

    /// Returns whether a swarm may draw a `for`. Its `fail-request` hits one request, which stored seeds rely on.
    pub(crate) fn lasts_in_swarm(self) -> bool {
        self.accepts_for() && self != Self::Link(LinkFault::FailRequest)
    }

    /// Returns a step for a process `billing`.
    pub fn example(self) -> String {
        let every = (self == Self::Churn).then_some(Duration::from_millis(500));
        let action = match self {
            Self::Link(fault) => fault.example(),
            _ => ProcessAction { every, dns: DnsOptions::example(self), ..ProcessAction::new(self, "billing") },
        };
        format!("{{ at = \"2s\", {}{} }}", action.to_toml(), if self.accepts_for() { ", for = \"2s\"" } else { "" })
    }
}

impl ProcessAction {
    pub fn new(fault: ProcessFault, process: &str) -> Self {
        Self {
            fault,
            process: Some(process.to_owned()),
            queue: None,
            every: None,
            link: LinkOptions::default(),
            dns: DnsOptions::default(),
        }
    }

    pub fn describe(&self, lasts: Option<Duration>) -> String {
        let process = match self.fault {
            ProcessFault::Link(fault) => self.describe_link(fault, lasts),
            ProcessFault::FailDns | ProcessFault::ChangeDns => self.describe_dns(),
            _ => self.process.as_deref().unwrap_or("the application").to_owned(),
        };
        let queue = self.queue.as_ref().map(|queue| format!(" on {queue}")).unwrap_or_default();
        let verb = match (self.fault, lasts) {
            (ProcessFault::Nack, Some(_)) => "nack the publishes of",
            (ProcessFault::Link(LinkFault::FailRequest), Some(_)) => "keep failing from",
            (ProcessFault::Deploy, None) => "replace",
            (fault, _) => fault.descriptor().verb,
        };
        let lasts = lasts.map(|lasts| format!(" for {}", format_duration(lasts))).unwrap_or_default();
        format!("{verb} {process}{queue}{lasts}")
    }

    /// Returns the key and the value as they are written in a step.
    pub(crate) fn to_toml(&self) -> String {
        format!("{} = {}", self.fault.key(), self.table())
    }

    fn table(&self) -> String {
        if let ProcessFault::Link(fault) = self.fault {
            return inline_table(&self.link_fields(fault));
        }
        if matches!(self.fault, ProcessFault::FailDns | ProcessFault::ChangeDns) {
            return self.dns_table();
        }
        let process = self.process.as_deref().map(quoted);
        let queue = self.queue.as_deref().map(quoted);
        let side = (self.fault == ProcessFault::ClientReset).then(|| quoted("client"));
        inline_table(&[("process", process), ("side", side), ("queue", queue), ("every", self.every.map(time))])
    }
}

fn of_process<N>(action: &Action<N>) -> &ProcessAction {
    action.of_process().expect("a descriptor is called only with its own kind of action")
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct ProcessTargetTable {
    /// A process of `[[processes]]`. Default: the whole application.
    process: Field<String>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct CancelTable {
    /// A process of `[[processes]]`. Default: the whole application.
    process: Field<String>,
    /// Only the consumers of this queue are cancelled. Default: all consumers.
    queue: Field<String>,
}

/// A key of a step under which a process can be the target.
pub(crate) struct ProcessKey<'a> {
    pub(crate) fault: ProcessFault,
    pub(crate) span: &'a Range<usize>,
    process: &'a Field<String>,
    /// If the fault has other kinds of target: their keys, and whether one of them is set.
    other: Option<(&'static str, bool)>,
}

impl ProcessKey<'_> {
    pub(crate) fn is_only_for_processes(&self) -> bool {
        self.other.is_none()
    }

    pub(crate) fn targets_process(&self) -> bool {
        self.process.0.is_some() || self.other.is_none_or(|(_, is_set)| !is_set)
    }
}

impl StepTable {
    pub(crate) fn process_keys(&self) -> Vec<ProcessKey<'_>> {
        use ProcessFault::*;
        let mut keys = Vec::new();
        let mut add = |fault, span, process, other| keys.push(ProcessKey { fault, span, process, other });
        for (fault, field) in [
            (Kill, &self.kill),
            (PowerLoss, &self.power_loss),
            (Pause, &self.pause),
            (Restart, &self.restart),
            (BlackHole, &self.black_hole),
        ] {
            if let Some(At { value, span }) = &field.0 {
                add(fault, span, &value.process, Some(("`node`", value.node.0.is_some())));
            }
        }
        for (fault, field) in [
            (Stop, &self.stop),
            (LoseConfirm, &self.lose_confirm),
            (LoseAck, &self.lose_ack),
            (Nack, &self.nack),
            (Block, &self.block),
            (Refuse, &self.refuse),
            (CloseOnAccept, &self.close_on_accept),
            (Forget, &self.forget),
            (DelayPublish, &self.delay_publish),
            (ConsumerTimeout, &self.consumer_timeout),
            (Deploy, &self.deploy),
        ] {
            if let Some(At { value, span }) = &field.0 {
                add(fault, span, &value.process, None);
            }
        }
        if let Some(At { value, span }) = &self.disk_stall.0 {
            add(DiskStall, span, &value.process, Some(("`node`", value.node.0.is_some())));
        }
        if let Some(At { value, span }) = &self.reset.0 {
            let is_set = value.node.0.is_some() || value.client.0.is_some();
            let fault = if value.side.name() == Some("client") { ClientReset } else { Reset };
            add(fault, span, &value.process, Some(("`node`, `client`", is_set)));
        }
        if let Some(At { value, span }) = &self.churn.0 {
            add(Churn, span, &value.process, Some(("`client`", value.client.0.is_some())));
        }
        if let Some(At { value, span }) = &self.cancel.0 {
            add(Cancel, span, &value.process, None);
        }
        if let Some(At { value, span }) = &self.fail_dns.0 {
            add(FailDns, span, &value.process, None);
        }
        if let Some(At { value, span }) = &self.change_dns.0 {
            add(ChangeDns, span, &value.process, None);
        }
        keys
    }
}

impl StepChecker<'_> {
    pub(crate) fn process_action(&mut self, key: &ProcessKey<'_>, step: &StepTable) -> Option<ProcessAction> {
        if let Some((others, is_set)) = key.other.filter(|(_, is_set)| *is_set == key.process.0.is_some()) {
            let what = format!("`{}`", key.fault.key());
            let keys = format!("{others} or `process`");
            self.report_not_exactly_one_key(is_set, key.span, &what, &keys);
            return None;
        }
        if let Some(what) = step.disk_stall.value().and_then(|table| table.what.0.as_ref()) {
            let help = "leave `what` out: every change of a file waits".to_owned();
            self.problems.add(&what.span, "this key does not apply to a process", "it is for nodes", Some(help));
        }
        Some(ProcessAction {
            fault: key.fault,
            process: self.process(key.process),
            queue: step.cancel.value().and_then(|table| table.queue.value().cloned()),
            every: step.churn.value().and_then(|table| self.positive_duration(&table.every, None)),
            link: LinkOptions::default(),
            dns: self.dns_options(step),
        })
    }

    /// Returns the name in `field`, and reports it if it is not that of a process or a group.
    pub(super) fn process(&mut self, field: &Field<String>) -> Option<String> {
        field.0.as_ref().map(|at| self.process_name(at))
    }

    pub(super) fn process_name(&mut self, At { value: name, span }: &At<String>) -> String {
        let groups = self.processes;
        if !groups.iter().any(|group| group.name == *name || group.instances().contains(name)) {
            let known: Vec<&str> = groups.iter().map(|group| group.name.as_str()).collect();
            let help = match known.is_empty() {
                true => "add `[[processes]]` with this `name` and a `command`".to_owned(),
                false => suggestion(name, &known),
            };
            self.problems.add(span, format!("unknown process `{name}`"), "no such `[[processes]]`", Some(help));
        }
        name.clone()
    }
}
