//! One queue with a backlog, under competing limits from its declaration, two policies and an operator policy.

use std::{cmp::Reverse, collections::BTreeMap};

use serde_json::{Value as Json, json};

use super::{
    Context, OK, Result,
    connection::{Connection, method},
    expect, expect_code,
    requests::{Kind, Message, Published, await_policies},
};

const QUEUE: &str = "work";
const DEAD: &str = "dead";
const STEPS_PER_ROUND: usize = 16;

#[derive(Clone, Copy)]
struct Item {
    id: u64,
    bytes: u64,
    priority: u64,
    requeues: u64,
    /// The requeues by a reject or by a closed channel.
    failures: u64,
}

struct Queue {
    kind: Kind,
    declared: Json,
    policy: Json,
    operator_policy: Json,
    published: u64,
    ready: BTreeMap<(Reverse<u64>, u64), Item>,
    /// The unacked messages, by node and delivery tag.
    held: BTreeMap<(usize, u64), Item>,
    dead: BTreeMap<u64, Json>,
}

pub(super) async fn run(context: &Context) -> Result {
    let mut all = context.connect_all().await?;
    let mut declared = draw_limits(context);
    declared["dead-letter-exchange"] = "".into();
    declared["dead-letter-routing-key"] = DEAD.into();
    if context.one_in(3) {
        declared["max-priority"] = 3.into();
    }
    let mut queue = Queue {
        kind: context.queue_kind(),
        declared,
        policy: Json::Null,
        operator_policy: Json::Null,
        published: 0,
        ready: BTreeMap::new(),
        held: BTreeMap::new(),
        dead: BTreeMap::new(),
    };
    if context.one_in(2) {
        queue.set_policies(context).await?;
    }
    context.any(&mut all).declare(DEAD, context.queue_kind(), &json!({})).await?;
    context.any(&mut all).declare(QUEUE, queue.kind, &queue.declared).await?;
    for round in 0..3 {
        match round {
            1 => queue.change_one_policy(context).await?,
            2 => context.outlast_faults(&mut all).await?,
            _ => {}
        }
        await_policies(&mut all, QUEUE).await?;
        for _ in 0..STEPS_PER_ROUND {
            queue.step(context, &mut all).await?;
        }
        while let Some(&(node, _)) = queue.held.keys().next() {
            all[node].reopen_channel().await?;
            queue.take_held(node, 0, u64::MAX).into_iter().for_each(|item| queue.requeue(item, true));
            queue.enforce_limits();
            all[node].expect_count(QUEUE, queue.ready.len()).await?;
        }
        let letters = context.any(&mut all).take_all(DEAD, queue.dead.len()).await?;
        let reasons =
            letters.iter().map(|it| (it.id, it.headers()["x-death"][0]["reason"].take())).collect::<BTreeMap<_, _>>();
        expect("the list of dead letters", reasons, std::mem::take(&mut queue.dead))?;
    }
    let is_empty = queue.ready.is_empty();
    expect_code(context.any(&mut all).delete(QUEUE, !is_empty, true).await, if is_empty { OK } else { 406 })
}

fn draw_limits(context: &Context) -> Json {
    let mut limits = context.limits();
    // A policy must not be empty. No message reaches this age.
    limits["message-ttl"] = super::expiry::LONG_MS.into();
    limits
}

impl Queue {
    async fn set_policies(&mut self, context: &Context) -> Result {
        let own_type = if self.kind == Kind::Quorum { "quorum_queues" } else { "classic_queues" };
        let mut winners = [Json::Null, Json::Null];
        let first = context.pick(&[["a", "b"], ["b", "a"]]);
        for (priority, name) in [first[0], first[1], "limits"].into_iter().enumerate() {
            let is_operator = priority == 2;
            let path = format!("{}policies/{{}}/{name}", if is_operator { "operator-" } else { "" });
            let (pattern, matches) =
                context.pick(&[("^work$", true), ("or", true), ("^(?!dead)", true), ("^or", false)]);
            let target = context.pick(&["queues", "queues", "quorum_queues", "classic_queues"]);
            let definition = draw_limits(context);
            let policy =
                json!({ "pattern": pattern, "apply-to": target, "priority": priority, "definition": definition });
            context.api("PUT", &path, policy).await?;
            if matches && ["queues", own_type].contains(&target) {
                winners[usize::from(is_operator)] = definition;
            }
        }
        [self.policy, self.operator_policy] = winners;
        Ok(())
    }

    /// With several changes, the result would depend on whether the queue applied the intermediate states.
    async fn change_one_policy(&mut self, context: &Context) -> Result {
        if !self.operator_policy.take().is_null() {
            context.api("DELETE", "operator-policies/{}/limits", Json::Null).await?;
        } else {
            let mut definition = draw_limits(context);
            // This limit is close to the backlog, so it soon decides a publish.
            definition["max-length"] = context.below(self.ready.len() + 2).into();
            let policy = json!({ "pattern": QUEUE, "priority": 9, "definition": definition });
            context.api("PUT", "policies/{}/late", policy).await?;
            self.policy = definition;
        }
        self.enforce_limits();
        Ok(())
    }

    fn limit(&self, key: &str) -> u64 {
        let sources = if key == "delivery-limit" && self.kind != Kind::Quorum { 1 } else { 3 };
        let all = [&self.declared, &self.policy, &self.operator_policy];
        all[..sources].iter().filter_map(|source| source[key].as_u64()).min().unwrap_or(u64::MAX)
    }

    fn overflow(&self) -> &str {
        let precedence = match self.kind {
            Kind::Quorum => [&self.operator_policy, &self.declared, &self.policy],
            _ => [&self.declared, &self.operator_policy, &self.policy],
        };
        precedence.iter().find_map(|source| source["overflow"].as_str()).unwrap_or("drop-head")
    }

    fn would_exceed(&self, messages: u64, bytes: u64) -> bool {
        self.ready.len() as u64 + messages > self.limit("max-length")
            || self.ready.values().map(|item| item.bytes).sum::<u64>() + bytes > self.limit("max-length-bytes")
    }

    fn enforce_limits(&mut self) {
        while self.overflow() == "drop-head"
            && self.would_exceed(0, 0)
            && let Some((_, item)) = self.ready.pop_first()
        {
            self.dead.insert(item.id, "maxlen".into());
        }
    }

    fn requeue(&mut self, mut item: Item, has_failed: bool) {
        item.requeues += 1;
        item.failures += u64::from(has_failed);
        match item.requeues > self.limit("delivery-limit") {
            true => _ = self.dead.insert(item.id, "delivery_limit".into()),
            false => _ = self.ready.insert((Reverse(item.priority), item.id), item),
        }
    }

    fn take_held(&mut self, node: usize, first: u64, last: u64) -> Vec<Item> {
        self.held.extract_if((node, first)..=(node, last), |_, _| true).map(|(_, item)| item).collect()
    }

    async fn step(&mut self, context: &Context, all: &mut [Connection<'_>]) -> Result {
        // Several deliveries on one channel make `multiple` matter.
        let busy = self.held.keys().next().map(|(node, _)| *node).filter(|_| !context.one_in(3));
        let node = busy.unwrap_or_else(|| context.below(all.len()));
        let tags: Vec<u64> = self.held.keys().filter(|(of, _)| *of == node).map(|(_, tag)| *tag).collect();
        let connection = &mut all[node];
        match context.below(24) {
            0 => expect(
                "the number of purged messages",
                connection.purge(QUEUE).await?,
                std::mem::take(&mut self.ready).len(),
            )?,
            1..9 => self.get(connection, node).await?,
            9..15 if !tags.is_empty() => self.settle(connection, node, context.pick(&tags)).await?,
            _ => self.publish(connection).await?,
        }
        self.enforce_limits();
        connection.expect_count(QUEUE, self.ready.len()).await
    }

    async fn publish(&mut self, connection: &mut Connection<'_>) -> Result {
        self.published += 1;
        let id = self.published;
        let bytes = connection.context.pick(&[10, 10, 20, 31]);
        let priority = connection.context.below(5);
        let message = Message { bytes: bytes as usize, priority: priority as u8, ..Message::to(QUEUE, id) };
        // A replicated queue accepts the message that crosses its limit in bytes.
        if self.overflow() != "drop-head" && self.would_exceed(1, if self.kind == Kind::Transient { bytes } else { 1 })
        {
            if self.overflow() == "reject-publish-dlx" {
                self.dead.insert(id, "maxlen".into());
            }
            return connection.expect_publish(&message, Published::Nacked).await;
        }
        let priority = self.declared["max-priority"].as_u64().unwrap_or(0).min(priority as u64);
        self.ready.insert((Reverse(priority), id), Item { id, bytes, priority, requeues: 0, failures: 0 });
        connection.expect_publish(&message, Published::Confirmed).await
    }

    async fn get(&mut self, connection: &mut Connection<'_>, node: usize) -> Result {
        let no_ack = connection.context.one_in(6);
        let got = connection.get(QUEUE, no_ack).await?;
        let first = self.ready.pop_first();
        expect("the first message", got.as_ref().map(|it| it.id), first.map(|(_, it)| it.id))?;
        let Some(got) = got else { return Ok(()) };
        let Some((_, item)) = first else { return Ok(()) };
        self.held.extend((!no_ack).then_some(((node, got.tag), item)));
        expect("`redelivered`", got.redelivered, item.requeues > 0)?;
        expect("`x-delivery-count`", got.headers()["x-delivery-count"].as_u64().unwrap_or(0), item.failures)
    }

    async fn settle(&mut self, connection: &mut Connection<'_>, node: usize, tag: u64) -> Result {
        let context = connection.context;
        let name = context.pick(&["ack", "nack", "nack", "reject", "reject", "recover"]);
        let multiple = name != "reject" && context.one_in(2);
        let requeue = name == "recover" || !context.one_in(3);
        let request = match name {
            "ack" => method!(Basic basic::Ack { delivery_tag: tag, multiple: multiple }),
            "nack" => method!(Basic basic::Nack { delivery_tag: tag, multiple: multiple, requeue: requeue }),
            "reject" => method!(Basic basic::Reject { delivery_tag: tag, requeue: requeue }),
            _ => method!(Basic basic::Recover { requeue: true }),
        };
        connection.log(&format!("{name} tag {tag}, multiple {multiple}, requeue {requeue}")).send(request).await?;
        let (first, last) = match name {
            "recover" => connection.reply().await.map(|_| (0, u64::MAX))?,
            _ => (if multiple { 0 } else { tag }, tag),
        };
        for item in self.take_held(node, first, last).into_iter().filter(|_| name != "ack") {
            match requeue {
                true => self.requeue(item, name == "reject"),
                false => _ = self.dead.insert(item.id, "rejected".into()),
            }
        }
        Ok(())
    }
}
