//! The TOML configuration file of `warren serve`. Its keys are the option names without the leading `--`.
//!
//! Command-line options override the file. Settings are converted to arguments before parsing, so options are defined
//! and validated in one place.

use std::{ffi::OsString, fmt, ops::Range, path::PathBuf};

use clap::{
    ArgAction, Command,
    error::{ContextKind, ErrorKind},
};
use serde_json::{Map, Value as Json, json};
use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

/// The name of the option that selects the configuration file.
const CONFIG_OPTION: &str = "config";

/// Returns the `--config` path from the raw command line of `warren serve`.
pub(crate) fn config_path(arguments: &[OsString]) -> Option<PathBuf> {
    arguments.get(1).filter(|verb| *verb == "serve")?;
    arguments.iter().enumerate().find_map(|(at, argument)| {
        let rest = argument.to_str()?.strip_prefix("--")?.strip_prefix(CONFIG_OPTION)?;
        if rest.is_empty() {
            arguments.get(at + 1).map(PathBuf::from)
        } else {
            rest.strip_prefix('=').map(PathBuf::from)
        }
    })
}

/// Adds the settings in `text`, the content of `file`, to `arguments`. Options already on the command line take
/// precedence. `command` is the top-level clap command.
///
/// # Errors
/// Fails at the first invalid setting.
pub(crate) fn merge_into_arguments(
    command: &Command,
    mut arguments: Vec<OsString>,
    file: &str,
    text: &str,
) -> Result<Vec<OsString>, InvalidSettings> {
    let given: Vec<String> = arguments.iter().map(|argument| argument.to_string_lossy().into_owned()).collect();
    let is_given = |name: &str| {
        let of = |name: &str| {
            let option =
                |given: &String| given.strip_prefix("--").and_then(|given| given.split('=').next()) == Some(name);
            given.iter().any(option)
        };
        let is_turned_off = name == "http" && of("no-http");
        of(name) || is_turned_off
    };
    let settings =
        read(command, text).map_err(|error| InvalidSettings { file: file.to_owned(), text: text.to_owned(), error })?;
    let settings = settings.into_iter().filter(|(name, _)| !is_given(name));
    let settings: Vec<OsString> = settings.flat_map(|(_, arguments)| arguments).map(OsString::from).collect();
    arguments.splice(2..2, settings);
    Ok(arguments)
}

/// A mistake in a configuration file. It is displayed with the file name, the source line, and carets below the
/// mistake.
#[derive(Debug, thiserror::Error)]
pub(crate) struct InvalidSettings {
    file: String,
    /// The content of the file.
    text: String,
    error: SettingError,
}

#[derive(Debug)]
struct SettingError {
    span: Range<usize>,
    text: String,
}

/// Parses the TOML `text` into setting names, each with its equivalent command-line arguments.
fn read(command: &Command, text: &str) -> Result<Vec<(String, Vec<String>)>, SettingError> {
    let syntax =
        |error: toml::de::Error| SettingError { span: error.span().unwrap_or(0..0), text: error.message().to_owned() };
    let table = DeTable::parse(text).map_err(syntax)?;
    let options = options(command);
    let mut settings = Vec::new();
    for (key, value) in table.get_ref() {
        let name = key.get_ref().as_ref();
        let invalid = |span: Range<usize>, text: String| SettingError { span, text };
        let Some(option) = options.iter().find(|option| option.get_long() == Some(name)) else {
            let names: Vec<&str> = options.iter().filter_map(|option| option.get_long()).collect();
            let text = format!("there is no setting `{name}`; valid settings: {}", names.join(", "));
            return Err(invalid(key.span(), text));
        };
        let is_flag = matches!(option.get_action(), ArgAction::SetTrue);
        let arguments = match value.get_ref() {
            DeValue::Boolean(wanted) if is_flag => wanted.then(|| format!("--{name}")).into_iter().collect(),
            _ if is_flag => return Err(invalid(value.span(), format!("`{name}` must be true or false"))),
            DeValue::Array(items) if matches!(option.get_action(), ArgAction::Append) => {
                items.iter().map(|item| argument(command, name, item)).collect::<Result<_, _>>()?
            }
            _ => vec![argument(command, name, value)?],
        };
        settings.push((name.to_owned(), arguments));
    }
    Ok(settings)
}

/// Validates one TOML value and converts it to `--name=value`.
fn argument(command: &Command, name: &str, value: &Spanned<DeValue<'_>>) -> Result<String, SettingError> {
    let text = match value.get_ref() {
        DeValue::String(text) => text.to_string(),
        DeValue::Integer(number) => number.as_str().to_owned(),
        _ => return Err(SettingError { span: value.span(), text: format!("`{name}` must be a quoted string") }),
    };
    let argument = format!("--{name}={text}");
    match command.clone().try_get_matches_from(["warren", "serve", &argument]) {
        Err(error) if matches!(error.kind(), ErrorKind::ValueValidation | ErrorKind::InvalidValue) => {
            let reason = std::error::Error::source(&error).map(ToString::to_string);
            let valid = error.get(ContextKind::ValidValue).map(|values| format!("`{name}` must be one of {values}"));
            let text = reason.or(valid).unwrap_or_else(|| format!("`{text}` is not a valid value for {name}"));
            Err(SettingError { span: value.span(), text })
        }
        // Conflicts and missing options are reported later, when the full command line is parsed.
        _ => Ok(argument),
    }
}

/// Returns the options of `serve` that a file can set: all except `--help` and `--config`.
fn options(command: &Command) -> Vec<&clap::Arg> {
    let serve = command.find_subcommand("serve").expect("serve is a subcommand");
    let is_setting =
        |option: &&clap::Arg| option.get_long().is_some_and(|name| !["help", CONFIG_OPTION].contains(&name));
    serve.get_arguments().filter(is_setting).collect()
}

impl fmt::Display for InvalidSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { file, text, error } = self;
        let span = &error.span;
        let start = text[..span.start.min(text.len())].rfind('\n').map_or(0, |end| end + 1);
        let number = text[..start].matches('\n').count() + 1;
        let line = text[start..].lines().next().unwrap_or_default();
        let before = text[start..span.start.min(text.len())].chars().count();
        let marked =
            text.get(span.clone()).map_or(1, |marked| marked.lines().next().unwrap_or_default().chars().count());
        let width = number.to_string().len();
        writeln!(f, "{file}:{number}: {}", error.text)?;
        writeln!(f, "  {number} | {line}")?;
        write!(f, "  {:width$} | {:before$}{}", "", "", "^".repeat(marked.max(1)))
    }
}

/// Returns the JSON schema of the configuration file, for editors.
pub(crate) fn schema(command: &Command) -> Json {
    let property = |option: &&clap::Arg| {
        let help = option.get_long_help().or(option.get_help()).map(ToString::to_string).unwrap_or_default();
        let text = json!({ "type": ["string", "integer"] });
        let mut schema = match option.get_action() {
            ArgAction::SetTrue => json!({ "type": "boolean" }),
            ArgAction::Append => json!({ "anyOf": [text, { "type": "array", "items": text }] }),
            _ => text,
        };
        schema["description"] = help.into();
        Some((option.get_long()?.to_owned(), schema))
    };
    let properties: Map<String, Json> = options(command).iter().filter_map(property).collect();
    json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema", "title": "Settings of a Warren node",
        "type": "object", "additionalProperties": false, "properties": properties,
    })
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::Cli;

    fn parse_settings(text: &str) -> Result<Vec<String>, InvalidSettings> {
        let settings = read(&Cli::command(), text).map_err(|error| InvalidSettings {
            file: "w.toml".to_owned(),
            text: text.to_owned(),
            error,
        })?;
        Ok(settings.into_iter().flat_map(|(_, arguments)| arguments).collect())
    }

    #[test]
    fn settings_are_options_by_the_same_names() {
        let text = "node = \"n2\"\npeers = [\"n1=a:1\", \"n2=b:2\"]\nno-http = true\nmemory = \"2GiB\"\n";
        let expected = ["--node=n2", "--peers=n1=a:1", "--peers=n2=b:2", "--no-http", "--memory=2GiB"];
        let mut found = parse_settings(text).expect("all are known");
        let mut expected = expected.map(str::to_owned);
        found.sort_unstable();
        expected.sort_unstable();
        assert_eq!(found, expected);
    }

    #[test]
    fn errors_point_to_their_line() {
        let wrong = |text: &str| parse_settings(text).expect_err(text).to_string();
        let unknown = wrong("node = \"n1\"\nlisen = \"a:1\"\n");
        assert!(
            unknown.starts_with("w.toml:2: there is no setting `lisen`") && unknown.ends_with("| ^^^^^"),
            "{unknown}"
        );
        assert!(wrong("listen = \"here\"").starts_with("w.toml:1: 'here' is not HOST:PORT"));
        assert!(wrong("no-http = \"yes\"").contains("must be true or false"));
        assert!(wrong("log-format = \"xml\"").contains("text"));
        assert!(wrong("listen = ").starts_with("w.toml:1:"));
    }

    #[test]
    fn the_schema_has_every_option() {
        let schema = schema(&Cli::command());
        let properties = schema["properties"].as_object().expect("an object");
        assert_eq!(properties["no-http"]["type"], "boolean");
        assert!(properties.contains_key("listen") && !properties.contains_key("config"));
    }
}
