//! Validates operator steps: leadership transfers, voter changes and membership changes.

use ferret_text::problem::{closest, suggestion};
use warren_platform::NodeId;

use super::{
    Action, AdminAction, Target,
    step_table::StepTable,
    steps::StepChecker,
    values::{At, Field, TargetText},
};

impl StepChecker<'_> {
    /// Parses an action that changes the cluster's members, or a queue's leader or voters.
    pub(super) fn operator_action(&mut self, table: &StepTable) -> Option<Action<Vec<Target>>> {
        if let Field(Some(at)) = &table.add_member {
            let node = at.value.node.0.as_ref().and_then(|node| self.spare(node))?;
            return Some(Action::Operate { node: vec![node], admin_action: AdminAction::AddMember });
        }
        if let Field(Some(at)) = &table.remove_member {
            let node = at.value.node.0.as_ref().and_then(|node| self.one_node(node))?;
            return Some(Action::Operate { node: vec![node], admin_action: AdminAction::RemoveMember });
        }
        let (queue, node, admin_action): (_, _, fn(usize) -> AdminAction) =
            if let Field(Some(at)) = &table.transfer_leader {
                (&at.value.queue, &at.value.to, |queue| AdminAction::TransferLeader { queue })
            } else if let Field(Some(at)) = &table.grow {
                (&at.value.queue, &at.value.node, |queue| AdminAction::Grow { queue })
            } else if let Field(Some(at)) = &table.shrink {
                (&at.value.queue, &at.value.node, |queue| AdminAction::Shrink { queue })
            } else {
                return None;
            };
        let queue = queue.0.as_ref().and_then(|queue| self.queue(queue));
        let node = node.0.as_ref().and_then(|node| self.one_node(node));
        Some(Action::Operate { node: vec![node?], admin_action: admin_action(queue?) })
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
    fn one_node(&mut self, at: &At<TargetText>) -> Option<Target> {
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
