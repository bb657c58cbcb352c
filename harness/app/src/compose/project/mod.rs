//! Reads a Compose project: its files in order, with their `include` and `extends`.
//!
//! The Compose specification applies, with two exceptions. A missing `env_file` and a required variable that is not set
//! give notes instead of errors.

pub(crate) mod command;
mod merge;
pub(crate) mod mounts;
pub(crate) mod service;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    rc::Rc,
};

use ferret_scenario::text::problem::suggestion;
use service::Service;

use crate::compose::{
    error::{ErrorKind, InitError},
    files::{parent, read_text},
    variables::{PROJECT_NAME, Variables},
    yaml::{self, Budget, Map, Node, Source, Value},
};

const FILES_MAX: usize = 1_000;
const SERVICES_MAX: usize = 1_000;
/// The limit of a chain of `include` or `extends`. A longer one is taken for a cycle.
const CHAIN_MAX: usize = 32;

pub(crate) struct Project {
    pub(crate) name: Option<String>,
    /// All services, whatever their profiles.
    pub(crate) services: Vec<Service>,
    /// The variables of the project, and below them those of the included projects.
    pub(crate) variables: Variables,
}

/// Reads `files`, of which a later one overrides the earlier ones. There is at least one.
pub(crate) fn load(files: &[PathBuf], mut variables: Variables) -> Result<Project, InitError> {
    variables.set_project_name(project_name(files, &variables)?);
    let variables = Rc::new(variables);
    let mut loader = Loader::default();
    let no_services = || InitError::new(&files[0], ErrorKind::NoServices);
    let mut root = loader.merged(files, parent(&files[0]), &variables, 0)?.ok_or_else(no_services)?;
    merge::remove_resets(&mut root);
    let nodes = root.entries_of("services")?;
    if nodes.is_empty() {
        return Err(no_services());
    }
    if nodes.len() > SERVICES_MAX {
        return Err(root.error(ErrorKind::TooLarge("the project has more than 1,000 services")));
    }
    let services = nodes.into_iter().map(|(name, node)| Service::read(name, node, &root)).collect::<Result<_, _>>()?;
    Ok(Project {
        name: root.text_of("name")?,
        services,
        variables: variables.with_defaults(&loader.included_env_files)?,
    })
}

/// Returns Compose's name of the project: that of the variable, the last `name` of the files, or that of the folder.
fn project_name(files: &[PathBuf], variables: &Variables) -> Result<String, InitError> {
    if let Some(name) = variables.get(PROJECT_NAME).filter(|name| !name.is_empty()) {
        return Ok(name);
    }

    let folder = parent(&files[0]);
    let mut name = folder.file_name().unwrap_or_default().to_string_lossy().into_owned();
    for path in files {
        let source = Source { path: path.clone(), folder: folder.to_owned(), variables: Rc::new(variables.clone()) };
        for document in Loader::default().documents(source)? {
            name = document.text_of("name")?.filter(|own| !own.is_empty()).unwrap_or(name);
        }
    }

    name.retain(|character| character.is_ascii_alphanumeric() || "-_".contains(character));
    Ok(name.trim_start_matches(['-', '_']).to_lowercase())
}

/// Returns the error for a reference at `node` to a service that `root` lacks.
fn unknown_service(node: &Node, name: &str, root: &Node) -> InitError {
    let services = root.entries_of("services").unwrap_or_default();
    let known: Vec<&str> = services.iter().map(|(name, _)| name.as_str()).collect();
    node.error(ErrorKind::UnknownService { name: name.to_owned(), suggestion: suggestion(name, &known) })
}

#[derive(Default)]
struct Loader {
    budget: Budget,
    files_read: usize,
    /// The files that `extends` has named.
    extended: BTreeMap<PathBuf, Rc<Node>>,
    included_env_files: Vec<PathBuf>,
}

impl Loader {
    /// Returns `None` if the files are empty.
    fn merged(
        &mut self,
        files: &[PathBuf],
        folder: &Path,
        variables: &Rc<Variables>,
        depth: usize,
    ) -> Result<Option<Node>, InitError> {
        let mut merged: Option<Node> = None;
        for path in files {
            let source = Source { path: path.clone(), folder: folder.to_owned(), variables: variables.clone() };
            for mut document in self.documents(source)? {
                self.apply_extends(&mut document)?;
                self.apply_includes(&mut document, depth)?;
                merged = Some(merge::merge(merged, document));
            }
        }
        Ok(merged)
    }

    fn documents(&mut self, source: Source) -> Result<Vec<Node>, InitError> {
        self.files_read += 1;
        if self.files_read > FILES_MAX {
            return Err(InitError::new(&source.path, ErrorKind::TooLarge("the project has more than 1,000 files")));
        }
        let text = read_text(&source.path)?;
        let mut documents = yaml::parse(&text, source, &self.budget)?;
        documents.retain(|document| !document.is_null());
        documents.iter_mut().try_for_each(merge::normalize)?;
        Ok(documents)
    }

    fn apply_extends(&mut self, document: &mut Node) -> Result<(), InitError> {
        let mut resolved = Map::new();
        for (name, service) in document.entries_of("services")? {
            if service.get("extends").is_some() {
                resolved.insert(name.clone(), self.with_bases(service, document, 0)?);
            }
        }
        if let Some(services) = section(document, "services") {
            services.extend(resolved);
        }
        Ok(())
    }

    /// Merges `service` of `document` over the services that it extends.
    fn with_bases(&mut self, service: &Node, document: &Node, depth: usize) -> Result<Node, InitError> {
        let own = self.budget.copy(service, 0)?;
        let Some(extends) = service.get("extends") else { return Ok(own) };
        if depth > CHAIN_MAX {
            return Err(extends.error(ErrorKind::Cycle("extends")));
        }
        let other_file = extends.get("file").map(|file| self.extended_file(file)).transpose()?;
        let document = other_file.as_deref().unwrap_or(document);
        let name = extends.get("service").unwrap_or(extends).text()?;
        let base = document.at(&["services", &name]).ok_or_else(|| unknown_service(extends, &name, document))?;
        Ok(merge::merge(Some(self.with_bases(base, document, depth + 1)?), own))
    }

    fn extended_file(&mut self, file: &Node) -> Result<Rc<Node>, InitError> {
        let path = file.path()?;
        if let Some(document) = self.extended.get(&path) {
            return Ok(document.clone());
        }
        let folder = parent(&path).to_owned();
        let documents =
            self.documents(Source { path: path.clone(), folder, variables: file.source.variables.clone() })?;
        let document = documents.into_iter().reduce(|base, next| merge::merge(Some(base), next));
        let document = Rc::new(document.ok_or_else(|| InitError::new(&path, ErrorKind::NoServices))?);
        self.extended.insert(path, document.clone());
        Ok(document)
    }

    /// Merges the definitions of `document` over the included projects.
    fn apply_includes(&mut self, document: &mut Node, depth: usize) -> Result<(), InitError> {
        let mut projects = Vec::new();
        for include in document.items_of("include") {
            projects.extend(self.included(include, depth)?);
        }
        if projects.is_empty() {
            return Ok(());
        }

        for key in ["services", "secrets", "configs", "volumes"] {
            let mut included = Map::new();
            for project in &mut projects {
                let mut added = section(project, key).map(std::mem::take).unwrap_or_default();
                // Two files may include the same third one.
                added.retain(|name, node| included.get(name).is_none_or(|known| known.source.path != node.source.path));
                merge::merge_maps(&mut included, added);
            }

            let Some(own) = section(document, key) else { continue };
            merge::merge_maps(&mut included, own.clone());
            own.extend(included);
        }
        Ok(())
    }

    /// Reads an included project, which has its own folder and `.env`.
    fn included(&mut self, include: &Node, depth: usize) -> Result<Option<Node>, InitError> {
        if depth > CHAIN_MAX {
            return Err(include.error(ErrorKind::Cycle("include")));
        }
        let paths = |nodes: &[Node]| nodes.iter().map(Node::path).collect::<Result<Vec<_>, _>>();
        let files = paths(include.get("path").unwrap_or(include).items())?;
        let first = files.first().ok_or_else(|| include.expected("the path of a Compose file"))?;
        let folder = include.get("project_directory").map_or_else(|| Ok(parent(first).to_owned()), Node::path)?;
        let env_files = match include.get("env_file") {
            Some(named) => paths(named.items())?,
            None => Vec::from_iter(Some(folder.join(".env")).filter(|path| path.is_file())),
        };
        let variables = Rc::new(include.source.variables.with_defaults(&env_files)?);
        self.included_env_files.extend(env_files);
        self.merged(&files, &folder, &variables, depth + 1)
    }
}

/// Returns a mapping at the top of a document, and creates it if it is missing.
fn section<'a>(document: &'a mut Node, key: &str) -> Option<&'a mut Map> {
    let empty = document.with(Value::Map(Map::new()));
    let Value::Map(top) = &mut document.value else { return None };
    let node = top.entry(key.to_owned()).or_insert_with(|| empty.clone());
    if node.is_null() {
        node.value = empty.value;
    }
    match &mut node.value {
        Value::Map(map) => Some(map),
        _ => None,
    }
}
