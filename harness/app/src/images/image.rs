//! An unpacked image, with its files and its user accounts.

use std::{
    collections::BTreeMap,
    fs::File,
    path::{Path, PathBuf},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use crate::images::{
    cache::Lock,
    config::Config,
    error::{Error, Problem, Result, WithPath},
    manifest::read_document,
    paths,
};

const PASSWD: &str = "/etc/passwd";
const GROUP: &str = "/etc/group";

/// No command prunes the image while this value or a clone of it exists.
#[derive(Clone, Debug)]
pub struct Image {
    /// The digest of the configuration, as `sha256:…`.
    pub id: String,
    /// `name@sha256:…`, which names this image in its registry. An engine can report one for an image never pushed.
    pub repo_digest: Option<String>,
    pub config: Config,
    /// All layers, flattened. It must not be written to, because images share their files through hard links.
    /// Link counts, inode numbers, change times and the order within a folder depend on the machine.
    pub root: PathBuf,
    /// The entries that do not belong to 0:0, or whose mode differs on disk. Each path is absolute in the image, and
    /// passes through no symbolic link.
    pub attributes: BTreeMap<PathBuf, Attributes>,
    pub(crate) _in_use: Arc<Lock>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attributes {
    pub user: u32,
    pub group: u32,
    /// The bits of 0o7777.
    pub mode: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    pub id: u32,
    pub group: u32,
    /// The supplementary groups. As in Docker, the first is `group`.
    pub groups: Vec<u32>,
    pub home: String,
}

impl Image {
    /// Looks up `USER` or `USER:GROUP`, where each is a name or a number. An empty user is root, and not `config.user`.
    ///
    /// # Errors
    /// Fails for a name that the image does not have. A number needs no entry.
    pub fn user(&self, spec: &str) -> Result<User, Error> {
        let (user, group) = spec.split_once(':').unwrap_or((spec, ""));
        let user = if user.is_empty() { "0" } else { user };
        let passwd_text = self.read_text(PASSWD)?;
        let group_text = self.read_text(GROUP)?;

        let number = parse_id(user);
        let account = accounts(&passwd_text).find(|account| number.map_or(account.name == user, |id| id == account.id));
        let id = number.or(account.as_ref().map(|account| account.id)).ok_or_else(|| unknown(PASSWD, user))?;
        let home = account.as_ref().map(|account| account.home).filter(|home| !home.is_empty()).unwrap_or("/");

        // An explicit group replaces all of the user's groups.
        let mut groups = vec![0];
        if !group.is_empty() {
            let named = accounts(&group_text).find(|entry| entry.name == group).map(|entry| entry.id);
            groups[0] = parse_id(group).or(named).ok_or_else(|| unknown(GROUP, group))?;
        } else if let Some(account) = account {
            groups[0] = parse_id(account.membership).unwrap_or(0);
            for entry in accounts(&group_text) {
                if entry.membership.split(',').any(|member| member == account.name) && entry.id != groups[0] {
                    groups.push(entry.id);
                }
            }
        }
        Ok(User { id, group: groups[0], groups, home: home.to_owned() })
    }

    /// Returns the file below `root` that `path` leads to inside the image. It may be missing, or be a named pipe.
    pub fn resolve(&self, path: &Path) -> PathBuf {
        // A loop leads to no file. No image has a file with the name of a whiteout.
        paths::resolve_below(&self.root, path).unwrap_or_else(|| self.root.join(".wh.loop"))
    }

    /// A missing file counts as empty.
    fn read_text(&self, path: &str) -> Result<String> {
        let path = self.resolve(Path::new(path));
        if !path.is_file() {
            return Ok(String::new());
        }
        let bytes = read_document(File::open(&path).in_cache(&path)?)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }
}

impl Attributes {
    /// Gives the owner on disk the access that root has in the image, and removes the set-id bits.
    pub(crate) fn file_mode_on_disk(self) -> u32 {
        let owner = if self.mode & 0o111 == 0 { 0o600 } else { 0o700 };
        (self.mode & 0o777) | owner
    }
}

/// A line of `/etc/passwd` or `/etc/group`.
struct Account<'a> {
    name: &'a str,
    id: u32,
    /// The primary group of a user, or the members of a group.
    membership: &'a str,
    home: &'a str,
}

fn accounts(text: &str) -> impl Iterator<Item = Account<'_>> {
    text.lines().map(str::trim).filter(|line| !line.starts_with('#')).filter_map(|line| {
        let mut fields = line.split(':');
        let [name, _password, id, membership, _comment, home] = std::array::from_fn(|_| fields.next().unwrap_or(""));
        Some(Account { name, id: parse_id(id)?, membership, home })
    })
}

/// Docker accepts ids of 31 bits.
fn parse_id(text: &str) -> Option<u32> {
    text.parse::<i32>().ok()?.try_into().ok()
}

fn unknown(file: &'static str, name: &str) -> Problem {
    Problem::UnknownAccount { file, name: name.to_owned() }
}
