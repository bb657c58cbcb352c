//! `ferret new`: creates a scenario file from a template.

use std::{
    fs::File,
    io::{self, ErrorKind, Write},
    path::{Component, Path, PathBuf, absolute},
};

use clap::{Args, ValueEnum};
use warren_types::text::quoted;

use crate::{
    cli::{
        exit,
        files::{
            reading::read_text,
            writing::{io_context, make_folder},
        },
        terminal::{
            escape::Shown,
            refusal::refuse,
            streams::{MessageFormat, Streams},
        },
    },
    gate,
    scenario::{self, Scenario},
};

const EXAMPLES: &str = "\
Examples:
  ferret new orders
      Writes orders.toml: workers take jobs from a queue while nodes fail. Run it, then change it.
  ferret new night/upgrade --template rolling-restart
      Writes night/upgrade.toml, from another template.

  ferret new shop --definitions broker.json
      Writes shop.toml for the queues and exchanges of your broker, from the file of
      `rabbitmqctl export_definitions broker.json`.

Templates: work-queue, retry, routing, lock, full-disk, rolling-restart.
An existing file is never overwritten. `ferret faults` lists the available faults. For
completion in your editor: ferret schema > scenario.schema.json, and this as the file's first line:
  #:schema ./scenario.schema.json

Exit codes: 0 written · 2 the file exists, cannot be written, or has an invalid name";

/// Create a scenario from a template
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES, after_help = "See `ferret new --help` for examples and exit codes.")]
pub(crate) struct NewArgs {
    /// The scenario's name, with or without folders: `night/orders` becomes night/orders.toml
    #[arg(value_name = "NAME")]
    name: PathBuf,

    /// The template to use
    #[arg(long, value_name = "TEMPLATE", value_enum, default_value_t = Template::WorkQueue)]
    template: Template,

    /// Take the queues and exchanges from this definitions file (JSON)
    #[arg(long, value_name = "FILE", conflicts_with = "template")]
    definitions: Option<PathBuf>,

    /// The virtual host to use, if the definitions file has several
    #[arg(long, value_name = "NAME", requires = "definitions")]
    vhost: Option<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Template {
    /// Workers take jobs from a queue while leaders are killed and cut off
    WorkQueue,
    /// Failed jobs are retried or moved to a dead-letter queue
    Retry,
    /// Exchanges route messages to several queues, some with a delay
    Routing,
    /// A queue of one message, used as a lock
    Lock,
    /// A node's disk is full, first a follower's, then the leader's
    FullDisk,
    /// All nodes are restarted, one after the other, as in an upgrade
    RollingRestart,
}

impl Template {
    /// Returns the template's scenario name and its text.
    fn text(self) -> (&'static str, &'static str) {
        match self {
            Self::WorkQueue => ("work-queue", include_str!("../../../scenarios/templates/work-queue.toml")),
            Self::Retry => ("retry", include_str!("../../../scenarios/templates/retry.toml")),
            Self::Routing => ("routing", include_str!("../../../scenarios/templates/routing.toml")),
            Self::Lock => ("lock", include_str!("../../../scenarios/templates/lock.toml")),
            Self::FullDisk => ("full-disk", include_str!("../../../scenarios/templates/full-disk.toml")),
            Self::RollingRestart => {
                ("rolling-restart", include_str!("../../../scenarios/templates/rolling-restart.toml"))
            }
        }
    }

    /// Returns the template with the scenario renamed to `name`. Removes the `#:schema` line, which is valid only in
    /// Ferret's source tree.
    fn render(self, name: &str) -> String {
        let (own, text) = self.text();
        let text =
            text.split_once('\n').filter(|(first, _)| first.starts_with("#:schema")).map_or(text, |(_, rest)| rest);
        text.replacen(&format!("name = \"{own}\""), &format!("name = {}", toml::Value::from(name)), 1)
    }
}

pub(crate) fn new(args: &NewArgs, streams: &mut Streams<'_>) -> io::Result<u8> {
    let refused = |why: &str, streams: &mut Streams<'_>| refuse(why, exit::USAGE, MessageFormat::Human, streams);
    let path = with_toml(&args.name);
    let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
    let (text, notes) = match &args.definitions {
        None => (args.template.render(&name), Vec::new()),
        Some(file) => {
            let definitions_path = path_from_folder(path.parent().unwrap_or(Path::new("")), file);
            let json = read_text(file).map_err(io_context("read", file))?;
            match scenario::scenario_for(&name, &definitions_path.to_string_lossy(), &json, args.vhost.as_deref()) {
                Ok(sketch) => (sketch.text, sketch.notes),
                Err((why, help)) => {
                    let help = help.map(|help| format!("; {help}")).unwrap_or_default();
                    return refused(&format!("cannot import definitions from {}: {why}{help}", file.shown()), streams);
                }
            }
        }
    };
    let whole =
        scenario::expand_definitions("", text.clone(), |_| read_text(args.definitions.as_deref().unwrap_or(&path)));
    if let Err(problems) = whole.and_then(|text| Scenario::parse(&path.to_string_lossy(), &text)) {
        let why: Vec<String> = problems.iter().map(|problem| problem.message.clone()).collect();
        let why = format!("{}; write letters, digits, `-`, `_` and `.`, but no node's name such as n1", why.join("; "));
        return refused(&why, streams);
    }
    if gate::is_policy(&path) {
        return refused(&format!("{} would be taken for a gate's policy; choose another name", path.shown()), streams);
    }
    make_folder(path.parent().unwrap_or(Path::new("")))?;
    match File::create_new(&path) {
        Ok(mut file) => file.write_all(text.as_bytes()).map_err(io_context("write", &path))?,
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            return refused(&format!("{} already exists; choose another name", path.shown()), streams);
        }
        Err(error) => return Err(io_context("write", &path)(error)),
    }
    writeln!(streams.out, "wrote {}", path.shown())?;
    for note in notes {
        writeln!(streams.out, "note: {note}")?;
    }
    writeln!(streams.out, "next: ferret run {} --seeds 1..20", quoted(&path.shown()))?;
    Ok(exit::PASS)
}

/// Returns a path to `file` that is valid from `folder`. Relative arguments are resolved against the working directory.
fn path_from_folder(folder: &Path, file: &Path) -> PathBuf {
    let plain = |path: &Path| path.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir));
    match (file.is_absolute(), plain(folder)) {
        (true, _) => file.to_owned(),
        (false, true) => {
            let up = folder.components().filter(|part| matches!(part, Component::Normal(_))).map(|_| "..");
            up.collect::<PathBuf>().join(file)
        }
        (false, false) => absolute(file).unwrap_or_else(|_| file.to_owned()),
    }
}

/// Appends the `.toml` extension unless `name` already has it.
fn with_toml(name: &Path) -> PathBuf {
    if name.extension().is_some_and(|extension| extension == "toml") {
        name.to_owned()
    } else {
        name.with_added_extension("toml")
    }
}
