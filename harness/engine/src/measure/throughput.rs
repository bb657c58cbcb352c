//! Finds the whole second of the load with the fewest confirms.

const SECOND_NS: u64 = 1_000_000_000;

#[derive(Default)]
pub(super) struct Throughput {
    /// When the first second begins.
    origin: Option<u64>,
    /// The number of confirms in each second since then.
    seconds: Vec<u32>,
}

impl Throughput {
    /// Lets the first second begin at `at`, unless it has already begun.
    pub(super) fn begin(&mut self, at: u64) {
        self.origin.get_or_insert(at);
    }

    pub(super) fn confirmed(&mut self, at: u64) {
        let Some(origin) = self.origin else { return };
        let second = usize::try_from((at - origin) / SECOND_NS).expect("a run is not that long");
        self.seconds.resize(self.seconds.len().max(second + 1), 0);
        self.seconds[second] += 1;
    }

    pub(super) fn min(&self, load_stopped: u64) -> Option<u32> {
        let seconds = load_stopped.saturating_sub(self.origin?) / SECOND_NS;
        (0..seconds as usize).map(|second| self.seconds.get(second).copied().unwrap_or(0)).min()
    }
}
