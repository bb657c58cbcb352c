//! One way in which the data of a run differs from that of a reference, and its sentence.

use std::collections::{BTreeMap, BTreeSet};

use crate::outcome::{EXPIRY, Row, Table, TableId, TableKind};

/// A sentence has at most this many columns of a row, and this many characters of a value.
const COLUMNS_MAX: usize = 3;
const CHARACTERS_MAX: usize = 60;
/// The only column of the row that stands for a hashed table.
const ROW_COUNT: &str = "rows";

#[derive(Clone, Debug, PartialEq)]
pub struct Difference {
    pub table: TableId,
    pub table_kind: TableKind,
    pub kind: Kind,
    /// The rows of the run. For a repeated row, these are all its copies.
    pub actual: Vec<Row>,
    pub expected: Vec<Row>,
    /// The columns whose values differ.
    pub columns: Vec<String>,
    /// The columns by which a reader recognises the row in both runs.
    pub identity: Vec<String>,
    /// Whether only the distance of a time from its write is wrong.
    pub is_of_time: bool,
    /// Whether only a random number is wrong, and far from those of the references.
    pub(crate) is_of_draw: bool,
    /// Whether references also differ in this way, so that it cannot be judged.
    pub(crate) may_vary: bool,
    /// The [patterns](Self::patterns) that probably name bookkeeping.
    pub bookkeeping: BTreeSet<String>,
}

/// The most informative comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Repeated,
    Different,
    Missing,
    /// Only the run has such a row.
    Extra,
    /// An id names another row than without faults, or none.
    WrongReference,
    /// The hashes of a large table differ.
    Hashed,
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Repeated => "repeated",
            Self::Different | Self::WrongReference | Self::Hashed => "different",
            Self::Missing => "missing",
            Self::Extra => "extra",
        }
    }
}

impl Difference {
    /// `count` is `None` if the run has not touched the table, and has therefore not read it.
    pub(crate) fn of_hashes(id: &TableId, table: &Table, count: Option<u64>, usual_count: u64) -> Self {
        let row = |count: u64| BTreeMap::from_iter([(ROW_COUNT.to_owned(), count.to_string())]);
        Self {
            table: id.clone(),
            table_kind: table.kind,
            kind: Kind::Hashed,
            actual: count.map(row).into_iter().collect(),
            expected: vec![row(usual_count)],
            columns: Vec::new(),
            identity: Vec::new(),
            is_of_time: false,
            is_of_draw: false,
            may_vary: false,
            bookkeeping: BTreeSet::new(),
        }
    }

    /// Returns a sentence such as "accounts.balance of `a` is 20; without faults it is 30".
    pub fn describe(&self) -> String {
        let (place, item) = self.nouns();
        let row = self.describe_row();
        let usual = if self.expected.len() <= 1 { "once".to_owned() } else { format!("{} times", self.expected.len()) };
        let is_call = self.table_kind == TableKind::Calls;
        let for_row = if row.is_empty() { String::new() } else { format!(" for{row}") };
        match self.kind {
            Kind::Missing if is_call => format!("{place} is missing{for_row}; without faults it takes effect"),
            Kind::Repeated if is_call => {
                format!("{place} took effect {} times{for_row}; without faults, {usual}", self.actual.len())
            }
            Kind::Repeated if row.is_empty() => {
                let example = describe_cells(self.row(), self.row().keys().collect());
                format!(
                    "{place} has the {item}{example} or a similar one {} times; without faults, {usual}",
                    self.actual.len()
                )
            }
            Kind::Missing => format!("{place} lacks the {item}{row}, which it has without faults"),
            Kind::Extra => format!("{place} has the {item}{row}; without faults it does not"),
            Kind::Repeated => {
                format!("{place} has the {item}{row} {} times; without faults it has it {usual}", self.actual.len())
            }
            Kind::Different => {
                let [actual, expected] =
                    contrasted([&self.actual[0], &self.expected[0]].map(|it| it.get(&self.columns[0])));
                format!("{} is {actual}; without faults it is {expected}", self.describe_cell())
            }
            Kind::WrongReference => {
                let value = quoted(self.row().get(&self.columns[0]));
                format!("{} is {value}, which names another row than without faults, or none", self.describe_cell())
            }
            Kind::Hashed => self.describe_hashes(),
        }
    }

    /// Returns the narrowest entries of `ignore-data` that accept the difference: one for each of its columns, or else
    /// that of its table.
    pub fn patterns(&self) -> Vec<String> {
        if self.columns.is_empty() {
            return vec![self.table.to_string()];
        }
        self.columns.iter().map(|column| format!("{}.{column}", self.table)).collect()
    }

    /// Returns the part of the difference that these patterns do not accept.
    pub(crate) fn without(mut self, patterns: &BTreeSet<String>) -> Option<Self> {
        if self.columns.is_empty() {
            return (!patterns.contains(&self.table.to_string())).then_some(self);
        }

        let table = &self.table;
        self.columns.retain(|column| !patterns.contains(&format!("{table}.{column}")));
        (!self.columns.is_empty()).then_some(self)
    }

    pub fn is_bookkeeping(&self) -> bool {
        self.patterns().iter().all(|pattern| self.bookkeeping.contains(pattern))
    }

    /// Returns whether a longer run would hide it: that allows other times, and lets a key expire.
    pub(crate) fn fades_with_time(&self) -> bool {
        let expires = self.expected.first().unwrap_or(self.row()).contains_key(EXPIRY);
        self.is_of_time || (self.table_kind == TableKind::Keys && expires)
    }

    pub(crate) fn is_of_skipped_table(&self) -> bool {
        self.kind == Kind::Hashed && self.actual.is_empty()
    }

    /// Returns the value of a column without faults, and that in the run.
    pub(crate) fn values(&self, column: &str) -> Option<(&str, &str)> {
        Some((self.expected.first()?.get(column)?, self.actual.first()?.get(column)?))
    }

    /// Returns the run's row, or else the reference's.
    pub fn row(&self) -> &Row {
        self.actual.iter().chain(&self.expected).next().expect("a difference has a row")
    }

    /// Returns whether `may-repeat` can accept the difference.
    pub fn may_be_repeated_work(&self) -> bool {
        match self.kind {
            Kind::Repeated | Kind::Extra => true,
            Kind::Different => self.columns.iter().all(|column| self.has_grown(column)),
            Kind::Missing | Kind::WrongReference | Kind::Hashed => false,
        }
    }

    /// Returns whether a number has another value.
    pub fn is_of_number(&self) -> bool {
        let is_number = |text: &str| text.parse::<f64>().is_ok();
        self.kind == Kind::Different
            && self.columns.iter().any(|it| self.values(it).is_some_and(|(text, _)| is_number(text)))
    }

    pub fn is_loss_in_file(&self) -> bool {
        self.table_kind == TableKind::Files && !self.may_be_repeated_work()
    }

    /// Returns whether the column is a number that is greater than without faults.
    pub(crate) fn has_grown(&self, column: &str) -> bool {
        let number = |rows: &[Row]| rows.first()?.get(column)?.parse::<f64>().ok();
        number(&self.actual).zip(number(&self.expected)).is_some_and(|(actual, expected)| actual > expected)
    }

    fn nouns(&self) -> (String, &'static str) {
        let TableId { store, name } = &self.table;
        match self.table_kind {
            TableKind::Rows => (format!("{name} in {store}"), "row"),
            TableKind::Keys => (store.clone(), "entry"),
            TableKind::Files => match self.row().get("path") {
                Some(path) if self.row().len() > 1 => (format!("the file {path}"), "entry"),
                _ => ("the disk".to_owned(), "file"),
            },
            TableKind::Calls => (format!("{name} to {store}"), "call"),
            TableKind::Messages => (format!("the queue {name}"), "message"),
            TableKind::Answers => (store.clone(), "answer"),
        }
    }

    fn describe_hashes(&self) -> String {
        let table = &self.table;
        let usual = &self.expected[0][ROW_COUNT];
        match self.actual.first().map(|row| &row[ROW_COUNT]) {
            None => format!("{table} was not written; without faults it is"),
            Some(count) if count != usual => format!("{table} has {count} rows; without faults it has {usual}"),
            Some(count) => format!("the hash of the {count} rows of {table} is not the one that it has without faults"),
        }
    }

    fn describe_cell(&self) -> String {
        let column = &self.columns[0];
        let row = self.describe_row();
        let (place, item) = self.nouns();
        match self.table_kind {
            TableKind::Rows if row.is_empty() => format!("{}.{column}", self.table.name),
            TableKind::Rows => format!("{}.{column} of{row}", self.table.name),
            _ => format!("in {place}, the {column} of the {item}{row}"),
        }
    }

    /// Returns the values that identify the row, after a space.
    fn describe_row(&self) -> String {
        let row = self.row();
        let is_in_place = |column: &str| match self.table_kind {
            TableKind::Files => column == "path" && row.len() > 1,
            TableKind::Calls => column == "path" && !self.table.name.contains('*'),
            _ => false,
        };
        let is_shown = |column: &&String| !self.columns.contains(column) && !is_in_place(column);
        let mut columns: Vec<_> = self.identity.iter().filter(is_shown).collect();
        if columns.is_empty() {
            let is_common = |column: &&String| self.actual.iter().all(|copy| copy.get(*column) == row.get(*column));
            columns
                .extend(row.keys().filter(is_shown).filter(|it| self.table_kind == TableKind::Files || is_common(it)));
        }
        describe_cells(row, columns)
    }
}

fn describe_cells(row: &Row, mut columns: Vec<&String>) -> String {
    // An id such as `order-3` says more than an amount or a status.
    let is_id = |text: &str| text.contains(char::is_numeric) && text.contains(char::is_alphabetic);
    columns.sort_by_key(|column| !is_id(&row[*column]));

    match columns[..] {
        [] => String::new(),
        [column] if row[column].parse::<f64>().is_err() => format!(" {}", quoted(row.get(column))),
        _ => {
            let cells = columns.iter().take(COLUMNS_MAX).map(|column| format!("{column} {}", quoted(row.get(*column))));
            format!(" ({})", Vec::from_iter(cells).join(", "))
        }
    }
}

/// Quotes two values. Of long ones, it quotes the parts that differ.
fn contrasted(values: [Option<&String>; 2]) -> [String; 2] {
    let [Some(one), Some(other)] = values else { return values.map(quoted) };
    if one.chars().count().max(other.chars().count()) <= CHARACTERS_MAX {
        return values.map(quoted);
    }

    let lengths = [one, other].map(|text| serde_json::from_str::<Vec<serde_json::Value>>(text).map(|list| list.len()));
    if let [Ok(one), Ok(other)] = lengths
        && one != other
    {
        return [one, other].map(|length| format!("a list of {length}"));
    }

    let common = one.chars().zip(other.chars()).take_while(|(one, other)| one == other).count();
    let skipped = common.saturating_sub(CHARACTERS_MAX / 3);
    let ellipsis = if skipped > 0 { "…" } else { "" };
    [one, other].map(|text| quoted(Some(&ellipsis.chars().chain(text.chars().skip(skipped)).collect())))
}

fn quoted(value: Option<&String>) -> String {
    let Some(text) = value else { return "null".to_owned() };
    let start: String =
        text.chars().take(CHARACTERS_MAX).map(|c| if c.is_control() || c == '`' { ' ' } else { c }).collect();
    if text.chars().count() > CHARACTERS_MAX {
        format!("`{start}…`")
    } else if text.parse::<f64>().is_ok_and(f64::is_finite) {
        start
    } else {
        format!("`{start}`")
    }
}
