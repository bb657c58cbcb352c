//! Recommends a release build when an unoptimized program has worked for a long time.

use std::{ffi::OsStr, thread, time::Duration};

const PATIENCE: Duration = Duration::from_secs(30);
const ADVICE: &str = "this build is not optimized, and several times slower than it could be. For long work, use \
                      `cargo run --release --`, or `cargo install --path harness --locked`";

/// Calls `print` once if the command `verb` still runs after a while.
#[expect(clippy::disallowed_methods, reason = "the advice depends on real time, and no run sees it")]
pub(super) fn advise(verb: Option<&OsStr>, print: fn(&str)) {
    if needs_advice(ferret_run::OPT_LEVEL, verb) {
        thread::spawn(move || {
            thread::sleep(PATIENCE);
            print(ADVICE);
        });
    }
}

/// The other commands are quick, or mostly wait.
fn needs_advice(opt_level: &str, verb: Option<&OsStr>) -> bool {
    let computing = ["run", "gate", "hunt", "explore", "shrink", "bench", "load", "judge"];
    opt_level == "0" && computing.iter().any(|name| verb == Some(OsStr::new(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unoptimized_program_that_computes_gives_advice() {
        let advises = |level, verb: &str| needs_advice(level, Some(verb.as_ref()));
        assert_eq!([advises("0", "gate"), advises("3", "gate"), advises("0", "serve")], [true, false, false]);
    }
}
