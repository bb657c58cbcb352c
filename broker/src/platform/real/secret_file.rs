//! The file of the cluster secret. By default it is in the user's home folder, like Erlang's cookie: the first node
//! generates it, and the other nodes and `warren ctl` of that user read it.

use std::{
    fs,
    io::{self, Write},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use tempfile::NamedTempFile;

use super::{Secret, SecretError, permissions};

/// The name of the default file in the home folder.
const NAME: &str = ".warren.secret";

impl Secret {
    /// Reads the secret from `file`, ignoring leading and trailing whitespace.
    ///
    /// # Errors
    /// Fails if the file is unreadable or the secret is too short.
    pub fn read(file: &Path) -> Result<Self, SecretError> {
        let text = fs::read(file).map_err(|source| SecretError::Read { file: file.to_owned(), source })?;
        Self::new(text.trim_ascii(), &file.display().to_string())
    }

    /// Returns the secret of a node: that of `file`, or else that of the home folder, which is generated if it is
    /// missing. A named file is never generated, because a misspelled name would cut the node off from its cluster.
    ///
    /// # Errors
    /// Fails if the secret can be neither read nor generated.
    pub fn for_node(file: Option<&Path>) -> Result<Self, SecretError> {
        let file = match file {
            Some(file) => file.to_owned(),
            None => ensure_in_home()?,
        };
        let secret = Self::read(&file)?;

        if fs::metadata(&file).is_ok_and(|about| about.permissions().mode() & 0o077 != 0) {
            let file = file.display();
            tracing::warn!("other users of this machine can read the secret in {file}: chmod 600 {file}");
        }
        Ok(secret)
    }
}

/// Returns the path of the default file, which need not exist.
pub(super) fn in_home() -> Result<PathBuf, SecretError> {
    std::env::home_dir().map(|home| home.join(NAME)).ok_or(SecretError::NoHome)
}

/// Returns the path of the default file, after generating it if it was missing.
fn ensure_in_home() -> Result<PathBuf, SecretError> {
    let file = in_home()?;
    if file.exists() {
        // A copy from another host may have got wider permissions. The caller warns if they remain.
        permissions::remove_access_of_others(&file).ok();
        return Ok(file);
    }

    let text = Secret::generate_text()?;
    match create(&file, &text) {
        Ok(()) => tracing::info!("generated the cluster secret {}: nodes on other hosts need a copy", file.display()),
        // Another node has started at the same time, and its secret applies.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        Err(source) => return Err(SecretError::Create { file, source }),
    }
    Ok(file)
}

/// Creates `file` durably with mode 600. It appears with its whole contents, and never replaces another file.
fn create(file: &Path, text: &str) -> io::Result<()> {
    let folder = file.parent().expect("the file is in the home folder");
    let handle = fs::File::open(folder)?;

    let mut draft = NamedTempFile::new_in(folder)?;
    writeln!(draft, "{text}")?;
    draft.as_file().sync_all()?;

    draft.persist_noclobber(file)?;
    handle.sync_all()
}
