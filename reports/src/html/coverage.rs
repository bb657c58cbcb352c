//! The functions of RabbitMQ that a gate has not reached, by area and module.

use std::collections::BTreeMap;

use ferret_record::{FunctionCoverage, ModuleCoverage, RunResult};
use maud::{Markup, html};

use crate::coverage::{Reach, by_broker};

pub(super) fn section(runs: &[&RunResult]) -> Markup {
    html! {
        @for (broker, coverage) in by_broker(runs) {
            section {
                h2 { "Not reached in " (broker) }
                @for (area, modules) in by_area(&coverage) { (self::area(area, &modules)) }
                p.caption {
                    "No run with " code { "function-coverage" } " called these functions, so those runs cannot find a \
                     bug in them. A function that was called may still have branches that were not."
                }
            }
        }
    }
}

type Modules<'a> = Vec<(&'a str, &'a ModuleCoverage)>;

fn by_area(coverage: &FunctionCoverage) -> BTreeMap<&str, Modules<'_>> {
    let mut areas: BTreeMap<&str, Modules<'_>> = BTreeMap::new();
    for (name, module) in &coverage.0 {
        areas.entry(&module.area).or_default().push((name, module));
    }
    areas
}

fn area(name: &str, modules: &Modules<'_>) -> Markup {
    let reach = Reach::of(modules.iter().map(|(_, module)| *module));
    html! {
        article.cause {
            details {
                summary { h3 { (name) } span.times { "reached " (reach.describe()) } }
                @for (name, module) in modules.iter().filter(|(_, module)| !module.unreached.is_empty()) {
                    p {
                        strong { (name) } ": "
                        @for function in &module.unreached { code { (function) } " " }
                    }
                }
            }
        }
    }
}
