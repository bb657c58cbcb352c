//! Merges a scenario into its base. Tables merge by key, and arrays of named tables by `name`. Any other value replaces
//! that of the base. The comments of both files are kept where possible.

use std::{collections::BTreeMap, mem, path::Path};

use toml_edit::{Array, ArrayOfTables, DocumentMut, Item, Table, TableLike, Value};

use super::{BUILTIN, KEY};
use crate::rabbitmq::{CONF_FILE_KEY, PLUGINS_FILE_KEY};

/// The keys whose paths and commands depend on `[application] folder`.
const APPLICATION_KEYS: [&str; 5] = ["application", "processes", "checks", "services", "load"];
/// A table that holds exactly one of several keys, so that a merged one would not be valid.
const CHOICE: &str = "ready";

/// Returns `base` with the keys of `scenario`, whose `extends` is `base_name`.
pub(super) fn extend(mut base: DocumentMut, base_name: &str, mut scenario: DocumentMut) -> DocumentMut {
    let base_folder = Path::new(base_name).parent().filter(|_| !base_name.starts_with(BUILTIN));
    if let Some(folder) = base_folder.filter(|folder| !["", "."].map(Path::new).contains(folder)) {
        prefix_paths(&mut base, folder);
    }
    // The comment at the top describes the base.
    if let Some((mut first, _)) = base.iter_mut().next() {
        first.leaf_decor_mut().clear();
    }
    // These keys identify one file. A `name` that is replaced keeps its place.
    base.remove("repro");
    if !scenario.contains_key("name") {
        base.remove("name");
    }
    scenario.remove(KEY);
    let mut merged = Item::Table(mem::take(base.as_table_mut()));
    merge(&mut merged, scenario.into_item());
    forget_positions(&mut merged);
    merged.into_table().unwrap_or_default().into()
}

/// Makes the paths of a base in `folder` relative to the file that extends it.
fn prefix_paths(base: &mut DocumentMut, folder: &Path) {
    let prefix = |item: &mut Item| {
        if let Some(path) = item.as_str() {
            *item = folder.join(path).to_string_lossy().as_ref().into();
        }
    };
    if let Some(cluster) = base.get_mut("cluster").and_then(Item::as_table_like_mut) {
        let paths = cluster
            .iter_mut()
            .filter(|(key, _)| matches!(key.get(), "definitions" | "defined-by" | CONF_FILE_KEY | PLUGINS_FILE_KEY));
        paths.for_each(|(_, item)| prefix(item));
    }
    let has_application = APPLICATION_KEYS.iter().any(|key| base.contains_key(key));
    if has_application && let Some(table) = base.entry("application").or_insert(Table::new().into()).as_table_like_mut()
    {
        match table.get_mut("folder") {
            Some(own) => prefix(own),
            None => _ = table.insert("folder", folder.to_string_lossy().as_ref().into()),
        }
    }
}

/// Merges two tables.
fn merge(base: &mut Item, mut own: Item) {
    let is_inline = base.is_inline_table();
    let Some((base, own)) = base.as_table_like_mut().zip(own.as_table_like_mut()) else { return };
    for (key, item) in own.iter_mut() {
        let item = mem::take(item);
        match base.get_mut(key.get()) {
            Some(inherited) if inherited.is_table_like() && item.is_table_like() && key.get() != CHOICE => {
                merge(inherited, item);
            }
            Some(inherited) if is_named_list(&item) && tables(inherited).is_some() => merge_by_name(inherited, item),
            _ if is_inline => _ = base.insert(key.get(), inline(item).into()),
            _ => _ = base.insert(key.get(), item),
        }
    }
}

/// Merges each table of `own` into the table of `base` with its name, or appends it.
fn merge_by_name(base: &mut Item, own: Item) {
    let is_inline = base.is_array();
    let mut merged = into_items(mem::take(base));
    let named = merged.iter().enumerate().filter_map(|(index, table)| Some((name_of(table)?.to_owned(), index)));
    let mut positions: BTreeMap<String, usize> = named.collect();
    for table in into_items(own) {
        // A name that occurs twice must still do so, for the parser to report it.
        match name_of(&table).and_then(|name| positions.remove(name)) {
            Some(index) => merge(&mut merged[index], table),
            None => merged.push(table),
        }
    }
    *base = match is_inline {
        true => Array::from_iter(merged.into_iter().map(inline)).into(),
        false => ArrayOfTables::from_iter(merged.into_iter().filter_map(|item| item.into_table().ok())).into(),
    };
}

fn is_named_list(item: &Item) -> bool {
    let has_name = |table: &&dyn TableLike| table.get("name").is_some_and(Item::is_str);
    tables(item).is_some_and(|tables| !tables.is_empty() && tables.iter().all(has_name))
}

/// Returns the tables of an array, in either syntax, if it has nothing else.
fn tables(item: &Item) -> Option<Vec<&dyn TableLike>> {
    match item {
        Item::ArrayOfTables(tables) => Some(tables.iter().map(|table| table as _).collect()),
        Item::Value(Value::Array(values)) => values.iter().map(|value| Some(value.as_inline_table()? as _)).collect(),
        _ => None,
    }
}

fn into_items(array: Item) -> Vec<Item> {
    match array {
        Item::ArrayOfTables(tables) => tables.into_iter().map(Item::Table).collect(),
        Item::Value(Value::Array(values)) => values.into_iter().map(Item::Value).collect(),
        _ => Vec::new(),
    }
}

fn name_of(table: &Item) -> Option<&str> {
    table.get("name")?.as_str()
}

/// Converts an item for an inline table or array, where a comment after it would hide the rest of the line.
fn inline(item: Item) -> Value {
    let mut value = item.into_value().expect("a parsed key has a value");
    value.decor_mut().clear();
    value
}

/// Each table remembers its position in its own file. Without that, it is written after its parent.
fn forget_positions(item: &mut Item) {
    let tables: Vec<&mut Table> = match item {
        Item::Table(table) => vec![table],
        Item::ArrayOfTables(tables) => tables.iter_mut().collect(),
        Item::None | Item::Value(_) => Vec::new(),
    };
    for table in tables {
        table.set_position(None);
        table.iter_mut().for_each(|(_, item)| forget_positions(item));
    }
}
