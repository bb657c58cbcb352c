//! The section of a gate's page that lists the differences between two releases.

use maud::{Markup, html};

use super::{badge, icon, overview, tone};
use crate::{
    Verdict,
    against::{BehaviourDifference, DifferenceStanding, ReleaseComparison},
    quantity::plural,
};

/// The further differences are folded, with only their names in view.
const OPEN_MAX: usize = 3;

pub(super) fn section(comparison: &ReleaseComparison) -> Markup {
    html! {
        @if !comparison.differences.is_empty() {
            section #differences {
                h2 { "Differences from " (comparison.older) }
                @for (index, difference) in comparison.differences.iter().enumerate() {
                    (card(comparison, difference, index < OPEN_MAX))
                }
            }
        }
    }
}

fn card(comparison: &ReleaseComparison, difference: &BehaviourDifference, is_open: bool) -> Markup {
    let verdict = match difference.standing {
        DifferenceStanding::New => Verdict::Violated,
        DifferenceStanding::Undecided => Verdict::Undecided,
        DifferenceStanding::Accepted => Verdict::Pass,
    };
    html! {
        article.cause.difference.(tone(verdict)) {
            details open[is_open && verdict != Verdict::Pass] {
                summary {
                    h3 {
                        @match difference.standing {
                            DifferenceStanding::New => span.badge.bad { (icon("bad")) "Differs" },
                            DifferenceStanding::Undecided => (badge(verdict)),
                            DifferenceStanding::Accepted => span.badge.warn { (icon("over")) "Accepted" },
                        }
                        " " (difference.name)
                    }
                    span.times.preview { (difference.subject) ": " (difference.older) " → " (difference.newer) }
                }
                pre { (comparison.listing(difference)) }
                (overview::command("Reproduce", &difference.replay))
                @if !difference.variants.is_empty() { p.caption { "These programs have the same effect:" } }
                @for steps in &difference.variants { pre { (steps.join("\n")) } }
                p.caption { "Seen in " (plural(difference.programs as usize, "generated program")) "." }
            }
        }
    }
}
