//! Finds the programs of a scenario before it runs, and detects changes to them.

use std::{
    collections::BTreeSet,
    env,
    ffi::OsStr,
    fs,
    path::{Path, PathBuf},
};

use ferret_scenario::{
    Scenario,
    application::{Command, Role},
    environment::{Environment, EnvironmentError, cluster_definitions::ClusterLogin, passwords::public_settings},
};
use xxhash_rust::xxh3::Xxh3;

/// Why a command of the scenario at `path` cannot start.
#[derive(Debug, thiserror::Error)]
pub enum ProgramError {
    #[error("{path} needs its programs: write an example with `ferret new shop --template services`")]
    BuiltinScenario { path: String },
    #[error("{path}: there is no folder {}. Correct `folder` under `[application]`", folder.display())]
    NoFolder { path: String, folder: PathBuf },
    #[error("{path}: there is no folder {}. Correct `folder` of the process or check", folder.display())]
    NoCommandFolder { path: String, folder: PathBuf },
    #[error("{path}: {error}")]
    Environment { path: String, error: Box<EnvironmentError> },
    /// `program` has its passwords masked.
    #[error("{path}: there is no program `{program}`. {remedy}")]
    NoProgram { path: String, program: String, remedy: String },
    #[error("{path}: {why}")]
    Service { path: String, why: String },
    #[error("{path}: {error}")]
    ImageName { path: String, error: Box<crate::images::Error> },
    #[error(
        "{path}: a process with `image` runs only in virtual time. Use `ferret run`, or `ferret explore --virtual`"
    )]
    ImageInRealTime { path: String },
}

/// Returns the file that a command in `folder` would run.
pub fn find_program(program: &OsStr, folder: &Path) -> Option<PathBuf> {
    let directories = match program.as_encoded_bytes().contains(&b'/') {
        true => vec![PathBuf::new()],
        false => env::split_paths(&env::var_os("PATH")?).collect(),
    };
    directories.into_iter().map(|directory| folder.join(directory).join(program)).find(|file| file.is_file())
}

/// Checks that the scenario's commands can start, as far as that is known before the run.
///
/// # Errors
/// If a working directory or a program does not exist, or if a variable has no value.
pub fn check_programs(scenario: &Scenario) -> Result<(), ProgramError> {
    program_problems(scenario).into_iter().next().map_or(Ok(()), Err)
}

/// Like [`check_programs`], but returns every problem. One that several commands share is listed once.
pub fn program_problems(scenario: &Scenario) -> Vec<ProgramError> {
    let application = &scenario.application;
    let folder = scenario.working_directory();
    let path = scenario.path.clone();
    if application.commands().next().is_some() && !folder.is_dir() {
        if path.starts_with("builtin:") {
            return vec![ProgramError::BuiltinScenario { path }];
        }
        return vec![ProgramError::NoFolder { path, folder }];
    }

    let environment = Environment::of(application).and_then(|it| ClusterLogin::of(scenario).map(|_| it));
    let mut problems = Vec::new();
    let environment = environment.unwrap_or_else(|error| {
        problems.push(ProgramError::Environment { path, error: Box::new(error) });
        Environment::of_checked(application)
    });
    for command in application.commands() {
        problems.extend(command_problems(scenario, command, &environment));
    }

    let mut listed = BTreeSet::new();
    problems.retain(|problem| listed.insert(problem.to_string()));
    problems
}

fn command_problems(scenario: &Scenario, command: &Command, environment: &Environment) -> Vec<ProgramError> {
    let application = &scenario.application;
    let path = scenario.path.clone();
    let folder = command.working_directory(&scenario.working_directory());
    // The application's setup may create the folder.
    if !folder.is_dir() && application.setup.is_none() {
        return vec![ProgramError::NoCommandFolder { path, folder }];
    }

    let mut problems = Vec::new();
    let variables = environment.preview(command).unwrap_or_else(|error| {
        problems.push(ProgramError::Environment { path: path.clone(), error: Box::new(error) });
        command.env.clone()
    });
    if let Some(container) = &command.container {
        let error = crate::images::check_name(&container.image).err().map(Box::new);
        problems.extend(error.map(|error| ProgramError::ImageName { path, error }));
        return problems;
    }

    let has_own_path = variables.contains_key("PATH");
    if let Some(why) = super::ready_made::find_problem(command, &folder, has_own_path) {
        problems.push(ProgramError::Service { path: path.clone(), why });
    }

    let program = &command.words[0].replace("${FERRET_PROGRAM}", crate::services::program());
    let has_setup = application.setup.is_some()
        || application.processes.iter().any(|process| process.setup.is_some() || process.role == Role::Job);
    let is_resolved_later = program.contains("${") || has_own_path;
    let may_be_built = has_setup && program.contains('/');
    if !is_resolved_later && !may_be_built && find_program(program.as_ref(), &folder).is_none() {
        let remedy = remedy_for_missing(program, &folder);
        problems.push(ProgramError::NoProgram {
            path,
            program: ferret_scenario::environment::passwords::mask_urls_in(program),
            remedy,
        });
    }
    problems
}

fn remedy_for_missing(program: &str, folder: &Path) -> String {
    if program.contains(' ') {
        "Write each argument as its own item: [\"python3\", \"app.py\"]".to_owned()
    } else if folder.join(program).is_file() {
        format!("Write `./{program}`")
    } else {
        format!("Install it, or give its path from {}", folder.display())
    }
}

/// Hashes each command's program, the files that its arguments name, and the source files beside them and in the
/// working directories, and the files of variables without their secrets. Libraries in other folders are not covered.
pub fn programs_hash(scenario: &Scenario) -> String {
    const SOURCES: [&str; 10] = ["py", "js", "mjs", "cjs", "ts", "rb", "php", "sh", "jar", "class"];
    let application = &scenario.application;
    let folder = scenario.working_directory();
    let commands: Vec<(&Command, PathBuf)> = application
        .commands()
        .filter(|it| it.container.is_none())
        .map(|it| (it, it.working_directory(&folder)))
        .collect();
    let named = commands.iter().flat_map(|(command, folder)| command.words[1..].iter().map(|word| folder.join(word)));
    let mut files: BTreeSet<PathBuf> = named.filter(|file| file.is_file()).collect();
    let mounted = Vec::from_iter(application.mounted_paths().map(|path| folder.join(path)));
    files.extend(mounted.iter().filter(|path| path.is_file()).cloned());
    let directories =
        commands.iter().map(|(_, folder)| &**folder).chain([&*folder]).chain(mounted.iter().map(PathBuf::as_path));
    let folders: BTreeSet<&Path> = files.iter().filter_map(|file| file.parent()).chain(directories).collect();
    let beside = folders.into_iter().flat_map(fs::read_dir).flatten().flatten().map(|entry| entry.path());
    let is_source = |file: &PathBuf| file.is_file() && SOURCES.iter().any(|it| file.extension() == Some(it.as_ref()));
    files.extend(beside.filter(is_source).collect::<Vec<_>>());
    files.extend(commands.iter().filter_map(|(command, folder)| find_program(command.words[0].as_ref(), folder)));
    let mut hasher = Xxh3::new();
    files.iter().for_each(|file| hasher.update(&fs::read(file).unwrap_or_default()));
    public_settings(application).values().for_each(|settings| hasher.update(settings.as_bytes()));
    format!("{:016x}", hasher.digest())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_missing_program_is_named_once() {
        let mut text = "version = 1\nname = 's'\nrun.duration = '1s'\ncluster.nodes = 1\n".to_owned();
        for (index, program) in ["./no-api", "sh", "./no-worker", "./no-api"].iter().enumerate() {
            text += &format!("[[processes]]\nname = 'p{index}'\ncommand = ['{program}']\n");
        }

        let problems = program_problems(&Scenario::parse("s.toml", &text).unwrap());
        let programs = problems.iter().map(|problem| match problem {
            ProgramError::NoProgram { program, .. } => program,
            other => panic!("{other}"),
        });
        assert_eq!(Vec::from_iter(programs), ["./no-api", "./no-worker"]);
    }
}
