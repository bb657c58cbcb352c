//! The released names of an exploration's faults.

use crate::{PointFault, Situation::*};

impl PointFault {
    /// Returns the name in the JSON field `fault` and in JUnit cases. It must not change.
    pub fn alias(self) -> &'static str {
        match self {
            Self::KillBefore => "crash before",
            Self::KillAfter => "crash after",
            Self::KillLater => "crash later",
            Self::Reset | Self::LoseConfirm | Self::LoseAck => "cut",
            Self::Nack => "nack",
            Self::Block => "block",
            Self::Cancel => "cancel",
            Self::Stop => "stop",
            Self::KillNode => "node",
            Self::LoseRequest => "lose request",
            Self::LoseReply => "lose reply",
            Self::DelayReply => "late reply",
            Self::FailRequest => "error",
            Self::Hold => "hold",
            Self::KillServer => "restart",
            Self::KillServerLong => "down",
            Self::Situation(Outage) => "outage",
            Self::Situation(LongOutage) => "long outage",
            Self::Situation(Silence) => "silence",
            Self::Situation(Balancer) => "balancer",
            Self::Situation(NoDns) => "no DNS",
            Self::Situation(SecondCut) => "second cut",
            Self::Situation(Forgotten) => "idle cut",
            Self::Situation(SlowJob) => "slow job",
            Self::Situation(Deploy) => "deploy",
            Self::Situation(PowerLoss) => "power loss",
            Self::Situation(LongNack) => "long nack",
            Self::Situation(LongBlock) => "long block",
            Self::Situation(BlockedCut) => "blocked cut",
            Self::Situation(SlowQueue) => "slow queue",
            Self::Situation(HalfOpen | OldConnection | NodeDown | ServerDown | LongServerDown | ServerErrors) => {
                self.name()
            }
        }
    }

    /// Returns the last part of the name of a run's folder.
    pub fn slug(self) -> String {
        self.alias().replace(' ', "-")
    }
}
