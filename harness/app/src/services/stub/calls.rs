//! The stub's record of its calls: a file with one JSON object a line.
//!
//! A record is synced before its call is answered, so it survives a crash or a power loss of the stub.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, BufRead, BufReader, Write},
    path::Path,
};

use ferret_scenario::text::secret_names::is_surely_secret_header;
use serde_json::{Value, json};

use super::Request;

pub(super) struct CallLog {
    file: File,
    count: u64,
}

impl CallLog {
    /// Opens or creates the file. An incomplete last record is removed, because its call was never answered.
    pub fn open(path: &Path) -> io::Result<Self> {
        let file = File::options().read(true).append(true).create(true).open(path)?;
        let mut reader = BufReader::new(&file);
        let mut count = 0;
        let mut complete_bytes = 0;
        let mut line = Vec::new();
        while reader.read_until(b'\n', &mut line)? > 0 && line.ends_with(b"\n") {
            count += 1;
            complete_bytes += line.len() as u64;
            line.clear();
        }
        if !line.is_empty() {
            file.set_len(complete_bytes)?;
        }
        file.sync_all()?;
        Ok(Self { file, count })
    }

    /// Returns the number of the call, from 1.
    pub fn append(&mut self, request: &Request, status: u16) -> io::Result<u64> {
        let mut headers: BTreeMap<String, String> = BTreeMap::new();
        for (name, value) in &request.headers {
            let name = name.to_ascii_lowercase();
            if !is_surely_secret_header(&name) {
                headers.entry(name).and_modify(|all| *all += &format!(", {value}")).or_insert_with(|| value.clone());
            }
        }
        let record = json!({
            "method": request.method,
            "path": request.path(),
            "query": request.target.split_once('?').map_or("", |(_, query)| query),
            "headers": headers,
            "body": String::from_utf8_lossy(&request.body),
            "json": serde_json::from_slice::<Value>(&request.body).unwrap_or_default(),
            "status": status,
        });
        self.file.write_all(format!("{record}\n").as_bytes())?;
        self.file.sync_data()?;
        self.count += 1;
        Ok(self.count)
    }
}
