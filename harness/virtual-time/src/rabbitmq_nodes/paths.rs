//! Gives the programs of an installation paths that do not depend on where it is.
//!
//! Erlang keeps the paths of its modules and libraries in memory. Their lengths change when it collects garbage, and so
//! the rest of the run.

use std::path::{Path, PathBuf};

use ferret_supervisor::Session;

use super::Installation;

/// The paths at which the programs of a session find an installation.
pub(super) struct Paths {
    pub server: PathBuf,
    pub plugins: PathBuf,
    pub erlang: PathBuf,
}

impl Installation {
    /// Returns the folders that a session must pin: that of RabbitMQ, and the one with Erlang and its libraries.
    pub(super) fn folders_to_pin(&self) -> Vec<PathBuf> {
        if self.image.is_some() {
            return Vec::new();
        }
        let erlang = self.real_erlang();
        let folders = [self.plugins.parent(), erlang.ancestors().nth(2)];
        folders.into_iter().flatten().filter(|folder| folder.parent().is_some()).map(Path::to_owned).collect()
    }

    /// Returns the folders with the files of RabbitMQ and of Erlang.
    pub(super) fn program_folders(&self) -> [PathBuf; 3] {
        [self.server.with_file_name(""), self.plugins.clone(), self.real_erlang().join("..")]
    }

    /// The pinned folders of `session` must begin with [`Self::folders_to_pin`].
    pub(super) fn paths_in(&self, session: &mut Session) -> Result<Paths, ferret_supervisor::Error> {
        let pinned = Vec::from_iter(self.folders_to_pin().into_iter().zip(session.pinned_paths()?));
        let locate = |path: &Path| match &self.image {
            Some(image) => image.path_inside(path),
            None => {
                let moved = pinned.iter().find_map(|(real, pinned)| Some(pinned.join(path.strip_prefix(real).ok()?)));
                moved.unwrap_or_else(|| path.to_owned())
            }
        };
        Ok(Paths { server: locate(&self.server), plugins: locate(&self.plugins), erlang: locate(&self.real_erlang()) })
    }

    /// Returns the folder with `erl` in Erlang's own tree, if the one that was found has a link to it.
    fn real_erlang(&self) -> PathBuf {
        let program = self.erlang.join("erl").canonicalize().ok();
        let program = program.filter(|program| self.image.is_none() && program.ends_with("bin/erl"));
        program.map_or_else(|| self.erlang.clone(), |program| program.with_file_name(""))
    }
}
