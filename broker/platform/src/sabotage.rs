//! Planted bugs: what Ferret switches on to prove that its checkers can fail.
//!
//! Each is a one-line hook where the broker asks its platform. The real platform answers `false` as a constant from an
//! inlined method, so the compiler removes hook and bug from a production build.

use super::Platform;

/// One list makes the enum and everything that is known of each bug.
macro_rules! planted {
    ($($variant:ident, $name:literal, $sentence:literal, [$($catcher:literal),+];)+) => {
        /// A bug that can be planted, by the promise it breaks.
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

            /// What the bug does, in a sentence.
            pub fn describe(self) -> &'static str {
                match self {
                    $(Self::$variant => $sentence,)+
                }
            }

            /// The invariants that it breaks, any one of which may be the first to tell; `panic` is an assertion of the
            /// broker's own, `determinism` a second run of the same seed.
            pub fn caught_by(self) -> &'static [&'static str] {
                match self {
                    $(Self::$variant => &[$($catcher),+],)+
                }
            }
        }
    };
}

planted! {
    // Confirm.
    ConfirmBeforeSync, "confirm-before-sync", "a node acknowledges log entries before its disk has synced them", ["no-confirmed-loss", "durability", "committed-stays", "replica-agreement"];
    ConfirmBeforeMajority, "confirm-before-majority", "the leader's node confirms a publish before a majority has it", ["no-confirmed-loss", "queue-linearizable"];
    ConfirmAhead, "confirm-ahead", "a confirm covers everything published so far, applied or not", ["no-confirmed-loss", "confirm-protocol", "queue-linearizable"];
    ConfirmSwallowed, "confirm-swallowed", "one confirm in a hundred is never sent", ["liveness", "confirm-protocol"];
    ConfirmLostWithLeader, "confirm-lost-with-leader", "what waits for its confirm while the leader changes never gets it", ["liveness", "confirm-protocol"];
    // Append and sync.
    SkipSync, "skip-sync", "the log is written and never synced", ["no-confirmed-loss", "durability", "committed-stays", "replica-agreement"];
    PromiseBeforeWrite, "promise-before-write", "votes and acknowledgements are sent before they are written", ["durability", "no-confirmed-loss", "committed-stays", "panic"];
    HardStateUnwritten, "hard-state-unwritten", "the log gets an empty term and vote in place of the true ones", ["durability", "one-leader-per-term", "monotonic"];
    // Recovery.
    ForgetVote, "forget-vote", "a restarted node forgets whom it voted for in its current term", ["durability", "one-leader-per-term"];
    ForgetTail, "forget-tail", "recovery takes the last synced entries of a log for a torn tail and cuts them", ["durability", "committed-stays", "no-confirmed-loss"];
    RecoverNothing, "recover-nothing", "a restarted node has forgotten the logs of its queues", ["durability", "no-confirmed-loss", "monotonic"];
    WipedNodeVotes, "wiped-node-votes", "a node whose disk was emptied votes and acknowledges before it is whole again", ["no-confirmed-loss", "committed-stays", "one-leader-per-term", "single-vote", "replica-agreement"];
    NewIdentity, "new-identity", "a restarted node is a stranger to the other members of its queues", ["liveness"];
    RecoverCommitAhead, "recover-commit-ahead", "recovery takes every entry that it finds for a committed one", ["quorum", "committed-stays", "replica-agreement", "liveness"];
    CorruptStartsEmpty, "corrupt-starts-empty", "a node that finds its log corrupt drops it and starts without one", ["durability", "monotonic", "no-confirmed-loss", "committed-stays", "one-leader-per-term", "replica-agreement"];
    ReuseIncarnation, "reuse-incarnation", "every start of a node uses the session of its first one", ["no-confirmed-loss", "liveness"];
    FounderBeginsAnew, "founder-begins-anew", "a founder whose disk was emptied begins the cluster anew beside the others", ["replica-agreement", "committed-stays", "one-leader-per-term", "no-confirmed-loss", "log-matching", "liveness", "panic"];
    LogPacked, "log-packed", "a write to the log shares a disk sector with what was synced before", ["durability", "monotonic", "no-confirmed-loss"];
    // Election and vote.
    ElectBehind, "elect-behind", "a node votes for candidates whose log lacks what it has", ["committed-stays", "no-confirmed-loss", "replica-agreement", "panic"];
    VoteTwice, "vote-twice", "a node gives its vote of one term to everyone who asks", ["one-leader-per-term", "durability", "single-vote"];
    AcceptOldTerm, "accept-old-term", "a follower accepts entries from the leader of an earlier term", ["committed-stays", "replica-agreement", "log-matching", "panic"];
    StalledLeaderStays, "stalled-leader-stays", "a leader whose disk does not answer goes on leading", ["liveness"];
    // Commit and apply.
    CommitAlone, "commit-alone", "a leader commits what its own disk has synced, without a majority", ["quorum", "lock", "committed-stays", "no-confirmed-loss", "replica-agreement", "panic"];
    SkipEntry, "skip-entry", "a follower leaves out one committed entry in a hundred", ["replica-agreement"];
    OwnOrder, "own-order", "some replicas apply the publishes of one command in an order of their own", ["replica-agreement", "publisher-order", "attempts-bound", "no-fresh-duplicate"];
    RestampEntries, "restamp-entries", "a follower stores entries of earlier terms under the leader's term", ["committed-stays", "log-matching", "replica-agreement"];
    // Membership.
    LearnersCount, "learners-count", "a leader counts the acknowledgements of learners towards the majority", ["quorum", "committed-stays", "no-confirmed-loss", "replica-agreement", "panic"];
    ForgetMembership, "forget-membership", "a restarted node leaves out the changes of members that it finds in its log", ["replica-agreement", "committed-stays", "one-leader-per-term"];
    MembersFromDeclaration, "members-from-declaration", "a restarted node takes a group's members from its declaration, not from its snapshot", ["replica-agreement", "committed-stays", "one-leader-per-term"];
    ChangesOverlap, "changes-overlap", "a leader begins a change of members while another is under way", ["quorum", "committed-stays", "one-leader-per-term"];
    RemovedKeepsHeld, "removed-keeps-held", "what the clients of a removed node hold is never given back", ["liveness", "no-confirmed-loss", "single-owner"];
    // Snapshot and compaction.
    SnapshotEmpty, "snapshot-empty", "a compacted log leaves a snapshot of an empty queue", ["replica-agreement", "no-confirmed-loss"];
    ForgetSnapshot, "forget-snapshot", "a restarted node begins behind its snapshot without having read it", ["replica-agreement", "no-confirmed-loss"];
    RestoreIgnored, "restore-ignored", "a follower takes a snapshot's index and keeps its old state", ["replica-agreement"];
    SnapshotUnwritten, "snapshot-unwritten", "a snapshot from the leader is installed and not written to the log", ["durability", "liveness"];
    SnapshotForgetsCounts, "snapshot-forgets-counts", "a snapshot does not keep how often messages were put back", ["delivery-count", "replica-agreement", "no-fresh-duplicate"];
    PagesUnsynced, "pages-unsynced", "messages that a queue moves to disk are written and not synced", ["liveness", "durability", "no-confirmed-loss"];
    PagesRemovedEarly, "pages-removed-early", "a file of messages is removed as soon as their queue has no use for it, whatever snapshots name it", ["liveness", "durability", "no-confirmed-loss"];
    // Dedup and resend.
    PublishTwice, "publish-twice", "one publish in a hundred enters the queue twice", ["attempts-bound", "no-fresh-duplicate"];
    ResendRenumbered, "resend-renumbered", "what is resent after a change of leader counts as new", ["attempts-bound", "no-fresh-duplicate", "delivery-count"];
    FirstBatchLost, "first-batch-lost", "what a session proposes is not resent as long as nothing of it was applied", ["liveness"];
    NoResend, "no-resend", "what a dead leader was given is not proposed to the next one", ["liveness"];
    // Order.
    ReorderBatch, "reorder-batch", "publishes that travel in one command are written in reverse order", ["publisher-order", "queue-linearizable"];
    DeliverInReverse, "deliver-in-reverse", "what one command delivers reaches the consumer in reverse order", ["publisher-order", "requeue-order", "queue-linearizable"];
    // Delivery and prefetch.
    RedeliverWithoutFlag, "redeliver-without-flag", "a redelivered message is not flagged as redelivered", ["no-fresh-duplicate", "attempts-bound"];
    PrefetchIgnored, "prefetch-ignored", "a consumer gets everything at once, whatever its prefetch", ["prefetch"];
    PrefetchPlusOne, "prefetch-plus-one", "a consumer gets one message more than its prefetch allows", ["prefetch"];
    RevokedCredit, "revoked-credit", "a consumer whose messages were taken back gets its whole prefetch anew", ["prefetch"];
    RevokeUnheard, "revoke-unheard", "a node that was given up does not attach its consumers again", ["liveness"];
    NodeNeverLost, "node-never-lost", "what a silent node's clients hold is never given back", ["liveness", "single-owner"];
    HungWorkerStays, "hung-worker-stays", "a client may keep a message for as long as it likes", ["liveness"];
    // Ack, requeue, get.
    AckOnDelivery, "ack-on-delivery", "a delivery counts as acked when it is sent", ["no-confirmed-loss", "prefetch", "settle-applied"];
    GetSettles, "get-settles", "a message that was got counts as acked when it is sent", ["no-confirmed-loss", "settle-applied"];
    DropAck, "drop-ack", "one ack in twenty is not passed on to the queue", ["settle-applied"];
    NackDrops, "nack-drops", "a nack with requeue drops the message", ["settle-applied"];
    CloseForgetsHeld, "close-forgets-held", "what a closed channel held is not given back", ["no-confirmed-loss", "liveness", "single-owner"];
    CloseWithoutLeader, "close-without-leader", "what a channel holds that is closed while its queue has no leader is not given back", ["no-confirmed-loss", "liveness", "single-owner", "temporary-queue"];
    StaleEmptyGet, "stale-empty-get", "a get is answered from the node's own replica if that is empty", ["queue-linearizable"];
    // Back-pressure and channels.
    BlockedDropped, "blocked-dropped", "what waits for a blocked channel is confirmed and dropped once the channel goes on", ["no-confirmed-loss", "queue-linearizable"];
    UnblockedSwallowed, "unblocked-swallowed", "a connection that was blocked never hears that it is unblocked", ["liveness"];
    TagsGoOn, "tags-go-on", "a channel whose number was used before counts its publishes on from there", ["confirm-protocol", "liveness"];
    CloseBeforeAcks, "close-before-acks", "a channel is reported as closed before its last acks are settled", ["settle-applied"];
    // Metadata and routing.
    StaleRoutes, "stale-routes", "a node that has not caught up takes clients, and confirms what it knows no queue for", ["no-confirmed-loss", "confirm-protocol", "temporary-queue"];
    DeleteDecidedEarly, "delete-decided-early", "whether a queue may be deleted is decided before its log says so", ["no-confirmed-loss"];
    RouteAroundLeaderless, "route-around-leaderless", "a publish to a queue without a leader is confirmed and kept nowhere", ["no-confirmed-loss", "confirm-protocol"];
    PublishToAll, "publish-to-all", "one publish in fifty reaches every queue", ["no-phantom"];
    // Framing.
    TruncateBody, "truncate-body", "a body of more than 1000 bytes is cut", ["no-phantom"];
    // Clock use.
    IncarnationFromClock, "incarnation-from-clock", "sessions are numbered by the minutes of the wall clock, not by starts", ["no-confirmed-loss", "liveness"];
    // A queue's own bookkeeping.
    TurnForgotten, "turn-forgotten", "whoever was served last is served again as long as it has credit", ["liveness"];
    RequeueAtEnd, "requeue-at-end", "what is put back into a queue is served after everything else", ["requeue-order", "publisher-order"];
    CreditLeaks, "credit-leaks", "one settled message in twenty counts against its consumer's prefetch for ever", ["liveness"];
    CountStandsStill, "count-stands-still", "putting a message back does not raise its delivery count", ["delivery-count", "no-fresh-duplicate"];
    ServeOnce, "serve-once", "a queue serves one message for each thing that it is asked, however many it could", ["liveness"];
    ClosedStillServed, "closed-still-served", "a queue goes on serving the consumers of channels that were closed", ["liveness", "no-confirmed-loss"];
    GotNotReturned, "got-not-returned", "what a channel got by itself, without a consumer, is not given back when it closes", ["liveness", "no-confirmed-loss"];
    RestartKeepsHeld, "restart-keeps-held", "what the clients of a node held before it started anew is not given back", ["liveness", "no-confirmed-loss"];
    SeamTwice, "seam-twice", "where two commands overlap, one operation too many is applied again", ["no-fresh-duplicate", "attempts-bound", "settle-applied"];
    // What a queue was declared to do.
    LettersUnsent, "letters-unsent", "what a queue has given up leaves it before it has arrived where dead letters go", ["dead-letter", "no-confirmed-loss"];
    LifeBeginsAnew, "life-begins-anew", "a message that is put back has its whole time to live once more", ["ttl"];
    OneMoreTry, "one-more-try", "a message is handed out once more than its queue's delivery limit allows", ["delivery-count"];
    PriorityForgotten, "priority-forgotten", "a message that is put back has the lowest priority from then on", ["priority"];
    SnapshotServesAll, "snapshot-serves-all", "a queue with a single active consumer serves all of them once its node has read a snapshot", ["single-active-consumer", "replica-agreement"];
    SnapshotForgetsRules, "snapshot-forgets-rules", "a queue forgets its limits, and where its dead letters go, once its node has read a snapshot", ["replica-agreement", "dead-letter", "delivery-count"];
    PolicyReplaces, "policy-replaces", "a policy that changes takes the place of what a queue was declared with", ["priority", "single-active-consumer", "max-length"];
    DeleteTakesLetters, "delete-takes-letters", "a deleted queue takes with it what it had given up a moment before", ["dead-letter"];
    // What a refactoring of channels gets wrong.
    ConfirmNextChannel, "confirm-next-channel", "one confirm in a hundred is sent on the channel of the next number", ["confirm-protocol", "liveness"];
    SettleNextChannel, "settle-next-channel", "one settle in twenty is taken for one of the next channel", ["settle-applied"];
    RequestsSwapped, "requests-swapped", "one publish in fifty changes places with the one that follows it", ["publisher-order", "no-fresh-duplicate"];
    DeliveryLost, "delivery-lost", "one message in a hundred is given to a consumer and never sent to it", ["liveness"];
    DeliveryUnwritten, "delivery-unwritten", "one message in a hundred is numbered for its client and not written to the stream", ["liveness"];
    GoodbyeForgets, "goodbye-forgets", "what a client asked for right before it closed its connection is forgotten", ["settle-applied", "liveness"];
    RedeclarePurges, "redeclare-purges", "declaring a queue that exists empties it", ["no-confirmed-loss", "queue-linearizable"];
    DoorShut, "door-shut", "a node that has served fifty channels takes no more connections", ["liveness"];
    // Exchanges.
    HashNeedsWord, "hash-needs-word", "a `#` in a topic's pattern stands for one word at least", ["confirm-protocol", "no-confirmed-loss"];
    AnyHeaderWillDo, "any-header-will-do", "a binding that wants all of its headers takes a message with one of them", ["no-phantom", "delay"];
    AlternateAlways, "alternate-always", "an alternate exchange also gets what a binding has taken", ["no-phantom"];
    NextExchangeTakesAll, "next-exchange-takes-all", "an exchange that is bound to another one gets all of its messages, whatever the binding asks for", ["no-phantom"];
    DelayIgnored, "delay-ignored", "a delayed exchange routes at once what is to come later", ["delay"];
    DueUnwatched, "due-unwatched", "what is due at a delayed exchange waits until somebody publishes there again", ["no-confirmed-loss", "liveness"];
    // Upgrades.
    NewTooSoon, "new-too-soon", "a node says what older nodes of its cluster do not understand", ["replica-agreement"];
    // Frames and heartbeats.
    HeartbeatUnsent, "heartbeat-unsent", "a node sends its clients no heartbeats", ["liveness"];
    HeartbeatUnheard, "heartbeat-unheard", "a client's heartbeats do not count as a sign of life", ["liveness"];
    FrameEndLost, "frame-end-lost", "a frame whose last byte comes alone is taken for a whole one, and the byte for the next", ["liveness"];
    FramesSwapped, "frames-swapped", "a body of several frames begins with its second", ["no-phantom", "no-confirmed-loss"];
    // Links, snapshots and operators.
    LinkNotRedialled, "link-not-redialled", "a node does not dial a peer again whose link broke", ["liveness"];
    SnapshotWithoutLearners, "snapshot-without-learners", "a snapshot from the leader names voters only", ["replica-agreement", "liveness"];
    SnapshotNeverAgain, "snapshot-never-again", "a follower whose snapshot was lost on the way is not sent another", ["liveness"];
    HandOverSticks, "hand-over-sticks", "a leader that could not hand over takes nothing on any more", ["liveness"];
    ShrinkBlindly, "shrink-blindly", "a vote is taken away without a look at whether the other voters answer", ["liveness"];
    GrowBlindly, "grow-blindly", "a node gets a vote without a look at whether it answers", ["liveness", "quorum"];
    // Determinism.
    UnseededElection, "unseeded-election", "election timeouts come from the system's entropy, which no seed reaches", ["determinism"];
    // Three times ten, written from the broker's code alone. before anybody looked at how they would be caught.
    AckNamesOne, "ack-names-one", "an ack of several messages settles only the last of them", ["settle-applied", "liveness", "no-ack-resurrection"];
    RedeliveredBare, "redelivered-bare", "a message that was put back is handed out without its publisher's properties", ["no-phantom"];
    TagsBeginAnew, "tags-begin-anew", "a channel whose messages were taken back numbers its deliveries from 1 again", ["settle-applied", "liveness", "no-confirmed-loss", "prefetch"];
    BarrierWakesOne, "barrier-wakes-one", "of the publishers that wait for a node to know the newest bindings, one is woken", ["liveness", "confirm-protocol"];
    SnapshotAnswersNobody, "snapshot-answers-nobody", "a client hears nothing of what it asked for if its node learns from a snapshot that it was done", ["liveness", "confirm-protocol"];
    CancelCloses, "cancel-closes", "a queue takes a consumer's cancellation for the end of its channel, and takes back what that holds", ["settle-applied", "no-ack-resurrection", "liveness"];
    HeartbeatCommits, "heartbeat-commits", "a heartbeat commits whatever a follower has up to the leader's commit index, the same entries or not", ["committed-stays", "replica-agreement", "no-confirmed-loss", "quorum", "liveness", "panic"];
    CopyUnsynced, "copy-unsynced", "a restarted node puts a copy in the place of its log's last file, and does not sync it", ["durability", "liveness", "no-confirmed-loss"];
    UnbindsNeighbours, "unbinds-neighbours", "deleting a queue unbinds all queues that were bound with the same key", ["no-confirmed-loss"];
    ShrinkHalfDone, "shrink-half-done", "a leader that is to lose its vote hands over, keeps the vote, and says that all is done", ["liveness", "quorum"];
    // Room.
    DiskSeenLate, "disk-seen-late", "a node looks once a second how full its disk is, however fast it fills", ["liveness"];
    LogKept, "log-kept", "the log stays on the disk as a whole, also when all that it brought is acked", ["liveness"];
    // A prefetch that the consumers of a channel share.
    RoomUnshared, "room-unshared", "a consumer whose channel had no room for its messages is served no more", ["liveness"];
    DeclinedOvertaken, "declined-overtaken", "a client gets what its channel had no room for behind younger messages", ["publisher-order"];
    ReturnedStaysKnown, "returned-stays-known", "a node that gets a snapshot does not hand on what its client gave back and was given again in that gap", ["liveness"];
    // Growth.
    ChangeUnconfirmed, "change-unconfirmed", "that a change of members is committed reaches most disks with the next entry only", ["liveness"];
    // Full queues, transactions and further routing keys.
    RefusedLetterDropped, "refused-letter-dropped", "a dead letter that a full queue refuses counts as arrived", ["dead-letter", "no-confirmed-loss"];
    CommitUnawaited, "commit-unawaited", "a transaction is reported as committed before its queues have the messages", ["queue-linearizable", "no-confirmed-loss"];
    RollbackKeeps, "rollback-keeps", "what was published before a rollback goes with the next commit", ["no-phantom"];
    BccIgnored, "bcc-ignored", "a message is routed without the keys of its BCC header", ["confirm-protocol", "no-confirmed-loss"];
    BccShown, "bcc-shown", "consumers see the BCC header", ["no-phantom"];
    OverflowUnlettered, "overflow-unlettered", "what a full queue refuses is no dead letter, although it has reject-publish-dlx", ["dead-letter"];
    OneMoreFits, "one-more-fits", "a queue refuses messages only when it has one more than its limit", ["max-length"];
    ConsumerRankIgnored, "consumer-rank-ignored", "a consumer's x-priority is taken and ignored", ["consumer-priority"];
    // Temporary queues.
    ExclusiveShared, "exclusive-shared", "any connection may use an exclusive queue", ["temporary-queue"];
    ExclusiveOutlives, "exclusive-outlives", "an exclusive queue stays if its connection ends without a goodbye", ["temporary-queue"];
    AutoDeleteStays, "auto-delete-stays", "an auto-delete queue stays after its last consumer", ["temporary-queue"];
    ExpiresFromAttach, "expires-from-attach", "a queue counts as unused from when its last consumer came, not from when it left", ["temporary-queue"];
    TransientUnwatched, "transient-unwatched", "a queue that is not durable never expires", ["temporary-queue"];
    MailTwice, "mail-twice", "what a node sends again to a transient queue of another one is applied again", ["temporary-queue"];
    OwnerUntold, "owner-untold", "a client does not learn that its queue was given up while its node was cut off", ["temporary-queue"];
    // Three times ten, written from the broker's code alone.
    FirstQueueConfirms, "first-queue-confirms", "a publish to several queues is confirmed once the first of them has it", ["no-confirmed-loss"];
    PatienceSettles, "patience-settles", "a channel that has waited in vain for its last acks is closed as if all were well", ["settle-applied"];
    GapOfOne, "gap-of-one", "a queue takes a command although the one operation before it is missing", ["settle-applied", "confirm-protocol", "liveness"];
    AnyoneSettles, "anyone-settles", "a channel may settle a message that another one holds by now", ["settle-applied"];
    BarrierUnderWay, "barrier-under-way", "a publish is routed behind a barrier that began before it arrived", ["no-confirmed-loss", "temporary-queue"];
    DeletedStaysOpen, "deleted-stays-open", "a node keeps a queue open if it learns from a snapshot that it was deleted", ["liveness"];
    FenceUncommitted, "fence-uncommitted", "a leader vouches for a new disk before a majority has its fence", ["replica-agreement", "committed-stays", "no-confirmed-loss"];
    LeadsUnwritten, "leads-unwritten", "a group's only voter sends entries of a term that its disk does not know yet", ["replica-agreement", "log-matching"];
    TermsLeftBehind, "terms-left-behind", "terms and votes are not carried over to the log's next file, and go with the old one", ["monotonic", "durability"];
    NameUnsynced, "name-unsynced", "the log goes on in a new file whose name is not synced", ["durability", "monotonic", "liveness"];
    NackComesLast, "nack-comes-last", "a nack is sent behind the ack of several publishes that covers it", ["no-confirmed-loss", "confirm-protocol"];
    CreditStaysWithheld, "credit-stays-withheld", "a consumer whose messages were taken back gets no credit back when its client settles them", ["liveness"];
    AttachForgetsHeld, "attach-forgets-held", "a consumer that is attached again begins as if it held nothing", ["prefetch", "panic"];
    RepeatRewinds, "repeat-rewinds", "a command that comes a second time sets its session's count back to its own end", ["no-fresh-duplicate", "attempts-bound", "delivery-count", "liveness"];
    SnapshotHidesLoss, "snapshot-hides-loss", "a node that learns from a snapshot that its consumers were taken away keeps that from their channels", ["liveness"];
    OnlyConsumersLost, "only-consumers-lost", "a silent node keeps what its clients hold in a queue where it has no consumer", ["liveness"];
    ReadyOvertakes, "ready-overtakes", "what has nothing to write waits for the write under way only, not for its group's next one", ["committed-stays", "replica-agreement", "durability", "quorum", "liveness"];
    NewcomerUnnamed, "newcomer-unnamed", "a new member is sent a snapshot from before it was one", ["liveness"];
    CutUnsynced, "cut-unsynced", "a full file of the log is cut to its length, and the next one begun without a sync between", ["liveness"];
    SnapshotLetGo, "snapshot-let-go", "a file of the log is given up although a group's newest snapshot is in it", ["liveness", "durability", "panic"];
    RepeatByNumber, "repeat-by-number", "a delivery is taken for a repeated one if its channel holds that number of any queue", ["liveness"];
    LastQueueDecides, "last-queue-decides", "a publish that one queue has refused is confirmed if the last one to answer takes it", ["no-confirmed-loss"];
    EndedTakesMore, "ended-takes-more", "a queue whose log says that it was deleted still takes publishes", ["no-confirmed-loss"];
    BuriesAll, "buries-all", "once some dead letters have arrived, their queue lets go of all that it has given up", ["dead-letter", "no-confirmed-loss"];
    HeirUnwoken, "heir-unwoken", "a new leader does not look for the dead letters that the one before has left", ["liveness"];
    SnapshotConfirmsRefused, "snapshot-confirms-refused", "what a full queue has refused is confirmed by a node that catches up from a snapshot", ["no-confirmed-loss"];
    RestartEndsProbation, "restart-ends-probation", "a node with a new disk counts as whole once it is restarted", ["replica-agreement", "committed-stays", "no-confirmed-loss"];
    SnapshotAtCommit, "snapshot-at-commit", "a snapshot bears the commit index, although its state is that of the applied one", ["replica-agreement", "no-fresh-duplicate", "no-confirmed-loss", "panic"];
    DamageCut, "damage-cut", "recovery cuts the log's last file at damage, although later frames say that the place was synced", ["monotonic", "committed-stays", "no-confirmed-loss", "durability"];
    OldTailStays, "old-tail-stays", "recovery keeps the entries of an old leader that lie behind those which replaced them", ["durability"];
    // Ten more, written from the broker's code alone.
    RevokedSeemsHeld, "revoked-seems-held", "a message that was taken back from a channel is dropped as a repeat when it comes there again", ["liveness"];
    LettersRoutedEarly, "letters-routed-early", "dead letters are routed by what their node knows, without a barrier", ["dead-letter", "no-confirmed-loss"];
    ReadOvertaken, "read-overtaken", "a channel takes its next events while a message is still being read from disk", ["publisher-order", "liveness"];
    OwnClock, "own-clock", "a replica applies a command at its own time of day, not at the one in the log", ["replica-agreement", "ttl"];
    DeleteByName, "delete-by-name", "a late deletion of a queue takes away its successor of the same name", ["no-confirmed-loss", "temporary-queue", "liveness"];
    BoundTwice, "bound-twice", "a binding that was made twice goes on routing after it is removed", ["change-applied"];
    GroupsCountedAnew, "groups-counted-anew", "a node that reads a snapshot of the metadata numbers new queues on from the youngest that is left", ["replica-agreement", "liveness", "no-confirmed-loss"];
    HeldSeemsEmpty, "held-seems-empty", "a durable queue counts as empty for its deletion although consumers hold messages", ["change-applied", "no-confirmed-loss"];
    SnapshotTakesTail, "snapshot-takes-tail", "recovery drops the entries behind a node's own snapshot, as if it had come from the leader", ["durability", "committed-stays", "liveness", "no-confirmed-loss", "panic"];
    SpareUncut, "spare-uncut", "a file of the log that was written over keeps the end of its old contents when it is full", ["liveness", "durability"];
    // And the last ten.
    RollbackLosesTags, "rollback-loses-tags", "a channel forgets the deliveries whose acks were rolled back", ["settle-applied", "liveness"];
    RevokedEverywhere, "revoked-everywhere", "channels of other nodes that have the same number hear that their messages were taken back", ["settle-applied", "liveness", "no-ack-resurrection"];
    ActivePassedOver, "active-passed-over", "a waiting consumer is served while the single active one has no credit", ["single-active-consumer"];
    ExpiredServed, "expired-served", "a queue does not look whether a message has expired right before it hands it to a consumer", ["ttl"];
    SurplusStays, "surplus-stays", "a queue that is too long gives up one message for each operation, however many are too many", ["max-length", "dead-letter"];
    InstallingForEver, "installing-for-ever", "a replica that got a snapshot from its leader never stands for election again", ["liveness"];
    MissedStaysShut, "missed-stays-shut", "a node that has caught up does not open the queues that were declared while it was away", ["liveness"];
    OneWitnessWillDo, "one-witness-will-do", "a new disk counts as whole once one other voter says that it never had an entry of the queue", ["committed-stays", "no-confirmed-loss", "replica-agreement", "one-leader-per-term"];
    SnapshotBeforePages, "snapshot-before-pages", "a snapshot goes to the log before the pages that it names are on disk", ["liveness", "durability", "no-confirmed-loss"];
    PageFileTwice, "page-file-twice", "a restarted node gives its next file of messages the number of its last one", ["liveness", "durability"];
    // Hibernation.
    LostLeaderUnnoticed, "lost-leader-unnoticed", "a hibernating follower does not wake when the node of its leader is lost", ["liveness"];
    FollowerNeverWakes, "follower-never-wakes", "a follower that has hibernated never starts an election again", ["liveness"];
    ReturnedNodeUnwoken, "returned-node-unwoken", "a hibernating leader does not wake for a node that returns and has to catch up", ["liveness"];
    // Damage.
    MissingSegmentIgnored, "missing-segment-ignored", "a node starts although its newest log segment is missing", ["durability"];
}

impl Sabotage {
    /// Bugs of a queue's own bookkeeping. It knows of no platform, so whoever applies a command tells it.
    const OF_QUEUES: [Self; 27] = [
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
    ];

    /// The one of them that is planted, if one is.
    pub fn in_queues<P: Platform>(platform: &P) -> Option<Self> {
        Self::OF_QUEUES.into_iter().find(|sabotage| platform.sabotaged(*sabotage))
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|sabotage| sabotage.name() == name)
    }

    /// Whether the bug is planted and this is one of the cases, one in `period` by their `number`, that it spoils. The
    /// first comes early, so that a short run can show it.
    pub fn strikes<P: Platform>(self, platform: &P, number: u64, period: u64) -> bool {
        platform.sabotaged(self) && number % period == period / 10
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_planted_bug_has_a_name_and_a_sentence_of_its_own() {
        let names: BTreeSet<&str> = Sabotage::ALL.iter().map(|sabotage| sabotage.name()).collect();
        let sentences: BTreeSet<&str> = Sabotage::ALL.iter().map(|sabotage| sabotage.describe()).collect();
        assert_eq!((names.len(), sentences.len()), (Sabotage::ALL.len(), Sabotage::ALL.len()));
        assert!(Sabotage::ALL.into_iter().all(|sabotage| Sabotage::from_name(sabotage.name()) == Some(sabotage)));
    }
}
