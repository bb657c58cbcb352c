//! Planted bugs, which Ferret enables to prove that its checkers can fail.
//!
//! Each bug is a `planted!` hook in the broker, which is compiled only with its Cargo feature `planted-bugs`.

use super::Platform;

/// Generates the `Sabotage` enum and its accessors from one table.
macro_rules! bug_table {
    ($($variant:ident, $name:literal, $sentence:literal, [$($catcher:literal),+];)+) => {
        /// A deliberate bug that a simulation can enable in the broker.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Sabotage {
            $(#[doc = $sentence] $variant,)+
        }

        impl Sabotage {
            pub const ALL: [Self; [$($name),+].len()] = [$(Self::$variant),+];

            /// The name used on the command line and in scenarios.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }

            /// Returns a one-sentence description of the bug.
            pub fn describe(self) -> &'static str {
                match self {
                    $(Self::$variant => $sentence,)+
                }
            }

            /// Returns the invariants that the bug violates. Any of them may detect it first. `panic` stands for an
            /// assertion in the broker, and `determinism` for a second run with the same seed.
            pub fn caught_by(self) -> &'static [&'static str] {
                match self {
                    $(Self::$variant => &[$($catcher),+],)+
                }
            }
        }
    };
}

bug_table! {
    // Confirm.
    ConfirmBeforeSync, "confirm-before-sync", "a node acknowledges log entries before its disk has synced them", ["no-confirmed-loss", "durability", "committed-stays", "replica-agreement"];
    ConfirmBeforeMajority, "confirm-before-majority", "the leader's node confirms a publish before a majority has it", ["no-confirmed-loss", "queue-linearizable"];
    ConfirmAhead, "confirm-ahead", "a confirm covers everything published so far, applied or not", ["no-confirmed-loss", "confirm-protocol", "queue-linearizable"];
    ConfirmSwallowed, "confirm-swallowed", "one confirm in a hundred is never sent", ["liveness", "confirm-protocol"];
    ConfirmLostWithLeader, "confirm-lost-with-leader", "publishes that are pending during a leader change are never confirmed", ["liveness", "confirm-protocol"];
    // Append and sync.
    SkipSync, "skip-sync", "the log is written but never fsynced", ["no-confirmed-loss", "durability", "committed-stays", "replica-agreement"];
    PromiseBeforeWrite, "promise-before-write", "votes and acknowledgements are sent before they are written", ["durability", "no-confirmed-loss", "committed-stays", "panic"];
    HardStateUnwritten, "hard-state-unwritten", "a node persists an empty term and vote instead of the real values", ["durability", "one-leader-per-term", "monotonic"];
    // Recovery.
    ForgetVote, "forget-vote", "a restarted node forgets its vote in the current term", ["durability", "one-leader-per-term"];
    ForgetTail, "forget-tail", "recovery mistakes the last fsynced log entries for a torn write and truncates them", ["durability", "committed-stays", "no-confirmed-loss"];
    RecoverNothing, "recover-nothing", "a restarted node loses the logs of its queues", ["durability", "no-confirmed-loss", "monotonic"];
    WipedNodeVotes, "wiped-node-votes", "a node with a wiped disk votes and acknowledges entries before it has caught up", ["no-confirmed-loss", "committed-stays", "one-leader-per-term", "single-vote", "replica-agreement"];
    NewIdentity, "new-identity", "the other members of its queues do not recognize a restarted node", ["liveness"];
    RecoverCommitAhead, "recover-commit-ahead", "recovery treats every entry in the log as committed", ["quorum", "committed-stays", "replica-agreement", "liveness"];
    CorruptStartsEmpty, "corrupt-starts-empty", "a node discards a corrupt log and starts empty", ["durability", "monotonic", "no-confirmed-loss", "committed-stays", "one-leader-per-term", "replica-agreement"];
    ReuseIncarnation, "reuse-incarnation", "a node reuses its first session id on every start", ["no-confirmed-loss", "liveness"];
    FounderBeginsAnew, "founder-begins-anew", "a founder with a wiped disk bootstraps a second cluster", ["replica-agreement", "committed-stays", "one-leader-per-term", "no-confirmed-loss", "log-matching", "liveness", "panic"];
    LogPacked, "log-packed", "a log write shares a disk sector with data that is already fsynced", ["durability", "monotonic", "no-confirmed-loss"];
    // Election and vote.
    ElectBehind, "elect-behind", "a node votes for candidates whose log is behind its own", ["committed-stays", "no-confirmed-loss", "replica-agreement", "panic"];
    VoteTwice, "vote-twice", "a node votes for every candidate in the same term", ["one-leader-per-term", "durability", "single-vote"];
    AcceptOldTerm, "accept-old-term", "a follower accepts entries from the leader of an earlier term", ["committed-stays", "replica-agreement", "log-matching", "panic"];
    StalledLeaderStays, "stalled-leader-stays", "a leader with a stalled disk does not step down", ["liveness"];
    // Commit and apply.
    CommitAlone, "commit-alone", "a leader commits entries after its own fsync, without a majority", ["quorum", "lock", "committed-stays", "no-confirmed-loss", "replica-agreement", "panic"];
    SkipEntry, "skip-entry", "a follower skips one committed entry in a hundred", ["replica-agreement"];
    OwnOrder, "own-order", "some replicas apply the publishes of one command in a different order", ["replica-agreement", "publisher-order", "attempts-bound", "no-fresh-duplicate"];
    RestampEntries, "restamp-entries", "a follower stores entries of earlier terms under the leader's term", ["committed-stays", "log-matching", "replica-agreement"];
    // Membership.
    LearnersCount, "learners-count", "a leader counts the acknowledgements of learners towards the majority", ["quorum", "committed-stays", "no-confirmed-loss", "replica-agreement", "panic"];
    ForgetMembership, "forget-membership", "a restarted node skips the membership changes in its log", ["replica-agreement", "committed-stays", "one-leader-per-term"];
    MembersFromDeclaration, "members-from-declaration", "a restarted node takes a group's members from its declaration, not from its snapshot", ["replica-agreement", "committed-stays", "one-leader-per-term"];
    ChangesOverlap, "changes-overlap", "a leader starts a membership change while another is in progress", ["quorum", "committed-stays", "one-leader-per-term"];
    RemovedKeepsHeld, "removed-keeps-held", "the unacked messages of a removed node's clients are never requeued", ["liveness", "no-confirmed-loss", "single-owner"];
    // Snapshot and compaction.
    SnapshotEmpty, "snapshot-empty", "a compacted log leaves a snapshot of an empty queue", ["replica-agreement", "no-confirmed-loss"];
    ForgetSnapshot, "forget-snapshot", "a restarted node resumes after its snapshot's index without loading the snapshot", ["replica-agreement", "no-confirmed-loss"];
    RestoreIgnored, "restore-ignored", "a follower takes a snapshot's index and keeps its old state", ["replica-agreement"];
    SnapshotUnwritten, "snapshot-unwritten", "a snapshot from the leader is installed and not written to the log", ["durability", "liveness"];
    SnapshotForgetsCounts, "snapshot-forgets-counts", "a snapshot omits the delivery counts of messages", ["delivery-count", "replica-agreement", "no-fresh-duplicate"];
    PagesUnsynced, "pages-unsynced", "messages that are paged to disk are not fsynced", ["liveness", "durability", "no-confirmed-loss"];
    PagesRemovedEarly, "pages-removed-early", "a page file is deleted once its queue no longer needs it, even if a snapshot refers to it", ["liveness", "durability", "no-confirmed-loss"];
    // Dedup and resend.
    PublishTwice, "publish-twice", "one publish in a hundred enters the queue twice", ["attempts-bound", "no-fresh-duplicate"];
    ResendRenumbered, "resend-renumbered", "operations that are resent after a leader change are treated as new", ["attempts-bound", "no-fresh-duplicate", "delivery-count"];
    FirstBatchLost, "first-batch-lost", "a session does not resend proposals until one of them has been applied", ["liveness"];
    NoResend, "no-resend", "proposals sent to a failed leader are not resent to the new leader", ["liveness"];
    // Order.
    ReorderBatch, "reorder-batch", "the publishes in one command are written in reverse order", ["publisher-order", "queue-linearizable"];
    DeliverInReverse, "deliver-in-reverse", "the deliveries of one command reach the consumer in reverse order", ["publisher-order", "requeue-order", "queue-linearizable"];
    // Delivery and prefetch.
    RedeliverWithoutFlag, "redeliver-without-flag", "a redelivered message is not flagged as redelivered", ["no-fresh-duplicate", "attempts-bound"];
    PrefetchIgnored, "prefetch-ignored", "a consumer's prefetch limit is ignored", ["prefetch"];
    PrefetchPlusOne, "prefetch-plus-one", "a consumer gets one message more than its prefetch allows", ["prefetch"];
    RevokedCredit, "revoked-credit", "a consumer whose deliveries were revoked gets its full prefetch credit again", ["prefetch"];
    RevokeUnheard, "revoke-unheard", "a node that was declared lost does not reattach its consumers", ["liveness"];
    NodeNeverLost, "node-never-lost", "the unacked messages of an unreachable node's clients are never requeued", ["liveness", "single-owner"];
    HungWorkerStays, "hung-worker-stays", "the consumer timeout is not enforced", ["liveness"];
    // Ack, requeue, get.
    AckOnDelivery, "ack-on-delivery", "a delivery counts as acked when it is sent", ["no-confirmed-loss", "prefetch", "settle-applied"];
    GetSettles, "get-settles", "a message fetched with basic.get counts as acked when it is sent", ["no-confirmed-loss", "settle-applied"];
    DropAck, "drop-ack", "one ack in twenty is not passed on to the queue", ["settle-applied"];
    NackDrops, "nack-drops", "a nack with requeue drops the message", ["settle-applied"];
    CloseForgetsHeld, "close-forgets-held", "the unacked messages of a closed channel are not requeued", ["no-confirmed-loss", "liveness", "single-owner"];
    CloseWithoutLeader, "close-without-leader", "unacked messages are not requeued if their channel closes while the queue has no leader", ["no-confirmed-loss", "liveness", "single-owner", "temporary-queue"];
    StaleEmptyGet, "stale-empty-get", "basic.get reports an empty queue based on the local replica alone", ["queue-linearizable"];
    // Back-pressure and channels.
    BlockedDropped, "blocked-dropped", "publishes waiting on a blocked channel are confirmed and dropped when it is unblocked", ["no-confirmed-loss", "queue-linearizable"];
    UnblockedSwallowed, "unblocked-swallowed", "a blocked connection never receives connection.unblocked", ["liveness"];
    TagsGoOn, "tags-go-on", "a reopened channel continues the publish sequence numbers of the previous channel", ["confirm-protocol", "liveness"];
    CloseBeforeAcks, "close-before-acks", "a channel is reported as closed before its last acks are settled", ["settle-applied"];
    // Metadata and routing.
    StaleRoutes, "stale-routes", "a node accepts clients before it has caught up, and confirms publishes to queues it does not know yet", ["no-confirmed-loss", "confirm-protocol", "temporary-queue"];
    DeleteDecidedEarly, "delete-decided-early", "the conditions for deleting a queue are checked before the deletion is applied from its log", ["no-confirmed-loss"];
    RouteAroundLeaderless, "route-around-leaderless", "a publish to a queue without a leader is confirmed but not stored", ["no-confirmed-loss", "confirm-protocol"];
    PublishToAll, "publish-to-all", "one publish in fifty reaches every queue", ["no-phantom"];
    // Framing.
    TruncateBody, "truncate-body", "a body of more than 1000 bytes is truncated", ["no-phantom"];
    // Clock use.
    IncarnationFromClock, "incarnation-from-clock", "session ids come from the wall clock's minutes instead of a start counter", ["no-confirmed-loss", "liveness"];
    // Queue state machine.
    TurnForgotten, "turn-forgotten", "a queue keeps delivering to the same consumer while it has credit, instead of round-robin", ["liveness"];
    RequeueAtEnd, "requeue-at-end", "requeued messages go to the back of the queue", ["requeue-order", "publisher-order"];
    CreditLeaks, "credit-leaks", "one settled message in twenty never returns its prefetch credit", ["liveness"];
    CountStandsStill, "count-stands-still", "requeueing a message does not increment its delivery count", ["delivery-count", "no-fresh-duplicate"];
    ServeOnce, "serve-once", "a queue delivers at most one message per operation", ["liveness"];
    ClosedStillServed, "closed-still-served", "a queue keeps delivering to the consumers of closed channels", ["liveness", "no-confirmed-loss"];
    GotNotReturned, "got-not-returned", "messages fetched with basic.get are not requeued when their channel closes", ["liveness", "no-confirmed-loss"];
    RestartKeepsHeld, "restart-keeps-held", "the unacked messages of a node's clients are not requeued after the node restarts", ["liveness", "no-confirmed-loss"];
    SeamTwice, "seam-twice", "when two commands overlap, one operation is applied twice", ["no-fresh-duplicate", "attempts-bound", "settle-applied"];
    // Queue arguments.
    LettersUnsent, "letters-unsent", "a dead letter is removed from its queue before it reaches the target queue", ["dead-letter", "no-confirmed-loss"];
    LifeBeginsAnew, "life-begins-anew", "requeueing a message restarts its TTL", ["ttl"];
    OneMoreTry, "one-more-try", "a message is delivered once more than the delivery limit allows", ["delivery-count"];
    PriorityForgotten, "priority-forgotten", "a requeued message drops to the lowest priority", ["priority"];
    SnapshotServesAll, "snapshot-serves-all", "after a snapshot is restored, a queue with a single active consumer delivers to all consumers", ["single-active-consumer", "replica-agreement"];
    SnapshotForgetsRules, "snapshot-forgets-rules", "after a snapshot is restored, a queue loses its limits and its dead-letter exchange", ["replica-agreement", "dead-letter", "delivery-count"];
    PolicyReplaces, "policy-replaces", "a policy change replaces a queue's declared arguments", ["priority", "single-active-consumer", "max-length"];
    DeleteTakesLetters, "delete-takes-letters", "deleting a queue drops its pending dead letters", ["dead-letter"];
    // Typical mistakes in a refactoring of the channel code.
    ConfirmNextChannel, "confirm-next-channel", "one confirm in a hundred is sent on the next channel number", ["confirm-protocol", "liveness"];
    SettleNextChannel, "settle-next-channel", "one settle in twenty is attributed to the next channel", ["settle-applied"];
    RequestsSwapped, "requests-swapped", "one publish in fifty is swapped with the next publish", ["publisher-order", "no-fresh-duplicate"];
    DeliveryLost, "delivery-lost", "one message in a hundred is assigned to a consumer but never sent", ["liveness"];
    DeliveryUnwritten, "delivery-unwritten", "one message in a hundred gets a delivery tag but is not written to the socket", ["liveness"];
    GoodbyeForgets, "goodbye-forgets", "requests that a client sends just before closing its connection are dropped", ["settle-applied", "liveness"];
    RedeclarePurges, "redeclare-purges", "redeclaring an existing queue purges it", ["no-confirmed-loss", "queue-linearizable"];
    DoorShut, "door-shut", "a node stops accepting connections after it has served fifty channels", ["liveness"];
    // Exchanges.
    HashNeedsWord, "hash-needs-word", "`#` in a topic pattern does not match zero words", ["confirm-protocol", "no-confirmed-loss"];
    AnyHeaderWillDo, "any-header-will-do", "a binding with x-match=all matches a message that has only one of its headers", ["no-phantom", "delay"];
    AlternateAlways, "alternate-always", "an alternate exchange also receives messages that matched a binding", ["no-phantom"];
    NextExchangeTakesAll, "next-exchange-takes-all", "an exchange-to-exchange binding matches every message", ["no-phantom"];
    DelayIgnored, "delay-ignored", "a delayed exchange routes delayed messages immediately", ["delay"];
    DueUnwatched, "due-unwatched", "a delayed exchange routes due messages only at the next publish", ["no-confirmed-loss", "liveness"];
    // Upgrades.
    NewTooSoon, "new-too-soon", "a node uses a feature that older nodes in its cluster do not support", ["replica-agreement"];
    // Frames and heartbeats.
    HeartbeatUnsent, "heartbeat-unsent", "a node sends its clients no heartbeats", ["liveness"];
    HeartbeatUnheard, "heartbeat-unheard", "a client's heartbeats do not reset the heartbeat timeout", ["liveness"];
    FrameEndLost, "frame-end-lost", "a frame-end byte that arrives separately is parsed as the start of the next frame", ["liveness"];
    FramesSwapped, "frames-swapped", "the first frame of a multi-frame body is moved to the end", ["no-phantom", "no-confirmed-loss"];
    // Links, snapshots and operators.
    LinkNotRedialled, "link-not-redialled", "a node does not reconnect to a peer after the connection breaks", ["liveness"];
    SnapshotWithoutLearners, "snapshot-without-learners", "a snapshot from the leader omits the learners", ["replica-agreement", "liveness"];
    SnapshotNeverAgain, "snapshot-never-again", "a snapshot that was lost in transit is never resent", ["liveness"];
    HandOverSticks, "hand-over-sticks", "a leader accepts no more proposals after a failed leadership transfer", ["liveness"];
    ShrinkBlindly, "shrink-blindly", "a voter is demoted without checking that the other voters are reachable", ["liveness"];
    GrowBlindly, "grow-blindly", "a node is promoted to voter without checking that it is reachable", ["liveness", "quorum"];
    // Determinism.
    UnseededElection, "unseeded-election", "election timeouts use system entropy instead of the seed", ["determinism"];
    // Bugs written from the broker's code alone, without checking first how they would be detected.
    AckNamesOne, "ack-names-one", "an ack of several messages settles only the last of them", ["settle-applied", "liveness", "no-ack-resurrection"];
    RedeliveredBare, "redelivered-bare", "a requeued message is redelivered without its properties", ["no-phantom"];
    TagsBeginAnew, "tags-begin-anew", "a channel whose deliveries were revoked restarts its delivery tags at 1", ["settle-applied", "liveness", "no-confirmed-loss", "prefetch"];
    BarrierWakesOne, "barrier-wakes-one", "only one of the publishers waiting for a metadata barrier is woken", ["liveness", "confirm-protocol"];
    SnapshotAnswersNobody, "snapshot-answers-nobody", "a client gets no reply if its node learns from a snapshot that the request was applied", ["liveness", "confirm-protocol"];
    CancelCloses, "cancel-closes", "cancelling a consumer acts like closing its channel, and requeues the unacked messages", ["settle-applied", "no-ack-resurrection", "liveness"];
    HeartbeatCommits, "heartbeat-commits", "a heartbeat advances a follower's commit index even if its entries differ from the leader's", ["committed-stays", "replica-agreement", "no-confirmed-loss", "quorum", "liveness", "panic"];
    CopyUnsynced, "copy-unsynced", "a restarted node replaces its last log segment with a copy that it does not fsync", ["durability", "liveness", "no-confirmed-loss"];
    UnbindsNeighbours, "unbinds-neighbours", "deleting a queue unbinds all queues that were bound with the same key", ["no-confirmed-loss"];
    ShrinkHalfDone, "shrink-half-done", "a leader being demoted transfers leadership and reports success, but remains a voter", ["liveness", "quorum"];
    // Disk space.
    DiskSeenLate, "disk-seen-late", "a node checks free disk space only once a second, however fast the disk fills", ["liveness"];
    LogKept, "log-kept", "the log's disk space is never reclaimed, even after all messages are acked", ["liveness"];
    // A prefetch that the consumers of a channel share.
    RoomUnshared, "room-unshared", "a consumer gets no more deliveries once its channel has hit the shared prefetch limit", ["liveness"];
    DeclinedOvertaken, "declined-overtaken", "messages deferred by a channel's shared prefetch limit are delivered after newer messages", ["publisher-order"];
    ReturnedStaysKnown, "returned-stays-known", "a node does not redeliver a message that was requeued and reassigned in entries it skipped through a snapshot", ["liveness"];
    // Cluster growth.
    ChangeUnconfirmed, "change-unconfirmed", "most nodes persist the commit of a membership change only with the next entry", ["liveness"];
    // Full queues, transactions and further routing keys.
    RefusedLetterDropped, "refused-letter-dropped", "a dead letter that a full queue rejects is treated as forwarded", ["dead-letter", "no-confirmed-loss"];
    CommitUnawaited, "commit-unawaited", "a transaction is reported as committed before its queues have the messages", ["queue-linearizable", "no-confirmed-loss"];
    RollbackKeeps, "rollback-keeps", "rolled-back publishes are included in the next commit", ["no-phantom"];
    BccIgnored, "bcc-ignored", "a message is routed without the keys of its BCC header", ["confirm-protocol", "no-confirmed-loss"];
    BccShown, "bcc-shown", "consumers see the BCC header", ["no-phantom"];
    OverflowUnlettered, "overflow-unlettered", "a full queue with reject-publish-dlx does not dead-letter the messages that it rejects", ["dead-letter"];
    OneMoreFits, "one-more-fits", "a queue accepts one message more than its length limit", ["max-length"];
    ConsumerRankIgnored, "consumer-rank-ignored", "a consumer's x-priority is accepted but ignored", ["consumer-priority"];
    // Temporary queues.
    ExclusiveShared, "exclusive-shared", "any connection may use an exclusive queue", ["temporary-queue"];
    ExclusiveOutlives, "exclusive-outlives", "an exclusive queue is not deleted if its connection drops without connection.close", ["temporary-queue"];
    AutoDeleteStays, "auto-delete-stays", "an auto-delete queue is not deleted when its last consumer leaves", ["temporary-queue"];
    ExpiresFromAttach, "expires-from-attach", "a queue's x-expires timer starts when its last consumer attaches instead of when it leaves", ["temporary-queue"];
    TransientUnwatched, "transient-unwatched", "a queue that is not durable never expires", ["temporary-queue"];
    MailTwice, "mail-twice", "an operation that is resent to another node's transient queue is applied twice", ["temporary-queue"];
    OwnerUntold, "owner-untold", "a client is not notified that its queue was deleted while its node was partitioned", ["temporary-queue"];
    // Thirty bugs written from the broker's code alone.
    FirstQueueConfirms, "first-queue-confirms", "a publish to several queues is confirmed once the first of them has it", ["no-confirmed-loss"];
    PatienceSettles, "patience-settles", "a channel closes without an error after timing out on its last acks", ["settle-applied"];
    GapOfOne, "gap-of-one", "a queue applies a command although the preceding operation is missing", ["settle-applied", "confirm-protocol", "liveness"];
    AnyoneSettles, "anyone-settles", "a channel can settle a message that has been reassigned to another channel", ["settle-applied"];
    BarrierUnderWay, "barrier-under-way", "a publish is routed after a metadata barrier that started before the publish arrived", ["no-confirmed-loss", "temporary-queue"];
    DeletedStaysOpen, "deleted-stays-open", "a node keeps a queue open if it learns from a snapshot that it was deleted", ["liveness"];
    FenceUncommitted, "fence-uncommitted", "a leader ends a new disk's probation before a majority has the fence entry", ["replica-agreement", "committed-stays", "no-confirmed-loss"];
    LeadsUnwritten, "leads-unwritten", "a group's only voter sends entries before it has persisted their term", ["replica-agreement", "log-matching"];
    TermsLeftBehind, "terms-left-behind", "terms and votes are not copied to the next log segment, and are lost with the old segment", ["monotonic", "durability"];
    NameUnsynced, "name-unsynced", "the log continues in a new segment whose directory entry is not fsynced", ["durability", "monotonic", "liveness"];
    NackComesLast, "nack-comes-last", "a nack is sent after a multiple ack that covers the same publish", ["no-confirmed-loss", "confirm-protocol"];
    CreditStaysWithheld, "credit-stays-withheld", "a consumer regains no credit when its client settles revoked deliveries", ["liveness"];
    AttachForgetsHeld, "attach-forgets-held", "a reattached consumer's unacked count restarts at zero", ["prefetch", "panic"];
    RepeatRewinds, "repeat-rewinds", "a duplicate command rewinds its session's applied sequence number", ["no-fresh-duplicate", "attempts-bound", "delivery-count", "liveness"];
    SnapshotHidesLoss, "snapshot-hides-loss", "a node that learns from a snapshot that its consumers were detached does not notify their channels", ["liveness"];
    OnlyConsumersLost, "only-consumers-lost", "an unreachable node's unacked messages are not requeued in queues where it has no consumer", ["liveness"];
    ReadyOvertakes, "ready-overtakes", "a Raft Ready with nothing to write waits only for the current write, not for its group's queued write", ["committed-stays", "replica-agreement", "durability", "quorum", "liveness"];
    NewcomerUnnamed, "newcomer-unnamed", "a new member is sent a snapshot taken before it joined", ["liveness"];
    CutUnsynced, "cut-unsynced", "a full log segment is truncated and the next one is started without an fsync in between", ["liveness"];
    SnapshotLetGo, "snapshot-let-go", "a log segment is released although it contains a group's newest snapshot", ["liveness", "durability", "panic"];
    RepeatByNumber, "repeat-by-number", "a delivery is dropped as a duplicate if its channel holds the same message number from any queue", ["liveness"];
    LastQueueDecides, "last-queue-decides", "a publish that one queue rejected is confirmed if the last queue to reply accepts it", ["no-confirmed-loss"];
    EndedTakesMore, "ended-takes-more", "a queue still accepts publishes after applying its deletion", ["no-confirmed-loss"];
    BuriesAll, "buries-all", "a queue drops all pending dead letters once some of them have been forwarded", ["dead-letter", "no-confirmed-loss"];
    HeirUnwoken, "heir-unwoken", "a new leader does not forward the dead letters that the previous leader left pending", ["liveness"];
    SnapshotConfirmsRefused, "snapshot-confirms-refused", "a node that catches up from a snapshot confirms publishes that a full queue rejected", ["no-confirmed-loss"];
    RestartEndsProbation, "restart-ends-probation", "a restart ends the probation of a node with a new disk", ["replica-agreement", "committed-stays", "no-confirmed-loss"];
    SnapshotAtCommit, "snapshot-at-commit", "a snapshot is labelled with the commit index but contains the state at the applied index", ["replica-agreement", "no-fresh-duplicate", "no-confirmed-loss", "panic"];
    DamageCut, "damage-cut", "recovery truncates the last log segment at a corrupt frame, although later frames show that it was fsynced", ["monotonic", "committed-stays", "no-confirmed-loss", "durability"];
    OldTailStays, "old-tail-stays", "recovery keeps the rest of an old leader's entries after newer entries have overwritten part of them", ["durability"];
    // Ten more bugs written from the broker's code alone.
    RevokedSeemsHeld, "revoked-seems-held", "a revoked message is dropped as a duplicate when it is redelivered to the same channel", ["liveness"];
    LettersRoutedEarly, "letters-routed-early", "dead letters are routed with the node's local metadata, without a barrier", ["dead-letter", "no-confirmed-loss"];
    ReadOvertaken, "read-overtaken", "a channel processes later events while a message is still being read from disk", ["publisher-order", "liveness"];
    OwnClock, "own-clock", "a replica applies a command using its own clock instead of the timestamp in the log", ["replica-agreement", "ttl"];
    DeleteByName, "delete-by-name", "a delayed queue deletion removes a newer queue with the same name", ["no-confirmed-loss", "temporary-queue", "liveness"];
    BoundTwice, "bound-twice", "a binding that was declared twice keeps routing after it is removed", ["change-applied"];
    GroupsCountedAnew, "groups-counted-anew", "after a metadata snapshot is restored, a node reuses the group ids of deleted queues", ["replica-agreement", "liveness", "no-confirmed-loss"];
    HeldSeemsEmpty, "held-seems-empty", "an if-empty delete removes a durable queue that has unacked messages", ["change-applied", "no-confirmed-loss"];
    SnapshotTakesTail, "snapshot-takes-tail", "recovery drops the entries after a node's own snapshot, as if the snapshot came from the leader", ["durability", "committed-stays", "liveness", "no-confirmed-loss", "panic"];
    SpareUncut, "spare-uncut", "a recycled log segment keeps stale data at its end when it is full", ["liveness", "durability"];
    // The last ten bugs written from the broker's code alone.
    RollbackLosesTags, "rollback-loses-tags", "a channel forgets the deliveries whose acks were rolled back", ["settle-applied", "liveness"];
    RevokedEverywhere, "revoked-everywhere", "revoking a channel's deliveries also affects channels with the same number on other nodes", ["settle-applied", "liveness", "no-ack-resurrection"];
    ActivePassedOver, "active-passed-over", "a standby consumer receives messages while the single active consumer has no credit", ["single-active-consumer"];
    ExpiredServed, "expired-served", "a queue does not check a message's TTL right before delivering it", ["ttl"];
    SurplusStays, "surplus-stays", "a queue over its length limit drops only one message per operation", ["max-length", "dead-letter"];
    InstallingForEver, "installing-for-ever", "a replica that got a snapshot from its leader never stands for election again", ["liveness"];
    MissedStaysShut, "missed-stays-shut", "a node that has caught up does not open the queues that were declared while it was offline", ["liveness"];
    OneWitnessWillDo, "one-witness-will-do", "a new disk's probation ends once a single other voter reports that it never had an entry of the queue", ["committed-stays", "no-confirmed-loss", "replica-agreement", "one-leader-per-term"];
    SnapshotBeforePages, "snapshot-before-pages", "a snapshot is written to the log before the pages that it refers to are on disk", ["liveness", "durability", "no-confirmed-loss"];
    PageFileTwice, "page-file-twice", "a restarted node reuses the number of its last page file", ["liveness", "durability"];
    // Hibernation.
    LostLeaderUnnoticed, "lost-leader-unnoticed", "a hibernating follower does not wake when the node of its leader is lost", ["liveness"];
    FollowerNeverWakes, "follower-never-wakes", "a follower that has hibernated never starts an election again", ["liveness"];
    ReturnedNodeUnwoken, "returned-node-unwoken", "a hibernating leader does not wake for a node that returns and has to catch up", ["liveness"];
    // Damaged data folders.
    MissingSegmentIgnored, "missing-segment-ignored", "a node starts although its newest log segment is missing", ["durability"];
    // Graceful stops.
    StopKeepsLeadership, "stop-keeps-leadership", "a stopping node does not transfer its leaderships", ["graceful-stop"];
    StopSkipsConfirms, "stop-skips-confirms", "a stopping node closes connections without waiting for outstanding confirms", ["graceful-stop"];
    StopCutsClients, "stop-cuts-clients", "a stopping node exits without closing its client connections", ["graceful-stop"];
    // Tenants.
    NameCrossesVhost, "name-crosses-vhost", "a name with a zero byte resolves in another virtual host", ["tenant-isolation"];
    PurgeUnchecked, "purge-unchecked", "a purge needs no permission", ["tenant-isolation"];
    DrainKeepsClients, "drain-keeps-clients", "a drained node keeps its client connections", ["graceful-drain"];
    LongerTtlWins, "longer-ttl-wins", "the longer of a message's TTL and its queue's TTL applies", ["amqp-model"];
    PolicySkipsTransient, "policy-skips-transient", "a policy change does not reach a transient queue", ["amqp-model"];
    TransientKeepsHeld, "transient-keeps-held", "a transient queue does not requeue the messages of an unreachable node", ["amqp-model"];
}

impl Sabotage {
    /// The bugs in the queue state machine. It has no access to the platform, so the caller passes the enabled bug with
    /// each command.
    const QUEUE_BUGS: [Self; 28] = [
        Self::TurnForgotten,
        Self::RequeueAtEnd,
        Self::CreditLeaks,
        Self::CountStandsStill,
        Self::ServeOnce,
        Self::ClosedStillServed,
        Self::GotNotReturned,
        Self::RestartKeepsHeld,
        Self::SeamTwice,
        Self::CancelCloses,
        Self::LifeBeginsAnew,
        Self::OneMoreTry,
        Self::PriorityForgotten,
        Self::OverflowUnlettered,
        Self::OneMoreFits,
        Self::AutoDeleteStays,
        Self::ExpiresFromAttach,
        Self::GapOfOne,
        Self::AnyoneSettles,
        Self::AttachForgetsHeld,
        Self::RepeatRewinds,
        Self::EndedTakesMore,
        Self::BuriesAll,
        Self::ActivePassedOver,
        Self::ExpiredServed,
        Self::HeldSeemsEmpty,
        Self::SurplusStays,
        Self::LongerTtlWins,
    ];

    /// Returns the enabled bug of the queue state machine, if any.
    pub fn enabled_queue_bug<P: Platform>(platform: &P) -> Option<Self> {
        Self::QUEUE_BUGS.into_iter().find(|sabotage| platform.sabotaged(*sabotage))
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|sabotage| sabotage.name() == name)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn planted_bugs_have_unique_names_and_descriptions() {
        let names: BTreeSet<&str> = Sabotage::ALL.iter().map(|sabotage| sabotage.name()).collect();
        let sentences: BTreeSet<&str> = Sabotage::ALL.iter().map(|sabotage| sabotage.describe()).collect();
        assert_eq!((names.len(), sentences.len()), (Sabotage::ALL.len(), Sabotage::ALL.len()));
        assert!(Sabotage::ALL.into_iter().all(|sabotage| Sabotage::from_name(sabotage.name()) == Some(sabotage)));
    }
}
