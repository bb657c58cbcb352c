//! `ferret judge`: checks a history recorded by any tool against a model, such as a queue, a register or a lock.

use std::{
    fs,
    io::{self, BufRead as _, BufReader, Read as _, Write},
    path::{Path, PathBuf},
};

use clap::{
    Args, ValueEnum,
    builder::{PossibleValuesParser, TypedValueParser},
};
use ferret_judge::{BUDGET, Format, History, Judgement, ModelKind, Options, Verdict};
use ferret_reports::{HistoryOperation, HistoryRecord, InvariantVerdict, grouped, render_history_html};
use ferret_scenario::{Problem, text::visible::error_line};
use flate2::read::MultiGzDecoder;
use serde_json::{Value, json};

use crate::{
    error::{CommandResult, argument::ArgumentError, usage::UsageError},
    exit_status::Exit,
    files::{
        layout::REPORT_FILE,
        writing::{Conflict, OutputFolder},
    },
    runner::interrupt::Interrupt,
    terminal::{escape::Shown, invalid::problem_messages, problem::render_problem, streams::Streams, style::wrapped},
};

/// The display name of a history read from standard input.
const STANDARD_INPUT: &str = "standard input";

/// The maximum number of bytes to decompress when looking for the header line of a run's event file.
const HEADER_BYTES_MAX: u64 = 1 << 20;

const EXAMPLES: &str = "\
Examples:
  ferret judge history.jsonl
  ferret judge store/latest/history.edn --model cas-register
  gunzip -c history.jsonl.gz | ferret judge -
  ferret judge jepsen.log --format porcupine --message-format json | jq -r .verdict

The line format (--format jsonl) is one JSON object per operation and line, in any order:
  {\"process\": 1, \"kind\": \"register\", \"operation\": \"write\", \"value\": 3,
   \"start\": 10, \"end\": 25, \"outcome\": \"ok\"}
  process    the caller: a number or a string; 1 and \"1\" are the same. Its operations must not
             overlap, except on a queue (publishers do not wait) or after an unknown outcome
  kind       the object's type: one of the models below, the same in all lines; optional;
             with --model it is ignored
  key        the object, if there are several; each is checked separately. All lines must then
             have one, or null; 1 and \"1\" are the same
  operation  see the models
  value      the argument, or the result if the operation returns one; null means no value.
             Omit it only if there is neither argument nor result; 1 and \"1\" differ. A number
             that 64 bits would round is refused: write it as text
  result     only for cas: false if it reported a different value. Other rejected operations,
             such as a failed attempt to lock, have the outcome fail
  start, end the times of invocation and response: integers, in any unit. One operation
             comes before another if it ends before the other starts; else they are concurrent
  outcome    ok: it took effect; fail: it had no effect; info or unknown: the operation
             may take effect at any time after its start, or never; its end is ignored
  note       anything; ignored

Models:
  queue           enqueue value; dequeue value (null: it was empty); drain [value, ...]: dequeues
                  these, one after the other, and then found it empty
  unordered-queue the same, in any order
  register        read value; write value
  cas-register    the same, and cas [from, to]
  key-value       per key: get, put, append, delete, cas [from, to]
  counter         add number; read number
  set             add value; read [value, ...]: all that is in it
  multi-register  txn [[\"r\", key, value], [\"w\", key, value], ...]
  list-append     txn [[\"r\", key, [value, ...]], [\"append\", key, value], ...], as in Elle;
                  judged as strictly serializable
  mutex           acquire; release, by the process that holds it (in Jepsen's formats by anybody, as
                  in Knossos)
  unowned-mutex   acquire; release, by anybody

Jepsen's histories are maps with :type, :f, :value, :process, in a vector or one after the other
(--format jepsen-edn); the same as JSON, {\"process\": 0, \"type\": \"invoke\", \"f\": \"write\",
\"value\": 1} (jepsen-json); or the lines of its history.txt (jepsen-text). They are read as Knossos
reads them. A read of nil is ignored, unless --initial null makes nil a value. In a transaction,
[:r key nil] means that the key was absent, as in Elle. Locks have no owners. Processes named by a
keyword (:nemesis) are skipped. A get of nil means that the key was absent.
If all values are pairs [key value], as jepsen.independent writes them, keys are checked separately; a
cas is then [key [from to]].

Jepsen's logs and Porcupine's test data (--format porcupine) are lines such as `INFO jepsen.util -
0 :invoke :read nil`, where a cas that fails has found another value (unless it timed out) and nil
is a value, or maps with a :key. Other lines are skipped, unless they look like operations that the
log does not have. The verdict says how much was skipped.

Files may be UTF-8, or UTF-16 with a byte-order mark.

Sets, lists, and queues and registers with distinct values are decided at any size. Other histories
need a search. If the search exhausts its budget, the verdict is undecided, which is not a pass.
All keys are first tried with a small budget, and the first violation ends the search.

Writes report.html to target/ferret/<time>/ or to --out. Overwrites only a `ferret judge` report.

Exit codes:
    0  holds                           100  violated
    1  internal error                  102  undecided
    2  wrong usage                     104  vacuous: no results to check
    3  malformed history                 5  incomplete (interrupted)";

/// Check a recorded history against a model, such as a queue, a register or a lock
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES, after_help = "See `ferret judge --help` for the formats and exit codes.")]
pub(crate) struct JudgeArgs {
    /// The file to judge; - is standard input
    #[arg(value_name = "HISTORY")]
    history: PathBuf,

    /// The model to check against; the default is the model named in the history, or the simplest that fits
    #[arg(long, value_name = "MODEL", value_parser = model_parser())]
    model: Option<ModelKind>,

    /// The file's format; detected from its content by default
    #[arg(long, value_name = "FORMAT", value_parser = format_parser())]
    format: Option<Format>,

    /// The initial value of a register, as JSON; the default is null, or 0 for a counter. Not allowed for queues, sets,
    /// lists and locks
    #[arg(long, value_name = "VALUE", value_parser = json_value)]
    initial: Option<Value>,

    /// The search budget per key, in attempts to linearize an operation; 100 per operation are added
    #[arg(long, value_name = "STEPS", default_value_t = BUDGET)]
    budget: u64,

    /// The format of standard output
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t = MessageFormat::Human)]
    message_format: MessageFormat,

    /// The folder for the report; the default is a new folder in target/ferret
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum MessageFormat {
    /// Human-readable text
    Human,
    /// One JSON object
    Json,
}

impl JudgeArgs {
    pub(crate) fn is_human_readable(&self) -> bool {
        self.message_format == MessageFormat::Human
    }
}

fn model_parser() -> impl TypedValueParser<Value = ModelKind> {
    PossibleValuesParser::new(ModelKind::ALL.map(ModelKind::name))
        .map(|name| ModelKind::from_name(&name).expect("clap has checked the name"))
}

fn format_parser() -> impl TypedValueParser<Value = Format> {
    PossibleValuesParser::new(Format::ALL.map(Format::name))
        .map(|name| Format::from_name(&name).expect("clap has checked the name"))
}

fn json_value(text: &str) -> Result<Value, ArgumentError> {
    if ferret_judge::inexact(text).is_some() {
        return Err(ArgumentError::InexactNumber);
    }
    serde_json::from_str(text).map_err(|_| ArgumentError::NotJson)
}

pub(crate) fn judge(args: &JudgeArgs, interrupt: &Interrupt, streams: &mut Streams<'_>) -> CommandResult {
    // Only a conflict is refused here. A folder that cannot be written must not cost the verdict.
    if let Some(out) = args.out.as_deref().filter(|out| out.is_dir())
        && let Err(error) = OutputFolder::open_for_report(Some(out), &[])
        && Conflict::of(&error).is_some()
    {
        return Err(error.into());
    }

    let (path, bytes) = match args.history.to_string_lossy().into_owned() {
        path if path == "-" => {
            let mut bytes = Vec::new();
            (STANDARD_INPUT.to_owned(), io::stdin().read_to_end(&mut bytes).map(|_| bytes))
        }
        path => (path, fs::read(&args.history)),
    };
    let text = match bytes.map_err(ReadHistoryError::Io).and_then(|bytes| decode_history(&path, bytes)) {
        Ok(text) => text,
        Err(why) => {
            writeln!(streams.err, "{}  {path}: {why}", streams.err_style.bad("unreadable"))?;
            if args.message_format == MessageFormat::Json {
                let object = json!({ "history": path, "verdict": "unreadable", "explanation": why.to_string() });
                writeln!(streams.out, "{object}")?;
            }
            return Ok(Exit::InvalidInput);
        }
    };
    let format = args.format.unwrap_or_else(|| ferret_judge::detect(&text));
    let options = Options { model: args.model, initial: args.initial.clone(), budget: args.budget };
    let read = ferret_judge::read(&path, &text, format);
    if args.initial.is_some()
        && let Ok(history) = &read
        && let model = history.model(args.model)
        && !model.has_initial()
    {
        return Err(UsageError::NoInitialValue { model: model.name() }.into());
    }
    let judged = read.and_then(|history| {
        let judgement = ferret_judge::judge(&path, &text, &history, &options, interrupt.flag())?;
        Ok((history, judgement))
    });
    let (history, judgement) = match judged {
        Ok(judged) => judged,
        Err(problems) => {
            for problem in &problems {
                writeln!(streams.err, "{}", render_problem(problem, streams.err_style))?;
            }
            writeln!(streams.err, "{}  {path}, read as {}", streams.err_style.bad("malformed"), format.name())?;
            if args.message_format == MessageFormat::Json {
                writeln!(streams.out, "{}", malformed_json(&path, format, &problems))?;
            }
            return Ok(Exit::InvalidInput);
        }
    };
    let written = OutputFolder::open_for_report(args.out.as_deref(), &[]).and_then(|output| {
        let report = output.path().join(REPORT_FILE);
        output.write(&report, render_history_html(&report_record(&path, &history, &judgement)))?;
        Ok(report.shown())
    });
    let report = written.as_deref().ok();
    match args.message_format {
        MessageFormat::Human => print_judgement(&path, &history, &judgement, report, streams)?,
        MessageFormat::Json => writeln!(streams.out, "{}", judgement_json(&path, &history, &judgement, report))?,
    }
    written.map_err(UsageError::ReportNotWritten)?;
    Ok(judgement.verdict.into())
}

/// Why an input cannot be read as the text of a history.
#[derive(Debug, thiserror::Error)]
enum ReadHistoryError {
    #[error(transparent)]
    Io(io::Error),
    #[error(
        "this is a run's result file, not a history of operations; use `ferret export {run} --format history | \
         ferret judge -`"
    )]
    RunOutput { run: String },
    #[error("it is compressed; write `{command} | ferret judge -`")]
    Compressed { command: String },
    #[error(transparent)]
    NotText(warren::text::NotText),
}

fn decode_history(path: &str, bytes: Vec<u8>) -> Result<String, ReadHistoryError> {
    const GZIP: [u8; 2] = [0x1f, 0x8b];
    let run =
        Path::new(path).parent().filter(|folder| !folder.as_os_str().is_empty()).map_or("RUN".into(), Path::shown);
    if bytes.starts_with(&GZIP) {
        let mut first = Vec::new();
        // Ignore decompression errors: compressed input is rejected in any case.
        let _ = BufReader::new(MultiGzDecoder::new(&bytes[..]).take(HEADER_BYTES_MAX)).read_until(b'\n', &mut first);
        if is_run_output(&first) {
            return Err(ReadHistoryError::RunOutput { run });
        }
        let command = if path.ends_with(".gz") { format!("gunzip -c {path}") } else { "gunzip -c".to_owned() };
        return Err(ReadHistoryError::Compressed { command });
    }
    let text = warren::text::decode(&bytes).map_err(ReadHistoryError::NotText)?;
    let first = text.lines().next().unwrap_or_default();
    let is_run_record = first.trim() == "{" && is_run_output(text.as_bytes());
    if is_run_record || is_run_output(first.as_bytes()) {
        return Err(ReadHistoryError::RunOutput { run });
    }
    Ok(text)
}

/// Returns whether `json` is the header line of a run's event file, or a run record.
fn is_run_output(json: &[u8]) -> bool {
    serde_json::from_slice::<Value>(json).is_ok_and(|object| {
        let is_event_header = ["clients", "queues", "nodes", "faults"].iter().all(|key| object[key].is_array());
        let is_record = object["version"].is_u64() && object["trace_hash"].is_string();
        is_event_header || is_record
    })
}

/// Builds the JSON error object for a malformed history.
fn malformed_json(path: &str, format: Format, problems: &[Problem]) -> Value {
    json!({
        "history": path, "format": format.name(), "verdict": "malformed", "problems": problem_messages(problems)
    })
}

fn print_judgement(
    path: &str,
    history: &History,
    judgement: &Judgement,
    report: Option<&str>,
    streams: &mut Streams<'_>,
) -> io::Result<()> {
    let Streams { out, out_style: style, .. } = streams;
    let word = judgement.verdict.name();
    let word = match judgement.verdict {
        Verdict::Holds => style.good(word),
        Verdict::Violated => style.bad(word),
        Verdict::Vacuous | Verdict::Incomplete | Verdict::Undecided => style.warning(word),
    };
    writeln!(out, "{word}  {}  {}", path.shown(), summary(history, judgement))?;

    // Any name or value of the history can be part of the next lines.
    if let Some(explanation) = &judgement.explanation {
        writeln!(out, "{}", wrapped("  because ", &error_line(explanation), style.width))?;
    }
    for &index in &judgement.witness {
        let mark = if judgement.offending.contains(&index) { ">" } else { " " };
        let process = &history.processes[history.operations[index].process as usize];
        let when = history.when(index);
        let what = history.describe(index);
        let lines = history.lines(index);
        let line = error_line(&format!("  {mark} {when:<24}  process {process:<4}  {what}  ({lines})"));
        writeln!(out, "{}", if mark == ">" { style.bad(&line) } else { style.faint(&line) })?;
    }
    for (keys, what) in [(&judgement.violated, "violated"), (&judgement.undecided, "undecided")] {
        if judgement.objects > 1 && !keys.is_empty() {
            writeln!(out, "{}", wrapped(&format!("  {what}: "), &error_line(&format_keys(keys)), style.width))?;
        }
    }
    report.map_or(Ok(()), |report| writeln!(out, "report: {report}"))
}

fn format_keys(keys: &[String]) -> String {
    const SHOWN_MAX: usize = 20;
    let shown = keys[..keys.len().min(SHOWN_MAX)].join(", ");
    if keys.len() > SHOWN_MAX { format!("{shown} and {} more", keys.len() - SHOWN_MAX) } else { shown }
}

fn summary(history: &History, judgement: &Judgement) -> String {
    let objects = match judgement.objects {
        1 => judgement.model.name().to_owned(),
        count => format!("{}, {count} keys", judgement.model.name()),
    };
    let checked = grouped(judgement.checked as u64);
    let unknown = grouped(judgement.unknown as u64);
    let skipped = match history.skipped {
        0 => String::new(),
        count => format!(", {} skipped as not a client's", grouped(count as u64)),
    };
    let nil_reads = match judgement.nil_reads {
        0 => String::new(),
        1 => ", 1 read of nil that says nothing".to_owned(),
        count => format!(", {} reads of nil that say nothing", grouped(count as u64)),
    };
    let format = history.format.name();
    let operations = if judgement.checked == 1 { "operation" } else { "operations" };
    format!("{objects}: {checked} {operations}, {unknown} of unknown outcome{nil_reads}{skipped} ({format})")
}

fn judgement_json(path: &str, history: &History, judgement: &Judgement, report: Option<&str>) -> Value {
    let witness: Vec<Value> = judgement
        .witness
        .iter()
        .map(|&index| {
            let operation = &history.operations[index];
            json!({
                "process": history.processes[operation.process as usize],
                "operation": history.describe(index),
                "start": operation.start,
                "end": operation.end,
                "line": operation.lines.0,
                "offending": judgement.offending.contains(&index),
            })
        })
        .collect();
    json!({
        "history": path,
        "format": history.format.name(),
        "model": judgement.model.name(),
        "verdict": judgement.verdict.name(),
        "operations": judgement.checked,
        "unknown": judgement.unknown,
        "skipped": history.skipped,
        "nil_reads": judgement.nil_reads,
        "objects": judgement.objects,
        "violated": judgement.violated,
        "undecided": judgement.undecided,
        "explanation": judgement.explanation,
        "witness": witness,
        "report": report,
    })
}

/// Builds the data for the HTML report: the witness and the operations concurrent with it. Without a witness, uses the
/// first operations of the history.
fn report_record(path: &str, history: &History, judgement: &Judgement) -> HistoryRecord {
    const SHOWN_MAX: usize = 200;
    let mut shown: Vec<usize> = judgement.witness.clone();
    if shown.is_empty() {
        shown.extend(0..history.operations.len().min(SHOWN_MAX));
    } else {
        let starts = shown.iter().map(|&index| history.operations[index].start);
        let from = starts.min().unwrap_or(0);
        let key = history.operations[shown[0]].key;
        let ends = judgement.offending.iter().map(|&index| history.operations[index].end.unwrap_or(u64::MAX));
        let until = ends.max().unwrap_or(u64::MAX);
        let near = history.operations.iter().enumerate().filter(|(_, operation)| {
            let overlaps = operation.start <= until && operation.end.is_none_or(|end| end >= from);
            operation.key == key && overlaps
        });
        shown.extend(near.map(|(index, _)| index).take(SHOWN_MAX));
        shown.sort_by_key(|&index| (history.operations[index].start, index));
        shown.dedup();
    }
    let operations = shown.into_iter().map(|index| {
        let operation = &history.operations[index];
        HistoryOperation {
            process: history.processes[operation.process as usize].clone(),
            label: history.describe(index),
            place: history.lines(index),
            start: operation.start,
            end: operation.end,
            witness: judgement.witness.contains(&index),
            offending: judgement.offending.contains(&index),
        }
    });
    HistoryRecord {
        path: path.to_owned(),
        summary: summary(history, judgement),
        verdict: match judgement.verdict {
            Verdict::Holds => InvariantVerdict::Holds,
            Verdict::Vacuous => InvariantVerdict::Vacuous,
            Verdict::Incomplete | Verdict::Undecided => InvariantVerdict::Undecided,
            Verdict::Violated => InvariantVerdict::Violated,
        },
        explanation: judgement.explanation.clone(),
        total: history.operations.len() as u64,
        operations: operations.collect(),
    }
}
