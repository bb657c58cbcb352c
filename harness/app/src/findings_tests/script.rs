//! Plays both sides of AMQP connections into trackers, at scripted times.

use std::rc::Rc;

pub use crate::proxy::test_frames::*;
use amq_protocol::protocol::{
    AMQPClass, BasicProperties,
    basic::{self, AMQPMethod as Basic},
    channel, connection, queue,
};
use ferret_analysis::findings::{Conclusion, Ending, Wait, findings};
use ferret_analysis::ledger::{
    Account, Evidence, Ledger,
    intervals::{Disturbances, NodeFailure, Outage},
    mark,
    recording::{Drained, Exit, ExitCause, MILLISECOND, Process, Recorder, SECOND, Time},
    topology::{Definitions, Exports},
};
use ferret_events::QueueId;
use ferret_record::{Fate, InvariantResult, InvariantVerdict};
use serde_json::{Value, json};
use warren_platform::NodeId;
use warren_protocol::codec;

use crate::proxy::tracker::{Origin, Tracker, next_frame};

/// A scripted exchange of AMQP frames. Each frame takes a microsecond. Steps apply to the current connection.
pub struct Script {
    pub recorder: Rc<Recorder>,
    pub current: usize,
    /// The bytes that the proxy forwarded in the last step.
    pub forwarded: Vec<u8>,
    trackers: Vec<Tracker>,
    now: Time,
    tag: u64,
    faults: Vec<(Time, Time)>,
    outages: Vec<Outage>,
    exports: Exports,
    /// When the application ended, if that was before the end of the script.
    ended: Option<Time>,
    conclude: Box<dyn Fn(&mut Conclusion)>,
}

impl Script {
    pub fn new(sees_all_clients: bool) -> Self {
        let recorder = Recorder::new(Box::new(|| 0), 7, sees_all_clients);
        let mut script = Self {
            recorder,
            current: 0,
            forwarded: Vec::new(),
            trackers: Vec::new(),
            now: 10 * SECOND,
            tag: 0,
            faults: Vec::new(),
            outages: Vec::new(),
            exports: Exports::default(),
            ended: None,
            conclude: Box::new(|_| {}),
        };
        script.connect();
        script
    }

    /// A connection with confirms that has declared the quorum queue `q`.
    pub fn with_queue(arguments: Value) -> Self {
        let mut script = Self::new(true);
        script.client(select_confirms()).queue("q", arguments);
        script
    }

    /// Sets the export from before the run. A second call sets the one from after it.
    pub fn define(&mut self, export: Value) -> &mut Self {
        let slot = if self.exports.before.is_none() { &mut self.exports.before } else { &mut self.exports.after };
        *slot = Some(Definitions::read(export, &mut self.recorder.write()).into());
        self
    }

    pub fn now(&self) -> Time {
        self.now
    }

    pub fn connect(&mut self) -> &mut Self {
        self.connect_as(Origin::Application(Box::new(|| None)), "/")
    }

    pub(crate) fn connect_as(&mut self, origin: Origin, vhost: &str) -> &mut Self {
        self.current = self.trackers.len();
        self.trackers.push(Tracker::new(&self.recorder, NodeId(1), origin));
        self.client(AMQPClass::Connection(connection::AMQPMethod::Open(connection::Open {
            virtual_host: vhost.into(),
        })));
        self.broker(AMQPClass::Connection(connection::AMQPMethod::OpenOk(Default::default()))).open_channel()
    }

    pub(crate) fn open_channel(&mut self) -> &mut Self {
        self.client(AMQPClass::Channel(channel::AMQPMethod::Open(channel::Open {})))
    }

    pub fn on(&mut self, connection: usize) -> &mut Self {
        self.current = connection;
        self
    }

    pub fn wait(&mut self, milliseconds: u64) -> &mut Self {
        self.now += milliseconds * MILLISECOND;
        self
    }

    pub fn fault(&mut self, milliseconds: u64) -> &mut Self {
        self.faults.push((self.now, self.now + milliseconds * MILLISECOND));
        self.wait(milliseconds)
    }

    /// Connects as a process of the scenario, with confirms and a heartbeat interval of 10 s.
    pub fn process(&mut self, name: &'static str) -> &mut Self {
        let process = move || Some(Process { pid: None, name: name.to_owned() });
        self.connect_as(Origin::Application(Box::new(process)), "/").client(select_confirms());
        self.recorder.write().connections.last_mut().unwrap().heartbeat = 10 * SECOND;
        self
    }

    /// Records the exit of the current connection's process, and closes that connection.
    pub fn exit(&mut self, cause: ExitCause) -> &mut Self {
        let name = self.recorder.read().clients[self.current].clone();
        self.recorder.write().exits.entry(name).or_default().push(Exit {
            at: self.now,
            working_until: self.now,
            cause,
        });
        self.disconnect(true)
    }

    /// Ends the application's work after a complete wait, and closes its connections. `change` adjusts that ending.
    pub fn end(&mut self, change: impl Fn(&mut Conclusion) + 'static) -> &mut Self {
        self.ended = Some(self.wait(10_000).now);
        self.conclude = Box::new(move |conclusion| {
            conclusion.wait = Wait::Complete;
            change(conclusion);
        });
        self.wait(1);
        for connection in 0..self.trackers.len() {
            if self.recorder.read().connections[connection].end.is_none() {
                self.on(connection).disconnect(true);
            }
        }
        self
    }

    /// Takes node 1, which has all connections so far, down for this long. No time passes.
    pub fn outage(&mut self, milliseconds: u64) -> &mut Self {
        let to = self.now + milliseconds * MILLISECOND;
        self.faults.push((self.now, to));
        self.outages.push(Outage { node: NodeId(1), from: self.now, to, is_partition: false });
        self
    }

    /// Moves the last connection to node 2.
    pub(crate) fn on_other_node(&mut self) -> &mut Self {
        self.recorder.write().connections.last_mut().unwrap().node = Some(NodeId(2));
        self
    }

    pub(crate) fn close_channel(&mut self, text: &str, class_id: u16) -> &mut Self {
        let close = channel::Close { reply_code: 406, reply_text: text.into(), class_id, method_id: 0 };
        self.broker(AMQPClass::Channel(channel::AMQPMethod::Close(close)))
    }

    pub(crate) fn confirm_close(&mut self) -> &mut Self {
        self.client(AMQPClass::Channel(channel::AMQPMethod::CloseOk(Default::default())))
    }

    pub(crate) fn disconnect(&mut self, by_client: bool) -> &mut Self {
        self.trackers[self.current].closed(self.now, by_client);
        self
    }

    pub fn when(&mut self, condition: bool, steps: impl FnOnce(&mut Self) -> &mut Self) -> &mut Self {
        if condition { steps(self) } else { self }
    }

    pub fn repeat(&mut self, times: usize, steps: impl Fn(&mut Self, usize) -> &mut Self) -> &mut Self {
        (0..times).fold(self, steps)
    }

    pub(crate) fn feed(&mut self, from_client: bool, mut frames: &[u8]) -> &mut Self {
        self.forwarded.clear();
        while let Some(frame) = next_frame(frames) {
            self.now += 1000;
            let sent = if from_client { Tracker::client_sent } else { Tracker::broker_sent };
            sent(&mut self.trackers[self.current], self.now, frame, &mut self.forwarded);
            frames = &frames[frame.len()..];
        }
        self
    }

    pub fn client(&mut self, method: AMQPClass) -> &mut Self {
        self.feed(true, &frame(&method))
    }

    pub fn broker(&mut self, method: AMQPClass) -> &mut Self {
        self.feed(false, &frame(&method))
    }

    /// Sends a topology request and the broker's reply.
    pub fn change(&mut self, method: AMQPClass) -> &mut Self {
        self.client(method).broker(AMQPClass::Queue(queue::AMQPMethod::BindOk(Default::default())))
    }

    pub fn queue(&mut self, name: &str, mut arguments: Value) -> &mut Self {
        arguments.as_object_mut().unwrap().entry("x-queue-type").or_insert(json!("quorum"));
        self.change(declare_queue(name, &arguments))
    }

    /// Purges a queue. The broker answers that it has removed `message_count` messages.
    pub fn purge(&mut self, queue: &str, message_count: u32) -> &mut Self {
        self.client(AMQPClass::Queue(queue::AMQPMethod::Purge(queue::Purge { queue: queue.into(), nowait: false })));
        self.broker(AMQPClass::Queue(queue::AMQPMethod::PurgeOk(queue::PurgeOk { message_count })))
    }

    pub fn send(&mut self, exchange: &str, key: &str, mandatory: bool, body: &str) -> &mut Self {
        self.feed(true, &publish(exchange, key, mandatory, BasicProperties::default(), body))
    }

    pub fn confirm(&mut self) -> &mut Self {
        self.broker(AMQPClass::Basic(Basic::Ack(basic::Ack { delivery_tag: 0, multiple: true })))
    }

    /// Confirmed publishes to `q`, with distinct bodies.
    pub fn publish(&mut self, count: usize) -> &mut Self {
        self.repeat(count, |script, _| script.send("", "q", false, &script.now.to_string()).confirm())
    }

    pub fn consume(&mut self, queue: &str, no_ack: bool) -> &mut Self {
        let consume = basic::Consume {
            queue: queue.into(),
            consumer_tag: queue.into(),
            no_ack,
            nowait: true,
            ..Default::default()
        };
        self.client(AMQPClass::Basic(Basic::Consume(consume)))
    }

    pub(crate) fn deliver_with(
        &mut self,
        queue: &str,
        publish: usize,
        redelivered: bool,
        headers: &Value,
    ) -> &mut Self {
        self.tag += 1;
        let deliver =
            basic::Deliver { consumer_tag: queue.into(), delivery_tag: self.tag, redelivered, ..Default::default() };
        self.content(Basic::Deliver(deliver), publish, headers)
    }

    pub fn deliver(&mut self, publish: usize) -> &mut Self {
        self.deliver_with("q", publish, false, &Value::Null)
    }

    pub(crate) fn return_message(&mut self, publish: usize) -> &mut Self {
        self.content(Basic::Return(Default::default()), publish, &Value::Null)
    }

    fn content(&mut self, method: Basic, publish: usize, headers: &Value) -> &mut Self {
        let properties = codec::encode_properties(&BasicProperties::default().with_headers(fields(headers)));
        let mut frames = frame(&AMQPClass::Basic(method));
        codec::put_content(
            &mut frames,
            1,
            &mark::put(&properties, self.recorder.mark_of(publish)).unwrap(),
            b"body",
            4096,
        );
        self.feed(false, &frames)
    }

    /// Acks the last delivery.
    pub fn ack(&mut self) -> &mut Self {
        self.client(ack(self.tag))
    }

    pub fn reject(&mut self, requeue: bool) -> &mut Self {
        self.client(reject(self.tag, requeue))
    }

    /// The drain finds these messages in `q`.
    pub fn drain(&mut self, publishes: impl IntoIterator<Item = usize>) -> &mut Self {
        self.connect_as(Origin::Drain, "/").consume("q", false);
        publishes.into_iter().fold(self, |script, publish| {
            let redelivered =
                script.recorder.read().deliveries.iter().any(|delivery| delivery.publish == Some(publish));
            script.deliver_with("q", publish, redelivered, &Value::Null).ack()
        })
    }

    /// Judges the script, after a drain that finds nothing more.
    pub fn judge<T>(&self, read: impl FnOnce(&Ledger<'_>) -> T) -> T {
        let queues = self.recorder.read().queues.len() as u32;
        for queue in (0..queues).map(QueueId) {
            self.recorder.write().drained.entry(queue).or_insert(Drained { at: self.now, error: None });
        }
        let recording = &*self.recorder.read();
        let disturbances = &Disturbances {
            of_cluster: self.outages.iter().map(|outage| (outage.from, outage.to)).collect(),
            outages: self.outages.clone(),
            node_failures: self
                .outages
                .iter()
                .map(|outage| NodeFailure { node: outage.node, at: outage.from, until: outage.to })
                .collect(),
            ..Disturbances::during(self.faults.iter().copied().collect())
        };
        read(&Ledger::of(&Evidence::new(recording, &self.exports, disturbances)))
    }

    pub fn fates(&self) -> Vec<Fate> {
        self.judge(|ledger| ledger.accounts.iter().map(Account::fate).collect())
    }

    pub fn results(&self) -> Vec<InvariantResult> {
        let mut conclusion =
            Conclusion::at(Ending { at: self.ended.unwrap_or(self.now), is_cut_short: false, liveness: 5 * SECOND });
        (self.conclude)(&mut conclusion);
        let mut results = self.judge(|ledger| findings(ledger, &conclusion).results);

        // In a run, the evaluation applies the scenario's severities.
        let rules = &conclusion.severities;
        for result in results.iter_mut().filter(|it| it.has_occurred() && rules.keys().any(|name| it.name == *name)) {
            result.apply(rules);
        }

        results.retain(|result| result.has_occurred() || result.verdict() == InvariantVerdict::Undecided);
        results
    }

    /// The names of the violated checks. A question mark follows an undecided one, and `~` a warning from the table of
    /// fates.
    pub fn found(&self) -> String {
        let name = |result: InvariantResult| {
            let mark = match result.verdict() {
                InvariantVerdict::Undecided => "?",
                _ if result.is_warning() => "~",
                _ if result.is_note() => " (note)",
                _ => "",
            };
            result.name + mark
        };
        self.results().into_iter().map(name).collect::<Vec<_>>().join(" ")
    }
}
