//! Formats JSON lists as text tables.

use serde_json::Value as Json;

/// Formats `rows` as an aligned table with a header line. A column can be a dotted path, such as `queue.name`.
pub(super) fn table(rows: &[Json], columns: &[&str]) -> String {
    let cells = rows.iter().map(|row| columns.iter().map(|column| cell(value_at(row, column))).collect());
    let lines: Vec<Vec<String>> =
        std::iter::once(columns.iter().map(|&column| column.to_owned()).collect()).chain(cells).collect();
    aligned(&lines)
}

/// The output format of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ListFormat {
    /// Columns padded with spaces, for terminals.
    Aligned,
    /// Tab-separated cells for scripts, as rabbitmqctl prints them.
    Tabs { headers: bool },
}

/// Formats `rows` as an aligned or tab-separated table.
pub(super) fn format_list(rows: &[Json], columns: &[&str], form: ListFormat) -> String {
    let ListFormat::Tabs { headers } = form else { return table(rows, columns) };
    let headers = headers.then(|| columns.join("\t")).into_iter();
    let lines =
        rows.iter().map(|row| columns.iter().map(|column| cell(value_at(row, column))).collect::<Vec<_>>().join("\t"));
    headers.chain(lines).map(|line| line + "\n").collect()
}

/// Returns a warning if a requested column exists in none of the rows.
pub(super) fn unknown_column_warning(rows: &[Json], columns: &[&str]) -> Option<String> {
    let unknown = columns.iter().find(|column| !rows.is_empty() && !rows.iter().any(|row| has_column(row, column)))?;
    let known: Vec<&str> = rows[0].as_object().into_iter().flatten().map(|(name, _)| name.as_str()).collect();
    Some(format!("unknown column '{unknown}' stays empty: the columns are {}", known.join(", ")))
}

/// Returns the rows reduced to the given columns.
pub(super) fn select_columns(rows: &[Json], columns: &[&str]) -> Json {
    let cut = |row: &Json| {
        columns.iter().map(|column| ((*column).to_owned(), value_at(row, column).clone())).collect::<Json>()
    };
    rows.iter().map(cut).collect()
}

/// Pads cells so that the columns line up.
pub(super) fn aligned(lines: &[Vec<String>]) -> String {
    warren_protocol::table::align(lines, ..0)
}

/// Escapes control characters, so that the text cannot inject terminal commands or line breaks.
pub(super) fn printable(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { c.escape_default().to_string() } else { c.to_string() }).collect()
}

fn value_at<'a>(row: &'a Json, column: &str) -> &'a Json {
    column.split('.').fold(row, |part, name| &part[name])
}

fn has_column(row: &Json, column: &str) -> bool {
    let (parent, name) = column.rsplit_once('.').map_or((row, column), |(parent, name)| (value_at(row, parent), name));
    parent.get(name).is_some()
}

fn cell(value: &Json) -> String {
    match value {
        Json::Null => String::new(),
        Json::String(text) => printable(text),
        Json::Array(items) => items.iter().map(cell).collect::<Vec<_>>().join(", "),
        Json::Object(fields) if fields.is_empty() => String::new(),
        other => printable(&other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn columns_are_aligned_and_control_characters_are_escaped() {
        let rows = [
            json!({"name": "a\u{1b}[2J", "tags": ["x", "y"], "queue": {"name": "q"}, "arguments": {}}),
            json!({"name": "a longer one", "tags": [], "queue": {"name": "r"}, "arguments": {"x": 1}}),
        ];
        let text = table(&rows, &["name", "tags", "queue.name", "arguments"]);
        let expected = "name          tags  queue.name  arguments\n\
                        a\\u{1b}[2J    x, y  q\n\
                        a longer one        r           {\"x\":1}\n";
        assert_eq!(text, expected);
        let warning = unknown_column_warning(&rows, &["name", "nmae"]).expect("it is misspelt");
        assert!(warning.contains("'nmae'") && warning.contains("name"), "{warning}");
        assert_eq!(
            (unknown_column_warning(&rows, &["queue.name"]), unknown_column_warning(&[], &["nmae"])),
            (None, None)
        );
        assert_eq!(table(&[], &["name"]), "name\n");
        let columns = ["name", "tags", "queue.name"];
        let lines = "a\\u{1b}[2J\tx, y\tq\na longer one\t\tr\n";
        assert_eq!(format_list(&rows, &columns, ListFormat::Tabs { headers: false }), lines);
        assert_eq!(
            format_list(&rows, &columns, ListFormat::Tabs { headers: true }),
            format!("name\ttags\tqueue.name\n{lines}")
        );
        assert_eq!(select_columns(&rows[..1], &["queue.name"]), json!([{"queue.name": "q"}]));
    }
}
