//! Consumers on several nodes compete for one queue, with prefetch limits, priorities and exclusive access.

use std::collections::{BTreeMap, BTreeSet};

use amq_protocol::protocol::{AMQPClass, basic};
use serde_json::{Value as Json, json};

use super::{
    Context, OK, Result,
    connection::{Connection, method, table},
    expect, expect_code,
    requests::{Message, Published},
};

const QUEUE: &str = "work";
const STEPS: u64 = 20;

struct Consumer {
    node: usize,
    prefetch: usize,
    priority: i64,
    is_exclusive: bool,
    /// The unacked messages, by delivery tag.
    held: BTreeMap<u64, u64>,
}

struct Queue {
    is_single_active: bool,
    ready: BTreeSet<u64>,
    /// At most one for each node, oldest first.
    consumers: Vec<Consumer>,
}

pub(super) async fn run(context: &Context) -> Result {
    let mut all = context.connect_all().await?;
    let mut queue = Queue { is_single_active: context.one_in(3), ready: BTreeSet::new(), consumers: Vec::new() };
    let rules = json!({ "single-active-consumer": queue.is_single_active });
    context.any(&mut all).declare(QUEUE, context.queue_kind(), &rules).await?;
    for id in 0..STEPS {
        let node = context.below(all.len());
        queue.step(&mut all[node], node, id).await?;
        all[node].count(QUEUE).await?;
        queue.check_deliveries(&mut all).await?;
    }
    let held: usize = queue.consumers.iter().map(|it| it.held.len()).sum();
    let check_listing = async || {
        let shown = context.api("GET", "queues/{}/work", Json::Null).await?;
        let counts = json!([shown["messages_ready"], shown["messages_unacknowledged"], shown["consumers"]]);
        expect(
            "the API's ready, unacked and consumers",
            counts,
            json!([queue.ready.len(), held, queue.consumers.len()]),
        )
    };
    context.unless_peers_are_slow(context.eventually(check_listing).await)?;
    let mut admin = Connection::open(context, context.below(all.len()), super::connection::Login::GUEST).await?;
    expect_code(admin.delete(QUEUE, false, true).await, if queue.consumers.is_empty() { OK } else { 406 })?;
    admin.delete(QUEUE, false, false).await?;
    for consumer in &queue.consumers {
        let is_cancel = matches!(all[consumer.node].reply().await?, AMQPClass::Basic(basic::AMQPMethod::Cancel(_)));
        expect("`basic.cancel`", is_cancel, true)?;
    }
    context.unless_peers_are_slow(context.api("GET", "health/checks/commits", Json::Null).await.map(drop))
}

impl Queue {
    async fn step(&mut self, connection: &mut Connection<'_>, node: usize, id: u64) -> Result {
        match (connection.context.below(10), self.consumers.iter().position(|it| it.node == node)) {
            (0..6, None) => self.consume(connection, node).await,
            (0, Some(at)) => {
                self.ready.extend(self.consumers.remove(at).held.into_values());
                connection.reopen_channel().await
            }
            (1, Some(at)) if self.consumers[at].held.is_empty() => {
                self.consumers.remove(at);
                connection.log("cancel").call(method!(Basic basic::Cancel { consumer_tag: "c".into() })).await.map(drop)
            }
            (1..5, Some(at)) if let Some((tag, id)) = self.consumers[at].held.pop_last() => {
                connection.log(&format!("ack {id}")).send(method!(Basic basic::Ack { delivery_tag: tag })).await
            }
            _ => {
                self.ready.insert(id);
                connection.expect_publish(&Message::to(QUEUE, id), Published::Confirmed).await
            }
        }
    }

    async fn consume(&mut self, connection: &mut Connection<'_>, node: usize) -> Result {
        let context = connection.context;
        let prefetch = 1 + context.below(3);
        let is_exclusive = context.one_in(6);
        let priority = if self.is_single_active { 0 } else { context.pick(&[0, 0, -1, 5]) };
        connection.call(method!(Basic basic::Qos { prefetch_count: prefetch as u16 })).await?;
        let consume = method!(Basic basic::Consume {
            queue: QUEUE.into(), consumer_tag: "c".into(), exclusive: is_exclusive,
            arguments: table(&json!({ "x-priority": priority }))
        });
        let is_refused =
            is_exclusive && self.is_single_active || self.consumers.iter().any(|it| it.is_exclusive || is_exclusive);
        if !is_refused {
            self.consumers.push(Consumer { node, prefetch, priority, is_exclusive, held: BTreeMap::new() });
        }
        connection.log(&format!("consume with prefetch {prefetch}, priority {priority}, exclusive {is_exclusive}"));
        expect_code(connection.call(consume).await, if is_refused { 403 } else { OK })
    }

    /// The nodes whose consumers may get the next message.
    fn eligible(&self) -> Vec<usize> {
        let active = self.consumers.iter().take(if self.is_single_active { 1 } else { usize::MAX });
        let with_credit = active.filter(|it| it.held.len() < it.prefetch);
        let highest = with_credit.clone().map(|it| it.priority).max();
        with_credit.filter(|it| Some(it.priority) == highest).map(|it| it.node).collect()
    }

    async fn check_deliveries(&mut self, all: &mut [Connection<'_>]) -> Result {
        let mut deliveries = BTreeSet::new();
        for (node, connection) in all.iter_mut().enumerate() {
            // The reply follows all earlier deliveries.
            connection.count(QUEUE).await?;
            deliveries.extend(connection.deliveries.drain(..).map(|it| (it.id, node, it.tag)));
        }
        for (id, node, tag) in deliveries {
            all[node].log(&format!("receive {id}"));
            expect("the delivered message", Some(id), self.ready.pop_first())?;
            expect("this consumer's right to the next message", self.eligible().contains(&node), true)?;
            self.consumers.iter_mut().filter(|it| it.node == node).for_each(|it| _ = it.held.insert(tag, id));
        }
        expect(
            "the undelivered message for a consumer with credit",
            self.ready.first().filter(|_| !self.eligible().is_empty()),
            None,
        )
    }
}
