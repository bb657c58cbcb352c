//! Keeps secrets out of the copies of a scenario that Ferret writes: `drawn.toml` and reproducers.
//!
//! A copy must still run. So it names the scenario from which it was made, and each masked value is read from there
//! when the copy is loaded. A copy already depends on the application's folder in the same way.

use std::{
    env, io,
    path::{Path, PathBuf},
};

use toml_edit::{DocumentMut, Item, TableLike, Value};

use super::{Secrets, mask_scenario_patterns, secret_defaults, with_masks, written};
use crate::{
    Scenario, ScenarioFiles,
    application::{is_secret_file, relative_path},
    text::secret_names::{is_masked_variable, surely_takes_secret},
};

/// Replaces a variable's value, or a word of a command.
const PLACEHOLDER: &str = "<masked>";
/// Begins the comment that names the original, relative to the copy's folder.
const ORIGINAL: &str = "# Each \"<masked>\" is read from: ";

/// Why a copy cannot run.
#[derive(Debug, thiserror::Error)]
pub enum UnmaskError {
    #[error(
        "the value of {name} is masked, and {} does not have it. Set {name} in the environment, or write its value \
         in place of \"{PLACEHOLDER}\"", original.display()
    )]
    Variable { name: String, original: PathBuf },
    #[error(
        "a word of `{key}` in {owner} is masked, and {} does not have that command. Write the word in place of \
         \"{PLACEHOLDER}\"", original.display()
    )]
    Word { key: &'static str, owner: String, original: PathBuf },
}

/// Masks the secrets in `text`, which is a copy of `scenario` that will be stored in `folder`.
pub fn mask_copy(text: &str, scenario: &Scenario, folder: &Path) -> String {
    let text: String = text.split_inclusive('\n').filter(|line| !line.starts_with(ORIGINAL)).collect();
    let text = scenario.without_runbook_passwords(&text);
    let may_have_secrets = scenario.has_processes() || scenario.application.credentials.is_some();
    let Some(mut copy) = text.parse::<DocumentMut>().ok().filter(|_| may_have_secrets) else { return text };
    let secrets = Secrets::of(&scenario.application, &[]).without_words();
    let has_secret = |text: &str| mask_scenario_patterns(&secrets.mask_values(text)) != text;
    let mut is_masked = false;
    let mut mask = |value: &mut Value| {
        replace(value, PLACEHOLDER.into());
        is_masked = true;
    };
    for (_, table) in tables(&mut copy) {
        for (name, value) in variables(table) {
            let text = value.as_str().unwrap_or_default();
            let is_literal = !text.is_empty() && !text.contains("${");
            let is_written_secret = (is_masked_variable(&name, text) || is_secret_file(name.as_ref())) && is_literal;
            let has_secret_part = !written::in_variable(&name, text).is_empty();
            if is_written_secret || has_secret_part || has_secret(text) || !secret_defaults(&name, text).is_empty() {
                mask(value);
            }
        }
        for (_, words) in commands(table) {
            let found = written::in_command(words.iter().map(text_of));
            for (word, found) in words.iter_mut().zip(found) {
                if !found.is_empty() || has_secret(text_of(word)) {
                    mask(word);
                }
            }
        }
    }
    let mask_comment = |line: &str| match line.split_once('#') {
        Some((code, comment)) => format!("{code}#{}", mask_scenario_patterns(&secrets.mask_values(comment))),
        None => line.to_owned(),
    };
    let masked: String = copy.to_string().split_inclusive('\n').map(mask_comment).collect();
    if !is_masked {
        return masked;
    }
    let path = Path::new(&scenario.path);
    let original = original_of(&scenario.text, path).unwrap_or_else(|| path.to_owned());
    format!("{ORIGINAL}{}\n{masked}", relative_path(&folder.join("."), &original).display())
}

/// Returns the text of the file at `path` with the values that [`mask_copy`] has masked. `read` reads the original.
///
/// # Errors
/// If a value is neither in the original nor in the environment.
pub fn unmask_copy(
    text: String,
    path: &Path,
    read: impl Fn(&Path) -> io::Result<String>,
) -> Result<String, UnmaskError> {
    let Some(original) = original_of(&text, path) else { return Ok(text) };
    // The scenario's parser reports invalid TOML.
    let Ok(mut copy) = text.parse::<DocumentMut>() else { return Ok(text) };
    let files =
        read(&original).ok().and_then(|text| ScenarioFiles::read(&original.to_string_lossy(), text, &read).ok());
    let mut source: DocumentMut = files.and_then(|files| files.text_with_login(&read).parse().ok()).unwrap_or_default();
    let mut sources = tables(&mut source);
    for (owner, table) in tables(&mut copy) {
        let mut missing = toml_edit::Table::new();
        let source: &mut dyn TableLike = match sources.iter_mut().find(|(other, _)| *other == owner) {
            Some((_, source)) => &mut **source,
            None => &mut missing,
        };
        for (name, value) in variables(table).into_iter().filter(|(_, value)| is_placeholder(value)) {
            let written = variables(source).into_iter().find(|(other, it)| *other == name && !is_placeholder(it));
            let found = written.map(|(_, value)| value.clone()).or_else(|| env::var(&name).ok().map(Value::from));
            replace(value, found.ok_or_else(|| UnmaskError::Variable { name, original: original.clone() })?);
        }
        for (key, words) in commands(table).into_iter().filter(|(_, words)| words.iter().any(is_placeholder)) {
            let written = commands(source).into_iter().find(|(other, it)| *other == key && is_original(it, words));
            let Some((_, written)) = written else { return Err(UnmaskError::Word { key, owner, original }) };
            words.iter_mut().zip(written.iter()).for_each(|(word, written)| replace(word, written.clone()));
        }
    }
    Ok(copy.to_string())
}

/// Masks the secrets within the variables and commands of a scenario that need not run any more.
pub(super) fn mask_written(text: String) -> String {
    let Ok(mut document) = text.parse::<DocumentMut>() else { return text };
    let mut is_changed = false;
    let mut mask = |value: &mut Value, secrets| {
        let masked = with_masks(text_of(value), secrets);
        if masked != text_of(value) {
            replace(value, masked.into());
            is_changed = true;
        }
    };

    for (_, table) in tables(&mut document) {
        for (name, value) in variables(table) {
            let found = written::in_variable(&name, text_of(value));
            mask(value, found);
        }
        for (_, words) in commands(table) {
            let found = written::in_command(words.iter().map(text_of));
            words.iter_mut().zip(found).for_each(|(word, found)| mask(word, found));
        }
    }
    if is_changed { document.to_string() } else { text }
}

fn text_of(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn original_of(text: &str, path: &Path) -> Option<PathBuf> {
    let original = text.lines().find_map(|line| line.strip_prefix(ORIGINAL))?;
    Some(path.with_file_name(original.trim_end()))
}

fn is_placeholder(value: &Value) -> bool {
    value.as_str() == Some(PLACEHOLDER)
}

/// Returns whether `masked` is the command `written` with some words masked.
fn is_original(written: &toml_edit::Array, masked: &toml_edit::Array) -> bool {
    let fits = |written: &Value, masked: &Value| {
        let matches = is_placeholder(masked) || written.as_str() == masked.as_str();
        !is_placeholder(written) && matches
    };
    written.len() == masked.len() && written.iter().zip(masked).all(|(written, masked)| fits(written, masked))
}

/// Replaces `value`, and keeps the spaces and comments around it.
fn replace(value: &mut Value, mut new: Value) {
    *new.decor_mut() = value.decor().clone();
    *value = new;
}

/// Returns the tables that have commands and variables, each with a description that identifies it.
fn tables(document: &mut DocumentMut) -> Vec<(String, &mut dyn TableLike)> {
    let mut tables = Vec::new();
    for (key, item) in document.iter_mut() {
        if key.get() == "services" {
            let services = item.as_table_like_mut().into_iter().flat_map(|services| services.iter_mut());
            let named = services
                .filter_map(|(name, it)| Some((format!("the service `{}`", name.get()), it.as_table_like_mut()?)));
            tables.extend(named);
            continue;
        }
        let kind = match key.get() {
            "cluster" => "[cluster]",
            "application" => "[application]",
            "processes" => "the process",
            "checks" => "the check",
            "load" => "the load",
            _ => continue,
        };
        for (number, table) in (1..).zip(members(item)) {
            let name = table.get("name").and_then(Item::as_str).map(|name| format!(" `{name}`"));
            let name = name.or((key.get() == "load").then(|| format!(" {number}")));
            tables.push((format!("{kind}{}", name.unwrap_or_default()), table));
        }
    }
    tables
}

/// Returns the values of `env` and `headers`, those of keys such as `password`, and the texts of requests. The names
/// within a route have its number.
fn variables(table: &mut dyn TableLike) -> Vec<(String, &mut Value)> {
    let mut items = Vec::new();
    let mut of_routes = Vec::new();
    for (key, item) in table.iter_mut() {
        match key.get() {
            "env" | "headers" | "files" => {
                items.extend(item.as_table_like_mut().into_iter().flat_map(|env| env.iter_mut()))
            }
            "http" | "request" | "json" | "body" | "sql" => items.push((key, item)),
            "routes" => {
                for (number, route) in (1..).zip(members(item)) {
                    let named = variables(route).into_iter();
                    of_routes.extend(named.map(|(name, value)| (format!("routes.{number}.{name}"), value)));
                }
            }
            name if surely_takes_secret(name) => items.push((key, item)),
            _ => {}
        }
    }
    let own = items.into_iter().filter_map(|(name, item)| Some((name.get().to_owned(), item.as_value_mut()?)));
    own.chain(of_routes).collect()
}

/// Returns the tables of a list, or the one table that `item` is.
fn members(item: &mut Item) -> Vec<&mut dyn TableLike> {
    match item {
        Item::ArrayOfTables(list) => list.iter_mut().map(|table| table as _).collect(),
        Item::Value(Value::Array(list)) => {
            list.iter_mut().filter_map(Value::as_inline_table_mut).map(|table| table as _).collect()
        }
        other => other.as_table_like_mut().into_iter().collect(),
    }
}

/// Returns the commands of a table, each with its key.
fn commands(table: &mut dyn TableLike) -> Vec<(&'static str, &mut toml_edit::Array)> {
    let commands = table.iter_mut().filter_map(|(key, item)| match key.get() {
        "command" => Some(("command", item.as_array_mut()?)),
        "entrypoint" => Some(("entrypoint", item.as_array_mut()?)),
        "args" => Some(("args", item.as_array_mut()?)),
        "setup" => Some(("setup", item.as_array_mut()?)),
        "ready" => Some(("ready", item.as_table_like_mut()?.get_mut("command")?.as_array_mut()?)),
        _ => None,
    });
    commands.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHOP: &str = r#"version = 1
name = "shop"
run = { duration = "1s" }
cluster = { nodes = 1, user = "shop", password = "sesame" }
checks = [{ name = "c", command = ["sh", "-c", "psql pg://me:sesame1@db"] }]

[application.env]
SIGNING_SECRET = '''
sesame2
sesame3'''
API_TOKEN = "${OTHER_TOKEN}"
DSN = "pg://me:${DB_PASS:-sesame}@db"

[[processes]]
name = "db"
command = ["postgres", "--password", "sesame4", "-v", "sesame-5"]
env = { POSTGRES_PASSWORD = "postgres", OPEN_TOKEN = "sesame-5", URL = "amqp://guest:guest@h" }
ready.command = ["probe", "--token=sesame6"]
setup = ["mysqladmin", "-psesame"]

[services]
stub = { kind = "http", routes = [{ headers.X-Auth-Token = "sesame" }, { headers.X-Auth-Token = "sesame7" }] }

[[load]]
http = "POST http://stub/login?token=sesame8"
headers = { X-Api-Key = "opensesame", X-Auth = "sesame9" }
json = '{"key": "sesame-5"}'
"#;

    fn copy() -> String {
        mask_copy(SHOP, &Scenario::parse("/shop/shop.toml", SHOP).unwrap(), Path::new("/shop/out"))
    }

    fn unmasked(text: &str, original: &str) -> Result<String, UnmaskError> {
        let read = |path: &Path| match path == Path::new("/shop/out/../shop.toml") {
            true => Ok(original.to_owned()),
            false => Err(io::ErrorKind::NotFound.into()),
        };
        unmask_copy(text.to_owned(), Path::new("/shop/out/drawn.toml"), read)
    }

    #[test]
    fn a_copy_has_no_secret_and_is_loaded_with_those_of_its_original() {
        let copy = copy();
        assert!(!copy.contains("sesame"), "{copy}");
        for kept in ["[\"postgres\",", "${OTHER_TOKEN}", "guest:guest"] {
            assert!(copy.contains(kept), "{copy}");
        }
        assert_eq!(unmasked(&copy, SHOP).unwrap(), format!("{ORIGINAL}../shop.toml\n{SHOP}"));
    }

    #[test]
    fn a_value_that_the_original_lacks_is_named_in_the_error() {
        let error = |from, to| unmasked(&copy(), &SHOP.replace(from, to)).unwrap_err().to_string();
        assert!(error("OPEN_TOKEN", "NEW_TOKEN").contains("Set OPEN_TOKEN in the environment"));
        assert!(error("\"-v\"", "\"-q\"").starts_with("a word of `command` in the process `db` is masked"));
    }

    #[test]
    fn a_masked_value_is_also_read_from_the_base_of_the_original() {
        let read =
            |path: &Path| Ok(if path.ends_with("base.toml") { SHOP } else { "extends = 'base.toml'" }.to_owned());
        let text = unmask_copy(copy(), Path::new("/shop/out/drawn.toml"), read).unwrap();
        assert!(text.ends_with(SHOP), "{text}");
    }

    #[test]
    fn the_copy_of_a_copy_refers_to_the_first_original() {
        let text = unmasked(&copy(), SHOP).unwrap();
        let scenario = Scenario::parse("/shop/out/drawn.toml", &text).unwrap();
        let second = mask_copy(&text, &scenario, Path::new("/shop/out"));
        assert_eq!(unmasked(&second, SHOP).unwrap(), text);
    }
}
