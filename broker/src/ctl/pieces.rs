//! Definitions on their way to the cluster.

use serde_json::{Value as Json, json};

/// A request's first part must be short, as long as nobody knows who sends it.
const PIECE_BYTES: usize = 32 << 10;

/// Few enough for a node to apply within the timeout of one request.
const PIECE_ITEMS: usize = 128;

/// Definitions in pieces, each of which needs only earlier ones.
pub(super) fn pieces(definitions: &Json) -> Vec<Json> {
    const FIRST: [&str; 7] =
        ["vhosts", "users", "permissions", "exchanges", "topic_permissions", "policies", "parameters"];
    const LAST: [&str; 2] = ["queues", "bindings"];
    let all: Vec<&str> = definitions.as_object().into_iter().flatten().map(|(name, _)| name.as_str()).collect();
    let rest = all.iter().copied().filter(|name| !FIRST.contains(name) && !LAST.contains(name));
    let mut pieces = Vec::new();
    for name in FIRST.into_iter().chain(rest).chain(LAST) {
        let (mut items, mut bytes): (Vec<Json>, _) = (Vec::new(), 0);
        for item in definitions[name].as_array().into_iter().flatten() {
            let length = item.to_string().len();
            if (bytes + length > PIECE_BYTES || items.len() == PIECE_ITEMS) && !items.is_empty() {
                pieces.push(json!({name: std::mem::take(&mut items)}));
                bytes = 0;
            }
            bytes += length;
            items.push(item.clone());
        }
        if !items.is_empty() {
            pieces.push(json!({name: items}));
        }
    }
    pieces
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn definitions_travel_in_pieces_that_need_only_earlier_ones() {
        let bindings: Vec<Json> =
            (0..2_000).map(|n| json!({"source": "a", "routing_key": format!("{n:>50}")})).collect();
        let file = json!({"bindings": bindings, "queues": [{"name": "q"}], "quues": [1], "vhosts": [], "x": "y"});
        let pieces = pieces(&file);
        assert_eq!(pieces[..2], [json!({"quues": [1]}), json!({"queues": [{"name": "q"}]})]);
        assert!(pieces.iter().all(|piece| piece.to_string().len() < 2 * PIECE_BYTES));
        let sent: Vec<Json> =
            pieces[2..].iter().flat_map(|piece| piece["bindings"].as_array().cloned().unwrap_or_default()).collect();
        assert_eq!(sent, bindings);
    }
}
