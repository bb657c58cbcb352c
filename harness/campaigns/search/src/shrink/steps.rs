//! Removes steps from a list, for users of the library. `ferret shrink` also moves steps, with [`super::timeline`].

/// With at most this many steps, every pair is tried.
const PAIRS_MAX: usize = 8;

/// Returns a small subset of `steps` that still fails. `first_failing` runs candidates in order, and returns the steps
/// of the first one that fails.
pub fn shrink_steps(
    mut steps: Vec<String>,
    mut first_failing: impl FnMut(Vec<Vec<String>>) -> Option<Vec<String>>,
) -> Vec<String> {
    while let Some(fewer) = first_failing(subsets(&steps)) {
        steps = fewer;
    }
    steps
}

/// Returns proper subsets, the smallest first.
fn subsets(steps: &[String]) -> Vec<Vec<String>> {
    let count = steps.len();
    let mut subsets = vec![Vec::new()];
    if count <= PAIRS_MAX {
        subsets.extend(steps.chunks(1).map(<[_]>::to_vec));
        subsets
            .extend((0..count).flat_map(|two| (0..two).map(move |one| vec![steps[one].clone(), steps[two].clone()])));
    }
    for size in std::iter::successors(Some(count.div_ceil(2).max(1)), |size| (*size > 1).then(|| size.div_ceil(2))) {
        subsets
            .extend((0..count).step_by(size).map(|from| [&steps[..from], &steps[count.min(from + size)..]].concat()));
    }
    subsets.retain(|subset| subset.len() < count);
    subsets
}

#[cfg(test)]
mod tests {
    #[test]
    fn exactly_the_needed_steps_remain() {
        for needed in [&[][..], &["7"], &["0", "29"], &["3", "4", "20"]] {
            let fails = |steps: &Vec<String>| needed.iter().all(|step| steps.iter().any(|it| it == step));
            let steps = (0..30).map(|number| number.to_string()).collect();
            assert_eq!(super::shrink_steps(steps, |candidates| candidates.into_iter().find(fails)), needed);
        }
    }
}
