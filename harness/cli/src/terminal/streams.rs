//! The output streams and message formats of the command line.

use std::io::Write;

use clap::ValueEnum;

use crate::terminal::style::Style;

/// Standard output and standard error, with their styles. Tests substitute buffers.
pub struct Streams<'a> {
    pub out: &'a mut dyn Write,
    pub err: &'a mut dyn Write,
    pub out_style: Style,
    pub err_style: Style,
    /// Whether to show progress on `err`.
    pub progress: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum MessageFormat {
    /// Human-readable text
    Human,
    /// One line of JSON per run, or per file that cannot be run
    Json,
}
