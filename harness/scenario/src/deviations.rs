//! The settings of a scenario that a run changes or ignores. Ferret names each one, so that none is replaced silently.

use std::time::Duration;

use crate::findings::FindingName;
use crate::{
    AckMode, Action, Admins, BACKLOG, ClientKind, ConsumerBehavior, Consumers, DISK_UNLIMITED, DisconnectMode,
    Placement, Publishers, SECTOR, Scenario, Step, Target, Threshold,
    check::{COMPACT_AFTER, DISK_SYNC, IN_FLIGHT, NET_LATENCY, PREFETCH},
    faults::format_duration,
    findings::Severity,
};

/// Where a scenario runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Setting {
    Simulation,
    Live,
}

impl Scenario {
    /// Returns a sentence for each key of the cluster or the built-in clients that the run does not follow as written.
    pub fn deviations(&self, setting: Setting) -> Vec<String> {
        let mut found = Vec::new();

        // The user cannot change the values that a swarm draws.
        let swarm = self.swarm.as_ref();
        if swarm.is_none_or(|swarm| !swarm.weather && !swarm.combinations) {
            found.extend(self.unused_environment(setting));
        }
        if swarm.is_some_and(|swarm| swarm.clients || swarm.combinations) {
            return found;
        }

        for group in &self.publishers {
            self.check_publishers(group, &mut found);
        }
        for group in &self.consumers {
            self.check_consumers(group, setting, &mut found);
        }
        found.extend(self.admins.iter().filter_map(|group| self.unsent_requests(group)));
        found.extend(self.placements().filter_map(|(name, placement)| self.changed_placement(name, placement)));
        found
    }

    /// Returns a sentence for each step that the load is too short for, whatever the seed.
    pub fn steps_past_the_load(&self) -> Vec<String> {
        let timed = self.steps.iter().filter(|step| step.trigger.is_none() && !step.may_miss);
        timed.filter_map(|step| self.overrun(step)).collect()
    }

    /// Returns a sentence for each habit of consumers whose interval is too long to occur.
    pub fn habits_past_the_load(&self) -> Vec<String> {
        let mut found = Vec::new();
        for Consumers { name, habits, until, .. } in &self.consumers {
            let active = until.unwrap_or(Duration::MAX).min(self.run.duration);
            for (key, every) in [("cancel-every", habits.cancel_every), ("leave-every", habits.leave_every)] {
                if every.is_some_and(|every| every.min >= active) {
                    let active = format_duration(active);
                    found.push(format!("`{key}` of `{name}` never occurs, because the group works for only {active}"));
                }
            }
        }
        found
    }

    /// Returns a sentence for each threshold that points the wrong way, unless the scenario turns that finding off.
    pub fn reversed_limits(&self) -> Vec<String> {
        if self.expect.severities.get(&FindingName::LimitReversed) == Some(&Severity::Off) {
            return Vec::new();
        }
        self.expect.thresholds.iter().filter_map(Threshold::reversal).collect()
    }

    fn overrun(&self, step: &Step) -> Option<String> {
        let label = format!("step {} ({}, line {})", step.number, step.action.kind(), step.line);
        let duration = self.run.duration;

        let mut last_begins = step.at.min;
        if let Some(repeat) = step.repeat
            && let Some(count) = repeat.count
            && repeat.until >= duration
        {
            last_begins = last_begins.saturating_add(repeat.every.min.saturating_mul(count as u32 - 1));
            if last_begins >= duration {
                return Some(format!("{label} cannot run {count} times in the load, so the run will be vacuous"));
            }
        }

        // Any other step has its whole length, because the load waits for it.
        let Action::RollingRestart { node, down, pause, .. } = &step.action else { return None };
        let turns = self.fewest_nodes(node).saturating_sub(1);
        let last_turn = last_begins.saturating_add((*down + *pause).saturating_mul(turns));
        let needed = format_duration(last_turn + *down);
        (last_turn + *down > duration || last_turn >= duration)
            .then(|| format!("{label} needs a `duration` of {needed}, or the run is vacuous"))
    }

    /// Returns a lower bound on the number of nodes that `targets` select.
    fn fewest_nodes(&self, targets: &[Target]) -> u32 {
        let nodes = self.cluster.nodes;
        let count = |target: &Target| match *target {
            Target::All => nodes,
            Target::Majority => nodes / 2 + 1,
            Target::Minority => (nodes - 1) / 2,
            Target::Followers(queue) => self.queues[queue].group_size - 1,
            Target::Leader(_) | Target::OneFollower(_) | Target::OneLearner(_) | Target::Any | Target::Node(_) => 1,
        };
        let named = targets.iter().filter(|target| matches!(target, Target::Node(_))).count() as u64;
        targets.iter().map(count).fold(named, u64::max) as u32
    }

    fn unused_environment(&self, setting: Setting) -> Option<String> {
        let Self { run, cluster, .. } = self;
        let is_live = setting == Setting::Live;
        let is_rabbitmq = self.uses_rabbitmq();
        let is_simulated_warren = !is_live && !is_rabbitmq;
        let keys = [
            ("net.latency", is_live && run.net.latency != NET_LATENCY),
            ("net.loss", is_live && run.net.loss > 0.0),
            ("net.duplicate", is_live && run.net.duplicate > 0.0),
            ("disk.sync", is_live && run.disk.sync != DISK_SYNC),
            ("client", is_live && run.client != ClientKind::Native),
            ("disk.sector", !is_simulated_warren && run.disk.sector != SECTOR),
            ("disk.size", is_live && run.disk.size != DISK_UNLIMITED),
            ("chaos", !is_simulated_warren && run.chaos > 0.0),
            ("record-steps", is_live && run.records_steps),
            ("function-coverage", (is_live || !is_rabbitmq) && self.rabbitmq.measures_coverage),
            ("disabled-feature-flags", (is_live || !is_rabbitmq) && !self.rabbitmq.disabled_flags.is_empty()),
            ("compact-after", is_live && cluster.compact_after != COMPACT_AFTER),
            ("backlog", !is_simulated_warren && cluster.backlog != BACKLOG),
            ("memory", is_rabbitmq && cluster.memory.is_some()),
        ];

        let unused: Vec<String> =
            keys.iter().filter(|(_, is_unused)| *is_unused).map(|(key, _)| format!("`{key}`")).collect();
        let place = match setting {
            Setting::Live => "a live run",
            Setting::Simulation if is_rabbitmq => "a run on RabbitMQ",
            Setting::Simulation => "a run on Warren",
        };
        (!unused.is_empty()).then(|| format!("{place} ignores {}", unused.join(", ")))
    }

    fn check_publishers(&self, group: &Publishers, found: &mut Vec<String>) {
        let name = &group.name;
        let published = self.published_priority(group);
        if group.properties && group.priority > 0 {
            found.push(format!("`{name}` ignores `priority`, because `properties` uses 0 to 4 in turn"));
        } else if published != group.priority {
            found.push(format!(
                "`{name}` publishes with priority {published} in place of {}, so that its quorum queue stays a FIFO \
                 queue. To test the levels, add `quorum-priority` to `invariants`",
                group.priority
            ));
        }

        let highest = self.queues[group.queue].rules.priorities;
        if !group.properties && highest > 0 && published > highest {
            let queue = &self.queues[group.queue].name;
            found.push(format!("`{queue}` treats the priority {published} of `{name}` as {highest}, its highest"));
        }

        let ends = group.until.unwrap_or(Duration::MAX).min(self.run.duration);
        if group.ramp.is_some_and(|ramp| ramp > ends.saturating_sub(group.start.unwrap_or_default())) {
            found.push(format!("`{name}` never reaches its `rate`, because it stops before the end of its `ramp`"));
        }

        if group.in_flight != IN_FLIGHT && group.in_flight != 1 && group.transactions {
            found.push(format!("`{name}` ignores `in-flight`, because it commits one message at a time"));
        }
        if group.in_flight != IN_FLIGHT && !group.confirms && !group.transactions {
            found.push(format!("`{name}` ignores `in-flight`, because it waits for no confirms"));
        }
        if self.run.client != ClientKind::Native && (group.channels > 1 || group.transactions) {
            found.push(self.needs_native_client(name));
        }
    }

    fn check_consumers(&self, group: &Consumers, setting: Setting, found: &mut Vec<String>) {
        let Consumers { name, habits, .. } = group;
        let is_auto = group.ack == AckMode::Auto;
        let forwards = habits.forward.is_some();
        let keys = [
            ("prefetch", is_auto && ![0, PREFETCH].contains(&group.prefetch)),
            ("ack-every", (is_auto || forwards && group.work.max.is_zero()) && habits.ack_every > 1),
            ("work", is_auto && !group.work.max.is_zero()),
            ("requeue", forwards && group.requeue > 0.0),
            ("reject", forwards && group.reject > 0.0),
            ("poison", forwards && group.poison > 0.0),
        ];
        let reason = if is_auto { "it sends no acks" } else { "it acks each message that it has forwarded" };
        for (key, _) in keys.into_iter().filter(|(_, is_ignored)| *is_ignored) {
            found.push(format!("`{name}` ignores `{key}`, because {reason}"));
        }

        if group.requeue + group.reject > 1.0 + f64::EPSILON {
            found.push(format!(
                "`{name}` rejects only the first deliveries that `requeue` leaves, fewer than `reject` says"
            ));
        }
        if setting == Setting::Live && habits.leave != DisconnectMode::Close {
            found
                .push(format!("`{name}` cannot vanish in a live run. It closes its socket without `connection.close`"));
        }
        if self.run.client != ClientKind::Native && group.needs_native_client() {
            found.push(self.needs_native_client(name));
        }
    }

    fn unsent_requests(&self, group: &Admins) -> Option<String> {
        let active = group.until.unwrap_or(Duration::MAX).min(self.run.duration);
        let sent_max = (active.as_secs_f64() * group.rate) as usize + 1;
        let requests = group.requests.len();
        (sent_max < requests).then(|| format!("`{}` sends at most {sent_max} of its {requests} `requests`", group.name))
    }

    fn needs_native_client(&self, group: &str) -> String {
        format!(
            "`{group}` uses the native client in place of {}, which lacks one of its options",
            self.run.client.name()
        )
    }

    fn placements(&self) -> impl Iterator<Item = (&str, Placement)> {
        let publishers = self.publishers.iter().map(|group| (&*group.name, group.node));
        publishers
            .chain(self.consumers.iter().map(|group| (&*group.name, group.node)))
            .chain(self.getters.iter().map(|group| (&*group.name, group.node)))
            .chain(self.lockers.iter().map(|group| (&*group.name, group.node)))
            .chain(self.subscribers.iter().map(|group| (&*group.name, group.node)))
            .chain(self.admins.iter().map(|group| (&*group.name, group.node)))
    }

    fn changed_placement(&self, group: &str, placement: Placement) -> Option<String> {
        let Placement::At(target) = placement else { return None };
        let reason = match target {
            Target::Any | Target::Majority | Target::Minority => "only a step draws random nodes",
            Target::Followers(queue) | Target::OneFollower(queue) if self.queues[queue].group_size == 1 => {
                "the queue has no follower"
            }
            Target::OneLearner(queue)
                if self.queues[queue].group_size == self.cluster.nodes || self.uses_rabbitmq() =>
            {
                "the queue has no learner"
            }
            Target::All
            | Target::Node(_)
            | Target::Leader(_)
            | Target::Followers(_)
            | Target::OneFollower(_)
            | Target::OneLearner(_) => return None,
        };
        Some(format!("`{group}` ignores `node` and spreads over all nodes, because {reason}"))
    }
}

impl Consumers {
    /// Returns whether the group has an option that only Ferret's own client supports.
    pub fn needs_native_client(&self) -> bool {
        self.habits != ConsumerBehavior::default() || self.channels > 1 || !self.also.is_empty()
    }
}
