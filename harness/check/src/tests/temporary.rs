//! Tests for temporary queues, and for which of their anomalies a fault excuses.

use Invariant::TemporaryQueue;
use PublishOutcome::{Confirmed, Nacked, Returned};
use ferret_events::{
    conditions::Broker,
    temporary::{Found, Kind, Step},
};

use super::*;

impl Story {
    fn steps<const N: usize>(self, steps: [Step; N]) -> Self {
        steps.into_iter().fold(self, |story, step| story.event(EventKind::Temporary { client: ClientId(2), step }))
    }
}

/// Returns a fault-free history in which messages 1 and 2 were sent to a temporary queue of `kind`.
fn fault_free(kind: Kind) -> Story {
    let began = Step::Began { kind, node: N1, other: N2 };
    story().steps([began, Step::Ready, Step::Sent { number: 1 }, Step::Sent { number: 2 }])
}

fn after_fault(kind: Kind) -> Story {
    fault_free(kind).begin_fault(&[Victim::Node(N1)]).end_fault()
}

fn got(number: u64) -> Step {
    Step::Received { number: Some(number), redelivered: false }
}

fn first(outcome: PublishOutcome) -> Step {
    Step::Answered { number: 1, outcome }
}

#[test]
fn no_fault_excuses_a_duplicate_a_swap_a_phantom_or_a_gap() {
    let story = || after_fault(Kind::AutoDelete);
    story().steps([first(Confirmed), got(1), got(2)]).accepted(TemporaryQueue);
    story().steps([got(1), got(1)]).rejected(TemporaryQueue, "without the redelivered flag");
    story().steps([got(1), Step::Received { number: Some(1), redelivered: true }]).accepted(TemporaryQueue);
    story().steps([got(2), got(1)]).rejected(TemporaryQueue, "message 1 after message 2");
    story().steps([got(3)]).rejected(TemporaryQueue, "not published to it");
    story().steps([first(Confirmed), got(2)]).rejected(TemporaryQueue, "without message 1");
    story().steps([got(2), first(Returned)]).rejected(TemporaryQueue, "without message 1");
    story().steps([first(Nacked), got(2)]).accepted(TemporaryQueue);
}

#[test]
fn only_a_fault_takes_a_queue_from_its_consumer() {
    for (step, words) in [
        (first(Returned), "did not accept message 1"),
        (Step::Probed(Found::Missing), "reported missing"),
        (Step::Broken("end of stream".into()), "end of stream"),
    ] {
        fault_free(Kind::Expiring).steps([step.clone()]).rejected(TemporaryQueue, words);
        after_fault(Kind::Expiring).steps([step]).accepted(TemporaryQueue);
    }
}

#[test]
fn rabbitmq_may_refuse_a_declaration_only_after_its_timeout() {
    let refused_after = |broker, seconds| {
        let mut asked = story().steps([Step::Began { kind: Kind::Exclusive, node: N1, other: N2 }]);
        asked.history.conditions.broker = broker;
        let healed = asked.begin_fault(&[Victim::Node(N1)]).end_fault();
        healed.wait(seconds).steps([Step::Broken("541".into()), Step::Over])
    };
    let rabbitmq = Broker::RabbitMq(Some((4, 2)));
    refused_after(rabbitmq, 31).accepted(TemporaryQueue);
    refused_after(rabbitmq, 60).rejected(TemporaryQueue, "had not answered");
    refused_after(Broker::Warren, 31).rejected(TemporaryQueue, "had not answered");
}

#[test]
fn the_owner_of_a_lost_queue_is_notified() {
    let lost = || after_fault(Kind::Exclusive).steps([first(Returned)]);
    lost().wait(20).event(EventKind::Ended).rejected(TemporaryQueue, "nor cancelled its consumer");
    lost().steps([Step::Broken("320".into()), Step::Over]).wait(20).event(EventKind::Ended).accepted(TemporaryQueue);
}

#[test]
fn an_exclusive_queue_is_locked_until_its_connection_is_closed() {
    let locked = || Step::Probed(Found::Locked);
    after_fault(Kind::ServerNamed).steps([Step::Probed(Found::Open)]).rejected(TemporaryQueue, "open to another");
    fault_free(Kind::ServerNamed).steps([locked(), Step::Leaving, locked()]).accepted(TemporaryQueue);
    fault_free(Kind::ServerNamed)
        .steps([Step::Leaving, Step::Closed, locked()])
        .rejected(TemporaryQueue, "still there");
    fault_free(Kind::AutoDelete).steps([locked()]).rejected(TemporaryQueue, "not exclusive");
}

#[test]
fn a_queue_expires_neither_early_nor_late() {
    let gone =
        |after| fault_free(Kind::Expiring).steps([Step::Leaving]).wait(after).steps([Step::Probed(Found::Missing)]);
    gone(1).rejected(TemporaryQueue, "expired less than its 2s");
    gone(3).accepted(TemporaryQueue);
    gone(20).rejected(TemporaryQueue, "was not deleted");
}
