//! Parsers for arguments that may contain a URL with a password. Clap's own errors quote the whole value.

use std::{ffi::OsStr, path::PathBuf};

use clap::{
    Arg, Command, Error,
    builder::{PathBufValueParser, TypedValueParser},
    error::{ContextKind, ContextValue},
};
use ferret_live::mask_passwords;

use crate::error::argument::ArgumentError;

/// Wraps a value parser, and masks passwords in the value that its errors quote.
#[derive(Clone)]
pub(in crate::commands) struct Masked<P>(pub P);

impl<P: TypedValueParser> TypedValueParser for Masked<P> {
    type Value = P::Value;

    fn parse_ref(&self, command: &Command, arg: Option<&Arg>, value: &OsStr) -> Result<P::Value, Error> {
        self.0.parse_ref(command, arg, value).map_err(|mut error| {
            error.insert(ContextKind::InvalidValue, ContextValue::String(mask_passwords(&value.to_string_lossy())));
            error
        })
    }
}

/// Rejects a URL in the place of a scenario, which would otherwise be quoted as a missing file.
pub(in crate::commands) fn scenario_path() -> impl TypedValueParser<Value = PathBuf> {
    Masked(PathBufValueParser::new().try_map(|path| match path.to_string_lossy().contains("://") {
        true => Err(ArgumentError::UrlAsScenario),
        false => Ok(path),
    }))
}
