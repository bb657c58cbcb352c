//! The fault of the frames that nodes exchange over their connections.

use ferret_record::FaultKind;
use schemars::JsonSchema;
use serde::Deserialize;

use super::{Capability, DEFAULTS, Fault, Overlap, format::percent};
use crate::{
    Action,
    values::{Field, OneOrMany},
};

pub(crate) const FRAME_LOSS: Fault = Fault {
    kind: FaultKind::FrameLoss,
    examples: &[(
        "a fraction of the messages between nodes is lost, and the connections stay open",
        r#"{ at = "5s", frame-loss = { from = "all", to = "all", share = 0.1 }, for = "6s" }"#,
    )],
    notes: "TCP resends the packets that `loss` drops. This fault drops whole frames, as Warren does when its send \
            queue is full. It affects every frame in that queue: Raft messages, snapshots, pages, forwarded commands, \
            heartbeats and the operations of transient queues. Handshakes and client connections are not affected.",
    needs: Some(Capability::Frames),
    hit_label: ("dropped", "frame"),
    overlap: Overlap::Chances,
    no_effect: "no frame was affected",
    parse: |checker, step| {
        let table = step.frame_loss.value()?;
        let from = checker.targets(&table.from);
        let to = checker.targets(&table.to);
        Some(Action::FrameLoss { from: from?, to: to?, share: *table.share.value()? })
    },
    write: |action, _| {
        let Action::FrameLoss { from, to, share } = action else { unreachable!() };
        format!("{{ from = {from}, to = {to}, share = {share} }}")
    },
    describe: |action, _| {
        let Action::FrameLoss { from, to, share } = action else { unreachable!() };
        format!("drop {} of the frames of {from} → {to}", percent(*share))
    },
    ..DEFAULTS
};

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["from", "to", "share"]))]
pub(crate) struct FrameLossTable {
    from: Field<OneOrMany>,
    to: Field<OneOrMany>,
    /// The probability that a frame is dropped.
    #[schemars(range(min = 0, max = 1))]
    share: Field<f64>,
}
