//! The layout of `ferret --help`: examples, the commands in groups, and the exit codes.

use std::fmt::Write;

use clap::Command;

const EXAMPLES: &str = "\
Test your queues in each kind of failure:
  ferret gate builtin:rabbitmq --definitions definitions.json
Rehearse an upgrade of RabbitMQ:
  ferret gate builtin:rabbitmq --definitions definitions.json --upgrade-from ~/rabbitmq-4.2.5
Test your services:
  ferret init             create ferret.toml from your Compose file or Procfile
  ferret explore          try a fault at each kind of message and request
  ferret demo --system    see an example, which needs nothing installed";

/// Each heading with its commands.
const GROUPS: [(&str, &[&str]); 6] = [
    ("Get started", &["demo", "doctor", "init", "new", "check"]),
    ("Run tests", &["run", "explore", "live", "judge", "images"]),
    ("Investigate a failure", &["explain", "shrink", "replay", "diff", "serve", "export"]),
    ("Continuous integration", &["gate", "baseline", "merge"]),
    ("Measure brokers and Ferret", &["load", "bench", "hunt"]),
    ("Reference", &["faults", "schema", "completions", "man"]),
];

const EXIT_CODES: &str = "\
Exit codes (the worst wins: 1 > 103 > 100 > 102 > 5 > 99 > 10 > 104):
    0  pass                             99  a threshold was crossed
    1  internal error                  100  an invariant or a check failed
    2  wrong usage                     102  undecided
    3  invalid scenario or policy      103  not deterministic
    4  nothing selected                104  vacuous: a fault had no effect, or something
    5  incomplete                           that must happen never did
   10  worse than the baseline";

/// Replaces the help of the top-level command, because clap lists all subcommands under one heading.
pub(super) fn with_overview(command: Command) -> Command {
    let header = command.get_styles().get_header();
    let literal = command.get_styles().get_literal();
    let width = command.get_subcommands().map(|verb| verb.get_name().len()).max().unwrap_or_default();

    let mut template = "{about}\n\n{before-help}{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        let _ = writeln!(template, "\n{header}{heading}:{header:#}");
        for name in names {
            let about = command.find_subcommand(name).and_then(Command::get_about).expect("a documented command");
            let _ = writeln!(template, "  {literal}{name:width$}{literal:#}  {about}");
        }
    }
    // clap adds this command later. It belongs to the last group.
    let _ = writeln!(template, "  {literal}{:width$}{literal:#}  Print the options and examples of a command", "help");
    let _ = write!(template, "\n{header}Options:{header:#}\n{{options}}{{after-help}}");

    command.before_help(EXAMPLES).after_help(EXIT_CODES).help_template(template)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_in_one_group() {
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        let mut verbs = crate::verbs();
        grouped.sort_unstable();
        verbs.sort();
        assert_eq!(grouped, verbs);
    }
}
