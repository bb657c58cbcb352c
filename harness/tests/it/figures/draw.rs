//! Draws small scenarios whose faults have a known length and strength.

use rand::{RngExt, SeedableRng, seq::IndexedRandom};
use rand_pcg::Pcg64;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Platform {
    Warren,
    RabbitMq,
    Live,
    /// The built-in clients run beside a process, so they are recorded and measured like an application.
    Application,
}

pub(super) struct Case {
    pub(super) platform: Platform,
    pub(super) text: String,
    pub(super) effect: Effect,
}

/// What the first step does to every queue. A second step changes it only as described here.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    /// There is no fault, or only one that stops a client.
    None,
    /// No client is served while one of the first `steps` steps lasts.
    Outage { steps: u32 },
    /// Each publish in the step takes at least this many milliseconds.
    Delay { millis: u64 },
    /// A node fails. The effect depends on its role.
    Failover,
}

struct Draw {
    rng: Pcg64,
    platform: Platform,
    nodes: u64,
    /// Whether every client can connect only to n1.
    is_pinned: bool,
}

pub(super) fn case(platform: Platform, seed: u64) -> Case {
    let mut rng = Pcg64::seed_from_u64(seed);
    let nodes = *[1, 3, 3, 3, 5].choose(&mut rng).unwrap();
    let nodes = if platform == Platform::Warren { nodes } else { nodes.min(3) };
    let is_pinned = platform != Platform::Application && rng.random_bool(0.2);
    let mut draw = Draw { rng, platform, nodes, is_pinned };

    let clients = draw.clients();
    let (steps, effect, last_end) = draw.steps();
    let duration = last_end + if platform == Platform::RabbitMq { 15_000 } else { draw.rng.random_range(1500..3500) };
    let timeout = draw.pick(&["1s", "10s"]);
    let extra = match platform {
        Platform::RabbitMq => "cluster.broker = 'rabbitmq'\n",
        Platform::Application => "processes = [{ name = 'idle', command = ['sleep', '100'] }]\n",
        Platform::Warren if !steps.contains("client-crash") && draw.rng.random_bool(0.05) => "run.client = 'lapin'\n",
        Platform::Warren | Platform::Live => "",
    };
    let text = format!(
        "version = 1\nname = 'drawn'\ncluster.nodes = {nodes}\nrun.duration = '{duration}ms'\n\
         run.publish-timeout = '{timeout}'\n{extra}{clients}timeline.steps = [{steps}]\n"
    );
    Case { platform, text, effect }
}

impl Draw {
    fn pick<'a>(&mut self, options: &[&'a str]) -> &'a str {
        options.choose(&mut self.rng).unwrap()
    }

    fn node(&self) -> &'static str {
        if self.is_pinned { ", node = 'n1'" } else { "" }
    }

    fn publisher(&mut self, name: &str, queue: &str) -> String {
        let rate = self.pick(&["0.7", "2", "3", "7", "20", "45"]);
        let mut habit = self.pick(&[
            "",
            "",
            "",
            ", count = 2",
            ", channels = 2",
            ", in-flight = 1",
            ", transactions = true",
            ", retry = false",
            ", messages = 6",
            ", start = '1300ms'",
            ", until = '1900ms'",
            ", ramp = '900ms'",
        ]);
        // The first publisher starts the load.
        if name == "p" && habit.contains("start") || self.platform == Platform::Application {
            habit = "";
        }
        format!("{{ name = '{name}', {queue}, rate = {rate}, body = '2KiB'{habit}{} }}", self.node())
    }

    fn consumer(&mut self, name: &str, queue: &str) -> String {
        let habit = self.pick(&[
            "",
            "",
            ", count = 2",
            ", channels = 2, prefetch = 2",
            ", prefetch = 1, work = '60ms'",
            ", prefetch = 5, work = '10ms..200ms', any-order = true",
            ", ack = 'auto'",
            ", ack-every = 3",
            ", requeue = 0.3",
            ", until = '1700ms'",
            ", cancel-every = '700ms'",
            ", leave-every = '900ms'",
        ]);
        format!("{{ name = '{name}', queue = '{queue}'{habit}{} }}", self.node())
    }

    fn clients(&mut self) -> String {
        let node = self.node();
        let mut queues = "{ name = 'a' }, { name = 'b' }";
        let mut publishers = vec![self.publisher("p", "queue = 'a'")];
        let mut consumers = vec![self.consumer("c", "a")];
        let mut more = String::new();
        let shapes = if self.platform == Platform::Application { 3 } else { 10 };
        match self.rng.random_range(0..shapes) {
            0 => queues = "{ name = 'a' }",
            1 | 3 => {
                publishers.push(self.publisher("q", "queue = 'b'"));
                consumers.push(self.consumer("d", "b"));
            }
            2 => {
                publishers = vec![self.publisher("p", "queue = 'a', exchange = 'x'")];
                consumers.push(self.consumer("d", "b"));
                more += "exchanges = [{ name = 'x', type = 'fanout', queues = ['a', 'b'] }]\n";
            }
            4 => {
                queues = "{ name = 'a' }";
                publishers.push(self.publisher("q", "queue = 'a'"));
            }
            5 => {
                queues = "{ name = 'a' }";
                consumers.clear();
                more +=
                    &format!("getters = [{{ name = 'g', queue = 'a', rate = {}{node} }}]\n", self.pick(&["2", "30"]));
            }
            6 => {
                let take = self.pick(&["get", "consume"]);
                more += &format!("lockers = [{{ name = 'l', queue = 'b', count = 2, take = '{take}'{node} }}]\n");
            }
            7 => {
                consumers =
                    vec![format!("{{ name = 'c', queue = 'a', forward = 'b'{node} }}"), self.consumer("d", "b")];
            }
            8 => {
                publishers
                    .push(format!("{{ name = 'q', queue = 'a', rate = 5, body = '2KiB', confirms = false{node} }}"));
                queues = "{ name = 'a' }";
            }
            _ => {
                queues = "{ name = 'a' }";
                consumers.clear();
            }
        }
        let consumers =
            if consumers.is_empty() { String::new() } else { format!("consumers = [{}]\n", consumers.join(", ")) };
        format!("queues = [{queues}]\npublishers = [{}]\n{consumers}{more}", publishers.join(", "))
    }

    /// Returns a fault that keeps every queue from serving its clients.
    fn outage(&mut self) -> &'static str {
        if self.is_pinned && self.rng.random_bool(0.5) {
            return "kill = { node = 'n1' }";
        }
        let all = [
            "kill = { node = 'all' }",
            "pause = { node = 'all' }",
            "power-loss = { node = 'all' }",
            "black-hole = { node = 'all' }",
        ];
        self.pick(if self.platform == Platform::Live { &all[..2] } else { &all })
    }

    /// Returns the steps, their effect, and the time at which the last one ends, in milliseconds.
    fn steps(&mut self) -> (String, Effect, u64) {
        let began = self.rng.random_range(1000..1500);
        let ended = began + self.rng.random_range(600..2500);
        let step = |from: u64, to: u64, action: &str| {
            format!("{{ at = '{from}ms', for = '{}ms', {action}, may-miss = true }},", to - from)
        };

        let is_simulated = matches!(self.platform, Platform::Warren | Platform::RabbitMq);
        let kind = if is_simulated { self.rng.random_range(0..12) } else { 0 };
        let millis = self.rng.random_range(40..120);
        let (action, mut effect) = match kind {
            6 => return (String::new(), Effect::None, began),
            7 => return (step(began, ended, "client-crash = { client = 'p' }"), Effect::None, ended),
            8 => (format!("disk-slow = {{ node = 'all', sync = '{millis}ms' }}"), Effect::Delay { millis }),
            9 if self.nodes > 1 => {
                let action = format!("latency = {{ from = 'all', to = 'all', add = '{millis}ms' }}");
                (action, Effect::Delay { millis: 2 * millis })
            }
            10 => {
                (format!("{} = {{ node = 'leader:a' }}", self.pick(&["kill", "pause", "disk-stall"])), Effect::Failover)
            }
            11 if self.nodes > 1 => ("partition = { isolate = 'leader:a' }".to_owned(), Effect::Failover),
            _ => (self.outage().to_owned(), Effect::Outage { steps: 1 }),
        };
        let mut steps = step(began, ended, &action);
        if !is_simulated || self.rng.random_bool(0.3) {
            return (steps, effect, ended);
        }

        // The second step overlaps the first, and often ends while the queue recovers.
        let from = self.rng.random_range(began - 800..ended - 100);
        let to = (from + 200).max(began + 100).max(ended - 400 + self.rng.random_range(0..1200));
        let other = match self.rng.random_range(0..5) {
            0 | 1 if effect == (Effect::Outage { steps: 1 }) => {
                effect = Effect::Outage { steps: 2 };
                self.outage()
            }
            _ if self.nodes == 1 => "disk-slow = { node = 'n1', sync = '4ms' }",
            _ => self.pick(&[
                "latency = { from = 'n1', to = 'n2', add = '1ms' }",
                "latency = { from = 'n2', to = 'n3', add = '25ms' }",
                "kill = { node = 'n3' }",
                "partition = { isolate = 'n3' }",
            ]),
        };
        steps += &step(from, to, other);
        (steps, effect, ended.max(to))
    }
}
