//! Finds the variables that a script, a source file or a setting refers to.
//!
//! A process reads a variable without a system call, so the supervisor cannot see it. Comparing the whole environment
//! would reject every result of another CI job.

use std::collections::BTreeSet;

use ferret_scenario::environment::is_of_run;

/// These describe the machine or the CI job, and differ between two jobs for one commit.
const OF_MACHINE: &str = "_ BUILD_ID BUILD_NUMBER BUILD_URL CI COLUMNS HOME HOSTNAME JAVA_HOME JOB_NAME LD_LIBRARY_PATH \
                          LOGNAME OLDPWD PATH PWD RABBITMQ_HOME SHELL SHLVL TEMP TERM TMP TMPDIR USER VIRTUAL_ENV WORKSPACE";
const MACHINE_PREFIXES: [&str; 8] =
    ["BUILDKITE_", "CIRCLE_", "CI_", "GITHUB_", "GITLAB_", "JENKINS_", "RUNNER_", "XDG_"];

/// Returns the words of `text` that may name a variable of the application. Most of them name none.
pub(super) fn referenced_variables(text: &str) -> BTreeSet<&str> {
    let mut names = BTreeSet::new();
    for line in text.lines() {
        // This covers `process.env.NAME` and `const { NAME } = process.env`.
        let mentions_environment = line.to_ascii_lowercase().contains("env");

        let mut position = 0;
        for piece in line.split_inclusive(is_separator) {
            let word = piece.trim_end_matches(is_separator);
            let before = &line[..position];
            position += piece.len();

            let is_expanded = before.ends_with('$') || before.ends_with("${");
            let is_upper_case = !word.contains(char::is_lowercase);
            // A line of an `env-file` that has only a name passes that variable on.
            let may_be_read = mentions_environment || before.ends_with(['"', '\'']) || word == line;
            if is_expanded || is_upper_case && may_be_read {
                names.insert(word);
            }
        }
    }

    names.retain(|name| !name.is_empty() && !is_of_run(name) && !is_of_machine(name));
    names
}

fn is_separator(c: char) -> bool {
    !c.is_ascii_alphanumeric() && c != '_'
}

fn is_of_machine(name: &str) -> bool {
    OF_MACHINE.split(' ').any(|known| known == name) || MACHINE_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}
