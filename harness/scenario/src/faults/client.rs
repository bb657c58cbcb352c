//! Faults of the built-in clients.

use std::ops::Range;

use ferret_record::FaultKind;
use schemars::JsonSchema;
use serde::Deserialize;

use super::{Capability, DEFAULTS, Fault, Overlap, format::format_duration};
use crate::{
    Action, ChannelEnd, ClientFault, ClientKind,
    steps::StepChecker,
    values::{At, DurationText, Field, Name, names},
    write::{quoted, time},
};

pub(super) const FAULTS: &[Fault] = &[SLOW_CONSUMER, CLIENT_CRASH, CHURN, CHANNEL_CLOSE, IGNORE_FLOW];

pub(crate) const SLOW_CONSUMER: Fault = Fault {
    kind: FaultKind::SlowConsumer,
    examples: &[(
        "clients run slowly, so they read and settle deliveries late",
        r#"{ at = "5s", slow-consumer = { client = "con", poll = "100ms" }, for = "6s" }"#,
    )],
    needs: Some(Capability::BuiltinClients),
    hit_label: ("delayed", "poll"),
    overlap: Overlap::Adds,
    no_effect: "no task had to wait",
    parse: |checker, step| {
        let table = step.slow_consumer.value()?;
        let poll = checker.positive_duration(&table.poll, None);
        let client = checker.group(table.client.0.as_ref()?)?;
        Some(Action::Client { client, trouble: ClientFault::Slow { poll: poll? } })
    },
    write: |action, _| {
        let Action::Client { client, trouble: ClientFault::Slow { poll } } = action else { unreachable!() };
        format!("{{ client = {}, poll = {} }}", quoted(client), time(*poll))
    },
    describe: |action, _| {
        let Action::Client { client, trouble: ClientFault::Slow { poll } } = action else { unreachable!() };
        format!("slow the {client} clients to {} per poll", format_duration(*poll))
    },
    ..DEFAULTS
};

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["client", "poll"]))]
pub(crate) struct SlowConsumerTable {
    /// The name of a group of publishers, consumers or getters.
    client: Field<String>,
    /// The CPU time that each poll of a client takes.
    poll: Field<DurationText>,
}

pub(crate) const CLIENT_CRASH: Fault = Fault {
    kind: FaultKind::ClientCrash,
    examples: &[(
        "clients exit without closing their connections, and restart when the fault ends",
        r#"{ at = "5s", client-crash = { client = "con" }, for = "2s" }"#,
    )],
    notes: "Requires `client = \"native\"` under `[run]`, which is the default.",
    needs: Some(Capability::BuiltinClients),
    hit_label: ("crashed", "client"),
    overlap: Overlap::Holds,
    no_effect: "no such client was running",
    parse: |checker, step| {
        let At { value: table, span } = step.client_crash.0.as_ref()?;
        let help = "the lapin client's thread cannot be ended from outside; use `churn`";
        checker.require_native_client(span, "only the native client can crash", help);
        let client = checker.group(table.client.0.as_ref()?)?;
        Some(Action::Client { client, trouble: ClientFault::Crash })
    },
    write: |action, _| {
        let Action::Client { client, trouble: ClientFault::Crash } = action else { unreachable!() };
        format!("{{ client = {} }}", quoted(client))
    },
    describe: |action, _| {
        let Action::Client { client, trouble: ClientFault::Crash } = action else { unreachable!() };
        format!("crash the {client} clients")
    },
    ..DEFAULTS
};

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["client"]))]
pub(crate) struct ClientTable {
    /// The name of a group of publishers, consumers or getters.
    client: Field<String>,
}

pub(crate) const CHURN: Fault = Fault {
    kind: FaultKind::Churn,
    examples: &[(
        "all connections of a client group are reset repeatedly",
        r#"{ at = "5s", churn = { client = "con", every = "500ms" }, for = "6s" }"#,
    )],
    needs: Some(Capability::BuiltinClients),
    hit_label: ("reset", "connection"),
    no_effect: "no connection was established",
    parse: |checker, step| {
        let table = step.churn.value()?;
        let every = checker.positive_duration(&table.every, None);
        let client = checker.group(table.client.0.as_ref()?)?;
        Some(Action::Client { client, trouble: ClientFault::Churn { every: every? } })
    },
    write: |action, _| {
        let Action::Client { client, trouble: ClientFault::Churn { every } } = action else { unreachable!() };
        format!("{{ client = {}, every = {} }}", quoted(client), time(*every))
    },
    describe: |action, _| {
        let Action::Client { client, trouble: ClientFault::Churn { every } } = action else { unreachable!() };
        format!("break the connections of the {client} clients every {}", format_duration(*every))
    },
    ..DEFAULTS
};

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["every"]))]
pub(crate) struct ChurnTable {
    /// The name of a group of publishers, consumers or getters.
    pub(crate) client: Field<String>,
    /// A process of `[[processes]]`, instead of `client`.
    pub(crate) process: Field<String>,
    /// The interval at which the connections break.
    pub(crate) every: Field<DurationText>,
}

pub(crate) const CHANNEL_CLOSE: Fault = Fault {
    kind: FaultKind::ChannelClose,
    examples: &[(
        "publishers' channels close with publishes unconfirmed; the connection stays open unless a message is \
         truncated",
        r#"{ at = "5s", channel-close = { client = "pub", every = "500ms", how = "error" }, for = "6s" }"#,
    )],
    notes: "Requires `client = \"native\"` under `[run]`, which is the default.",
    needs: Some(Capability::BuiltinClients),
    hit_label: ("ended", "channel"),
    overlap: Overlap::Strongest,
    no_effect: "the fault closed no channel",
    parse: |checker, step| {
        let At { value: table, span } = step.channel_close.0.as_ref()?;
        let help = "Ferret's lapin adapter does not close channels; use `churn`";
        checker.require_native_client(span, "only the native client supports `channel-close`", help);
        let how = table.how.name().and_then(ChannelEnd::from_name).unwrap_or(ChannelEnd::Clean);
        let every = checker.positive_duration(&table.every, None);
        let client = checker.publishing_group(table.client.0.as_ref()?)?;
        Some(Action::Client { client, trouble: ClientFault::ChannelClose { how, every: every? } })
    },
    write: |action, _| {
        let Action::Client { client, trouble: ClientFault::ChannelClose { how, every } } = action else {
            unreachable!()
        };
        let how = if *how == ChannelEnd::Clean { String::new() } else { format!(", how = {}", quoted(how.name())) };
        format!("{{ client = {}, every = {}{how} }}", quoted(client), time(*every))
    },
    describe: |action, _| {
        let Action::Client { client, trouble: ClientFault::ChannelClose { how, every } } = action else {
            unreachable!()
        };
        let what = match how {
            ChannelEnd::Clean => "close the channels of",
            ChannelEnd::Error => "cause channel errors on",
            ChannelEnd::Half => "truncate messages of",
        };
        format!("{what} the {client} clients every {}", format_duration(*every))
    },
    ..DEFAULTS
};

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["client", "every"]))]
pub(crate) struct ChannelCloseTable {
    /// The name of a publisher group.
    client: Field<String>,
    /// The interval at which each publisher's channel is closed.
    every: Field<DurationText>,
    /// `clean`: the client closes the channel. `error`: the client refers to a missing queue, so the broker closes the
    /// channel. `half`: the client closes the channel in the middle of a message, so the broker closes the connection.
    /// Default `clean`.
    how: Field<Name<names::ChannelEndName>>,
}

pub(crate) const IGNORE_FLOW: Fault = Fault {
    kind: FaultKind::IgnoreFlow,
    examples: &[(
        "publishers ignore connection.blocked and their own limit on unconfirmed publishes",
        r#"{ at = "5s", ignore-flow = { client = "pub" }, for = "6s", may-miss = true }"#,
    )],
    notes: "Without this fault, a publisher has at most `in-flight` unconfirmed publishes, and stops on \
            `connection.blocked`. Requires `client = \"native\"` under `[run]`, which is the default.",
    needs: Some(Capability::BuiltinClients),
    hit_label: ("forced", "message"),
    overlap: Overlap::Holds,
    no_effect: "no client of the group was under backpressure",
    parse: |checker, step| {
        let At { value: table, span } = step.ignore_flow.0.as_ref()?;
        let help = "lapin always obeys flow control; use the native client";
        checker.require_native_client(span, "only the native client can ignore flow control", help);
        let client = checker.publishing_group(table.client.0.as_ref()?)?;
        Some(Action::Client { client, trouble: ClientFault::IgnoreFlow })
    },
    write: |action, _| {
        let Action::Client { client, trouble: ClientFault::IgnoreFlow } = action else { unreachable!() };
        format!("{{ client = {} }}", quoted(client))
    },
    describe: |action, _| {
        let Action::Client { client, trouble: ClientFault::IgnoreFlow } = action else { unreachable!() };
        format!("make the {client} clients ignore backpressure")
    },
    ..DEFAULTS
};

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["client"]))]
pub(crate) struct PublisherTable {
    /// The name of a publisher group.
    client: Field<String>,
}

impl StepChecker<'_> {
    /// Returns the name of a publisher group, or reports that there is no such publisher group.
    fn publishing_group(&mut self, client: &At<String>) -> Option<String> {
        let group = self.group(client)?;
        let known: Vec<&str> = self.publishers.iter().map(|group| group.name.as_str()).collect();
        if known.contains(&group.as_str()) {
            return Some(group);
        }
        let help = match known.first() {
            Some(_) => format!("name one of {}", known.join(", ")),
            None => "the scenario has no publishers".to_owned(),
        };
        self.problems.add(&client.span, format!("`{group}` does not publish"), "not a publisher group", Some(help));
        None
    }

    fn require_native_client(&mut self, span: &Range<usize>, message: &str, help: &str) {
        if self.run.client != ClientKind::Native {
            let help = Some(help.to_owned());
            self.problems.add(span, message, "`client` under `[run]` is not `native`", help);
        }
    }
}
