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

#[cfg(test)]
mod tests {
    #[test]
    fn most_seeds_share_the_start_of_the_first_in_their_block() {
        let seeds = [0, 1, 2, 15, 16, 17, 255, 256, 257, 300, u64::MAX];
        assert_eq!(seeds.map(super::start_seed), [0, 1, 1, 1, 16, 1, 1, 256, 257, 257, u64::MAX - 254]);
    }
}
