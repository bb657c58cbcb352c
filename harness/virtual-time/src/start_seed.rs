//! Decides which seeds share their start-up.
//!
//! A run has two seeds. The *start seed* decides everything until the timeline begins, and the run's own seed the rest.
//! The start seed is a function of the run's seed alone, so a seed means the same run in every command.

/// Each multiple of this starts with its own seed, so that a sweep still tries many start-ups.
const OWN_START_EVERY: u64 = 16;
/// The other seeds share the start-up of the first seed in their block of this size.
const BLOCK: u64 = 256;

pub(crate) fn start_seed(seed: u64) -> u64 {
    if seed.is_multiple_of(OWN_START_EVERY) { seed } else { first_of_block(seed) }
}

/// Returns the seed whose start-up most seeds of the block share. Its run without faults is the reference for all.
pub(crate) fn first_of_block(seed: u64) -> u64 {
    seed - seed % BLOCK + 1
}

/// Returns a seed of the same block whose start-up differs from that of the first. `nth` counts such seeds from 1.
pub(crate) fn with_other_start(seed: u64, nth: u64) -> u64 {
    seed - seed % BLOCK + nth * OWN_START_EVERY
}

/// Returns the idle time between the boot of RabbitMQ and the start of its clients. Seed 1 has none.
///
/// All seeds share one boot. Without a delay, they would meet the same phase of the nodes' periodic timers, and a race
/// with those would end alike in each.
pub(crate) fn start_delay(seed: u64) -> std::time::Duration {
    /// Successive seeds spread over the usual periods of 1 s and 5 s.
    const STRIDE_MS: u64 = 1_618;
    const DELAY_MAX_MS: u64 = 5_000;

    let turn = (seed >> 32) + (seed & u64::from(u32::MAX)) + DELAY_MAX_MS - 1;
    std::time::Duration::from_millis(turn * STRIDE_MS % DELAY_MAX_MS)
}

#[cfg(test)]
mod tests {
    #[test]
    fn seeds_start_at_different_phases_of_the_timers() {
        let delays: std::collections::BTreeSet<_> = (1..=100).map(super::start_delay).collect();
        assert_eq!(delays.len(), 100);
        assert!(super::start_delay(1).is_zero());
    }

    #[test]
    fn most_seeds_share_the_start_of_the_first_in_their_block() {
        let seeds = [0, 1, 2, 15, 16, 17, 255, 256, 257, 300, u64::MAX];
        assert_eq!(seeds.map(super::start_seed), [0, 1, 1, 1, 16, 1, 1, 256, 257, 257, u64::MAX - 254]);
    }
}
