//! The SQL check: a read-only query that must return no rows.
//!
//! The check passes only if the client succeeds and prints a row of column names. So a statement that is not a query
//! cannot pass. A prepared statement or a subquery ensures that there is only one statement.

use std::{
    io::{self, BufRead, BufReader, Write},
    process::{Command, ExitCode, Output, Stdio},
    thread,
    time::Duration,
};

use ferret_scenario::catalog::Store;

use crate::services::{
    Error,
    options::{Options, variable},
    server::{Service, mysql, postgres},
};

const HEADLINE_ROWS: usize = 3;
const PRINTED_ROWS: usize = 20;
const VALUE_CHARS_MAX: usize = 200;
/// A server may still be recovering from a fault. It gets this many attempts, a second apart.
const CONNECT_ATTEMPTS: u32 = 30;

/// A client's command, its input, and the format of its output.
struct Client {
    command: Command,
    input: String,
    row_end: u8,
    value_end: char,
    /// Returns whether the client's exit status and error message say that it could not connect.
    is_unreachable: fn(Option<i32>, &str) -> bool,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Rows {
    has_columns: bool,
    count: usize,
    /// Each is like `id=order-1, paid=f`.
    first: Vec<String>,
}

pub(crate) fn check(options: &Options) -> Result<ExitCode, Error> {
    let mut service = Service::read(options)?;
    service.database = variable("FERRET_CHECK_DATABASE").or(service.database);
    let sql: String = options.required("sql")?;
    let sql = sql.trim_end_matches(|c: char| c.is_whitespace() || c == ';');
    let mut attempts = 0;
    let rows = loop {
        attempts += 1;
        let is_postgres = service.installation.kind == Store::Postgres;
        let mut client = if is_postgres { postgres_client(&service, sql)? } else { mysql_client(&service, sql)? };
        let (rows, output) = client.run().map_err(Error::io("run the database's client"))?;
        let message = String::from_utf8_lossy(&output.stderr);
        match output.status.code() {
            Some(0) if rows.has_columns => break rows,
            Some(0) => return Err(Error::Query("it is not a SELECT".to_owned())),
            code if (client.is_unreachable)(code, &message) && attempts < CONNECT_ATTEMPTS => {
                thread::sleep(Duration::from_secs(1));
            }
            _ => return Err(Error::Query(server_message(&message).unwrap_or_else(|| output.status.to_string()))),
        }
    };
    if rows.count == 0 {
        return Ok(ExitCode::SUCCESS);
    }
    if rows.count > HEADLINE_ROWS {
        rows.first.iter().for_each(|row| println!("{row}"));
    }
    println!("{}", rows.headline());
    Ok(ExitCode::FAILURE)
}

fn postgres_client(service: &Service, sql: &str) -> Result<Client, Error> {
    let mut command = postgres::client(service)?;
    command.env("PGOPTIONS", "-c default_transaction_read_only=on -c client_min_messages=error");
    command.args(["--no-align", "--field-separator-zero", "--record-separator=\x1e"]);
    command.args(["--pset=footer=off", "--pset=null=NULL", "--set=VERBOSITY=terse"]);
    // psql does not interpret the value of a variable. The first column keeps a row without columns from being empty.
    command.arg(format!("--set=query=SELECT '' AS \" \", * FROM (\n{sql}\n) AS query"));
    let input = "SELECT :'query' \\gexec\n".to_owned();
    let is_unreachable = |code, message: &str| code == Some(2) && !message.contains("does not exist");
    Ok(Client { command, input, row_end: 0x1e, value_end: '\0', is_unreachable })
}

fn mysql_client(service: &Service, sql: &str) -> Result<Client, Error> {
    let mut command = mysql::client(service, service.database.as_deref())?;
    // With `--quick`, the client prints the names of the columns even if there is no row.
    command.args(["--quick", "--column-names"]);
    let hex: String = sql.bytes().map(|byte| format!("{byte:02x}")).collect();
    let input = format!(
        "SET SESSION TRANSACTION READ ONLY; SET @query = CONVERT(X'{hex}' USING utf8mb4);\n\
         PREPARE query FROM @query; EXECUTE query;\n"
    );
    let is_unreachable = |_, message: &str| message.contains("ERROR 2002 ");
    Ok(Client { command, input, row_end: b'\n', value_end: '\t', is_unreachable })
}

/// Returns the client's error without its position, which is one in Ferret's statement and not in the user's.
fn server_message(output: &str) -> Option<String> {
    let line = output.lines().find(|line| line.contains("ERROR")).or(output.lines().next())?;
    let message = line.find("ERROR").and_then(|start| line[start..].split_once(": ")).map_or(line, |(_, rest)| rest);
    Some(message.rsplit_once(" at character ").map_or(message, |(message, _)| message).trim().to_owned())
}

impl Client {
    fn run(&mut self) -> io::Result<(Rows, Output)> {
        let mut child = self.command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        // A client that cannot connect reads nothing, and its exit status reports that.
        let _ = child.stdin.take().map(|mut pipe| pipe.write_all(self.input.as_bytes()));
        let output = BufReader::new(child.stdout.take().expect("the output is piped"));
        let rows = Rows::read(output, self.row_end, self.value_end)?;
        Ok((rows, child.wait_with_output()?))
    }
}

impl Rows {
    fn read(output: impl BufRead, row_end: u8, value_end: char) -> io::Result<Self> {
        let mut lines = output.split(row_end);
        let Some(header) = lines.next().transpose()? else { return Ok(Self::default()) };
        let header = String::from_utf8_lossy(&header);
        let mut rows = Self { has_columns: true, ..Self::default() };
        for line in lines {
            let line = line?;
            rows.count += 1;
            if rows.first.len() < PRINTED_ROWS {
                let line = String::from_utf8_lossy(&line);
                let columns = header.split(value_end).zip(line.trim_end_matches('\n').split(value_end));
                let named = columns.filter(|(name, _)| *name != " ");
                let values = named.map(|(name, value)| format!("{}={}", one_line(name), one_line(value)));
                rows.first.push(Vec::from_iter(values).join(", "));
            }
        }
        Ok(rows)
    }

    fn headline(&self) -> String {
        let shown = self.first[..self.count.min(HEADLINE_ROWS)].join("; ");
        match self.count {
            1 => format!("the query returned 1 row: {shown}"),
            count @ ..=HEADLINE_ROWS => format!("the query returned {count} rows: {shown}"),
            count => format!("the query returned {count} rows: {shown}; …"),
        }
    }
}

fn one_line(value: &str) -> String {
    let mut chars = value.chars().map(|c| if c.is_control() { ' ' } else { c });
    let kept: String = chars.by_ref().take(VALUE_CHARS_MAX).collect();
    if chars.next().is_some() { kept + "…" } else { kept }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(output: &str) -> Rows {
        Rows::read(output.as_bytes(), b'\n', '\t').unwrap()
    }

    #[test]
    fn the_headline_has_the_first_rows() {
        assert_eq!(rows("id\tn\na\t1\n").headline(), "the query returned 1 row: id=a, n=1");
        assert_eq!(rows("id\na\nb\nc\nd\n").headline(), "the query returned 4 rows: id=a; id=b; id=c; …");
    }

    #[test]
    fn an_empty_value_is_a_row_and_no_output_is_no_result() {
        assert_eq!([rows("id\n").count, rows("id\n\n").count], [0, 1]);
        assert_eq!([rows("id\n").has_columns, rows("").has_columns], [true, false]);
    }

    #[test]
    fn an_error_has_only_the_message_of_the_server() {
        let of_postgres = "psql:<stdin>:1: ERROR:  relation \"a\" does not exist at character 42\n";
        assert_eq!(server_message(of_postgres).unwrap(), "relation \"a\" does not exist");
        let of_mysql = "--------------\nPREPARE\n\nERROR 1146 (42S02) at line 2: Table 'a' doesn't exist\n";
        assert_eq!(server_message(of_mysql).unwrap(), "Table 'a' doesn't exist");
    }
}
