//! `tenant-isolation`: no message or request crosses a virtual host, and a refused request has no effect.
//!
//! The requests are sequential, so a model of each queue is enough. A request that reaches the wrong queue, or that
//! takes effect although it was refused, later shows as a foreign or a missing message.

use std::collections::BTreeMap;

use ferret_events::{
    History,
    tenant::{Call, Operation, Reply},
};
use ferret_record::{InvariantResult, WitnessEvent, WitnessKind};

use crate::{
    Invariant,
    analysis::{
        ledger::Ledger,
        verdict::{Judgement, Witness, seconds},
    },
};

/// A witness shows at most this many requests that may have removed a missing message.
const SUSPECTS_MAX: usize = 12;

#[derive(Default)]
struct Queue {
    /// The confirmed messages that no request is known to have removed, with the index of their publish.
    confirmed: BTreeMap<u64, usize>,
    /// How many of them the requests without an answer may have removed.
    unknown_removals: usize,
}

/// Checks the tenant client's `calls`. With `may_lose_data`, a missing message is not a violation.
pub fn check_tenants(calls: &[Call], may_lose_data: bool) -> InvariantResult {
    let checked = calls.iter().filter(|(_, reply, _)| matches!(reply, Reply::Message(_))).count() as u64;
    let (judgement, shown) = match find_violation(calls, may_lose_data) {
        Some((why, shown)) => {
            let (request, reply, at) = calls[shown[shown.len() - 1]];
            let explanation = format!("at {}, {} {}, {why}", seconds(at.0), request.user.name, request.describe(reply));
            (Judgement::violated(checked, Witness::new(explanation, Vec::new())), shown)
        }
        None => (Judgement::holds(checked), Vec::new()),
    };
    let event = |(request, reply, at): Call| WitnessEvent {
        at_ns: at.0,
        who: request.user.name.to_owned(),
        what: request.describe(reply),
        kind: WitnessKind::Client,
    };
    let witness = shown.into_iter().map(|index| event(calls[index])).collect();
    let mut result = judgement.into_result(Invariant::TenantIsolation, &Ledger::new(&History::default()));
    result.witness = witness;
    result
}

/// Returns a clause about the first wrong reply, and the calls that show it. The last one has that reply.
fn find_violation(calls: &[Call], may_lose_data: bool) -> Option<(&'static str, Vec<usize>)> {
    let mut queues = BTreeMap::<_, Queue>::new();
    let mut publishes = BTreeMap::new();
    for (index, &(request, reply, _)) in calls.iter().enumerate() {
        let queue = queues.entry((request.vhost, request.queue)).or_default();
        if let Operation::Publish(number) = request.operation {
            publishes.insert(number, index);
        }
        match (request.operation, reply) {
            (_, Reply::Refused) => {}
            (_, Reply::Unknown) if !request.is_permitted() => {}
            _ if !request.is_permitted() => return Some(("although the user has no permission for that", vec![index])),
            (Operation::Publish(number), Reply::Done) => _ = queue.confirmed.insert(number, index),
            (Operation::Get, Reply::Message(number)) => {
                let Some(&published) = publishes.get(&number) else {
                    return Some(("which no tenant published", vec![index]));
                };
                let (origin, answer, _) = calls[published];
                if (origin.vhost, origin.queue) != (request.vhost, request.queue) {
                    return Some(("which was published to another queue", vec![published, index]));
                } else if !origin.is_permitted() || answer == Reply::Refused {
                    return Some(("whose publish was not permitted", vec![published, index]));
                }
                queue.confirmed.remove(&number);
            }
            (Operation::Get, Reply::Nothing) if queue.confirmed.len() > queue.unknown_removals && !may_lose_data => {
                let published = *queue.confirmed.values().next_back()?;
                let suspects = (published..index).filter(|at| {
                    matches!(calls[*at].0.operation, Operation::Get | Operation::Purge | Operation::Delete)
                });
                let shown = [published].into_iter().chain(suspects.take(SUSPECTS_MAX)).chain([index]).collect();
                return Some(("although no permitted request had removed a confirmed message", shown));
            }
            (Operation::Get, Reply::Unknown) => queue.unknown_removals = queue.unknown_removals.saturating_add(1),
            (Operation::Purge | Operation::Delete, Reply::Unknown) => queue.unknown_removals = usize::MAX,
            (Operation::Purge | Operation::Delete, Reply::Done) => queue.confirmed.clear(),
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use ferret_events::{
        Nanos,
        tenant::{Operation::*, Reply::*, Request, User},
    };

    use super::*;

    const TELLER: User = User { name: "teller", vhost: "bank", configure: true, write: true, read: true };
    const SHOP: User = User { name: "shop", vhost: "/", ..TELLER };
    const VISITOR: User = User { name: "visitor", configure: false, write: false, read: false, ..TELLER };

    fn explanation(calls: &[(User, Operation, Reply)]) -> String {
        let call = |&(user, operation, reply): &(User, _, _)| {
            (Request { user, vhost: user.vhost, queue: "pay", operation }, reply, Nanos(0))
        };
        check_tenants(&calls.iter().map(call).collect::<Vec<_>>(), false).explanation.unwrap_or_default()
    }

    #[test]
    fn a_message_stays_in_its_virtual_host() {
        let got_by = |user| explanation(&[(TELLER, Publish(1), Done), (user, Get, Message(1))]);
        assert_eq!(got_by(TELLER), "");
        assert!(got_by(SHOP).ends_with("published to another queue"));
        assert!(got_by(VISITOR).ends_with("no permission for that"));
    }

    #[test]
    fn a_publish_without_permission_has_no_effect() {
        let sent_by = |user| explanation(&[(user, Publish(1), Unknown), (TELLER, Get, Message(1))]);
        assert_eq!(sent_by(TELLER), "");
        assert!(sent_by(VISITOR).ends_with("was not permitted"));
    }

    #[test]
    fn only_a_permitted_request_in_the_same_virtual_host_removes_a_message() {
        let empty_after = |call| explanation(&[(TELLER, Publish(1), Done), call, (TELLER, Get, Nothing)]);
        for removal in [(TELLER, Purge, Done), (TELLER, Delete, Unknown), (TELLER, Get, Unknown)] {
            assert_eq!(empty_after(removal), "");
        }
        for other in [(SHOP, Purge, Done), (VISITOR, Purge, Refused), (VISITOR, Get, Unknown)] {
            assert!(empty_after(other).ends_with("removed a confirmed message"));
        }
    }
}
