//! Arranges the points of an exploration in tables, rows and columns.

use std::collections::BTreeSet;

use ferret_record::PointFault;

use super::{MatrixCell, PointOutcome};
use crate::{ExplorationRecord, RequestRow, RowDetails};

/// The tables of events, situations and requests. They share few faults, so one table would be too wide.
pub struct Matrix<'a> {
    pub tables: Vec<Table<'a>>,
}

/// Some rows of the matrix, and the columns that apply to them.
pub struct Table<'a> {
    /// The heading of the first column.
    pub heading: &'static str,
    pub columns: Vec<Column<'a>>,
    pub rows: Vec<Row<'a>>,
}

pub struct Row<'a> {
    pub event: &'a str,
    pub request: Option<&'a RequestRow>,
    /// One for each column. `None` if the fault does not apply.
    pub cells: Vec<Option<MatrixCell<'a>>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Column<'a> {
    Known(PointFault),
    /// The stored name of a fault of a later version.
    Unknown(&'a str),
}

/// A row belongs to the last of these tables that one of its columns has.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum TableKind {
    Events,
    Situations,
    Requests,
    Steps,
}

/// The row and the column of a planned point.
#[derive(PartialEq)]
struct Position<'a> {
    event: &'a str,
    column: Column<'a>,
}

impl<'a> Matrix<'a> {
    pub fn of(record: &'a ExplorationRecord) -> Self {
        let made = record.points.iter().map(|point| (&point.event, &point.fault));
        let skipped = record.skipped_points.iter().map(|point| (&point.event, &point.fault));
        let planned: Vec<_> =
            made.chain(skipped).map(|(event, fault)| Position { event, column: record.column(event, fault) }).collect();

        let kinds = [TableKind::Events, TableKind::Situations, TableKind::Requests, TableKind::Steps];
        let tables = kinds.into_iter().map(|kind| Table::of(record, kind, &planned));
        Self { tables: tables.filter(|table| !table.rows.is_empty()).collect() }
    }

    /// Returns the faults of the columns, for a legend.
    pub fn faults(&self) -> Vec<PointFault> {
        let is_shown = |fault: &PointFault| self.tables.iter().any(|it| it.columns.contains(&Column::Known(*fault)));
        PointFault::all().filter(is_shown).collect()
    }

    /// Returns the outcomes that the cells show, for a legend. The worst comes first.
    pub(crate) fn outcomes(&self) -> Vec<PointOutcome> {
        let cells = self.tables.iter().flat_map(|table| &table.rows).flat_map(|row| &row.cells).flatten();
        let outcomes = cells.map(|cell| cell.outcome).collect::<BTreeSet<_>>();
        outcomes.into_iter().rev().collect()
    }
}

impl<'a> Table<'a> {
    fn of(record: &'a ExplorationRecord, kind: TableKind, planned: &[Position<'a>]) -> Self {
        let mut events = record.rows();
        events.retain(|event| {
            let own = planned.iter().filter(|point| point.event == *event);
            own.map(|point| point.column.table()).max() == Some(kind)
        });
        if kind != TableKind::Events {
            events.sort_by_key(|event| record.planned_rows.iter().position(|row| row == event));
        }

        let mut columns = Vec::new();
        for point in planned {
            if !columns.contains(&point.column) && events.contains(&point.event) {
                columns.push(point.column);
            }
        }
        columns.sort_by_key(|column| PointFault::all().position(|fault| *column == Column::Known(fault)));

        let mut rows = Vec::new();
        for event in events {
            let mut cells = Vec::new();
            for &column in &columns {
                // Several columns can share an alias, but only one of them applies to a row.
                let applies = planned.contains(&Position { event, column });
                cells.push(if applies { record.summarize_cell(event, column.alias()) } else { None });
            }
            let request = record.details_of(event).and_then(|row| row.request.as_ref());
            rows.push(Row { event, request, cells });
        }

        let heading = match kind {
            TableKind::Events => "Event",
            TableKind::Situations => "Process",
            TableKind::Requests => "Request",
            TableKind::Steps => "Step",
        };
        Self { heading, columns, rows }
    }
}

impl<'a> Column<'a> {
    pub fn name(self) -> &'a str {
        match self {
            Self::Known(fault) => fault.name(),
            Self::Unknown(name) => name,
        }
    }

    /// Returns the value of [`FailurePoint::fault`](crate::FailurePoint::fault).
    pub(crate) fn alias(self) -> &'a str {
        match self {
            Self::Known(fault) => fault.alias(),
            Self::Unknown(name) => name,
        }
    }

    fn table(self) -> TableKind {
        match self {
            Self::Known(PointFault::Situation(_)) => TableKind::Situations,
            Self::Known(PointFault::Node(_)) => TableKind::Steps,
            Self::Known(fault) if PointFault::OF_REQUESTS.contains(&fault) => TableKind::Requests,
            Self::Known(_) | Self::Unknown(_) => TableKind::Events,
        }
    }
}

impl ExplorationRecord {
    /// Returns the column of a point, from its fields `event` and `fault`.
    pub(crate) fn column<'a>(&self, event: &str, alias: &'a str) -> Column<'a> {
        let names = self.details_of(event).into_iter().flat_map(|row| &row.columns);
        let fault = names.filter_map(|name| PointFault::from_name(name)).find(|fault| fault.alias() == alias);

        // A stored record may lack `row_details`. An alias of several faults, such as "cut", then stays as it is.
        let candidates: Vec<PointFault> = PointFault::all().filter(|fault| fault.alias() == alias).collect();
        match (fault, &candidates[..]) {
            (Some(fault), _) | (None, &[fault]) => Column::Known(fault),
            (None, _) => Column::Unknown(alias),
        }
    }

    fn details_of(&self, event: &str) -> Option<&RowDetails> {
        self.row_details.iter().find(|row| row.event == event)
    }
}
