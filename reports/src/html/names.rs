//! Resolves the indices in the event log to names.

use ferret_record::RunResult;

use crate::{EventLog, Publish};

/// `pub-1/417`, or `pub-1/417.2` for the second attempt.
pub(super) fn message(run: &RunResult, publish: &Publish) -> String {
    let client = client(run, publish.client);
    match publish.attempt {
        0 | 1 => format!("{client}/{}", publish.sequence),
        attempt => format!("{client}/{}.{attempt}", publish.sequence),
    }
}

/// `pub-1/417`, or `pub-1/417 (attempt 2)`.
pub(super) fn in_account(run: &RunResult, publish: &Publish) -> String {
    let client = client(run, publish.client);
    match publish.attempt {
        0 | 1 => format!("{client}/{}", publish.sequence),
        attempt => format!("{client}/{} (attempt {attempt})", publish.sequence),
    }
}

pub(super) fn client(run: &RunResult, client: u32) -> &str {
    run.timeline.clients.get(client as usize).map_or("?", |lane| lane.name.as_str())
}

pub(super) fn node(run: &RunResult, node: u32) -> &str {
    run.timeline.nodes.get(node as usize).map_or("?", String::as_str)
}

/// The name of the client that owns the channel.
pub(super) fn client_of<'a>(run: &'a RunResult, log: &EventLog, channel: u32) -> &'a str {
    log.channels.get(channel as usize).map_or("?", |channel| client(run, channel.client))
}

/// The name of the node that the channel is connected to.
pub(super) fn node_of<'a>(run: &'a RunResult, log: &EventLog, channel: u32) -> &'a str {
    log.channels.get(channel as usize).map_or("?", |channel| node(run, channel.node))
}

/// The page of a sweep or a gate, as seen from that of one of its runs.
pub(super) const OVERVIEW: &str = "../../report.html";

/// Returns the id under which a run's page says why the cell of this queue fails the gate.
pub(super) fn cell_anchor(queue: &str) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'-';
    let parts =
        queue.bytes().map(|byte| if is_plain(&byte) { char::from(byte).to_string() } else { format!("_{byte:02x}") });
    format!("queue-{}", String::from_iter(parts))
}
