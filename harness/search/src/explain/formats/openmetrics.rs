//! Exports a run's counts, latency histograms and verdicts as OpenMetrics 1.0.0 text (the Prometheus format).
//!
//! Each sample is labelled with the scenario and the seed. Values are exact for that run, never rates or estimates.
//! Samples have no timestamp, because virtual time is meaningless in a database of wall-clock times.

use std::{
    collections::BTreeMap,
    io::{self, Write},
};

use ferret_engine::event_log;
use ferret_events::History;
use ferret_record::{EventLog, InvariantVerdict, Outcome, RunResult};
use ferret_scenario::text::visible;

/// Upper bounds of the latency buckets: the `le` label in seconds, and the value in nanoseconds.
const BUCKET_BOUNDS: [(&str, u64); 14] = [
    ("0.001", 1_000_000),
    ("0.002", 2_000_000),
    ("0.005", 5_000_000),
    ("0.01", 10_000_000),
    ("0.02", 20_000_000),
    ("0.05", 50_000_000),
    ("0.1", 100_000_000),
    ("0.2", 200_000_000),
    ("0.5", 500_000_000),
    ("1.0", 1_000_000_000),
    ("2.0", 2_000_000_000),
    ("5.0", 5_000_000_000),
    ("10.0", 10_000_000_000),
    ("30.0", 30_000_000_000),
];

type Labels<'a> = &'a [(&'a str, &'a str)];

/// Writes the run's metrics and returns the number of samples.
///
/// # Errors
/// Fails if writing to `out` fails.
pub fn write(out: &mut dyn Write, record: &RunResult, history: &History) -> io::Result<u64> {
    let seed = record.seed.to_string();
    let mut text =
        Exposition { out, run: [("scenario", &record.scenario.name), ("seed", &seed)], family: "", samples: 0 };
    run_info(&mut text, record)?;
    messages(&mut text, record)?;
    latencies(&mut text, record, &event_log(history))?;
    cluster(&mut text, record)?;
    invariant_results(&mut text, record)?;
    text.out.write_all(b"# EOF\n")?;
    Ok(text.samples)
}

fn run_info(text: &mut Exposition<'_>, record: &RunResult) -> io::Result<()> {
    let mut labels = vec![("trace_hash", record.trace_hash.as_str()), ("verdict", record.verdict().name())];
    labels.extend(record.sabotage.as_deref().map(|bug| ("sabotage", bug)));
    text.family("ferret_run", "info", "", "The run and its verdict.")?;
    text.sample("_info", &labels, 1)?;
    text.family("ferret_virtual_time_seconds", "gauge", "seconds", "How long the run lasted, in virtual time.")?;
    text.sample("", &[], Seconds(record.timeline.end_ns))?;
    text.family("ferret_trace_events", "counter", "", "Events that went into the trace hash.")?;
    text.sample("_total", &[], record.trace_events)
}

fn messages(text: &mut Exposition<'_>, record: &RunResult) -> io::Result<()> {
    let counts = &record.messages;
    text.family("ferret_publishes", "counter", "", "Attempts to publish that were handed to a socket.")?;
    text.sample("_total", &[], counts.published)?;
    text.family("ferret_publish_outcomes", "counter", "", "The outcome of each attempt to publish.")?;
    let outcomes = [
        ("confirmed", counts.confirmed),
        ("nacked", counts.nacked),
        ("returned", counts.returned),
        ("unknown", counts.unknown),
    ];
    for (outcome, count) in outcomes {
        text.sample("_total", &[("outcome", outcome)], count)?;
    }
    text.family("ferret_deliveries", "counter", "", "Deliveries and successful gets, including redeliveries.")?;
    text.sample("_total", &[("redelivered", "false")], counts.delivered - counts.redelivered.min(counts.delivered))?;
    text.sample("_total", &[("redelivered", "true")], counts.redelivered)?;
    text.family("ferret_settles", "counter", "", "Acks, rejects and nacks that clients sent.")?;
    text.sample("_total", &[], counts.settled)?;
    text.family("ferret_drained", "counter", "", "Messages that the final drain found in the queues.")?;
    text.sample("_total", &[], counts.drained)
}

fn latencies(text: &mut Exposition<'_>, record: &RunResult, log: &EventLog) -> io::Result<()> {
    // A publish without confirms has an unknown outcome at once.
    let confirms = log.publishes.iter().filter_map(|publish| match publish.outcome {
        Some((Outcome::Unknown, at)) if at == publish.at_ns => None,
        Some((_, at)) => Some(at - publish.at_ns),
        None => Some(record.timeline.end_ns.saturating_sub(publish.at_ns)),
    });
    let help = "From an attempt to publish to its outcome or timeout, in virtual time.";
    text.histogram("ferret_confirm_latency_seconds", help, confirms)?;
    let mut first: BTreeMap<(u32, u32), u64> = BTreeMap::new();
    for receipt in &log.receipts {
        if let Some(publish) = receipt.publish {
            first.entry((publish, receipt.queue)).or_insert(receipt.at_ns);
        }
    }
    let end_to_end = first.iter().map(|((row, _), at)| at.saturating_sub(log.publishes[*row as usize].at_ns));
    let help = "From a publish to the first receipt of its message from each queue, in virtual time.";
    text.histogram("ferret_end_to_end_latency_seconds", help, end_to_end)?;
    let help = "The longest time in which a queue served none of its waiting publishers or consumers.";
    text.family("ferret_unavailable_max_seconds", "gauge", "seconds", help)?;
    text.sample("", &[], Seconds(record.latency.unavailable_max_ns))?;
    // If no fault ended, omit the recovery time instead of reporting 0 s.
    if !record.latency.recovery_measured {
        return Ok(());
    }
    let help = "The longest part of an outage after the end of its fault.";
    text.family("ferret_recovery_max_seconds", "gauge", "seconds", help)?;
    text.sample("", &[], Seconds(record.latency.recovery_max_ns))
}

fn cluster(text: &mut Exposition<'_>, record: &RunResult) -> io::Result<()> {
    let timeline = &record.timeline;
    let mut terms: BTreeMap<&str, u64> = BTreeMap::new();
    // The leaders of a live run and of RabbitMQ are sampled, so they do not give the number of elections.
    let has_all_elections = record.broker_label().is_none();
    for span in timeline.leaders.iter().filter(|_| has_all_elections) {
        *terms.entry(&span.group).or_default() += 1;
    }
    text.family("ferret_elections", "counter", "", "How often a node became leader of a queue, or of the metadata.")?;
    for (group, count) in terms {
        text.sample("_total", &[("group", group)], count)?;
    }
    let help = "How long a node's process did not run, in virtual time.";
    text.family("ferret_node_down_seconds", "gauge", "seconds", help)?;
    for node in &timeline.nodes {
        let spans = timeline.down.iter().filter(|span| span.node == *node);
        let down = spans.map(|span| span.to_ns.unwrap_or(timeline.end_ns).saturating_sub(span.from_ns)).sum();
        text.sample("", &[("node", node)], Seconds(down))?;
    }
    let mut faults: BTreeMap<(&str, bool), u64> = BTreeMap::new();
    for fault in record.faults.iter().filter(|fault| fault.began_ns.is_some()) {
        *faults.entry((fault.kind.name(), fault.bit)).or_default() += 1;
    }
    text.family("ferret_faults", "counter", "", "Faults that began, and whether they had an effect.")?;
    for ((kind, bit), count) in faults {
        text.sample("_total", &[("kind", kind), ("effect", if bit { "true" } else { "false" })], count)?;
    }
    text.family("ferret_chaos_turns", "counter", "", "How often a chaos point fired.")?;
    for point in &record.chaos {
        text.sample("_total", &[("point", &point.point)], point.fired)?;
    }
    Ok(())
}

fn invariant_results(text: &mut Exposition<'_>, record: &RunResult) -> io::Result<()> {
    text.family("ferret_invariant", "stateset", "", "The verdict of an invariant.")?;
    for invariant in &record.invariants {
        for verdict in InvariantVerdict::ALL {
            let labels = [("invariant", invariant.name.as_str()), ("ferret_invariant", verdict.name())];
            text.sample("", &labels, u64::from(invariant.verdict() == verdict))?;
        }
    }
    text.family("ferret_checks", "counter", "", "How many items an invariant was checked on.")?;
    for invariant in &record.invariants {
        text.sample("_total", &[("invariant", &invariant.name)], invariant.shown_checked())?;
    }
    text.family("ferret_sometimes", "counter", "", "How often a coverage event occurred.")?;
    for sometimes in &record.sometimes {
        text.sample("_total", &[("event", &sometimes.name)], sometimes.count)?;
    }
    Ok(())
}

/// A writer of OpenMetrics text.
struct Exposition<'a> {
    out: &'a mut dyn Write,
    /// The labels of every sample.
    run: [(&'a str, &'a str); 2],
    family: &'static str,
    samples: u64,
}

impl Exposition<'_> {
    /// Starts a metric family. `name` must end with `unit`, which may be empty.
    fn family(&mut self, name: &'static str, kind: &str, unit: &str, help: &str) -> io::Result<()> {
        debug_assert!(name.ends_with(unit));
        self.family = name;
        writeln!(self.out, "# TYPE {name} {kind}")?;
        if !unit.is_empty() {
            writeln!(self.out, "# UNIT {name} {unit}")?;
        }
        writeln!(self.out, "# HELP {name} {help}")
    }

    fn sample(&mut self, suffix: &str, labels: Labels<'_>, value: impl std::fmt::Display) -> io::Result<()> {
        let labels = self.run.iter().chain(labels).map(|(name, value)| format!("{name}=\"{}\"", escaped(value)));
        let labels = labels.collect::<Vec<_>>().join(",");
        self.samples += 1;
        writeln!(self.out, "{}{suffix}{{{labels}}} {value}", self.family)
    }

    fn histogram(&mut self, name: &'static str, help: &str, values: impl Iterator<Item = u64>) -> io::Result<()> {
        let mut values: Vec<u64> = values.collect();
        values.sort();
        self.family(name, "histogram", "seconds", help)?;
        for (edge, nanos) in BUCKET_BOUNDS {
            self.sample("_bucket", &[("le", edge)], values.partition_point(|value| *value <= nanos))?;
        }
        self.sample("_bucket", &[("le", "+Inf")], values.len())?;
        self.sample("_count", &[], values.len())?;
        self.sample("_sum", &[], Seconds(values.iter().sum()))
    }
}

/// A duration in nanoseconds, displayed as seconds without loss of precision.
struct Seconds(u64);

impl std::fmt::Display for Seconds {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{:09}", self.0 / 1_000_000_000, self.0 % 1_000_000_000)
    }
}

/// Escapes a label value. OpenMetrics allows control characters, but they are escaped too, because a terminal would
/// interpret them.
fn escaped(value: &str) -> String {
    let lines: Vec<String> = value.split('\n').map(visible::escape_line).collect();
    lines.join("\n").replace('\\', r"\\").replace('"', r#"\""#).replace('\n', r"\n")
}
