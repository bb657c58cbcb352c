//! Recognizes Ferret's files in an output folder without a [`Record`], as earlier releases have left it.
//!
//! A file needs the name, the place and the form of a result. Those releases stored no hashes, so an edit that keeps
//! the form shows only in the file's time.

use std::{
    fs,
    fs::File,
    io,
    io::{BufRead, BufReader, Read},
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use ferret_reports::is_history_html;
use flate2::read::MultiGzDecoder;
use serde_json::Value;

use super::{
    Excerpt,
    record::{Record, hash_file},
};
use crate::files::{
    layout::{
        ADVICE_CONF, ADVICE_DEFINITIONS, DIFFERENCES_FOLDER, DRAWN_FILE, EXPLORATION_FILE, GATE_FILE, HISTORY_FILE,
        JUNIT_FILE, LOAD_FILE, MARKDOWN_FILE, NODES_FOLDER, PART_FILE, PROGRAMS_FILE, REPORT_FILE, RUN_FILE,
        SWEEP_FILE, is_node_file, seed_of_folder,
    },
    reading::read,
};

/// A file that is this much newer than the end of its command was edited. Writing or copying a folder takes less.
const EDIT_DELAY_MIN: Duration = Duration::from_secs(60);
/// The header line of a history lists the clients and the queues, and is far shorter.
const HEADER_BYTES_MAX: u64 = 64 << 20;

pub(super) fn recognize(folder: &Path) -> io::Result<Record> {
    let mut files = summaries(folder);
    let ended = modified(&folder.join(JUNIT_FILE));
    for scenario in entries(folder)? {
        // The user's other folders need not be readable.
        for run in entries(&scenario).unwrap_or_default() {
            files.extend(files_of_run(&run, ended));
        }
    }

    let mut record = Record::empty(folder);
    for file in files.iter().filter(|file| is_regular_file(file)) {
        if let Ok(relative) = file.strip_prefix(folder) {
            record.insert(relative.to_owned(), hash_file(file)?);
        }
    }
    Ok(record)
}

/// Returns the results that belong to no single run.
fn summaries(folder: &Path) -> Vec<PathBuf> {
    let file = |name: &str| folder.join(name);
    let has_keys = |name: &str, keys: &[&str]| {
        let object = json(&file(name));
        keys.iter().all(|key| object.get(key).is_some())
    };
    let is_sweep = has_keys(SWEEP_FILE, &["version", "results_hash", "plan"]);
    let is_load = has_keys(LOAD_FILE, &["version", "load", "brokers"]);
    let is_judgement = read(&file(REPORT_FILE)).is_ok_and(|page| is_history_html(&page));

    let mut found = Vec::new();
    if (is_sweep || is_load || is_judgement) && is_page(&file(REPORT_FILE)) {
        found.push(file(REPORT_FILE));
    }
    if is_load {
        found.push(file(LOAD_FILE));
    }
    if !is_sweep {
        return found;
    }

    let forms = [
        (SWEEP_FILE, true),
        (JUNIT_FILE, Excerpt::read(&file(JUNIT_FILE)).is_ok_and(|it| is_junit(&it))),
        (MARKDOWN_FILE, Excerpt::read(&file(MARKDOWN_FILE)).is_ok_and(|it| is_summary(&it))),
        (GATE_FILE, has_keys(GATE_FILE, &["version", "results_hash", "checks"])),
        (EXPLORATION_FILE, has_keys(EXPLORATION_FILE, &["scenario", "points", "causes"])),
        (PART_FILE, has_keys(PART_FILE, &["plan", "points"])),
        (PROGRAMS_FILE, has_keys(PROGRAMS_FILE, &["releases", "seeds"])),
    ];
    found.extend(forms.into_iter().filter(|(_, has_form)| *has_form).map(|(name, _)| file(name)));
    found.extend(files_of_gate(&json(&file(GATE_FILE))).iter().map(|name| folder.join(name)));

    let ended = modified(&file(JUNIT_FILE));
    found.retain(|file| !was_edited(file, ended));
    found
}

/// Returns the advice and the differences that a `gate.json` lists.
fn files_of_gate(gate: &Value) -> Vec<PathBuf> {
    let advice = gate["queues"]["advice_files"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let advice = advice.filter(|name| [ADVICE_DEFINITIONS, ADVICE_CONF].contains(name));
    let mut found: Vec<PathBuf> = advice.map(PathBuf::from).collect();

    for difference in gate["against"]["differences"].as_array().into_iter().flatten() {
        if let Some(name) = difference["file"].as_str().and_then(|file| Path::new(file).file_name()) {
            let program = Path::new(DIFFERENCES_FOLDER).join(name);
            found.extend([program.with_extension("toml"), program.with_extension("log")]);
        }
    }
    found
}

/// Returns the results in `SCENARIO/seed-N`. The command has `ended` at that time, unless it was killed.
fn files_of_run(folder: &Path, ended: Option<SystemTime>) -> Vec<PathBuf> {
    let Some(seed) = seed_of_folder(folder) else { return Vec::new() };
    let file = |name: &str| folder.join(name);
    let record = json(&file(RUN_FILE));

    // A run that the user has copied to another name is the user's. A second scenario of one name has a `~`.
    let scenario = folder.parent().and_then(Path::file_name).unwrap_or_default().to_string_lossy();
    let has_name = |name: &str| scenario == name || scenario.starts_with(&format!("{name}~"));
    let is_in_place = record["seed"] == seed && record["scenario"]["name"].as_str().is_some_and(has_name);
    if !is_in_place || !record["trace_hash"].is_string() {
        return Vec::new();
    }

    let mut found = vec![file(RUN_FILE)];
    if is_page(&file(REPORT_FILE)) {
        found.push(file(REPORT_FILE));
    }
    if is_history(&file(HISTORY_FILE)) {
        found.push(file(HISTORY_FILE));
    }
    if is_scenario(&file(DRAWN_FILE)) {
        found.push(file(DRAWN_FILE));
    }
    let is_live = record["broker"].is_string();
    let of_nodes = entries(&file(NODES_FOLDER)).unwrap_or_default().into_iter();
    found.extend(of_nodes.filter(|file| is_of_node(file, is_live)));

    let ended = ended.max(modified(&file(RUN_FILE)));
    found.retain(|file| !was_edited(file, ended));
    found
}

fn is_of_node(file: &Path, is_live: bool) -> bool {
    if !is_node_file(&file.file_name().unwrap_or_default().to_string_lossy()) {
        return false;
    }

    match file.extension().and_then(|extension| extension.to_str()) {
        Some("log") => Excerpt::read(file).is_ok_and(|log| log.start.is_empty() || log.start.lines().any(is_log_entry)),
        Some("json") => is_live && json(file).is_object(),
        _ => is_live,
    }
}

/// An entry of Warren and of RabbitMQ begins with its time, and has its level. RabbitMQ puts that in brackets.
fn is_log_entry(line: &str) -> bool {
    let has_level = line.contains("] ") || ["INFO", "WARN", "ERROR"].iter().any(|level| line.contains(level));
    has_level && line.starts_with(|first: char| first.is_ascii_digit() || first == '\x1b')
}

fn is_page(file: &Path) -> bool {
    Excerpt::read(file).is_ok_and(|excerpt| excerpt.is_report())
}

fn is_junit(file: &Excerpt) -> bool {
    file.start.contains("<testsuites name=\"ferret\"") && file.end.trim_end().ends_with("</testsuites>")
}

fn is_summary(file: &Excerpt) -> bool {
    ["## ✅", "## ❌", "## ⚠"].iter().any(|heading| file.start.starts_with(heading))
}

fn is_history(file: &Path) -> bool {
    let header = || -> io::Result<Value> {
        let mut line = Vec::new();
        BufReader::new(MultiGzDecoder::new(File::open(file)?).take(HEADER_BYTES_MAX)).read_until(b'\n', &mut line)?;
        Ok(serde_json::from_slice(&line)?)
    };
    is_regular_file(file) && header().is_ok_and(|header| header["clients"].is_array() && header["nodes"].is_array())
}

fn is_scenario(file: &Path) -> bool {
    let text = read(file).unwrap_or_default();
    String::from_utf8_lossy(&text).parse::<toml::Table>().is_ok_and(|table| table.contains_key("version"))
}

fn was_edited(file: &Path, ended: Option<SystemTime>) -> bool {
    let delay = modified(file).zip(ended).and_then(|(modified, ended)| modified.duration_since(ended).ok());
    delay.is_some_and(|delay| delay >= EDIT_DELAY_MIN)
}

fn modified(file: &Path) -> Option<SystemTime> {
    fs::symlink_metadata(file).ok()?.modified().ok()
}

/// Returns `null` if the file is missing or has no JSON.
fn json(file: &Path) -> Value {
    read(file).ok().and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default()
}

fn is_regular_file(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|metadata| metadata.is_file())
}

fn entries(folder: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect()
}
