//! Fisher's exact test, one-sided.

/// How many of a sample's runs are bad.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Share {
    pub(crate) bad: usize,
    pub(crate) all: usize,
}

/// Returns the probability that `now` has at least its number of bad runs, if both sides have the same distribution.
pub(crate) fn fisher_p_value(was: Share, now: Share) -> f64 {
    let bad = was.bad + now.bad;
    let good = was.all + now.all - bad;
    let first = ln_choose(bad, now.bad) + ln_choose(good, now.all - now.bad) - ln_choose(bad + good, now.all);

    // Each term of the hypergeometric distribution follows from the previous one.
    let mut term = first;
    let mut sum = first.exp();
    for drawn in now.bad..bad.min(now.all) {
        let gained = (bad - drawn) as f64 * (now.all - drawn) as f64;
        let lost = (drawn + 1) as f64 * (good + drawn + 1 - now.all) as f64;
        term += (gained / lost).ln();
        sum += term.exp();
    }
    sum.min(1.0)
}

fn ln_choose(all: usize, chosen: usize) -> f64 {
    (1..=chosen).map(|place| ((all - chosen + place) as f64 / place as f64).ln()).sum()
}
