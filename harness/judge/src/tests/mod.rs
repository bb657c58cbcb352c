//! Compares the checker of each model with a brute-force search, and fuzzes the parsers.
//!
//! `PROPTEST_CASES=100000 cargo test --release -p ferret --lib judge::` compares 100,000 histories per test.

mod formats;

use std::sync::atomic::AtomicBool;

use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::{history::Operation, model::Verb};

fn operation(process: u32, verb: Verb, value: Value, span: (u64, u64), outcome: Outcome) -> Operation {
    Operation {
        process,
        key: None,
        verb,
        value,
        refused: false,
        start: span.0,
        end: (outcome != Outcome::Unknown).then_some(span.0 + span.1),
        outcome,
        span: 0..0,
        lines: (1, 1),
    }
}

fn history(operations: Vec<Operation>) -> History {
    let names = |prefix: &str| (0..4).map(|number| format!("{prefix}{number}")).collect();
    let processes = names("p");
    let keys = names("k");
    // The other formats do not suit generated histories: JSON Lines rejects overlapping operations of one process, and
    // the Jepsen formats ignore reads of nil.
    let format = Format::Porcupine;
    History { format, operations, processes, keys, model: None, other_kinds: Vec::new(), skipped: 0 }
}

fn judged(history: &History, model: ModelKind) -> Judgement {
    // Override the initial value, which is `""` for Porcupine's key-value histories.
    let initial = (model == ModelKind::KeyValue).then_some(Value::Null);
    let options = Options { model: Some(model), initial, ..Options::default() };
    judge("test", "", history, &options, &AtomicBool::new(false)).expect("the operations fit the model")
}

/// The state of any model in the brute-force reference checker.
#[derive(Clone, Debug, PartialEq)]
struct Plain(Vec<Value>);

impl Plain {
    /// Returns all states that can result if `operation` takes effect in this state.
    fn after(&self, operation: &Operation) -> Vec<Plain> {
        let known = operation.outcome == Outcome::Ok;
        let value = &operation.value;
        let state = &self.0;
        let set = |value: Value| vec![Plain(vec![value])];
        let same = |fits: bool| if fits { vec![self.clone()] } else { vec![] };
        match operation.verb {
            Verb::Read | Verb::Get => same(!known || state[0] == *value),
            Verb::Add => match (&state[0], value) {
                (Value::Number(sum), Value::Number(amount)) => {
                    set(json!(sum.as_i64().zip(amount.as_i64()).map(|(a, b)| a + b)))
                }
                (held, _) => {
                    let mut elements = held.as_array().expect("a set").clone();
                    elements.push(value.clone());
                    elements.sort_by_key(Value::to_string);
                    elements.dedup();
                    set(elements.into())
                }
            },
            Verb::Write | Verb::Put => set(value.clone()),
            Verb::Delete => set(Value::Null),
            Verb::Append => set(json!(state[0].as_str().unwrap_or("").to_owned() + value.as_str().unwrap_or(""))),
            Verb::Cas => match state[0] == value[0] {
                true if !known || !operation.refused => set(value[1].clone()),
                false if !known || operation.refused => same(true),
                _ => vec![],
            },
            Verb::Enqueue | Verb::Dequeue if self.is_bag() => self.after_in_bag(operation),
            Verb::Enqueue => vec![Plain(state.iter().chain([value]).cloned().collect())],
            Verb::Dequeue if !known => vec![Plain(state.iter().skip(1).cloned().collect())],
            Verb::Dequeue if value.is_null() => same(state.is_empty()),
            Verb::Dequeue if state.first() == Some(value) => vec![Plain(state[1..].to_vec())],
            Verb::Dequeue => vec![],
            Verb::Drain => unreachable!("the caller splits a drain into steps"),
            Verb::Acquire if state[0].is_null() => set(json!(operation.process)),
            Verb::Release if state[0] == json!(operation.process) => set(Value::Null),
            Verb::Acquire | Verb::Release => vec![],
            Verb::Txn => {
                let mut next = self.clone();
                for access in value.as_array().expect("a transaction") {
                    let register = access[1].as_u64().expect("a register") as usize;
                    if access[0] == "append" {
                        next.0[register].as_array_mut().expect("a list").push(access[2].clone());
                    } else if access[0] == "w" {
                        next.0[register] = access[2].clone();
                    } else if known && next.0[register] != access[2] {
                        return vec![];
                    }
                }
                vec![next]
            }
        }
    }
}

/// Marks a state as an unordered queue. The marker is the first element, and the queued values follow.
const BAG: &str = "bag";

impl Plain {
    fn is_bag(&self) -> bool {
        self.0.first().is_some_and(|first| first == BAG)
    }

    /// Returns the state after dequeuing `value`, if that is possible. In a FIFO queue, `value` must be at the head.
    fn without(&self, value: &Value) -> Option<Plain> {
        let from = usize::from(self.is_bag());
        let place =
            self.0.iter().skip(from).position(|held| held == value).filter(|place| self.is_bag() || *place == 0)?;
        let mut left = self.0.clone();
        left.remove(from + place);
        Some(Plain(left))
    }

    fn after_in_bag(&self, operation: &Operation) -> Vec<Plain> {
        let value = &operation.value;
        let is_empty = self.0.len() == 1;
        let same = |fits: bool| if fits { vec![self.clone()] } else { vec![] };
        match operation.verb {
            Verb::Enqueue => vec![Plain(self.0.iter().chain([value]).cloned().collect())],
            _ if operation.outcome != Outcome::Ok && is_empty => same(true),
            _ if operation.outcome != Outcome::Ok => self.0[1..].iter().filter_map(|held| self.without(held)).collect(),
            _ if value.is_null() => same(is_empty),
            _ => self.without(value).into_iter().collect(),
        }
    }
}

/// Returns whether the operations are linearizable, by brute force. Each operation is tried next unless another ended
/// before it started.
fn is_linearizable(left: &[Operation], state: &Plain) -> bool {
    if left.iter().all(|operation| operation.end.is_none()) {
        return true;
    }
    let first_end = left.iter().filter_map(|operation| operation.end).min().unwrap_or(u64::MAX);
    (0..left.len()).filter(|&index| left[index].start <= first_end).any(|index| {
        let rest: Vec<Operation> =
            left.iter().enumerate().filter(|(i, _)| *i != index).map(|(_, o)| o.clone()).collect();
        match left[index].value.as_array().filter(|_| left[index].verb == Verb::Drain).map(Vec::as_slice) {
            // Dequeue the drain's first value, and treat the rest of the drain as another operation.
            Some([first, more @ ..]) => {
                let more = Operation { value: json!(more), ..left[index].clone() };
                let rest: Vec<Operation> = rest.into_iter().chain([more]).collect();
                state.without(first).is_some_and(|state| is_linearizable(&rest, &state))
            }
            Some([]) => state.0.len() == usize::from(state.is_bag()) && is_linearizable(&rest, state),
            None => state.after(&left[index]).iter().any(|next| is_linearizable(&rest, next)),
        }
    })
}

fn agrees(mut operations: Vec<Operation>, model: ModelKind, initial: Plain) -> Result<(), TestCaseError> {
    let verdict = judged(&history(operations.clone()), model);
    operations.retain(|operation| operation.outcome != Outcome::Failed);
    if model == ModelKind::UnownedMutex {
        operations.iter_mut().for_each(|operation| operation.process = 0);
    }
    let expected = is_linearizable(&operations, &initial);
    match verdict.verdict {
        Verdict::Violated => prop_assert!(!expected, "{verdict:?}"),
        Verdict::Holds | Verdict::Vacuous => prop_assert!(expected, "{verdict:?}"),
        other => prop_assert!(false, "{other:?}"),
    }
    // The prefix before the offending operation must be linearizable, and the prefix that includes it must not be. Skip
    // this check if several objects are violated, because the witness covers only one. Also skip it for queues and
    // lists, whose witnesses have a different form.
    let by_pattern = matches!(model, ModelKind::Queue | ModelKind::UnorderedQueue | ModelKind::ListAppend);
    if !by_pattern
        && verdict.violated.len() == 1
        && let [stuck] = verdict.offending.as_slice()
    {
        let all = history(operations.clone());
        let stuck = judged(&all, model).offending.first().copied().unwrap_or(*stuck);
        let horizon = operations[stuck].end.expect("an operation that must be placed");
        // Operations that have not ended by `horizon` may or may not have taken effect.
        let cut = |last: bool| -> Vec<Operation> {
            let before = operations.iter().filter(|operation| operation.start <= horizon);
            let ended = |end: &u64| *end < horizon || (last && *end == horizon);
            before.map(|operation| Operation { end: operation.end.filter(ended), ..operation.clone() }).collect()
        };
        prop_assert!(is_linearizable(&cut(false), &initial), "the prefix has an order");
        prop_assert!(!is_linearizable(&cut(true), &initial), "the offending operation can be linearized");
    }
    Ok(())
}

fn outcomes() -> impl Strategy<Value = Outcome> {
    prop_oneof![6 => Just(Outcome::Ok), 2 => Just(Outcome::Unknown), 1 => Just(Outcome::Failed)]
}

/// Generates up to six operations of the given kinds, with arbitrarily overlapping intervals.
fn operations(kinds: impl Strategy<Value = (Verb, Value, bool)>) -> impl Strategy<Value = Vec<Operation>> {
    let one = (0_u32..3, kinds, (0_u64..16, 0_u64..6), outcomes());
    let build = |(process, (verb, value, refused), span, outcome)| {
        // The checker does not accept drains with an unknown outcome.
        let outcome = if (verb, outcome) == (Verb::Drain, Outcome::Unknown) { Outcome::Ok } else { outcome };
        Operation { refused, ..operation(process, verb, value, span, outcome) }
    };
    proptest::collection::vec(one.prop_map(build), 0..=6)
}

fn small() -> impl Strategy<Value = Value> {
    prop_oneof![Just(Value::Null), Just(json!(1)), Just(json!(2))]
}

fn reads(verb: Verb) -> impl Strategy<Value = (Verb, Value, bool)> {
    small().prop_map(move |value| (verb, value, false))
}

fn cas() -> impl Strategy<Value = (Verb, Value, bool)> {
    (small(), small(), any::<bool>()).prop_map(|(from, to, refused)| (Verb::Cas, json!([from, to]), refused))
}

fn texts(verb: Verb, choices: &'static [&'static str]) -> impl Strategy<Value = (Verb, Value, bool)> {
    proptest::sample::select(choices).prop_map(move |text| (verb, json!(text), false))
}

fn transactions() -> impl Strategy<Value = (Verb, Value, bool)> {
    let access = (any::<bool>(), 0_u32..3, small());
    let access = access.prop_map(|(write, key, value)| json!([if write { "w" } else { "r" }, key, value]));
    proptest::collection::vec(access, 1..=2).prop_map(|list| (Verb::Txn, Value::Array(list), false))
}

fn queue_operations() -> impl Strategy<Value = (Verb, Value, bool)> {
    let value = prop_oneof![Just(json!(1)), Just(json!(2)), Just(json!(3))];
    let dequeued = prop_oneof![1 => Just(Value::Null), 4 => value.clone()];
    prop_oneof![
        value.prop_map(|value| (Verb::Enqueue, value, false)),
        dequeued.prop_map(|value| (Verb::Dequeue, value, false)),
    ]
}

fn drains() -> impl Strategy<Value = (Verb, Value, bool)> {
    proptest::collection::vec(1..=3, 0..=3).prop_map(|values| (Verb::Drain, json!(values), false))
}

/// Generates queue histories with distinct values, each dequeued at most once. They include drains and dequeues with an
/// unknown outcome.
fn distinct_queues(drains_max: usize) -> impl Strategy<Value = Vec<Operation>> {
    let span = || (0_u64..16, 0_u64..6);
    let drains = proptest::collection::vec((0_u64..16, 0_u64..16, any::<bool>()), drains_max.min(1)..=drains_max);
    let value = (span(), proptest::option::weighted(0.6, span()), any::<bool>());
    let values = proptest::collection::vec(value, 0..=3);
    let unknown_dequeues = proptest::collection::vec(span(), 0..=2);
    let empties = proptest::collection::vec(span(), 0..=1);
    let to_drain = proptest::collection::vec(proptest::option::weighted(0.8, 0..drains_max.max(1)), 3);
    (values, unknown_dequeues, empties, drains, to_drain).prop_map(
        |(values, unknown_dequeues, empties, drains, to_drain)| {
            let mut all = Vec::new();
            let mut drained = vec![Vec::new(); drains.len()];
            for (value, (add, remove, sure)) in values.into_iter().enumerate() {
                let outcome = if sure { Outcome::Ok } else { Outcome::Unknown };
                all.push(operation(0, Verb::Enqueue, json!(value), add, outcome));
                match to_drain[value].and_then(|drain| drained.get_mut(drain)) {
                    Some(drained) => drained.push(value),
                    None => all.extend(remove.map(|span| operation(1, Verb::Dequeue, json!(value), span, Outcome::Ok))),
                }
            }
            for (mut values, (start, took, backwards)) in drained.into_iter().zip(drains) {
                if backwards {
                    values.reverse();
                }
                all.push(operation(3, Verb::Drain, json!(values), (start, took), Outcome::Ok));
            }
            all.extend(
                unknown_dequeues
                    .into_iter()
                    .map(|span| operation(2, Verb::Dequeue, Value::Null, span, Outcome::Unknown)),
            );
            all.extend(empties.into_iter().map(|span| operation(2, Verb::Dequeue, Value::Null, span, Outcome::Ok)));
            all
        },
    )
}

fn one() -> Plain {
    Plain(vec![Value::Null])
}

/// Generates register histories in which each value is written once, by a write or a compare-and-set.
fn distinct_registers() -> impl Strategy<Value = Vec<Operation>> {
    let seen = || prop_oneof![1 => Just(Value::Null), 5 => (0_u64..4).prop_map(|value| json!(value))];
    let kind = prop_oneof![
        4 => seen().prop_map(|value| (Verb::Read, value, false)),
        3 => Just((Verb::Write, Value::Null, false)),
        2 => (seen(), proptest::bool::weighted(0.1)).prop_map(|(from, refused)| (Verb::Cas, json!([from, null]), refused)),
    ];
    operations(kind).prop_map(|mut operations| {
        let writers = operations.iter_mut().filter(|operation| operation.verb != Verb::Read);
        for (operation, value) in writers.zip(0_u64..) {
            match &mut operation.value {
                Value::Array(pair) => pair[1] = json!(value),
                written => *written = json!(value),
            }
        }
        operations
    })
}

fn additions(amounts: &'static [i64]) -> impl Strategy<Value = (Verb, Value, bool)> {
    proptest::sample::select(amounts).prop_map(|amount| (Verb::Add, json!(amount), false))
}

fn sums() -> impl Strategy<Value = (Verb, Value, bool)> {
    (0_i64..5).prop_map(|sum| (Verb::Read, json!(sum), false))
}

/// Generates a set read with a sorted result, which occasionally contains a duplicate.
fn elements() -> impl Strategy<Value = (Verb, Value, bool)> {
    let subset = proptest::sample::subsequence(vec![1, 2, 3], 0..=3);
    (subset, proptest::bool::weighted(0.03)).prop_map(|(mut elements, twice)| {
        elements.extend(elements.first().copied().filter(|_| twice));
        elements.sort_unstable();
        (Verb::Read, json!(elements), false)
    })
}

/// Generates transactions over two lists. Each value is appended to a list once, and most reads are plausible.
fn list_transactions() -> impl Strategy<Value = Vec<Operation>> {
    let seen = proptest::sample::subsequence((0_u64..5).collect::<Vec<_>>(), 0..=3);
    let seen = (seen, proptest::bool::weighted(0.2)).prop_map(|(mut seen, reversed)| {
        if reversed {
            seen.reverse();
        }
        json!(seen)
    });
    let step = (any::<bool>(), 0_u32..2, seen);
    let step = step.prop_map(|(append, list, seen)| json!([if append { "append" } else { "r" }, list, seen]));
    let kind = proptest::collection::vec(step, 1..=3).prop_map(|steps| (Verb::Txn, Value::Array(steps), false));
    operations(kind).prop_map(|mut operations| {
        let steps = operations.iter_mut().flat_map(|one| one.value.as_array_mut().expect("a transaction").iter_mut());
        let mut next = [0_u64; 2];
        for step in steps.filter(|step| step[0] == "append") {
            let list = step[1].as_u64().expect("a list") as usize;
            step[2] = json!(next[list]);
            next[list] += 1;
        }
        operations
    })
}

/// Generates transactions whose reads match a serial execution, except for at most one corrupted read.
fn likely_lists() -> impl Strategy<Value = Vec<Operation>> {
    (list_transactions(), proptest::option::weighted(0.5, (0_usize..6, 0_usize..3))).prop_map(
        |(mut operations, corrupted)| {
            let mut state = [Vec::new(), Vec::new()];
            let mut order: Vec<usize> = (0..operations.len()).collect();
            order.sort_by_key(|&index| (operations[index].start + operations[index].end.unwrap_or(99), index));
            for index in order {
                let failed = operations[index].outcome == Outcome::Failed;
                for step in operations[index].value.as_array_mut().expect("a transaction") {
                    let list = step[1].as_u64().expect("a list") as usize;
                    if step[0] == "r" {
                        step[2] = json!(state[list]);
                    } else if !failed {
                        state[list].push(step[2].clone());
                    }
                }
            }
            if let Some((index, place)) = corrupted
                && let Some(operation) = operations.get_mut(index)
                && let Some(step) = operation.value.get_mut(place).filter(|step| step[0] == "r")
            {
                step[2].as_array_mut().expect("a list").pop();
            }
            operations
        },
    )
}

/// Returns the number of histories per test: `PROPTEST_CASES`, or a default that keeps the tests fast.
fn cases() -> u32 {
    std::env::var("PROPTEST_CASES").ok().and_then(|cases| cases.parse().ok()).unwrap_or(5_000)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: cases(), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "second tier: slow"]
    fn a_register_of_distinct_values_is_judged_as_by_trying_all_orders(history in distinct_registers()) {
        agrees(history, ModelKind::CasRegister, one())?;
    }

    #[test]
    fn a_counter_is_judged_as_by_trying_all_orders(
        history in operations(prop_oneof![2 => additions(&[1]), 2 => sums()])
    ) {
        agrees(history, ModelKind::Counter, Plain(vec![json!(0)]))?;
    }

    #[test]
    #[ignore = "second tier: slow"]
    fn a_counter_of_any_steps_is_judged_as_by_trying_all_orders(
        history in operations(prop_oneof![2 => additions(&[1, 2, -1]), 2 => sums()])
    ) {
        agrees(history, ModelKind::Counter, Plain(vec![json!(0)]))?;
    }

    #[test]
    fn a_set_is_judged_as_by_trying_all_orders(
        history in operations(prop_oneof![3 => additions(&[1, 2, 3]), 2 => elements()])
    ) {
        agrees(history, ModelKind::Set, Plain(vec![json!([])]))?;
    }

    #[test]
    fn a_lock_without_owners_is_judged_as_by_trying_all_orders(
        history in operations(prop_oneof![texts(Verb::Acquire, &[""]), texts(Verb::Release, &[""])])
    ) {
        agrees(history, ModelKind::UnownedMutex, one())?;
    }

    #[test]
    #[ignore = "second tier: slow"]
    fn lists_are_judged_as_by_trying_all_orders(history in list_transactions()) {
        agrees(history, ModelKind::ListAppend, Plain(vec![json!([]); 2]))?;
    }

    #[test]
    #[ignore = "second tier: slow"]
    fn lists_that_are_almost_right_are_judged_as_by_trying_all_orders(history in likely_lists()) {
        agrees(history, ModelKind::ListAppend, Plain(vec![json!([]); 2]))?;
    }

    #[test]
    #[ignore = "second tier: slow"]
    fn a_register_is_judged_as_by_trying_all_orders(
        history in operations(prop_oneof![reads(Verb::Read), reads(Verb::Write)])
    ) {
        agrees(history, ModelKind::Register, one())?;
    }

    #[test]
    #[ignore = "second tier: slow"]
    fn a_compare_and_set_register_is_judged_as_by_trying_all_orders(
        history in operations(prop_oneof![reads(Verb::Read), reads(Verb::Write), cas(), cas()])
    ) {
        agrees(history, ModelKind::CasRegister, one())?;
    }

    #[test]
    #[ignore = "second tier: slow"]
    fn a_key_value_store_is_judged_as_by_trying_all_orders(
        history in operations(prop_oneof![
            texts(Verb::Get, &["", "a", "b", "ab", "aa", "ba"]),
            texts(Verb::Put, &["a", "b"]),
            texts(Verb::Append, &["a", "b"]),
            texts(Verb::Delete, &[""]),
        ])
    ) {
        agrees(history, ModelKind::KeyValue, one())?;
    }

    #[test]
    #[ignore = "second tier: slow"]
    fn several_registers_are_judged_as_by_trying_all_orders(history in operations(transactions())) {
        agrees(history, ModelKind::MultiRegister, Plain(vec![Value::Null; 3]))?;
    }

    #[test]
    fn a_mutex_is_judged_as_by_trying_all_orders(
        history in operations(prop_oneof![texts(Verb::Acquire, &[""]), texts(Verb::Release, &[""])])
    ) {
        agrees(history, ModelKind::Mutex, one())?;
    }

    #[test]
    #[ignore = "second tier: slow"]
    fn a_queue_is_judged_as_by_trying_all_orders(history in operations(queue_operations())) {
        agrees(history, ModelKind::Queue, Plain(vec![]))?;
    }

    #[test]
    #[ignore = "second tier: slow"]
    fn an_unordered_queue_is_judged_as_by_trying_all_orders(
        history in operations(prop_oneof![4 => queue_operations(), 1 => drains()])
    ) {
        agrees(history, ModelKind::UnorderedQueue, Plain(vec![json!(BAG)]))?;
    }

    #[test]
    fn an_unordered_queue_of_distinct_values_is_judged_as_by_trying_all_orders(history in distinct_queues(1)) {
        agrees(history, ModelKind::UnorderedQueue, Plain(vec![json!(BAG)]))?;
    }

    #[test]
    fn a_queue_of_distinct_values_is_judged_as_by_trying_all_orders(history in distinct_queues(0)) {
        agrees(history, ModelKind::Queue, Plain(vec![]))?;
    }

    #[test]
    #[ignore = "second tier: slow"]
    fn a_queue_with_drains_is_judged_as_by_trying_all_orders(
        history in operations(prop_oneof![3 => queue_operations(), 1 => drains()])
    ) {
        agrees(history, ModelKind::Queue, Plain(vec![]))?;
    }

    #[test]
    #[ignore = "second tier: slow"]
    fn a_queue_of_distinct_values_with_drains_is_judged_as_by_trying_all_orders(history in distinct_queues(2)) {
        agrees(history, ModelKind::Queue, Plain(vec![]))?;
    }

    #[test]
    #[ignore = "second tier: slow"]
    fn no_text_makes_a_reader_panic(text in "(\\PC|[\\[\\](){}:#_\"\\\\;, 0-9a-z\n]){0,60}") {
        let mut reader = crate::edn::Reader::new(&text);
        while let Ok(Some(_)) = reader.value() {}
        for format in Format::ALL {
            let _ = read("fuzz", &text, format);
        }
    }

    #[test]
    #[ignore = "second tier: slow"]
    fn no_history_made_of_its_words_makes_a_reader_panic(
        words in proptest::collection::vec(proptest::sample::select(vec![
            "{", "}", "[", "]", ":type", ":invoke", ":ok", ":process", "0", "nil", ":f", ":read", ":value", "\"x\"", "#_",
            "INFO jepsen.util - ", "\n", "\t", ":cas", "[1 2]", "#a", "\\a", "{\"process\":", "\"outcome\"", ":", ",", "1/2",
        ]), 0..30)
    ) {
        let text = words.join(" ");
        for format in Format::ALL {
            if let Ok(history) = read("fuzz", &text, format) {
                let _ = judge("fuzz", &text, &history, &Options::default(), &AtomicBool::new(false));
            }
        }
    }
}

#[test]
fn edn_is_read_as_the_values_it_stands_for() {
    let value = |text: &str| crate::edn::Reader::new(text).value();
    let text = r#"#x/y {:a [1 -2 +3 4N 1.5 2.0M nil true], "b" #{2 1}, c/d (\a \newline \u0041 "q\"\n") ; end
        #_ignored :e 123456789012345678901234567890 :f 1/3}"#;
    let expected = json!({
        "a": [1, -2, 3, 4, 1.5, 2.0, null, true],
        "b": [1, 2],
        "c/d": ["a", "\n", "A", "q\"\n"],
        "e": "123456789012345678901234567890",
        "f": "1/3",
    });
    assert_eq!(value(text), Ok(Some(expected)));
    for bad in ["[1", "{:a}", "}", "\"x", ":", "\"\\q\"", "12x", "#", "\\", "#_"] {
        assert!(value(bad).is_err(), "{bad}");
    }
    assert!(value(&"[".repeat(100_000)).is_err());
    assert!(value(&"#_".repeat(100_000)).is_err());
    assert!(value(&"#_ ".repeat(100_000)).is_err());
}
