//! `extends`: a scenario that takes everything that it does not set from another file, its *base*.
//!
//! When the scenario is read, the files are merged into one text. Runs, records and reproducers therefore need no
//! second file. An error in that text is traced back to the file that it came from.

mod merge;
mod origin;
mod schema;
#[cfg(test)]
mod tests;

use std::{
    io,
    ops::Range,
    path::{Path, PathBuf},
};

use toml::de::DeTable;
use toml_edit::DocumentMut;

use crate::text::problem::NOT_TOML;

pub use self::{origin::Place, schema::editor_schema};
use crate::{
    Problem, Problems,
    check::Checker,
    rabbitmq::{Login, copy_files},
    values::Field,
};

const KEY: &str = "extends";
/// Begins the path of a scenario that is compiled into Ferret. It is in no folder.
const BUILTIN: &str = "builtin:";
/// The limit on the files of one scenario.
const FILES_MAX: usize = 32;

/// A scenario's file, its base, the base of that, and so on.
pub struct ScenarioFiles(Vec<SourceFile>);

struct SourceFile {
    path: String,
    text: String,
    /// The key `extends`.
    base: Option<BaseName>,
}

#[derive(Clone)]
struct BaseName {
    name: String,
    span: Range<usize>,
}

impl ScenarioFiles {
    /// Reads the bases of the scenario `text` with `read`.
    ///
    /// # Errors
    /// If a base cannot be read or is not TOML, or if the files form a cycle.
    pub fn read(path: &str, text: String, read: impl Fn(&Path) -> io::Result<String>) -> Result<Self, Vec<Problem>> {
        let mut files = vec![SourceFile::new(path.to_owned(), text)];
        while let Some(last) = files.last()
            && let Some(BaseName { name, span }) = &last.base
        {
            let refused = |label: String, help: &str| {
                let mut problems = Problems::new(&last.path, &last.text);
                problems.add(span, format!("cannot extend `{name}`"), label, Some(help.to_owned()));
                problems.into_sorted()
            };
            let path = match name.starts_with(BUILTIN) {
                true => PathBuf::from(name),
                false => Path::new(&last.path).with_file_name(name),
            };
            if files.iter().any(|file| is_same_file(Path::new(&file.path), &path)) {
                return Err(refused("the files extend each other in a cycle".into(), "remove one `extends`"));
            }
            if files.len() == FILES_MAX {
                return Err(refused(format!("the chain has more than {FILES_MAX} files"), "merge some of them"));
            }
            let help = "write the path of a scenario, from the folder of this file";
            let text = read(&path).map_err(|error| refused(error.to_string(), help))?;
            let base = SourceFile::new(path.to_string_lossy().into_owned(), text);
            // This parser also refuses a number that is out of range.
            last.check_syntax()?;
            base.check_syntax()?;
            files.push(base);
        }
        Ok(Self(files))
    }

    pub fn has_base(&self) -> bool {
        self.0.len() > 1
    }

    /// Returns the merged text with the `user` and `password` of its `rabbitmq.conf`, if that can be read.
    pub(crate) fn text_with_login(&self, read: impl Fn(&Path) -> io::Result<String>) -> String {
        copy_files(&self.0[0].path, self.merged_text(), &read, Login::Copied).unwrap_or_else(|_| self.merged_text())
    }

    /// Returns the text of a scenario that needs no base. It is that of the file, if the file has no `extends`.
    pub fn merged_text(&self) -> String {
        let own = &self.0[0];
        if !self.has_base() {
            return own.text.clone();
        }
        let mut merged = DocumentMut::new();
        for file in self.0.iter().rev() {
            let document = file.text.parse().expect("the text has been parsed before");
            merged = match &file.base {
                Some(base) => merge::extend(merged, &base.name, document),
                None => document,
            };
        }
        let header = own.text.split_inclusive('\n').take_while(|line| line.starts_with('#'));
        header.collect::<String>() + &merged.to_string()
    }
}

impl SourceFile {
    fn new(path: String, text: String) -> Self {
        // The parser reports a scenario that is not TOML, and a value of the wrong type.
        let base = DeTable::parse(&text).ok().and_then(|document| {
            let value = document.get_ref().get(KEY)?;
            Some(BaseName { name: value.get_ref().as_str()?.to_owned(), span: value.span() })
        });
        Self { path, text, base }
    }

    fn check_syntax(&self) -> Result<(), Vec<Problem>> {
        let Err(error) = self.text.parse::<DocumentMut>() else { return Ok(()) };
        let mut problems = Problems::new(&self.path, &self.text);
        problems.add(&error.span().unwrap_or(0..0), NOT_TOML, error.message().replace('\n', "; "), None);
        Err(problems.into_sorted())
    }
}

fn is_same_file(one: &Path, other: &Path) -> bool {
    let [one, other] = [one, other].map(|path| path.canonicalize().unwrap_or_else(|_| path.to_owned()));
    one == other
}

impl Checker<'_> {
    /// Reports a remaining `extends` key. The key is expanded only when the scenario is loaded from a file.
    pub(crate) fn check_base_merged(&mut self, extends: &Field<String>) {
        if let Field(Some(at)) = extends {
            let label = "`extends` works only in a scenario that is loaded from a file";
            let help = "pass the path of the scenario, or load it with `parse_with_definitions`".to_owned();
            self.problems.add(&at.span, format!("`{}` was not read", at.value), label, Some(help));
        }
    }
}
