//! Merges one Compose file or service over another.
//!
//! Mappings merge by key, lists are joined, and anything else is replaced. For that, [`normalize`] first turns the
//! short forms into mappings. Lists whose items have a key, such as `volumes`, lose their duplicates later.

use crate::compose::{
    error::InitError,
    words::Flat,
    yaml::{Map, Merge, Node, Value},
};

/// The keys whose lists are commands.
const COMMANDS: [&str; 3] = ["command", "entrypoint", "test"];

pub(super) fn merge(base: Option<Node>, over: Node) -> Node {
    let Some(mut base) = base.filter(|base| base.merge != Merge::Remove) else { return over };
    if over.merge != Merge::Combine {
        return over;
    }
    let origin = over.with(Value::Null);
    match (&mut base.value, over.value) {
        (_, Value::Null) => {}
        (Value::List(items), Value::List(more)) => items.extend(more),
        (Value::Map(map), Value::Map(more)) => merge_maps(map, more),
        (_, value) => return origin.with(value),
    }
    base
}

pub(super) fn merge_maps(map: &mut Map, more: Map) {
    for (key, over) in more {
        let Some(slot) = map.get_mut(&key) else {
            map.insert(key, over);
            continue;
        };
        // A variable without a value takes that of the environment, so null replaces a scalar.
        let replaces = COMMANDS.contains(&key.as_str()) && !matches!(slot.value, Value::Map(_)) || slot.is_scalar();
        let base = std::mem::replace(slot, over.with(Value::Null));
        *slot = if replaces { over } else { merge(Some(base), over) };
    }
}

/// Removes the nodes that `!reset` has marked.
pub(super) fn remove_resets(node: &mut Node) {
    match &mut node.value {
        Value::Map(map) => {
            map.retain(|_, item| item.merge != Merge::Remove);
            map.values_mut().for_each(remove_resets);
        }
        Value::List(items) => items.retain(|item| item.merge != Merge::Remove),
        Value::Null | Value::Scalar(_) => {}
    }
}

/// Replaces the short forms in the services of a document.
pub(super) fn normalize(document: &mut Node) -> Result<(), InitError> {
    document.entries()?;
    let Some(Node { value: Value::Map(services), .. }) = child(document, "services") else { return Ok(()) };
    for service in services.values_mut() {
        service.entries()?;
        for key in ["environment", "depends_on", "networks", "extra_hosts"] {
            child(service, key).map(list_to_map).transpose()?;
        }
        if let Some(files) = child(service, "env_file") {
            files.value = Value::List(files.items().to_vec());
        }
        if let Some(build) = child(service, "build") {
            if build.is_scalar() {
                build.value = Value::Map(Map::from([("context".to_owned(), build.clone())]));
            }
            child(build, "args").map(list_to_map).transpose()?;
        }
    }
    Ok(())
}

fn child<'a>(node: &'a mut Node, key: &str) -> Option<&'a mut Node> {
    let Value::Map(map) = &mut node.value else { return None };
    map.get_mut(key)
}

/// Turns a list of `name=value` and `name` into a mapping.
fn list_to_map(node: &mut Node) -> Result<(), InitError> {
    let Value::List(items) = &node.value else { return Ok(()) };
    let mut map = Map::new();
    for item in items {
        let flat = Flat::new(&item.template()?);
        let sign = flat.text.find('=');
        let name = item.source.variables.expand(&flat.slice(0..sign.unwrap_or(flat.text.len())));
        let value = sign.map(|sign| Value::Scalar(flat.slice(sign + 1..flat.text.len()).to_string()));
        map.insert(name, item.with(value.unwrap_or(Value::Null)));
    }
    node.value = Value::Map(map);
    Ok(())
}
