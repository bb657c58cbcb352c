//! Tests that convert small projects, and read the resulting TOML.

mod compose;
mod dockerfiles;
mod dropped;
mod images;
mod procfiles;
mod properties;
mod secrets;
mod servers;

use std::fs;

use crate::compose::{InitError, Output, Request, UseImages, images::FindImage, read};

/// Converts a project with these files and texts.
fn try_convert(files: &[(&str, impl AsRef<[u8]>)], request: Request) -> Result<Output, InitError> {
    try_with_images(files, request, &|_| None)
}

fn try_with_images(
    files: &[(&str, impl AsRef<[u8]>)],
    request: Request,
    find_image: FindImage<'_>,
) -> Result<Output, InitError> {
    let root = tempfile::tempdir().unwrap();
    let folder = root.path().canonicalize().unwrap().join("shop");
    fs::create_dir(&folder).unwrap();
    for (name, text) in files {
        let path = folder.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    Ok(read(&Request { working_folder: folder, ..request }, find_image)?.render("ferret.env"))
}

fn convert(files: &[(&str, &str)]) -> Converted {
    convert_with(files, Request::default())
}

fn convert_with(files: &[(&str, &str)], request: Request) -> Converted {
    Converted::new(try_convert(files, request))
}

fn convert_for_host(files: &[(&str, &str)]) -> Converted {
    convert_with(files, Request { use_images: UseImages::Never, ..Request::default() })
}

fn error(files: &[(&str, &str)]) -> String {
    try_convert(files, Request::default()).expect_err("the project is not valid").to_string()
}

struct Converted {
    output: Output,
    table: toml::Table,
}

impl Converted {
    fn new(result: Result<Output, InitError>) -> Self {
        let output = result.unwrap_or_else(|error| panic!("{error}"));
        let table = output.scenario.parse().unwrap_or_else(|error| panic!("{error}\n{}", output.scenario));
        Self { output, table }
    }

    /// Follows keys with `/` between them. In a list of tables, a key is a `name`.
    fn get(&self, path: &str) -> Option<&toml::Value> {
        let mut keys = path.split('/');
        let first = self.table.get(keys.next()?)?;
        keys.try_fold(first, |value, key| match value.as_array() {
            Some(tables) => tables.iter().find(|table| table["name"].as_str() == Some(key)),
            None => value.get(key),
        })
    }

    /// Asserts that the value at `path` is the TOML value `expected`. An empty text stands for no value.
    #[track_caller]
    fn expect(&self, path: &str, expected: &str) {
        let expected = (!expected.is_empty()).then(|| expected.parse::<toml::Value>().unwrap());
        assert_eq!(self.get(path), expected.as_ref(), "{path} in\n{}", self.output.scenario);
    }

    #[track_caller]
    fn expect_note(&self, subject: &str, part: &str) {
        let notes = self.output.notes.iter().filter(|note| note.text.contains(part));
        let mut subjects = notes.map(|note| note.subjects.join(", "));
        assert!(subjects.any(|subjects| subjects == subject), "{subject}: {part} in\n{}", self.output.scenario);
    }
}
