//! Summarises the stacks of a failed run in a few lines, for the terminal and for the first screen of a page.

use ferret_record::{FrameOrigin, ProcessStacks, RunResult, Stack, StackFrame};

use crate::quantity::{instant, plural};

/// The summary has the first process of this many faults.
const FAULTS_SHOWN: usize = 2;
/// The number of stacks of a process at a fault, and at the end.
const STACKS_AT_FAULT: usize = 2;
const STACKS_AT_END: usize = 4;
const CALLERS_SHOWN: usize = 2;

/// Returns a heading for each of the most relevant processes, followed by indented lines about its stacks.
pub fn summarize_stacks(run: &RunResult, stacks: &[ProcessStacks]) -> Vec<String> {
    let (mut at_faults, at_end): (Vec<&ProcessStacks>, Vec<&ProcessStacks>) =
        stacks.iter().partition(|process| process.fault.is_some());
    at_faults.dedup_by_key(|process| process.fault);
    let last_faults = at_faults.split_off(at_faults.len().saturating_sub(FAULTS_SHOWN));
    // A process that a fault has hit is the likeliest to be stuck. Otherwise the summary has a second one.
    let was_hit = |first: &&ProcessStacks| last_faults.iter().any(|it| it.process == first.process);
    let shown_at_end = if at_end.first().is_some_and(was_hit) { 1 } else { 2 };
    let mut lines = Vec::new();
    for process in last_faults.into_iter().chain(at_end.into_iter().take(shown_at_end)) {
        lines.push(format!("{} {} ({}):", process.process, occasion(run, process), instant(process.at_ns)));
        lines.extend(shown(process).into_iter().flat_map(describe));
        lines.extend(process.notes.iter().map(|note| format!("  {note}")));
    }
    lines
}

/// Names the instant: "at the failure point", "at step 2" or "at the end".
pub(crate) fn occasion(run: &RunResult, process: &ProcessStacks) -> String {
    match process.fault.and_then(|fault| run.faults.get(fault as usize)) {
        Some(_) if run.faults.len() == 1 => "at the failure point".to_owned(),
        Some(fault) => format!("at step {}", fault.step),
        None => "at the end".to_owned(),
    }
}

/// Names the threads or tasks of a stack: "thread main", or "5 tasks".
pub(crate) fn owners(stack: &Stack) -> String {
    let owners = match &stack.names[..] {
        [name] => format!("{} {name}", stack.kind.noun()).trim_end().to_owned(),
        names => plural(names.len(), stack.kind.noun()),
    };
    if stack.is_writing { owners + ", writing to a socket" } else { owners }
}

/// Selects the stacks for the summary.
pub(crate) fn shown(process: &ProcessStacks) -> Vec<&Stack> {
    let has_code = |stack: &Stack| stack.own_frame().or(stack.library_frame()).is_some();
    let is_informative = |stack: &&Stack| has_code(stack) && !stack.is_idle_loop();
    let count = match process.stacks.first() {
        _ if process.fault.is_none() => STACKS_AT_END,
        Some(first) if first.is_writing => 1,
        _ => STACKS_AT_FAULT,
    };
    let shown: Vec<_> = process.stacks.iter().filter(is_informative).take(count).collect();
    if shown.is_empty() { process.stacks.iter().take(1).collect() } else { shown }
}

/// The application's innermost line comes first. Further lines say where a library waits, and where the call came from.
fn describe(stack: &Stack) -> Vec<String> {
    let owners = owners(stack);
    let Some(position) = stack.frames.iter().position(|frame| frame.origin == FrameOrigin::Application) else {
        let Some(frame) = stack.library_frame().or(stack.frames.first()) else { return Vec::new() };
        let is_caller = |it: &&StackFrame| it.origin == FrameOrigin::Library && it.file != frame.file;
        let caller = stack.frames.iter().find(is_caller).map(|caller| format!("    called from {caller}"));
        return [format!("  {frame} ({owners})")].into_iter().chain(caller).collect();
    };
    // Go's compiler inserts calls of the runtime for `select` and for channels.
    let callee = stack.frames[..position].last().filter(|frame| !frame.function.starts_with("runtime."));
    // The name of a Python decorator's inner function says nothing about the call.
    let callee = callee.filter(|frame| !frame.function.contains("<locals>"));
    let callee = callee.map(|frame| format!(", calling {}", frame.function));
    let own = format!("  {}{} ({owners})", stack.frames[position], callee.unwrap_or_default());
    let wait = stack.library_frame().filter(|_| !stack.is_writing).map(|frame| format!("    waits at {frame}"));
    // The innermost line can be in a wrapper of the application, such as its own `ack`.
    let own_frames = stack.frames[position..].iter().take_while(|frame| frame.origin == FrameOrigin::Application);
    let mut by_file: Vec<_> = own_frames.collect();
    by_file.dedup_by(|next, first| next.file == first.file);
    let callers = by_file.iter().skip(1).take(CALLERS_SHOWN).map(|caller| format!("    called from {caller}"));
    [own].into_iter().chain(wait).chain(callers).collect()
}
