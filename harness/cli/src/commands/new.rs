//! `ferret new`: creates a scenario file, and its application if it has one, from a template.

use std::path::{Component, Path, PathBuf, absolute};

use clap::{Args, ValueEnum};
use ferret_scenario::{Scenario, text::toml_writer};
use ferret_search::gate;
use warren_protocol::text::quoted;

use crate::{
    error::{CommandResult, usage::UsageError},
    exit_status::Exit,
    files::{reading::read_text, writing::NamedFile},
    terminal::{escape::Shown, streams::Streams},
};

const EXAMPLES: &str = "\
Examples:
  ferret new orders
      Writes orders.toml: workers take jobs from a queue while nodes fail. Run it, then change it.
  ferret new night/upgrade --template rolling-restart
      Writes night/upgrade.toml, from another template.
  ferret new shop --template services
      Writes shop.toml, and a small Python application with a check in shop/, for `ferret explore`.

  ferret new shop --definitions broker.json
      Writes shop.toml for the queues and exchanges of your broker, from the file of
      `rabbitmqctl export_definitions broker.json`.

Templates: work-queue, retry, routing, lock, full-disk, rolling-restart, services.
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
    /// Two Python services and a check, to replace with your own application
    Services,
}

impl Template {
    /// Returns the template's scenario name and its text.
    fn text(self) -> (&'static str, &'static str) {
        match self {
            Self::WorkQueue => ("work-queue", include_str!("../../scenarios/templates/work-queue.toml")),
            Self::Retry => ("retry", include_str!("../../scenarios/templates/retry.toml")),
            Self::Routing => ("routing", include_str!("../../scenarios/templates/routing.toml")),
            Self::Lock => ("lock", include_str!("../../scenarios/templates/lock.toml")),
            Self::FullDisk => ("full-disk", include_str!("../../scenarios/templates/full-disk.toml")),
            Self::RollingRestart => ("rolling-restart", include_str!("../../scenarios/templates/rolling-restart.toml")),
            // The extension keeps it out of `ferret run builtin:templates`, where its programs could not start.
            Self::Services => ("services", include_str!("../../scenarios/templates/services/scenario.toml.in")),
        }
    }

    /// Returns the names and texts of the application's files. They go into a folder with the scenario's name.
    fn programs(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Services => &[
                ("orders.py", include_str!("../../scenarios/templates/services/orders.py")),
                ("billing.py", include_str!("../../scenarios/templates/services/billing.py")),
                ("check.py", include_str!("../../scenarios/templates/services/check.py")),
                ("broker.py", include_str!("../../scenarios/templates/services/broker.py")),
                ("store.py", include_str!("../../scenarios/templates/services/store.py")),
            ],
            _ => &[],
        }
    }

    /// Returns the template with the scenario renamed to `name`. Removes the `#:schema` line, which is valid only in
    /// Ferret's source tree.
    fn render(self, name: &str) -> String {
        let (own, text) = self.text();
        let text =
            text.split_once('\n').filter(|(first, _)| first.starts_with("#:schema")).map_or(text, |(_, rest)| rest);
        ["name", "folder"].iter().fold(text.to_owned(), |text, key| {
            text.replacen(&format!("{key} = \"{own}\""), &format!("{key} = {}", toml_writer::string(name)), 1)
        })
    }
}

pub(crate) fn new(args: &NewArgs, streams: &mut Streams<'_>) -> CommandResult {
    let path = with_toml(&args.name);
    let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
    let (text, notes) = match &args.definitions {
        None => (args.template.render(&name), Vec::new()),
        Some(file) => {
            let definitions_path = path_from_folder(path.parent().unwrap_or(Path::new("")), file);
            let json = read_text(file).map_err(|error| UsageError::InvalidDefinitions {
                file: file.clone(),
                why: error.to_string(),
                help: None,
            })?;
            match ferret_scenario::scenario_for(
                &name,
                &definitions_path.to_string_lossy(),
                &json,
                args.vhost.as_deref(),
            ) {
                Ok(sketch) => (sketch.text, sketch.notes),
                Err((why, help)) => return Err(UsageError::InvalidDefinitions { file: file.clone(), why, help }.into()),
            }
        }
    };
    let whole = ferret_scenario::expand_definitions("", text.clone(), |_| {
        read_text(args.definitions.as_deref().unwrap_or(&path))
    });
    if let Err(problems) = whole.and_then(|text| Scenario::parse(&path.to_string_lossy(), &text)) {
        let problems = problems.iter().map(|problem| problem.message.clone()).collect();
        return Err(UsageError::InvalidName { problems }.into());
    }
    if gate::is_policy(&path) {
        return Err(UsageError::NameOfPolicy(path).into());
    }
    let folder = path.with_file_name(&name);
    let mut files = vec![(path.clone(), text.as_str())];
    files.extend(args.template.programs().iter().map(|(file, text)| (folder.join(file), *text)));
    if let Some((file, _)) = files.iter().find(|(file, _)| file.symlink_metadata().is_ok()) {
        return Err(UsageError::AlreadyExists(file.clone()).into());
    }
    // The scenario comes last, so that it does not exist if its application cannot be written.
    for (file, text) in files.iter().rev() {
        NamedFile::create_new(file, text)?;
    }
    for (file, _) in &files {
        writeln!(streams.out, "wrote {}", file.shown())?;
    }
    for note in notes {
        writeln!(streams.out, "note: {note}")?;
    }
    if matches!(args.template, Template::Services) {
        writeln!(streams.out, "next: pip install pika\nthen: ferret explore {}", quoted(&path.shown()))?;
    } else {
        writeln!(streams.out, "next: ferret run {} --seeds 1..20", quoted(&path.shown()))?;
    }
    Ok(Exit::Pass)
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
pub(super) fn with_toml(name: &Path) -> PathBuf {
    if name.extension().is_some_and(|extension| extension == "toml") {
        name.to_owned()
    } else {
        name.with_added_extension("toml")
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::Style;

    fn new_services(folder: &Path) -> CommandResult {
        let args = NewArgs { name: folder.join("shop"), template: Template::Services, definitions: None, vhost: None };
        let out = &mut Vec::<u8>::new();
        let err = &mut Vec::<u8>::new();
        new(&args, &mut Streams { out, err, out_style: Style::PLAIN, err_style: Style::PLAIN, progress: false })
    }

    #[test]
    fn the_services_template_comes_with_the_programs_that_it_names() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(new_services(folder.path()).unwrap(), Exit::Pass);
        let path = folder.path().join("shop.toml");
        let scenario = Scenario::parse(&path.to_string_lossy(), &fs::read_to_string(&path).unwrap()).unwrap();
        let application = &scenario.application;
        let programs = scenario.working_directory();
        assert_eq!(application.commands().filter(|command| programs.join(&command.words[1]).is_file()).count(), 4);
    }

    #[test]
    fn nothing_is_written_if_one_file_exists() {
        for existing in ["shop.toml", "shop/check.py", "shop"] {
            let folder = tempfile::tempdir().unwrap();
            let file = folder.path().join(existing);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(&file, "mine").unwrap();
            assert_ne!(new_services(folder.path()).ok(), Some(Exit::Pass), "{existing}");
            assert_eq!(fs::read_to_string(&file).unwrap(), "mine");
            for parent in [folder.path(), file.parent().unwrap()] {
                assert_eq!(fs::read_dir(parent).unwrap().count(), 1, "{existing}");
            }
        }
    }
}
