//! Gives consumers precedence over a publisher that is slightly faster than they are.
//!
//! At full speed, publishes and acks compete for the same log and processor. A small difference between their rates
//! builds a backlog that every message must wait behind. So a fast publisher pauses while consumers work off a short
//! backlog. The pauses at most halve its rate. Much slower consumers still fall behind, and the pauses then end.

use std::time::Duration;

use super::channel::Channel;
use crate::platform::{GroupId, Platform};

/// A channel may pause once in this many publishes.
const ROUND_PUBLISHES: u32 = 256;
/// A publisher that needs longer for a round is not paced.
const ROUND_MAX: Duration = Duration::from_millis(100);
/// A backlog is short up to this multiple of the unacked messages.
const BACKLOG_FACTOR_MAX: u64 = 64;

/// The publishes of a channel since its last chance to pause.
#[derive(Default)]
pub(super) struct Round {
    publishes: u32,
    began: Duration,
}

impl Round {
    /// Counts a publish. Returns the longest pause that is allowed before it, if any.
    fn count(&mut self, now: impl Fn() -> Duration) -> Option<Duration> {
        if self.publishes == 0 {
            self.began = now();
        }
        self.publishes = (self.publishes + 1) % ROUND_PUBLISHES;
        (self.publishes == 0).then(|| now().saturating_sub(self.began)).filter(|took| *took < ROUND_MAX)
    }
}

fn is_short_backlog(ready: u64, unacked: u64) -> bool {
    ready > unacked && ready <= unacked * BACKLOG_FACTOR_MAX
}

impl<P: Platform> Channel<P> {
    /// Call this before a publish to `groups`.
    pub(super) async fn yield_to_consumers(&mut self, groups: &[GroupId]) {
        let cluster = &self.context.server.cluster;
        let Some(pause_max) = self.round.count(|| cluster.platform().now()) else { return };
        let cluster = cluster.clone();
        let caught_up = async {
            for &group in groups {
                cluster.wait_while(group, |queue| is_short_backlog(queue.ready_count(), queue.unacked_count())).await;
            }
        };
        let pause = async {
            tokio::select! {
                biased;
                () = caught_up => {}
                () = cluster.platform().sleep(pause_max) => {}
            }
        };
        Box::pin(self.await_handling_events(pause)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pauses(interval: Duration) -> Vec<Duration> {
        let mut round = Round::default();
        (0..2 * ROUND_PUBLISHES).filter_map(|number| round.count(|| interval * number)).collect()
    }

    #[test]
    fn a_fast_publisher_pauses_no_longer_than_it_published_and_a_slow_one_never() {
        assert_eq!(pauses(Duration::from_micros(20)), [Duration::from_micros(5100); 2]);
        assert!(pauses(Duration::from_millis(1)).is_empty());
    }

    #[test]
    fn only_a_backlog_that_consumers_can_soon_clear_pauses_a_publisher() {
        assert!(is_short_backlog(1000, 256));
        assert!(!is_short_backlog(100, 256) && !is_short_backlog(100_000, 256) && !is_short_backlog(1000, 0));
    }
}
