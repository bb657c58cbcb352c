use proptest::{prelude::*, sample::select, test_runner::RngSeed};

use super::{budget::steps_of, *};

const NOT_DLQ: &str = r"^([a-z]+\.?)+(?<!\.dlq)$";

#[test]
fn nested_repetition_with_look_around_takes_linear_time() {
    let long = "a".repeat(250);
    for (name, expected) in [(format!("{long}_"), false), (format!("{long}.dlq"), false), (format!("{long}.q"), true)] {
        let steps = steps_of(|| assert_eq!(is_match(NOT_DLQ, &name), expected, "{name}"));
        assert!(steps < 30 * 255, "{steps} steps");
    }
}

#[test]
fn a_match_behind_an_exponential_branch_is_found() {
    assert!(is_match(&format!("{NOT_DLQ}|_$"), &format!("{}_", "a".repeat(254))));
}

#[test]
fn backreferences_and_atomic_groups_keep_their_meaning() {
    let long = "a".repeat(127);
    for (pattern, fits, other) in [
        (r"^(\w+)\.\1$", &*format!("{long}.{long}"), &*format!("{long}.b{long}")),
        (r"^(?!(\w+)\.\1$)", "a.b", "a.a"),
        (r"(\w+)\.\1$", "billing.invoices.customer.retry.retry", "billing.invoices.customer.retry.later"),
        (r"^(?>ab|a)b", "abb", "ab"),
        (r"^(a)?(?(1)b|c)$", "ab", "ac"),
    ] {
        assert_eq!([fits, other].map(|name| is_match(pattern, name)), [true, false], "{pattern}");
    }
}

#[test]
fn exponential_backtracking_is_filtered_out_or_abandoned_and_spends_the_budget() {
    let pattern = r"^(([a-z]+\.?)+)(?<!x)-\1$";
    let name = "a".repeat(250);
    assert!(steps_of(|| assert!(!is_match(pattern, &name))) < 30 * 255);
    let budget = MatchBudget::for_one_tick();
    for _ in 0..2 {
        assert!(!budget.is_spent() && !is_match(pattern, &format!("{name}-b")));
    }
    assert!(budget.is_spent());
}

#[test]
fn thousands_of_ordinary_matches_fit_in_one_tick() {
    let budget = MatchBudget::for_one_tick();
    assert!((0..3_000).all(|number| is_match(r"^(?!amq\.).*", &format!("billing.invoices.retry.{number}"))));
    assert!(!budget.is_spent());
}

#[test]
fn a_huge_counted_repetition_is_not_expanded() {
    let tree = Expr::parse_tree(r"(?:(?:(?=a)b){60000}){60000}").expect("it is valid");
    assert!(Automaton::new(&tree.expr).is_none());
}

#[test]
fn pcre_literal_syntax_is_supported() {
    for (pattern, fits, other) in [(r"^[\w-.]+$", "a-b.c", "a,b"), (r"^(?!b)\Qa.b\E\d", "a.b1", "axb1")] {
        assert_eq!([fits, other].map(|name| is_match(pattern, name)), [true, false]);
        assert!(needs_rewriting(pattern));
    }
    assert!(!needs_rewriting(r"\w-\\Q") && compile_pattern("a\\").is_err());
}

/// Patterns that are built from `leaves` and groups that begin with one of `groups`.
fn patterns(leaves: &'static [&str], groups: &'static [&str]) -> impl Strategy<Value = String> {
    select(leaves).prop_map(str::to_owned).prop_recursive(4, 24, 3, move |inner| {
        let counts = select(&["*", "+", "?", "*?", "{2}", "{0,2}", "{2,}"][..]);
        prop_oneof![
            3 => prop::collection::vec(inner.clone(), 2..4).prop_map(|parts| parts.concat()),
            1 => (inner.clone(), inner.clone()).prop_map(|(a, b)| format!("(?:{a}|{b})")),
            1 => (inner.clone(), counts).prop_map(|(body, count)| format!("(?:{body}){count}")),
            3 => (select(groups), inner).prop_map(|(open, body)| format!("{open}{body})")),
        ]
    })
}

fn names() -> impl Strategy<Value = Vec<String>> {
    let chars = select(&['a', 'a', 'a', 'b', 'b', 'A', '.', '1', 'é', 'É', '\n', '\r'][..]);
    prop::collection::vec(prop::collection::vec(chars, 0..7).prop_map(String::from_iter), 30)
}

const LEAVES: &[&str] = &[
    "a",
    "a",
    "b",
    "ab",
    "é",
    r"\.",
    ".",
    "[ab]",
    "[^a]",
    r"\d",
    r"\s",
    "^",
    "$",
    r"\b",
    r"\B",
    r"\<",
    r"\>",
    r"\Z",
    r"\b{start-half}",
    r"\b{end-half}",
];
const GROUPS: &[&str] = &["(", "(?=", "(?!", "(?<=", "(?<!", "(?i:", "(?m:", "(?s:", "(?Rm:"];

/// Compares the automaton with `fancy-regex`, skipping names on which `fancy-regex` hits its backtracking limit.
fn compare(pattern: &str, names: &[String], must_be_exact: bool) -> Result<(), TestCaseError> {
    let Ok(regex) = Regex::new(pattern) else { return Ok(()) };
    let automaton = Automaton::new(&Expr::parse_tree(pattern)?.expr).expect("every construct is supported");
    prop_assert!(automaton.is_exact() || !must_be_exact);
    for name in names {
        let Ok(expected) = regex.is_match(name) else { continue };
        if expected || automaton.is_exact() {
            prop_assert_eq!(automaton.is_match(name), expected, "{:?} in {:?}", pattern, name);
        }
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn the_automaton_agrees_with_fancy_regex(pattern in patterns(LEAVES, GROUPS), names in names()) {
        compare(&pattern, &names, true)?;
    }

    #[test]
    fn the_filter_accepts_every_match(
        pattern in patterns(&["a", "b", ".", "^", "$", r"\1", r"\R", "a*+"], &["(?>", "(?=", "(?!", "(?<!"]),
        names in names(),
    ) {
        compare(&format!("([ab]+){pattern}"), &names, false)?;
    }
}
