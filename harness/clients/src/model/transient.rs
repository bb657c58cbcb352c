//! Clients of other nodes hold the messages of a transient queue. The queue must get them back when those nodes fail.

use ferret_events::Nanos;
use serde_json::json;

use super::{
    Context, Error, Result,
    connection::method,
    expect,
    requests::{Kind, Message, Published},
};
use crate::Phase;

const QUEUE: &str = "work";
/// A node gives up on a silent peer after 5 s.
const REQUEUE_TIME: Nanos = Nanos(8_000_000_000);

pub(super) async fn run(context: &Context) -> Result {
    let mut all = context.connect_all().await?;
    let model = &context.model;
    let home = context.number % all.len();
    all[home].declare(QUEUE, Kind::Transient, &json!({})).await?;
    for (id, holder) in (0..).zip(&mut all) {
        holder.expect_publish(&Message::to(QUEUE, id), Published::Confirmed).await?;
        if context.one_in(2) {
            holder.get(QUEUE, false).await?;
        } else {
            holder.call(method!(Basic basic::Qos { prefetch_count: 1 })).await?;
            holder.log("consume with prefetch 1").call(method!(Basic basic::Consume { queue: QUEUE.into() })).await?;
        }
        holder.expect_count(QUEUE, 0).await?;
    }
    while model.workload.phase.get() == Phase::Load {
        let is_overdue = |(node, ..): &&(_, _, _)| {
            model
                .disturbances
                .borrow()
                .down
                .get(node)
                .is_some_and(|at| context.platform.nanos().since(*at) > REQUEUE_TIME)
        };
        let lost = model.nodes.iter().filter(is_overdue).count();
        // After a partition, a consumer of a third node could take the requeued message.
        let is_clear = || {
            let disturbances = model.disturbances.borrow();
            disturbances.hit.len() == 1 && !disturbances.hit.contains(&model.nodes[home].0) && !model.may_stall
        };
        let must_be_requeued = lost == 1 && is_clear();
        // A fault may begin while the count is requested.
        if must_be_requeued && all[home].log("count").count(QUEUE).await? == 0 && is_clear() {
            return Err(Error::Inexcusable("a message was not requeued 8 s after its holder's node failed".to_owned()));
        }
        context.sleep_ms(500).await;
    }
    drop(all);
    let mut all = context.reconnect_after_heal().await?;
    let expected = Vec::from_iter((0..all.len() as u64).map(|id| (id, true)));
    match context.any(&mut all).take_all(QUEUE, expected.len()).await {
        // The cluster deletes the queues of a node that it cannot reach. `temporary-queue` checks that.
        Err(Error::Refused(404, _)) => Err(Error::Abandoned),
        result => expect(
            "the list of redelivered messages",
            result?.iter().map(|it| (it.id, it.redelivered)).collect(),
            expected,
        ),
    }
}
