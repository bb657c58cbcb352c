//! Queues with `type = "stream"`, and what the built-in clients cannot do with them.

use ferret_events::QueueRules;

use crate::{
    AckMode, Action, AdminAction, Consumers, OnCancel, Queue, QueueKind, Request, Scenario, check::Checker,
    file::QueueTable, trigger::span, values::At,
};

impl Scenario {
    pub(crate) fn has_streams(&self) -> bool {
        self.queues.iter().any(Queue::is_stream)
    }

    /// Returns whether a publisher names a stream that has consumers. Other streams may be meant to stay empty.
    pub fn publishes_to_stream_consumers(&self) -> bool {
        let mut of_streams = self.consumers.iter().filter(|group| self.queues[group.queue].is_stream());
        of_streams.any(|consumers| self.publishers.iter().any(|publishers| publishers.queue == consumers.queue))
    }

    pub fn has_stream_consumers(&self) -> bool {
        self.consumers.iter().any(|group| self.queues[group.queue].is_stream())
    }
}

/// Why a scenario cannot have one of its streams.
struct Conflict {
    label: String,
    help: String,
}

impl Conflict {
    fn new(label: impl Into<String>, help: impl Into<String>) -> Self {
        Self { label: label.into(), help: help.into() }
    }

    fn of_key(key: &str, group: &str) -> Self {
        Self::new(format!("the `{key}` of `{group}` does not work on a stream"), format!("leave `{key}` out"))
    }
}

impl Checker<'_> {
    pub(crate) fn check_streams(&mut self, tables: &[At<QueueTable>], scenario: &Scenario) {
        for (index, At { value: table, .. }) in tables.iter().enumerate() {
            let Some(span) = span(&table.kind).filter(|_| table.kind.name() == Some(QueueKind::Stream.name())) else {
                continue;
            };
            let conflict = of_cluster(scenario)
                .or_else(|| of_settings(table, &scenario.queues[index]))
                .or_else(|| of_clients(scenario, index));
            if let Some(Conflict { label, help }) = conflict {
                let message = format!("`{}` cannot be a stream", scenario.queues[index].name);
                self.problems.add(span, message, label, Some(help));
            }
        }
    }
}

fn of_cluster(scenario: &Scenario) -> Option<Conflict> {
    if !scenario.uses_rabbitmq() {
        return Some(Conflict::new("Warren has no streams", "write `broker = \"rabbitmq\"` under `[cluster]`"));
    }
    if scenario.has_processes() {
        return Some(Conflict::new("the scenario has `[[processes]]`", "let your application declare its stream"));
    }

    let step = scenario.steps.iter().find(|step| {
        matches!(step.action, Action::Wipe { .. } | Action::Operate { admin_action: AdminAction::AddMember, .. })
    })?;
    let label = format!("the `{}` in line {} leaves a node without its replica", step.action.kind(), step.line);
    Some(Conflict::new(label, "test that step without a stream"))
}

fn of_settings(table: &QueueTable, queue: &Queue) -> Option<Conflict> {
    if table.group_size.0.is_some() {
        return Some(Conflict::new("a stream has a replica on each node", "leave `group-size` out"));
    }
    if queue.rules != QueueRules::default() {
        let help = "keep only `name`, `type` and `may-lose-unsynced`";
        return Some(Conflict::new("it has a TTL, a limit or another option of queues", help));
    }
    None
}

fn of_clients(scenario: &Scenario, stream: usize) -> Option<Conflict> {
    let getters = scenario.getters.iter().map(|group| (&group.name, group.queue));
    let lockers = scenario.lockers.iter().map(|group| (&group.name, group.queue));
    if let Some((name, _)) = getters.chain(lockers).find(|(_, queue)| *queue == stream) {
        return Some(Conflict::new(format!("`{name}` removes messages from it"), "use `[[consumers]]`"));
    }

    let removes = |request: &Request| {
        matches!(request, Request::Purge | Request::Delete | Request::DeleteIfEmpty | Request::DeleteIfUnused)
    };
    if let Some(group) = scenario.admins.iter().find(|it| it.queue == stream && it.requests.iter().any(removes)) {
        let label = format!("`{}` purges or deletes it", group.name);
        return Some(Conflict::new(label, "keep only the requests about bindings and exchanges"));
    }

    // A stream converts the properties of a message, and ignores its TTL.
    for group in scenario.publishers.iter().filter(|group| group.properties || group.expires.is_some()) {
        let mut bindings = group.exchange.iter().flat_map(|exchange| scenario.exchanges[*exchange].numbered());
        if group.queue == stream || bindings.any(|(binding, _)| binding.queue == stream) {
            let key = if group.properties { "properties" } else { "expires" };
            return Some(Conflict::of_key(key, &group.name));
        }
    }

    scenario.consumers.iter().find_map(|group| {
        let name = &group.name;
        if group.habits.forward == Some(stream) {
            return Some(Conflict::of_key("forward", name));
        }
        if group.also.contains(&stream) {
            return Some(Conflict::new(format!("`{name}` has it under `also`"), "give it a group of its own"));
        }
        let key = unsupported_key(group).filter(|_| group.queue == stream)?;
        Some(Conflict::of_key(key, name))
    })
}

/// A consumer of a stream needs a prefetch limit, and its acks only give it credit.
fn unsupported_key(group: &Consumers) -> Option<&'static str> {
    let keys = [
        ("ack = \"auto\"", group.ack == AckMode::Auto),
        ("prefetch = 0", group.prefetch == 0),
        ("requeue", group.requeue > 0.0),
        ("reject", group.reject > 0.0),
        ("channels", group.channels > 1),
        ("also", !group.also.is_empty()),
        ("forward", group.habits.forward.is_some()),
        ("priority", group.habits.priority != 0),
        ("transactions", group.habits.transactions),
        ("on-cancel", group.habits.on_cancel != OnCancel::Finish),
    ];
    keys.into_iter().find(|(_, is_set)| *is_set).map(|(key, _)| key)
}
