//! The effect of each fault on the frames that a relay forwards.

use std::{cell::RefCell, io, mem, rc::Rc, time::Duration};

use amq_protocol::protocol::{
    AMQPClass, BasicProperties,
    basic::{self, AMQPMethod as Basic},
    channel,
    connection::{self, AMQPMethod as Connection},
    queue,
};
use ferret_analysis::ledger::{
    Evidence, Ledger,
    intervals::Disturbances,
    mark,
    pauses::standstills,
    recording::{NEVER, Recorder},
    topology::Exports,
};
use ferret_engine::{ArmedStep, LocalBoxFuture};
use ferret_events::Nanos;
use ferret_scenario::{
    MessageCounter,
    application::{ApplicationTrigger, FrameTrigger, Moment, ProcessFault, ProtocolTrigger},
};
use proptest::prelude::*;
use serde_json::json;
use warren_protocol::codec;

use super::{commands::Commands, *};
use crate::proxy::test_frames::{ack, declare_queue, fields, frame, publish, select_confirms};

struct NoNetwork;

impl Network for NoNetwork {
    fn connect(&self, _: NodeId) -> LocalBoxFuture<'static, io::Result<Box<dyn Stream>>> {
        unreachable!("the test plays the broker")
    }

    fn spawn(&self, _: LocalBoxFuture<'static, ()>) {
        unreachable!("no step has a delay")
    }
}

/// Returns a clock that advances by 10 s at each reading, so that no two events are concurrent.
fn ticks() -> impl Fn() -> u64 {
    let now = std::cell::Cell::new(0);
    move || now.replace(now.get() + 10_000_000_000)
}

/// A connection with one channel, which is in confirm mode and has a consumer `c`.
struct Fixture(Rc<RefCell<Relay>>, Proxy);

impl Fixture {
    fn new() -> Self {
        let recorder = Recorder::new(Box::new(ticks()), 1, true);
        Self::connect(&Interceptor::new(&recorder, Exports::default()), "a")
    }

    fn connect(interceptor: &Rc<Interceptor>, process: &str) -> Self {
        let proxy = Proxy { interceptor: Rc::clone(interceptor), owner: Owner::new(process, process, true) };
        let tracker = Tracker::new(&interceptor.recorder, NodeId(1), Origin::Application(Box::new(|| None)));
        let fixture = Self(Relay::new(tracker, Some(proxy.clone()), Rc::new(NoNetwork)), proxy);
        let client_properties =
            fields(&json!({"capabilities": {"connection.blocked": true, "consumer_cancel_notify": true}}));
        let consume =
            basic::Consume { queue: "q".into(), consumer_tag: "c".into(), nowait: true, ..Default::default() };
        for (side, method) in [
            (
                Side::Client,
                AMQPClass::Connection(Connection::StartOk(connection::StartOk {
                    client_properties,
                    ..Default::default()
                })),
            ),
            (Side::Broker, AMQPClass::Connection(Connection::OpenOk(Default::default()))),
            (Side::Client, AMQPClass::Channel(channel::AMQPMethod::Open(Default::default()))),
            (Side::Client, select_confirms()),
            (Side::Client, AMQPClass::Basic(Basic::Consume(consume))),
        ] {
            fixture.send(side, &frame(&method));
        }
        fixture
    }

    /// Returns the methods that the client and the broker then get.
    fn send(&self, from: Side, bytes: &[u8]) -> [Vec<AMQPClass>; 2] {
        let relay = &mut *self.0.borrow_mut();
        relay.half(from).input.buffer.extend_from_slice(bytes);
        relay.advance();
        [Side::Client, Side::Broker].map(|side| {
            let mut commands = Commands::default();
            commands.buffer.extend(mem::take(&mut relay.half(side).output));
            commands.split(0);
            commands.complete.iter().map(|it| codec::decode_method(it.method().unwrap().1).unwrap()).collect()
        })
    }

    fn publish(&self) -> [Vec<AMQPClass>; 2] {
        self.send(Side::Client, &publish("", "q", false, BasicProperties::default(), "body"))
    }

    fn begin(&self, fault: ProcessFault) {
        self.1.interceptor.begin_fault(0, fault, &[Rc::clone(&self.1.owner)], false);
    }

    /// Returns the methods that the client gets for a delivery with tag 1.
    fn deliver(&self) -> Vec<AMQPClass> {
        let deliver = basic::Deliver { consumer_tag: "c".into(), delivery_tag: 1, ..Default::default() };
        let mut delivery = frame(&AMQPClass::Basic(Basic::Deliver(deliver)));
        codec::put_content(&mut delivery, 1, &[0, 0], b"", 4096);
        let [to_client, _] = self.send(Side::Broker, &delivery);
        to_client
    }

    fn deliver_first_publish(&self, redelivered: bool) {
        let deliver = basic::Deliver { consumer_tag: "c".into(), delivery_tag: 2, redelivered, ..Default::default() };
        let properties = mark::put(&[0, 0], self.1.interceptor.recorder.mark_of(0)).unwrap();
        let mut delivery = frame(&AMQPClass::Basic(Basic::Deliver(deliver)));
        codec::put_content(&mut delivery, 1, &properties, b"", 4096);
        self.send(Side::Broker, &delivery);
    }

    /// Ends the fault, and returns the time just before that.
    fn release(&self) -> u64 {
        let now = self.1.interceptor.recorder.now();
        self.1.interceptor.end_fault(0);
        self.send(Side::Client, &[]);
        now
    }

    /// Declares the queues `q` and `other`, and returns a function that counts the publishes which the broker gets.
    fn with_two_queues(&self) -> impl Fn(&str) -> usize {
        for name in ["q", "other"] {
            self.send(Side::Client, &frame(&declare_queue(name, &json!({}))));
            self.send(Side::Broker, &frame(&AMQPClass::Queue(queue::AMQPMethod::DeclareOk(Default::default()))));
        }
        |queue| self.send(Side::Client, &publish("", queue, false, BasicProperties::default(), "body"))[1].len()
    }
}

#[test]
fn a_channel_is_recorded_if_the_client_opens_it_before_the_broker_has_accepted_the_connection() {
    let recorder = Recorder::new(Box::new(ticks()), 1, true);
    let mut tracker = Tracker::new(&recorder, NodeId(1), Origin::Application(Box::new(|| None)));
    let out = &mut Vec::new();
    tracker.client_sent(0, &frame(&AMQPClass::Channel(channel::AMQPMethod::Open(Default::default()))), out);
    tracker.broker_sent(1, &frame(&AMQPClass::Connection(Connection::OpenOk(Default::default()))), out);
    assert_eq!(recorder.write().channels.len(), 1);
}

#[test]
fn a_trigger_holds_the_connection_before_or_after_its_frame() {
    for (moment, forwarded) in [(Moment::Before, [1, 0, 0, 2]), (Moment::After, [1, 1, 0, 1])] {
        let fixture = Fixture::new();
        let trigger = ProtocolTrigger { moment, ..ProtocolTrigger::after(MessageCounter::Published, 2) };
        fixture.1.interceptor.arm(ArmedStep {
            fault: 0,
            trigger: ApplicationTrigger::Message(trigger),
            delay: Duration::ZERO,
            action: None,
        });
        let [first, second, third] = [(); 3].map(|()| fixture.publish()[1].len());
        fixture.1.interceptor.take_fired()[0].owner.release();
        assert_eq!([first, second, third, fixture.send(Side::Client, &[])[1].len()], forwarded);
    }
}

#[test]
fn a_nacked_publish_does_not_reach_the_broker_and_later_confirms_keep_their_tags() {
    let fixture = Fixture::new();
    fixture.publish();
    fixture.begin(ProcessFault::Nack);
    let nack = Basic::Nack(basic::Nack { delivery_tag: 2, multiple: false, requeue: false });
    assert_eq!(fixture.publish(), [vec![AMQPClass::Basic(nack)], vec![]]);
    assert_eq!(fixture.publish()[1].len(), 1);
    assert_eq!(fixture.send(Side::Broker, &[frame(&ack(1)), frame(&ack(2))].concat())[0], [ack(1), ack(3)]);
}

#[test]
fn a_lost_confirm_or_ack_cuts_the_connection() {
    for (fault, sender) in [(ProcessFault::LoseConfirm, Side::Broker), (ProcessFault::LoseAck, Side::Client)] {
        let fixture = Fixture::new();
        fixture.begin(fault);
        assert_eq!((fixture.publish()[1].len(), fixture.deliver().len()), (1, 1));
        assert_eq!(fixture.send(sender, &frame(&ack(1))), [vec![], vec![]]);
        assert_eq!(fixture.0.borrow_mut().advance(), Some(Ending::Cut));
    }
}

#[test]
fn a_cancelled_consumer_is_notified_after_the_broker_has_cancelled_it() {
    let fixture = Fixture::new();
    let cancel = |nowait| AMQPClass::Basic(Basic::Cancel(basic::Cancel { consumer_tag: "c".into(), nowait }));
    assert_eq!(["other", "q"].map(|queue| fixture.0.borrow_mut().cancel_consumers(Some(queue))), [0, 1]);
    assert_eq!(fixture.send(Side::Client, &[]), [vec![], vec![cancel(false)]]);
    let reply = AMQPClass::Basic(Basic::CancelOk(basic::CancelOk { consumer_tag: "c".into() }));
    assert_eq!(fixture.send(Side::Broker, &frame(&reply)), [vec![cancel(true)], vec![]]);
}

#[test]
fn a_block_and_a_black_hole_delay_a_publish_and_only_the_block_is_announced() {
    for (fault, announcements) in [(ProcessFault::Block, 1), (ProcessFault::BlackHole, 0)] {
        let fixture = Fixture::new();
        fixture.begin(fault);
        assert_eq!(fixture.publish().map(|methods| methods.len()), [announcements, 0]);
        fixture.1.interceptor.end_fault(0);
        assert_eq!(fixture.send(Side::Client, &[]).map(|methods| methods.len()), [announcements, 1]);
    }
}

#[test]
fn a_held_publish_has_the_time_at_which_the_client_sent_it() {
    for fault in [ProcessFault::Block, ProcessFault::BlackHole, ProcessFault::DelayPublish] {
        let fixture = Fixture::new();
        let recorder = &fixture.1.interceptor.recorder;
        fixture.begin(fault);
        fixture.publish();
        let between = recorder.now();
        fixture.publish();
        let released = fixture.release();
        fixture.send(Side::Broker, &[frame(&ack(1)), frame(&ack(2))].concat());

        let recording = recorder.read();
        assert!(recording.publishes[0].sent < between, "{fault:?}");
        assert!((between..released).contains(&recording.publishes[1].sent), "{fault:?}");
        assert_eq!(standstills(&recording, Nanos(NEVER))[0].from_ns, recording.publishes[0].sent, "{fault:?}");
    }
}

#[test]
fn a_publisher_waits_for_a_held_confirm_until_its_release() {
    let fixture = Fixture::new();
    fixture.publish();
    fixture.begin(ProcessFault::BlackHole);
    fixture.send(Side::Broker, &frame(&ack(1)));
    let released = fixture.release();

    assert!(standstills(&fixture.1.interceptor.recorder.read(), Nanos(NEVER))[0].to_ns > released);
}

#[test]
fn a_client_that_gives_up_in_a_black_hole_stands_still_from_then() {
    let fixture = Fixture::new();
    let recorder = &fixture.1.interceptor.recorder;
    fixture.deliver();
    fixture.begin(ProcessFault::BlackHole);
    for side in [Side::Client, Side::Broker] {
        fixture.0.borrow_mut().half(side).note_read(0);
    }
    fixture.send(Side::Client, &frame(&ack(1)));
    let released = fixture.release();
    fixture.0.borrow_mut().close(Ending::ClosedBy(Side::Client));

    assert!(standstills(&recorder.read(), Nanos(NEVER))[0].from_ns < released);
}

#[test]
fn the_relay_reads_a_limited_amount_behind_a_held_command() {
    let fixture = Fixture::new();
    fixture.begin(ProcessFault::Block);
    fixture.publish();
    assert!(fixture.0.borrow().wants_input(Side::Client));

    fixture.0.borrow_mut().half(Side::Client).note_read(1 << 20);
    assert!(!fixture.0.borrow().wants_input(Side::Client));

    fixture.release();
    assert!(fixture.0.borrow().wants_input(Side::Client));
}

/// Returns whether the ledger finds an unflagged duplicate. `deliver` gets a consumer in a black hole, and another.
fn has_fresh_duplicate(deliver: impl Fn(&Fixture, &Fixture)) -> bool {
    let silent = Fixture::new();
    let other = Fixture::connect(&silent.1.interceptor, "b");
    other.with_two_queues()("q");
    other.send(Side::Broker, &frame(&ack(1)));
    silent.begin(ProcessFault::BlackHole);
    deliver(&silent, &other);
    silent.release();

    let recording = silent.1.interceptor.recorder.read();
    let exports = Exports::default();
    let disturbances = Disturbances::default();
    let evidence = Evidence::new(&recording, &exports, &disturbances);
    Ledger::of(&evidence).accounts[0].duplicate.is_some()
}

const FRESH: bool = false;
const REDELIVERED: bool = true;

#[test]
fn a_held_delivery_is_a_duplicate_only_if_the_broker_sent_it_second() {
    assert!(!has_fresh_duplicate(|silent, other| {
        silent.deliver_first_publish(FRESH);
        other.deliver_first_publish(REDELIVERED);
    }));
    assert!(has_fresh_duplicate(|silent, other| {
        other.deliver_first_publish(REDELIVERED);
        silent.deliver_first_publish(FRESH);
    }));
}

#[test]
fn a_delivery_behind_a_full_buffer_is_a_duplicate_only_if_the_other_is_unflagged_too() {
    for (flag, is_duplicate) in [(REDELIVERED, false), (FRESH, true)] {
        let found = has_fresh_duplicate(|silent, other| {
            silent.deliver();
            silent.0.borrow_mut().half(Side::Broker).note_read(1 << 20);
            silent.0.borrow_mut().record_backpressure();
            other.deliver_first_publish(flag);
            silent.deliver_first_publish(FRESH);
        });
        assert_eq!(found, is_duplicate);
    }
}

#[test]
fn an_ack_is_recorded_as_lost_only_if_the_cut_comes_before_it() {
    for (fault, is_lost) in [(ProcessFault::LoseAck, true), (ProcessFault::LoseConfirm, false)] {
        let fixture = Fixture::new();
        let recorder = &fixture.1.interceptor.recorder;
        fixture.deliver();
        fixture.begin(fault);
        let position = recorder.read().seen.len();
        fixture.send(Side::Client, &frame(&ack(1)));
        fixture.0.borrow_mut().close(Ending::Cut);

        assert_eq!(recorder.read().passage(position).is_lost, is_lost);
    }
}

#[test]
fn a_nack_with_a_duration_refuses_every_publish_until_it_ends() {
    let fixture = Fixture::new();
    fixture.1.interceptor.begin_fault(0, ProcessFault::Nack, &[Rc::clone(&fixture.1.owner)], true);
    assert_eq!([(); 3].map(|()| fixture.publish().map(|methods| methods.len())), [[1, 0]; 3]);
    fixture.1.interceptor.end_fault(0);
    assert_eq!(fixture.publish()[1].len(), 1);
    assert_eq!(fixture.send(Side::Broker, &frame(&ack(1)))[0], [ack(4)]);
}

#[test]
fn only_a_publish_to_another_queue_overtakes_a_delayed_one() {
    let fixture = Fixture::new();
    let publish_to = fixture.with_two_queues();
    fixture.begin(ProcessFault::DelayPublish);
    assert_eq!(["q", "other", "q", "other"].map(&publish_to), [0, 1, 0, 1]);
    assert_eq!(fixture.1.interceptor.hits(0), 3);
    let up_to = |delivery_tag| AMQPClass::Basic(Basic::Ack(basic::Ack { delivery_tag, multiple: true }));
    assert_eq!(fixture.send(Side::Broker, &frame(&up_to(2)))[0], [ack(2), ack(4)]);
    fixture.1.interceptor.end_fault(0);
    assert_eq!(fixture.send(Side::Client, &[])[1].len(), 2);
    assert_eq!(fixture.send(Side::Broker, &frame(&up_to(4)))[0], [up_to(3)]);
}

#[test]
fn a_delayed_publish_is_lost_in_a_cut_but_not_in_a_crash_of_its_client() {
    for (ending, reaches_broker) in [(Ending::Cut, false), (Ending::Crashed, true)] {
        let fixture = Fixture::new();
        fixture.begin(ProcessFault::DelayPublish);
        fixture.publish();
        assert_eq!(!fixture.0.borrow_mut().close(ending).is_empty(), reaches_broker);
    }
}

#[test]
fn a_consumer_timeout_closes_the_channel_at_both_ends_and_its_number_can_be_used_again() {
    let fixture = Fixture::new();
    assert_eq!(fixture.0.borrow_mut().time_out_consumers(), 0);
    fixture.deliver();
    assert_eq!(fixture.0.borrow_mut().time_out_consumers(), 1);
    let code = |methods: Vec<AMQPClass>| match &methods[..] {
        [AMQPClass::Channel(channel::AMQPMethod::Close(close))] => close.reply_code,
        other => panic!("{other:?}"),
    };
    assert_eq!(fixture.send(Side::Client, &frame(&ack(1))).map(code), [406, 200]);
    assert_eq!(fixture.deliver(), []);
    let closed = frame(&AMQPClass::Channel(channel::AMQPMethod::CloseOk(Default::default())));
    let open = AMQPClass::Channel(channel::AMQPMethod::Open(Default::default()));
    assert_eq!(fixture.send(Side::Client, &[closed.clone(), frame(&open)].concat()), [vec![], vec![]]);
    assert_eq!(fixture.send(Side::Broker, &closed), [vec![], vec![]]);
    assert_eq!(fixture.send(Side::Client, &[])[1], [open]);
}

#[test]
fn a_connection_is_forgotten_once_it_is_idle_and_breaks_at_the_next_frame_of_its_client() {
    let fixture = Fixture::new();
    fixture.send(Side::Broker, &frame(&AMQPClass::Basic(Basic::QosOk(Default::default()))));
    fixture.deliver();
    fixture.begin(ProcessFault::Forget);
    fixture.0.borrow_mut().forget();
    assert_eq!(fixture.send(Side::Client, &frame(&ack(1)))[1], [ack(1)]);
    assert_eq!(fixture.0.borrow_mut().advance(), None);
    assert_eq!(fixture.1.interceptor.hits(0), 1);
    assert_eq!(fixture.0.borrow_mut().cancel_consumers(None), 0);
    assert_eq!(fixture.publish(), [vec![], vec![]]);
    assert_eq!(fixture.0.borrow_mut().advance(), Some(Ending::Cut));
}

#[test]
fn a_frame_trigger_holds_the_set_up_frame_of_its_name() {
    let fixture = Fixture::new();
    let trigger = FrameTrigger { moment: Moment::Before, nth: 1, process: None, name: Some("basic.qos-ok".into()) };
    let trigger = ApplicationTrigger::Frame(trigger);
    fixture.1.interceptor.arm(ArmedStep { fault: 0, trigger, delay: Duration::ZERO, action: None });
    let opened = AMQPClass::Channel(channel::AMQPMethod::OpenOk(Default::default()));
    let frames = [opened, AMQPClass::Basic(Basic::QosOk(Default::default()))];
    assert_eq!(frames.map(|method| fixture.send(Side::Broker, &frame(&method))[0].len()), [1, 0]);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn damaged_frames_in_any_chunks_do_not_end_the_relay(position in 0..60_usize, byte: u8, chunk in 1..20_usize) {
        let mut bytes = publish("", "q", false, BasicProperties::default(), "body").repeat(2);
        bytes[position] = byte;
        let fixture = Fixture::new();
        let relay = &mut *fixture.0.borrow_mut();
        for part in bytes.chunks(chunk) {
            relay.half(Side::Client).input.buffer.extend_from_slice(part);
            prop_assert_eq!(relay.advance(), None);
        }
    }
}
