//! Finds the key of a step from another name of its fault, such as `reset` from "cut".

use ferret_record::{PointFault, Situation};

use super::{LinkFault, ProcessFault};

/// Returns the key for the name or the alias of a column of the matrix. Case and separators do not matter.
pub(crate) fn step_key(input: &str) -> Option<&'static str> {
    let normalize = |name: &str| name.to_lowercase().replace([' ', '_'], "-");
    let input = normalize(input);

    let fault = match input.as_str() {
        "crash" => ProcessFault::Kill,
        // In a step, this is more likely a misplaced target than the alias of "kill node".
        "node" => return None,
        _ => step_fault(
            PointFault::of_applications().find(|it| [it.name(), it.alias()].map(normalize).contains(&input))?,
        ),
    };
    Some(fault.key())
}

/// Returns the fault of the column's main step.
fn step_fault(column: PointFault) -> ProcessFault {
    match column {
        PointFault::KillBefore
        | PointFault::KillAfter
        | PointFault::KillLater
        | PointFault::KillNode
        | PointFault::Node(_)
        | PointFault::KillServer
        | PointFault::KillServerLong
        | PointFault::Situation(Situation::NodeDown | Situation::ServerDown | Situation::LongServerDown) => {
            ProcessFault::Kill
        }
        PointFault::Reset | PointFault::Situation(Situation::SecondCut | Situation::BlockedCut) => ProcessFault::Reset,
        PointFault::Situation(Situation::HalfOpen) => ProcessFault::ClientReset,
        PointFault::LoseConfirm => ProcessFault::LoseConfirm,
        PointFault::LoseAck => ProcessFault::LoseAck,
        PointFault::Nack | PointFault::Situation(Situation::LongNack) => ProcessFault::Nack,
        PointFault::Block | PointFault::Situation(Situation::LongBlock) => ProcessFault::Block,
        PointFault::Cancel => ProcessFault::Cancel,
        PointFault::Stop => ProcessFault::Stop,
        PointFault::LoseRequest => ProcessFault::Link(LinkFault::LoseRequest),
        PointFault::LoseReply => ProcessFault::Link(LinkFault::LoseReply),
        PointFault::DelayReply => ProcessFault::Link(LinkFault::DelayReply),
        PointFault::FailRequest | PointFault::Situation(Situation::ServerErrors) => {
            ProcessFault::Link(LinkFault::FailRequest)
        }
        PointFault::Hold | PointFault::Situation(Situation::SlowJob) => ProcessFault::Link(LinkFault::Hold),
        PointFault::Situation(Situation::Outage | Situation::LongOutage | Situation::OldConnection) => {
            ProcessFault::Refuse
        }
        PointFault::Situation(Situation::Silence) => ProcessFault::BlackHole,
        PointFault::Situation(Situation::Balancer) => ProcessFault::CloseOnAccept,
        PointFault::Situation(Situation::NoDns) => ProcessFault::FailDns,
        PointFault::Situation(Situation::Forgotten) => ProcessFault::Forget,
        PointFault::Situation(Situation::Deploy) => ProcessFault::Deploy,
        PointFault::Situation(Situation::PowerLoss) => ProcessFault::PowerLoss,
        PointFault::Situation(Situation::SlowQueue | Situation::NoConfirm) => ProcessFault::DelayPublish,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_column_has_the_name_of_its_step() {
        // The step of a slow job depends on the process.
        for column in PointFault::of_applications().filter(|it| *it != PointFault::Situation(Situation::SlowJob)) {
            assert!(column.name().split(' ').any(|word| word == step_fault(column).key()), "{column:?}");
            assert_eq!(PointFault::from_name(column.name()), Some(column));
        }
    }
}
