//! The upper limits of the options that count something. One table keeps them equal in all commands.

use std::ffi::OsStr;

use clap::{ArgMatches, Command, error::ErrorKind};

/// Each option with its largest value. The limits lie far above real use, and catch a slip of the keyboard before it
/// costs threads, memory or days. Options with a narrow range, such as `--nodes`, have it in their parser.
const LIMITS: [(&str, u64); 9] = [
    // Each job has several threads.
    ("jobs", 1024),
    // The results of all repetitions stay in memory.
    ("repeat", 10_000),
    ("rounds", 10_000),
    // The number of parts. Each one is a job in CI, and `merge` looks for each.
    ("partition", 10_000),
    // The same as for the seeds of a scenario.
    ("seeds", 1_000_000),
    ("max-fail", 1_000_000),
    // No broker takes so many messages in a second, or holds so many.
    ("rate", 100_000_000),
    ("in-flight", 10_000_000),
    ("backlog", 1_000_000_000),
];

/// Refuses a count above its limit. `matches` are the arguments that `command` has parsed.
pub(crate) fn check(command: &mut Command, matches: &ArgMatches) -> Result<(), clap::Error> {
    let Some((name, matches)) = matches.subcommand() else { return Ok(()) };
    let Some(verb) = command.find_subcommand_mut(name) else { return Ok(()) };

    for (option, limit) in LIMITS {
        let Some(argument) = verb.get_arguments().find(|argument| argument.get_long() == Some(option)) else {
            continue;
        };
        let values = matches.get_raw(argument.get_id().as_str()).into_iter().flatten();
        if let Some(value) = values.filter_map(OsStr::to_str).find(|value| count_of(value) > Some(limit)) {
            let message = format!("invalid value '{value}' for '{argument}': write at most {limit}");
            return Err(verb.error(ErrorKind::ValueValidation, message));
        }
    }
    Ok(())
}

/// Returns the count in a value such as `8` or `slice:2/8`.
fn count_of(value: &str) -> Option<u64> {
    value.rsplit('/').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Options whose number costs nothing.
    const UNLIMITED: [&str; 1] = ["seed"];

    fn is_refused(verb: &str, option: &str, count: u64) -> bool {
        // Only the value is under test, so no other argument is required.
        let optional =
            |verb: Command| verb.mut_args(|it| it.required(false).requires(clap::builder::Resettable::Reset));
        let mut command = crate::dispatch::command().mut_subcommand(verb, optional);
        let parsed = command.try_get_matches_from_mut(["ferret", verb, &format!("--{option}={count}")]);
        let error = parsed.and_then(|matches| check(&mut command, &matches)).err();
        error.is_some_and(|error| error.kind() == ErrorKind::ValueValidation)
    }

    #[test]
    fn every_count_of_every_command_has_a_limit() {
        let mut counts = 0;
        for verb in crate::dispatch::command().get_subcommands() {
            let is_count = |argument: &&clap::Arg| argument.get_value_names().is_some_and(|names| names[0] == "N");
            for option in verb.get_arguments().filter(is_count).filter_map(clap::Arg::get_long) {
                let verb = verb.get_name();
                assert_eq!(is_refused(verb, option, 4_000_000_000), !UNLIMITED.contains(&option), "{verb} --{option}");
                assert!(!is_refused(verb, option, 2), "{verb} --{option}");
                counts += 1;
            }
        }
        assert!(counts > LIMITS.len(), "{counts}");
    }
}
