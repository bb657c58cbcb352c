//! Reads the collections of MongoDB. A document is a row, and each of its top-level fields is a column.

pub(super) mod client;
pub(super) mod json;

use std::collections::BTreeMap;

use bson::{DateTime, Document, Timestamp, doc};
use ferret_analysis::outcome::{Row, Table};
use serde_json::Value;

use self::client::Client;
use super::{Output, ReadError, Server, large::ROWS_MAX, server::Engine, text::plain};

const ADMIN: &str = "admin";
const SYSTEM_DATABASES: [&str; 2] = ["config", "local"];

struct Collection<'a> {
    database: &'a str,
    name: &'a str,
}

pub(super) fn read(server: &Server, output: &mut Output<'_>) -> Result<(), ReadError> {
    let mut client = Client(server.connect(Some(&server.service_folder.join("mongodb.sock")))?);
    let databases = match list_databases(&mut client, false) {
        Err(ReadError::Login) => log_in(server, &mut client, output)?,
        result => result?,
    };

    for database in databases.iter().filter(|name| !SYSTEM_DATABASES.contains(&name.as_str())) {
        for entry in client.documents(database, doc! { "listCollections": 1, "nameOnly": true })? {
            let collection = Collection { database, name: &plain(&entry["name"]) };
            if entry["type"] != "view" && !collection.name.starts_with("system.") {
                let result = collection.read(&mut client, output);
                output.add_result(&collection.namespace(), result)?;
            }
        }
    }
    Ok(())
}

/// Returns the databases that the account may read.
fn log_in(server: &Server, client: &mut Client, output: &mut Output<'_>) -> Result<Vec<String>, ReadError> {
    // An account is in `admin`, or in the database that its URL names.
    let mut sources = vec![ADMIN];
    for url in server.settings.urls(Engine::Mongodb) {
        if let Some((_, rest)) = url.split_once("authSource=").or(url.split_once('/'))
            && let Some(source) = rest.split(['?', '&']).next()
            && !source.is_empty()
            && !sources.contains(&source)
        {
            sources.push(source);
        }
    }

    let mut logins = server.settings.logins(&server.name, Engine::Mongodb);
    logins.retain(|login| !login.password.is_empty());
    for (source, login) in sources.iter().flat_map(|source| logins.iter().map(move |login| (source, login))) {
        match client.log_in(source, login) {
            Err(ReadError::Login | ReadError::Query(_)) => continue,
            result => result?,
        }
        return list_databases(client, false).or_else(|error| {
            output.add_gap("other databases", &error);
            list_databases(client, true)
        });
    }
    Err(ReadError::Login)
}

fn list_databases(client: &mut Client, only_authorized: bool) -> Result<Vec<String>, ReadError> {
    let command = doc! { "listDatabases": 1, "nameOnly": true, "authorizedDatabases": only_authorized };
    let reply = client.call(ADMIN, command)?;
    let databases = reply["databases"].as_array().ok_or(ReadError::Malformed)?;
    Ok(databases.iter().map(|database| plain(&database["name"])).collect())
}

impl Collection<'_> {
    /// Also names the table. A database exists only after its first write, so being the only one depends on the data.
    fn namespace(&self) -> String {
        format!("{}.{}", self.database, self.name)
    }

    fn read(&self, client: &mut Client, output: &mut Output<'_>) -> Result<(), ReadError> {
        let name = self.namespace();
        let is_large = !self.find(client, doc! { "skip": ROWS_MAX as i64, "limit": 1 })?.is_empty();
        let is_untouched = is_large && !self.has_changed(client, output.scope.since).unwrap_or(true);

        if !output.add(Table {
            name: name.clone(),
            key: vec!["_id".to_owned()],
            untouched: is_untouched.then_some(0),
            ..Table::default()
        }) {
            return Ok(());
        }
        let command = doc! { "find": self.name };
        client.for_each_document(self.database, command, |document| output.add_row(&name, row_of(document)))
    }

    fn find(&self, client: &mut Client, options: Document) -> Result<Vec<Row>, ReadError> {
        let mut command = doc! { "find": self.name };
        command.extend(options);
        Ok(client.documents(self.database, command)?.iter().map(row_of).collect())
    }

    /// Returns `false` only if the oplog reaches back to `since`, and has no later write to the collection.
    fn has_changed(&self, client: &mut Client, since: f64) -> Result<bool, ReadError> {
        let oplog = Collection { database: "local", name: "oplog.rs" };
        let start = DateTime::from_millis((since * 1000.0) as i64);
        if oplog.find(client, doc! { "filter": { "wall": { "$lt": start } }, "limit": 1 })?.is_empty() {
            return Ok(true);
        }

        // The bound on `ts` lets the server skip the older entries. A transaction has its writes in `applyOps`.
        let namespace = &self.namespace();
        let writes = doc! {
            "ts": { "$gte": Timestamp { time: (since - 1.0) as u32, increment: 0 } },
            "wall": { "$gte": start },
            "$or": [{ "ns": namespace }, { "o.applyOps.ns": namespace }, { "o.to": namespace }],
        };
        Ok(!oplog.find(client, doc! { "filter": writes, "limit": 1 })?.is_empty())
    }
}

fn row_of(document: &Value) -> Row {
    let fields = document.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
    fields.map(|(name, value)| (name.clone(), plain(value))).collect::<BTreeMap<_, _>>()
}
