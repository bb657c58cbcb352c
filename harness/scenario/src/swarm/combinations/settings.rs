//! Generates the cluster settings that the file leaves unset, and the baseline network and disk behavior.

use rand_pcg::Pcg64;
use toml_edit::{InlineTable, Value, value};

use super::{Focus, plan::Plan};
use crate::{
    scenario_file::{
        ScenarioFile,
        Section::{self, Cluster, Run},
    },
    swarm::{draw::Baseline, sampling::Sampling},
};

const STREAM: u128 = 0x7365_7474_696e_6773;
const BASELINE_STREAM: u128 = 0x7765_6174_6865_7221;

pub(super) fn draw(file: &mut ScenarioFile, plan: &Plan, seed: u64) {
    let mut rng = Pcg64::new(u128::from(seed), STREAM);
    file.set(Cluster, "nodes", plan.nodes.cast_signed());

    // A node that recovers from a snapshot has all entries at once, so a slow recovery usually needs the whole log.
    let keeps_log = plan.focus() == Some(Focus::RepeatedFault) && !rng.one_in(3);
    let compact_after = if keeps_log { 4_096 } else { rng.pick([16, 16, 64, 300, 4_096]) };
    let drawn: [(Section, &str, Option<Value>); 5] = [
        (Cluster, "compact-after", Some(compact_after.into())),
        (Cluster, "backlog", (rng.one_in(6) && !plan.small_disks).then(|| "4KiB".into())),
        (Cluster, "consumer-timeout", plan.short_consumer_timeout.then(|| "3s".into())),
        (Run, "chaos", Some(rng.pick([0, 0, 1, 3]).into())),
        (Run, "publish-timeout", Some(rng.pick(["4s", "12s"]).into())),
    ];
    for (table, key, drawn) in drawn {
        if let Some(drawn) = drawn {
            file.set_default(table, key, drawn);
        }
    }
    if plan.small_disks {
        file.section(Run)["disk"].or_insert(value(InlineTable::new()))["size"].or_insert(value("16MiB"));
    }
}

/// Generates the baseline network and disk behavior. Slow disks are common, because they widen the window between a
/// write and its fsync.
pub(super) fn baseline(seed: u64) -> Baseline {
    let mut rng = Pcg64::new(u128::from(seed), BASELINE_STREAM);
    let micros = |(least, most): (u64, u64)| least * 1_000..most * 1_000;
    Baseline {
        latency: micros(rng.pick([(1, 3), (1, 8), (5, 20)])),
        loss: rng.pick([0, 0, 0, 10]),
        duplicate: rng.pick([0, 0, 0, 10]),
        sync: micros(rng.pick([(1, 4), (1, 4), (10, 40), (30, 120)])),
    }
}
