//! Copies the user's `rabbitmq.conf` and `enabled_plugins` into the text of a scenario, without their secrets.
//!
//! Records and reproducers then need neither file. The text keeps its line numbers where that is possible.

use std::{io, ops::Range, path::Path};

use toml::de::DeTable;
use toml_edit::InlineTable;

use super::conf::{self, InvalidLine};
use crate::{
    Problem, Problems,
    definitions::is_for_application,
    scenario_file::{ScenarioFile, Section},
    text::{invisible::Invisible, toml_writer},
    write::list,
};

pub(crate) const CONF_FILE_KEY: &str = "rabbitmq-conf-file";
pub(crate) const PLUGINS_FILE_KEY: &str = "enabled-plugins-file";
pub(crate) const CONF_COPY_KEY: &str = "rabbitmq-conf-copy";
pub(crate) const PLUGINS_KEY: &str = "plugins";

/// Whether the default user of `rabbitmq.conf` becomes the application's `user` and `password`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Login {
    Copied,
    /// For a text that error messages quote.
    Omitted,
}

#[derive(Debug, thiserror::Error)]
enum FileError {
    #[error(transparent)]
    Unreadable(#[from] io::Error),
    #[error(transparent)]
    NotSettings(#[from] InvalidLine),
    #[error("it is not a list of plugins{}", Invisible::clause(*.0))]
    NotPlugins(Option<Invisible>),
    #[error("the scenario also has `{0}`")]
    Conflict(&'static str),
}

impl FileError {
    fn help(&self) -> &'static str {
        match self {
            Self::Unreadable(_) => "the path is relative to the scenario's folder",
            Self::NotSettings(_) => "write each setting on one line; files of Erlang terms are not supported",
            Self::NotPlugins(_) => "write it as `[rabbitmq_management,rabbitmq_prometheus].`",
            Self::Conflict(_) => "leave one of the two keys out",
        }
    }
}

/// Returns the scenario `text` with the contents of the files that it names. `read` loads a file.
pub(crate) fn copy_files(
    path: &str,
    text: String,
    read: &dyn Fn(&Path) -> io::Result<String>,
    login: Login,
) -> Result<String, Vec<Problem>> {
    // Errors in the scenario text are reported later, by the parser.
    let Ok(document) = DeTable::parse(&text) else { return Ok(text) };
    let Some(cluster) = document.get_ref().get("cluster").and_then(|it| it.get_ref().as_table()) else {
        return Ok(text);
    };

    let mut changes: Vec<(Range<usize>, String)> = Vec::new();
    let mut problems = Problems::new(path, &text);
    let mut settings = String::new();
    for (file_key, copy_key) in [(CONF_FILE_KEY, CONF_COPY_KEY), (PLUGINS_FILE_KEY, PLUGINS_KEY)] {
        let Some((key, value)) = cluster.iter().find(|(key, _)| key.get_ref() == file_key) else { continue };
        let Some(name) = value.get_ref().as_str() else { continue };

        let copy = match read(&Path::new(path).with_file_name(name)) {
            Err(error) => Err(error.into()),
            Ok(_) if cluster.contains_key(copy_key) => Err(FileError::Conflict(copy_key)),
            Ok(contents) if file_key == PLUGINS_FILE_KEY => copy_of_plugins(&contents),
            Ok(contents) => {
                settings = contents;
                copy_of_settings(&settings)
            }
        };
        match copy {
            Ok(copy) => changes.extend([(key.span(), copy_key.to_owned()), (value.span(), copy)]),
            Err(error) => {
                problems.add(
                    &value.span(),
                    format!("cannot use `{name}`"),
                    error.to_string(),
                    Some(error.help().into()),
                );
            }
        }
    }
    if !problems.is_empty() {
        return Err(problems.into_sorted());
    }

    if let Some(value) = cluster.get("rabbitmq-conf")
        && let Some(own) = value.get_ref().as_str()
    {
        settings.extend(["\n", own]);
        let masked = conf::mask_secrets(own);
        if masked != own {
            let has_lines = text[value.span()].contains('\n');
            let written = if has_lines { toml::Value::from(masked).to_string() } else { toml_writer::string(&masked) };
            changes.push((value.span(), written));
        }
    }

    // Apply the edits back to front, so that earlier offsets stay valid.
    changes.sort_by_key(|(place, _)| place.start);
    let mut edited = text.clone();
    for (place, new) in changes.into_iter().rev() {
        edited.replace_range(place, &new);
    }

    let has_application = document.get_ref().contains_key("processes") || is_for_application(document.get_ref());
    Ok(if has_application && login == Login::Copied { with_login(edited, &settings) } else { edited })
}

/// Returns a TOML string. Comments are left out, because they can hold old passwords.
fn copy_of_settings(contents: &str) -> Result<String, FileError> {
    conf::check(contents)?;
    let lines: Vec<String> = conf::settings(contents).map(|it| format!("{} = {}", it.key, it.written)).collect();
    Ok(toml_writer::string(&conf::mask_secrets(&lines.join("\n"))))
}

/// Converts an Erlang list of atoms to a TOML array.
fn copy_of_plugins(contents: &str) -> Result<String, FileError> {
    let invisible = || contents.lines().find_map(|line| Invisible::nearest(line, 0));
    Ok(list(&parse_plugins(contents).ok_or_else(|| FileError::NotPlugins(invisible()))?))
}

/// Returns the names in a file `enabled_plugins`, if it is valid.
pub fn parse_plugins(contents: &str) -> Option<Vec<String>> {
    let lines: Vec<&str> = contents.lines().filter_map(|line| line.split('%').next()).collect();
    let term = lines.join(" ");
    let term = term.trim().trim_end_matches('.').trim_end();
    let items = match term.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(items) => items.trim(),
        None if term.is_empty() => "",
        None => return None,
    };

    let names = items.split_terminator(',').map(|name| name.trim().trim_matches('\''));
    names.map(|name| is_plugin_name(name).then(|| name.to_owned())).collect()
}

pub(super) fn is_plugin_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_lowercase())
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'))
}

/// Writes the default user and virtual host into `[cluster]`, unless it has its own. Records and reproducers mask
/// `password`.
fn with_login(text: String, settings: &str) -> String {
    let Ok(mut file) = text.parse::<ScenarioFile>() else { return text };
    let cluster = file.section(Section::Cluster);
    if cluster.get("user").is_some() {
        return text;
    }

    let mut keys = vec![("user", "default_user"), ("password", "default_pass")];
    // With definitions, `vhost` would also select a part of them.
    if cluster.get("definitions").or(cluster.get("defined-by")).is_none() {
        keys.push(("vhost", "default_vhost"));
    }

    let mut has_changed = false;
    for (key, of_conf) in keys {
        let Some(setting) = conf::find(settings, of_conf) else { continue };
        // `$` begins a variable, in either file.
        let value = setting.value();
        let is_literal = !setting.is_masked() && !value.contains('$') && !value.starts_with("encrypted:");
        let is_valid = (1..=usize::from(u8::MAX)).contains(&value.len()) && !value.contains(char::is_control);
        if is_literal && is_valid && cluster.get(key).is_none() {
            cluster[key] = value.into();
            has_changed = true;
        }
    }
    if !has_changed {
        return text;
    }

    cluster.as_inline_table_mut().into_iter().for_each(InlineTable::fmt);
    file.text_aligned_with(&text)
}
