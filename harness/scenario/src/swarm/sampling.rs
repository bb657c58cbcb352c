//! Random sampling for the swarm. It uses only integer arithmetic, so results are identical on every platform.

use rand::RngExt;
use rand_pcg::Pcg64;

pub(super) trait Sampling {
    fn one_in(&mut self, parts: u32) -> bool;

    fn one_of<T: Copy>(&mut self, all: &[T]) -> Option<T>;

    /// Returns a random number in `min..=max` on a logarithmic scale: `min..2*min` is as likely as `2*min..4*min`, and
    /// so on.
    fn log_uniform(&mut self, min: u64, max: u64) -> u64;

    fn coin(&mut self) -> bool {
        self.one_in(2)
    }

    fn pick<T: Copy, const N: usize>(&mut self, all: [T; N]) -> T {
        self.one_of(&all).expect("the array is not empty")
    }

    /// Returns a random duration range such as `50ms..100ms`. The upper bound comes from [`Self::log_uniform`], in
    /// milliseconds. The lower bound is half of it.
    fn duration_range(&mut self, min: u64, max: u64) -> String {
        let upper = self.log_uniform(min, max);
        format!("{}ms..{upper}ms", upper / 2)
    }
}

impl Sampling for Pcg64 {
    fn one_in(&mut self, parts: u32) -> bool {
        self.random_range(0..parts) == 0
    }

    fn one_of<T: Copy>(&mut self, all: &[T]) -> Option<T> {
        (!all.is_empty()).then(|| all[self.random_range(0..all.len())])
    }

    fn log_uniform(&mut self, min: u64, max: u64) -> u64 {
        let min = min.max(1);
        let doublings = (max / min).max(1).ilog2();
        let from = min << self.random_range(0..=doublings);
        self.random_range(from.min(max)..=(2 * from).min(max))
    }
}
