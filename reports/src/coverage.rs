//! The functions of RabbitMQ that the runs of a gate have called together.

use std::collections::BTreeMap;

use ferret_record::{FunctionCoverage, ModuleCoverage, RunResult};

/// A number of functions, and how many of them were called.
#[derive(Clone, Copy, Default)]
pub(crate) struct Reach {
    pub reached: usize,
    pub functions: usize,
}

impl Reach {
    pub fn of<'a>(modules: impl IntoIterator<Item = &'a ModuleCoverage>) -> Self {
        let mut reach = Self::default();
        for module in modules {
            reach.reached += module.reached();
            reach.functions += module.functions;
        }
        reach
    }

    /// Returns a text such as `12 of 40 functions (30 %)`. The share is rounded down, so 100 % means all.
    pub fn describe(self) -> String {
        let Self { reached, functions } = self;
        let percent = reached * 100 / functions.max(1);
        let [reached, functions] = [reached, functions].map(|count| ferret_record::grouped(count as u64));
        format!("{reached} of {functions} functions ({percent} %)")
    }
}

/// Returns the coverage of each version of RabbitMQ on which a run has measured it.
pub(crate) fn by_broker(runs: &[&RunResult]) -> BTreeMap<String, FunctionCoverage> {
    let mut merged: BTreeMap<String, FunctionCoverage> = BTreeMap::new();
    for run in runs {
        if let Some((broker, coverage)) = run.scenario.rabbitmq().zip(run.coverage.as_ref()) {
            merged.entry(broker.clone()).or_default().merge(coverage);
        }
    }
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_share_is_100_percent_only_if_every_function_was_reached() {
        let module = |functions, unreached: &[&str]| ModuleCoverage {
            area: "Ra".to_owned(),
            functions,
            unreached: unreached.iter().map(|name| (*name).to_owned()).collect(),
        };
        let modules = [module(990, &[]), module(10, &["purge/1"])];
        assert_eq!(Reach::of(&modules).describe(), "999 of 1,000 functions (99 %)");
        assert_eq!(Reach::of(&modules[..1]).describe(), "990 of 990 functions (100 %)");
    }
}
