//! Actions on the whole cluster: an operator's changes of leaders, voters and members, and `heal`.

use ferret_record::FaultKind;
use schemars::JsonSchema;
use serde::Deserialize;
use warren_platform::NodeId;

use super::{Capability, DEFAULTS, Fault, Overlap, runbook::RUNBOOK, write_node};
use crate::{
    Action, AdminAction, MachineFault, Target,
    steps::StepChecker,
    text::problem::{closest, suggestion},
    values::{At, Field, TargetText},
    write::quoted,
};

pub(super) const FAULTS: &[Fault] = &[TRANSFER_LEADER, GROW, SHRINK, ADD_MEMBER, REMOVE_MEMBER, DRAIN, RUNBOOK];

pub(crate) const DRAIN: Fault = Fault {
    kind: FaultKind::Drain,
    examples: &[(
        "an operator drains a node for maintenance, and revives it when the step ends",
        r#"{ at = "2s", drain = { node = "leader:orders" }, for = "8s" }"#,
    )],
    notes: "`graceful-drain` checks a drain that lasts at least 7 s. Warren refuses to drain its last node in service. \
            RabbitMQ gets [`rabbitmq-upgrade drain`](../guides/operations.md#steps-of-an-operator).",
    needs: Some(Capability::Maintenance),
    hit_label: ("drained", "node"),
    overlap: Overlap::Holds,
    no_effect: "the step was too short, the node was down, or no other node was in service",
    parse: |checker, step| checker.machine_fault(&step.drain.value()?.node, Some(MachineFault::Drain)),
    write: write_node,
    describe: |action, _| {
        let Action::Trouble { node, .. } = action else { unreachable!() };
        format!("drain {node}")
    },
    ..DEFAULTS
};

pub(crate) const TRANSFER_LEADER: Fault = Fault {
    kind: FaultKind::TransferLeader,
    examples: &[(
        "an operator transfers a queue's leadership to another voter",
        r#"{ at = "5s", transfer-leader = { queue = "orders", to = "one-follower:orders" } }"#,
    )],
    needs: Some(Capability::Admin),
    accepts_for: false,
    no_effect: "there was no such node",
    parse: |checker, step| {
        let table = step.transfer_leader.value()?;
        checker.queue_request(&table.queue, &table.to, |queue| AdminAction::TransferLeader { queue })
    },
    write: |action, queues| {
        let Action::Operate { node, admin_action: AdminAction::TransferLeader { queue } } = action else {
            unreachable!()
        };
        format!("{{ queue = {}, to = {node} }}", quoted(&queues[*queue].name))
    },
    describe: |action, cluster| {
        let Action::Operate { node, admin_action: AdminAction::TransferLeader { queue } } = action else {
            unreachable!()
        };
        format!("make {node} the leader of {}", cluster.queues[*queue].name)
    },
    ..DEFAULTS
};

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["queue", "to"]))]
pub(crate) struct TransferTable {
    queue: Field<String>,
    /// The new leader. The target must select a single node.
    to: Field<TargetText>,
}

pub(crate) const GROW: Fault = Fault {
    kind: FaultKind::Grow,
    examples: &[(
        "an operator promotes a learner of a queue to voter",
        r#"{ at = "5s", grow = { queue = "orders", node = "one-learner:orders" } }"#,
    )],
    needs: Some(Capability::Admin),
    accepts_for: false,
    no_effect: "there was no such node",
    parse: |checker, step| {
        let table = step.grow.value()?;
        checker.queue_request(&table.queue, &table.node, |queue| AdminAction::Grow { queue })
    },
    write: |action, queues| {
        let Action::Operate { node, admin_action: AdminAction::Grow { queue } } = action else { unreachable!() };
        format!("{{ queue = {}, node = {node} }}", quoted(&queues[*queue].name))
    },
    describe: |action, cluster| {
        let Action::Operate { node, admin_action: AdminAction::Grow { queue } } = action else { unreachable!() };
        format!("promote {node} to voter of {}", cluster.queues[*queue].name)
    },
    ..DEFAULTS
};

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["queue", "node"]))]
pub(crate) struct VoterTable {
    queue: Field<String>,
    /// The voter to add or remove. The target must select a single node.
    node: Field<TargetText>,
}

pub(crate) const SHRINK: Fault = Fault {
    kind: FaultKind::Shrink,
    examples: &[(
        "an operator demotes a voter of a queue; a leader transfers leadership first",
        r#"{ at = "5s", shrink = { queue = "orders", node = "leader:orders" } }"#,
    )],
    needs: Some(Capability::Admin),
    accepts_for: false,
    no_effect: "there was no such node",
    parse: |checker, step| {
        let table = step.shrink.value()?;
        checker.queue_request(&table.queue, &table.node, |queue| AdminAction::Shrink { queue })
    },
    write: |action, queues| {
        let Action::Operate { node, admin_action: AdminAction::Shrink { queue } } = action else { unreachable!() };
        format!("{{ queue = {}, node = {node} }}", quoted(&queues[*queue].name))
    },
    describe: |action, cluster| {
        let Action::Operate { node, admin_action: AdminAction::Shrink { queue } } = action else { unreachable!() };
        format!("remove {node} from the voters of {}", cluster.queues[*queue].name)
    },
    ..DEFAULTS
};

pub(crate) const ADD_MEMBER: Fault = Fault {
    kind: FaultKind::AddMember,
    examples: &[(
        "an operator starts a spare and adds it to the cluster, as a replica of every queue and a metadata voter",
        r#"{ at = "5s", add-member = { node = "spare" } }"#,
    )],
    notes: "Requires `spares` under `[cluster]`. On RabbitMQ, the node has no replicas until a `grow`.",
    needs: Some(Capability::Admin),
    accepts_for: false,
    no_effect: "there was no such node",
    parse: |checker, step| {
        let table = step.add_member.value()?;
        let node = checker.spare(table.node.0.as_ref()?)?;
        Some(Action::Operate { node: vec![node], admin_action: AdminAction::AddMember })
    },
    write: write_node,
    describe: |action, _| {
        let Action::Operate { node, .. } = action else { unreachable!() };
        format!("add {node} to the cluster")
    },
    ..DEFAULTS
};

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["node"]))]
pub(crate) struct MemberTable {
    /// The single node to add or remove. In `add-member`, `spare` selects the first spare that no earlier step adds.
    node: Field<TargetText>,
}

pub(crate) const REMOVE_MEMBER: Fault = Fault {
    kind: FaultKind::RemoveMember,
    examples: &[(
        "an operator removes a node permanently; a learner, if there is one, replaces it as voter",
        r#"{ at = "5s", remove-member = { node = "leader:orders" } }"#,
    )],
    notes: "A `heal` does not start a removed node. RabbitMQ does not replace its replicas.",
    needs: Some(Capability::Admin),
    accepts_for: false,
    may_stop_node: true,
    no_effect: "there was no such node",
    parse: |checker, step| {
        let table = step.remove_member.value()?;
        let node = checker.one_node(table.node.0.as_ref()?)?;
        Some(Action::Operate { node: vec![node], admin_action: AdminAction::RemoveMember })
    },
    write: write_node,
    describe: |action, _| {
        let Action::Operate { node, .. } = action else { unreachable!() };
        format!("remove {node} from the cluster")
    },
    ..DEFAULTS
};

pub(crate) const HEAL: Fault = Fault {
    kind: FaultKind::Heal,
    examples: &[("every fault ends and every node is started", r#"{ at = "12s", heal = "all" }"#)],
    notes: "Ferret also heals all faults at the end of the load.",
    needs: None,
    accepts_for: false,
    overlap: Overlap::Ends,
    no_effect: "no fault was active and no node was down",
    parse: |_, _| Some(Action::Heal),
    write: |_, _| quoted("all"),
    describe: |_, _| "heal everything".into(),
    ..DEFAULTS
};

impl StepChecker<'_> {
    fn queue_request(
        &mut self,
        queue: &Field<String>,
        node: &Field<TargetText>,
        request: fn(usize) -> AdminAction,
    ) -> Option<Action<Vec<Target>>> {
        let queue = queue.0.as_ref().and_then(|queue| self.queue(queue));
        let node = node.0.as_ref().and_then(|node| self.one_node(node));
        Some(Action::Operate { node: vec![node?], admin_action: request(queue?) })
    }

    /// Returns the index of the named queue, or reports that it is unknown.
    fn queue(&mut self, at: &At<String>) -> Option<usize> {
        let names: Vec<&str> = self.roles.queues.iter().map(|queue| queue.name.as_str()).collect();
        let found = names.iter().position(|name| *name == at.value);
        if found.is_none() {
            let help = match closest(&at.value, names.iter().copied()) {
                Some(name) => format!("did you mean `{name}`?"),
                None => suggestion(&at.value, &names),
            };
            let message = format!("unknown queue `{}`", at.value);
            self.problems.add(&at.span, message, "no such `[[queues]]`", Some(help));
        }
        found
    }

    /// Parses a target that must be a spare node.
    fn spare(&mut self, at: &At<TargetText>) -> Option<Target> {
        let target = self.roles.target(at.value.as_ref(), &at.span, self.problems)?;
        if let Target::Node(named) = target
            && named.0 > self.roles.nodes
        {
            let mut spares = (named.0..=self.roles.nodes + self.roles.spares).map(NodeId);
            // A node can join only once, so `spare` selects the next unused spare.
            let next = spares.find(|spare| at.value.as_ref() == "spare" && !self.joining.contains(spare));
            let node = next.unwrap_or(named);
            self.joining.insert(node);
            return Some(Target::Node(node));
        }
        let help = if self.roles.spares == 0 {
            "write `spares = 1` under `[cluster]`, and `node = \"spare\"` here".to_owned()
        } else {
            format!("name a spare, such as `spare` or `n{}`", self.roles.nodes + 1)
        };
        self.problems.add(&at.span, "only a spare can join", "already a member", Some(help));
        None
    }

    /// Parses a target that must select a single node.
    pub(super) fn one_node(&mut self, at: &At<TargetText>) -> Option<Target> {
        let target = self.roles.target(at.value.as_ref(), &at.span, self.problems)?;
        if matches!(target, Target::Followers(_) | Target::Majority | Target::Minority | Target::All) {
            let help = "name one node, such as `one-follower:Q`, `one-learner:Q`, `any` or `n1`".to_owned();
            self.problems.add(
                &at.span,
                "this action requires a single node",
                "this target selects several nodes",
                Some(help),
            );
            return None;
        }
        Some(target)
    }
}
