//! The values of `${NAME}` while `ferret init` runs. The environment overrides the `.env` files.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use ferret_scenario::text::variables::{EnvFile, EnvFileError, Operator, Part, Template};

use crate::compose::{
    error::{ErrorKind, InitError},
    files::read_text,
    words::change_defaults,
};

pub(crate) const PROJECT_NAME: &str = "COMPOSE_PROJECT_NAME";

pub(crate) type Values = BTreeMap<String, String>;

#[derive(Clone, Debug, Default)]
pub(crate) struct Variables {
    environment: Values,
    of_files: Values,
    /// The files that were read. A later one wins.
    pub(crate) files: Vec<PathBuf>,
}

impl Variables {
    pub(crate) fn new(environment: Values) -> Self {
        Self { environment, ..Self::default() }
    }

    pub(crate) fn set_project_name(&mut self, name: String) {
        self.environment.insert(PROJECT_NAME.to_owned(), name);
    }

    /// Replaces the references to the variable `name` by their present values, and keeps the others.
    pub(crate) fn resolve(&self, template: &Template, name: &str) -> Template {
        let mut resolved = Template::default();
        for part in &template.parts {
            match part {
                Part::Text(text) => resolved.push_text(text),
                Part::Reference(reference) if reference.name == name => {
                    resolved.push_text(&self.expand(&Template { parts: vec![part.clone()] }));
                }
                Part::Reference(_) => resolved.parts.push(part.clone()),
            }
        }
        change_defaults(&mut resolved, |_, default| self.resolve(default, name));
        resolved
    }

    /// Adds the variables of `files`, of which a later one wins. Variables that are already set keep their values.
    pub(crate) fn with_defaults(&self, files: &[PathBuf]) -> Result<Self, InitError> {
        let mut of_files = Values::new();
        for file in files {
            self.read_into(&mut of_files, file)?;
        }
        of_files.extend(self.of_files.clone());
        Ok(Self { environment: self.environment.clone(), of_files, files: [files, &self.files].concat() })
    }

    /// Adds the variables of an environment file to `values`.
    pub(crate) fn read_into(&self, values: &mut Values, path: &Path) -> Result<(), InitError> {
        let located = |error: EnvFileError| InitError::at(path, error.line, ErrorKind::EnvFile(error.kind));
        let file = EnvFile::parse(&read_text(path)?).map_err(located)?;
        file.resolve_into(values, &|name| self.get(name)).map_err(located)
    }

    pub(crate) fn get(&self, name: &str) -> Option<String> {
        self.environment.get(name).or_else(|| self.of_files.get(name)).cloned()
    }

    pub(crate) fn is_in_file(&self, name: &str) -> bool {
        self.of_files.contains_key(name)
    }

    /// Returns the present value of `template`. A required variable that is not set counts as empty, because it may
    /// be set only when the scenario runs.
    pub(crate) fn expand(&self, template: &Template) -> String {
        without_requirements(template).expand(&|name| self.get(name)).unwrap_or_default()
    }

    /// Returns the variables that `template` needs, and that have neither a value nor a default.
    pub(crate) fn unset_in(&self, template: &Template) -> Vec<String> {
        let mut names = Vec::new();
        for part in &template.parts {
            let Part::Reference(reference) = part else { continue };
            match &reference.modifier {
                _ if self.get(&reference.name).is_some() => {}
                Some(modifier) if modifier.operator == Operator::Default => names.extend(self.unset_in(&modifier.word)),
                Some(modifier) if modifier.operator == Operator::Alternative => {}
                _ => names.push(reference.name.clone()),
            }
        }
        names
    }
}

fn without_requirements(template: &Template) -> Template {
    let mut template = template.clone();
    for part in &mut template.parts {
        let Part::Reference(reference) = part else { continue };
        reference.modifier.take_if(|modifier| modifier.operator == Operator::Required);
        if let Some(modifier) = &mut reference.modifier {
            modifier.word = without_requirements(&modifier.word);
        }
    }
    template
}
