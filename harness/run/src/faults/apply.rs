//! Applies each fault action to the simulated world.

use std::collections::BTreeSet;

use ferret_engine::targets;
use ferret_events::{EventKind, NodeDown};
use ferret_scenario::{Action, ClientFault, MachineFault, Partition, Reset, StallScope, faults::ResolvedTargets};
use ferret_sim::MachineId;
use warren_platform::NodeId;

use super::{
    nemesis::Nemesis,
    resources::{DiskProperty, FaultResource, Impairment, LinkProperty},
};

impl Nemesis {
    /// Applies `action` and returns the resources that stay impaired until the fault ends.
    pub(super) fn apply(&mut self, fault: u32, action: &Action<ResolvedTargets>) -> Vec<FaultResource> {
        match action {
            Action::Partition(Partition::Isolate(inside)) => {
                let outside = self.nodes.keys().copied().filter(|node| !inside.nodes.contains(node)).collect();
                let links = self.links_between(&[inside.nodes.clone(), outside]);
                self.impair(fault, links, &Impairment::Cut)
            }
            Action::Partition(Partition::Halves(halves)) => {
                let parts: Vec<Vec<NodeId>> = halves.iter().map(|half| half.nodes.clone()).collect();
                let links = self.links_between(&parts);
                self.impair(fault, links, &Impairment::Cut)
            }
            Action::OneWay { from, to } => {
                let links = self.links(&from.nodes, &to.nodes);
                self.impair(fault, links, &Impairment::Cut)
            }
            Action::Partition(Partition::Bridge(bridge)) => {
                let links = self.links_between(&bridge.other_halves(&self.cluster_nodes()));
                self.impair(fault, links, &Impairment::Cut)
            }
            Action::Partition(Partition::Ring) => {
                let links = self.ring_partition_links();
                self.impair(fault, links, &Impairment::Cut)
            }
            Action::Kill { node } => self.take_down(fault, &node.nodes, NodeDown::Killed),
            Action::PowerLoss { node } => self.take_down(fault, &node.nodes, NodeDown::PowerLost),
            Action::DiskStall { node, what: StallScope::Sync } => {
                self.impair_disks(fault, node, DiskProperty::Progress, &Impairment::StallSync)
            }
            Action::DiskStall { node, what: StallScope::All } => {
                self.impair_disks(fault, node, DiskProperty::Progress, &Impairment::StallAll)
            }
            Action::DiskSlow { node, sync } => {
                self.impair_disks(fault, node, DiskProperty::SyncTime, &Impairment::SlowSync(sync.min..sync.max))
            }
            Action::Reset(reset) => {
                self.reset(fault, reset);
                Vec::new()
            }
            Action::Pause { node } => self.pause(fault, &node.nodes),
            Action::Heal => {
                let active_before = self.active.len();
                let down = self.down_count();
                self.heal();
                let active_after = self.active.len();
                let down_after = self.down_count();
                let effect = self.impairments.effect(fault);
                effect.faults_ended = (active_before - active_after) as u64;
                effect.nodes_started = down.saturating_sub(down_after);
                Vec::new()
            }
            Action::Restart { node } => {
                self.restart(fault, &node.nodes);
                Vec::new()
            }
            Action::Weather { from, to, weather } => {
                let links = self.link_properties(&from.nodes, &to.nodes, LinkProperty::of(weather));
                self.impair(fault, links, &Impairment::LinkQuality(weather.clone()))
            }
            Action::FrameLoss { from, to, share } => {
                let links = self.link_properties(&from.nodes, &to.nodes, LinkProperty::FrameLoss);
                self.impair(fault, links, &Impairment::FrameLoss(*share))
            }
            Action::BlackHole { node } => {
                let links = self.links_of(&node.nodes);
                self.impair(fault, links, &Impairment::Cut)
            }
            // These actions are recurring: `run_recurring` performs them, starting at once.
            Action::Flap { .. } | Action::RollingRestart { .. } => Vec::new(),
            Action::Trouble { trouble: MachineFault::AimedPowerLoss | MachineFault::Drain, .. } => Vec::new(),
            Action::Client { trouble: ClientFault::Churn { .. }, .. } => Vec::new(),
            Action::Wipe { node, replace } => self.wipe(fault, &node.nodes, *replace),
            Action::Trouble { node, trouble } => self.apply_node_fault(fault, &node.nodes, trouble),
            Action::Client { client, trouble: ClientFault::Crash } => self.crash_clients(fault, client),
            Action::Client { client, trouble: ClientFault::Slow { poll } } => {
                let processors = self.machines_of(client).map(FaultResource::Processor).collect();
                self.impair(fault, processors, &Impairment::SlowCpu(*poll))
            }
            Action::Client { client, trouble: ClientFault::ChannelClose { how, every } } => {
                let channels = self.machines_of(client).map(FaultResource::Channel).collect();
                self.impair(fault, channels, &Impairment::CloseChannels(*how, *every))
            }
            Action::Client { client, trouble: ClientFault::IgnoreFlow } => {
                let flows = self.machines_of(client).map(FaultResource::Flow).collect();
                self.impair(fault, flows, &Impairment::IgnoreFlow)
            }
            // `start_recurring` sends the admin request, and `run_recurring` polls for the reply.
            Action::Operate { .. } | Action::Runbook { .. } => Vec::new(),
            Action::Process(_) => unreachable!("the scheduler gives the faults of processes to the workload"),
        }
    }

    fn machines_of(&self, client: &str) -> impl Iterator<Item = MachineId> {
        self.clients.get(client).into_iter().flatten().copied()
    }

    pub(super) fn impair(
        &mut self,
        fault: u32,
        resources: Vec<FaultResource>,
        impairment: &Impairment,
    ) -> Vec<FaultResource> {
        for resource in &resources {
            self.impairments.add(fault, *resource, impairment.clone());
        }
        resources
    }

    fn impair_disks(
        &mut self,
        fault: u32,
        named: &ResolvedTargets,
        property: DiskProperty,
        impairment: &Impairment,
    ) -> Vec<FaultResource> {
        let disks = named.nodes.iter().map(|node| FaultResource::Disk(self.nodes[node], property)).collect();
        self.impair(fault, disks, impairment)
    }

    /// Returns the links from each node in `from` to each other node in `to`.
    fn links(&self, from: &[NodeId], to: &[NodeId]) -> Vec<FaultResource> {
        let pairs = from.iter().flat_map(|from| to.iter().filter(move |to| *to != from).map(move |to| (from, to)));
        pairs.map(|(from, to)| FaultResource::Link { from: self.nodes[from], to: self.nodes[to] }).collect()
    }

    /// Returns `property` of each of [`Self::links`].
    fn link_properties(&self, from: &[NodeId], to: &[NodeId], property: LinkProperty) -> Vec<FaultResource> {
        let of_link = |resource| match resource {
            FaultResource::Link { from, to } => FaultResource::LinkQuality { from, to, property },
            other => other,
        };
        self.links(from, to).into_iter().map(of_link).collect()
    }

    /// Returns all links between nodes of different `parts`, in both directions and without duplicates.
    pub(super) fn links_between(&self, parts: &[Vec<NodeId>]) -> Vec<FaultResource> {
        let mut links = BTreeSet::new();
        for (position, part) in parts.iter().enumerate() {
            for other in &parts[position + 1..] {
                links.extend(self.links(part, other));
                links.extend(self.links(other, part));
            }
        }
        links.into_iter().collect()
    }

    /// Kills or powers off `nodes`, and returns the nodes that this fault now keeps down.
    ///
    /// A node that is down already is held too, so it starts only after the last of its faults.
    pub(super) fn take_down(&mut self, fault: u32, nodes: &[NodeId], how: NodeDown) -> Vec<FaultResource> {
        let mut resources = Vec::new();
        for node in nodes {
            let machine = self.nodes[node];
            let was_running = self.world.is_running(machine);
            let before = self.world.disk(machine).counters();
            match how {
                NodeDown::Killed | NodeDown::Exited | NodeDown::Stopped => self.world.kill(machine),
                NodeDown::PowerLost => self.world.power_off(machine),
            }
            let after = self.world.disk(machine).counters();
            let has_lost_power = after.power_losses > before.power_losses;
            let external = self.external.as_ref().filter(|_| has_lost_power);
            let lost_outside = external.map_or(0, |external| external.broker.lose_power(*node));
            if !was_running {
                self.impairments.effect(fault).notes.push(format!("{node} was down already"));
            }
            // A machine whose process is already dead can still lose power, which drops its page cache.
            if was_running || has_lost_power {
                self.record_down(*node, how);
            }
            if was_running {
                self.view.borrow_mut().node_down(*node);
                self.end_shutdown(*node);
            }

            let resource = FaultResource::Node(*node);
            self.impairments.count(fault, resource, |effect| {
                effect.processes_ended += u64::from(was_running);
                effect.bytes_lost += after.bytes_lost - before.bytes_lost + lost_outside;
            });
            if was_running || !self.absent.contains(node) {
                self.impairments.add(fault, resource, Impairment::Down);
                resources.push(resource);
            }
        }
        resources
    }

    /// Powers off `nodes` and erases their disks. A node of Warren needs no operator to `replace` it.
    fn wipe(&mut self, fault: u32, nodes: &[NodeId], replace: bool) -> Vec<FaultResource> {
        let resources = self.take_down(fault, nodes, NodeDown::PowerLost);
        let mut wiped = 0;
        for node in nodes {
            if let Some(external) = &mut self.external {
                // The new node is another member, so the loss excuses nothing.
                external.broker.wipe(*node);
                if replace {
                    external.wiped.entry(*node).or_insert(fault);
                } else {
                    let others = Vec::from_iter(external.broker.members().into_iter().filter(|member| member != node));
                    external.broker.prepare_join(*node, &others);
                }
                wiped += 1;
            } else if self.world.disk(self.nodes[node]).wipe() > 0 {
                self.recorder.record(EventKind::SyncedDataLost { node: *node });
                wiped += 1;
            } else {
                self.impairments.effect(fault).notes.push(format!("{node}'s disk was empty already"));
            }
        }
        let majority = self.cluster_nodes().len() / 2 + 1;
        let effect = self.impairments.effect(fault);
        effect.disks_wiped += wiped as u64;
        if wiped >= majority {
            effect.notes.push("a majority was wiped: its data may be permanently lost, by design".into());
        } else if wiped > 0 && self.external.is_none() {
            let note = "a wiped voter cannot vote until it has caught up: one more failure before then makes its \
                        groups unavailable";
            effect.notes.push(note.into());
        }
        resources
    }

    /// Kills the running processes of a client group. It also holds those that another fault keeps down, but not those
    /// that have finished.
    fn crash_clients(&mut self, fault: u32, client: &str) -> Vec<FaultResource> {
        let mut resources = Vec::new();
        for machine in self.clients.get(client).cloned().unwrap_or_default() {
            let resource = FaultResource::Client(machine);
            if self.world.is_running(machine) {
                self.world.kill(machine);
                self.impairments.count(fault, resource, |effect| effect.hits += 1);
            } else if self.impairments.current(resource).is_none() {
                continue;
            }
            resources.push(resource);
        }
        self.impair(fault, resources, &Impairment::Down)
    }

    fn apply_node_fault(&mut self, fault: u32, nodes: &[NodeId], trouble: &MachineFault) -> Vec<FaultResource> {
        match trouble {
            MachineFault::BitRot { bits } => self.flip_bits(fault, nodes, *bits),
            MachineFault::LoseFile { prefix } => self.lose_file(fault, nodes, prefix),
            MachineFault::KillErlangProcess => self.kill_erlang_process(fault, nodes),
            MachineFault::BackUp => self.back_up(fault, nodes),
            MachineFault::Restore => self.restore(fault, nodes),
            lasting => {
                if self.external.is_some() && matches!(lasting, MachineFault::DiskFill { .. }) {
                    let effect = self.impairments.effect(fault);
                    effect.hit_label = ("raised", "disk alarm");
                    effect.no_effect = "no node raised its disk alarm";
                }
                let (resource, impairment) = Impairment::of(lasting).expect("one-time faults are handled above");
                let resources = nodes.iter().map(|node| resource(self.nodes[node])).collect();
                self.impair(fault, resources, &impairment)
            }
        }
    }

    /// Returns all links to and from `nodes`, including client links.
    fn links_of(&self, nodes: &[NodeId]) -> Vec<FaultResource> {
        let all: Vec<MachineId> =
            self.nodes.values().copied().chain(self.clients.values().flatten().copied()).collect();
        let mut links = BTreeSet::new();
        for inside in nodes.iter().map(|node| self.nodes[node]) {
            for other in all.iter().copied().filter(|other| *other != inside) {
                links.insert(FaultResource::Link { from: inside, to: other });
                links.insert(FaultResource::Link { from: other, to: inside });
            }
        }
        links.into_iter().collect()
    }

    /// Returns the links to cut for a ring partition, in which each node reaches only the majority nearest to it.
    fn ring_partition_links(&self) -> Vec<FaultResource> {
        let links = targets::ring_partition_links(&self.cluster_nodes());
        links
            .into_iter()
            .map(|(from, to)| FaultResource::Link { from: self.nodes[&from], to: self.nodes[&to] })
            .collect()
    }

    /// Pauses `nodes`. A node that starts during the fault is paused at once.
    fn pause(&mut self, fault: u32, nodes: &[NodeId]) -> Vec<FaultResource> {
        let mut processes = Vec::new();
        for node in nodes {
            let machine = self.nodes[node];
            processes.push(FaultResource::Process(*node, machine));
            if !self.world.is_running(machine) {
                self.impairments.effect(fault).notes.push(format!("{node} was down"));
            }
        }
        self.impair(fault, processes, &Impairment::Pause)
    }

    fn restart(&mut self, fault: u32, nodes: &[NodeId]) {
        for node in nodes {
            self.release_all(FaultResource::Node(*node));
            let started = self.start(*node);
            let effect = self.impairments.effect(fault);
            effect.nodes_started += u64::from(started);
            if !started {
                effect.notes.push(format!("{node} was running already"));
            }
        }
    }

    fn reset(&mut self, fault: u32, reset: &Reset<ResolvedTargets>) {
        let chosen: Vec<MachineId> = match reset {
            Reset::Node(named) => named.nodes.iter().map(|node| self.nodes[node]).collect(),
            Reset::Client(name) => self.clients.get(name).cloned().unwrap_or_default(),
        };
        self.reset_connections(fault, &chosen);
    }

    pub(super) fn reset_connections(&mut self, fault: u32, chosen: &[MachineId]) {
        let all: Vec<MachineId> =
            self.nodes.values().copied().chain(self.clients.values().flatten().copied()).collect();
        let mut broken = 0;
        for one in chosen {
            for two in all.iter().filter(|two| *two != one) {
                broken += self.world.reset_streams(*one, *two) as u64;
            }
        }
        self.impairments.effect(fault).streams_reset += broken;
    }
}
