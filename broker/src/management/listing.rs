//! Filtering, sorting, column selection and pagination of lists, as in RabbitMQ's API.

use std::{cmp::Ordering, collections::BTreeMap};

use serde_json::{Map, Value as Json, json};
use warren_protocol::compile_pattern;

use super::response::ApiResponse;
use crate::routing::{MatchBudget, is_found};

const PAGE_SIZE: usize = 100;
const PAGE_SIZE_MAX: usize = 500;

/// Builds a list response according to the query parameters.
///
/// # Errors
/// 400 for an invalid parameter.
pub(super) fn list_response(
    mut items: Vec<Json>,
    query: &BTreeMap<String, String>,
) -> Result<ApiResponse, ApiResponse> {
    let parameter = |name: &str| query.get(name).map(String::as_str).filter(|value| !value.is_empty());
    let total = items.len();
    // The `name` filter applies only to paginated requests.
    if let Some(name) = parameter("name").filter(|_| parameter("page").is_some()) {
        let pattern =
            if parameter("use_regex") == Some("true") { name.to_owned() } else { fancy_regex::escape(name).into() };
        let pattern = compile_pattern(&format!("(?i){pattern}"))
            .map_err(|error| ApiResponse::bad_request(format!("name is not a valid regular expression: {error}")))?;
        let budget = MatchBudget::for_one_request();
        items.retain(|item| !budget.is_spent() && item["name"].as_str().is_some_and(|text| is_found(&pattern, text)));
        if budget.is_spent() {
            return Err(ApiResponse::bad_request(format!(
                "name is too costly to match: {name}; use a simpler pattern"
            )));
        }
    }
    if let Some(column) = parameter("sort") {
        items.sort_by(|a, b| compare(value_at(a, column), value_at(b, column)));
        if parameter("sort_reverse") == Some("true") {
            items.reverse();
        }
    }
    let columns: Option<Vec<&str>> = parameter("columns").map(|columns| columns.split(',').collect());
    let project = |items: &[Json]| -> Vec<Json> {
        items
            .iter()
            .map(|item| columns.as_ref().map_or_else(|| item.clone(), |columns| select_columns(item, columns)))
            .collect()
    };
    let number = |name: &str, default: usize| match parameter(name) {
        None => Ok(default),
        Some(text) => {
            let number = text.parse().ok().filter(|number| *number > 0);
            number.ok_or_else(|| ApiResponse::bad_request(format!("{name} must be a positive integer: {text}")))
        }
    };
    if parameter("page").is_none() {
        return Ok(ApiResponse::json(&project(&items).into()));
    }
    let page = number("page", 1)?;
    let size = number("page_size", PAGE_SIZE)?.min(PAGE_SIZE_MAX);
    let pages = items.len().div_ceil(size);
    if page > pages.max(1) {
        return Err(ApiResponse::bad_request(format!("page_out_of_range: {page} of {pages}")));
    }
    let shown = items.chunks(size).nth(page - 1).unwrap_or_default();
    Ok(ApiResponse::json(&json!({
        "total_count": total,
        "filtered_count": items.len(),
        "item_count": shown.len(),
        "page": page,
        "page_size": size,
        "page_count": pages,
        "items": project(shown),
    })))
}

/// Returns the value at a dotted path such as `message_stats.publish`.
fn value_at<'a>(item: &'a Json, column: &str) -> &'a Json {
    column.split('.').fold(item, |value, part| &value[part])
}

fn compare(a: &Json, b: &Json) -> Ordering {
    match (a.as_f64(), b.as_f64()) {
        (Some(a), Some(b)) => a.total_cmp(&b),
        (Some(_), None) => Ordering::Greater,
        (None, Some(_)) => Ordering::Less,
        (None, None) => a.as_str().cmp(&b.as_str()),
    }
}

fn select_columns(item: &Json, columns: &[&str]) -> Json {
    let mut kept = Json::Object(Map::new());
    for column in columns {
        let value = value_at(item, column);
        if value.is_null() {
            continue;
        }
        let mut place = &mut kept;
        for part in column.split('.') {
            if !place.is_object() {
                *place = Json::Object(Map::new());
            }
            place = &mut place[part];
        }
        *place = value.clone();
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(query: &[(&str, &str)]) -> Json {
        let items = (0..250).map(|n| json!({"name": format!("q{n:03}"), "messages": n % 7, "stats": {"publish": n}}));
        let query = query.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let answer = list_response(items.collect(), &query).unwrap_or_else(|problem| problem);
        serde_json::from_slice(&answer.body).expect("JSON")
    }

    #[test]
    fn a_list_is_filtered_sorted_cut_and_paged() {
        assert_eq!(list(&[]).as_array().map(Vec::len), Some(250));
        let first = &list(&[("sort", "stats.publish"), ("sort_reverse", "true"), ("columns", "name,stats.publish")])[0];
        assert_eq!(*first, json!({"name": "q249", "stats": {"publish": 249}}));
        let page = list(&[("page", "3"), ("page_size", "100"), ("name", "q")]);
        assert_eq!(
            (&page["item_count"], &page["page_count"], &page["total_count"]),
            (&json!(50), &json!(3), &json!(250))
        );
        assert_eq!(page["items"][0]["name"], "q200");
        let found = |query: &[(&str, &str)]| {
            let page = list(&[&[("page", "1")], query].concat());
            (page["filtered_count"].as_u64(), page["page_count"].as_u64())
        };
        assert_eq!(found(&[("name", "Q00")]), (Some(10), Some(1)));
        assert_eq!(found(&[("name", "^q.*7$"), ("use_regex", "true")]), (Some(25), Some(1)));
        assert_eq!(found(&[("name", "^q.*7$")]), (Some(0), Some(0)));
        assert_eq!(list(&[("page", "1"), ("name", "("), ("use_regex", "true")])["error"], "bad_request");
        assert_eq!(list(&[("page", "4")])["error"], "bad_request");
        assert_eq!(list(&[("page", "0")])["error"], "bad_request");
    }
}
