//! `ctl import-definitions`: validates a whole file against the cluster, then sends it in batches.

use std::path::Path;

use serde_json::{Value as Json, json};
use warren::node::{Definitions, Inventory};

use super::{CtlError, api::ApiClient, table::printable};
use crate::operator_files::{FileError, read_text};

/// The size limit of a batch. A request must be small, because the node reads it before authenticating the sender.
const BATCH_BYTES: usize = 32 << 10;

/// The maximum number of entries per batch, so that a node can apply them within one request timeout.
const BATCH_ITEMS: usize = 128;

/// The maximum number of users per batch. It is low because password hashing is deliberately slow.
const BATCH_USERS: usize = 16;

/// Imports a definitions file. Entries that name no virtual host are imported into `vhost`.
pub(super) async fn import(
    api: &ApiClient<'_>,
    file: &Path,
    vhost: &str,
    skip_unsupported: bool,
) -> Result<(), CtlError> {
    let in_file = |error| FileError::Definitions { file: file.to_owned(), error };
    let text = read_text("definitions", file)?;
    let mut definitions = Definitions::parse_supported(text.as_bytes(), vhost).map_err(in_file)?;
    match inventory(api).await {
        Ok(inventory) => definitions.resolve(&inventory),
        // The problems of the file itself can be listed without a cluster.
        Err(error) if !skip_unsupported && !definitions.skipped().is_empty() => eprintln!("warren: {error}"),
        Err(error) => return Err(CtlError::ImportNotStarted(Box::new(error))),
    }
    if !skip_unsupported {
        definitions.check_none_skipped().map_err(in_file)?;
    }
    definitions.skipped().iter().for_each(|line| eprintln!("warren: skipped {line}"));
    definitions.warnings().iter().for_each(|line| eprintln!("warren: {line}"));
    let path = format!("/api/definitions?skip-unsupported={skip_unsupported}");
    let pieces = batches(definitions.entries());
    for (sent, batch) in pieces.iter().enumerate() {
        let response = api.call("POST", &path, Some(batch)).await.map_err(|cause| CtlError::ImportIncomplete {
            part: sent + 1,
            parts: pieces.len(),
            cause: Box::new(cause),
        })?;
        // Only the node knows which entries an older member would misunderstand.
        for line in response["skipped"].as_array().into_iter().flatten().filter_map(Json::as_str) {
            eprintln!("warren: skipped {}", printable(line));
        }
    }
    Ok(())
}

async fn inventory(api: &ApiClient<'_>) -> Result<Inventory, CtlError> {
    // An empty import makes the node catch up with the cluster.
    api.call("POST", "/api/definitions", Some(&json!({}))).await?;
    let mut export = api.get("/api/definitions").await?;
    if let Some(lists) = export.as_object_mut() {
        // An export lacks the users of `--users`.
        lists.insert("users".to_owned(), api.get("/api/users").await?);
    }
    Ok(Inventory::from_export(&export))
}

/// Groups consecutive entries of one list into request bodies.
fn batches<'a>(entries: impl Iterator<Item = (&'static str, &'a Json)>) -> Vec<Json> {
    let mut batches: Vec<(&str, Vec<&Json>)> = Vec::new();
    let mut bytes = 0;
    for (list, entry) in entries {
        let length = entry.to_string().len();
        let items_max = if list == "users" { BATCH_USERS } else { BATCH_ITEMS };
        let has_room = |items: &[&Json]| items.len() < items_max && bytes + length <= BATCH_BYTES;
        match batches.last_mut() {
            Some((last, items)) if *last == list && has_room(items) => {
                items.push(entry);
                bytes += length;
            }
            _ => {
                batches.push((list, vec![entry]));
                bytes = length;
            }
        }
    }
    batches.into_iter().map(|(list, items)| json!({ list: items })).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_are_small_and_depend_only_on_earlier_ones() {
        let binding =
            |n| json!({"vhost": "shop", "source": "amq.topic", "destination": "q", "routing_key": format!("{n:>250}")});
        let bindings: Vec<Json> = (0..2_000).map(binding).collect();
        let file =
            json!({"bindings": bindings, "queues": [{"name": "q"}], "metadata": {"default_queue_type": "quorum"}});
        let definitions = Definitions::parse_supported(file.to_string().as_bytes(), "shop").expect("a JSON object");
        let pieces = batches(definitions.entries());
        assert_eq!(pieces[0], json!({"vhosts": [{"name": "shop", "default_queue_type": "quorum"}]}));
        assert_eq!(
            pieces[1],
            json!({"queues": [{"name": "q", "vhost": "shop", "arguments": {"x-queue-type": "quorum"}}]})
        );
        assert!(pieces.iter().all(|batch| batch.to_string().len() < BATCH_BYTES + 2 * BATCH_ITEMS));
        let sent: Vec<Json> =
            pieces[2..].iter().flat_map(|batch| batch["bindings"].as_array().cloned().unwrap_or_default()).collect();
        assert_eq!(sent, bindings);
    }
}
