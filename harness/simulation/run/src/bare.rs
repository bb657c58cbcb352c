//! Measures the simulation engine's overhead by replaying a run's packets without brokers or clients.

use std::time::{Duration, Instant};

use ferret_model::Scenario;
use ferret_sim::{BareTraffic, SimError, TraceEvent};

/// The result of replaying a run's packets without brokers or clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bare {
    pub packets: u64,
    /// Wall time, on one thread.
    pub wall: Duration,
}

/// Replays the packets of a recorded `trace` between `machines` otherwise idle machines, and measures the wall time.
///
/// # Errors
/// Returns the engine's error if the simulation fails.
pub fn bare(scenario: &Scenario, trace: &[TraceEvent], machines: usize) -> Result<Bare, SimError> {
    let latency = &scenario.run.net.latency;
    let latency = latency.min..latency.max.max(latency.min + Duration::from_millis(1));
    let traffic = BareTraffic::of(trace, machines, scenario.run.tick, latency)
        .with_clients_after(scenario.cluster.node_ids().chain(scenario.cluster.spare_ids()).count());
    #[expect(clippy::disallowed_methods, reason = "measuring wall time is what this is for")]
    let began = Instant::now();
    ferret_sim::run_isolated(1, || traffic.replay())??;
    Ok(Bare { packets: traffic.packets(), wall: began.elapsed() })
}
