//! The logs of RabbitMQ nodes in virtual time: `nodes/n1.log` and so on, in a run's folder.
//!
//! An entry has the seconds since the start of the load, the level and the text. Its further lines begin with a tab.

use std::{
    collections::BTreeMap,
    fmt::Write,
    fs, io,
    path::{Path, PathBuf},
};

use ferret_record::RunResult;
use ferret_reports::NodeLine;
use ferret_sim::LogLine;

use crate::files::{layout::NODES_FOLDER, reading::read_verbatim, writing::OutputFolder};

/// The largest cluster of a scenario.
const NODES_MAX: u64 = 7;
const ERROR: &str = "ERROR";
const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// Returns the lines of the nodes in time order. It is empty unless the run had RabbitMQ nodes.
pub(crate) fn of_run(record: &RunResult, log: &[LogLine], machines: &[String]) -> Vec<NodeLine> {
    if log.is_empty() || record.simulated_rabbitmq().is_none() {
        return Vec::new();
    }
    let nodes: Vec<String> = node_names().collect();
    let convert = |line: &LogLine| {
        let node = machines.get(line.machine.0 as usize).filter(|name| nodes.contains(name))?;
        Some(NodeLine { at_ns: line.at.0, node: node.clone(), level: line.level.to_owned(), text: line.text.clone() })
    };
    let mut lines: Vec<NodeLine> = Vec::new();
    for line in log.iter().filter_map(convert) {
        match lines.last_mut().filter(|last| continues(last, &line)) {
            Some(last) => last.text.extend(["\n", &line.text]),
            None => lines.push(line),
        }
    }
    lines.sort_by_key(|line| line.at_ns);
    lines
}

/// RabbitMQ repeats the level and the process id on each line of a crash report, which is one entry for a reader.
fn continues(entry: &NodeLine, line: &NodeLine) -> bool {
    let has_same_process = entry.text.split(' ').next() == line.text.split(' ').next();
    let has_same_origin = entry.node == line.node && entry.at_ns == line.at_ns && has_same_process;
    has_same_origin && entry.level == ERROR && line.level == ERROR
}

pub(crate) fn write(output: &OutputFolder, run_folder: &Path, lines: &[NodeLine]) -> io::Result<()> {
    let mut texts: BTreeMap<&str, String> = BTreeMap::new();
    for NodeLine { at_ns, node, level, text } in lines {
        let seconds = at_ns / NANOS_PER_SECOND;
        let nanos = at_ns % NANOS_PER_SECOND;
        let text = text.trim_end().replace('\n', "\n\t");
        let _ = writeln!(texts.entry(node).or_default(), "{seconds}.{nanos:09} [{level}] {text}");
    }
    texts.into_iter().try_for_each(|(node, text)| output.write(&path(run_folder, node), text))
}

/// Reads the files of [`write`]. A missing file has no lines.
pub(crate) fn read(run_folder: &Path, record: &RunResult) -> Vec<NodeLine> {
    if record.simulated_rabbitmq().is_none() {
        return Vec::new();
    }
    let of_node = |node: String| parse(&node, &read_verbatim(&path(run_folder, &node)).unwrap_or_default());
    let mut lines: Vec<NodeLine> = node_names().flat_map(of_node).collect();
    lines.sort_by_key(|line| line.at_ns);
    lines
}

/// Lists the logs in a run's folder. Symlinks are not followed.
pub(crate) fn files(run_folder: &Path) -> Vec<PathBuf> {
    if !fs::symlink_metadata(run_folder.join(NODES_FOLDER)).is_ok_and(|folder| folder.is_dir()) {
        return Vec::new();
    }
    paths(run_folder).filter(|path| fs::symlink_metadata(path).is_ok_and(|file| file.is_file())).collect()
}

/// Returns the path of each log that a run can have.
pub(crate) fn paths(run_folder: &Path) -> impl Iterator<Item = PathBuf> {
    node_names().map(|node| path(run_folder, &node))
}

fn parse(node: &str, text: &str) -> Vec<NodeLine> {
    let entry = |line: &str| {
        let (time, rest) = line.split_once(" [")?;
        let (level, text) = rest.split_once("] ")?;
        let at_ns = time.replace('.', "").parse().ok()?;
        Some(NodeLine { at_ns, node: node.to_owned(), level: level.to_owned(), text: text.to_owned() })
    };
    let mut lines: Vec<NodeLine> = Vec::new();
    for line in text.lines() {
        match line.strip_prefix('\t').zip(lines.last_mut()) {
            Some((more, last)) => last.text.extend(["\n", more]),
            None => lines.extend(entry(line)),
        }
    }
    lines
}

fn node_names() -> impl Iterator<Item = String> {
    (1..=NODES_MAX).map(|number| format!("n{number}"))
}

fn path(run_folder: &Path, node: &str) -> PathBuf {
    run_folder.join(NODES_FOLDER).join(format!("{node}.log"))
}
