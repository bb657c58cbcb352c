//! One piece of work, followed through an application: its sequence diagram, the output near the fault, and the ids
//! that a check printed.

mod align;
mod data;
mod diagram;
mod ids;
mod output;

use maud::{Markup, html};

pub(super) use self::ids::Ids;
use ferret_record::RunResult;

use super::{prose::prose_with, run::sentence};
use crate::ApplicationRecord;

/// The part of the first screen that shows the differing rows and the story. Empty without them.
pub(super) fn section(run: &RunResult, application: &ApplicationRecord) -> Markup {
    html! {
        @if let Some(data) = &application.data { (data::section(data, Ids::of(application))) }
        (story(run, application))
    }
}

fn story(run: &RunResult, application: &ApplicationRecord) -> Markup {
    let Some(story) = application.story.as_ref().filter(|story| !story.arrows.is_empty()) else {
        return Markup::default();
    };
    let ids = Ids::of(application);
    html! {
        section.story.alone[story.without_faults.is_empty()] #story {
            header {
                h3 { "What happened to " (ids.linked(&story.subject)) }
                @if !story.summary.is_empty() { " " p { (prose_with(&sentence(&story.summary), |part| ids.linked(part))) } }
            }
            (diagram::sides(run, story, ids))
            (output::near_fault(run, story, &application.processes, ids))
        }
    }
}
