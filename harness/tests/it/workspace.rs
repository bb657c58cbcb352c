//! A temporary directory of scenarios in which a test can run several commands.

use std::{
    ffi::{OsStr, OsString},
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use tempfile::TempDir;

use crate::{cli::FakeSimulator, in_process::capture_until};

pub struct Workspace(TempDir);

/// The exit code and output of a command, with the workspace path replaced by `FOLDER`.
pub struct CommandOutput {
    pub code: u8,
    pub out: String,
    pub err: String,
}

impl CommandOutput {
    /// Returns the exit code, and both streams as one line.
    pub fn unwrapped(&self) -> (u8, String) {
        (self.code, Vec::from_iter(self.out.split_whitespace().chain(self.err.split_whitespace())).join(" "))
    }
}

impl Workspace {
    pub fn new(files: &[(&str, &str)]) -> Self {
        let workspace = Self(tempfile::tempdir().expect("a folder for the test"));
        for (name, text) in files {
            workspace.write(name, text);
        }
        workspace
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Returns the variables that keep Ferret from the user's images, container engines and registries.
    pub fn image_settings(&self) -> [(&str, OsString); 3] {
        [
            ("FERRET_IMAGES", self.path(".images").into()),
            ("FERRET_IMAGE_ENGINE", "none".into()),
            ("FERRET_IMAGE_PULL", "never".into()),
        ]
    }

    pub fn write(&self, name: &str, text: &str) {
        let path = self.path(name);
        fs::create_dir_all(path.parent().expect("files have folders")).expect("a folder for the file");
        fs::write(path, text).expect("the file is written");
    }

    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
    }

    /// Runs `ferret ARGS` in-process. An argument that starts with `@` is a path in the workspace.
    pub fn ferret(&self, args: &[&str], script: &FakeSimulator) -> CommandOutput {
        let argument = |text: &&str| match text.strip_prefix('@') {
            Some(name) => self.path(name).into_os_string(),
            None => OsString::from(text),
        };
        let args: Vec<OsString> = std::iter::once("ferret".into()).chain(args.iter().map(argument)).collect();
        run_in(self.0.path(), args, script)
    }

    /// Like [`Self::ferret`], for arguments that are separated by spaces.
    pub fn ferret_line(&self, line: &str, script: &FakeSimulator) -> CommandOutput {
        self.ferret(&Vec::from_iter(line.split(' ')), script)
    }

    /// Returns the program, with the workspace as its folder.
    pub fn command(&self) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ferret"));
        command.envs(self.image_settings()).current_dir(self.0.path());
        command.env_remove("COMPOSE_FILE").env_remove("COMPOSE_PROFILES");
        command
    }

    /// Runs the program as a child process in the workspace.
    pub fn spawn(&self, args: impl IntoIterator<Item: AsRef<OsStr>>) -> CommandOutput {
        let output = self.command().args(args).output().expect("it runs");

        let text = |bytes| String::from_utf8(bytes).expect("output is text");
        let code = output.status.code().and_then(|code| code.try_into().ok()).expect("it exits");
        CommandOutput { code, out: text(output.stdout), err: text(output.stderr) }
    }
}

/// Runs the command line `args` in-process, and replaces `folder` with `FOLDER` in its output.
pub fn run_in(folder: &Path, args: Vec<OsString>, script: &FakeSimulator) -> CommandOutput {
    let interrupt = script.interrupted.clone().unwrap_or_default();
    let output = capture_until(&args[1..], script, &interrupt);
    let portable = |text: &str| without_hash(&text.replace(&*folder.to_string_lossy(), "FOLDER"));
    CommandOutput { code: output.code, out: portable(&output.out_text()), err: portable(&output.err) }
}

/// Replaces the results hash with zeros, because it changes whenever any field of a record does.
pub fn without_hash(text: &str) -> String {
    let line = |line: &str| match line.strip_prefix("results: ") {
        Some(hash) => format!("results: {}\n", "0".repeat(hash.trim_end().len())),
        None => line.to_owned(),
    };
    text.split_inclusive('\n').map(line).collect()
}
