//! A Ferret binary whose simulated clusters can start on an older Warren: `[cluster] from = "4a93df2"`.

mod release;
mod world;

use std::process::ExitCode;

use ferret_run::register_releases;

fn main() -> ExitCode {
    register_releases(vec![release::RELEASE]);
    ferret_cli::run_program(Vec::new())
}
