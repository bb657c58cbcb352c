//! Finds the files that describe a project, as `docker compose` does.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use warren_protocol::text::quoted;

use crate::compose::{
    convert,
    draft::{Draft, is_node, valid_name},
    error::{ErrorKind, InitError},
    files::{join, parent, relative},
    images::{FindImage, Images, UseImages},
    procfile, project,
    variables::{PROJECT_NAME, Variables},
};

/// In Compose's order of preference.
const COMPOSE_FILES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
const OVERRIDE_FILES: [&str; 4] =
    ["compose.override.yml", "compose.override.yaml", "docker-compose.override.yml", "docker-compose.override.yaml"];
const PROCFILE: &str = "Procfile";

/// The options of `ferret init`. Paths are relative to `working_folder`.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// An absolute path.
    pub working_folder: PathBuf,
    /// The folder to search, if `files` is empty.
    pub project_folder: PathBuf,
    /// One Procfile, or Compose files of which a later one overrides the earlier ones.
    pub files: Vec<PathBuf>,
    pub profiles: Vec<String>,
    /// The files to read in place of `.env`.
    pub env_files: Vec<PathBuf>,
    pub environment: BTreeMap<String, String>,
    /// The folder in which the scenario will be.
    pub scenario_folder: PathBuf,
    pub use_images: UseImages,
}

/// Reads a project, and returns its scenario.
///
/// # Errors
/// If no file is found, or if one is not valid.
pub fn read(request: &Request, find_image: FindImage<'_>) -> Result<Draft, InitError> {
    request.draft(find_image).map_err(|error| InitError {
        path: relative(&request.working_folder, &error.path).into(),
        invisible: error.find_invisible(),
        ..error
    })
}

impl Request {
    fn draft(&self, find_image: FindImage<'_>) -> Result<Draft, InitError> {
        let folder = self.resolve(&self.project_folder);
        let mut files: Vec<PathBuf> = self.files.iter().map(|file| self.resolve(file)).collect();
        let mut variables = self.variables(files.first().map_or(&folder, |file| parent(file)))?;
        if files.is_empty() {
            files = find(&folder, &variables).ok_or_else(|| InitError::new(&folder, ErrorKind::NothingFound))?;
            if parent(&files[0]) != folder && self.env_files.is_empty() {
                variables = variables.with_defaults(&default_env_file(parent(&files[0])))?;
            }
        }
        let mut name = parent(&files[0]).file_name().unwrap_or_default().to_string_lossy().into_owned();
        let mut draft =
            Draft { folder: self.resolve(&self.scenario_folder), sources: files.clone(), ..Draft::default() };
        if is_procfile(&files[0]) {
            if files.len() > 1 || !self.profiles.is_empty() {
                return Err(InitError::new(&files[0], ErrorKind::OptionOfCompose));
            }
            draft.variables = variables;
            procfile::convert(&files[0], &mut draft)?;
        } else {
            let profiles = self.profiles(&variables);
            let project = project::load(&files, variables)?;
            name = project.name.unwrap_or(name);
            draft.variables = project.variables;

            let images = Images {
                usage: self.use_images,
                find: find_image,
                found: RefCell::default(),
                project: draft.variables.get(PROJECT_NAME).unwrap_or_default(),
                build_command: self.build_command(&files),
            };
            convert::convert(project.services, &profiles, &images, &mut draft)?;

            let procfile = parent(&files[0]).join(PROCFILE);
            if !draft.has_application() && procfile.is_file() {
                let path = quoted(&relative(&self.working_folder, &procfile));
                draft.note("", format!("The Procfile was not read. To start from it instead:\nferret init {path}"));
            }
        }
        draft.name = if is_node(&name) { format!("app-{name}") } else { valid_name(&name) };
        Ok(draft)
    }

    /// Returns the command that builds the images of `files`, in the working folder.
    fn build_command(&self, files: &[PathBuf]) -> String {
        let mut words = vec!["docker compose".to_owned()];
        if !self.files.is_empty() || !self.project_folder.as_os_str().is_empty() {
            words.extend(files.iter().map(|file| format!("-f {}", quoted(&relative(&self.working_folder, file)))));
        }
        words.extend(self.env_files.iter().map(|file| format!("--env-file {}", quoted(&file.to_string_lossy()))));
        words.extend(self.profiles.iter().map(|name| format!("--profile {}", quoted(name))));
        words.join(" ") + " build"
    }

    /// Returns the absolute form of `path`. Links among its folders are followed, so that `..` is valid in the result.
    fn resolve(&self, path: &Path) -> PathBuf {
        let path = self.working_folder.join(path);
        let mut folders = path.ancestors().filter(|folder| folder.is_dir());
        let real = folders.find_map(|folder| Some(join(&folder.canonicalize().ok()?, path.strip_prefix(folder).ok()?)));
        real.unwrap_or(path)
    }

    fn variables(&self, folder: &Path) -> Result<Variables, InitError> {
        let mut environment = self.environment.clone();
        // Mounts such as `${PWD}/conf` expect that Compose is started in the project's folder.
        environment.insert("PWD".to_owned(), folder.to_string_lossy().into_owned());
        let named: Vec<PathBuf> = self.env_files.iter().map(|file| self.resolve(file)).collect();
        Variables::new(environment).with_defaults(&if named.is_empty() { default_env_file(folder) } else { named })
    }

    fn profiles(&self, variables: &Variables) -> convert::Profiles {
        if !self.profiles.is_empty() {
            return convert::Profiles { names: self.profiles.clone(), are_of_command_line: true };
        }
        let list = variables.get("COMPOSE_PROFILES").unwrap_or_default();
        convert::Profiles {
            names: list.split(',').map(|name| name.trim().to_owned()).collect(),
            are_of_command_line: false,
        }
    }
}

/// `.env` may also be the folder of a Python environment.
fn default_env_file(folder: &Path) -> Vec<PathBuf> {
    Vec::from_iter(Some(folder.join(".env")).filter(|path| path.is_file()))
}

/// Returns at least one file.
fn find(folder: &Path, variables: &Variables) -> Option<Vec<PathBuf>> {
    if let Some(list) = variables.get("COMPOSE_FILE").filter(|list| !list.is_empty()) {
        let separator = variables.get("COMPOSE_PATH_SEPARATOR").filter(|it| !it.is_empty());
        return Some(list.split(separator.as_deref().unwrap_or(":")).map(|file| join(folder, file)).collect());
    }
    let first_of = |names: &[&str]| names.iter().map(|name| folder.join(name)).find(|path| path.exists());
    match first_of(&COMPOSE_FILES) {
        Some(main) => Some([main].into_iter().chain(first_of(&OVERRIDE_FILES)).collect()),
        None => first_of(&[PROCFILE]).map(|procfile| vec![procfile]),
    }
}

fn is_procfile(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.to_string_lossy().to_lowercase().contains("procfile"))
}
