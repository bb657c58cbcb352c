//! Plants a bug in a copy of the installed RabbitMQ. The installation is only read.

use std::{
    fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use ferret_rabbitmq::planted::{PLANT_SCRIPT, Patch, SERIES};

use super::{Installation, InstallationError, image::IMAGE_VARIABLE};

#[derive(Debug, thiserror::Error)]
pub enum PlantError {
    #[error(transparent)]
    Installation(#[from] InstallationError),
    #[error(
        "the planted bugs are for RabbitMQ {SERIES}x, and {0} is installed. Set RABBITMQ_HOME to such a version, or \
         add `--only skip-sync`"
    )]
    OtherSeries(String),
    #[error("bugs cannot be planted in an image. Unset {IMAGE_VARIABLE}, and set RABBITMQ_HOME")]
    InImage,
    #[error("cannot make a copy of RabbitMQ in {}: {error}", folder.display())]
    Copy { folder: PathBuf, error: io::Error },
    #[error("cannot plant {bug}, which needs modules with `debug_info` as conda-forge has them: {output}")]
    Refused { bug: &'static str, output: String },
}

/// Makes a copy with `patch` in the new folder `folder`, and returns the copy's `RABBITMQ_HOME`.
///
/// # Errors
/// If the patch does not fit the installation, or the folder cannot be written.
pub fn plant(patch: &Patch, folder: &Path) -> Result<PathBuf, PlantError> {
    let installation = Installation::find(None)?;
    if installation.image.is_some() {
        return Err(PlantError::InImage);
    }
    if !installation.version.starts_with(SERIES) {
        return Err(PlantError::OtherSeries(installation.version));
    }
    let copy_error = |error| PlantError::Copy { folder: folder.to_owned(), error };
    let home = copy(&installation, folder).map_err(copy_error)?;

    let script = folder.join("plant.escript");
    let source = folder.join("patch.erl");
    fs::write(&script, PLANT_SCRIPT).map_err(copy_error)?;
    fs::write(&source, patch.source).map_err(copy_error)?;
    let mut escript = Command::new(installation.erlang.join("escript"));
    let result = escript.args([script, home.join("plugins"), source]).output().map_err(copy_error)?;
    if !result.status.success() {
        let output = String::from_utf8_lossy(&[result.stdout, result.stderr].concat()).trim().to_owned();
        return Err(PlantError::Refused { bug: patch.name, output });
    }
    Ok(home)
}

fn copy(installation: &Installation, folder: &Path) -> io::Result<PathBuf> {
    // An installation is expected to have its Erlang beside it.
    fs::create_dir_all(folder.join("erlang"))?;
    symlink(&installation.erlang, folder.join("erlang/bin"))?;

    // The scripts find their installation by resolving links, so they are real copies.
    let home = folder.canonicalize()?.join("rabbitmq");
    mirror(&installation.server.with_file_name(""), &home.join("sbin"), |from, to| fs::copy(from, to).map(drop))?;
    mirror(&installation.plugins, &home.join("plugins"), |from, to| symlink(from, to))?;

    // Without RabbitMQ's tools, each runbook would fail, and seem to have found the bug.
    symlink(installation.plugins.with_file_name("escript"), home.join("escript"))?;
    Ok(home)
}

/// Creates the folders below `from` in `to`, and calls `add_file` for each file.
fn mirror(from: &Path, to: &Path, add_file: fn(&Path, &Path) -> io::Result<()>) -> io::Result<()> {
    if !from.is_dir() {
        return add_file(from, to);
    }
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        mirror(&entry.path(), &to.join(entry.file_name()), add_file)?;
    }
    Ok(())
}
