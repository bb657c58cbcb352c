//! Reads images from Docker and Podman. Their command lines know the user's contexts, sockets and storage drivers.

use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
    process::{Command, Output},
    thread,
    time::Duration,
};

use serde::Deserialize;

use crate::images::{
    config::{Config, HealthCheck, RawConfig},
    digest::Digest,
    error::{Problem, Result, WithPath},
    manifest::{Platform, parse},
    name::Reference,
    program,
    progress::{Observer, Step},
    settings::Settings,
};

const INSPECT_TIMEOUT: Duration = Duration::from_secs(30);
const SAVE_TIMEOUT: Duration = Duration::from_secs(3600);

#[derive(Default)]
pub(crate) struct Answer {
    pub image: Option<EngineImage>,
    /// Why an installed engine could not say whether it has the image.
    pub failure: Option<Problem>,
}

pub(crate) struct EngineImage {
    engine: &'static str,
    program: PathBuf,
    /// The digest of the configuration. With Docker's containerd store, it is that of the manifest or the index.
    pub id: Digest,
    pub repo_digest: Option<String>,
    /// `None` if the engine has only the index of the image.
    pub config: Option<Config>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Inspection {
    id: Digest,
    repo_digests: Option<Vec<String>>,
    #[serde(flatten)]
    platform: Platform,
    config: Option<RawConfig>,
    /// Podman reports it beside the configuration.
    #[serde(alias = "HealthCheck")]
    healthcheck: Option<HealthCheck>,
}

pub(crate) fn find(settings: &Settings, reference: &Reference, observer: Observer) -> Result<Answer> {
    let mut answer = Answer::default();
    for engine in settings.engines()? {
        let Some(program) = settings.find_program(engine) else { continue };
        let mut command = Command::new(&program);
        command.args(["image", "inspect", &reference.for_engine()]);

        let reason = match program::run(&mut command, "", INSPECT_TIMEOUT, observer) {
            Ok(output) if output.status.success() => {
                let [inspection] = parse("description from `image inspect`", &output.stdout)?;
                answer.image = Some(EngineImage::new(engine, program, inspection, reference)?);
                break;
            }
            Ok(output) if reports_missing_image(&output) => continue,
            Ok(output) => failure_reason(&output),
            Err(error) => error.to_string(),
        };
        observer.check_interrupt()?;
        answer.failure.get_or_insert(Problem::Engine { command: format!("{engine} image inspect"), reason });
    }
    Ok(answer)
}

impl EngineImage {
    fn new(engine: &'static str, program: PathBuf, inspection: Inspection, reference: &Reference) -> Result<Self> {
        let is_described = !inspection.platform.is_blank();
        if is_described {
            inspection.platform.check()?;
        }
        let mut config = inspection.config.unwrap_or_default();
        config.healthcheck = config.healthcheck.or(inspection.healthcheck);

        let mut pinned = inspection.repo_digests.iter().flatten().filter_map(|name| Reference::parse(name).ok());
        let repo_digest = pinned.find(|pinned| pinned.name() == reference.name()).map(|pinned| pinned.to_string());
        Ok(Self {
            engine,
            program,
            id: inspection.id,
            repo_digest,
            config: is_described.then_some(config.interpret()?),
        })
    }

    /// Saves the image by its id, because a build may have moved the tag since the inspection.
    pub fn save(&self, path: &Path, observer: Observer) -> Result<()> {
        observer.begin(Step::Saving { engine: self.engine });
        let mut command = Command::new(&self.program);
        command.args(["image", "save"]).arg(self.id.to_string());

        // A confined engine, such as Docker's snap, cannot write to our files, not even through a descriptor.
        let mut file = File::create(path).in_cache(path)?;
        let (mut reader, writer) = io::pipe().in_cache(path)?;
        let copy = thread::Builder::new().spawn(move || io::copy(&mut reader, &mut file)).in_cache(path)?;
        let result = program::run_into(writer.into(), &mut command, "", SAVE_TIMEOUT, observer);

        // The command has the other end of the pipe.
        drop(command);
        if result.is_ok() {
            copy.join().expect("copying does not panic").in_cache(path)?;
        }

        let reason = match result {
            Ok(output) if output.status.success() => return Ok(()),
            Ok(output) => failure_reason(&output),
            Err(error) => error.to_string(),
        };
        Err(Problem::Engine { command: format!("{} image save", self.engine), reason })
    }
}

/// Each engine has one exit status for a missing image and for other failures.
fn reports_missing_image(output: &Output) -> bool {
    let message = String::from_utf8_lossy(&output.stderr).to_lowercase();
    ["no such image", "no such object", "image not known"].iter().any(|phrase| message.contains(phrase))
}

fn failure_reason(output: &Output) -> String {
    let message = String::from_utf8_lossy(&output.stderr);
    let Some(line) = message.trim().lines().last() else { return output.status.to_string() };

    // The URL of a remote engine can contain a password.
    let words = line.split(' ').map(|word| if word.contains("://") && word.contains('@') { "***" } else { word });
    words.collect::<Vec<_>>().join(" ")
}
