//! The Wilcoxon rank-sum test: decides whether one sample is significantly greater than another.
//!
//! The test uses only the order of the values, because metrics are not normally distributed over seeds. A latency may
//! be 10 ms for most seeds and 4 s for seeds that lose a leader.

/// Larger samples are reduced to this many values, evenly spaced in sorted order.
const VALUES_MAX: usize = 48;

/// Returns the exact one-sided p-value: the probability that `now` ranks at least this far above `was` if both come
/// from the same distribution.
pub(super) fn p_value_greater(was: &[f64], now: &[f64]) -> f64 {
    let was = downsample(was);
    let now = downsample(now);
    if was.is_empty() || now.is_empty() {
        return 1.0;
    }
    let mut all: Vec<f64> = was.iter().chain(&now).copied().collect();
    all.sort_unstable_by(f64::total_cmp);
    // Double the ranks, so that the average rank of tied values is an integer.
    let rank = |value: f64| all.partition_point(|one| *one < value) + all.partition_point(|one| *one <= value) + 1;
    let ranks: Vec<usize> = all.iter().map(|value| rank(*value)).collect();
    let sum: usize = now.iter().map(|value| rank(*value)).sum();
    // `ways[k][s]` counts the subsets of `k` values whose ranks sum to `s`.
    let largest: usize = ranks.iter().rev().take(now.len()).sum();
    let mut ways = vec![vec![0.0_f64; largest + 1]; now.len() + 1];
    ways[0][0] = 1.0;
    for rank in ranks {
        for chosen in (1..=now.len()).rev() {
            for sum in (rank..=largest).rev() {
                ways[chosen][sum] += ways[chosen - 1][sum - rank];
            }
        }
    }
    let of_all = &ways[now.len()];
    of_all[sum..].iter().sum::<f64>() / of_all.iter().sum::<f64>()
}

/// Returns the smallest possible result of [`p_value_greater`] for samples of these sizes.
pub(super) fn min_p_value(was: usize, now: usize) -> f64 {
    let was = was.min(VALUES_MAX);
    let now = now.min(VALUES_MAX);
    // Computes 1 / C(was + now, now).
    (1..=now).map(|place| place as f64 / (was + place) as f64).product()
}

fn downsample(values: &[f64]) -> Vec<f64> {
    let mut values = values.to_vec();
    if values.len() > VALUES_MAX {
        values.sort_unstable_by(f64::total_cmp);
        values = (0..VALUES_MAX).map(|place| values[(2 * place + 1) * values.len() / (2 * VALUES_MAX)]).collect();
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    fn near(one: f64, other: f64) -> bool {
        (one - other).abs() < 1e-12
    }

    #[test]
    fn p_value_matches_the_exact_permutation_count() {
        // One of the 20 ways to choose three of six.
        assert!(near(p_value_greater(&[1.0, 2.0, 3.0], &[4.0, 5.0, 6.0]), 1.0 / 20.0));
        assert!(near(p_value_greater(&[1.0, 2.0, 4.0], &[3.0, 5.0, 6.0]), 2.0 / 20.0));
        assert!(near(p_value_greater(&[4.0, 5.0, 6.0], &[1.0, 2.0, 3.0]), 1.0));
        // Equal values give no evidence of a difference.
        assert!(near(p_value_greater(&[7.0; 4], &[7.0; 3]), 1.0));
        assert!(near(p_value_greater(&[], &[1.0]), 1.0));
        // Of the ten pairs from 0, 0, 0, 5, 5, one contains both fives and six contain one five.
        assert!(near(p_value_greater(&[0.0, 0.0, 5.0], &[0.0, 5.0]), 7.0 / 10.0));
    }

    #[test]
    fn disjoint_samples_have_the_minimum_p_value() {
        for (was, now) in [(1, 1), (3, 3), (2, 16), (10, 6), (20, 2)] {
            let low = vec![1.0; was];
            let high = vec![2.0; now];
            assert!(near(p_value_greater(&low, &high), min_p_value(was, now)), "{was} {now}");
        }
    }

    #[test]
    #[ignore = "second tier: slow"]
    fn large_samples_are_distinguished_after_downsampling() {
        let sample = |from: u32| (0..5000).map(|n| f64::from(from + n)).collect::<Vec<_>>();
        assert!(p_value_greater(&sample(0), &sample(0)) > 0.4);
        assert!(p_value_greater(&sample(0), &sample(5000)) < 1e-12);
    }
}
