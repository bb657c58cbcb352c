//! A changing graph of exchanges and queues. Each change is followed by messages for present and removed bindings.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value as Json, json};

use super::{
    Context, OK, Result,
    connection::{Connection, method, table},
    expect, expect_code,
    requests::{Message, Published},
};

type Name = &'static str;

const EXCHANGES: [Name; 3] = ["e1", "e2", "e3"];
const QUEUES: [Name; 2] = ["q1", "q2"];
const ROUNDS: usize = 10;

struct Exchange {
    kind: Name,
    alternate: Option<Name>,
    auto_delete: bool,
}

#[derive(Clone, PartialEq)]
struct Binding {
    from: Name,
    to: Name,
    key: String,
    arguments: Json,
}

#[derive(Default)]
struct Graph {
    exchanges: BTreeMap<Name, Exchange>,
    policy_alternate: Option<Name>,
    bindings: Vec<Binding>,
    /// Every binding that was drawn, including the removed ones.
    drawn: Vec<Binding>,
}

pub(super) async fn run(context: &Context) -> Result {
    let mut all = context.connect_all().await?;
    let mut graph = Graph::default();
    for queue in QUEUES {
        context.any(&mut all).declare(queue, context.queue_kind(), &json!({})).await?;
    }
    for name in EXCHANGES {
        graph.declare(context.any(&mut all), name).await?;
    }
    for _ in 0..6 {
        graph.bind(context.any(&mut all)).await?;
    }
    for round in 0..ROUNDS {
        if round == 2 {
            context.outlast_faults(&mut all).await?;
        }
        graph.change(context.any(&mut all)).await?;
        let mut routed = Vec::new();
        for id in 0..4 {
            routed.extend(graph.publish(context.any(&mut all), id).await?);
        }
        for queue in QUEUES {
            let expected = routed.iter().filter(|it| **it == queue).count();
            expect(
                &format!("the number of messages routed to {queue}"),
                context.any(&mut all).purge(queue).await?,
                expected,
            )?;
        }
    }
    super::requests::catch_up(&mut all).await?;
    let exported = context.api("GET", "definitions/{}", Json::Null).await?;
    expect("the number of exported bindings", exported["bindings"].as_array().map(Vec::len), Some(graph.bindings.len()))
}

impl Graph {
    async fn change(&mut self, connection: &mut Connection<'_>) -> Result {
        let context = connection.context;
        let name = context.pick(&EXCHANGES);
        match context.below(14) {
            _ if !self.exchanges.contains_key(name) => self.declare(connection, name).await,
            0 | 1 => {
                let if_unused = context.one_in(2);
                let is_refused = if_unused && self.bindings.iter().any(|it| it.from == name);
                if !is_refused {
                    self.remove(name);
                }
                let delete = method!(Exchange exchange::Delete { exchange: name.into(), if_unused: if_unused });
                let result = connection.log(&format!("delete {name}, if-unused {if_unused}")).call(delete).await;
                expect_code(result, if is_refused { 406 } else { OK })
            }
            2 => {
                let queue = context.pick(&QUEUES);
                self.remove(queue);
                connection.delete(queue, false, false).await?;
                connection.declare(queue, context.queue_kind(), &json!({})).await
            }
            3 if self.policy_alternate.take().is_some() => {
                context.api("DELETE", "policies/{}/ae", Json::Null).await.map(drop)
            }
            3 => {
                self.policy_alternate = Some(name);
                let policy = json!({ "pattern": "^e", "definition": { "alternate-exchange": name } });
                context.api("PUT", "policies/{}/ae", policy).await.map(drop)
            }
            4..9 => {
                let binding = context.pick(&self.drawn);
                self.unbind(&|it| *it == binding);
                binding.request(connection, false).await
            }
            _ => self.bind(connection).await,
        }
    }

    async fn declare(&mut self, connection: &mut Connection<'_>, name: Name) -> Result {
        let context = connection.context;
        let kind = context.pick(&["direct", "fanout", "topic", "topic", "headers"]);
        let alternate = context.one_in(4).then(|| context.pick(&EXCHANGES));
        let auto_delete = context.one_in(4);
        self.exchanges.insert(name, Exchange { kind, alternate, auto_delete });
        let arguments = alternate.map_or(json!({}), |it| json!({ "alternate-exchange": it }));
        let declare = method!(Exchange exchange::Declare {
            exchange: name.into(), kind: kind.into(), durable: true, auto_delete: auto_delete,
            arguments: table(&arguments)
        });
        connection.log(&format!("declare {kind} exchange {name} {arguments}, auto-delete {auto_delete}"));
        connection.call(declare).await.map(drop)
    }

    async fn bind(&mut self, connection: &mut Connection<'_>) -> Result {
        let context = connection.context;
        let mut binding = Binding {
            from: context.pick(&EXCHANGES),
            to: if context.one_in(4) { context.pick(&EXCHANGES) } else { context.pick(&QUEUES) },
            key: context.binding_key(),
            arguments: context.binding_arguments(),
        };
        // A neighbour differs from an earlier binding in at most one part.
        if !self.drawn.is_empty() && !context.one_in(3) {
            let other = context.pick(&self.drawn);
            binding = match context.below(5) {
                0 => Binding { to: binding.to, ..other },
                1 => Binding { key: binding.key, ..other },
                2 => Binding { key: format!("{}.a", other.key), ..other },
                3 => Binding { arguments: binding.arguments, ..other },
                _ => other,
            };
        }
        let exists = [binding.from, binding.to].iter().all(|it| QUEUES.contains(it) || self.exchanges.contains_key(it));
        if exists && !self.bindings.contains(&binding) {
            self.bindings.push(binding.clone());
        }
        self.drawn.push(binding.clone());
        expect_code(binding.request(connection, true).await, if exists { OK } else { 404 })
    }

    /// Removes a queue or an exchange.
    fn remove(&mut self, name: Name) {
        self.exchanges.remove(name);
        self.unbind(&|it| it.from == name || it.to == name);
    }

    fn unbind(&mut self, is_removed: &dyn Fn(&Binding) -> bool) {
        for Binding { from, .. } in self.bindings.extract_if(.., |it| is_removed(it)).collect::<Vec<_>>() {
            if self.exchanges.get(from).is_some_and(|it| it.auto_delete)
                && self.bindings.iter().all(|it| it.from != from)
            {
                self.remove(from);
            }
        }
    }

    /// Publishes a message that matches or nearly matches a binding. Returns the queues that must receive it.
    async fn publish(&self, connection: &mut Connection<'_>, id: u64) -> Result<BTreeSet<Name>> {
        let context = connection.context;
        let Binding { from: exchange, key, .. } = context.pick(&self.drawn);
        let instance = key.split('.').filter_map(|word| match word {
            "*" | "#" => context.pick(&[None, Some(word), Some("a"), Some("b"), Some("a.b")]),
            _ => Some(word),
        });
        let mut keys = vec![instance.collect::<Vec<_>>().join(".")];
        let mut headers = context.routed_headers();
        if context.one_in(4) {
            keys.push(context.routing_key());
            headers[context.pick(&["CC", "BCC"])] = json!([keys[1]]);
        }
        let mut reached = BTreeSet::new();
        self.route(exchange, &keys, &headers, &mut reached);
        reached.retain(|it| QUEUES.contains(it));
        let outcome = if reached.is_empty() { Published::Returned } else { Published::Confirmed };
        let result =
            connection.expect_publish(&Message { exchange, headers, ..Message::to(&keys[0], id) }, outcome).await;
        expect_code(result, if self.exchanges.contains_key(exchange) { OK } else { 404 })?;
        Ok(reached)
    }

    fn route(&self, name: Name, keys: &[String], headers: &Json, reached: &mut BTreeSet<Name>) {
        if !reached.insert(name) {
            return;
        }
        let Some(exchange) = self.exchanges.get(name) else { return };
        let matches = |it: &&Binding| it.from == name && keys.iter().any(|key| it.matches(exchange.kind, key, headers));
        let mut next: Vec<Name> = self.bindings.iter().filter(matches).map(|it| it.to).collect();
        if next.is_empty() {
            next.extend(exchange.alternate.or(self.policy_alternate));
        }
        next.into_iter().for_each(|to| self.route(to, keys, headers, reached));
    }
}

impl Binding {
    async fn request(&self, connection: &mut Connection<'_>, binds: bool) -> Result {
        let Self { from, to, key, arguments } = self;
        connection.log(&format!("{} {from} → {to} with key {key} {arguments}", if binds { "bind" } else { "unbind" }));
        let from = (*from).into();
        let to = (*to).into();
        let key = key.as_str().into();
        let table = table(arguments);
        let request = match (QUEUES.contains(&self.to), binds) {
            (true, true) => {
                method!(Queue queue::Bind { exchange: from, queue: to, routing_key: key, arguments: table })
            }
            (true, false) => {
                method!(Queue queue::Unbind { exchange: from, queue: to, routing_key: key, arguments: table })
            }
            (false, true) => {
                method!(Exchange exchange::Bind { source: from, destination: to, routing_key: key, arguments: table })
            }
            (false, false) => {
                method!(Exchange exchange::Unbind { source: from, destination: to, routing_key: key, arguments: table })
            }
        };
        connection.call(request).await.map(drop)
    }

    fn matches(&self, kind: Name, key: &str, headers: &Json) -> bool {
        match kind {
            "direct" => self.key == key,
            "topic" => topic_matches(&Vec::from_iter(self.key.split('.')), &Vec::from_iter(key.split_terminator('.'))),
            "headers" => {
                let mode = self.arguments["x-match"].as_str().unwrap_or("all");
                let counts = |name: &str| name != "x-match" && (mode.ends_with("with-x") || !name.starts_with("x-"));
                let conditions = self.arguments.as_object().into_iter().flatten().filter(|(name, _)| counts(name));
                let mut results = conditions.map(|(name, value)| headers[name] == *value);
                if mode.starts_with("any") { results.any(|it| it) } else { results.all(|it| it) }
            }
            _ => true,
        }
    }
}

fn topic_matches(pattern: &[&str], key: &[&str]) -> bool {
    match (pattern, key) {
        (["#", rest @ ..], _) => (0..=key.len()).any(|skipped| topic_matches(rest, &key[skipped..])),
        ([word, rest @ ..], [first, tail @ ..]) => (*word == "*" || word == first) && topic_matches(rest, tail),
        _ => pattern.is_empty() && key.is_empty(),
    }
}
