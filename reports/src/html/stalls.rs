//! The table of the longest stall of each client of an application.

use ferret_record::RunResult;
use maud::{Markup, html};

use super::{column, number_column, time_link};
use crate::quantity::{duration, instant};

pub(super) fn table(run: &RunResult) -> Markup {
    let stalls = &run.timeline.standstills;
    if stalls.is_empty() {
        return Markup::default();
    }
    html! {
        section #standstills {
            h3 { "Client stalls: disconnected or waiting for a confirm" }
            div.scroll.tall { table {
                thead { tr {
                    (column("Client")) (number_column("Longest")) (number_column("From")) (number_column("To"))
                    (column("Resumed"))
                } }
                tbody {
                    @for stall in stalls {
                        tr {
                            td { (stall.client) }
                            td.r { b { (duration(stall.lasted_ns())) } }
                            td.r { (time_link(stall.from_ns)) }
                            td.r { (instant(stall.to_ns)) }
                            td {
                                @if let Some(connection) = &stall.went_on_as { "as " (connection) }
                                @else if stall.went_on { "on the same connection" }
                                @else { b { "never" } }
                            }
                        }
                    }
                }
            } }
        }
    }
}
