//! The event loop that drives all Raft groups of a node: inputs, ticks and outgoing messages.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet, VecDeque},
    mem,
    pin::pin,
    rc::Rc,
    time::Duration,
};

use bytes::Bytes;
use raft::{
    SnapshotStatus,
    eraftpb::{Message, MessageType},
};
use tokio::sync::mpsc;

use crate::{
    format,
    planted::EnabledBug,
    platform::{Chaos, GroupId, LogIndex, NodeId, Observation, Platform},
    replication::{
        batches::{Batch, InFlight},
        bootstrap::Bootstrap,
        contacts::Contacts,
        error::DriverError,
        group::{self, Group},
        hibernation::Hibernation,
        host::{Host, OpenGroup, Recovered, ReplicationConfig},
        inputs::{DriverHandle, DriverInputs, Input},
        link::Links,
        lost_entries,
        message_chaos::MessageChaos,
        messages::{EarlyMessages, report_vote_or_ack, step_quietly},
        paging::Transfers,
        partial_partition::BetterConnected,
        wire::{Frame, WireMessage},
        writer,
    },
    storage::{Home, Pages, Record, Wal},
};

/// Inputs taken in one round: enough to batch well, few enough that ticks are not starved.
const INPUTS_PER_ROUND_MAX: usize = 512;

/// A node's data folder after recovery.
pub(crate) struct Storage<P: Platform> {
    pub(crate) wal: Wal<P::Disk>,
    pub(crate) recovered: Recovered,
    pub(crate) pages: Pages<P::Disk>,
}

/// All Raft groups of a node.
pub struct Driver<P: Platform, H: Host> {
    pub(super) platform: P,
    pub(super) config: ReplicationConfig,
    pub(super) host: Rc<H>,
    pub(super) links: Links,
    inputs: mpsc::UnboundedReceiver<Input>,
    pub(super) groups: BTreeMap<GroupId, Group>,
    /// The recovered state of groups that are not open yet.
    pub(super) unopened: Recovered,
    /// Groups with no data on disk, which open only after the metadata has caught up. They may have been deleted, and a
    /// resurrected queue would accept and confirm messages.
    deferred_opens: Vec<OpenGroup>,
    caught_up: bool,
    /// The bootstrap state, shared with the links for their handshakes.
    pub(super) bootstrap: Rc<RefCell<Bootstrap>>,
    /// Messages for groups that this node does not know yet.
    early_messages: EarlyMessages,
    /// Peers from which part of a large frame has arrived since the last tick.
    receiving_large: BTreeSet<NodeId>,
    /// Groups that may have `Ready` output to process.
    pub(super) touched: BTreeSet<GroupId>,
    /// Groups that need a new snapshot because their latest one has outdated members.
    pub(super) outdated: BTreeSet<GroupId>,
    /// The last group whose log was trimmed to free memory. The next round starts after it.
    pub(super) last_trimmed: GroupId,
    pub(super) ticks: u64,
    pub(super) next_batch: Batch,
    /// Batches that are being written and synced, oldest first.
    pub(super) in_flight: VecDeque<InFlight>,
    pub(super) batches: mpsc::UnboundedSender<Vec<Record>>,
    pub(super) message_chaos: MessageChaos,
    pub(super) contacts: Contacts,
    pub(super) hibernation: Hibernation,
    pub(super) better_connected: BetterConnected,
    /// The nodes of the cluster when the groups' members were last compared with them.
    pub(super) cluster_members: BTreeSet<NodeId>,
    /// Bytes of the entries that all groups keep in memory.
    pub(super) log_bytes: u64,
    pub(super) handle: DriverHandle,
    pub(super) pages: Pages<P::Disk>,
    pub(super) transfers: Transfers,
}

impl<P: Platform, H: Host> Driver<P, H> {
    /// A driver over the recovered groups, none of them open yet. Spawns the task that owns the log.
    pub(crate) fn start(
        platform: P,
        config: ReplicationConfig,
        host: Rc<H>,
        links: Links,
        handle: &DriverHandle,
        inputs: DriverInputs,
        storage: Storage<P>,
    ) -> Self {
        let Storage { mut wal, mut recovered, pages } = storage;
        for (&group, recovered) in &mut recovered {
            group::recover(&platform, group, recovered);
        }
        let bug = EnabledBug::of(&platform);
        wal.plant(bug);
        // Format 1 has no `Home` record. Such a disk belongs to a cluster if its probation in the metadata group has
        // ended.
        let is_member = recovered.get(&GroupId::META).is_some_and(|meta| meta.hard_state.whole);
        let home = wal.home().or_else(|| is_member.then_some(Home { cluster: None, original: false }));
        let known = Bootstrap::new(config.node, config.disk, &config.founders, wal.known(), home);
        let known = if platform.is_cluster_new() { known.without_waiting() } else { known };
        let known = planted!(platform, known, FounderBeginsAnew => known.without_discovery(bug));
        let bootstrap = links.bootstrap();
        bootstrap.replace(known);
        let (batches, log) = mpsc::unbounded_channel();
        platform
            .spawn("log", writer::run(platform.clone(), wal, pages.clone(), log, handle.inputs.clone(), links.clone()));
        let contacts = Contacts::new(config.node, platform.random(), config.election_ticks);
        Self {
            platform,
            config,
            host,
            links,
            inputs: inputs.0,
            groups: BTreeMap::new(),
            unopened: recovered,
            deferred_opens: Vec::new(),
            caught_up: false,
            bootstrap,
            early_messages: EarlyMessages::default(),
            receiving_large: BTreeSet::new(),
            touched: BTreeSet::new(),
            outdated: BTreeSet::new(),
            last_trimmed: GroupId::META,
            ticks: 0,
            next_batch: Batch::of(Record::Format(format::CURRENT)),
            in_flight: VecDeque::new(),
            batches,
            message_chaos: MessageChaos::default(),
            contacts,
            hibernation: Hibernation::default(),
            better_connected: BetterConnected::default(),
            cluster_members: BTreeSet::new(),
            log_bytes: 0,
            handle: handle.clone(),
            pages,
            transfers: Transfers::default(),
        }
    }

    pub(crate) fn links(&self) -> Links {
        self.links.clone()
    }

    /// Runs the event loop until a fatal error occurs.
    pub async fn run(mut self) -> DriverError {
        loop {
            let mut tick = pin!(self.platform.sleep_periodic(self.config.tick));
            let mut ticked = false;
            while !ticked {
                tokio::select! {
                    biased;
                    () = &mut tick => {
                        ticked = true;
                        self.tick();
                    }
                    input = self.inputs.recv() => {
                        // The node holds a handle as long as it runs its driver.
                        let Some(input) = input else { return DriverError::Abandoned };
                        if let Err(error) = self.handle_input(input) {
                            return error;
                        }
                    }
                }
                for _ in 1..INPUTS_PER_ROUND_MAX {
                    let Ok(input) = self.inputs.try_recv() else { break };
                    if let Err(error) = self.handle_input(input) {
                        return error;
                    }
                }
                if let Err(error) = self.process_ready() {
                    return error;
                }
            }
        }
    }

    fn handle_input(&mut self, input: Input) -> Result<(), DriverError> {
        if !input.is_heartbeat() {
            self.platform.report_next_work(|| Duration::ZERO);
        }
        match input {
            Input::Peer { from, group, message } => {
                self.contacts.note_traffic(from);
                self.receive(from, group, *message);
            }
            Input::Probation { from, group, message: word } => {
                self.wake(group);
                self.handle_probation_message(from, group, word);
            }
            Input::NodeHeartbeat { from, heartbeat } => self.receive_node_heartbeat(from, heartbeat),
            Input::Hibernation { from, group, message } => self.receive_hibernation(from, group, message),
            Input::Wake(group) => self.wake(group),
            Input::Forwarded { group, command } => self.propose(group, command),
            Input::HostMessage { from, payload } => self.host.take_mail(from, &payload),
            Input::PageWanted { from, group, place } => self.send_page(from, group, place),
            Input::Page { from, group, place, contents, index } => {
                self.receive_page(from, group, place, contents, index)
            }
            Input::PagesWritten => self.pages_written(),
            Input::LargeFrameProgress(peer) => {
                self.contacts.note_large_frame(peer);
                self.receiving_large.insert(peer);
            }
            Input::Connected(peer) => {
                self.schedule_dependents(peer);
                self.host.connected(peer);
            }
            Input::Disconnected(peer) => self.on_disconnected(peer),
            Input::Format(format) => self.next_batch.records.push(Record::Format(format)),
            Input::PeerExited(peer) => self.on_peer_exit(peer),
            Input::Open(open) => self.open_if_exists(open)?,
            Input::CaughtUp => {
                self.caught_up = true;
                planted!(self.platform, {}, MissedStaysShut => self.deferred_opens.clear());
                for open in mem::take(&mut self.deferred_opens) {
                    self.open_if_exists(open)?;
                }
            }
            Input::Close(group) => self.close(group),
            Input::Flush => {
                for (group, command) in self.host.take_commands() {
                    self.submit(group, command);
                }
            }
            Input::Snapshot(group) => self.compact(group),
            Input::ReclaimSpace => self.reclaim_space(),
            Input::ClusterJoined(cluster) => self.record_cluster(cluster),
            Input::Removed(by) => return Err(DriverError::Removed { by }),
            Input::Admin(request) => self.handle_admin_request(request),
            Input::Persisted(persisted) => self.on_persisted(persisted)?,
            Input::LogFailed(error) => return Err(DriverError::Log(error)),
        }
        Ok(())
    }

    pub(super) fn receive(&mut self, from: NodeId, id: GroupId, message: WireMessage) {
        let is_misaddressed = message.from != from || message.to != self.config.node;
        if is_misaddressed || !message.is_consistent() {
            tracing::warn!(%from, group = %id, "dropped an inconsistent Raft message");
            return;
        }
        let Some(group) = self.groups.get(&id) else { return self.early_messages.push(from, id, message) };
        if group.is_late_heartbeat_response(&message) {
            return;
        }
        if let Some(index) = lost_entries::contradicted_index(&group.node, &message) {
            return self.handle.disk_failed(crate::storage::StorageError::diverged(id, index, from));
        }
        self.wake(id);
        if let Some(mut message) = self.await_pages(from, id, message) {
            self.admit_entries(id, &mut message);
            self.step(from, id, message);
        }
    }

    /// Passes a message to Raft. The caller has already reserved disk space and fetched any snapshot pages.
    pub(super) fn step(&mut self, from: NodeId, id: GroupId, mut message: WireMessage) {
        // `receive` has dropped the messages that fail these checks.
        assert_eq!(message.from, from, "a message is attributed to the peer that sent it");
        assert_eq!(message.to, self.config.node, "a message is addressed to this node");
        let Some(group) = self.groups.get_mut(&id) else { return };
        planted!(
            self.platform,
            {},
            ElectBehind => super::planted_bugs::exaggerate_candidate_log(&mut message),
            VoteTwice => super::planted_bugs::forget_vote(&mut group.node, &message),
            AcceptOldTerm => super::planted_bugs::raise_append_term(&group.node, &mut message),
            HeartbeatCommits => super::planted_bugs::cap_heartbeat_commit(&group.node, &mut message),
            SnapshotWithoutLearners => super::planted_bugs::drop_learners(&mut message),
            RestampEntries => super::planted_bugs::restamp_entries(&mut message)
        );
        if group.probation.as_ref().is_some_and(|probation| !probation.allows(&message)) {
            return;
        }
        group.note_probation(&self.platform, &message);
        lost_entries::before_step(&mut group.node, &mut message);
        if group.has_installed(&message) {
            group.node.report_snapshot(from.0, SnapshotStatus::Finish);
        }
        // A message that Raft rejects, for example from an unknown peer, is treated as lost.
        if let Err(error) = step_quietly(group, message.into_raft()) {
            tracing::debug!(%from, group = %id, %error, "refused a message");
        }
        planted!(self.platform, {}, LearnersCount => super::planted_bugs::commit_with_learners(&mut group.node));
        self.after_step(id);
    }

    /// Proposes a command of this node's session, or forwards it to the leader. If there is no leader, the command is
    /// dropped and the session resends it later.
    fn submit(&mut self, id: GroupId, command: Bytes) {
        self.wake(id);
        let Some(group) = self.groups.get(&id) else { return };
        if group.leads() {
            self.propose(id, command);
        } else if let Some(leader) = group.election.leader()
            && !self.platform.chance(Chaos::CommandLost)
        {
            self.links.send(leader, &Frame::Propose { group: id, command });
        }
    }

    fn propose(&mut self, id: GroupId, command: Bytes) {
        self.wake(id);
        let Some(group) = self.groups.get_mut(&id).filter(|group| group.leads()) else { return };
        if let Err(error) = group.node.propose(Vec::new(), append_timestamp(command, self.platform.wall())) {
            tracing::debug!(group = %id, %error, "a proposal was dropped");
        }
        self.after_step(id);
    }

    /// Reports to Raft that messages to `peer` may be lost. The leader then probes immediately, and an interrupted
    /// snapshot does not block the follower.
    fn on_disconnected(&mut self, peer: NodeId) {
        for (&id, group) in self.groups.iter_mut().filter(|(_, group)| group.leads()) {
            group.node.report_unreachable(peer.0);
            // The peer may return with an empty disk.
            group.trusted_followers.remove(&peer);
            planted!(
                self.platform,
                group.node.report_snapshot(peer.0, SnapshotStatus::Failure),
                SnapshotNeverAgain => {}
            );
            self.touched.insert(id);
        }
    }

    /// Opens a group if it is still in the metadata. A group with no local data is deferred until the metadata has
    /// caught up.
    fn open_if_exists(&mut self, open: OpenGroup) -> Result<(), DriverError> {
        if !self.host.has(open.group) {
            return Ok(());
        }
        // On a new disk, older queues must enter probation before the metadata group leaves it. Opening a deleted queue
        // is harmless here, because a replica on probation does not vote.
        let on_probation = self.begins_on_probation(open.group, None);
        let is_known = open.group == GroupId::META || self.unopened.contains_key(&open.group);
        let may_open_now = self.caught_up || on_probation || is_known;
        if may_open_now {
            return self.open(open);
        }
        self.deferred_opens.push(open);
        Ok(())
    }

    fn open(&mut self, open: OpenGroup) -> Result<(), DriverError> {
        let id = open.group;
        let campaign = open.campaign;
        if self.groups.contains_key(&id) {
            return Ok(());
        }
        assert!(!self.touched.contains(&id), "a group that is not open has no output");
        self.platform.observe(Observation::GroupOpened { group: id, queue: open.name.clone() });
        let recovered = self.unopened.remove(&id);
        if let Some(snapshot) = recovered.as_ref().and_then(|group| group.snapshot.as_ref()) {
            planted!(self.platform, self.restore(id, snapshot)?, ForgetSnapshot => {});
        }
        let on_probation = self.begins_on_probation(id, recovered.as_ref().map(|group| group.hard_state.whole));
        let is_recovered = recovered.is_some();
        let mut group = Group::open(&self.platform, &self.config, open, recovered, on_probation)
            .map_err(|source| DriverError::Raft { group: id, source })?;
        // A sole voter campaigns immediately: it needs no other votes, and no peer would wake it.
        if on_probation {
            // Persist this group's probation before that of the metadata ends. After that, unknown groups are treated
            // as new.
            self.next_batch.records.push(Record::HardState(id, group.hard_state()));
        } else if campaign || group.is_only_voter(self.config.node) {
            group.node.campaign().ok();
        }
        let applied = LogIndex(group.node.raft.raft_log.applied);
        self.report_members(id, applied, group.members());
        let can_wait = is_recovered && !on_probation && !campaign && !group.leads();
        self.groups.insert(id, group);
        self.start_ticking(id, can_wait);
        self.after_step(id);
        for (from, message) in self.early_messages.take(id) {
            self.receive(from, id, message);
        }
        Ok(())
    }

    pub(super) fn close(&mut self, id: GroupId) {
        let was_unopened = self.unopened.remove(&id).is_some();
        self.early_messages.forget(id);
        self.transfers.forget(id);
        self.touched.remove(&id);
        self.hibernation.forget(id);
        let closed = self.groups.remove(&id);
        let freed = closed.as_ref().map_or(0, |group| group.log_bytes_counted);
        assert!(freed <= self.log_bytes, "the total size of the logs includes each open group");
        self.log_bytes -= freed;
        if closed.is_some() || was_unopened {
            self.next_batch.records.push(Record::Forget(id));
            self.platform.observe(Observation::GroupClosed { group: id });
        }
    }

    fn tick(&mut self) {
        self.ticks += 1;
        self.tick_contacts();
        let now = self.platform.now();
        if let Some(oldest) = self.in_flight.front_mut()
            && planted!(self.platform, now.saturating_sub(oldest.since) > oldest.limit, StalledLeaderStays => false)
        {
            // A hibernating leader steps down only if it wakes during the stall.
            let is_new = !mem::replace(&mut oldest.stalled, true);
            let led = self.led_groups();
            if is_new && !led.is_empty() {
                tracing::warn!(groups = led.len(), "the disk stalls: stepping down as leader");
            }
            self.step_down(led);
        }
        let resigning = self.led_groups().into_iter().filter(|_| self.platform.chance(Chaos::LeaderTired)).collect();
        self.step_down(resigning);
        self.message_chaos.tick(&self.links);
        let receiving_large = mem::take(&mut self.receiving_large);
        let ids: Vec<GroupId> = self.hibernation.awake.iter().copied().collect();
        for id in ids {
            let group = self.groups.get_mut(&id).expect("listed a moment ago");
            if !receiving_large.is_empty() {
                group.on_large_frame_progress(self.config.node, &receiving_large);
                self.touched.insert(id);
            }
            // Do not tick between a snapshot's arrival and its fsync: an election would read a gap in Raft's log.
            let may_tick = group.installing == 0 && group.probation.is_none();
            if may_tick && planted!(self.platform, group.node.tick(), HandOverSticks => group.tick_keeping_transfer()) {
                self.after_step(id);
            }
            self.watch_idleness(id);
        }
        self.avoid_partial_partition();
        self.tick_probations();
        self.tick_transfers();
        self.limit_log_memory();
        self.recount_reserved_space();
        self.reconcile();
        self.host.tick();
        self.platform.report_next_work(|| self.next_work());
    }

    /// The awake groups that this node leads and that have other voters.
    pub(super) fn led_groups(&self) -> Vec<GroupId> {
        let led = self.awake_groups().filter(|(_, group)| group.leads() && !group.is_only_voter(self.config.node));
        led.map(|(id, _)| id).collect()
    }

    /// Steps down as leader of the given groups. The term and vote are unchanged, as when a quorum check fails.
    pub(super) fn step_down(&mut self, led: Vec<GroupId>) {
        for id in led {
            let group = self.groups.get_mut(&id).expect("listed a moment ago");
            assert!(group.leads(), "only a leader steps down");
            let raft = &mut group.node.raft;
            let term = raft.term;
            raft.become_follower(term, raft::INVALID_ID);
            self.after_step(id);
        }
    }

    /// Marks the group for `Ready` processing and reports any leader change. Call after every change to its Raft state.
    pub(super) fn after_step(&mut self, id: GroupId) {
        let Some(group) = self.groups.get_mut(&id) else { return };
        self.touched.insert(id);
        if let Some(change) = group.election.update(&self.platform, id, &mut group.node) {
            self.links.forget(id);
            self.host.leader_changed(id, change.leader, change.term);
        }
        self.note_activity(id);
    }

    pub(super) fn send(&mut self, id: GroupId, messages: Vec<Message>) {
        for mut message in messages {
            let to = NodeId(message.to);
            if let Some(group) = self.groups.get_mut(&id) {
                report_vote_or_ack(&self.platform, group, &message);
                group.mark_probation(&mut message);
                planted!(
                    self.platform,
                    {},
                    HeartbeatCommits => super::planted_bugs::send_full_commit(&group.node, &mut message)
                );
            }
            self.platform.observe_send(crate::platform::SentMessage { group: id, kind: kind_of(&message) });

            let snapshot = message.msg_type == MessageType::MsgSnapshot;
            if snapshot {
                self.offer_pages(id, &message);
            }
            let Some(message) = WireMessage::from_raft(message) else { continue };
            let mut frame = Frame::Raft { group: id, message: Box::new(message) };
            if !snapshot {
                let Some(direct) = self.message_chaos.intercept(&self.platform, to, frame) else { continue };
                frame = direct;
            }
            let sent = self.links.send(to, &frame);
            if snapshot
                && planted!(self.platform, !sent, SnapshotNeverAgain => false)
                && let Some(group) = self.groups.get_mut(&id)
            {
                group.node.report_snapshot(to.0, SnapshotStatus::Failure);
            }
        }
    }
}

fn kind_of(message: &Message) -> &'static str {
    match (message.msg_type, message.reject) {
        (MessageType::MsgAppend, _) if message.entries.is_empty() => "a commit index",
        (MessageType::MsgAppend, _) => "entries",
        (MessageType::MsgAppendResponse, false) => "an acknowledgement of entries",
        (MessageType::MsgAppendResponse, true) => "a refusal of entries",
        (MessageType::MsgRequestPreVote, _) => "a request for a pre-vote",
        (MessageType::MsgRequestPreVoteResponse, false) => "a pre-vote",
        (MessageType::MsgRequestPreVoteResponse, true) => "a refusal of a pre-vote",
        (MessageType::MsgRequestVote, _) => "a request for a vote",
        (MessageType::MsgRequestVoteResponse, false) => "a vote",
        (MessageType::MsgRequestVoteResponse, true) => "a refusal of a vote",
        (MessageType::MsgSnapshot, _) => "a snapshot",
        (MessageType::MsgHeartbeat, _) => "a heartbeat",
        (MessageType::MsgHeartbeatResponse, _) => "the answer to a heartbeat",
        (MessageType::MsgTimeoutNow, _) => "a transfer of its leadership",
        (MessageType::MsgReadIndex, _) => "a request for the read index",
        (MessageType::MsgReadIndexResp, _) => "the read index",
        _ => "another message",
    }
}

/// Appends the leader's wall-clock time to a command, so that all replicas apply it with the same timestamp.
fn append_timestamp(command: Bytes, now: Duration) -> Vec<u8> {
    let millis = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
    let mut stamped = Vec::from(command);
    stamped.reserve_exact(size_of_val(&millis));
    stamped.extend_from_slice(&millis.to_le_bytes());
    stamped
}
