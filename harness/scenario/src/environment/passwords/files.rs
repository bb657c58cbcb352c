//! Finds the tokens in the files of an application.
//!
//! The kind of a file decides what counts. In code only a quoted text does, because the rest is names. A table of
//! records has the ids of a load as well as tokens.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::Read,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

use super::{
    index::{Builder, Index, Origin},
    secrets::{add_named, add_password, add_token, add_tokens},
    sqlite,
};
use crate::text::{
    secrets,
    tokens::{self, Content},
};

/// Settings and code are far smaller. Of a larger file, only the beginning is searched.
const FILE_BYTES_MAX: u64 = 4 << 20;
/// These limits bound the time and the memory for a folder full of data. Settings are searched first.
const TOTAL_BYTES_MAX: usize = 64 << 20;
const SECRETS_MAX: usize = 100_000;
/// No name in code is both irregular and this long, so it is a part of a string that has several lines.
const UNQUOTED_BYTES_MIN: usize = 32;
const SQLITE_HEADER: &[u8] = b"SQLite format 3\0";

const SETTINGS_EXTENSIONS: &str = "cfg cnf conf config env hcl ini json key pem properties secret sh tfvars token toml \
                                   xml yaml yml";
const CODE_EXTENSIONS: &str = "c cc cjs clj cpp cs erl ex exs fs go groovy h hpp hs java js jsx kt lua mjs mts php pl py \
                               rb rs scala swift ts tsx";
const RECORD_EXTENSIONS: &str = "csv db jsonl ndjson sql sqlite sqlite3 tsv txt";
/// The first words of the names of files that have nothing but settings.
const SETTINGS_WORDS: &str = "application appsettings conf config credentials env keys secret secrets settings";
/// These have thousands of checksums, and no secret that a program reads.
const LOCK_FILES: &str = "npm-shrinkwrap.json package-lock.json packages.lock.json pnpm-lock.yaml pylock.toml";

/// Each set of files is searched once in the life of the program, so that all runs of a command mask the same values.
static SEARCHED: Mutex<BTreeMap<BTreeSet<PathBuf>, Arc<Index>>> = Mutex::new(BTreeMap::new());

/// In the order of the search.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileKind {
    Settings,
    Code,
    Records,
    /// Only a process that opens it shows that it is an input.
    Unknown,
}

impl FileKind {
    pub fn of(path: &Path) -> Self {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let extension = path.extension().unwrap_or_default().to_string_lossy();
        if is_among(&name, LOCK_FILES) {
            Self::Unknown
        } else if is_among(&extension, CODE_EXTENSIONS) {
            Self::Code
        } else if is_among(&extension, SETTINGS_EXTENSIONS) || has_settings_name(path) || name.starts_with('.') {
            Self::Settings
        } else if is_among(&extension, RECORD_EXTENSIONS) {
            Self::Records
        } else {
            Self::Unknown
        }
    }
}

pub(super) fn index_of(paths: BTreeSet<PathBuf>) -> Arc<Index> {
    let mut searched = SEARCHED.lock().unwrap_or_else(PoisonError::into_inner);
    Arc::clone(searched.entry(paths).or_insert_with_key(|paths| Arc::new(search(paths))))
}

fn search(paths: &BTreeSet<PathBuf>) -> Index {
    let by_kind = BTreeSet::from_iter(paths.iter().map(|path| (FileKind::of(path), path)));

    let mut builder = Builder::default();
    let mut total_bytes = 0;
    for (kind, path) in by_kind {
        if total_bytes > TOTAL_BYTES_MAX || builder.len() > SECRETS_MAX {
            break;
        }
        let Some(text) = read(path) else { continue };
        total_bytes += text.len();
        add_file(&mut builder, path, kind, &text);
    }
    builder.build()
}

/// Returns `None` for a program, and for a file that a process could not read either.
fn read(path: &Path) -> Option<String> {
    // Opening a named pipe would block.
    if !path.is_file() {
        return None;
    }

    let mut file = File::open(path).ok()?;
    let mut bytes = Vec::new();
    file.by_ref().take(SQLITE_HEADER.len() as u64).read_to_end(&mut bytes).ok()?;
    if bytes.starts_with(b"\x7fELF") {
        return None;
    }
    if bytes == SQLITE_HEADER {
        return sqlite::cells(path);
    }

    file.take(FILE_BYTES_MAX).read_to_end(&mut bytes).ok()?;
    // Tokens are ASCII, so they survive in a binary file and in a text that is not UTF-8.
    let (text, ..) = encoding_rs::UTF_8.decode(&bytes);
    Some(text.replace([char::REPLACEMENT_CHARACTER, '\r'], " "))
}

fn add_file(builder: &mut Builder, path: &Path, kind: FileKind, text: &str) {
    let is_certificate = text.contains("BEGIN CERTIFICATE") && !text.contains("PRIVATE KEY");
    if is_certificate && !text.contains(['{', '"']) {
        return;
    }

    let is_one_value = !text.trim().contains(char::is_whitespace) && !text.contains([',', '{', '=']);
    let is_json_list = path.extension().is_some_and(|it| it == "json") && text.trim_start().starts_with('[');
    match kind {
        _ if is_one_value => add_settings(builder, text, true),
        FileKind::Settings if !is_json_list || has_settings_name(path) => {
            add_settings(builder, text, has_settings_name(path));
        }
        FileKind::Code => add_code(builder, text),
        FileKind::Settings | FileKind::Records | FileKind::Unknown => {
            for place in tokens::find(text, Content::Other) {
                add_token(builder, &text[place], Origin::Record);
            }
        }
    }
}

/// Other files with these formats have many long names, as a list of dependencies does. So they have no phrases.
fn add_settings(builder: &mut Builder, text: &str, has_phrases: bool) {
    add_tokens(builder, text, Content::Settings, Origin::File);
    if !has_phrases {
        return;
    }

    for line in text.lines() {
        for secret in secrets::in_file(line) {
            add_named(builder, &line[secret.range], Origin::Phrase);
        }
        for value in values_of(line).filter(|value| tokens::is_phrase(value)) {
            builder.add(value, Origin::Phrase);
        }
    }
}

/// Returns the texts that follow `=`, `:` or `>`, without their quotes. A line without any of those is one value.
fn values_of(line: &str) -> impl Iterator<Item = &str> {
    let signs = ['=', ':', '>'];
    let pieces = line.split(signs).skip(usize::from(line.contains(signs)));
    pieces.filter_map(|piece| {
        piece.trim_start_matches([' ', '\t', '"', '\'']).split([' ', '"', '\'', ',', ';', '<']).next()
    })
}

fn add_code(builder: &mut Builder, text: &str) {
    for line in text.lines() {
        let first_quote = line.find(['"', '\'', '`']).unwrap_or(line.len());
        for place in tokens::find(line, Content::Other) {
            if place.start > first_quote || place.len() >= UNQUOTED_BYTES_MIN {
                add_token(builder, &line[place], Origin::File);
            }
        }

        for password in tokens::passwords(&line[first_quote..]) {
            add_password(builder, password, Origin::File);
        }
    }
}

fn has_settings_name(path: &Path) -> bool {
    let has_first_word = |path: &Path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        name.split(['.', '-', '_']).find(|word| !word.is_empty()).is_some_and(|word| is_among(word, SETTINGS_WORDS))
    };
    path.extension().is_some_and(|it| it == "env") || path.ancestors().take(2).any(has_first_word)
}

fn is_among(word: &str, list: &str) -> bool {
    list.split(' ').any(|listed| listed == word)
}
