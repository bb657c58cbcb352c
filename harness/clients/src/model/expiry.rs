//! Competing TTLs of a message, its queue and two kinds of policy, and the history that a dead letter carries.

use serde_json::{Value as Json, json};

use super::{
    Context, Result,
    connection::method,
    expect, expect_code,
    requests::{Message, Published::Confirmed, await_policies},
};

const SHORT_MS: u64 = 40;
/// Longer than any run and any jump of a clock.
pub(super) const LONG_MS: u64 = 300_000_000_000;

pub(super) async fn run(context: &Context) -> Result {
    let mut all = context.connect_all().await?;
    let mut rules = context.some_of(1, &json!({ "message-ttl": [SHORT_MS, LONG_MS, LONG_MS] }));
    if context.one_in(3) {
        rules = json!({});
    }
    let mut is_short = rules["message-ttl"] == SHORT_MS;
    rules["dead-letter-exchange"] = "amq.direct".into();
    // If the queue sets no dead-letter routing key, the `BCC` header routes the dead letter.
    if context.one_in(2) {
        rules["dead-letter-routing-key"] = "late".into();
    }
    let back = json!({ "dead-letter-exchange": "", "dead-letter-routing-key": "work" });
    context.any(&mut all).declare("dead", context.queue_kind(), &back).await?;
    context.any(&mut all).declare("work", context.queue_kind(), &rules).await?;
    let bind =
        method!(Queue queue::Bind { queue: "dead".into(), exchange: "amq.direct".into(), routing_key: "late".into() });
    context.any(&mut all).log("bind dead to amq.direct with key late").call(bind).await?;
    for path in ["policies/{}/ttl", "operator-policies/{}/ttl"].into_iter().filter(|_| context.one_in(2)) {
        let ttl = context.pick(&[SHORT_MS, LONG_MS, LONG_MS]);
        context.api("PUT", path, json!({ "pattern": "^work", "definition": { "message-ttl": ttl } })).await?;
        is_short |= ttl == SHORT_MS;
    }
    await_policies(&mut all, "work").await?;

    // Only the head of a queue expires, so the short expirations come first.
    let expirations = [Some(0), Some(SHORT_MS), Some(LONG_MS), None].map(|it| it.map(|ms| ms.to_string()));
    for (id, expiration) in (0..).zip(&expirations) {
        let headers = json!({ "BCC": ["late"], "x-death": [{ "queue": "dead", "reason": "expired", "count": 700 }] });
        let message = Message { expiration: expiration.as_deref(), headers, ..Message::to("work", id) };
        context.any(&mut all).expect_publish(&message, Confirmed).await?;
    }
    context.sleep_ms(3 * SHORT_MS).await;
    let connection = context.any(&mut all);
    let expired = if is_short { 4 } else { 2 };
    for (id, letter) in connection.take_all("dead", expired).await?.into_iter().enumerate() {
        let headers = letter.headers();
        let original = &expirations[id];
        let death = ["queue", "reason", "count", "original-expiration"].map(|key| headers["x-death"][0][key].clone());
        expect("the next dead letter", letter.id, id as u64)?;
        expect("`x-death`", json!(death), json!(["work", "expired", 1, original]))?;
        expect("a dead letter's expiration", letter.properties.expiration(), &None)?;
        expect("the `BCC` header", &headers["BCC"], &Json::Null)?;
    }
    expect("the number of unexpired messages", connection.purge("work").await?, 4 - expired)?;

    // A retry loop: each reject sends the message back to expire again.
    if is_short && !rules["dead-letter-routing-key"].is_null() {
        connection.expect_publish(&Message::to("work", 9), Confirmed).await?;
        for round in 1..=3 {
            context.eventually(async || connection.expect_count("dead", 1).await).await?;
            let letter = connection.get("dead", false).await?;
            let count = letter.as_ref().and_then(|it| it.headers()["x-death"][0]["count"].as_u64());
            expect("the count in `x-death`", count, Some(round))?;
            let reject = method!(Basic basic::Reject { delivery_tag: letter.map_or(0, |it| it.tag) });
            connection.log("reject").send(reject).await?;
        }
    }

    connection.declare("unused", context.queue_kind(), &json!({ "expires": 4 * SHORT_MS })).await?;
    context.eventually(async || expect_code(context.api("GET", "queues/{}/unused", Json::Null).await, 404)).await
}
