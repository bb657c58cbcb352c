//! The inputs of a run's `[[load]]` tables: the order in which they are sent, and their receipts.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    mem,
    rc::Rc,
    time::Duration,
};

use ferret_analysis::outcome::{Part, Table, TableKind, Variant};
use ferret_app::{Launch, OutputSink, services::Receipt};
use ferret_scenario::{Scenario, application::Process};

/// More inputs than this are never reordered.
const INPUTS_MAX: u64 = 200;
/// In another order, the inputs are at least this far apart, so that the application handles one at a time.
const SPACING_MIN: Duration = Duration::from_millis(100);
/// In a shifted reference, a stub adds this to the numbers in its answers. A stored number is then known to be an id.
const STUB_OFFSET: &str = "10000000";
/// In a shifted reference, the loads begin this much later. That moves the times of the broker and of monotonic clocks.
const DELAY: Duration = Duration::from_secs(2);

pub(crate) struct Loads<'a> {
    scenario: &'a Scenario,
    variant: &'a Variant,
    /// In their usual order.
    inputs: Vec<Input<'a>>,
    /// By the name of the load.
    receipts: BTreeMap<&'a str, Rc<RefCell<Vec<Receipt>>>>,
    /// The loads that have started before.
    started: BTreeSet<&'a str>,
}

struct Input<'a> {
    load: &'a Process,
    number: u64,
}

impl<'a> Loads<'a> {
    pub fn new(scenario: &'a Scenario, variant: &'a Variant) -> Self {
        let loads = scenario.application.processes.iter().filter(|process| process.is_simple_load());
        let mut inputs = Vec::new();
        if loads.clone().map(|load| option(load, "--count")).sum::<u64>() <= INPUTS_MAX {
            for load in loads {
                inputs.extend((1..=option(load, "--count")).map(|number| Input { load, number }));
            }
        }
        inputs.sort_by_key(|input| (input.number - 1) * option(input.load, "--every-us"));

        Self { scenario, variant, inputs, receipts: BTreeMap::new(), started: BTreeSet::new() }
    }

    /// Returns how much longer the loads of the variant may take.
    pub fn extra_duration(&self) -> Duration {
        let delay = if self.is_delayed() { DELAY } else { Duration::ZERO };
        delay + self.spacing() * self.variant.order.len() as u32
    }

    /// Adds the options that a load or a stub needs in this run.
    pub fn adapt(&mut self, launch: &mut Launch) {
        let processes = &self.scenario.application.processes;
        let Some(process) = processes.iter().find(|process| process.name == launch.name) else { return };
        let mut add = |name: &str, value: &str| launch.words.extend([name.into(), value.into()]);

        if process.is_simple_load() && !self.variant.order.is_empty() {
            let mut previous = 0;
            for (slot, input) in (0..).zip(self.variant.order.iter().map(|index| &self.inputs[*index])) {
                if input.load.name == process.name {
                    let pause = self.spacing() * (slot - mem::replace(&mut previous, slot));
                    add("--send", &input.number.to_string());
                    add("--after-us", &pause.as_micros().to_string());
                }
            }
        }

        // An application may ignore an input that it has had before.
        if process.is_simple_load() && self.variant.repeats_load && !self.started.insert(&process.name) {
            add("--send", &(option(process, "--count") + 1).to_string());
            add("--after-us", "0");
        }

        if process.is_simple_load() && self.is_delayed() {
            add("--delay-us", &DELAY.as_micros().to_string());
        }

        match process.command.internal_verb() {
            Some("stub") if self.variant.is_shifted => add("--offset", STUB_OFFSET),
            Some("request") => {
                add("--receipts", "true");
                let receipts = Rc::clone(self.receipts.entry(&process.name).or_default());
                launch.output = without_receipts(Rc::clone(&launch.output), receipts);
            }
            _ => {}
        }
    }

    /// Returns the number of uncertain attempts of each input that a reference can reorder.
    pub fn failures(&self) -> Vec<usize> {
        let failures = |input: &Input<'_>| {
            let receipts = self.receipts.get(&*input.load.name)?.borrow();
            receipts.iter().find(|it| it.number == input.number).map(|it| it.uncertain_attempts)
        };
        self.inputs.iter().map(|input| failures(input).unwrap_or(0)).collect()
    }

    /// Returns a table for each load, with the answers to its accepted attempts.
    pub fn answers(&self) -> Vec<Part> {
        let mut parts = Vec::new();
        for (load, receipts) in &self.receipts {
            let row = |receipt: &Receipt| {
                let mut row = BTreeMap::from_iter([("request".to_owned(), receipt.number.to_string())]);
                row.insert("body".to_owned(), receipt.answer.clone());
                // With this column, the answer is never taken for that of another request.
                row.extend(receipt.is_repeated.then(|| ("repeated".to_owned(), "true".to_owned())));
                row
            };
            parts.push(Part::Table(Table {
                store: (*load).to_owned(),
                name: "answers".to_owned(),
                kind: TableKind::Answers,
                key: vec!["request".to_owned()],
                rows: receipts.borrow().iter().map(row).collect(),
                ..Table::default()
            }));
        }
        parts
    }

    fn is_delayed(&self) -> bool {
        self.variant.is_shifted && !self.inputs.is_empty()
    }

    fn spacing(&self) -> Duration {
        let intervals = self.inputs.iter().map(|input| Duration::from_micros(option(input.load, "--every-us")));
        intervals.fold(SPACING_MIN, Duration::max)
    }
}

fn option(load: &Process, name: &str) -> u64 {
    load.command.internal_option(name).find_map(|value| value.parse().ok()).unwrap_or(0)
}

/// Returns a sink that moves each receipt to `receipts`, and passes the other lines to `output`.
fn without_receipts(output: OutputSink, receipts: Rc<RefCell<Vec<Receipt>>>) -> OutputSink {
    let line = RefCell::new(Vec::new());
    Rc::new(move |bytes| {
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            line.borrow_mut().extend_from_slice(part);
            if !part.ends_with(b"\n") {
                continue;
            }

            let line = line.take();
            match Receipt::from_line(&line) {
                Some(receipt) => receipts.borrow_mut().push(receipt),
                None => output(&line),
            }
        }
    })
}
