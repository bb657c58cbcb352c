//! Shrinks the failing run of an application to the steps that the failure needs.

use std::{collections::BTreeSet, io, path::Path, thread, time::Duration};

use ferret_app::internal::{mask_copy, programs_hash, unmask_copy};
use ferret_model::{Repro, Scenario, Spread, Step, Trigger, application::ProtocolTrigger};
use ferret_reports::{RunRecord, Verdict};
use ferret_search::shrink::shrink_steps;
use warren_types::text::quoted;

use super::{Search, Shrunk, unshrinkable_reason};
use crate::cli::{
    files::{build_id::build_id, writing::write_file},
    runner::{
        cpu_meter::CpuMeter,
        interrupt::Interrupt,
        run_thread::simulate_on_new_thread,
        simulate::{RunRequest, Simulate},
        ticker::now,
    },
    terminal::{escape::Shown, invalid::pluralize, streams::Streams, style::wrapped},
};

impl Search<'_> {
    /// Like [`Self::run`]. `first` is the scenario's run.
    pub(super) fn shrink_application<S: Simulate>(
        &self,
        first: RunRecord,
        simulate: &CpuMeter<'_, S>,
        interrupt: &Interrupt,
        streams: &mut Streams<'_>,
        out: &Path,
    ) -> io::Result<Shrunk> {
        let name = &self.scenario.name;
        let seed = self.seed;
        let began = now();
        let Some(goal) = first.violated().map(|it| it.name.clone()).find(|it| self.goal.is_none_or(|goal| goal == it))
        else {
            let why = match first.violated().next() {
                Some(other) => format!("another invariant is violated: shrink it with --invariant {}", other.name),
                None if first.verdict == Verdict::Pass => "nothing is violated, there is nothing to shrink".to_owned(),
                None => format!("{}: {}", unshrinkable_reason(first.verdict), first.reasons.join("; ")),
            };
            writeln!(streams.out, "{name} with seed {seed}: {why}")?;
            return Ok(Shrunk::NoFailure(first.verdict));
        };
        let reproduce = &|steps: &[String]| {
            let scenario = self.scenario.with_steps(steps, seed).ok()?;
            let record = simulate_on_new_thread(simulate, RunRequest::new(&scenario, seed), interrupt).record;
            let fails = record.violated().any(|result| result.name == goal);
            (fails && !interrupt.asked()).then_some(record)
        };
        let has_effect = |step: &&Step| first.faults.iter().any(|fault| fault.step == step.number && fault.bit);
        let write =
            |step: &Step| self.scenario.step(&Step { may_miss: step.may_miss && !has_effect(&step), ..step.clone() });
        let all: Vec<String> = self.scenario.steps.iter().map(write).collect();
        let effective: Vec<String> = self.scenario.steps.iter().filter(has_effect).map(write).collect();

        let mut best = first.clone();
        let mut tried = BTreeSet::new();
        let before = all.len();
        let mut first_failing = |candidates: Vec<Vec<String>>| {
            let mut fresh = candidates.into_iter().filter(|steps| tried.insert(steps.clone())).peekable();
            let may_continue = || !interrupt.asked() && began.elapsed() < self.budget;
            while may_continue() && fresh.peek().is_some() {
                let found = thread::scope(|scope| {
                    let start = |steps: Vec<String>| scope.spawn(move || Some((reproduce(&steps)?, steps)));
                    let runs: Vec<_> = fresh.by_ref().take(self.workers).map(start).collect();
                    runs.into_iter().find_map(|run| run.join().ok().flatten())
                });
                if let Some((record, steps)) = found {
                    best = record;
                    return Some(steps);
                }
            }
            None
        };
        let mut steps = shrink_steps(first_failing(vec![effective]).unwrap_or(all), &mut first_failing);
        if steps.len() > 1 {
            let remaining = self.scenario.steps.iter().filter(|step| steps.contains(&write(step)));
            let alone = remaining.flat_map(moved).map(|step| vec![write(&step)]).collect();
            steps = first_failing(alone).unwrap_or(steps);
        }
        let is_exact = reproduce(&steps).is_some_and(|again| again.trace_hash == best.trace_hash);
        self.write_reproducer(&steps, &goal, &best, out)?;

        let faults = pluralize(before as u64, "fault");
        let runs = tried.len() + 1;
        let seconds = began.elapsed().as_secs_f64();
        writeln!(
            streams.out,
            "shrunk            {name}  seed {seed}: {faults} → {} ({runs} runs in {seconds:.0} s{})",
            steps.len(),
            simulate.summary_suffix()
        )?;
        let style = streams.out_style;
        let reason = best.violated().find(|it| it.name == goal).map(|it| it.reason());
        writeln!(
            streams.out,
            "{}",
            style.bad(&wrapped("  still violated: ", &reason.unwrap_or_default(), style.width))
        )?;
        steps.iter().try_for_each(|step| writeln!(streams.out, "  {step}"))?;
        let file = quoted(&out.shown());
        if !is_exact && !interrupt.asked() {
            writeln!(
                streams.out,
                "  a second run differed; for the difference: ferret run {file} --verify-determinism"
            )?;
        }
        writeln!(streams.out, "  replay: ferret replay {file}")?;
        Ok(Shrunk::Written)
    }

    fn write_reproducer(&self, steps: &[String], goal: &str, record: &RunRecord, out: &Path) -> io::Result<()> {
        let scenario: Scenario =
            self.scenario.with_steps(steps, self.seed).map_err(|problems| io::Error::other(format!("{problems:?}")))?;
        let folder = out.parent().unwrap_or(Path::new(""));
        let mut text = scenario.text_for_folder(folder) + "\n[repro]\n";
        let programs = programs_hash(&scenario);
        let values = [goal, &record.trace_hash, build_id(), &programs, self.found_by];
        for (key, value) in ["violates", "trace", "build", "programs", "found-by"].into_iter().zip(values) {
            text += &format!("{key} = {}\n", toml::Value::from(value));
        }
        let faults = pluralize(steps.len() as u64, "fault");
        let text = mask_copy(&text, &scenario, folder);
        // The hash is that of the text as it is loaded, with its secrets.
        let loaded = unmask_copy(text.clone(), out, crate::cli::files::reading::read_text);
        let hash = Repro::hash_of(loaded.as_deref().unwrap_or(&text));
        write_file(out, format!("# Violates {goal} with {faults}.\n\n{text}text-hash = \"{hash}\"\n"))
    }
}

/// Returns `step` at other protocol events. A step often needs other steps only because they shift its moment.
fn moved(step: &Step) -> Vec<Step> {
    let Some(trigger) = step.trigger.as_ref().and_then(Trigger::as_protocol) else { return Vec::new() };
    let at = |(nth, at)| Step { trigger: Some(ProtocolTrigger { nth, ..trigger.clone() }.into()), at, ..step.clone() };
    let delays = [step.at, Spread::exactly(step.at.max + Duration::from_millis(5))];
    (1..=4).flat_map(|nth| delays.map(|delay| (nth, delay))).map(at).collect()
}
