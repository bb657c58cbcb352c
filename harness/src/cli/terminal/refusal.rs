//! Reports errors that end a command before it has a verdict: as text on standard error and, in JSON mode, as an object
//! on standard output.

use std::io;

use serde_json::json;

use crate::cli::terminal::streams::{MessageFormat, Streams};

/// Reports the error message `why` and returns the exit code `code`.
pub(crate) fn refuse(why: &str, code: u8, format: MessageFormat, streams: &mut Streams<'_>) -> io::Result<u8> {
    writeln!(streams.err, "ferret: {why}")?;
    print_json_error(why, format, streams)?;
    Ok(code)
}

/// Prints only the JSON error object, if in JSON mode. The caller prints the human-readable message.
pub(crate) fn print_json_error(why: &str, format: MessageFormat, streams: &mut Streams<'_>) -> io::Result<()> {
    match format {
        MessageFormat::Human => Ok(()),
        MessageFormat::Json => writeln!(streams.out, "{}", json!({ "verdict": "refused", "explanation": why })),
    }
}
