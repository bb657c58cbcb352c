//! Captures the brokers' `tracing` output, tagged with the machine and the virtual time.
//!
//! Capturing only formats and stores events. It does not affect the run.

use std::{
    cell::Cell,
    fmt::{self, Write},
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
};

use ferret_events::Nanos;
use tracing::{Event, Metadata, Subscriber, dispatcher, field, span};

use super::{LogLine, MachineId};

thread_local! {
    /// The machine that is being polled on this thread, and the time.
    static CURRENT_MACHINE: Cell<Option<(MachineId, Nanos)>> = const { Cell::new(None) };
}

/// Attributes subsequent log events on this thread to `machine` at time `now`.
pub(super) fn set_current_machine(machine: MachineId, now: u64) {
    CURRENT_MACHINE.set(Some((machine, Nanos(now))));
}

/// Runs `f`, and returns its result with the lines that brokers logged on this thread, in order.
pub fn capture_logs<R>(f: impl FnOnce() -> R) -> (R, Vec<LogLine>) {
    let captured = Arc::new(Mutex::new(Vec::new()));
    let capture = LogCapture { captured: Arc::clone(&captured), spans: AtomicU64::new(1) };
    let result = dispatcher::with_default(&dispatcher::Dispatch::new(capture), f);
    let lines = captured.lock().map(|mut lines| std::mem::take(&mut *lines)).unwrap_or_default();
    (result, lines)
}

struct LogCapture {
    captured: Arc<Mutex<Vec<LogLine>>>,
    /// The next span id. Span data is not stored, because brokers create no spans.
    spans: AtomicU64,
}

impl Subscriber for LogCapture {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        ["warren", "ferret_clients::model"].iter().any(|it| metadata.target().starts_with(it))
            && *metadata.level() <= tracing::Level::DEBUG
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(self.spans.fetch_add(1, Ordering::Relaxed))
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn event(&self, event: &Event<'_>) {
        let Some((machine, at)) = CURRENT_MACHINE.get() else { return };
        let mut formatter = EventFormatter::default();
        event.record(&mut formatter);
        let text = format!("{}{}", formatter.message, formatter.fields);
        let line = LogLine { at, machine, level: event.metadata().level().as_str(), text };
        if let Ok(mut captured) = self.captured.lock() {
            captured.push(line);
        }
    }

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}

#[derive(Default)]
struct EventFormatter {
    message: String,
    fields: String,
}

impl field::Visit for EventFormatter {
    fn record_debug(&mut self, field: &field::Field, value: &dyn fmt::Debug) {
        // Writing to a string cannot fail.
        let _ = if field.name() == "message" {
            write!(self.message, "{value:?}")
        } else {
            write!(self.fields, " {}={value:?}", field.name())
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broker_logs_are_captured_with_machine_and_time() {
        let ((), lines) = capture_logs(|| {
            tracing::info!(target: "warren::test", "logged before a machine is set");
            set_current_machine(MachineId(2), 7);
            tracing::info!(target: "warren::test", term = 3, "became leader");
            tracing::info!(target: "elsewhere", "not a broker");
            tracing::trace!(target: "warren::test", "too fine");
        });
        let line = LogLine { at: Nanos(7), machine: MachineId(2), level: "INFO", text: "became leader term=3".into() };
        assert_eq!(lines, [line]);
    }
}
