//! Matches patterns with look-around in time proportional to the pattern's size times the name's length.
//!
//! The pattern and each look-around in it become a Thompson NFA. Without backreferences, whether a look-around holds
//! depends only on the position. One pass over the name finds all those positions: a forward pass for a look-behind,
//! and a backward pass with the reversed NFA for a look-ahead. Inner look-arounds run first.
//!
//! Backreferences, atomic groups and the like are replaced by something that matches more. The automaton is then only
//! a filter: it accepts every name that the pattern matches, and some others.

use std::collections::BTreeMap;

use fancy_regex::{Assertion, Expr, LookAround};

use super::{
    budget,
    class::{CharClass, holds},
};

/// The most nodes that a pattern may have after its counted repetitions are expanded.
const NODES_MAX: usize = 100_000;

/// An index into [`Automaton::states`].
type StateId = usize;

/// The accepting state of every pass.
const ACCEPT: StateId = 0;

/// The class of all characters.
const ANY: usize = 0;

pub(super) struct Automaton {
    states: Vec<State>,
    classes: Vec<CharClass>,
    /// The passes in execution order. The last pass matches the whole pattern.
    passes: Vec<Pass>,
    /// How many parts of the pattern were replaced by something that matches more.
    approximations: usize,
}

#[derive(Clone, Copy)]
enum State {
    Accept,
    Char { class: usize, next: StateId },
    Split(StateId, StateId),
    Assert { assertion: Assertion, next: StateId },
    Look { pass: usize, is_negated: bool, next: StateId },
}

#[derive(Clone, Copy)]
struct Pass {
    start: StateId,
    direction: Direction,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Forward,
    Backward,
}

impl Automaton {
    /// Compiles `expr`. Returns `None` if the pattern is too large, or has an unsupported construct such as a
    /// conditional or a backtracking verb.
    pub(super) fn new(expr: &Expr) -> Option<Self> {
        let states = vec![State::Accept];
        let classes = vec![CharClass::any()];
        let automaton = Self { states, classes, passes: Vec::new(), approximations: 0 };
        let mut compiler = Compiler { automaton, class_ids: BTreeMap::new(), nodes: 0 };
        compiler.pass(expr, Direction::Forward)?;
        Some(compiler.automaton)
    }

    /// Returns whether the automaton accepts exactly the names that the pattern matches, and no others.
    pub(super) fn is_exact(&self) -> bool {
        self.approximations == 0
    }

    pub(super) fn is_match(&self, name: &str) -> bool {
        let name: Vec<char> = name.chars().collect();
        let width = name.len() + 1;
        // One row for each pass: the positions at which it accepts.
        let mut accepted = vec![false; self.passes.len() * width];
        // For each state, the last cell of `accepted` for which it was visited.
        let mut visited = vec![usize::MAX; self.states.len()];
        let mut stack = Vec::new();
        let mut advanced = Vec::new();
        let mut steps = self.states.len();
        for (row, &Pass { start, direction }) in self.passes.iter().enumerate() {
            for offset in 0..width {
                let (position, ahead) = match direction {
                    Direction::Forward => (offset, name.get(offset)),
                    Direction::Backward => (name.len() - offset, name[..name.len() - offset].last()),
                };
                let cell = row * width + position;
                // A match may begin at any position.
                stack.push(start);
                while let Some(state) = stack.pop() {
                    steps += 1;
                    if std::mem::replace(&mut visited[state], cell) == cell {
                        continue;
                    }
                    match self.states[state] {
                        State::Accept => accepted[cell] = true,
                        State::Char { class, next } if ahead.is_some_and(|it| self.classes[class].contains(*it)) => {
                            advanced.push(next);
                        }
                        State::Split(first, second) => stack.extend([first, second]),
                        State::Assert { assertion, next } if holds(assertion, &name, position) => stack.push(next),
                        State::Look { pass, is_negated, next } if accepted[pass * width + position] != is_negated => {
                            stack.push(next);
                        }
                        State::Char { .. } | State::Assert { .. } | State::Look { .. } => {}
                    }
                }
                std::mem::swap(&mut stack, &mut advanced);
            }
        }
        budget::charge(steps);
        accepted[accepted.len() - width..].contains(&true)
    }

    pub(super) fn bytes(&self) -> usize {
        size_of_val(self.states.as_slice()) + self.classes.iter().map(CharClass::bytes).sum::<usize>()
    }
}

/// Builds states from last to first: each method takes the state that follows, and returns the state to begin with.
struct Compiler {
    automaton: Automaton,
    /// Indexes into [`Automaton::classes`], by source text.
    class_ids: BTreeMap<String, usize>,
    nodes: usize,
}

impl Compiler {
    /// Adds a pass, and returns its index.
    fn pass(&mut self, expr: &Expr, direction: Direction) -> Option<usize> {
        let start = self.compile(expr, direction, ACCEPT)?;
        self.automaton.passes.push(Pass { start, direction });
        Some(self.automaton.passes.len() - 1)
    }

    fn compile(&mut self, expr: &Expr, direction: Direction, next: StateId) -> Option<StateId> {
        self.nodes += 1;
        if self.nodes > NODES_MAX {
            return None;
        }
        match expr {
            Expr::Empty | Expr::KeepOut => Some(next),
            Expr::Literal { val, casei } if val.chars().count() != 1 => {
                let chars = val.chars().map(|it| Expr::Literal { val: it.to_string(), casei: *casei });
                self.compile(&Expr::Concat(chars.collect()), direction, next)
            }
            Expr::Any { .. } | Expr::Literal { .. } | Expr::Delegate { .. } => {
                let class = self.class(expr)?;
                Some(self.add(State::Char { class, next }))
            }
            &Expr::Assertion(assertion) => Some(self.add(State::Assert { assertion, next })),
            Expr::Group(child) => self.compile(child, direction, next),
            Expr::Concat(children) => {
                let prepend = |next, child| self.compile(child, direction, next);
                match direction {
                    Direction::Forward => children.iter().rev().try_fold(next, prepend),
                    Direction::Backward => children.iter().try_fold(next, prepend),
                }
            }
            Expr::Alt(children) => {
                let (first, others) = children.split_first()?;
                let first = self.compile(first, direction, next)?;
                others.iter().try_fold(first, |start, child| {
                    let branch = self.compile(child, direction, next)?;
                    Some(self.add(State::Split(start, branch)))
                })
            }
            Expr::Repeat { child, lo, hi, .. } if lo <= hi => self.repeat(child, *lo, *hi, direction, next),
            Expr::LookAround(child, kind) => self.look_around(child, *kind, next),
            Expr::AtomicGroup(child) => {
                self.automaton.approximations += 1;
                self.compile(child, direction, next)
            }
            Expr::Backref { .. } | Expr::SubroutineCall(_) | Expr::GeneralNewline { .. } => {
                self.automaton.approximations += 1;
                self.star(next, |compiler, again| Some(compiler.add(State::Char { class: ANY, next: again })))
            }
            _ => None,
        }
    }

    fn repeat(&mut self, child: &Expr, lo: usize, hi: usize, direction: Direction, next: StateId) -> Option<StateId> {
        let optional = if hi == usize::MAX {
            self.star(next, |compiler, again| compiler.compile(child, direction, again))?
        } else {
            (lo..hi).try_fold(next, |rest, _| {
                let once_more = self.compile(child, direction, rest)?;
                Some(self.add(State::Split(once_more, next)))
            })?
        };
        (0..lo).try_fold(optional, |rest, _| self.compile(child, direction, rest))
    }

    /// Any number of repetitions of `body`.
    fn star(&mut self, next: StateId, body: impl FnOnce(&mut Self, StateId) -> Option<StateId>) -> Option<StateId> {
        let again = self.add(State::Split(next, next));
        let start = body(self, again)?;
        self.automaton.states[again] = State::Split(start, next);
        Some(again)
    }

    fn look_around(&mut self, child: &Expr, kind: LookAround, next: StateId) -> Option<StateId> {
        let (direction, is_negated) = match kind {
            LookAround::LookAhead => (Direction::Backward, false),
            LookAround::LookAheadNeg => (Direction::Backward, true),
            LookAround::LookBehind => (Direction::Forward, false),
            LookAround::LookBehindNeg => (Direction::Forward, true),
        };
        let approximations = self.automaton.approximations;
        let pass = self.pass(child, direction)?;
        // The negation of a body that matches too much would match too little.
        if is_negated && self.automaton.approximations > approximations {
            return Some(next);
        }
        Some(self.add(State::Look { pass, is_negated, next }))
    }

    fn class(&mut self, expr: &Expr) -> Option<usize> {
        let mut source = String::new();
        expr.to_str(&mut source, 0);
        if let Some(id) = self.class_ids.get(&source) {
            return Some(*id);
        }
        let id = self.automaton.classes.len();
        self.automaton.classes.push(CharClass::parse(&source)?);
        self.class_ids.insert(source, id);
        Some(id)
    }

    fn add(&mut self, state: State) -> StateId {
        self.automaton.states.push(state);
        self.automaton.states.len() - 1
    }
}
