//! Decides whether the broker's chaos points fire, from the seed and a configured rate, and counts the results.
//!
//! All points share one random stream. At rate zero no number is drawn, so adding a chaos point does not change runs
//! without chaos.

use std::cell::{Cell, RefCell};

use warren_platform::Chaos;

use super::rng::SimRng;

/// How often a chaos point was reached, and how often it fired.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChaosCount {
    pub asked: u64,
    pub fired: u64,
}

/// The id of the random stream for chaos points. It differs from the stream ids of all machines and the network.
const RNG_STREAM: u64 = u64::MAX - 1;

pub(super) struct ChaosPoints {
    rate: Cell<f64>,
    pub(super) rng: RefCell<SimRng>,
    counts: [Cell<ChaosCount>; Chaos::ALL.len()],
}

impl ChaosPoints {
    pub(super) fn new(seed: u64) -> Self {
        Self { rate: Cell::new(0.0), rng: RefCell::new(SimRng::new(seed, RNG_STREAM)), counts: Default::default() }
    }

    pub(super) fn set_rate(&self, rate: f64) {
        self.rate.set(rate);
    }

    pub(super) fn should_fire(&self, point: Chaos) -> bool {
        let rate = self.rate.get();
        if rate <= 0.0 {
            return false;
        }
        // Cap the probability: a point that always fired, for example to drop a message, would prevent all progress.
        let fires = self.rng.borrow_mut().chance((rate * point.likelihood()).min(LIKELIHOOD_MAX));
        let count = &self.counts[point as usize];
        let ChaosCount { asked, fired } = count.get();
        count.set(ChaosCount { asked: asked + 1, fired: fired + u64::from(fires) });
        fires
    }

    pub(super) fn counts(&self) -> Vec<(Chaos, ChaosCount)> {
        Chaos::ALL.into_iter().map(|point| (point, self.counts[point as usize].get())).collect()
    }
}

const LIKELIHOOD_MAX: f64 = 0.5;
