//! Faults of a node's disk and data folder.

use ferret_record::{FaultKind, plural_ending};
use schemars::JsonSchema;
use serde::Deserialize;

use super::{Capability, DEFAULTS, Fault, FaultOption, Overlap, format::format_range, write_node};
use crate::{
    Action, DISK_UNLIMITED, DiskError, MachineFault, StallScope,
    values::{At, DurationRangeText, Field, Name, OneOrMany, SizeText, names},
    write::{quoted, times},
};

pub(super) const FAULTS: &[Fault] =
    &[DISK_SLOW, DISK_STALL, DISK_ERROR, DISK_FILL, BIT_ROT, MISDIRECT, LOSE_FILE, BACK_UP, RESTORE, AIMED_POWER_LOSS];

pub(crate) const DISK_SLOW: Fault = Fault {
    kind: FaultKind::DiskSlow,
    examples: &[(
        "each fsync takes longer",
        r#"{ at = "5s", disk-slow = { node = "followers:orders", sync = "50ms..200ms" }, for = "6s" }"#,
    )],
    notes: "In the simulation, a total delay below 1 ms does not count as an effect.",
    needs: Some(Capability::Machine),
    hit_label: ("slowed", "sync"),
    overlap: Overlap::Adds,
    no_effect: "no fsync was delayed",
    parse: |checker, step| {
        let table = step.disk_slow.value()?;
        let sync = checker.range(&table.sync);
        Some(Action::DiskSlow { node: checker.targets(&table.node)?, sync: sync? })
    },
    write: |action, _| {
        let Action::DiskSlow { node, sync } = action else { unreachable!() };
        format!("{{ node = {node}, sync = {} }}", times(*sync))
    },
    describe: |action, _| {
        let Action::DiskSlow { node, sync } = action else { unreachable!() };
        format!("slow each sync of {node} by {}", format_range(sync))
    },
    ..DEFAULTS
};

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["node", "sync"]))]
pub(crate) struct DiskSlowTable {
    node: Field<OneOrMany>,
    /// The delay added to each fsync.
    sync: Field<DurationRangeText>,
}

pub(crate) const DISK_STALL: Fault = Fault {
    kind: FaultKind::DiskStall,
    examples: &[(
        "fsyncs, or all disk operations, hang",
        r#"{ at = "5s", disk-stall = { node = "majority", what = "sync" }, for = "4s" }"#,
    )],
    notes: "The operations continue when the step ends.",
    needs: Some(Capability::Machine),
    hit_label: ("held", "disk operation"),
    overlap: Overlap::Holds,
    no_effect: "no disk operation ran during the fault",
    parse: |checker, step| {
        let table = step.disk_stall.value()?;
        let what = if table.what.name() == Some("all") { StallScope::All } else { StallScope::Sync };
        Some(Action::DiskStall { node: checker.targets(&table.node)?, what })
    },
    write: |action, _| {
        let Action::DiskStall { node, what } = action else { unreachable!() };
        let what = if *what == StallScope::All { ", what = \"all\"" } else { "" };
        format!("{{ node = {node}{what} }}")
    },
    describe: |action, _| {
        let Action::DiskStall { node, what } = action else { unreachable!() };
        format!("stall the {} of {node}", if *what == StallScope::All { "disk" } else { "syncs" })
    },
    ..DEFAULTS
};

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct DiskStallTable {
    pub(crate) node: Field<OneOrMany>,
    /// A process of `[[processes]]`, instead of `node`.
    pub(crate) process: Field<String>,
    /// The operations of a node that hang: only fsyncs (`sync`), or `all`. Default sync.
    pub(crate) what: Field<Name<names::StallName>>,
}

pub(crate) const DISK_ERROR: Fault = Fault {
    kind: FaultKind::DiskError,
    examples: &[(
        "fsyncs fail and drop their dirty pages, reads fail, or the disk is full",
        r#"{ at = "5s", disk-error = { node = "any", what = "sync" }, for = "2s" }"#,
    )],
    notes: "Fsyncs and reads fail with `EIO`, and writes with `ENOSPC`. The node may exit.",
    needs: Some(Capability::Machine),
    option: Some(FaultOption {
        text: "what = \"read\" or \"no-space\"",
        is_set: |action| {
            matches!(
                action,
                Action::Trouble { trouble: MachineFault::DiskError(DiskError::Read | DiskError::NoSpace), .. }
            )
        },
        needs: Capability::FileData,
    }),
    may_stop_node: true,
    hit_label: ("failed", "disk operation"),
    overlap: Overlap::Holds,
    no_effect: "no matching disk operation ran during the fault",
    parse: |checker, step| {
        let table = step.disk_error.value()?;
        let what = table.what.name().map(|what| match what {
            "read" => DiskError::Read,
            "no-space" => DiskError::NoSpace,
            _ => DiskError::Sync,
        });
        checker.machine_fault(&table.node, what.map(MachineFault::DiskError))
    },
    write: |action, _| {
        let Action::Trouble { node, trouble: MachineFault::DiskError(error) } = action else { unreachable!() };
        let what = match error {
            DiskError::Sync => "sync",
            DiskError::Read => "read",
            DiskError::NoSpace => "no-space",
        };
        format!("{{ node = {node}, what = \"{what}\" }}")
    },
    describe: |action, _| {
        let Action::Trouble { node, trouble: MachineFault::DiskError(error) } = action else { unreachable!() };
        match error {
            DiskError::Sync => format!("fail the syncs of {node}"),
            DiskError::Read => format!("fail the reads of {node}"),
            DiskError::NoSpace => format!("fill the disk of {node}"),
        }
    },
    ..DEFAULTS
};

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["node", "what"]))]
pub(crate) struct DiskErrorTable {
    node: Field<OneOrMany>,
    /// The operations that fail: fsyncs (`sync`), reads (`read`), or writes because the disk is full (`no-space`).
    what: Field<Name<names::DiskErrorName>>,
}

pub(crate) const DISK_FILL: Fault = Fault {
    kind: FaultKind::DiskFill,
    examples: &[(
        "another process takes disk space, and frees it when the fault ends",
        r#"{ at = "5s", disk-fill = { node = "all", size = "52MiB" }, for = "6s" }"#,
    )],
    notes: "Requires `size` under `[run.disk]`; the example suits 64MiB. A node raises its disk alarm and blocks \
            publishers while less than a quarter of its disk is free. With no space left, writes that grow a \
            file fail with `ENOSPC`. RabbitMQ [raises its alarm](../guides/operations.md#alarms), and its writes \
            do not fail.",
    needs: Some(Capability::DiskSpace),
    may_stop_node: true,
    hit_label: ("affected", "disk operation"),
    overlap: Overlap::Adds,
    no_effect: "the node did not read its free space or run out of it",
    parse: |checker, step| {
        let At { value: table, span } = step.disk_fill.0.as_ref()?;
        if checker.run.disk.size == DISK_UNLIMITED {
            let help = "write `disk = { size = \"64MiB\" }` under `[run]`".to_owned();
            checker.problems.add(span, "`disk-fill` needs a disk size", "the disks are unlimited", Some(help));
        }
        let bytes = table.size.size(checker.problems, None);
        checker.machine_fault(&table.node, bytes.map(|bytes| MachineFault::DiskFill { bytes }))
    },
    write: |action, _| {
        let Action::Trouble { node, trouble: MachineFault::DiskFill { bytes } } = action else { unreachable!() };
        format!("{{ node = {node}, size = \"{bytes}B\" }}")
    },
    describe: |action, _| {
        let Action::Trouble { node, trouble: MachineFault::DiskFill { bytes } } = action else { unreachable!() };
        format!("occupy {} byte{} on the disk of {node}", ferret_record::grouped(*bytes), plural_ending(*bytes))
    },
    ..DEFAULTS
};

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["node", "size"]))]
pub(crate) struct DiskFillTable {
    node: Field<OneOrMany>,
    /// The space to occupy. If less is free, the disk is full.
    size: Field<SizeText>,
}

pub(crate) const BIT_ROT: Fault = Fault {
    kind: FaultKind::BitRot,
    examples: &[(
        "bits of synced data are permanently flipped",
        r#"{ at = "5s", bit-rot = { node = "one-follower:orders", bits = 3 } }"#,
    )],
    notes: "The data counts as lost only after the process exits, because it is still in memory. A live run \
            flips bits anywhere in the node's files. This fault destroys synced data, so `invariants = \
            [\"all\"]` does not require `durability`.",
    needs: Some(Capability::FileData),
    accepts_for: false,
    may_stop_node: true,
    hit_label: ("flipped", "bit"),
    no_effect: "the disk had no synced data",
    parse: |checker, step| {
        let table = step.bit_rot.value()?;
        checker.machine_fault(&table.node, Some(MachineFault::BitRot { bits: table.bits.or(1) }))
    },
    write: |action, _| {
        let Action::Trouble { node, trouble: MachineFault::BitRot { bits } } = action else { unreachable!() };
        format!("{{ node = {node}, bits = {bits} }}")
    },
    describe: |action, _| {
        let Action::Trouble { node, trouble: MachineFault::BitRot { bits } } = action else { unreachable!() };
        format!("flip {bits} bit{} on the disk of {node}", plural_ending(*bits))
    },
    ..DEFAULTS
};

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["node"]))]
pub(crate) struct BitRotTable {
    node: Field<OneOrMany>,
    /// The number of bits to flip. Default 1.
    #[schemars(range(min = 1, max = 1000))]
    bits: Field<u64>,
}

pub(crate) const MISDIRECT: Fault = Fault {
    kind: FaultKind::Misdirect,
    examples: &[(
        "an fsync writes a sector to the wrong location",
        r#"{ at = "5s", misdirect = { node = "one-follower:orders", writes = 1 }, for = "6s" }"#,
    )],
    notes: "This fault destroys synced data, so `invariants = [\"all\"]` does not require `durability`.",
    needs: Some(Capability::DiskLayout),
    may_stop_node: true,
    hit_label: ("misdirected", "sector"),
    overlap: Overlap::Strongest,
    no_effect: "no fsync during the fault could be misdirected",
    parse: |checker, step| {
        let table = step.misdirect.value()?;
        checker.machine_fault(&table.node, Some(MachineFault::Misdirect { writes: table.writes.or(1) }))
    },
    write: |action, _| {
        let Action::Trouble { node, trouble: MachineFault::Misdirect { writes } } = action else { unreachable!() };
        format!("{{ node = {node}, writes = {writes} }}")
    },
    describe: |action, _| {
        let Action::Trouble { node, trouble: MachineFault::Misdirect { writes } } = action else { unreachable!() };
        format!("misdirect {writes} write{} of {node}", plural_ending(*writes))
    },
    ..DEFAULTS
};

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["node"]))]
pub(crate) struct MisdirectTable {
    node: Field<OneOrMany>,
    /// The number of misdirected writes. Default 1.
    #[schemars(range(min = 1, max = 1000))]
    writes: Field<u64>,
}

pub(crate) const LOSE_FILE: Fault = Fault {
    kind: FaultKind::LoseFile,
    examples: &[(
        "a file of the data folder disappears; the node must not start without data that it had synced",
        r#"{ at = "5s", lose-file = { node = "one-follower:orders", prefix = "wal-" } }"#,
    )],
    notes: "The node may refuse to start afterwards. This fault destroys synced data, so `invariants = \
            [\"all\"]` does not require `durability`.",
    needs: Some(Capability::DiskLayout),
    accepts_for: false,
    may_stop_node: true,
    hit_label: ("deleted", "file"),
    no_effect: "no matching file existed",
    parse: |checker, step| {
        let table = step.lose_file.value()?;
        let prefix = table.prefix.value().cloned().unwrap_or_default();
        checker.machine_fault(&table.node, Some(MachineFault::LoseFile { prefix }))
    },
    write: |action, _| {
        let Action::Trouble { node, trouble: MachineFault::LoseFile { prefix } } = action else { unreachable!() };
        format!("{{ node = {node}, prefix = {} }}", quoted(prefix))
    },
    describe: |action, _| {
        let Action::Trouble { node, trouble: MachineFault::LoseFile { prefix } } = action else { unreachable!() };
        if prefix.is_empty() {
            format!("delete a file of {node}")
        } else {
            format!("delete a {prefix}* file of {node}")
        }
    },
    ..DEFAULTS
};

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["node"]))]
pub(crate) struct LoseFileTable {
    node: Field<OneOrMany>,
    /// Delete a random file whose name starts with this prefix, such as `wal-` or `pages-`. Default: any file.
    prefix: Field<String>,
}

pub(crate) const AIMED_POWER_LOSS: Fault = Fault {
    kind: FaultKind::AimedPowerLoss,
    examples: &[(
        "nodes lose power right after they create, rename, truncate or remove a file",
        r#"{ at = "2s", aimed-power-loss = { node = "all" }, for = "8s" }"#,
    )],
    notes: "Each cut comes within three fsyncs of the change, and lasts 100 ms. One node is down at a time.",
    needs: Some(Capability::DiskLayout),
    may_stop_node: true,
    overlap: Overlap::Holds,
    no_effect: "too few files changed; raise the load or `for`",
    parse: |checker, step| {
        checker.machine_fault(&step.aimed_power_loss.value()?.node, Some(MachineFault::AimedPowerLoss))
    },
    write: write_node,
    describe: |action, _| {
        let Action::Trouble { node, trouble: MachineFault::AimedPowerLoss } = action else { unreachable!() };
        format!("cut the power of {node} after file changes")
    },
    ..DEFAULTS
};

pub(crate) const BACK_UP: Fault = Fault {
    kind: FaultKind::BackUp,
    examples: &[("the data folder is copied, for a later `restore`", r#"{ at = "2s", back-up = { node = "all" } }"#)],
    notes: "The copy is atomic and includes unsynced data.",
    needs: Some(Capability::DiskLayout),
    accepts_for: false,
    hit_label: ("copied", "file"),
    no_effect: "the data folder was empty",
    parse: |checker, step| checker.machine_fault(&step.back_up.value()?.node, Some(MachineFault::BackUp)),
    write: write_node,
    describe: |action, _| {
        let Action::Trouble { node, trouble: MachineFault::BackUp } = action else { unreachable!() };
        format!("back up the data folder of {node}")
    },
    ..DEFAULTS
};

pub(crate) const RESTORE: Fault = Fault {
    kind: FaultKind::Restore,
    examples: &[(
        "the machine loses power and comes back with the data folder of its latest `back-up`",
        r#"{ at = "5s", restore = { node = "one-follower:orders" }, for = "1s", may-miss = true }"#,
    )],
    notes: "A node without an earlier `back-up` is skipped. This fault destroys synced data, so `invariants = \
            [\"all\"]` does not require `durability`.",
    needs: Some(Capability::DiskLayout),
    may_stop_node: true,
    hit_label: ("restored", "file"),
    overlap: Overlap::Holds,
    no_effect: "this node has no earlier `back-up`",
    parse: |checker, step| checker.machine_fault(&step.restore.value()?.node, Some(MachineFault::Restore)),
    write: write_node,
    describe: |action, _| {
        let Action::Trouble { node, trouble: MachineFault::Restore } = action else { unreachable!() };
        format!("restore the data folder of {node}")
    },
    ..DEFAULTS
};
