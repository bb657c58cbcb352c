//! Applies policy changes to queues, as operations in each affected queue's log.
//!
//! A new queue starts with the policies in force at its declaration, so it never runs without them.

use super::{Inner, OPERATION_BYTES};
use crate::{
    platform::{GroupId, Platform},
    queue::{Operation, QueueState},
    routing::{Arguments, MatchBudget, split},
};

impl<P: Platform> Inner<P> {
    /// Updates the queues that this node leads or hosts to match the policies.
    ///
    /// Called when policies change, and on every tick because leadership may have moved. If pattern matching exhausts
    /// its budget, the remaining queues wait for the next call.
    pub(super) fn apply_policies(&self) {
        let mut found = false;
        let budget = MatchBudget::for_one_tick();
        {
            let meta = &self.meta.borrow().state;
            let policies = meta.policies();
            let policy_hash = policies.hash();
            self.queues.borrow_mut().activate_for_policies(policy_hash);
            for (&group, queue) in self.queues.borrow_mut().active_mut() {
                if queue.policy_hash == Some(policy_hash) || !self.leads(group) {
                    continue;
                }
                if budget.is_spent() {
                    break;
                }
                let Some((name, record)) = meta.queue_of(group) else { continue };
                let (vhost, name) = split(name);
                let declared = planted!(self.platform, &record.spec.arguments, PolicyReplaces => &Arguments::new());
                let arguments = policies.in_force(vhost, name, declared);
                if rules_match(&queue.state, &arguments) {
                    queue.policy_hash = Some(policy_hash);
                } else if !queue.pending.contains(|it| matches!(it, Operation::Rule { .. })) {
                    queue.pending.push(Operation::Rule { arguments }, OPERATION_BYTES);
                    found = true;
                }
            }
        }
        if found {
            self.flush();
        }
        let changed: Vec<(GroupId, Arguments)> = {
            let meta = &self.meta.borrow().state;
            self.transient.borrow_mut().take_policy_changes(meta.policies(), &MatchBudget::for_one_tick())
        };
        for (group, arguments) in planted!(self.platform, changed, PolicySkipsTransient => Vec::new()) {
            self.apply_local(group, self.session, Operation::Rule { arguments });
        }
    }
}

/// Returns whether the queue's rules already match `arguments`.
pub(super) fn rules_match(state: &QueueState, arguments: &Arguments) -> bool {
    state.rules().with_arguments(arguments) == *state.rules()
}
