//! The kinds of faults, and what the analysis of a run may assume of each.

use std::fmt;

use self::FaultEffect::*;
use crate::named::named;

named! {
    /// The key of a step in a timeline. A fault of a node and one of a process can have the same kind.
    pub enum FaultKind;
    pub fn effect -> FaultEffect;
    Partition = "partition" => Partitions;
    OneWay = "one-way" => CutsLinks;
    Flap = "flap" => CutsLinks;
    BlackHole = "black-hole" => Other;
    Latency = "latency" => Other;
    Loss = "loss" => Other;
    Duplicate = "duplicate" => Other;
    Reorder = "reorder" => Other;
    Bandwidth = "bandwidth" => Other;
    Reset = "reset" => Other;
    FrameLoss = "frame-loss" => Other;
    Kill = "kill" => Stops;
    PowerLoss = "power-loss" => Stops;
    KillErlangProcess = "kill-erlang-process" => Other;
    Wipe = "wipe" => Other;
    Restart = "restart" => Other;
    RollingRestart = "rolling-restart" => Other;
    Pause = "pause" => Pauses;
    SlowCpu = "slow-cpu" => Other;
    DiskSlow = "disk-slow" => DelaysWrites;
    DiskStall = "disk-stall" => DelaysWrites;
    DiskError = "disk-error" => DelaysWrites;
    DiskFill = "disk-fill" => DelaysWrites;
    BitRot = "bit-rot" => Other;
    Misdirect = "misdirect" => Other;
    LoseFile = "lose-file" => Other;
    AimedPowerLoss = "aimed-power-loss" => Other;
    BackUp = "back-up" => Other;
    Restore = "restore" => Other;
    ClockJump = "clock-jump" => SkewsClock;
    ClockDrift = "clock-drift" => SkewsClock;
    ClockFreeze = "clock-freeze" => SkewsClock;
    SlowConsumer = "slow-consumer" => Other;
    ClientCrash = "client-crash" => Other;
    Churn = "churn" => Other;
    ChannelClose = "channel-close" => Other;
    IgnoreFlow = "ignore-flow" => Other;
    Drain = "drain" => Drains;
    TransferLeader = "transfer-leader" => Other;
    Grow = "grow" => Other;
    Shrink = "shrink" => Other;
    AddMember = "add-member" => Other;
    RemoveMember = "remove-member" => Other;
    Runbook = "runbook" => Other;
    Heal = "heal" => Other;
    Stop = "stop" => Stops;
    Deploy = "deploy" => Other;
    LoseConfirm = "lose-confirm" => Other;
    LoseAck = "lose-ack" => Other;
    Nack = "nack" => Other;
    DelayPublish = "delay-publish" => Other;
    Refuse = "refuse" => Other;
    CloseOnAccept = "close-on-accept" => Other;
    Forget = "forget" => Other;
    FailDns = "fail-dns" => BlocksConnecting;
    ChangeDns = "change-dns" => BlocksConnecting;
    ConsumerTimeout = "consumer-timeout" => Other;
    Cancel = "cancel" => Other;
    Block = "block" => Other;
    LoseRequest = "lose-request" => Other;
    LoseReply = "lose-reply" => Other;
    DelayReply = "delay-reply" => Other;
    FailRequest = "fail-request" => Other;
    Hold = "hold" => Other;
    LinkPartition = "link-partition" => BlocksConnecting;
    LinkBlackHole = "link-black-hole" => Other;
    LinkReset = "link-reset" => Other;
    LinkLatency = "link-latency" => Other;
    LinkLoss = "link-loss" => Other;
}

/// The effect of a fault on its targets. Match it without a default arm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultEffect {
    Stops,
    Drains,
    Pauses,
    /// The links of the targets carry nothing.
    Partitions,
    /// The links of the targets fail in one direction, or intermittently.
    CutsLinks,
    DelaysWrites,
    SkewsClock,
    /// A process cannot connect to a running server.
    BlocksConnecting,
    /// The fault explains nothing in an application's traffic.
    Other,
}

/// The kind of a fault in a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordedKind {
    Known(FaultKind),
    /// Another program or a later release has written the record.
    Unknown(String),
}

impl RecordedKind {
    pub fn name(&self) -> &str {
        match self {
            Self::Known(kind) => kind.name(),
            Self::Unknown(name) => name,
        }
    }

    pub fn effect(&self) -> FaultEffect {
        match self {
            Self::Known(kind) => kind.effect(),
            Self::Unknown(_) => Other,
        }
    }
}

impl Default for RecordedKind {
    fn default() -> Self {
        Self::Unknown(String::new())
    }
}

impl From<&str> for RecordedKind {
    fn from(name: &str) -> Self {
        FaultKind::from_name(name).map_or_else(|| Self::Unknown(name.to_owned()), Self::Known)
    }
}

impl fmt::Display for RecordedKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
