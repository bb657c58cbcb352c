//! `ferret init`: writes a scenario from a Compose file or a Procfile.

use std::{
    collections::BTreeMap,
    fs::{self, Permissions},
    io::{self, ErrorKind, Write},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use clap::{Args, ValueHint};
use ferret_app::{
    compose::{Draft, LocalImage, Output, Request, UseImages},
    images::{Config, Store, Wanted},
};
use ferret_record::counted;
use ferret_scenario::{Problem, Scenario, text::visible::escape_line};
use ferret_search::gate;
use warren_protocol::text::quoted;

use crate::{
    commands::new::with_toml,
    error::{CommandError, CommandResult, usage::UsageError},
    exit_status::Exit,
    files::{
        paths::DEFAULT_SCENARIO,
        reading::{read, read_text},
        writing::{io_context, make_folder},
    },
    terminal::{escape::Shown, streams::Streams},
};

const EXAMPLES: &str = "\
Examples:
  ferret init
      Reads compose.yaml or docker-compose.yml with its override file, or else Procfile, and
      writes ferret.toml. Add a load to that file, and run `ferret explore`.
  ferret init -f compose.yaml -f compose.test.yaml --profile workers
      Reads these files, as `docker compose` does with the same options.
  ferret init Procfile --out tests/shop.toml

A service runs from its image if that is on this machine, or if it has no other way to run.
Otherwise your code runs with the programs of this machine, and PostgreSQL, MySQL, MongoDB, Redis
and Valkey become ready-made services. RabbitMQ becomes the cluster. Nothing is downloaded or built.
Each thing that is not carried over gets a note. Literal passwords go to ferret.env.
An existing file is never overwritten.

Exit codes: 0 written · 2 the file exists, or cannot be written · 3 an input is missing or invalid";

/// Create a scenario from a Compose file or a Procfile
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES, after_help = "See `ferret init --help` for examples and exit codes.")]
pub(crate) struct InitArgs {
    /// The project's folder, a Compose file or a Procfile; the default is the current folder
    #[arg(value_name = "PATH", value_hint = ValueHint::AnyPath, conflicts_with = "files")]
    path: Option<PathBuf>,

    /// A Compose file; each further one overrides the earlier ones
    #[arg(short, long = "file", value_name = "FILE")]
    files: Vec<PathBuf>,

    /// Also take the services with this profile
    #[arg(long = "profile", value_name = "NAME")]
    profiles: Vec<String>,

    /// Read variables from this file in place of .env
    #[arg(long = "env-file", value_name = "FILE")]
    env_files: Vec<PathBuf>,

    /// Run all services from their images, also those that must first be downloaded or built
    #[arg(long, conflicts_with = "host")]
    images: bool,

    /// Use no images: only the programs of this machine, and the ready-made services
    #[arg(long)]
    host: bool,

    /// The scenario to write; the default is ferret.toml, in PATH if that is a folder
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

pub(crate) fn init(args: &InitArgs, streams: &mut Streams<'_>) -> CommandResult {
    let project_folder = args.path.clone().filter(|path| path.is_dir());
    let named_file = args.path.clone().filter(|_| project_folder.is_none());
    let project_folder = project_folder.filter(|folder| folder != Path::new(".")).unwrap_or_default();
    let path = match &args.out {
        Some(folder) if folder.is_dir() => folder.join(DEFAULT_SCENARIO),
        Some(file) => with_toml(file),
        None => project_folder.join(DEFAULT_SCENARIO),
    };
    if gate::is_policy(&path) {
        return Err(UsageError::NameOfPolicy(path).into());
    }
    if path.symlink_metadata().is_ok() {
        return Err(UsageError::InitWouldReplace(path).into());
    }
    let folder = path.parent().unwrap_or(Path::new(""));
    let environment =
        std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    let request = Request {
        working_folder: std::env::current_dir()?,
        project_folder,
        files: named_file.into_iter().chain(args.files.iter().cloned()).collect(),
        profiles: args.profiles.clone(),
        env_files: args.env_files.clone(),
        environment: environment.collect::<BTreeMap<_, _>>(),
        scenario_folder: folder.to_owned(),
        use_images: args.use_images(),
    };
    let draft = ferret_app::compose::read(&request, &find_local_image)?;

    // The scenario's paths lead through its folder.
    make_folder(folder)?;
    let secrets_path = path.with_extension("env");
    let output = valid_output(draft, &path, &secrets_path)?;
    write_files(&output, &path, &secrets_path)?;
    report(&output, &path, &secrets_path, streams)?;
    Ok(Exit::Pass)
}

impl InitArgs {
    fn use_images(&self) -> UseImages {
        if self.images {
            UseImages::Always
        } else if self.host {
            UseImages::Never
        } else {
            UseImages::IfPresent
        }
    }
}

/// Returns the configuration of an image, if it is on this machine. The name is a reference, and never a path.
fn find_local_image(name: &str) -> Option<LocalImage> {
    let found = Store::of_user().ok()?.find_local(&Wanted { name, folder: Path::new(".") }).ok()?;
    let Config { entrypoint, command, health_check, ports, volumes, .. } = found?;
    Some(LocalImage { entrypoint, command, has_health_check: health_check.is_some(), ports, volumes })
}

/// Renders `draft`, and parses the result as every other command will.
fn valid_output(mut draft: Draft, path: &Path, secrets_path: &Path) -> Result<Output, CommandError> {
    let secrets_name = secrets_path.file_name().unwrap_or_default().to_string_lossy();
    let describe = |problem: &Problem| format!("{} ({})", problem.message, problem.label());
    loop {
        let output = draft.render(&secrets_name);
        let text = output.scenario.clone();
        let parse = Scenario::parse_for_any_clients;
        let Err(problems) = ferret_scenario::parse_with_definitions(&path.to_string_lossy(), text, read_text, parse)
        else {
            return Ok(output);
        };
        let line = |problem: &Problem| output.scenario.lines().nth(problem.line() - 1).unwrap_or_default();
        let has_left_out_file = problems.iter().any(|problem| {
            line(problem).split_once(" = ").is_some_and(|(key, _)| draft.leave_out_file(key, problem.label()))
        });
        if !has_left_out_file {
            return Err(CommandError::NotConvertible { problems: problems.iter().map(describe).collect() });
        }
    }
}

/// Writes both files or neither.
fn write_files(output: &Output, path: &Path, secrets_path: &Path) -> Result<(), CommandError> {
    // After the scenario is deleted, `ferret init` can run again with the secrets that it wrote before.
    let is_written = |secrets: &&String| read(secrets_path).is_ok_and(|old| old == secrets.as_bytes());
    let new_secrets = output.secrets.as_ref().filter(|secrets| !is_written(secrets));
    if let Some(secrets) = new_secrets {
        create(secrets_path, secrets, 0o600)?;
    }
    create(path, &output.scenario, 0o666).inspect_err(|_| {
        if new_secrets.is_some() {
            // The error to report is the first one.
            let _ = fs::remove_file(secrets_path);
        }
    })
}

/// Creates a file with all of `text`, unless its name is taken.
fn create(path: &Path, text: &str, mode: u32) -> Result<(), CommandError> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let written =
        tempfile::Builder::new().permissions(Permissions::from_mode(mode)).tempfile_in(folder).and_then(|mut file| {
            file.write_all(text.as_bytes())?;
            file.persist_noclobber(path).map(drop).map_err(|error| error.error)
        });
    match written {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Err(UsageError::InitWouldReplace(path.into()).into()),
        written => Ok(written.map_err(io_context("write", path))?),
    }
}

fn report(output: &Output, path: &Path, secrets_path: &Path, streams: &mut Streams<'_>) -> io::Result<()> {
    writeln!(streams.out, "wrote {} from {}", path.shown(), escape_line(&output.sources.join(", ")))?;
    writeln!(streams.out, "  cluster    {}", counted(output.nodes as u64, "node"))?;
    let on_host: Vec<String> = output.processes.iter().filter(|name| !output.images.contains(name)).cloned().collect();
    for (title, names) in [("services ", &output.services), ("processes", &on_host), ("images   ", &output.images)] {
        if !names.is_empty() {
            writeln!(streams.out, "  {title}  {}", names.join(", "))?;
        }
    }
    if output.secrets.is_some() {
        writeln!(
            streams.out,
            "wrote {}, which has the values that may be secret: keep it out of version control",
            secrets_path.shown()
        )?;
    }
    for note in &output.notes {
        let lines = note.lines(streams.out_style.width.saturating_sub("note: ".len()));
        writeln!(streams.out, "note: {}", lines.join("\n      "))?;
    }
    let missing = if output.has_application { "[[load]]" } else { "[[processes]] and [[load]]" };
    let argument =
        if path == Path::new(DEFAULT_SCENARIO) { String::new() } else { format!(" {}", quoted(&path.shown())) };
    writeln!(streams.out, "next: complete {missing} at the end of {}\nthen: ferret explore{argument}", path.shown())
}
