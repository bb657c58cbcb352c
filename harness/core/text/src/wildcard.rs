//! Patterns in which `*` matches any text.

/// Returns whether `pattern` matches all of `text`.
pub fn matches(pattern: &str, text: &str) -> bool {
    matches_by(pattern, text, |wanted, found| wanted == found)
}

/// Like [`matches()`], and `?` matches any one character.
pub fn matches_glob(pattern: &str, text: &str) -> bool {
    matches_by(pattern, text, |wanted, found| wanted == '?' || wanted == found)
}

/// Takes at most O(pattern length × text length) time, because it backtracks only to the last `*`.
fn matches_by(pattern: &str, text: &str, fits: fn(char, char) -> bool) -> bool {
    let mut pattern = pattern.chars();
    let mut text = text.chars();
    let mut last_star = None;
    loop {
        let wanted = pattern.next();
        if wanted == Some('*') {
            last_star = Some((pattern.clone(), text.clone()));
            continue;
        }

        let Some(found) = text.next() else { return wanted.is_none() };
        if !wanted.is_some_and(|wanted| fits(wanted, found)) {
            // The last star takes one more character.
            let Some((after_star, rest)) = &mut last_star else { return false };
            rest.next();
            pattern = after_star.clone();
            text = rest.clone();
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt;
    use rand_pcg::Pcg64;

    use super::*;

    fn matches_slowly(pattern: &[char], text: &[char]) -> bool {
        match pattern {
            [] => text.is_empty(),
            ['*', rest @ ..] => (0..=text.len()).any(|skipped| matches_slowly(rest, &text[skipped..])),
            [first, rest @ ..] => {
                text.first().is_some_and(|found| [*found, '?'].contains(first)) && matches_slowly(rest, &text[1..])
            }
        }
    }

    #[test]
    fn the_matcher_agrees_with_a_search_of_all_splits() {
        let mut rng = Pcg64::new(1, 1);
        let mut draw = |letters: &[char]| {
            Vec::from_iter((0..rng.random_range(0..7)).map(|_| letters[rng.random_range(0..letters.len())]))
        };
        for _ in 0..5_000 {
            let pattern = draw(&['a', 'é', '*', '?']);
            let text = draw(&['a', 'é']);
            let expected = matches_slowly(&pattern, &text);
            let [pattern, text] = [pattern, text].map(String::from_iter);
            assert_eq!(matches_glob(&pattern, &text), expected, "{pattern} {text}");
            assert_eq!(matches(&pattern, &text), expected && !pattern.contains('?'), "{pattern} {text}");
        }
    }

    #[test]
    fn many_stars_take_no_exponential_time() {
        assert!(!matches(&"a*".repeat(2_000), &("a".repeat(1_999) + "b")));
    }
}
