//! The user's environment: variables, folders and programs. Tests supply their own.

use std::{
    collections::BTreeMap,
    env,
    ffi::{OsStr, OsString},
    path::PathBuf,
    time::Duration,
};

use crate::images::error::{Problem, Result};

#[derive(Clone, Default)]
pub(crate) struct Settings {
    pub variables: BTreeMap<OsString, OsString>,
    pub proxy: Option<ureq::Proxy>,
    /// The folder that contains `etc` and `run`.
    pub system_root: PathBuf,
    pub retry_pause: Duration,
}

impl Settings {
    pub fn of_process() -> Self {
        Self {
            variables: env::vars_os().collect::<BTreeMap<_, _>>(),
            proxy: ureq::Proxy::try_from_env(),
            system_root: "/".into(),
            retry_pause: Duration::from_millis(500),
        }
    }

    pub fn check_pull_allowed(&self) -> Result<()> {
        match self.variable("FERRET_IMAGE_PULL").map(OsStr::to_string_lossy).as_deref() {
            None | Some("missing") => Ok(()),
            Some("never") => Err(Problem::PullForbidden),
            Some(other) => Err(Problem::InvalidPullPolicy(other.to_owned())),
        }
    }

    /// Returns the container engines to ask for an image, in order.
    pub fn engines(&self) -> Result<Vec<&'static str>> {
        match self.variable("FERRET_IMAGE_ENGINE").map(OsStr::to_string_lossy).as_deref() {
            None => Ok(vec!["docker", "podman"]),
            Some("docker") => Ok(vec!["docker"]),
            Some("podman") => Ok(vec!["podman"]),
            Some("none") => Ok(Vec::new()),
            Some(other) => Err(Problem::InvalidEngine(other.to_owned())),
        }
    }

    pub fn no_proxy(&self) -> String {
        self.variable("NO_PROXY").or(self.variable("no_proxy")).unwrap_or_default().to_string_lossy().into_owned()
    }

    pub fn cache_folder(&self) -> Option<PathBuf> {
        self.path("FERRET_IMAGES").or_else(|| Some(self.cache_root()?.join("images")))
    }

    pub fn cache_root(&self) -> Option<PathBuf> {
        let usual = if cfg!(target_os = "macos") { "Library/Caches" } else { ".cache" };
        Some(self.path_or_home("XDG_CACHE_HOME", usual)?.join("ferret"))
    }

    /// Returns the files in the order in which they are searched.
    pub fn credential_files(&self) -> Vec<PathBuf> {
        let podman_login = match self.path("XDG_RUNTIME_DIR") {
            Some(folder) => folder.join("containers/auth.json"),
            None => self.system_root.join(format!("run/containers/{}/auth.json", rustix::process::getuid().as_raw())),
        };

        let mut files = Vec::from_iter(self.path("REGISTRY_AUTH_FILE"));
        files.extend(self.path_or_home("DOCKER_CONFIG", ".docker").map(|folder| folder.join("config.json")));
        files.push(podman_login);
        files.extend(self.path_or_home("XDG_CONFIG_HOME", ".config").map(|folder| folder.join("containers/auth.json")));
        files
    }

    pub fn certificate_folders(&self, registry: &str) -> Vec<PathBuf> {
        let mut parents = Vec::from_iter(self.path("HOME").map(|home| home.join(".docker")));
        for folder in self.path_or_home("XDG_CONFIG_HOME", ".config").into_iter().chain([self.system_root.join("etc")])
        {
            parents.extend([folder.join("docker"), folder.join("containers")]);
        }
        parents.iter().map(|parent| parent.join("certs.d").join(registry)).collect()
    }

    pub fn find_program(&self, name: &str) -> Option<PathBuf> {
        which::which_in(name, self.variable("PATH"), ".").ok()
    }

    fn path_or_home(&self, name: &str, in_home: &str) -> Option<PathBuf> {
        self.path(name).or_else(|| Some(self.path("HOME")?.join(in_home)))
    }

    fn path(&self, name: &str) -> Option<PathBuf> {
        self.variable(name).map(PathBuf::from)
    }

    fn variable(&self, name: &str) -> Option<&OsStr> {
        self.variables.get(OsStr::new(name)).map(OsString::as_os_str).filter(|value| !value.is_empty())
    }
}
