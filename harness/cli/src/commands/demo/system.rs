//! `ferret demo --system`: explores a worker and its payment service, and finds a double charge.

use ferret_reports::Verdict;

use super::{Demo, DemoError, Show, path_to_string};
use crate::files::layout::REPORT_FILE;

const SCENARIO: &str = include_str!("../../../scenarios/services/demo/payments.toml");
const WITH_KEY: &str = r#""--idempotency-key", "true""#;
const WITHOUT_KEY: &str = r#""--idempotency-key", "false""#;

impl Demo<'_, '_> {
    pub(super) fn run_system_stages(&mut self) -> Result<(), DemoError> {
        let file = self.output_path("ferret.toml");
        let scenario = path_to_string(&file);
        let found = path_to_string(&self.output_path("found"));
        let fixed = path_to_string(&self.output_path("fixed"));

        self.output.write(&file, SCENARIO.replace(WITH_KEY, WITHOUT_KEY))?;
        self.announce_stage(
            "Find. A worker takes orders from a queue, charges each one over HTTP, and then acks it. It retries after \
             every error, and passes its test without faults. Ferret breaks each message and each request in turn.",
        )?;
        self.run_command(&["explore", &scenario, "--out", &found], Show::All, Verdict::Violated)?;

        self.output.write(&file, SCENARIO)?;
        self.announce_stage(
            "Fix. The worker now sends an idempotency key, so a repeated request charges nothing. Ferret tries every \
             failure point again.",
        )?;
        self.run_command(&["explore", &scenario, "--out", &fixed], Show::Nothing, Verdict::Pass)?;
        writeln!(self.streams.out, "\nno failure point fails; report: {fixed}/{REPORT_FILE}")?;
        Ok(writeln!(self.streams.out, "\nfor your own system, beside its Compose file or Procfile: ferret init")?)
    }
}
