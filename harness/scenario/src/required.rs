//! Expands `invariants = ["all"]` to the invariants that a scenario exercises.

use std::{collections::BTreeSet, time::Duration};

use ferret_events::QueueRules;

use super::{AckMode, AcquireMode, Action, Invariant, MachineFault, Publishers, Scenario};

/// Returns the invariants that this scenario exercises, so that they cannot hold vacuously.
pub(super) fn exercised_invariants(scenario: &Scenario) -> BTreeSet<Invariant> {
    let locks = !scenario.lockers.is_empty();
    let publishes = locks || !scenario.publishers.is_empty();
    let confirms = locks || scenario.publishers.iter().any(|publishers| publishers.confirms);
    let fed = fed_queues(scenario);
    let delivers = fed.iter().any(|queue| scenario.keeps_for_a_client(*queue));
    let manual = || scenario.consumers.iter().filter(|it| it.ack == AckMode::Manual && fed.contains(&it.queue));
    let is_fifo = |queue: usize| scenario.queues[queue].rules.priorities == 0;
    let requeues = manual().any(|consumers| consumers.requeue > 0.0 && is_fifo(consumers.queue));
    let consuming_lockers = scenario.lockers.iter().any(|lockers| lockers.take == AcquireMode::Consume);
    let prefetch = consuming_lockers || publishes && manual().any(|consumers| consumers.prefetch > 0);
    // Checking durability needs a restart, which a `may-miss` step does not guarantee. A node that lost synced data is
    // exempt from the check, or never restarts.
    let takes_down = |action: &Action<_>| matches!(action, Action::Kill { .. } | Action::PowerLoss { .. });
    let destroys_data = |action: &Action<_>| {
        matches!(action, Action::Wipe { .. })
            || matches!(action, Action::Trouble { trouble, .. } if trouble.loses_data())
    };
    let restarts = scenario.steps.iter().any(|step| !step.may_miss && takes_down(&step.action))
        && !scenario.steps.iter().any(|step| destroys_data(&step.action));
    let replicas = scenario.cluster.nodes > 1;
    // Consider only queues that clients publish to. A dead-letter queue may stay empty.
    let used = scenario.published_to();
    let rules = |holds: &dyn Fn(&QueueRules) -> bool| used.iter().any(|queue| holds(&scenario.queues[*queue].rules));
    let in_order = || scenario.publishers.iter().filter(|group| group.delay.is_none() && is_fifo(group.queue));
    let router = scenario.router();
    let rejects = manual().any(|consumers| {
        let rules = &scenario.queues[consumers.queue].rules;
        // If poison messages are dropped later, only a direct step to another queue can be checked.
        let is_direct = rules.letter_exchange.is_none()
            && !rules.by_policy
            && rules.dead_letters.is_some_and(|to| to.0 as usize != consumers.queue);
        let shows_poison = consumers.poison > 0.0 && (is_direct || router.dead_end(consumers.queue, false).is_none());
        rules.dead_letters.is_some() && (consumers.reject > 0.0 || shows_poison)
    });
    Invariant::ALL
        .into_iter()
        .filter(|invariant| match invariant {
            Invariant::NoConfirmedLoss | Invariant::ConfirmProtocol => confirms,
            Invariant::NoPhantom
            | Invariant::NoFreshDuplicate
            | Invariant::AttemptsBound
            | Invariant::NoAckResurrection
            | Invariant::SingleOwner
            | Invariant::DeliveryCount => publishes && delivers,
            // Order cannot be checked on a queue that may drop messages without a client observing it.
            Invariant::QueueLinearizable => {
                locks || in_order().any(|group| !scenario.queues[group.queue].rules.drop_unseen())
            }
            Invariant::SettleApplied => publishes && manual().next().is_some(),
            // Publish order does not apply to lock queues, which hold one message, or to priority queues.
            Invariant::PublisherOrder => in_order().any(|group| scenario.delivers_two_in_a_row(group)),
            Invariant::RequeueOrder => requeues,
            Invariant::Prefetch => prefetch,
            Invariant::Lock => locks,
            Invariant::DeadLetter => publishes && rejects,
            Invariant::Ttl => {
                let expires = scenario.publishers.iter().any(|group| group.expires.is_some());
                publishes && !skews_clocks(scenario) && (expires || rules(&|rules| rules.ttl_ms.is_some()))
            }
            Invariant::Delay => {
                !skews_clocks(scenario) && scenario.publishers.iter().any(|group| group.delay.is_some())
            }
            Invariant::Priority => publishes && rules(&|rules| rules.priorities > 0),
            Invariant::SingleActiveConsumer => publishes && rules(&|rules| rules.single_active),
            Invariant::MaxLength => rules(&|rules| rules.length_max.is_some()),
            Invariant::ConsumerPriority => scenario.consumers.iter().any(|group| {
                group.habits.priority != 0
                    && used.contains(&group.queue)
                    && !scenario.queues[group.queue].rules.single_active
            }),
            Invariant::TemporaryQueue => !scenario.subscribers.is_empty(),
            Invariant::ReplicaAgreement | Invariant::LogMatching => replicas,
            Invariant::Durability => restarts,
            Invariant::OneLeaderPerTerm
            | Invariant::CommittedStays
            | Invariant::Quorum
            | Invariant::Monotonic
            | Invariant::Liveness => true,
            // The others are checked where they apply, but never required. For example, `change-applied` has nothing to
            // check if the broker refuses every admin request.
            _ => false,
        })
        .collect::<BTreeSet<_>>()
}

/// Returns the queues that get messages: from clients, or as dead letters that must occur.
fn fed_queues(scenario: &Scenario) -> BTreeSet<usize> {
    let mut fed = scenario.published_to();
    let mut next: Vec<usize> = fed.iter().copied().collect();
    while let Some(queue) = next.pop() {
        let is_rejected = scenario.consumers.iter().any(|it| it.queue == queue && it.reject + it.poison > 0.0);
        if let Some(target) = scenario.queues[queue].rules.dead_letters
            && (is_rejected || !scenario.keeps_for_a_client(queue))
            && fed.insert(target.0 as usize)
        {
            next.push(target.0 as usize);
        }
    }
    fed
}

impl Scenario {
    /// Stops requiring the invariants of `["all"]` that the scenario no longer exercises. Call it after a change of
    /// the queues.
    pub fn require_only_exercised(&mut self) {
        let exercised = exercised_invariants(self);
        let expect = &mut self.expect;
        expect.invariants.retain(|invariant| exercised.contains(invariant) || expect.named.contains(invariant));
    }

    /// Returns the number of channels that read from the queue during the load.
    fn readers_of(&self, queue: usize) -> u32 {
        let consumers = self.consumers.iter().filter(|group| group.queue == queue || group.also.contains(&queue));
        let getters = self.getters.iter().filter(|group| group.queue == queue).map(|group| group.count);
        let lockers = self.lockers.iter().filter(|group| group.queue == queue).map(|group| group.count);
        consumers.map(|group| group.count * group.channels).chain(getters).chain(lockers).sum()
    }

    /// Returns whether a client, or the final drain, receives messages of the queue before they all expire.
    fn keeps_for_a_client(&self, queue: usize) -> bool {
        let publishers = self.publishers.iter().filter(|group| group.queue == queue);
        let of_messages = publishers.map(|group| group.expires.unwrap_or(Duration::MAX)).max();
        let of_queue = self.queues[queue].rules.ttl_ms.map(Duration::from_millis);

        let run = self.run.duration + self.run.liveness + self.run.drain;
        self.readers_of(queue) > 0 || of_messages.into_iter().chain(of_queue).all(|ttl| ttl > run)
    }

    /// Returns whether some channel must receive two messages that one of the group's channels has published.
    fn delivers_two_in_a_row(&self, group: &Publishers) -> bool {
        let active =
            group.until.unwrap_or(Duration::MAX).min(self.run.duration).saturating_sub(group.start.unwrap_or_default());
        let messages = (group.rate * active.as_secs_f64()).min(group.messages.map_or(f64::MAX, |count| count as f64));
        let readers = self.readers_of(group.queue);

        let keeps_two = readers > 0
            || self.queues[group.queue].rules.length_max.is_none_or(|limit| limit > 2 * u64::from(group.count));
        keeps_two
            && self.keeps_for_a_client(group.queue)
            && messages / f64::from(group.channels) > f64::from(readers.max(1))
    }
}

/// Returns whether any step injects a clock fault. Such faults affect when messages expire.
pub fn skews_clocks(scenario: &Scenario) -> bool {
    let skews = |trouble: &MachineFault| {
        matches!(
            trouble,
            MachineFault::ClockJump { .. } | MachineFault::ClockDrift { .. } | MachineFault::ClockFreeze { .. }
        )
    };
    scenario.steps.iter().any(|step| matches!(&step.action, Action::Trouble { trouble, .. } if skews(trouble)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn required(invariants: &str) -> BTreeSet<Invariant> {
        required_with("", invariants)
    }

    fn required_with(timeline: &str, invariants: &str) -> BTreeSet<Invariant> {
        let text = format!(
            "version = 1\nname = \"a\"\nrun = {{ duration = \"1s\" }}\ncluster = {{ nodes = 1 }}\n\
             queues = [{{ name = \"q\" }}]\npublishers = [{{ name = \"p\", queue = \"q\", rate = 1 }}]\n\
             timeline = {{ steps = [{timeline}] }}\nexpect = {{ invariants = {invariants} }}\n"
        );
        Scenario::parse("a.toml", &text).expect("the scenario is valid").expect.invariants
    }

    #[test]
    fn a_restart_requires_durability_unless_a_fault_destroys_data() {
        let kill = r#"{ at = "100ms", kill = { node = "n1" }, for = "100ms" }"#;
        let rot = r#"{ at = "50ms", bit-rot = { node = "n1", bits = 3 } }"#;
        let requires_durability =
            |timeline: &str| required_with(timeline, r#"["all"]"#).contains(&Invariant::Durability);
        assert!(
            requires_durability(kill) && !requires_durability(rot) && !requires_durability(&format!("{rot}, {kill}"))
        );
        let named = required_with(&format!("{rot}, {kill}"), r#"["all", "durability"]"#);
        assert!(named.contains(&Invariant::Durability));
    }

    #[test]
    fn an_invariant_listed_next_to_all_is_required() {
        let all = required(r#"["all"]"#);
        assert!(all.contains(&Invariant::Liveness) && !all.contains(&Invariant::Lock));
        let named: BTreeSet<Invariant> = &all | &BTreeSet::from([Invariant::Lock]);
        assert_eq!(required(r#"["all", "lock"]"#), named);
    }
}
