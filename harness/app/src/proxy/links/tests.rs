//! The effect of the faults of requests on the bytes that a relay forwards, and on the recorded calls.

use std::{cell::RefCell, io, rc::Rc, time::Duration};

use ferret_analysis::ledger::{recording::Recorder, topology::Exports};
use ferret_engine::{ArmedStep, LocalBoxFuture};
use ferret_scenario::application::{
    ApplicationTrigger, LinkFault, Moment, ProcessAction, RequestFilter, RequestPart, RequestTrigger,
};
use proptest::prelude::*;
use warren_platform::NodeId;

use super::{
    Links,
    relay::{Relay, Side},
};
use crate::proxy::{
    amqp::interceptor::{Interceptor, Owner},
    machine::{Network, Stream},
};

const INCR: &str = "*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n";
const GET: &str = "*2\r\n$3\r\nGET\r\n$1\r\nn\r\n";

struct NoNetwork;

impl Network for NoNetwork {
    fn connect(&self, _: NodeId) -> LocalBoxFuture<'static, io::Result<Box<dyn Stream>>> {
        unreachable!("a link does not reach the broker")
    }

    fn spawn(&self, _: LocalBoxFuture<'static, ()>) {
        unreachable!("no step has a delay")
    }
}

struct Connection(Rc<RefCell<Relay>>);

fn links() -> Rc<Links> {
    let links = Links::new(&Interceptor::new(&Recorder::new(Box::new(|| 0), 1, true), Exports::default()));
    for name in ["worker", "redis"] {
        links.add_process(&Owner::new(name, name, true));
    }
    links
}

fn begin(links: &Links, fault: LinkFault, name: &str) {
    let mut action = ProcessAction::on_request(fault);
    action.link.name = Some(name.to_owned());
    links.begin_fault(0, fault, &action, None);
}

impl Connection {
    fn open(links: &Rc<Links>) -> Self {
        Self(links.add_relay(links.between("worker", "redis").unwrap(), Rc::new(NoNetwork)))
    }

    /// Returns the bytes that the other side gets.
    fn send(&self, from: Side, bytes: impl AsRef<[u8]>) -> Vec<u8> {
        let relay = &mut *self.0.borrow_mut();
        if !bytes.as_ref().is_empty() {
            relay.receive(from, bytes.as_ref());
        }
        relay.advance();
        relay.pipe(from).output.drain(..).collect()
    }

    fn is_reset(&self) -> bool {
        self.0.borrow().must_reset()
    }
}

#[test]
fn a_lost_request_never_arrives_and_a_lost_reply_follows_its_effect() {
    for (fault, forwarded) in [(LinkFault::LoseRequest, GET.to_owned()), (LinkFault::LoseReply, format!("{GET}{INCR}"))]
    {
        let links = links();
        let connection = Connection::open(&links);
        begin(&links, fault, "INCR");
        assert_eq!(connection.send(Side::Client, format!("{GET}{INCR}")), forwarded.as_bytes());
        if fault == LinkFault::LoseReply {
            assert!(!connection.is_reset());
            assert_eq!(connection.send(Side::Server, "$-1\r\n:1\r\n"), b"$-1\r\n");
        }
        assert!(connection.is_reset() && links.is_fault_over(0));
        let call = &links.log.borrow().calls[1];
        assert_eq!((call.reply.is_some(), call.is_reply_delivered), (fault == LinkFault::LoseReply, false));
    }
}

#[test]
fn an_interim_answer_passes_and_the_final_reply_is_lost() {
    let links = links();
    let connection = Connection::open(&links);
    begin(&links, LinkFault::LoseReply, "POST");
    connection.send(Side::Client, "POST /a HTTP/1.1\r\nExpect: 100-continue\r\nContent-Length: 1\r\n\r\n");
    assert!(!connection.send(Side::Server, "HTTP/1.1 100 Continue\r\n\r\n").is_empty());
    assert_eq!(connection.send(Side::Client, "x"), b"x");
    assert!(connection.send(Side::Server, "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\npart").is_empty());
    assert!(!connection.is_reset());
    links.end_fault(0);
    assert!(connection.send(Side::Server, "").is_empty() && connection.is_reset());
}

#[test]
fn a_refused_command_of_a_pipeline_gets_its_error_in_its_place() {
    let links = links();
    let connection = Connection::open(&links);
    begin(&links, LinkFault::FailRequest, "INCR");
    let forwarded = String::from_utf8(connection.send(Side::Client, format!("{GET}{INCR}{GET}"))).unwrap();
    assert!(!forwarded.contains("INCR") && forwarded.matches(GET).count() == 2, "{forwarded}");
    let replies = String::from_utf8(connection.send(Side::Server, "$-1\r\n+PONG\r\n$-1\r\n")).unwrap();
    assert!(replies.starts_with("$-1\r\n-LOADING") && replies.ends_with("\r\n$-1\r\n"), "{replies}");
    assert!(links.log.borrow().calls[1].has_failed());
}

#[test]
fn a_lasting_error_hits_each_matching_request_until_its_step_ends() {
    let links = links();
    begin(&links, LinkFault::FailRequest, "INCR");
    links.repeat_fault(0);

    for _ in 0..3 {
        assert_ne!(Connection::open(&links).send(Side::Client, INCR), INCR.as_bytes());
        assert_eq!(Connection::open(&links).send(Side::Client, GET), GET.as_bytes());
    }
    assert_eq!(links.end_fault(0).hits, 3);
    assert_eq!(Connection::open(&links).send(Side::Client, INCR), INCR.as_bytes());
}

#[test]
fn a_hold_keeps_the_request_of_its_trigger_and_lets_other_connections_go_on() {
    let links = links();
    let [held, other] = [(); 2].map(|()| Connection::open(&links));
    let trigger =
        RequestTrigger { moment: Moment::Before, part: RequestPart::Request, nth: 1, filter: RequestFilter::default() };
    let trigger = ApplicationTrigger::Request(trigger);
    links.interceptor.arm(ArmedStep { fault: 0, trigger, delay: Duration::ZERO, action: None });
    assert!(held.send(Side::Client, INCR).is_empty() && other.send(Side::Client, GET).is_empty());

    let fired = links.interceptor.take_fired().remove(0);
    links.begin_fault(0, LinkFault::Hold, &ProcessAction::on_request(LinkFault::Hold), fired.call);
    fired.owner.release();
    assert_eq!(other.send(Side::Client, ""), GET.as_bytes());
    assert!(held.send(Side::Client, "").is_empty());
    assert_eq!(links.end_fault(0).hits, 1);
    assert_eq!(held.send(Side::Client, ""), INCR.as_bytes());
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default()
    })]

    #[test]
    fn without_a_fault_every_chunk_is_forwarded_at_once_and_unchanged(
        start in prop::sample::select(vec!["", INCR, "POST / HTTP/1.1\r\n", "\0\0\0\x08\0\x03\0\0"]),
        chunks in prop::collection::vec((any::<bool>(), prop::collection::vec(any::<u8>(), 1..40)), 0..12),
    ) {
        let connection = Connection::open(&links());
        prop_assert_eq!(connection.send(Side::Client, start), start.as_bytes());
        for (is_client, chunk) in chunks {
            prop_assert_eq!(&connection.send(if is_client { Side::Client } else { Side::Server }, &chunk), &chunk);
        }
    }
}
