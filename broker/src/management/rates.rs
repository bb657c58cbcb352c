//! Computes message rates from periodic samples of the counters of queues and of clients.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc, time::Duration};

use serde_json::{Value as Json, json};

use super::Management;
use crate::{
    amqp::{ClientCounter, Counts},
    cluster::{QueueStatus, Traffic},
    platform::Platform,
};

/// The sampling interval, the same as RabbitMQ's.
const INTERVAL: Duration = Duration::from_secs(5);

/// The fields of `message_stats` in the overview and in virtual hosts. As in RabbitMQ, they count the operations of
/// clients, so a publish counts once for any number of target queues.
const CLIENT_STATS: [(&str, ClientCounter); 12] = [
    ("publish", ClientCounter::Received),
    ("confirm", ClientCounter::Confirmed),
    ("drop_unroutable", ClientCounter::Dropped),
    ("return_unroutable", ClientCounter::Returned),
    ("deliver_get", ClientCounter::Delivered),
    ("deliver", ClientCounter::ConsumedManualAck),
    ("deliver_no_ack", ClientCounter::ConsumedAutoAck),
    ("get", ClientCounter::GetManualAck),
    ("get_no_ack", ClientCounter::GetAutoAck),
    ("get_empty", ClientCounter::GetEmpty),
    ("redeliver", ClientCounter::Redelivered),
    ("ack", ClientCounter::Acked),
];

/// The last two samples of the counters of each queue and virtual host, by name.
#[derive(Default)]
pub(super) struct Rates(RefCell<Samples>);

#[derive(Default)]
struct Samples {
    before: BTreeMap<String, QueueStatus>,
    last: BTreeMap<String, QueueStatus>,
    vhosts_before: BTreeMap<String, Counts>,
    vhosts_last: BTreeMap<String, Counts>,
    /// The monotonic time of the last sample.
    taken_at: Option<Duration>,
    /// The time between the two samples, in seconds.
    seconds: f64,
}

impl<P: Platform> Management<P> {
    /// Samples the counters every `INTERVAL`. Never returns.
    pub(super) async fn sample(self: Rc<Self>) {
        loop {
            self.cluster.platform().sleep_periodic(self.sample_if_due()).await;
        }
    }

    /// Takes a sample unless the last one is newer than `INTERVAL`. Returns the time until the next one is due.
    pub(super) fn sample_if_due(&self) -> Duration {
        let now = self.cluster.platform().now();
        let due = self.rates.0.borrow().taken_at.map_or(now, |last| last + INTERVAL);
        if now < due {
            return due.saturating_sub(now);
        }
        self.rates.record(self.local_statuses(), self.vhost_counts(), now);
        INTERVAL
    }

    pub(super) fn vhost_counts(&self) -> BTreeMap<String, Counts> {
        self.server.counters.by_vhost(&self.cluster.meta())
    }

    /// Returns the status of every queue that this node hosts or replicates.
    fn local_statuses(&self) -> BTreeMap<String, QueueStatus> {
        let meta = self.cluster.meta();
        let replicated =
            meta.queues().filter_map(|(name, queue)| Some((name.to_owned(), self.cluster.queue_status(queue.group)?)));
        let local = self.cluster.local_queues().into_iter().map(|queue| (queue.name, queue.status));
        replicated.chain(local).collect::<BTreeMap<_, _>>()
    }
}

impl Rates {
    fn record(&self, queues: BTreeMap<String, QueueStatus>, vhosts: BTreeMap<String, Counts>, now: Duration) {
        let mut samples = self.0.borrow_mut();
        samples.seconds = now.saturating_sub(samples.taken_at.replace(now).unwrap_or(now)).as_secs_f64();
        samples.before = std::mem::replace(&mut samples.last, queues);
        samples.vhosts_before = std::mem::replace(&mut samples.vhosts_last, vhosts);
    }

    /// Returns the `message_stats` of this node's clients in a virtual host. Each node computes its own rates, so the
    /// restart of one node does not distort their sum.
    pub(super) fn client_stats(&self, vhost: &str, total: &Counts) -> Json {
        let samples = self.0.borrow();
        let mut stats = json!({});
        for (name, counter) in CLIENT_STATS {
            let [before, last] = [&samples.vhosts_before, &samples.vhosts_last]
                .map(|all| all.get(vhost).map_or(0, |it| it.get(counter)));
            stats[name] = total.get(counter).into();
            stats[format!("{name}_details")] =
                json!({"rate": per_second(last.saturating_sub(before) as f64, samples.seconds)});
        }
        stats
    }

    /// Returns a queue's message counts, traffic totals and rates as JSON.
    pub(super) fn queue_stats(&self, name: &str, status: QueueStatus) -> Json {
        let samples = self.0.borrow();
        let pair = (samples.before.get(name), samples.last.get(name));
        let (before, last) = if let (Some(before), Some(last)) = pair { (*before, *last) } else { Default::default() };
        let rate = |field: fn(QueueStatus) -> u64| json!({"rate": per_second(field(last) as f64 - field(before) as f64, samples.seconds)});
        let [ready, unacked] = status.bodies;
        json!({
            "messages": status.ready + status.unacked, "messages_details": rate(|it| it.ready + it.unacked),
            "messages_ready": status.ready, "messages_ready_details": rate(|it| it.ready),
            "messages_unacknowledged": status.unacked, "messages_unacknowledged_details": rate(|it| it.unacked),
            "message_bytes": ready + unacked, "message_bytes_ready": ready, "message_bytes_unacknowledged": unacked,
            "memory": status.bytes_in_memory, "consumers": status.consumers, "messages_dlx": status.dead_letters,
            "message_stats": stats(status.traffic, before.traffic, last.traffic, samples.seconds),
        })
    }
}

/// Sums the counts and rates of `queues`.
pub(super) fn sum<'a>(queues: impl Iterator<Item = &'a Json>) -> Json {
    let mut sum = Rates::default().queue_stats("", QueueStatus::default());
    queues.for_each(|queue| add(&mut sum, queue));
    sum
}

/// Sums results of [`Rates::client_stats`].
pub(super) fn sum_client_stats<'a>(all: impl Iterator<Item = &'a Json>) -> Json {
    let mut sum = Rates::default().client_stats("", &Counts::default());
    all.for_each(|stats| add(&mut sum, stats));
    sum
}

/// Recursively adds the numbers in `more` to the matching fields of `sum`.
fn add(sum: &mut Json, more: &Json) {
    match sum {
        Json::Object(fields) => fields.iter_mut().for_each(|(name, field)| add(field, &more[name.as_str()])),
        Json::Number(number) => {
            let whole = number.as_u64().zip(more.as_u64()).map(|(a, b)| json!(a + b));
            let fractional = || json!(round_to_tenths(number.as_f64().unwrap_or(0.0) + more.as_f64().unwrap_or(0.0)));
            *sum = whole.unwrap_or_else(fractional);
        }
        _ => {}
    }
}

fn per_second(difference: f64, seconds: f64) -> f64 {
    if seconds > 0.0 { round_to_tenths(difference / seconds) } else { 0.0 }
}

fn round_to_tenths(number: f64) -> f64 {
    (number * 10.0).round() / 10.0
}

fn stats(total: Traffic, before: Traffic, last: Traffic, seconds: f64) -> Json {
    // Saturate, because the counters restart if a queue is deleted and redeclared between samples.
    let rate = |field: fn(&Traffic) -> u64| json!({"rate": per_second(field(&last).saturating_sub(field(&before)) as f64, seconds)});
    json!({
        "publish": total.published, "publish_details": rate(|traffic| traffic.published),
        "deliver_get": total.delivered, "deliver_get_details": rate(|traffic| traffic.delivered),
        "deliver": total.delivered - total.got, "deliver_details": rate(|traffic| traffic.delivered - traffic.got),
        "get": total.got, "get_details": rate(|traffic| traffic.got),
        "redeliver": total.redelivered, "redeliver_details": rate(|traffic| traffic.redelivered),
        "ack": total.settled, "ack_details": rate(|traffic| traffic.settled),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_and_rates_are_summed_over_queues() {
        let rates = Rates::default();
        let queue = |ready, published, got| QueueStatus {
            ready,
            traffic: Traffic { published, delivered: 2 * got, got, ..Traffic::default() },
            ..QueueStatus::default()
        };
        let statuses = |queue| [("a".to_owned(), queue), ("b".to_owned(), queue)].into();
        rates.record(statuses(queue(1, 10, 0)), BTreeMap::new(), Duration::from_secs(5));
        rates.record(statuses(queue(6, 20, 4)), BTreeMap::new(), Duration::from_secs(10));
        let all = ["a", "b", "new"].map(|name| rates.queue_stats(name, queue(7, 21, 4)));
        let sum = sum(all.iter());
        assert_eq!((&sum["messages_ready"], &sum["messages_ready_details"]), (&json!(21), &json!({"rate": 2.0})));
        let stats = &sum["message_stats"];
        assert_eq!((&stats["publish"], &stats["publish_details"]), (&json!(63), &json!({"rate": 4.0})));
        assert_eq!((&stats["get"], &stats["deliver"], &stats["deliver_get"]), (&json!(12), &json!(12), &json!(24)));
        assert_eq!(stats["deliver_details"], json!({"rate": 1.6}));
    }
}
