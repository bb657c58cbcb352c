//! Policies that were in force for only a part of the run.
//!
//! A host reads the policies repeatedly, so the time of a change is known only to lie between two readings. Such a
//! policy therefore gives no message a fate. It only keeps Ferret from calling a missing message lost, and only if the
//! policy could have removed that message while it was in its queue.

use std::rc::Rc;

use ferret_events::QueueId;
use serde_json::{Value, json};

use super::{QueueRules, Topology, Window};
use crate::ledger::recording::{NEVER, Recorder, SECOND, Time};

/// A queue follows a policy a moment after the API shows it.
const APPLY_DELAY: Time = SECOND;

/// A reading of the policies that differs from the reading before it.
pub struct PolicyChange {
    /// The policies, in the format of a definitions export.
    pub export: Value,
    /// The change happened within this window.
    pub window: Window,
}

/// Records a host's readings of the policies.
pub struct PolicyWatch {
    recorder: Rc<Recorder>,
    /// When the last successful reading began.
    last_read: Time,
}

impl PolicyWatch {
    pub fn new(recorder: &Rc<Recorder>) -> Self {
        Self { recorder: Rc::clone(recorder), last_read: 0 }
    }

    pub fn now(&self) -> u64 {
        self.recorder.now()
    }

    /// Returns the number of the application's publishes so far.
    pub fn publishes(&self) -> usize {
        self.recorder.read().publishes.len()
    }

    /// Records the responses of `GET /api/policies` and `GET /api/operator-policies`. The requests began at `asked`.
    pub fn record(&mut self, asked: u64, policies: &[Value], operator_policies: &[Value]) {
        let parameter =
            |policy: &Value| json!({ "component": "operator_policy", "vhost": policy["vhost"], "value": policy });
        let parameters: Vec<Value> = operator_policies.iter().map(parameter).collect();
        let export = json!({ "policies": policies, "parameters": parameters });
        let window = Window::new(self.last_read, self.recorder.now().max(asked));
        let changes = &mut self.recorder.write().policy_changes;
        if changes.last().is_none_or(|last| last.export != export) {
            changes.push(PolicyChange { export, window });
        }
        self.last_read = asked;
    }
}

/// Returns when each of `changes` may have been in force.
pub(super) fn windows(changes: &[PolicyChange]) -> Vec<Window> {
    let ends = changes.iter().skip(1).map(|next| next.window.latest + APPLY_DELAY).chain([NEVER]);
    changes.iter().zip(ends).map(|(change, end)| Window::new(change.window.earliest, end)).collect()
}

/// The time that a missing message spent in a queue.
pub struct Residence {
    pub queue: QueueId,
    /// The queue that dead-lettered the message.
    pub source: Option<QueueId>,
    pub entered: Window,
    /// The message had left the queue by this time.
    pub gone: Time,
    pub deliveries: u64,
    pub is_confirmed: bool,
}

impl Topology<'_> {
    /// Returns why the fate of a missing message is not known, if a policy of a part of the run may have removed it.
    pub(crate) fn interim_policy(&self, residence: &Residence) -> Option<String> {
        let queue = match residence.source {
            _ if self.may_have_dropped(residence) => residence.queue,
            Some(source) if self.may_have_redirected(source, residence.entered) => source,
            _ => return None,
        };
        Some(format!(
            "the policy of {} changed during the run, and may have dropped them. Set policies before the run",
            self.recording.queue(queue)
        ))
    }

    /// Returns a hint for a loss on a cluster whose policies other clients can change.
    pub(crate) fn policy_caveat(&self) -> Option<&'static str> {
        if self.recording.sees_all_clients || !self.has_definitions {
            None
        } else if self.recording.policy_changes.is_empty() {
            Some("If a policy was set during the run, pass the broker's HTTP API with --api")
        } else {
            Some("Ferret read the policies during the run, and none explains the loss. It can miss a brief one")
        }
    }

    fn may_have_dropped(&self, residence: &Residence) -> bool {
        let entered = residence.entered.earliest;
        let steady = self.rules(residence.queue, residence.entered.latest);
        steady.interim.iter().any(|(in_force, rules)| {
            if in_force.earliest > residence.gone {
                return false;
            }
            // A queue that has expired stays deleted after the policy has ended.
            let may_be_deleted = rules.expires_ms.is_some() && rules.expires_ms != steady.expires_ms;
            let may_expire = rules.ttl_ms != steady.ttl_ms
                && rules.ttl().is_some_and(|ttl| entered + ttl <= residence.gone.min(in_force.latest));
            let may_be_exhausted = rules.delivery_limit != steady.delivery_limit
                && rules.delivery_limit.is_some_and(|limit| residence.deliveries >= limit);
            // The publisher gets a nack for a message that a full queue refuses.
            let was_accepted = rules.refuses && residence.is_confirmed && residence.source.is_none();
            let may_overflow = !was_accepted && self.is_newly_limited(rules, steady);
            let may_be_discarded = may_expire || may_be_exhausted || may_overflow;
            let was_discarded_in_time = entered <= in_force.latest && may_be_discarded;
            may_be_deleted || was_discarded_in_time
        })
    }

    /// Returns whether `rules` have another length limit than `steady`, which the run's messages can exceed.
    fn is_newly_limited(&self, rules: &QueueRules, steady: &QueueRules) -> bool {
        let publishes = &self.recording.publishes;
        let of_others = || self.recording.deliveries.iter().filter(|delivery| delivery.publish.is_none()).count();
        let is_too_long = |limit: u64| limit < (publishes.len() + of_others()) as u64;
        // The sizes of other producers' messages are not recorded.
        let is_too_large = |limit: u64| of_others() > 0 || limit < publishes.iter().map(|it| it.body.bytes).sum();
        let overflows_differently = rules.refuses != steady.refuses;
        let length_changed = overflows_differently || rules.length_max != steady.length_max;
        let bytes_changed = overflows_differently || rules.bytes_max != steady.bytes_max;
        let exceeds_length = length_changed && rules.length_max.is_some_and(is_too_long);
        let exceeds_bytes = || bytes_changed && rules.bytes_max.is_some_and(is_too_large);
        exceeds_length || exceeds_bytes()
    }

    /// Returns whether `source` may have sent its dead letters elsewhere, or nowhere, within the window.
    fn may_have_redirected(&self, source: QueueId, window: Window) -> bool {
        let steady = self.rules(source, window.earliest);
        steady.interim.iter().any(|(in_force, rules)| {
            let has_other_route = rules.dead_letter_exchange != steady.dead_letter_exchange
                || rules.dead_letter_key != steady.dead_letter_key;
            has_other_route && in_force.overlaps(window.earliest, window.latest)
        })
    }
}
