//! Turns the dumps of a command's processes into the stacks of a run's record.
//!
//! - `dumps` parses what each runtime prints.
//! - `sources` decides which frames are the application's own.

mod dumps;
mod sources;

use std::cmp::Reverse;

use ferret_app::{Secrets, StackPoint};
use ferret_record::{FrameOrigin, ProcessStacks, Stack};
use ferret_scenario::Scenario;
use ferret_supervisor::{Dump, DumpError, Runtime};

use self::sources::Sources;

/// The number of different stacks that are kept for one process.
const STACKS_MAX: usize = 200;
const TEXT_CHARACTERS_MAX: usize = 300;

const NODE_LIMIT: &str = "Node has a stack only for running code, and none for a callback or a promise that waits";
const INEXACT: &str =
    "the runtime answered only after other threads had continued, so their stacks may be a little late";

/// `dumps` has an entry for each process of `point`.
pub fn stacks_at(
    point: &StackPoint,
    scenario: &Scenario,
    dumps: Vec<Vec<Result<Dump, DumpError>>>,
    secrets: &Secrets,
) -> Vec<ProcessStacks> {
    let sources = Sources::new(scenario.working_directory());
    let of_process = |(name, dumps): (&String, Vec<_>)| {
        let mut process = ProcessStacks::new(name.clone(), point.fault, point.at_ns);
        add_dumps(&mut process, &dumps, &sources);
        mask(&mut process, secrets);
        process
    };
    point.processes.iter().zip(dumps).map(of_process).collect()
}

/// Returns the entries for an instant that has no stacks. `why` is a clause.
pub fn no_stacks_at(point: &StackPoint, why: &str) -> Vec<ProcessStacks> {
    let of_process = |name: &String| {
        let mut process = ProcessStacks::new(name.clone(), point.fault, point.at_ns);
        process.notes.push(format!("no stack, because {why}"));
        process
    };
    point.processes.iter().map(of_process).collect()
}

fn add_dumps(process: &mut ProcessStacks, dumps: &[Result<Dump, DumpError>], sources: &Sources) {
    let is_wrapper = |dump: &&Result<_, _>| matches!(dump, Err(DumpError::UnknownRuntime(_)));
    // A shell that has started the program is of no interest, and neither is a tool that the program runs.
    let known: Vec<_> = dumps.iter().filter(|dump| !is_wrapper(dump)).collect();
    let mut notes = Vec::new();
    for dump in if known.is_empty() { Vec::from_iter(dumps.last()) } else { known } {
        match dump {
            Ok(dump) => {
                let stacks = dumps::parse(dump, sources);
                notes.extend(limit_of(dump, &stacks));
                stacks.into_iter().for_each(|stack| merge(&mut process.stacks, stack));
            }
            Err(error) => notes.push(format!("no stack, because {error}")),
        }
    }
    process.stacks.sort_by_key(|stack| Reverse(relevance(stack)));
    if process.stacks.len() > STACKS_MAX {
        notes.push(format!("{} further stacks are left out", process.stacks.len() - STACKS_MAX));
        process.stacks.truncate(STACKS_MAX);
    }
    notes.sort();
    notes.dedup();
    process.notes = notes;
}

/// Says what the stacks of a dump do not show.
fn limit_of(dump: &Dump, stacks: &[Stack]) -> Option<String> {
    let has_own_frame = stacks.iter().any(|stack| stack.own_frame().is_some());
    let limit = match dump.runtime {
        Runtime::Node if !has_own_frame => NODE_LIMIT,
        Runtime::Go if stacks.is_empty() => "no stack, because the program handles SIGABRT or has GOTRACEBACK=none",
        _ if stacks.is_empty() => "no stack, because its runtime printed none",
        _ if !dump.is_exact => INEXACT,
        _ => return None,
    };
    Some(limit.to_owned())
}

fn merge(stacks: &mut Vec<Stack>, stack: Stack) {
    let is_same =
        |it: &&mut Stack| it.kind == stack.kind && it.is_writing == stack.is_writing && it.frames == stack.frames;
    match stacks.iter_mut().find(is_same) {
        Some(same) => same.names.extend(stack.names),
        None => stacks.push(stack),
    }
}

/// The criteria for the order of stacks, most important first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Relevance {
    has_own_frame: bool,
    is_writing: bool,
    /// A library waits for something other than input or a timer.
    is_in_library: bool,
}

fn relevance(stack: &Stack) -> Relevance {
    Relevance {
        has_own_frame: stack.own_frame().is_some() && !runs_event_loop(stack),
        is_writing: stack.is_writing,
        is_in_library: stack.library_frame().is_some() && !stack.is_idle_loop(),
    }
}

/// Returns whether the application's frames only start an event loop, whose tasks say more.
fn runs_event_loop(stack: &Stack) -> bool {
    let mut called = stack.frames.iter().take_while(|frame| frame.origin != FrameOrigin::Application);
    called.any(|frame| matches!(frame.file.as_str(), "asyncio/base_events.py" | "asyncio/runners.py"))
}

/// An application can put a password into the name of a thread or of a generated function.
fn mask(process: &mut ProcessStacks, secrets: &Secrets) {
    let mask = |text: &mut String| {
        let masked = secrets.mask(&text.replace(char::is_control, " "));
        *text = masked.chars().take(TEXT_CHARACTERS_MAX).collect();
    };
    process.notes.iter_mut().for_each(mask);
    for stack in &mut process.stacks {
        stack.names.iter_mut().for_each(mask);
        stack.frames.iter_mut().flat_map(|frame| [&mut frame.function, &mut frame.file]).for_each(mask);
    }
}
