//! Parses the name of an image: a reference such as `ghcr.io/shop/api:1`, or a path such as `./api.tar:NAME`.

use std::{
    fmt,
    path::{Path, PathBuf},
};

use url::Url;

use crate::images::{
    digest::Digest,
    error::{Error, Problem, Result, WithPath},
};

pub(crate) const DOCKER_HUB: &str = "docker.io";

/// Checks the syntax of a name. It reads no file.
pub fn check_name(name: &str) -> Result<(), Error> {
    if !is_path(name) {
        Reference::parse(name).map_err(|problem| problem.of_image(name))?;
    }
    Ok(())
}

pub(crate) fn is_path(name: &str) -> bool {
    name.starts_with(['.', '/'])
}

/// An existing archive or OCI folder, and the name of an image in it.
pub(crate) struct Location {
    pub path: PathBuf,
    pub selected: Option<String>,
}

impl Location {
    pub fn find(name: &str, folder: &Path) -> Result<Self> {
        // Both the path and the name can contain colons. The longest path that exists is taken.
        let mut path = name;
        while !folder.join(path).exists()
            && let Some((shorter, _)) = path.rsplit_once(':')
        {
            path = shorter;
        }

        let selected = name[path.len()..].strip_prefix(':').map(str::to_owned);
        let path: PathBuf = folder.join(path).components().collect();
        Ok(Self { path: path.canonicalize().reading(&path)?, selected })
    }
}

impl fmt::Display for Location {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.selected {
            Some(name) => write!(formatter, "{}:{name}", self.path.display()),
            None => write!(formatter, "{}", self.path.display()),
        }
    }
}

/// It is displayed in Docker's short form, which is the same for all spellings of a reference.
pub(crate) struct Reference {
    /// The host, with its port.
    pub registry: String,
    pub repository: String,
    pub tag: String,
    /// If it is present, the tag is ignored.
    pub digest: Option<Digest>,
    names_registry: bool,
}

impl Reference {
    pub fn parse(text: &str) -> Result<Self> {
        if text.contains("://") {
            return Err(Problem::InvalidName("it is a URL"));
        }
        let (rest, digest) = match text.split_once('@') {
            None => (text, None),
            Some((rest, digest)) => match Digest::parse(digest) {
                Some(parsed) if digest.starts_with("sha256:") => (rest, Some(parsed)),
                _ => return Err(Problem::InvalidName("`@` must be followed by `sha256:` and 64 hexadecimal digits")),
            },
        };
        let (host, rest) = match rest.split_once('/') {
            Some((host, rest)) if host.contains(['.', ':']) || host == "localhost" => (Some(host), rest),
            _ => (None, rest),
        };
        let (repository, tag) = rest.split_once(':').unwrap_or((rest, "latest"));

        if !host.is_none_or(is_host) {
            return Err(Problem::InvalidName("the registry must be a host, with an optional port"));
        }
        if repository.len() > 255 || !repository.split('/').all(is_repository_part) {
            return Err(Problem::InvalidName("it needs lowercase letters or digits, joined by `.`, `_`, `-` or `/`"));
        }
        if !(1..=128).contains(&tag.len()) || tag.starts_with(['.', '-']) || !is_alphanumeric_or(tag, "_.-") {
            return Err(Problem::InvalidName("a tag has 1 to 128 letters, digits, `_`, `.` or `-`"));
        }

        let registry = canonical_registry(host.unwrap_or(DOCKER_HUB)).to_owned();
        let namespace = if registry == DOCKER_HUB && !repository.contains('/') { "library/" } else { "" };
        let repository = format!("{namespace}{repository}");
        Ok(Self { registry, repository, tag: tag.to_owned(), digest, names_registry: host.is_some() })
    }

    /// Returns the short form without tag and digest.
    pub fn name(&self) -> String {
        if self.registry == DOCKER_HUB {
            match self.repository.split_once('/') {
                Some(("library", name)) if !name.contains('/') => return name.to_owned(),
                Some((owner, _)) if !owner.contains('.') && owner != "localhost" => return self.repository.clone(),
                _ => {}
            }
        }
        format!("{}/{}", self.registry, self.repository)
    }

    /// Returns the stored names that this reference selects. Podman and Buildah store `api` as `localhost/api`.
    pub fn aliases(&self) -> Vec<String> {
        if self.names_registry { vec![self.to_string()] } else { vec![self.to_string(), format!("localhost/{self}")] }
    }

    /// Returns the name to ask an engine for. It has a tag, or else `db` would match each id that begins with `db`.
    pub fn for_engine(&self) -> String {
        // Podman matches a short name in any registry.
        if self.names_registry {
            return format!("{}/{}{}", self.registry, self.repository, self.suffix());
        }
        self.to_string()
    }

    fn suffix(&self) -> String {
        match &self.digest {
            Some(digest) => format!("@{digest}"),
            None => format!(":{}", self.tag),
        }
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}{}", self.name(), self.suffix())
    }
}

pub(crate) fn canonical_registry(host: &str) -> &str {
    if matches!(host, "index.docker.io" | "registry-1.docker.io") { DOCKER_HUB } else { host }
}

fn is_host(host: &str) -> bool {
    !host.starts_with(['-', '.']) && is_alphanumeric_or(host, ".-:[]") && Url::parse(&format!("https://{host}")).is_ok()
}

fn is_repository_part(part: &str) -> bool {
    let mut separators = part.split(is_lowercase_or_digit);
    part.starts_with(is_lowercase_or_digit)
        && part.ends_with(is_lowercase_or_digit)
        && separators.all(|separator| matches!(separator, "." | "_" | "__") || separator.trim_matches('-').is_empty())
}

fn is_lowercase_or_digit(character: char) -> bool {
    character.is_ascii_lowercase() || character.is_ascii_digit()
}

fn is_alphanumeric_or(text: &str, others: &str) -> bool {
    text.chars().all(|character| character.is_ascii_alphanumeric() || others.contains(character))
}
