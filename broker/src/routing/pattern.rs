//! Patterns of policies and permissions. They are written for RabbitMQ, whose regular expressions are PCRE's.
//!
//! `fancy-regex` parses them. It also matches them, but backtracks as soon as a pattern has look-around, which can take
//! exponential time. So [`is_found`] picks an [`Engine`] for each pattern, and counts its work for [`MatchBudget`].

mod automaton;
mod budget;
mod class;

use std::{cell::RefCell, collections::BTreeMap};

use automaton::Automaton;
pub(crate) use budget::MatchBudget;
use fancy_regex::{Assertion, Expr, Regex, RegexBuilder};
pub(super) use warren_protocol::{compile_pattern, needs_rewriting};

/// Backtracking is tried with each of these step limits in turn, because `fancy-regex` does not report how many steps
/// it took. A match that exceeds the last limit counts as no match.
const BACKTRACK_LIMITS: [usize; 3] = [100, 1_000, 10_000];

/// How many bytes `fancy-regex` is assumed to scan in one step of a [`MatchBudget`].
const BYTES_SCANNED_PER_STEP: usize = 4;

/// The cache of compiled permission patterns is emptied at this many entries.
const REGEXES_MAX: usize = 1024;

/// The cache of engines is emptied at this estimated size.
const ENGINES_BYTES_MAX: usize = 64 << 20;

/// The estimated size of a compiled [`Regex`].
const REGEX_BYTES: usize = 32 << 10;

// Caches of pure functions, so nodes that share a thread in a simulation cannot affect each other through them.
thread_local! {
    static REGEXES: RefCell<BTreeMap<String, Option<Regex>>> = RefCell::default();
    static ENGINES: RefCell<Engines> = RefCell::default();
}

/// Whether a pattern from [`compile_pattern`] matches anywhere in `name`, in bounded time.
pub(crate) fn is_found(regex: &Regex, name: &str) -> bool {
    ENGINES.with_borrow_mut(|engines| {
        if let Some(engine) = engines.by_pattern.get(regex.as_str()) {
            return engine.is_match(regex, name);
        }
        if engines.bytes > ENGINES_BYTES_MAX {
            *engines = Engines::default();
        }
        let engine = Engine::new(regex.as_str());
        engines.bytes += regex.as_str().len() + engine.bytes();
        engines.by_pattern.entry(regex.as_str().to_owned()).or_insert(engine).is_match(regex, name)
    })
}

/// Whether `pattern` is valid and matches anywhere in `name`.
pub(super) fn is_match(pattern: &str, name: &str) -> bool {
    REGEXES.with_borrow_mut(|regexes| {
        if !regexes.contains_key(pattern) {
            if regexes.len() >= REGEXES_MAX {
                regexes.clear();
            }
            regexes.insert(pattern.to_owned(), compile_pattern(pattern).ok());
        }
        regexes[pattern].as_ref().is_some_and(|regex| is_found(regex, name))
    })
}

#[derive(Default)]
struct Engines {
    by_pattern: BTreeMap<String, Engine>,
    bytes: usize,
}

/// How a pattern is matched.
enum Engine {
    /// `fancy-regex` passes the whole pattern to the `regex` crate's engine, which takes linear time.
    Linear,
    /// The pattern has look-around. The result is exact and takes linear time.
    Automaton(Automaton),
    /// The pattern has backreferences, atomic groups or the like. Only names that pass `filter` are tried.
    Backtracking { filter: Option<Automaton>, attempts: Vec<(usize, Regex)> },
}

impl Engine {
    fn new(pattern: &str) -> Self {
        let expr = Expr::parse_tree(pattern).ok().map(|tree| tree.expr);
        if expr.as_ref().is_some_and(is_linear) {
            return Self::Linear;
        }
        match expr.as_ref().and_then(Automaton::new) {
            Some(automaton) if automaton.is_exact() => Self::Automaton(automaton),
            filter => {
                let attempt = |limit| Some((limit, RegexBuilder::new(pattern).backtrack_limit(limit).build().ok()?));
                Self::Backtracking { filter, attempts: BACKTRACK_LIMITS.into_iter().filter_map(attempt).collect() }
            }
        }
    }

    fn is_match(&self, regex: &Regex, name: &str) -> bool {
        match self {
            Self::Linear => {
                budget::charge(regex.as_str().len() + name.len());
                regex.is_match(name).unwrap_or(false)
            }
            Self::Automaton(automaton) => automaton.is_match(name),
            Self::Backtracking { filter: Some(filter), .. } if !filter.is_match(name) => false,
            Self::Backtracking { attempts, .. } => {
                let attempt = |(limit, regex): &(usize, Regex)| {
                    // Between two backtracking steps, the engine may scan the whole name.
                    budget::charge(limit * (name.len() / BYTES_SCANNED_PER_STEP + 1));
                    regex.is_match(name).ok()
                };
                attempts.iter().find_map(attempt).unwrap_or(false)
            }
        }
    }

    fn bytes(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Linear => 0,
                Self::Automaton(automaton) => automaton.bytes(),
                Self::Backtracking { filter, attempts } => {
                    filter.as_ref().map_or(0, Automaton::bytes) + attempts.len() * REGEX_BYTES
                }
            }
    }
}

/// Whether `fancy-regex` matches `expr` without backtracking.
fn is_linear(expr: &Expr) -> bool {
    use Assertion::{EndLine, EndText, StartLine, StartText};
    match expr {
        Expr::Empty | Expr::Any { .. } | Expr::Literal { .. } | Expr::Delegate { .. } => true,
        Expr::Assertion(assertion) => matches!(assertion, StartText | EndText | StartLine { .. } | EndLine { .. }),
        Expr::Concat(_) | Expr::Alt(_) | Expr::Group(_) | Expr::Repeat { .. } => expr.children_iter().all(is_linear),
        _ => false,
    }
}

#[cfg(test)]
mod tests;
