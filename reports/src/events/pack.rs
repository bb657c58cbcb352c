//! Packs events for embedding in a page: encoded columns, deflated, in base64. A JSON layout describes the columns.
//!
//! `decode.js` unpacks them. A column's `code` names its encoding: `plain`, `delta` (from the previous row), or
//! `source` (delta from the previous row that has the same value in the table's first column).

use std::{collections::BTreeMap, io::Write};

use base64::prelude::{BASE64_STANDARD, Engine};
use flate2::{Compression, write::DeflateEncoder};
use serde_json::{Value, json};

use super::column::Column;
use crate::{EventLog, LinkSample, ReplicaEvent};

/// An event log that is encoded for embedding in a page.
pub(crate) struct Packed {
    /// The encoding and length of each column, and the lookup tables for their indices.
    pub(crate) layout: Value,
    /// Base64 of the deflated columns.
    pub(crate) data: String,
}

#[derive(Default)]
struct Packer {
    bytes: Vec<u8>,
    tables: serde_json::Map<String, Value>,
}

impl Packer {
    fn table(&mut self, name: &str, columns: Vec<(&str, &str, Column)>) {
        let mut described = Vec::new();
        let rows = columns.first().map_or(0, |(.., column)| column.rows());
        for (name, code, column) in columns {
            debug_assert_eq!(column.rows(), rows, "{name}");
            let bytes = column.into_bytes();
            described.push(json!([name, code, bytes.len()]));
            self.bytes.extend(bytes);
        }
        self.tables.insert(name.to_owned(), json!({ "rows": rows, "columns": described }));
    }
}

impl Packed {
    pub(crate) fn new(log: &EventLog) -> Self {
        let unit = unit(log);
        let mut packer = Packer::default();
        publishes(&mut packer, log, unit);
        receipts(&mut packer, log, unit);
        let sources = replicas(&mut packer, log, unit);
        disks(&mut packer, log);
        links(&mut packer, log);
        let layout = json!({
            "unit": unit,
            "bytes": packer.bytes.len(),
            "tables": packer.tables,
            "sources": sources,
            "sample": log.sample_ns,
            "queues": log.queues,
            "groups": log.groups,
            "channels": log.channels.iter().map(|channel| [channel.client, channel.node]).collect::<Vec<_>>(),
            "drained": log.drained,
        });
        let mut deflate = DeflateEncoder::new(Vec::new(), Compression::default());
        deflate.write_all(&packer.bytes).expect("writing to memory cannot fail");
        Self { layout, data: BASE64_STANDARD.encode(deflate.finish().expect("writing to memory cannot fail")) }
    }
}

fn publishes(packer: &mut Packer, log: &EventLog, unit: u64) {
    let mut columns: [Column; 9] = Default::default();
    let [client, at, channel, queue, sequence, attempt, outcome, after, number] = &mut columns;
    let mut sequences = BTreeMap::new();
    let mut numbers = BTreeMap::new();
    for publish in &log.publishes {
        client.plain(publish.client.into());
        at.delta(publish.at_ns / unit);
        channel.plain(publish.channel.into());
        queue.plain(publish.queue.into());
        sequence.delta_to(sequences.entry(publish.client).or_default(), publish.sequence);
        attempt.plain(publish.attempt.into());
        outcome.plain(publish.outcome.map_or(0, |(outcome, _)| outcome as u64));
        after.plain(publish.outcome.map_or(0, |(_, at)| at.saturating_sub(publish.at_ns) / unit));
        number.delta_to(numbers.entry(publish.client).or_default(), publish.number);
    }
    let [client, at, channel, queue, sequence, attempt, outcome, after, number] = columns;
    packer.table(
        "publishes",
        vec![
            ("client", "plain", client),
            ("at", "delta", at),
            ("channel", "plain", channel),
            ("queue", "plain", queue),
            ("sequence", "source", sequence),
            ("attempt", "plain", attempt),
            ("outcome", "plain", outcome),
            ("after", "plain", after),
            ("number", "source", number),
        ],
    );
}

fn receipts(packer: &mut Packer, log: &EventLog, unit: u64) {
    let mut columns: [Column; 8] = Default::default();
    let [channel, at, queue, publish, how, tag, settled, after] = &mut columns;
    let mut tags = BTreeMap::new();
    for receipt in &log.receipts {
        channel.plain(receipt.channel.into());
        at.delta(receipt.at_ns / unit);
        queue.plain(receipt.queue.into());
        // Zero means that no publish matches.
        publish.delta(receipt.publish.map_or(0, |publish| u64::from(publish) + 1));
        how.plain(u64::from(receipt.redelivered) | (u64::from(receipt.got) << 1));
        tag.delta_to(tags.entry(receipt.channel).or_default(), receipt.tag);
        settled.plain(receipt.settled.map_or(0, |(settled, _)| settled as u64));
        after.plain(receipt.settled.map_or(0, |(_, at)| at.saturating_sub(receipt.at_ns) / unit));
    }
    let [channel, at, queue, publish, how, tag, settled, after] = columns;
    packer.table(
        "receipts",
        vec![
            ("channel", "plain", channel),
            ("at", "delta", at),
            ("queue", "plain", queue),
            ("publish", "delta", publish),
            ("how", "plain", how),
            ("tag", "source", tag),
            ("settled", "plain", settled),
            ("after", "plain", after),
        ],
    );
}

/// Packs the replica events. Returns the `[kind, node, group]` triples that the first column indexes.
fn replicas(packer: &mut Packer, log: &EventLog, unit: u64) -> Vec<[u32; 3]> {
    let mut numbers: BTreeMap<[u32; 3], usize> = BTreeMap::new();
    let mut sources = Vec::new();
    let mut last: Vec<(i64, i64)> = Vec::new();
    let mut columns: [Column; 4] = Default::default();
    let [source, at, what, more] = &mut columns;
    for ReplicaEvent { at_ns, node, group, kind, what: index, more: rest } in &log.replicas {
        let key = [*kind as u32, *node, *group];
        let number = *numbers.entry(key).or_insert_with(|| {
            sources.push(key);
            last.push((0, 0));
            sources.len() - 1
        });
        let (last_what, last_more) = &mut last[number];
        source.plain(number as u64);
        at.delta(at_ns / unit);
        what.delta_to(last_what, *index);
        more.delta_to(last_more, *rest);
    }
    let [source, at, what, more] = columns;
    let columns =
        vec![("source", "plain", source), ("at", "delta", at), ("what", "source", what), ("more", "source", more)];
    packer.table("replicas", columns);
    sources
}

fn disks(packer: &mut Packer, log: &EventLog) {
    let mut columns: [Column; 8] = Default::default();
    let [node, at, syncs, held, slowed, failed, stored, memory] = &mut columns;
    let mut on_disk = BTreeMap::new();
    let mut in_memory = BTreeMap::new();
    for sample in &log.disks {
        node.plain(sample.node.into());
        at.delta(sample.sample);
        syncs.plain(sample.syncs);
        held.plain(sample.held);
        slowed.plain(sample.slowed);
        failed.plain(sample.failed);
        stored.delta_to(on_disk.entry(sample.node).or_default(), sample.stored);
        memory.delta_to(in_memory.entry(sample.node).or_default(), sample.memory);
    }
    let [node, at, syncs, held, slowed, failed, stored, memory] = columns;
    let columns = vec![
        ("node", "plain", node),
        ("at", "delta", at),
        ("syncs", "plain", syncs),
        ("held", "plain", held),
        ("slowed", "plain", slowed),
        ("failed", "plain", failed),
        ("stored", "source", stored),
        ("memory", "source", memory),
    ];
    packer.table("disks", columns);
}

fn links(packer: &mut Packer, log: &EventLog) {
    let mut columns: [Column; 6] = Default::default();
    let [from, at, to, sent, dropped, delayed] = &mut columns;
    // The clients come first, then the nodes by number.
    let end = |end: u32| if end == LinkSample::CLIENTS { 0 } else { u64::from(end) + 1 };
    for sample in &log.links {
        from.plain(end(sample.from));
        at.delta(sample.sample);
        to.plain(end(sample.to));
        sent.plain(sample.sent);
        dropped.plain(sample.dropped);
        delayed.plain(sample.delayed);
    }
    let [from, at, to, sent, dropped, delayed] = columns;
    let columns = vec![
        ("from", "plain", from),
        ("at", "delta", at),
        ("to", "plain", to),
        ("sent", "plain", sent),
        ("dropped", "plain", dropped),
        ("delayed", "plain", delayed),
    ];
    packer.table("links", columns);
}

/// The greatest common divisor of all timestamps, usually one millisecond.
fn unit(log: &EventLog) -> u64 {
    let publishes = log.publishes.iter().flat_map(|publish| [Some(publish.at_ns), publish.outcome.map(|(_, at)| at)]);
    let receipts = log.receipts.iter().flat_map(|receipt| [Some(receipt.at_ns), receipt.settled.map(|(_, at)| at)]);
    let replicas = log.replicas.iter().map(|event| Some(event.at_ns));
    match publishes.chain(receipts).chain(replicas).flatten().fold(0, gcd) {
        0 => 1,
        unit => unit,
    }
}

fn gcd(a: u64, b: u64) -> u64 {
    if b == 0 { a } else { gcd(b, a % b) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_log_has_a_layout_too() {
        let packed = Packed::new(&EventLog::default());
        assert_eq!(packed.layout["tables"]["publishes"]["rows"], 0);
        assert_eq!(packed.layout["unit"], 1);
    }
}
