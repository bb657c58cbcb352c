//! The trigger that aims a fault at a step of the broker, and the scenarios of an exploration of the broker.

use toml_edit::Value;
use warren_platform::NodeId;

use crate::{
    Action, MachineFault, Problem, Scenario, Step, Target, Trigger, TriggerEvent,
    application::Moment,
    scenario_file::Section,
    step_table::{AfterTable, StepTable},
    steps::StepChecker,
    text::toml_writer::{entry, inline, string},
    trigger::span,
    values::At,
};

/// The nth step with this name that a node makes during the load.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub struct StepTrigger {
    pub node: NodeId,
    pub name: String,
    pub nth: u64,
}

impl StepTrigger {
    /// Returns the entry of a step.
    pub fn to_toml(&self) -> String {
        let node = entry("node", string(&self.node.to_string()));
        entry("after", inline(&[entry("step", self.nth), node, entry("name", string(&self.name))]))
    }
}

impl Step {
    pub fn step_trigger(&self) -> Option<&StepTrigger> {
        match &self.trigger {
            Some(Trigger::Happened(TriggerEvent::BrokerStep(trigger))) => Some(trigger),
            _ => None,
        }
    }
}

impl StepChecker<'_> {
    pub(crate) fn broker_step_trigger(&mut self, at: &At<AfterTable>, moment: Moment, nth: u64) -> Option<Trigger> {
        let table = &at.value;
        if moment == Moment::Before {
            let help = Some("write `after`".to_owned());
            self.problems.add(&at.span, "a `step` has no `before`", "a node cannot announce its steps", help);
            return None;
        }

        let others = [&table.to, &table.process, &table.queue, &table.exchange, &table.key].map(span);
        if let Some(span) = others.into_iter().flatten().chain(span(&table.redelivered)).next() {
            let help = Some("select steps with `node` and `name`".to_owned());
            self.problems.add(span, "this key does not apply to a `step`", "it selects other events", help);
        }

        let (Some(node), Some(name)) = (&table.node.0, table.name.value()) else {
            let help = "with `record-steps = true` under `[run]`, a run's report lists the names".to_owned();
            self.problems.add(&at.span, "a `step` needs `node` and `name`", "one of them is missing", Some(help));
            return None;
        };
        let Target::Node(id) = self.roles.target(&node.value, &node.span, self.problems)? else {
            let help = Some("name a node, such as `n1`".to_owned());
            self.problems.add(&node.span, "steps are counted on one node", "this is not the name of a node", help);
            return None;
        };
        Some(Trigger::Happened(TriggerEvent::BrokerStep(StepTrigger { node: id, name: name.clone(), nth })))
    }

    /// `kill-erlang-process` needs the trigger, which selects the process.
    pub(crate) fn check_erlang_process(&mut self, step: &Step, table: &StepTable) {
        let Action::Trouble { node, trouble: MachineFault::KillErlangProcess } = &step.action else { return };
        let is_of_trigger = step.step_trigger().is_some_and(|trigger| node[..] == [Target::Node(trigger.node)]);
        if !is_of_trigger || table.delay.0.is_some() {
            let help = "write `after = { step = 1, node = \"n1\", name = \"…\" }` with the same node, and no `delay`";
            let label = "it kills the process that has just made a step";
            self.problems.add(&step.span, "`kill-erlang-process` has no process to kill", label, Some(help.to_owned()));
        }
    }
}

impl Scenario {
    /// Returns whether the nodes report their steps.
    pub fn records_steps(&self) -> bool {
        self.run.records_steps || self.steps.iter().any(|step| step.step_trigger().is_some())
    }

    /// Returns the scenario with one seed, that records the broker's steps, and has `steps` (inline TOML tables) after
    /// its own. The swarm is removed, and so are the expectations that need the whole timeline.
    ///
    /// # Errors
    /// If a step is not valid in this scenario.
    pub fn with_further_steps(&self, steps: &[String], seed: u64) -> Result<Self, Vec<Problem>> {
        let mut file = self.file();
        file.remove_tables(&["swarm", "repro"]);
        file.remove(Section::Expect, &["sometimes", "violated"]);
        file.set(Section::Run, "record-steps", true);

        if !steps.is_empty() {
            // A step that does not parse becomes an empty table, which validation reports.
            let table = |step: &String| step.parse().ok().and_then(|value: Value| value.as_inline_table().cloned());
            file.add_steps(steps.iter().map(|step| table(step).unwrap_or_default()).collect());
        }
        file.set_sabotage(self.sabotage);
        file.set_seed(seed);
        file.tidy(Section::Run);
        file.validate(&self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(step: &str) -> Result<Scenario, String> {
        let text = format!(
            "version = 1\nname = 's'\nrun.duration = '9s'\ncluster.nodes = 3\nqueues = [{{ name = 'q' }}]\n\
             publishers = [{{ name = 'p', queue = 'q', rate = 1 }}]\ntimeline.steps = [{{ {step} }}]"
        );
        Scenario::parse("s.toml", &text).map_err(|problems| problems[0].message.clone())
    }

    #[test]
    fn a_step_with_the_trigger_is_written_as_it_was_read() {
        let scenario =
            parse("after = { step = 2, node = 'n3', name = 'a \"b\"' }, kill-erlang-process.node = 'n3', last = true");
        let scenario = scenario.unwrap();
        let again = Scenario::parse("s.toml", &scenario.to_toml()).unwrap();

        let expected = StepTrigger { node: NodeId(3), name: "a \"b\"".to_owned(), nth: 2 };
        assert_eq!(again.steps[0].step_trigger(), Some(&expected));
        assert!(again.steps[0].is_last);
        assert!(again.records_steps());
    }

    #[test]
    fn a_trigger_that_selects_no_single_step_is_refused() {
        let kill = "kill.node = 'n1'";
        let cases = [
            (format!("after = {{ step = 1, name = 'a' }}, {kill}"), "needs `node` and `name`"),
            (format!("after = {{ step = 1, node = 'any', name = 'a' }}, {kill}"), "counted on one node"),
            (format!("before = {{ step = 1, node = 'n1', name = 'a' }}, {kill}"), "has no `before`"),
            (format!("after = {{ confirmed = 1, node = 'n1' }}, {kill}"), "applies only to a `step`"),
            ("at = '1s', kill-erlang-process.node = 'n1'".to_owned(), "no process to kill"),
            ("after = { step = 1, node = 'n2', name = 'a' }, kill-erlang-process.node = 'n1'".to_owned(), "no process"),
        ];
        for (step, expected) in cases {
            let message = parse(&step).unwrap_err();
            assert!(message.contains(expected), "{step}: {message}");
        }
    }
}
