//! Renderings of realistic, hostile and degenerate records.

mod application;
mod exploration;
mod formats;
mod gate;
mod html;
mod junit;
mod markdown;
mod overview;
mod sample;
mod schema;
mod stored;
mod story;
mod warnings;

/// A violated run with markup and control characters in every untrusted text.
fn hostile() -> ferret_reports::RunRecord {
    let hostile_text = || "</script><script>alert(1)</script>\"'&|`\n\u{0}\u{1b}[31m ]]> <!--".to_owned();
    let mut run = sample::violated(3);
    run.scenario.name = hostile_text();
    run.scenario.description = hostile_text();
    run.scenario.path = hostile_text();
    run.scenario.text = hostile_text();
    run.scenario.tags = vec![hostile_text()];
    run.sabotage = Some(hostile_text());
    run.trace_hash = hostile_text();
    run.replay = hostile_text();
    run.reasons = vec![hostile_text(), hostile_text()];
    for invariant in &mut run.invariants {
        invariant.name = hostile_text();
        invariant.promise = hostile_text();
        invariant.unit = hostile_text();
        invariant.explanation = Some(hostile_text());
        for event in &mut invariant.witness {
            event.who = hostile_text();
            event.what = hostile_text();
        }
    }
    for fault in &mut run.faults {
        fault.kind = hostile_text();
        fault.description = hostile_text();
        fault.effect = hostile_text();
    }
    for sometimes in &mut run.sometimes {
        sometimes.name = hostile_text();
    }
    for threshold in &mut run.thresholds {
        threshold.name = hostile_text();
        threshold.limit = hostile_text();
        threshold.measured = Some(hostile_text());
    }
    run.timeline.nodes = vec![hostile_text()];
    for client in &mut run.timeline.clients {
        client.name = hostile_text();
        client.role = hostile_text();
        for connection in &mut client.connections {
            connection.node = hostile_text();
        }
    }
    for leader in &mut run.timeline.leaders {
        leader.group = hostile_text();
        leader.node = hostile_text();
    }
    for down in &mut run.timeline.down {
        down.node = hostile_text();
        down.how = hostile_text();
    }
    run
}

/// A record with empty collections, a NaN duration and zero wall time.
fn degenerate() -> ferret_reports::RunRecord {
    let mut run = sample::passing(1);
    run.verdict = ferret_reports::Verdict::Internal;
    run.invariants.clear();
    run.faults.clear();
    run.sometimes.clear();
    run.thresholds.clear();
    run.scenario.text.clear();
    run.virtual_seconds = f64::NAN;
    run.wall_seconds = 0.0;
    run.timeline = ferret_reports::Timeline::default();
    run.latency = ferret_reports::Latency::default();
    run
}
