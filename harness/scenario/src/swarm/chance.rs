//! Random sampling for the swarm. It uses only integer arithmetic, so results are identical on every platform.

use rand::RngExt;
use rand_pcg::Pcg64;

pub(super) trait Chance {
    fn one_in(&mut self, parts: u32) -> bool;

    fn one_of<T: Copy>(&mut self, all: &[T]) -> Option<T>;

    /// Returns a random number in `min..=max` on a logarithmic scale: `min..2*min` is as likely as `2*min..4*min`, and
    /// so on.
    fn doubling(&mut self, least: u64, most: u64) -> u64;

    fn coin(&mut self) -> bool {
        self.one_in(2)
    }

    fn pick<T: Copy, const N: usize>(&mut self, all: [T; N]) -> T {
        self.one_of(&all).expect("the array is not empty")
    }

    /// Returns a random duration range such as `50ms..100ms`. The upper bound comes from [`Self::log_uniform`], in
    /// milliseconds. The lower bound is half of it.
    fn times(&mut self, least: u64, most: u64) -> String {
        let upper = self.doubling(least, most);
        format!("{}ms..{upper}ms", upper / 2)
    }
}

impl Chance for Pcg64 {
    fn one_in(&mut self, parts: u32) -> bool {
        self.random_range(0..parts) == 0
    }

    fn one_of<T: Copy>(&mut self, all: &[T]) -> Option<T> {
        (!all.is_empty()).then(|| all[self.random_range(0..all.len())])
    }

    fn doubling(&mut self, least: u64, most: u64) -> u64 {
        let least = least.max(1);
        let doublings = (most / least).max(1).ilog2();
        let from = least << self.random_range(0..=doublings);
        self.random_range(from.min(most)..=(2 * from).min(most))
    }
}
