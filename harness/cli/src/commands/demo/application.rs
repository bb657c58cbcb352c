//! `ferret demo --application`: finds, shrinks and replays a mistake in a Python application.

use ferret_reports::Verdict;
use ferret_scenario::Scenario;

use super::{Demo, DemoError, Show, path_to_string};
use crate::runner::simulation::{self, CannotSimulate};

const SCENARIO: &str = include_str!("../../../scenarios/services/demo/shop.toml");
const SHOP: &str = include_str!("../../../scenarios/services/demo/shop.py");
const CLIENT: &str = include_str!("../../../scenarios/services/demo/amqp.py");

/// Fails if this machine lacks Python or virtual time.
pub(super) fn check_support() -> Result<(), CannotSimulate> {
    simulation::check_support(&Scenario::parse("shop.toml", SCENARIO).expect("the demo's scenario is valid"))
}

impl Demo<'_, '_> {
    pub(super) fn run_application_stages(&mut self) -> Result<(), DemoError> {
        let [scenario, shop, minimal] = ["shop.toml", "shop.py", "shop.repro.toml"].map(|name| self.output_path(name));
        let with_mistake = |value| SHOP.replace("os.environ.get(\"MISTAKE\")", value);
        self.output.write(&scenario, SCENARIO)?;
        self.output.write(&self.output_path("amqp.py"), CLIENT)?;
        self.output.write(&shop, with_mistake("\"ack-early\""))?;
        let [scenario, minimal] = [&scenario, &minimal].map(|path| path_to_string(path));

        self.announce_stage(
            "Find. One Python process publishes orders, and another bills them. The second acks each order before it \
             has billed it. Both run in virtual time, and each seed draws other faults.",
        )?;
        let seed = self.find_seed(&["run", &scenario, "--swarm"])?;
        self.announce_stage("Shrink. Which of the faults does the failure need?")?;
        self.run_command(
            &["shrink", &scenario, "--swarm", "--seed", &seed, "--out", &minimal],
            Show::All,
            Verdict::Violated,
        )?;
        self.announce_stage("Replay. The processes send the same bytes at the same virtual times.")?;
        self.run_command(&["replay", &minimal], Show::All, Verdict::Violated)?;
        self.announce_stage("Fix. We change shop.py, so that it acks after the work.")?;
        self.output.write(&shop, with_mistake("None"))?;
        self.run_command(&["replay", &minimal], Show::All, Verdict::Pass)?;
        Ok(writeln!(self.streams.out, "\nfor your own application: ferret new shop --template services")?)
    }
}
