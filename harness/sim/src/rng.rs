//! Seeded random numbers for the simulation. Each component has its own stream, so an extra draw in one component does
//! not affect the others.

use std::{ops::Range, time::Duration};

use rand::{Rng, SeedableRng};
use rand_pcg::Pcg64Mcg;

/// One stream of random numbers.
pub(super) struct SimRng {
    stream: u64,
    generator: Pcg64Mcg,
}

impl SimRng {
    /// Creates the random stream with id `stream` for the run with `seed`.
    pub(super) fn new(seed: u64, stream: u64) -> Self {
        let mixed = xxhash_rust::xxh3::xxh3_128_with_seed(&stream.to_le_bytes(), seed);
        Self { stream, generator: Pcg64Mcg::from_seed(mixed.to_le_bytes()) }
    }

    /// Continues with the stream of the same id for `seed`.
    pub(super) fn reseed(&mut self, seed: u64) {
        *self = Self::new(seed, self.stream);
    }

    pub(super) fn next(&mut self) -> u64 {
        self.generator.next_u64()
    }

    /// Returns `true` with the given probability. Consumes no random number if the probability is 0 or 1.
    pub(super) fn chance(&mut self, probability: f64) -> bool {
        if probability <= 0.0 {
            return false;
        }
        // An `f64` has 53 bits of precision.
        probability >= 1.0 || ((self.next() >> 11) as f64) < probability * (1_u64 << 53) as f64
    }

    /// Returns a random number below `bound`, or 0 if `bound` is 0. The bias is below 2⁻³² for bounds below 2³².
    pub(super) fn below(&mut self, bound: u64) -> u64 {
        ((u128::from(self.next()) * u128::from(bound)) >> 64) as u64
    }

    /// Samples the exponential distribution with mean 1.
    pub(super) fn exponential(&mut self) -> f64 {
        -(((self.next() >> 11) + 1) as f64 / (1_u64 << 53) as f64).ln()
    }

    /// Returns a random duration in `range`, or its start if the range is empty.
    pub(super) fn duration(&mut self, range: &Range<Duration>) -> Duration {
        let width = range.end.saturating_sub(range.start).as_nanos() as u64;
        range.start + Duration::from_nanos(self.below(width))
    }
}
