//! Runs the command line in the test's own process, and captures its output.

use std::{ffi::OsString, iter, path::Path};

use ferret_cli::{Interrupt, Simulate, Simulator, Streams, Style, execute};

pub struct Captured {
    pub code: u8,
    /// An export can be binary.
    pub out: Vec<u8>,
    pub err: String,
}

impl Captured {
    pub fn out_text(&self) -> String {
        String::from_utf8(self.out.clone()).expect("output is text")
    }

    /// Returns the exit code, and both streams as one text.
    pub fn printed(self) -> (u8, String) {
        (self.code, self.out_text() + &self.err)
    }
}

/// Runs `ferret ARGS` with the real simulation.
pub fn ferret(args: &[&str]) -> Captured {
    capture(args, &Simulator::default())
}

/// Runs `ferret ARGS`.
pub fn capture(args: impl IntoIterator<Item: Into<OsString>>, simulate: &dyn Simulate) -> Captured {
    capture_until(args, simulate, &Interrupt::default())
}

/// Like [`capture`], for a command that the test may interrupt.
pub fn capture_until(
    args: impl IntoIterator<Item: Into<OsString>>,
    simulate: &dyn Simulate,
    interrupt: &Interrupt,
) -> Captured {
    let line: Vec<OsString> = iter::once("ferret".into()).chain(args.into_iter().map(Into::into)).collect();
    let mut out = Vec::new();
    let mut err = Vec::new();
    let mut streams =
        Streams { out: &mut out, err: &mut err, out_style: Style::PLAIN, err_style: Style::PLAIN, progress: false };

    let code = execute(line, simulate, interrupt, &mut streams).code();
    Captured { code, out, err: String::from_utf8(err).expect("errors are text") }
}

pub fn path_str(path: &Path) -> &str {
    path.to_str().expect("paths of tests are text")
}
