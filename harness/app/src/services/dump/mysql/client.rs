//! Queries MySQL and MariaDB, and turns the results into rows.

use std::io;

use ferret_analysis::outcome::{Row, Table};
use mysql::{
    Conn, DriverError, MySqlError, OptsBuilder, Value,
    consts::{ColumnFlags, ColumnType},
    prelude::Queryable,
};

use crate::services::dump::{
    ReadError, cell,
    logins::Login,
    server::{Endpoint, TIMEOUT},
};

/// The protocol's limit.
const PACKET_BYTES_MAX: usize = 1 << 30;

pub(super) struct Client(Conn);

impl Client {
    pub(crate) fn start(endpoint: &Endpoint, login: &Login) -> Result<Self, ReadError> {
        let options = OptsBuilder::new()
            .user(Some(&login.user))
            .pass(Some(&login.password))
            .prefer_socket(false)
            .max_allowed_packet(Some(PACKET_BYTES_MAX))
            .tcp_connect_timeout(Some(TIMEOUT))
            .read_timeout(Some(TIMEOUT))
            .write_timeout(Some(TIMEOUT));
        let options = match endpoint {
            Endpoint::Unix(path) => options.socket(Some(path.to_string_lossy())),
            Endpoint::Tcp(address) => options.ip_or_hostname(Some(address.ip().to_string())).tcp_port(address.port()),
        };
        Ok(Self(Conn::new(options)?))
    }

    /// Returns the result as a table without a name.
    pub(crate) fn query(&mut self, sql: &str) -> Result<Table, ReadError> {
        let mut rows = Vec::new();
        let table = self.for_each_row(sql, |row| rows.push(row))?;
        Ok(Table { rows, ..table })
    }

    /// Returns a table that has only its key and its generated columns.
    pub(crate) fn for_each_row(&mut self, sql: &str, mut visit: impl FnMut(Row)) -> Result<Table, ReadError> {
        let result = self.0.query_iter(sql)?;
        let mut table = Table::default();
        for column in result.columns().as_ref() {
            if column.flags().contains(ColumnFlags::PRI_KEY_FLAG) {
                table.key.push(cell::of_bytes(column.name_ref()));
            }
            if column.flags().contains(ColumnFlags::AUTO_INCREMENT_FLAG) {
                table.generated.push(cell::of_bytes(column.name_ref()));
            }
        }

        for row in result {
            visit(row_of(&row?));
        }
        Ok(table)
    }

    /// Returns the values of a query that has one column.
    pub(crate) fn values(&mut self, sql: &str) -> Result<Vec<String>, ReadError> {
        Ok(self.query(sql)?.rows.into_iter().flat_map(Row::into_values).collect())
    }
}

fn row_of(values: &mysql::Row) -> Row {
    let mut row = Row::new();
    for (index, column) in values.columns_ref().iter().enumerate() {
        // The text protocol has only bytes and null.
        let Value::Bytes(bytes) = &values[index] else { continue };
        let text = match column.column_type() {
            ColumnType::MYSQL_TYPE_TIMESTAMP | ColumnType::MYSQL_TYPE_DATETIME => cell::of_timestamp(bytes),
            ColumnType::MYSQL_TYPE_BIT => cell::hex(bytes),
            _ => cell::of_bytes(bytes),
        };
        row.insert(cell::of_bytes(column.name_ref()), text);
    }
    row
}

impl From<mysql::Error> for ReadError {
    fn from(error: mysql::Error) -> Self {
        match error {
            mysql::Error::MySqlError(MySqlError { code, message, .. }) => match code {
                // Access or the host is denied, the account is locked, or its plugin is not loaded. MySQL gives an
                // unknown user a random plugin.
                1045 | 1130 | 1524 | 1698 | 3118 | 4151 => Self::Login,
                // ER_CON_COUNT_ERROR
                1040 => Self::NotReady(message),
                // HA_ERR_CRASHED_ON_USAGE, ER_CRASHED_ON_USAGE, ER_CRASHED_ON_REPAIR, ER_INDEX_CORRUPT,
                // ER_TABLE_CORRUPT
                145 | 1194 | 1195 | 1712 | 1877 => Self::Damaged(message),
                _ => Self::Query(message),
            },
            mysql::Error::DriverError(DriverError::UnknownAuthPlugin(_) | DriverError::CleartextPluginDisabled) => {
                Self::Login
            }
            mysql::Error::DriverError(DriverError::CouldNotConnect(Some((_, _, kind)))) => {
                Self::Connection(kind.into())
            }
            mysql::Error::IoError(error) => Self::Connection(error),
            other => Self::Connection(io::Error::other(other)),
        }
    }
}
