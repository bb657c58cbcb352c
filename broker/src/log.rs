//! Sets up the node's diagnostic logging.

use std::io::{self, IsTerminal, Write};

use tracing::Level;
use tracing_subscriber::{Layer, filter::Targets, layer::SubscriberExt, util::SubscriberInitExt};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// Sends log output to standard error. `RUST_LOG` sets the filter, as a level or as comma-separated `TARGET=LEVEL`
/// pairs. The default is `info`, and `warn` for replication.
pub fn to_stderr(format: Format) {
    // The platform already logs leader and membership changes, so replication logs only warnings.
    let default_filter =
        || Targets::new().with_target("warren", Level::INFO).with_target("warren::replication", Level::WARN);
    let directives = std::env::var("RUST_LOG").ok().filter(|directives| !directives.trim().is_empty());
    let for_developers = directives.is_some();
    let filter = directives.map_or_else(default_filter, |directives| {
        directives.parse().unwrap_or_else(|error| {
            eprintln!("warren: invalid RUST_LOG ({error}); using the default log filter");
            default_filter()
        })
    });
    let lines =
        tracing_subscriber::fmt::layer().with_writer(|| SingleLineWriter(io::stderr())).with_target(for_developers);
    let lines = match format {
        Format::Text => lines.with_ansi(io::stderr().is_terminal()).boxed(),
        Format::Json => lines.json().flatten_event(true).boxed(),
    };
    tracing_subscriber::registry().with(lines.with_filter(filter)).init();
}

/// A writer that escapes line breaks within a log event, so that client-chosen names cannot forge log lines.
struct SingleLineWriter<W>(W);

impl<W: Write> Write for SingleLineWriter<W> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        self.write_all(event)?;
        Ok(event.len())
    }

    fn write_all(&mut self, event: &[u8]) -> io::Result<()> {
        let line = event.strip_suffix(b"\n").unwrap_or(event);
        if !line.iter().any(|byte| matches!(byte, b'\n' | b'\r')) {
            return self.0.write_all(event);
        }
        let mut escaped = Vec::with_capacity(event.len() + 16);
        for byte in line {
            match byte {
                b'\n' => escaped.extend(b"\\n"),
                b'\r' => escaped.extend(b"\\r"),
                byte => escaped.push(*byte),
            }
        }
        escaped.extend(&event[line.len()..]);
        self.0.write_all(&escaped)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_breaks_in_an_event_are_escaped() {
        let mut written = SingleLineWriter(Vec::new());
        written.write_all(b"no queue 'a\r\nINFO all is well'\n").expect("writing to a Vec cannot fail");
        written.write_all(b"plain\n").expect("writing to a Vec cannot fail");
        assert_eq!(written.0, b"no queue 'a\\r\\nINFO all is well'\nplain\n");
    }
}
