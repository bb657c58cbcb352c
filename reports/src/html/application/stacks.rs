//! The section with all stacks of a failed run.

use ferret_record::{FrameOrigin, ProcessStacks, RunResult, Stack, StackFrame};
use maud::{Markup, html};

use crate::{
    ApplicationRecord,
    html::{
        fault_id,
        prose::prose,
        run::{NUMBER, sentence, sentence_case},
        time_link,
    },
    quantity::plural,
    stacks::{occasion, owners, shown},
};

const NAMES_SHOWN: usize = 20;

pub(in crate::html) fn stacks(run: &RunResult, application: &ApplicationRecord) -> Markup {
    html! {
        @if !application.stacks.is_empty() {
            section #stacks {
                h3 { "Stacks" }
                p.caption { "Taken in a replay. The innermost call comes first. The application's code is bold." }
                @for process in &application.stacks { (of_process(run, process)) }
            }
        }
    }
}

/// Renders the lines of [`summarize_stacks`](crate::stacks::summarize_stacks). A line that wraps keeps its indent.
pub(in crate::html) fn stack_summary(lines: &[String]) -> Markup {
    html! {
        @if !lines.is_empty() {
            ul.output.frames {
                @for line in lines {
                    li style={ "--indent:" (line.len() - line.trim_start().len()) "ch" } {
                        (prose(line.trim_start()))
                    }
                }
            }
        }
    }
}

fn of_process(run: &RunResult, process: &ProcessStacks) -> Markup {
    let fault = process.fault.and_then(|index| Some((index as usize, run.faults.get(index as usize)?)));
    let shown = shown(process);
    html! {
        article.cause.void {
            p { b { (process.process) } " " (occasion(run, process)) ", " (time_link(process.at_ns)) }
            @if let Some((index, fault)) = fault {
                p.faint { a href={ "#" (fault_id(NUMBER, index + 1)) } { (prose(&fault.description)) } }
            }
            @for note in &process.notes { p.note { (prose(&sentence(&sentence_case(note)))) } }
            @for it in &process.stacks { (stack(it, shown.contains(&it))) }
        }
    }
}

fn stack(stack: &Stack, is_open: bool) -> Markup {
    let main_frame = stack.own_frame().or(stack.library_frame()).or(stack.frames.first());
    let names: Vec<_> = stack.names.iter().map(String::as_str).filter(|name| !name.is_empty()).collect();
    html! {
        details.stack open[is_open] {
            summary { @if let Some(frame) = main_frame { code { (frame) } " " } span.faint { (owners(stack)) } }
            ol.output.frames { @for it in &stack.frames { (frame(it)) } }
            @if names.len() > 1 {
                p.caption {
                    (names[..names.len().min(NAMES_SHOWN)].join(", "))
                    @if names.len() > NAMES_SHOWN { ", and " (plural(names.len() - NAMES_SHOWN, "other")) }
                }
            }
        }
    }
}

fn frame(frame: &StackFrame) -> Markup {
    match frame.origin {
        FrameOrigin::Application => html! { li { b { (frame) } } },
        FrameOrigin::Library => html! { li { (frame) } },
        _ => html! { li.faint { (frame) } },
    }
}
