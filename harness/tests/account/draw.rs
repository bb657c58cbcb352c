//! Draws small scenarios: topologies, limits, clients and faults.

use std::fmt::Write;

use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;
use serde_json::{Value, json};
use warren_platform::LossPoint;

/// The routing keys of publishers and bindings.
const KEYS: [&str; 3] = ["a.x", "a.y", "b.x"];
const PATTERNS: [&str; 4] = ["a.*", "*.x", "#", "b.#"];

pub struct Drawn {
    pub text: String,
    /// The same topology, as RabbitMQ exports it.
    pub definitions: Value,
    /// In the order of the clients.
    pub publishers: Vec<Publisher>,
    /// The places at which a loss is possible.
    pub loss_points: Vec<(String, LossPoint)>,
    pub has_faults: bool,
    pub has_admins: bool,
    pub has_auto_acks: bool,
    pub rng: Pcg64,
}

#[derive(Clone)]
pub struct Publisher {
    /// Empty for the default exchange.
    pub exchange: String,
    pub key: String,
    pub kind: &'static str,
    pub expires_ms: Option<u64>,
}

pub fn draw(seed: u64) -> Drawn {
    let mut drawn = Drawn {
        text: String::new(),
        definitions: json!({ "queues": [], "exchanges": [], "bindings": [] }),
        publishers: Vec::new(),
        loss_points: Vec::new(),
        has_faults: false,
        has_admins: false,
        has_auto_acks: false,
        rng: Pcg64::seed_from_u64(seed),
    };
    let nodes = drawn.pick(&[1, 3]);
    let queues = drawn.rng.random_range(1..=5);
    let exchanges = drawn.rng.random_range(0..=3);

    drawn.line(format!("version = 1\nname = 'drawn'\ncluster.nodes = {nodes}\nrun.duration = '2s'\nrun.tick = '4ms'"));
    drawn.add_faults(nodes);
    for queue in 0..queues {
        drawn.add_queue(queue, queues, exchanges);
    }
    for exchange in 0..exchanges {
        drawn.add_exchange(exchange, queues);
    }

    for publisher in 0..drawn.rng.random_range(1..=2) {
        drawn.add_publisher(publisher, queues, exchanges);
    }
    for queue in 0..queues {
        if drawn.rng.random_bool(0.55) {
            drawn.add_consumer(queue);
        }
    }
    if drawn.rng.random_bool(0.12) {
        drawn.add_admin(queues);
    }
    drawn
}

impl Drawn {
    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.random_range(0..choices.len())]
    }

    fn maybe<T: Copy>(&mut self, chance: f64, choices: &[T]) -> Option<T> {
        self.rng.random_bool(chance).then(|| self.pick(choices))
    }

    fn line(&mut self, line: String) {
        writeln!(self.text, "{line}").unwrap();
    }

    fn define(&mut self, list: &str, entry: Value) {
        self.definitions[list].as_array_mut().unwrap().push(entry);
    }

    fn add_faults(&mut self, nodes: u32) {
        let mut steps = Vec::new();
        for _ in 0..self.pick(&[0, 0, 1, 2]) {
            let mut faults =
                vec!["for = '600ms', kill = { node = 'any' }", "for = '400ms', power-loss = { node = 'any' }"];
            if nodes > 1 {
                faults.push("for = '900ms', partition = { isolate = 'any' }");
            }
            let at = self.rng.random_range(200..1000);
            steps.push(format!("{{ at = '{at}ms', may-miss = true, {} }}", self.pick(&faults)));
        }

        self.has_faults = !steps.is_empty();
        self.line(format!("timeline.steps = [{}]", steps.join(", ")));
    }

    fn add_queue(&mut self, index: u32, queues: u32, exchanges: u32) {
        let name = format!("q{index}");
        self.line(format!("[[queues]]\nname = '{name}'\ntype = 'classic'"));
        self.loss_points.extend([(name.clone(), LossPoint::Arrival), (name.clone(), LossPoint::Ready)]);
        let mut arguments = json!({ "x-queue-type": "classic" });

        if let Some(ttl) = self.maybe(0.4, &[50, 300, 1500, 60_000]) {
            self.line(format!("ttl = '{ttl}ms'"));
            arguments["x-message-ttl"] = ttl.into();
        }
        let length = self.maybe(0.3, &[1, 4, 15, 1000]);
        let bytes = if length.is_none() { self.maybe(0.1, &[600, 3000]) } else { None };
        for (key, limit) in [("max-length", length), ("max-length-bytes", bytes)] {
            if let Some(limit) = limit {
                self.line(format!("{key} = {limit}"));
                arguments[format!("x-{key}")] = limit.into();
            }
        }

        let has_dead_letters = self.rng.random_bool(0.6);
        if length.or(bytes).is_some() {
            let modes = ["drop-head", "drop-head", "reject-publish", "reject-publish-dlx"];
            let overflow = self.pick(&modes[..if has_dead_letters { 4 } else { 3 }]);
            self.line(format!("overflow = '{overflow}'"));
            arguments["x-overflow"] = overflow.into();
        }
        if has_dead_letters {
            self.add_dead_letter_route(&mut arguments, queues, exchanges);
            self.loss_points.push((name.clone(), LossPoint::DeadLetter));
        }

        // Only a quorum queue has a delivery limit, and only a classic one has `reject-publish-dlx`.
        if arguments["x-overflow"] != "reject-publish-dlx" && self.rng.random_bool(0.6) {
            let start = self.text.rfind("type = 'classic'").unwrap();
            self.text.replace_range(start..start + "type = 'classic'".len(), "type = 'quorum'");
            arguments["x-queue-type"] = "quorum".into();
            if let Some(limit) = self.maybe(0.4, &[0, 1, 3]) {
                self.line(format!("delivery-limit = {limit}"));
                arguments["x-delivery-limit"] = limit.into();
            }
        }
        self.define("queues", json!({ "name": name, "arguments": arguments }));
    }

    fn add_dead_letter_route(&mut self, arguments: &mut Value, queues: u32, exchanges: u32) {
        if exchanges == 0 || self.rng.random_bool(0.5) {
            let target = format!("q{}", self.rng.random_range(0..queues));
            self.line(format!("dead-letters = '{target}'"));
            arguments["x-dead-letter-exchange"] = "".into();
            arguments["x-dead-letter-routing-key"] = target.into();
            return;
        }

        let exchange = format!("x{}", self.rng.random_range(0..exchanges));
        self.line(format!("dead-letter-exchange = '{exchange}'"));
        arguments["x-dead-letter-exchange"] = exchange.into();
        if let Some(key) = self.maybe(0.5, &KEYS) {
            self.line(format!("dead-letter-key = '{key}'"));
            arguments["x-dead-letter-routing-key"] = key.into();
        }
    }

    fn add_exchange(&mut self, index: u32, queues: u32) {
        let name = format!("x{index}");
        let kind = self.pick(&["fanout", "direct", "topic", "headers"]);
        self.line(format!("[[exchanges]]\nname = '{name}'\ntype = '{kind}'"));

        let mut arguments = json!({});
        if index > 0 && self.rng.random_bool(0.3) {
            let alternate = format!("x{}", self.rng.random_range(0..index));
            self.line(format!("alternate = '{alternate}'"));
            arguments["alternate-exchange"] = alternate.into();
        }
        self.define("exchanges", json!({ "name": name, "type": kind, "arguments": arguments }));

        let mut bindings = Vec::new();
        for _ in 0..self.rng.random_range(1..=3) {
            let (destination_type, destination) = if index > 0 && self.rng.random_bool(0.25) {
                ("exchange", format!("x{}", self.rng.random_range(0..index)))
            } else {
                ("queue", format!("q{}", self.rng.random_range(0..queues)))
            };

            let mut binding =
                json!({ "source": name, "destination": destination, "destination_type": destination_type });
            let mut text = format!("{destination_type} = '{destination}'");
            if kind == "headers" {
                let value = self.pick(&["red", "blue"]);
                write!(text, ", headers = {{ kind = '{value}' }}").unwrap();
                binding["arguments"] = json!({ "x-match": "all", "kind": value });
            } else if kind != "fanout" {
                let key = if kind == "topic" { self.pick(&PATTERNS) } else { self.pick(&KEYS) };
                write!(text, ", key = '{key}'").unwrap();
                binding["routing_key"] = key.into();
            }

            if !bindings.contains(&text) {
                bindings.push(text);
                self.define("bindings", binding);
            }
        }
        self.line(format!("bindings = [{{ {} }}]", bindings.join(" }, { ")));
    }

    fn add_publisher(&mut self, index: u32, queues: u32, exchanges: u32) {
        let queue = format!("q{}", self.rng.random_range(0..queues));
        let rate = self.pick(&[8, 20, 40]);
        self.line(format!("[[publishers]]\nname = 'p{index}'\nqueue = '{queue}'\nrate = {rate}"));
        let mut publisher = Publisher { exchange: String::new(), key: queue, kind: "", expires_ms: None };

        if exchanges > 0 && self.rng.random_bool(0.5) {
            publisher.exchange = format!("x{}", self.rng.random_range(0..exchanges));
            publisher.key = self.pick(&KEYS).to_owned();
            publisher.kind = self.pick(&["red", "blue"]);
            let Publisher { exchange, key, kind, .. } = &publisher;
            self.line(format!("exchange = '{exchange}'\nkey = '{key}'\nheaders = {{ kind = '{kind}' }}"));
        }
        publisher.expires_ms = self.maybe(0.15, &[40, 700]);
        if let Some(ms) = publisher.expires_ms {
            self.line(format!("expires = '{ms}ms'"));
        }
        self.publishers.push(publisher);
    }

    fn add_consumer(&mut self, queue: u32) {
        let work = self.pick(&[0, 0, 30, 120]);
        self.line(format!("[[consumers]]\nname = 'c{queue}'\nqueue = 'q{queue}'\nwork = '{work}ms'"));
        if self.rng.random_bool(0.06) {
            self.has_auto_acks = true;
            return self.line("ack = 'auto'".to_owned());
        }

        let prefetch = self.pick(&[1, 3, 20]);
        self.line(format!("prefetch = {prefetch}"));
        if let Some(share) = self.maybe(0.4, &[0.2, 0.5]) {
            self.line(format!("reject = {share}"));
        }
        if let Some(share) = self.maybe(0.4, &[0.2, 0.5]) {
            self.line(format!("requeue = {share}"));
            self.loss_points.push((format!("q{queue}"), LossPoint::Requeue));
        }
        if let Some(way) = self.maybe(0.15, &["close", "vanish"]) {
            self.has_faults = true;
            self.line(format!("leave-every = '700ms'\nleave = '{way}'"));
        }
        if self.rng.random_bool(0.15) {
            self.line("until = '1s'".to_owned());
        }
    }

    fn add_admin(&mut self, queues: u32) {
        self.has_admins = true;
        let queue = self.rng.random_range(0..queues);
        let requests = self.pick(&["'declare', 'purge'", "'declare', 'delete', 'declare'"]);
        self.line(format!("[[admins]]\nname = 'admin'\nqueue = 'q{queue}'\nrate = 2\nrequests = [{requests}]"));
    }
}
