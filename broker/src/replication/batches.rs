//! Processes Raft's `Ready` output in the order that safety requires: write, fsync, then send.

use std::time::Duration;

use raft::{Ready, eraftpb::Message};

use crate::{
    platform::{GroupId, LogIndex, NodeId, Observation, Platform},
    replication::{
        driver::Driver, error::DriverError, group, host::Host, inputs::Persisted, large_messages,
        wire::snapshot_from_raft,
    },
    storage::{HardState, Record, Snapshot, split_page_list},
};

/// The records of one log write, and the actions that wait for its fsync.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) records: Vec<Record>,
    /// Founders whose disk ids this batch records.
    pub(super) recorded_founders: Vec<NodeId>,
    /// Groups whose probation ends with this batch.
    pub(super) ended_probations: Vec<GroupId>,
    /// Submit the batch even if it is empty, so that the log writer reclaims disk space.
    pub(super) reclaims_space: bool,
    waiting: Vec<PendingReady>,
}

impl Batch {
    pub(super) fn of(record: Record) -> Self {
        Self { records: vec![record], ..Self::default() }
    }

    fn needs_write(&self) -> bool {
        !self.records.is_empty() || self.reclaims_space
    }
}

pub(super) struct InFlight {
    pub(super) since: Duration,
    bytes: u64,
    /// The time after which this write counts as stalled. See [`super::ReplicationConfig::stall_limit`].
    pub(super) limit: Duration,
    /// Whether this write has exceeded `limit`, which makes this node step down as leader.
    pub(super) stalled: bool,
    recorded_founders: Vec<NodeId>,
    ended_probations: Vec<GroupId>,
    waiting: Vec<PendingReady>,
}

/// The work deferred until a Raft `Ready` is durable.
struct PendingReady {
    group: GroupId,
    /// The sequence number that Raft gave the `Ready`.
    number: u64,
    last: Option<LogIndex>,
    hard_state: Option<HardState>,
    snapshot: Option<Snapshot>,
    messages: Vec<Message>,
}

impl<P: Platform, H: Host> Driver<P, H> {
    /// Handles the `Ready` output of all changed groups, and starts the next write if the log is idle.
    pub(super) fn process_ready(&mut self) -> Result<(), DriverError> {
        while let Some(id) = self.touched.pop_first() {
            while let Some(group) = self.groups.get_mut(&id)
                && group.node.has_ready()
            {
                let ready = group.node.ready();
                self.handle_ready(id, ready)?;
            }
            self.compact_if_due(id);
            self.count_log_bytes(id);
        }
        self.write_pages();
        if self.in_flight.is_empty() && self.next_batch.needs_write() {
            self.write_next_batch()?;
        }
        Ok(())
    }

    /// Passes the collected records to the task that owns the log.
    fn write_next_batch(&mut self) -> Result<(), DriverError> {
        assert!(self.in_flight.is_empty(), "one batch is written at a time");
        self.add_metadata_commit();
        let Batch { records, recorded_founders, ended_probations, waiting, reclaims_space: _ } =
            std::mem::take(&mut self.next_batch);
        let bytes: usize = records.iter().map(Record::bytes).sum();
        let limit = self.config.stall_limit + large_messages::extra_write_time(bytes);
        let since = self.platform.now();
        let bytes = bytes as u64;
        self.in_flight.push_back(InFlight {
            since,
            bytes,
            limit,
            stalled: false,
            recorded_founders,
            ended_probations,
            waiting,
        });
        self.batches.send(records).map_err(|_| DriverError::Abandoned)
    }

    /// Adds the metadata's commit index to the batch, so that no queue has a log before its declaration is recorded as
    /// committed. Otherwise a restored majority could overwrite the declaration and give that log to another queue.
    fn add_metadata_commit(&mut self) {
        if let Some(meta) = self.groups.get_mut(&GroupId::META)
            && planted!(self.platform, std::mem::take(&mut meta.commit_unwritten), HardStateUnwritten => false)
        {
            self.next_batch.records.push(Record::HardState(GroupId::META, meta.hard_state()));
        }
    }

    /// Bytes of the records that the log has not synced yet.
    pub(super) fn unwritten_bytes(&self) -> u64 {
        let gathered = self.next_batch.records.iter().map(|record| record.bytes() as u64);
        gathered.chain(self.in_flight.iter().map(|batch| batch.bytes)).sum()
    }

    fn handle_ready(&mut self, id: GroupId, mut ready: Ready) -> Result<(), DriverError> {
        let group = self.groups.get_mut(&id).expect("only an open group gets ready");
        let number = ready.number();
        let mut immediate = ready.take_messages();
        let mut messages = ready.take_persisted_messages();
        if planted!(self.platform, group.leads_unsynced_term(), LeadsUnwritten => false) {
            messages.splice(0..0, immediate.drain(..));
        }
        planted!(self.platform, {}, PromiseBeforeWrite => immediate.append(&mut messages));
        let committed = ready.take_committed_entries();
        let records = &mut self.next_batch.records;

        if let Some(hard_state) = ready.hs() {
            group.node.mut_store().set_hard_state(hard_state.clone());
            group.commit_unwritten = true;
        }
        let mut written = None;
        if group.commit_unwritten && ready.must_sync() {
            group.commit_unwritten = false;
            let hard_state = group.hard_state();
            written = Some(hard_state);
            let stored = planted!(
                self.platform,
                hard_state,
                HardStateUnwritten => HardState { whole: hard_state.whole, ..HardState::default() }
            );
            records.push(Record::HardState(id, stored));
        }
        let snapshot = (!ready.snapshot().is_empty()).then(|| snapshot_from_raft(ready.snapshot()));
        if let Some(snapshot) = &snapshot {
            group.node.mut_store().install(snapshot.clone());
            group.on_snapshot_installed(snapshot);
            group.installing += 1;
            self.pages.name(id, snapshot.index, &split_page_list(&snapshot.data).0);
            planted!(self.platform, records.push(Record::Snapshot(id, snapshot.clone())), SnapshotUnwritten => {});
        }
        let entries = ready.take_entries();
        let last = entries.last().map(|entry| LogIndex(entry.index));
        if !entries.is_empty() {
            group.node.mut_store().append(&entries);
            records.push(Record::Append(id, group::report_appended(&self.platform, id, &entries)));
        }
        let must_sync = ready.must_sync();
        assert!(must_sync || last.is_none(), "new entries are acknowledged only after an fsync");
        assert!(must_sync || snapshot.is_none(), "a snapshot is installed only after an fsync");
        group.node.advance_append_async(ready);
        group.report_commit(&self.platform);

        let waiting = PendingReady { group: id, number, last, hard_state: written, snapshot, messages };
        if must_sync {
            group.unsynced += 1;
            self.next_batch.waiting.push(waiting);
        } else if group.unsynced > 0 {
            // This `Ready` needs no write, but must not overtake earlier ones that are waiting for an fsync.
            group.unsynced += 1;
            let gathered = self.next_batch.waiting.iter().any(|earlier| earlier.group == id);
            let gathered = planted!(self.platform, gathered, ReadyOvertakes => false);
            let busy = self.in_flight.back_mut().filter(|_| !gathered);
            busy.map_or(&mut self.next_batch.waiting, |busy| &mut busy.waiting).push(waiting);
        } else {
            group.node.on_persist_ready(number);
            self.send(id, waiting.messages);
        }
        // A leader may replicate in parallel with its own write. Its own copy counts towards the majority only after
        // the fsync (Raft thesis, 10.2.1).
        self.send(id, immediate);
        self.apply(id, &committed)?;
        self.after_step(id);
        Ok(())
    }

    /// Completes the oldest batch after its fsync: advances Raft and sends the messages that depended on it.
    pub(super) fn on_persisted(&mut self, persisted: Persisted) -> Result<(), DriverError> {
        let batch = self.in_flight.pop_front().expect("the log reports each batch once");
        assert!(self.in_flight.is_empty(), "one batch is written at a time");
        self.pages.free_space().spend(batch.bytes);
        for PendingReady { group: id, number, last, hard_state, snapshot, messages } in batch.waiting {
            let Some(group) = self.groups.get_mut(&id) else { continue };
            group.unsynced -= 1;
            group.node.on_persist_ready(number);
            planted!(
                self.platform,
                {},
                CommitAlone if group.leads() => group.node.raft.raft_log.commit_to(last.map_or(0, |last| last.0))
            );
            if let Some(last) = last.or(snapshot.as_ref().map(|snapshot| snapshot.index)) {
                self.platform.observe(Observation::Persisted { group: id, last });
            }
            if let Some(HardState { term, commit, .. }) = hard_state {
                group.term_written = group.term_written.max(term.0);
                self.platform.observe(Observation::HardStatePersisted { group: id, term, commit });
            }
            if let Some(snapshot) = snapshot {
                group.installing -= planted!(self.platform, 1, InstallingForEver => 0);
                group.node.advance_apply_to(snapshot.index.0);
                self.restore(id, &snapshot)?;
                // Report this snapshot's members, because the log may already have those of a later snapshot.
                self.report_members(id, snapshot.index, &snapshot.members);
                if id == GroupId::META {
                    self.close_deleted_groups();
                }
            }
            self.send(id, messages);
            self.after_step(id);
        }
        self.on_founder_disks_synced(batch.recorded_founders);
        self.on_probation_end_synced(&batch.ended_probations);
        self.unpin(persisted.pinning);
        Ok(())
    }
}
