//! Adapts a scenario to the releases of RabbitMQ on which it runs.

use std::time::Duration;

use ferret_events::{conditions::Broker, releases::Version};

use super::{ANY_RELEASE, ExportedQueue};
use crate::{Queue, Scenario};

impl Scenario {
    /// Returns the scenario for nodes that begin with the release `initial`, and end with `last`.
    ///
    /// Its queues have the settings that `initial` gives them. It accepts no bug that `initial` fixes.
    #[must_use]
    pub fn on_releases(&self, initial: Version, last: Version) -> Self {
        let mut adapted = self.clone();
        for queue in adapted.queues.iter_mut().filter(|queue| !queue.is_stream()) {
            queue.adapt(initial.into(), last.into());
            if queue.has_default_limit && self.rabbitmq.overrides_defaults {
                queue.has_default_limit = false;
                queue.rules.delivery_limit = None;
            }
        }

        adapted.expect.accepted.retain(|bug| bug.is_in(initial));
        adapted.expect.tolerated_losses.retain(|bug| bug.is_in(initial));
        adapted
    }

    /// Returns how much longer than `drain` the final drain may wait, because a queue holds back returned messages.
    pub fn drain_delay(&self) -> Duration {
        /// As for an application's delays. A message that is due later stays unchecked.
        const DELAY_MAX: Duration = Duration::from_mins(65);

        let delays = self.queues.iter().map(|queue| queue.retry_delay);
        delays.filter(|delay| *delay <= DELAY_MAX).max().unwrap_or_default()
    }

    /// Names the settings of imported queues that have an effect only on RabbitMQ, each as `entry: reason`.
    pub fn settings_that_warren_lacks(&self) -> impl Iterator<Item = String> {
        self.queues.iter().filter_map(|queue| {
            let settings = queue.exported.as_ref()?.settings(queue.kind, ANY_RELEASE);
            let retries = (settings.retry_delay_ms > 0).then(|| "x-delayed-retry-type".to_owned());
            let argument = settings.unknown_argument.or(retries)?;
            Some(format!("`{argument}` of the queue `{}`: it needs `--broker rabbitmq`", queue.name))
        })
    }
}

impl Queue {
    fn adapt(&mut self, initial: Broker, last: Broker) {
        let Some(exported) = &self.exported else {
            // Only the default is left to add.
            if self.rules.delivery_limit.is_none() {
                let settings = ExportedQueue::default().settings(self.kind, initial);
                self.rules.delivery_limit = settings.limits_in(&self.rules).delivery_limit;
                self.has_default_limit = settings.has_default_limit;
            }
            return;
        };

        let settings = exported.settings(self.kind, initial);
        self.rules = settings.limits_in(&self.rules);
        self.has_default_limit = settings.has_default_limit;
        self.retry_delay = Duration::from_millis(exported.settings(self.kind, last).retry_delay_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::KnownBug;

    fn on(version: &str, cluster: &str, queue: &str) -> Scenario {
        let text = format!(
            "version = 1\nname = 's'\nrun.duration = '1s'\ncluster = {{ nodes = 3{cluster} }}\n\
             queues = [{{ name = 'q'{queue} }}]\nexpect.accept = ['ra-637', 'ra-558']"
        );
        let version = Version::parse(version);
        Scenario::parse_for_application("s.toml", &text).unwrap().on_releases(version, version)
    }

    #[test]
    fn a_quorum_queue_has_the_default_limit_of_its_release() {
        assert_eq!(on("4.2.5", "", "").queues[0].rules.delivery_limit, Some(20));
        assert_eq!(on("3.13.7", "", "").queues[0].rules.delivery_limit, None);
        assert_eq!(on("4.2.5", ", rabbitmq-defaults = false", "").queues[0].rules.delivery_limit, None);
        assert!(!on("4.2.5", "", ", delivery-limit = 20").queues[0].has_default_limit);
    }

    #[test]
    fn a_policy_that_the_release_ignores_gives_no_ttl() {
        let exported = r#"{"policy": {"message-ttl": 50, "queue-leader-locator": "balanced"}}"#;
        let queue = format!(", type = 'classic', ttl = '50ms', exported = '{exported}'");
        assert_eq!(on("4.2.5", "", &queue).queues[0].rules.ttl_ms, Some(50));
        assert_eq!(on("3.13.7", "", &queue).queues[0].rules.ttl_ms, None);
    }

    #[test]
    fn a_bug_is_not_accepted_on_a_release_that_fixes_it() {
        assert!(on("4.3.2", "", "").expect.accepted.contains(&KnownBug::StaleWrittenIndex));
        assert_eq!(on("4.3.3", "", "").expect.accepted, [KnownBug::TruncationToSnapshot].into());
    }
}
