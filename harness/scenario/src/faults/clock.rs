//! Faults of a node's clocks.

use std::time::Duration;

use ferret_record::FaultKind;
use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    Capability, DEFAULTS, Fault, FaultOption, Overlap,
    format::{format_duration, percent},
};
use crate::{
    Action, MachineFault,
    values::{At, DurationText, Field, Name, OneOrMany, names},
    write::time,
};

pub(super) const FAULTS: &[Fault] = &[CLOCK_JUMP, CLOCK_DRIFT, CLOCK_FREEZE];

pub(crate) const CLOCK_JUMP: Fault = Fault {
    kind: FaultKind::ClockJump,
    examples: &[(
        "the wall clock jumps, and is corrected when the fault ends. A queue uses its leader's clock",
        r#"{ at = "5s", clock-jump = { node = "any", back = "5min" }, for = "6s", may-miss = true }"#,
    )],
    needs: Some(Capability::WallClock),
    hit_label: ("skewed", "clock reading"),
    overlap: Overlap::Strongest,
    no_effect: "the wall clock was not read during the fault",
    parse: |checker, step| {
        let At { value: table, span } = step.clock_jump.0.as_ref()?;
        if table.forward.0.is_some() == table.back.0.is_some() {
            checker.report_not_exactly_one_key(table.back.0.is_some(), span, "a clock jump", "`forward` or `back`");
            return None;
        }
        let nanos = |time: Duration| i64::try_from(time.as_nanos()).unwrap_or(i64::MAX);
        let forward = checker.positive_duration(&table.forward, Some(Duration::ZERO));
        let back = checker.positive_duration(&table.back, Some(Duration::ZERO));
        let by = forward.zip(back).map(|(forward, back)| nanos(forward) - nanos(back));
        checker.machine_fault(&table.node, by.map(|by_nanos| MachineFault::ClockJump { by_nanos }))
    },
    write: |action, _| {
        let Action::Trouble { node, trouble: MachineFault::ClockJump { by_nanos } } = action else { unreachable!() };
        let direction = if *by_nanos < 0 { "back" } else { "forward" };
        format!("{{ node = {node}, {direction} = {} }}", time(Duration::from_nanos(by_nanos.unsigned_abs())))
    },
    describe: |action, _| {
        let Action::Trouble { node, trouble: MachineFault::ClockJump { by_nanos } } = action else { unreachable!() };
        let direction = if *by_nanos < 0 { "back" } else { "forward" };
        let by = format_duration(Duration::from_nanos(by_nanos.unsigned_abs()));
        format!("set the wall clock of {node} {direction} by {by}")
    },
    ..DEFAULTS
};

/// A jump of the wall clock. Set exactly one of `forward` and `back`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["node"]))]
pub(crate) struct ClockJumpTable {
    node: Field<OneOrMany>,
    /// How far to move the clock forward.
    forward: Field<DurationText>,
    /// How far to move the clock back.
    back: Field<DurationText>,
}

pub(crate) const CLOCK_DRIFT: Fault = Fault {
    kind: FaultKind::ClockDrift,
    examples: &[(
        "clocks and timers run at a wrong rate",
        r#"{ at = "5s", clock-drift = { node = "leader:orders", rate = 0.5 }, for = "6s" }"#,
    )],
    needs: Some(Capability::Machine),
    hit_label: ("skewed", "clock reading"),
    overlap: Overlap::Strongest,
    no_effect: "the clock was not read during the fault",
    parse: |checker, step| {
        let table = step.clock_drift.value()?;
        let gain = table.rate.value().map(|rate| ((rate - 1.0) * 1e6).round() as i32);
        if gain == Some(0)
            && let Field(Some(rate)) = &table.rate
        {
            let help = "write how fast it runs, such as `rate = 0.9` or `rate = 1.1`".to_owned();
            checker.problems.add(&rate.span, "a clock rate of 1 has no effect", "must differ from 1", Some(help));
        }
        checker.machine_fault(&table.node, gain.map(|gain| MachineFault::ClockDrift { gain }))
    },
    write: |action, _| {
        let Action::Trouble { node, trouble: MachineFault::ClockDrift { gain } } = action else { unreachable!() };
        format!("{{ node = {node}, rate = {} }}", 1.0 + f64::from(*gain) / 1e6)
    },
    describe: |action, _| {
        let Action::Trouble { node, trouble: MachineFault::ClockDrift { gain } } = action else { unreachable!() };
        format!("run the clocks of {node} at {} of their rate", percent(1.0 + f64::from(*gain) / 1e6))
    },
    ..DEFAULTS
};

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["node", "rate"]))]
pub(crate) struct ClockDriftTable {
    node: Field<OneOrMany>,
    /// The clock speed relative to true time. For example, 1.1 runs 10% fast.
    #[schemars(range(min = 0.01, max = 100))]
    rate: Field<f64>,
}

pub(crate) const CLOCK_FREEZE: Fault = Fault {
    kind: FaultKind::ClockFreeze,
    examples: &[(
        "both clocks and all timers stop, or only the wall clock",
        r#"{ at = "5s", clock-freeze = { node = "leader:orders", what = "both" }, for = "4s" }"#,
    )],
    needs: Some(Capability::Machine),
    option: Some(FaultOption {
        text: "what = \"wall\"",
        is_set: |action| {
            matches!(action, Action::Trouble { trouble: MachineFault::ClockFreeze { wall_only: true }, .. })
        },
        needs: Capability::WallClock,
    }),
    hit_label: ("skewed", "clock reading"),
    overlap: Overlap::Holds,
    no_effect: "the clock was not read during the fault",
    parse: |checker, step| {
        let table = step.clock_freeze.value()?;
        let wall_only = table.what.name() == Some("wall");
        checker.machine_fault(&table.node, Some(MachineFault::ClockFreeze { wall_only }))
    },
    write: |action, _| {
        let Action::Trouble { node, trouble: MachineFault::ClockFreeze { wall_only } } = action else { unreachable!() };
        let what = if *wall_only { ", what = \"wall\"" } else { "" };
        format!("{{ node = {node}{what} }}")
    },
    describe: |action, _| {
        let Action::Trouble { node, trouble: MachineFault::ClockFreeze { wall_only } } = action else { unreachable!() };
        format!("stop the {} of {node}", if *wall_only { "wall clock" } else { "clocks" })
    },
    ..DEFAULTS
};

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["node"]))]
pub(crate) struct ClockFreezeTable {
    node: Field<OneOrMany>,
    /// The clocks to stop: only the `wall` clock, or `both` the wall and monotonic clocks, including timers. Default
    /// both.
    what: Field<Name<names::FreezeName>>,
}
