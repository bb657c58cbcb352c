//! The command-line interface: the subcommands, and their shared code for running scenarios, printing and file access.
//!
//! Results go to standard output; progress and errors go to standard error. The command line reads the wall clock, but
//! never passes wall-clock time into a simulation.

mod commands;
mod dispatch;
mod error;
mod exit_status;
mod files;
pub mod memory;
mod option_limits;
mod overview;
#[cfg(test)]
mod reference_page;
mod runner;
mod slow_build;
mod terminal;

use std::{
    io::{IsTerminal, Write, stderr, stdout},
    process::ExitCode,
};

use dispatch::command;
pub(crate) use files::builtin::register_builtin_scenarios;
pub use memory::register_memory_release;
pub use runner::interrupt::Interrupt;
pub(crate) use terminal::{closed_pipe::UntilClosed, escape::Printable};
pub use terminal::{problem::render_problem, streams::Streams, style::Style};

pub use crate::exit_status::Exit;
pub use crate::{
    dispatch::execute,
    runner::{
        simulate::{RunRequest, Simulate},
        simulation::Simulator,
    },
};

/// Runs Ferret with the process's arguments and standard streams. `scenarios` holds the path and text of each built-in
/// scenario.
pub fn run_program(scenarios: Vec<(&'static str, &'static str)>) -> ExitCode {
    if let Some(status) = ferret_app::services::run(std::env::args_os()) {
        return status;
    }
    let interrupt = match Interrupt::listen() {
        Ok(interrupt) => interrupt,
        Err(error) => {
            eprintln!("ferret: cannot listen for Ctrl-C: {error}");
            return Exit::Internal.into();
        }
    };
    if let Err(error) = memory::watch(print_warning) {
        eprintln!("ferret: cannot watch the memory: {error}");
        return Exit::Internal.into();
    }
    let mut out = UntilClosed::new(stdout());
    let mut err = stderr();
    let mut out_terminal = Printable::new(UntilClosed::new(stdout()));
    let mut err_terminal = Printable::new(stderr());
    let mut streams = Streams {
        out: if stdout().is_terminal() { &mut out_terminal } else { &mut out },
        err: if stderr().is_terminal() { &mut err_terminal } else { &mut err },
        out_style: Style::of_stdout(),
        err_style: Style::of_stderr(),
        progress: stderr().is_terminal(),
    };
    terminal::image_progress::show_for_runs(interrupt.clone());
    register_builtin_scenarios(scenarios);
    slow_build::advise(std::env::args_os().nth(1).as_deref(), print_warning);
    execute(std::env::args_os(), &Simulator::with_warnings(print_warning), &interrupt, &mut streams).into()
}

/// Prints a warning from the thread of a run. On a terminal, it replaces the line of progress.
fn print_warning(warning: &str) {
    let style = Style::of_stderr();
    let clear_line = if stderr().is_terminal() { "\r\x1b[K" } else { "" };
    let text =
        terminal::style::wrapped("warning: ", &ferret_scenario::text::visible::escape_line(warning), style.width);
    // If the stream is closed, the error cannot be reported.
    let _ = writeln!(stderr(), "{clear_line}{}", style.warning(&text));
}

/// Returns the names of the subcommands that `ferret --help` lists.
pub fn verbs() -> Vec<String> {
    command().get_subcommands().filter(|verb| !verb.is_hide_set()).map(|verb| verb.get_name().to_owned()).collect()
}

/// Returns the text of `ferret VERB --help`, or of `ferret --help` for `None`. Used by tests and documentation.
pub fn help(verb: Option<&str>) -> String {
    let mut command = command().term_width(100);
    command.build();
    let mut command = match verb {
        Some(verb) => command.find_subcommand(verb).expect("a verb of the command line").clone(),
        None => command,
    };
    command.render_long_help().to_string()
}
