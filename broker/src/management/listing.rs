//! Filtering, sorting, column selection and pagination of lists, as in RabbitMQ's API.

use std::{cmp::Ordering, collections::BTreeMap};

use serde_json::{Map, Value as Json, json};

use super::answer::Answer;
use crate::routing::{MatchBudget, compile_pattern, is_found};

const PAGE_SIZE: usize = 100;
const PAGE_SIZE_MAX: usize = 500;

/// Builds a list response according to the query parameters.
///
/// # Errors
/// 400 for an invalid parameter.
pub(super) fn listed(mut items: Vec<Json>, query: &BTreeMap<String, String>) -> Result<Answer, Answer> {
    let asked = |name: &str| query.get(name).map(String::as_str).filter(|value| !value.is_empty());
    let total = items.len();
    // The `name` filter applies only to paginated requests.
    if let Some(name) = asked("name").filter(|_| asked("page").is_some()) {
        let pattern =
            if asked("use_regex") == Some("true") { name.to_owned() } else { fancy_regex::escape(name).into() };
        let pattern = compile_pattern(&format!("(?i){pattern}"))
            .map_err(|error| Answer::bad_request(format!("name is not a valid regular expression: {error}")))?;
        let budget = MatchBudget::for_one_request();
        items.retain(|item| !budget.is_spent() && item["name"].as_str().is_some_and(|text| is_found(&pattern, text)));
        if budget.is_spent() {
            return Err(Answer::bad_request(format!("name is too costly to match: {name}; use a simpler pattern")));
        }
    }
    if let Some(column) = asked("sort") {
        items.sort_by(|a, b| compare(at(a, column), at(b, column)));
        if asked("sort_reverse") == Some("true") {
            items.reverse();
        }
    }
    let columns: Option<Vec<&str>> = asked("columns").map(|columns| columns.split(',').collect());
    let cut = |items: &[Json]| -> Vec<Json> {
        items.iter().map(|item| columns.as_ref().map_or_else(|| item.clone(), |columns| only(item, columns))).collect()
    };
    let number = |name: &str, usual: usize| match asked(name) {
        None => Ok(usual),
        Some(text) => {
            let number = text.parse().ok().filter(|number| *number > 0);
            number.ok_or_else(|| Answer::bad_request(format!("{name} must be a positive integer: {text}")))
        }
    };
    if asked("page").is_none() {
        return Ok(Answer::json(&cut(&items).into()));
    }
    let (page, size) = (number("page", 1)?, number("page_size", PAGE_SIZE)?.min(PAGE_SIZE_MAX));
    let pages = items.len().div_ceil(size);
    if page > pages.max(1) {
        return Err(Answer::bad_request(format!("page_out_of_range: {page} of {pages}")));
    }
    let shown = items.chunks(size).nth(page - 1).unwrap_or_default();
    Ok(Answer::json(&json!({
        "total_count": total,
        "filtered_count": items.len(),
        "item_count": shown.len(),
        "page": page,
        "page_size": size,
        "page_count": pages,
        "items": cut(shown),
    })))
}

/// Returns the value at a dotted path such as `message_stats.publish`.
fn at<'a>(item: &'a Json, column: &str) -> &'a Json {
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

fn only(item: &Json, columns: &[&str]) -> Json {
    let mut kept = Json::Object(Map::new());
    for column in columns {
        let value = at(item, column);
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
        let answer = listed(items.collect(), &query).unwrap_or_else(|problem| problem);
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
