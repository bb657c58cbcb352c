//! Runs one program, and records what its clients observe.
//!
//! A step waits for its answer, and then until the broker has been silent for a while. So a delivery belongs to the
//! step that caused it. Each step lasts a multiple of [`SLOT`], so a TTL between two multiples expires in the same
//! step of every run.

mod connection;
mod fields;
mod requests;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    mem,
    rc::Rc,
    time::Duration,
};

use ferret_sim::SimPlatform;
use serde_json::Value as Json;
use tokio::sync::Notify;
use warren_platform::{NodeId, Platform};

use self::connection::Client;
use crate::programs::{Answer, Observed, ObservedKind, Operator, Order, Program, Source, Step, Transcript, Verb};

const SLOT: Duration = Duration::from_millis(100);
/// A dead letter passes through two queues and several fsyncs in less than this.
const SILENCE: Duration = Duration::from_millis(50);
/// Most of RabbitMQ's own timeouts are 5 s, so a request that meets one still gets its answer.
const REPLY_TIMEOUT: Duration = Duration::from_secs(8);
/// A blocked connection gets no answer, and waiting for longer would show nothing more.
const BLOCKED_TIMEOUT: Duration = Duration::from_millis(300);
/// Some commands wait for 30 s, and the start of a node takes several seconds.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(40);
/// A loop of dead letters or of shovels never becomes silent.
const STEP_TIME_MAX: Duration = Duration::from_secs(1);
/// Each costs a few system calls. Ten runs then seldom have the same ports twice.
const SKIPPED_IDENTIFIERS_MAX: u64 = 100;

/// A program names its virtual host and its user so, and a transcript does too.
pub(crate) const VHOST: &str = "{vhost}";

pub struct Finished {
    pub transcript: Transcript,
    /// Whether the next program finds the cluster as this one did.
    pub is_cluster_clean: bool,
}

/// The state that a run shares with the tasks of its connections.
struct Shared {
    platform: SimPlatform,
    vhost: String,
    /// The wall time at which the run began.
    began: Duration,
    /// The names that differ in each run, by the names that the program uses for them.
    aliases: RefCell<BTreeMap<String, String>>,
    observed: RefCell<BTreeMap<Source, Vec<Observed>>>,
    last_frame: Cell<Duration>,
    has_changed: Notify,
}

struct Run<'a> {
    shared: Rc<Shared>,
    operator: &'a dyn Operator,
    nodes: u64,
    clients: BTreeMap<u8, Rc<Client>>,
    /// Whether a command is still running.
    has_hanging_command: bool,
}

/// Runs `program` in a new virtual host. `number` counts the programs of the cluster, from 1.
///
/// # Errors
/// If the virtual host cannot be created. No step has run then.
pub async fn run_program(
    platform: &SimPlatform,
    operator: &dyn Operator,
    program: &Program,
    number: u64,
) -> Result<Finished, String> {
    // A reply's text is cut at 255 bytes, so every name has the same length. RabbitMQ hashes it, so it is drawn.
    let vhost = format!("program-{:06x}{:06}", platform.random() >> 40, number % 1_000_000);
    let shared = Rc::new(Shared {
        platform: platform.clone(),
        aliases: RefCell::new([(VHOST.to_owned(), vhost.clone())].into()),
        vhost: vhost.clone(),
        began: platform.wall(),
        observed: RefCell::default(),
        last_frame: Cell::default(),
        has_changed: Notify::new(),
    });
    let nodes = program.setup.nodes();
    let mut run = Run { shared, operator, nodes, clients: BTreeMap::new(), has_hanging_command: false };

    if number == 1 {
        for node in (1..=nodes).map(NodeId) {
            run.ask(node, &Order::SkipIdentifiers { count: platform.random() % SKIPPED_IDENTIFIERS_MAX }).await;
        }
    }
    match run.ask(NodeId(1), &Order::Begin { vhost: &vhost }).await {
        Some(Answer { error: None, .. }) => {}
        Some(Answer { error: Some(error), .. }) => return Err(error),
        None => return Err("no answer".to_owned()),
    }
    operator.take_log();

    let mut transcript = Transcript::default();
    for step in &program.steps {
        run.perform(step).await;
        transcript.steps.push(run.shared.take_observed());
    }

    let has_cleaned_up = run.end().await;
    let mut log = operator.take_log();
    // A supervisor remembers a crash, and may give up at the next one.
    let is_cluster_clean =
        has_cleaned_up && log.crashes.is_empty() && program.steps.iter().all(|it| it.verb != Verb::Kill);
    log.crashes.sort();
    log.crashes.dedup();
    for initial_call in log.crashes {
        run.shared.record(Source::Crashes, Observed::new(ObservedKind::Crash, initial_call));
    }
    transcript.steps.push(run.shared.take_observed());
    transcript.log = log.lines;
    Ok(Finished { transcript, is_cluster_clean })
}

impl Run<'_> {
    async fn perform(&mut self, step: &Step) {
        let shared = Rc::clone(&self.shared);
        let platform = &shared.platform;
        let began = platform.now();
        let vhost = &shared.vhost;

        match step.verb {
            Verb::Wait => platform.sleep(Duration::from_millis(step.number("ms").unwrap_or(0))).await,
            Verb::Set => {
                for node in (1..=self.nodes).map(NodeId) {
                    self.command(node, &Order::Set { settings: &step.options }, false).await;
                }
            }
            Verb::Kill => {
                let queue = shared.actual(step.words.get(1).map_or("", String::as_str));
                let until_given_up = step.has("until-given-up");
                let order = Order::Kill { vhost, role: &step.words[0], queue: &queue, until_given_up };
                self.command(self.node_of(step), &order, false).await;
            }
            verb if verb.is_tool() => {
                self.command(self.node_of(step), &tool_order(&shared, step), !step.has("without-output")).await;
            }
            _ => self.request(step).await,
        }

        // The next step races with this one, and gets the observations of both.
        if step.has("concurrent") {
            return;
        }
        self.await_answers().await;

        let answered = platform.now();
        loop {
            let silent_from = shared.last_frame.get().max(answered) + SILENCE;
            let slots = (silent_from - began).as_millis().div_ceil(SLOT.as_millis());
            let end = began + SLOT * slots as u32;
            if end <= platform.now() || platform.now() >= answered + STEP_TIME_MAX {
                return;
            }
            platform.sleep(end - platform.now()).await;
        }
    }

    /// Waits for the replies and confirms of all clients. A client that gets none is not waited for again.
    async fn await_answers(&self) {
        for client in self.clients.values() {
            client.await_answers().await;
        }
    }

    fn node_of(&self, step: &Step) -> NodeId {
        NodeId(step.number("node").unwrap_or(1).clamp(1, self.nodes))
    }

    async fn ask(&mut self, node: NodeId, order: &Order<'_>) -> Option<Answer> {
        let platform = &self.shared.platform;
        let answer = tokio::select! {
            biased;
            answer = self.operator.perform(platform, node, order) => Some(answer),
            () = platform.sleep(COMMAND_TIMEOUT) => None,
        };
        self.has_hanging_command |= answer.is_none();
        answer
    }

    /// Performs an order, records its result, and returns whether it has succeeded.
    async fn command(&mut self, node: NodeId, order: &Order<'_>, records_output: bool) -> bool {
        let answer = self.ask(node, order).await;
        let shared = &self.shared;
        let Some(Answer { error, rows }) = answer else {
            shared.record(Source::Operator, Observed::new(ObservedKind::NoAnswer, ""));
            return false;
        };
        if let Some(error) = error {
            shared.record(Source::Operator, Observed::new(ObservedKind::Error, "").with("text", error));
            return false;
        }

        shared.record(Source::Operator, Observed::new(ObservedKind::Ok, ""));
        if records_output {
            for row in rows {
                let subject = row.first().map(|(_, value)| value.clone()).unwrap_or_default();
                let fields = row.into_iter().skip(1).collect();
                shared.record(Source::Listing, Observed { kind: ObservedKind::Row, subject, fields });
            }
        }
        true
    }

    /// Returns whether the cluster is as it was before the program.
    async fn end(&mut self) -> bool {
        mem::take(&mut self.clients).values().for_each(|client| client.abort());
        let shared = Rc::clone(&self.shared);
        shared.platform.sleep(SILENCE).await;

        let mut is_clean = true;
        for node in (1..=self.nodes).map(NodeId) {
            is_clean &= self.ask(node, &Order::Restore).await.is_some_and(|answer| answer.error.is_none());
        }
        is_clean &= self.command(NodeId(1), &Order::End { vhost: &shared.vhost }, false).await;
        shared.platform.sleep(SILENCE).await;
        is_clean && !self.has_hanging_command
    }
}

fn tool_order<'a>(shared: &'a Shared, step: &'a Step) -> Order<'a> {
    const OF_STEP: [&str; 3] = ["node", "without-output", "concurrent"];

    let mut flags = BTreeMap::new();
    let mut definition = serde_json::Map::new();
    for (key, value) in step.options.iter().filter(|(key, _)| !OF_STEP.contains(&key.as_str())) {
        let value = value.as_str().map_or_else(|| value.clone(), |text| shared.actual(text).into());
        match key.strip_prefix("--") {
            Some(flag) => flags.insert(flag.to_owned(), value),
            None => definition.insert(key.clone(), value),
        };
    }

    let words = step.words.iter().map(|word| shared.actual(word)).collect();
    Order::Tool { vhost: &shared.vhost, tool: step.verb.name(), words, flags, definition: Json::Object(definition) }
}

impl Shared {
    /// Replaces the program's names by those of this run.
    fn actual(&self, text: &str) -> String {
        let aliases = self.aliases.borrow();
        aliases.get(text).cloned().unwrap_or_else(|| text.replace(VHOST, &self.vhost))
    }

    fn record(&self, source: Source, mut observed: Observed) {
        for text in observed.fields.values_mut().chain([&mut observed.subject]) {
            for (alias, actual) in &*self.aliases.borrow() {
                if text.contains(actual) {
                    *text = text.replace(actual, alias);
                }
            }
        }
        self.observed.borrow_mut().entry(source).or_default().push(observed);
    }

    fn take_observed(&self) -> BTreeMap<Source, Vec<Observed>> {
        let mut observed = self.observed.take();
        for (source, list) in &mut observed {
            // RabbitMQ promises no order of confirms or rows.
            if matches!(source, Source::Confirms(_) | Source::Listing) {
                list.sort_by_cached_key(|it| (it.subject.len(), it.subject.clone(), it.fields.clone()));
            }
        }
        observed
    }

    /// Returns whether `is_done` became true in time.
    async fn wait_until(&self, timeout: impl Fn() -> Duration, is_done: impl Fn() -> bool) -> bool {
        let began = self.platform.now();
        while !is_done() {
            let Some(left) = (began + timeout()).checked_sub(self.platform.now()).filter(|it| !it.is_zero()) else {
                return false;
            };
            tokio::select! {
                biased;
                () = self.has_changed.notified() => {}
                () = self.platform.sleep(left) => {}
            }
        }
        true
    }
}
