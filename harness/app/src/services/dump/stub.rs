//! Reads the calls that would have had an effect on the service that a stub stands for.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use ferret_analysis::outcome::{Table, TableKind};
use serde::Deserialize;

use super::{
    Output, ReadError, Store,
    cell::{self, row},
    pattern,
};

pub(super) struct Stub {
    name: String,
    pub path: PathBuf,
}

/// A record of `crate::services::stub::calls`.
#[derive(Deserialize)]
struct Call {
    method: String,
    path: String,
    query: String,
    headers: BTreeMap<String, String>,
    body: String,
    status: u16,
}

impl Stub {
    pub fn new(name: &str, data: &Path) -> Self {
        Self { name: name.to_owned(), path: data.join(format!("{name}.jsonl")) }
    }
}

impl Store for Stub {
    fn name(&self) -> &str {
        &self.name
    }

    fn read(&self, output: &mut Output<'_>) -> Result<(), ReadError> {
        let records = fs::read(&self.path).map_err(ReadError::File)?;
        let mut used_keys = BTreeSet::new();
        let mut last_writes = BTreeMap::new();

        // The call of an incomplete last record was never answered.
        for line in records.split_inclusive(|byte| *byte == b'\n').filter(|line| line.ends_with(b"\n")) {
            let call: Call = serde_json::from_slice(line).map_err(|error| ReadError::File(error.into()))?;
            if call.status >= 400 || matches!(&*call.method, "GET" | "HEAD" | "OPTIONS" | "TRACE" | "QUERY") {
                continue;
            }
            if let Some(key) = call.idempotency_key()
                && !used_keys.insert([call.method.clone(), call.path.clone(), key.to_owned()])
            {
                continue;
            }

            if matches!(&*call.method, "PUT" | "DELETE") {
                last_writes.insert(call.target(), call);
            } else {
                output.add(call.to_table());
            }
        }

        for call in last_writes.values() {
            output.add(Table { key: vec!["path".to_owned()], ..call.to_table() });
        }
        Ok(())
    }
}

impl Call {
    /// Knows the same headers as `ferret_analysis::wire`.
    fn idempotency_key(&self) -> Option<&str> {
        let mut headers = self.headers.iter().filter(|(_, value)| !value.is_empty());
        let (_, key) = headers.find(|(name, _)| {
            name.contains("idempoten") || matches!(name.as_str(), "paypal-request-id" | "repeatability-request-id")
        })?;
        Some(key.trim_matches([' ', '"']))
    }

    fn target(&self) -> String {
        if self.query.is_empty() { self.path.clone() } else { format!("{}?{}", self.path, self.query) }
    }

    /// Returns the body. The random boundary of a multipart body is replaced with a fixed one.
    fn stable_body(&self) -> String {
        let parameter = self.headers.get("content-type").and_then(|kind| kind.split_once("boundary="));
        match parameter.and_then(|(_, rest)| rest.split(';').next()) {
            Some(boundary) => self.body.replace(&format!("--{}", boundary.trim_matches('"')), "--boundary"),
            None => self.body.clone(),
        }
    }

    fn to_table(&self) -> Table {
        Table {
            name: format!("{} {}", self.method, pattern::of_route(&self.path)),
            kind: TableKind::Calls,
            rows: vec![row([("path", &self.target()), ("body", &cell::of_bytes(self.stable_body().as_bytes()))])],
            ..Table::default()
        }
    }
}
