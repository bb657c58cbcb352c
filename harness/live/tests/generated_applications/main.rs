//! Generates small correct applications and runs them through the recorder against a real Warren node.
//!
//! The ledger must account for every message without a finding. A message that is then removed without passing through
//! the proxy must be reported as lost.

use std::{cell::Cell, collections::BTreeMap, net::TcpListener, rc::Rc, time::Duration};

use amq_protocol::protocol::{
    AMQPClass, BasicProperties,
    basic::{self, AMQPMethod as Basic},
    exchange, queue,
    tx::AMQPMethod as Tx,
};
use ferret_app::{
    Client, ClientError, Ending, Network, Received, StandaloneRecorder, Stream,
    proxy::test_frames::{ack, bind, declare_exchange, declare_queue, fields, publish, reject, select_confirms},
};
use ferret_engine::LocalBoxFuture;
use ferret_record::{Fate, InvariantVerdict};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;
use serde_json::{Value, json};
use warren::{Launch, node::Config, platform::real::Secret};
use warren_platform::NodeId;

const SECOND: u64 = 1_000_000_000;
const APPLICATIONS: u64 = 1000;
const AT_ONCE: usize = 40;
const KEYS: [&str; 4] = ["a", "b", "a.b", "b.c.a"];
const PATTERNS: [&str; 6] = ["a", "b", "a.b", "a.*", "#.a", "#"];

struct OneNode(String);

impl Network for OneNode {
    fn connect(&self, _: NodeId) -> LocalBoxFuture<'static, std::io::Result<Box<dyn Stream>>> {
        let connecting = tokio::net::TcpStream::connect(self.0.clone());
        Box::pin(async {
            let stream = connecting.await?;
            stream.set_nodelay(true).map(|()| Box::new(stream) as _)
        })
    }

    #[expect(clippy::disallowed_methods, reason = "the node is real")]
    fn spawn(&self, task: LocalBoxFuture<'static, ()>) {
        tokio::task::spawn_local(task);
    }
}

/// Starts a recording of clients of the node at `address`.
#[expect(clippy::disallowed_methods, reason = "the node is real")]
fn start_recording(run: u32, address: &str) -> StandaloneRecorder {
    let began = std::time::Instant::now();
    let clock = Box::new(move || ferret_events::nanos(began.elapsed()));
    StandaloneRecorder::new(clock, run, Rc::new(OneNode(address.to_owned())), "amqp://guest:guest@localhost")
}

async fn get(client: &mut Client, queue: &str) -> Result<Option<Received>, ClientError> {
    client.call(AMQPClass::Basic(Basic::Get(basic::Get { queue: queue.into(), no_ack: false }))).await?;
    Ok(client.received.pop_front())
}

struct Application {
    random: Pcg64,
    client: Client,
    prefix: String,
    transactions: bool,
    /// Each queue, and whether its messages outlive the run. The first one is the dead-letter queue.
    queues: Vec<(String, bool)>,
    exchanges: Vec<String>,
    published: u32,
}

impl Application {
    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.random.random_range(..items.len())].clone()
    }

    fn any_queue(&mut self) -> String {
        self.queues[self.random.random_range(..self.queues.len())].0.clone()
    }

    fn headers(&mut self) -> Value {
        json!({"size": self.pick(&[1, 2]), "colour": self.pick(&["red", "blue"])})
    }

    async fn add_queue(
        &mut self,
        name: &str,
        mut arguments: Value,
        dead_letters: Option<&str>,
    ) -> Result<(), ClientError> {
        arguments["x-queue-type"] = json!("quorum");
        if let Some(queue) = dead_letters {
            arguments["x-dead-letter-exchange"] = json!("");
            arguments["x-dead-letter-routing-key"] = json!(queue);
        }
        self.queues.push((name.to_owned(), arguments["x-message-ttl"].as_u64().is_none_or(|ttl| ttl > 1000)));
        self.client.call(declare_queue(name, &arguments)).await.map(drop)
    }

    async fn declare_queues(&mut self) -> Result<(), ClientError> {
        let dead = format!("{}-dead", self.prefix);
        self.add_queue(&dead, json!({}), None).await?;
        for number in 0..self.random.random_range(1..4) {
            let name = format!("{}-q{number}", self.prefix);
            let wait = format!("{}-wait{number}", self.prefix);
            let optional = self.random.random_bool(0.5).then_some(dead.as_str());
            let (arguments, dead_letters) = match self.random.random_range(0..5) {
                0 => (json!({}), optional),
                1 => (json!({"x-message-ttl": self.pick(&[1, 30, 600_000])}), optional),
                2 => (json!({"x-max-length": self.pick(&[1, 2, 4])}), optional),
                3 => (json!({"x-delivery-limit": 1}), Some(dead.as_str())),
                _ => {
                    self.add_queue(&wait, json!({"x-message-ttl": 10}), Some(&name)).await?;
                    (json!({}), Some(wait.as_str()))
                }
            };
            self.add_queue(&name, arguments, dead_letters).await?;
        }
        Ok(())
    }

    /// The first exchange takes every message, and is the alternate exchange of the others.
    async fn declare_exchanges(&mut self) -> Result<(), ClientError> {
        for number in 0..self.random.random_range(1..4) {
            let name = format!("{}-x{number}", self.prefix);
            let kind = if number == 0 { "fanout" } else { self.pick(&["direct", "topic", "headers", "fanout"]) };
            let arguments = self.exchanges.first().map_or(Value::Null, |first| json!({"alternate-exchange": first}));
            self.client.call(declare_exchange(&name, kind, &arguments)).await?;
            for _ in 0..self.random.random_range(1..3) {
                let key = self.pick(&PATTERNS);
                let mut arguments = self.headers();
                arguments["x-match"] = json!(self.pick(&["all", "any"]));
                let binding = match self.exchanges.last().filter(|_| self.random.random_bool(0.3)) {
                    Some(other) => AMQPClass::Exchange(exchange::AMQPMethod::Bind(exchange::Bind {
                        destination: other.as_str().into(),
                        source: name.as_str().into(),
                        routing_key: key.into(),
                        nowait: false,
                        arguments: fields(&arguments),
                    })),
                    None => bind(&self.any_queue(), &name, key, &arguments),
                };
                self.client.call(binding).await?;
            }
            self.exchanges.push(name);
        }
        Ok(())
    }

    async fn publish(&mut self, exchange: &str, key: &str, headers: &Value) -> Result<(), ClientError> {
        self.published += 1;
        let properties = BasicProperties::default().with_headers(fields(headers));
        let frames = publish(exchange, key, self.random.random(), properties, &self.published.to_string());
        self.client.write(&frames).await?;
        if !self.transactions {
            return self.client.reply().await.map(drop);
        }
        if self.random.random_bool(0.2) {
            self.client.call(AMQPClass::Tx(Tx::Rollback(Default::default()))).await?;
            self.client.write(&frames).await?;
        }
        self.commit().await
    }

    async fn commit(&mut self) -> Result<(), ClientError> {
        if self.transactions {
            self.client.call(AMQPClass::Tx(Tx::Commit(Default::default()))).await?;
        }
        Ok(())
    }

    async fn step(&mut self) -> Result<(), ClientError> {
        let queue = self.any_queue();
        let mut headers = self.headers();
        let copy = self.pick(&["CC", "BCC", "other"]);
        match self.random.random_range(0..20) {
            0 => {
                let purge = queue::Purge { queue: queue.into(), nowait: false };
                self.client.call(AMQPClass::Queue(queue::AMQPMethod::Purge(purge))).await.map(drop)
            }
            1..5 => {
                headers[copy] = json!([self.any_queue()]);
                self.publish("", &queue, &headers).await
            }
            5..11 => {
                headers[copy] = json!([self.pick(&KEYS)]);
                let exchange = self.pick(&self.exchanges.clone());
                let key = self.pick(&KEYS);
                self.publish(&exchange, key, &headers).await
            }
            choice => {
                let Some(Received { tag, .. }) = get(&mut self.client, &queue).await? else { return Ok(()) };
                self.client.send(if choice < 15 { ack(tag) } else { reject(tag, choice < 17) }).await?;
                self.commit().await
            }
        }
    }

    /// Publishes one more message, and removes it from its queue over an unrecorded connection. Returns the index of
    /// the publish. `earlier` is the number of publishes so far.
    async fn lose_one(
        &mut self,
        recorder: &StandaloneRecorder,
        address: &str,
        earlier: usize,
    ) -> Result<usize, ClientError> {
        let lasting: Vec<_> = self.queues.iter().filter(|(_, lasts)| *lasts).map(|(name, _)| name.clone()).collect();
        let exchange = self.pick(&self.exchanges.clone());
        let key = self.pick(&KEYS);
        let headers = self.headers();
        let mut thief = start_recording(0, address).connect_as_drain().await?;
        let fallback = self.pick(&lasting);
        for (exchange, key) in [(exchange.as_str(), key), ("", &fallback)] {
            self.publish(exchange, key, &headers).await?;
            for queue in lasting.iter().rev() {
                // An earlier message can arrive as a late dead letter. The close returns it to its queue.
                while let Some(Received { tag, properties, .. }) = get(&mut thief, queue).await? {
                    let index = recorder.publish_marked_in(&properties).unwrap();
                    if index >= earlier {
                        thief.send(ack(tag)).await?;
                        thief.close().await?;
                        return Ok(index);
                    }
                }
            }
        }
        panic!("{fallback} holds a message")
    }
}

/// Drains and judges until `expected` are the only lost messages. Dead letters may still be under way at first.
async fn assert_lost(seed: u64, recorder: &StandaloneRecorder, expected: &[usize]) -> BTreeMap<Fate, u64> {
    let ending = Ending { at: recorder.now(), is_cut_short: false, liveness: 600 * SECOND };
    loop {
        let accounting = recorder.drain_and_judge(ending).await;
        let lost = accounting.lost;
        if lost.len() > expected.len() && recorder.now() < ending.at + 30 * SECOND {
            continue;
        }
        let table = accounting.ledger;
        let mut found = accounting.results;
        assert_eq!(lost, expected, "seed {seed}: {table:#?}");
        assert_eq!(table.fates.values().sum::<u64>(), accounting.publishes as u64);
        // These applications discard and leave messages on purpose, which is a warning.
        found.retain(|result| matches!(result.verdict(), InvariantVerdict::Violated | InvariantVerdict::Undecided));
        let names: Vec<_> = found.iter().map(|result| &result.name).collect();
        assert_eq!(names, vec!["no-confirmed-loss"; expected.len()], "seed {seed}: {found:#?}");
        return table.fates;
    }
}

async fn run(seed: u64, address: &str) -> Result<BTreeMap<Fate, u64>, ClientError> {
    let mut random = Pcg64::seed_from_u64(seed);
    let recorder = start_recording(1, address);
    let mut client = recorder.connect().await?;
    let transactions = random.random_bool(0.4);
    client.call(if transactions { AMQPClass::Tx(Tx::Select(Default::default())) } else { select_confirms() }).await?;
    let mut app = Application {
        random,
        client,
        prefix: format!("app{seed}"),
        transactions,
        queues: Vec::new(),
        exchanges: Vec::new(),
        published: 0,
    };
    app.declare_queues().await?;
    app.declare_exchanges().await?;
    for _ in 0..app.random.random_range(5..25) {
        app.step().await?;
    }
    let fates = assert_lost(seed, &recorder, &[]).await;
    let removed = app.lose_one(&recorder, address, fates.values().sum::<u64>() as usize).await?;
    app.client.close().await?;
    assert_lost(seed, &recorder, &[removed]).await;
    Ok(fates)
}

/// Returns the fates of all messages of the correct applications.
#[expect(clippy::disallowed_methods, reason = "the node is real")]
async fn run_all(address: String) -> BTreeMap<Fate, u64> {
    let probe = start_recording(0, &address);
    while let Err(failure) = probe.connect_as_drain().await {
        assert!(probe.now() < 120 * SECOND, "{failure:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let next = Rc::new(Cell::new(0));
    let mut workers = tokio::task::JoinSet::new();
    for _ in 0..AT_ONCE {
        let next = Rc::clone(&next);
        let address = address.clone();
        workers.spawn_local(async move {
            let mut fates = Vec::new();
            while let seed @ ..APPLICATIONS = next.replace(next.get() + 1) {
                fates.extend(run(seed, &address).await.unwrap_or_else(|failure| panic!("seed {seed}: {failure:?}")));
            }
            fates
        });
    }
    let mut fates = BTreeMap::new();
    for (fate, count) in workers.join_all().await.into_iter().flatten() {
        *fates.entry(fate).or_default() += count;
    }
    fates
}

#[test]
#[ignore = "second tier: slow"]
fn correct_applications_balance_and_one_removed_message_is_reported() {
    let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let [clients, peers] = listeners.map(|listener| listener.local_addr().unwrap().to_string());
    let folder = tempfile::tempdir().unwrap();
    let config = Config::new(NodeId(1), &clients, [(NodeId(1), peers)].into());
    let secret = Secret::new(Secret::generate_text().unwrap().as_bytes(), "the test").unwrap();
    let fates = std::thread::scope(|scope| {
        let (_running, ended) = tokio::sync::oneshot::channel::<&'static str>();
        scope.spawn(|| {
            Launch::new(config, folder.path(), Some(secret)).run(async { ended.await.unwrap_or("the test") })
        });
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        tokio::task::LocalSet::new().block_on(&runtime, run_all(clients))
    });
    for fate in [
        Fate::Acked,
        Fate::Queued,
        Fate::DeadLettered,
        Fate::Purged,
        Fate::Rejected,
        Fate::Expired,
        Fate::Dropped,
        Fate::RolledBack,
    ] {
        assert!(fates.contains_key(&fate), "{fate:?} is missing in {fates:?}");
    }
}
