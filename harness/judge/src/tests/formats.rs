//! Tests that an event history gets the same verdict in every format, and that this verdict matches a brute-force
//! search.

use super::*;

/// A client event: process, event type, operation and value.
type ClientEvent = (u32, &'static str, Verb, Value);

/// Builds the events and operations of three clients. At each step, an idle client invokes an operation and a busy
/// client completes its operation. After an unknown outcome, the client continues under a new process number. Reads of
/// nil are marked as failed, so that they are ignored.
fn build_events(steps: Vec<(u32, (Verb, Value, bool), Outcome)>) -> (Vec<ClientEvent>, Vec<Operation>) {
    let mut events: Vec<ClientEvent> = Vec::new();
    let mut operations: Vec<Operation> = Vec::new();
    let mut busy: [Option<usize>; 3] = [None; 3];
    let mut numbers = [0, 1, 2];
    for (client, (verb, value, _), outcome) in steps {
        let client = client as usize;
        let at = events.len() as u64;
        let Some(index) = busy[client].take() else {
            busy[client] = Some(operations.len());
            let event_value = if verb.has_result() { Value::Null } else { invocation_value(&value) };
            events.push((numbers[client], "invoke", verb, event_value));
            operations.push(operation(numbers[client], verb, value, (at, 0), Outcome::Unknown));
            continue;
        };
        let operation = &mut operations[index];
        let is_read_of_nothing = operation.verb == Verb::Read && operation.value.is_null();
        operation.outcome = if is_read_of_nothing && outcome == Outcome::Ok { Outcome::Failed } else { outcome };
        operation.end = (outcome != Outcome::Unknown).then_some(at);
        let (kind, event_value) = match outcome {
            Outcome::Ok => ("ok", operation.value.clone()),
            Outcome::Failed => ("fail", invocation_value(&operation.value)),
            Outcome::Unknown => ("info", invocation_value(&operation.value)),
        };
        events.push((numbers[client], kind, operation.verb, event_value));
        numbers[client] += if outcome == Outcome::Unknown { 3 } else { 0 };
    }
    (events, operations)
}

/// Returns `value` as it appears in an invocation, with the results of reads replaced by null.
fn invocation_value(value: &Value) -> Value {
    let mut value = value.clone();
    for step in value.as_array_mut().into_iter().flatten().filter(|step| step[0] == "r") {
        step[2] = Value::Null;
    }
    value
}

fn edn(value: &Value) -> String {
    match value {
        Value::Null => "nil".to_owned(),
        Value::Array(items) => format!("[{}]", items.iter().map(edn).collect::<Vec<_>>().join(" ")),
        Value::String(word) => format!(":{word}"),
        other => other.to_string(),
    }
}

fn render_events(events: &[ClientEvent], format: Format) -> String {
    let lines = events.iter().map(|(process, kind, verb, value)| {
        let verb = verb.name();
        let value_edn = edn(value);
        match format {
            Format::JepsenEdn => format!("{{:process {process}, :type :{kind}, :f :{verb}, :value {value_edn}}}"),
            Format::JepsenText => format!("{process}\t:{kind}\t:{verb}\t{value_edn}"),
            Format::Porcupine => format!("INFO  jepsen.util - {process}\t:{kind}\t:{verb}\t{value_edn}"),
            _ => json!({ "process": process, "type": kind, "f": verb, "value": value }).to_string(),
        }
    });
    lines.collect::<Vec<_>>().join("\n")
}

fn steps(
    kinds: impl Strategy<Value = (Verb, Value, bool)>,
) -> impl Strategy<Value = Vec<(u32, (Verb, Value, bool), Outcome)>> {
    proptest::collection::vec((0_u32..3, kinds, outcomes()), 0..=11)
}

fn agree(
    steps: Vec<(u32, (Verb, Value, bool), Outcome)>,
    model: ModelKind,
    initial: &Plain,
) -> Result<(), TestCaseError> {
    let (events, mut operations) = build_events(steps);
    operations.retain(|operation| operation.outcome != Outcome::Failed);
    if model == ModelKind::UnownedMutex {
        operations.iter_mut().for_each(|operation| operation.process = 0);
    }
    let expected = is_linearizable(&operations, initial);
    for format in [Format::JepsenEdn, Format::JepsenJson, Format::JepsenText] {
        let text = render_events(&events, format);
        let texts = match format {
            Format::JepsenEdn => vec![format!("[{text}]"), text],
            Format::JepsenJson => vec![format!("[{}]", text.replace('\n', ",\n")), text],
            _ => vec![text],
        };
        for text in texts {
            prop_assert!(events.is_empty() || detect(&text) == format, "{text}");
            let history =
                read("test", &text, format).map_err(|problems| TestCaseError::fail(format!("{problems:?}")))?;
            let options = Options { model: Some(model), ..Options::default() };
            let judged = judge("test", &text, &history, &options, &AtomicBool::new(false));
            let judged = judged.map_err(|problems| TestCaseError::fail(format!("{problems:?}\n{text}")))?;
            prop_assert_eq!(judged.verdict != Verdict::Violated, expected, "{:?}\n{}", judged, text);
            prop_assert!(judged.verdict != Verdict::Undecided, "{judged:?}");
        }
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: cases() / 2, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "second tier: slow"]
    fn registers_mean_the_same_in_every_format(
        steps in steps(prop_oneof![reads(Verb::Read), reads(Verb::Write), cas()])
    ) {
        let steps = steps.into_iter().map(|(client, (verb, value, _), outcome)| (client, (verb, value, false), outcome));
        agree(steps.collect(), ModelKind::CasRegister, &one())?;
    }

    #[test]
    #[ignore = "second tier: slow"]
    fn locks_mean_the_same_in_every_format(
        steps in steps(prop_oneof![Just((Verb::Acquire, Value::Null, false)), Just((Verb::Release, Value::Null, false))])
    ) {
        agree(steps, ModelKind::UnownedMutex, &one())?;
    }

    #[test]
    #[ignore = "second tier: slow"]
    fn counters_mean_the_same_in_every_format(steps in steps(prop_oneof![additions(&[1, 2]), sums()])) {
        agree(steps, ModelKind::Counter, &Plain(vec![json!(0)]))?;
    }

    #[test]
    #[ignore = "second tier: slow"]
    fn sets_mean_the_same_in_every_format(steps in steps(prop_oneof![additions(&[1, 2, 3]), elements()])) {
        agree(steps, ModelKind::Set, &Plain(vec![json!([])]))?;
    }

    #[test]
    #[ignore = "second tier: slow"]
    fn transactions_mean_the_same_in_every_format(steps in steps(transactions())) {
        agree(steps, ModelKind::MultiRegister, &Plain(vec![Value::Null; 3]))?;
    }
}
