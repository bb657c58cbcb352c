//! Collects the secret values that an application knows, and replaces them in text.
//!
//! A value is secret because of its origin: a process got it from its environment or its files, and it is a
//! [token](crate::text::tokens). Names and places only add passwords that look like words, as in `DB_PASSWORD=sesame`.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, fs, io,
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
};

use percent_encoding::percent_decode_str;

use super::{
    MASK,
    files::{self, FileKind},
    index::{Builder, FORM_BYTES_MIN, Form, Index, Origin},
    mask_arguments, mask_urls_in, secret_defaults,
    source_paths::source_path_around,
    written,
};
use crate::{
    application::{Application, Credentials, Process, Volume, is_secret_file},
    environment::{Environment, Variables, refers_to_run},
    text::{
        secret_names::is_masked_variable,
        tokens::{self, Content},
        variables::Entry,
    },
};

/// A shorter word or number occurs in ordinary text. Masking it there would also reveal it.
const PLAIN_BYTES_MIN: usize = 6;
/// Before an ellipsis, this many bytes of a token count as a token that was cut off. Fewer equal the beginning of
/// one of a project's many tokens by chance.
const CUT_TOKEN_BYTES_MIN: usize = 6;
/// A shorter value may be an ordinary word, such as the password `postgres`.
const WORD_BYTES_MAX: usize = 12;

/// Returns whether a value with this origin is known to be no secret.
type IsPublic = dyn Fn(&str, Origin) -> bool + Send + Sync;

/// The values that must not appear in any output, in each form in which they may be written.
#[derive(Clone, Default)]
pub struct Secrets {
    indexes: Vec<Arc<Index>>,
    exceptions: Vec<Arc<IsPublic>>,
    /// The application's folder, from which relative paths in its output start.
    folder: PathBuf,
}

impl Secrets {
    /// Collects the secrets of Ferret's environment, the scenario's variables and commands, and `words`: the cluster's
    /// URL, and a command from the command line.
    pub fn of(application: &Application, words: &[String]) -> Self {
        Self::with_environment(application, words, &Environment::of_checked(application))
    }

    pub fn with_environment(application: &Application, words: &[String], environment: &Environment) -> Self {
        let folder = application.working_directory();
        let mut found = Builder::default();

        for (name, value) in environment.inherited.iter().chain(environment.of_files.iter().flatten()) {
            add_variable(&mut found, name, value);
        }
        for (value, _) in &application.secrets {
            add_named(&mut found, value, Origin::Named);
        }
        add_command(&mut found, words);
        if let Some(Credentials { password, .. }) = &application.credentials {
            add_defaults(&mut found, "PASSWORD", password);
            add_named(&mut found, &environment.credential("password", password).unwrap_or_default(), Origin::Named);
        }

        for command in application.commands() {
            let variables = environment.preview(command).unwrap_or_else(|_| command.env.clone());
            let expanded = command.words.iter().map(|word| environment.expand_word(word, &variables));
            add_command(&mut found, &command.words);
            add_command(&mut found, &Vec::from_iter(command.internal_option("--arg").map(str::to_owned)));
            add_command(&mut found, &expanded.collect::<Vec<_>>());
            command.env.iter().for_each(|(name, text)| add_defaults(&mut found, name, text));
            variables.iter().for_each(|(name, value)| add_variable(&mut found, name, value));
        }
        // The command after `--` names tests, and must stay in the command that repeats the run.
        let written = &application.processes[..application.processes.len() - usize::from(application.has_command_line)];
        for command in written.iter().flat_map(Process::commands).filter(|it| it.internal_verb().is_none()) {
            let is_path =
                |word: &&String| is_path_of_machine(word) || command.working_directory(&folder).join(word).exists();
            for word in command.words.iter().filter(|word| !is_path(word)) {
                add_tokens(&mut found, word, Content::Other, Origin::Variable);
            }
        }
        for container in application.containers() {
            add_command(&mut found, container.entrypoint.as_deref().unwrap_or_default());
            container.volumes.iter().for_each(|volume| add_mounted_file(&mut found, &folder, volume));
        }

        // CI puts the id of a job into a variable and into the path of the checkout. Commands to copy need that path.
        let path = folder.to_string_lossy().into_owned();
        Self { indexes: vec![Arc::new(found.build())], exceptions: Vec::new(), folder }
            .except(move |value, origin| origin != Origin::Named && path.contains(value))
    }

    /// Adds variables that the scenario does not set, such as those of an image.
    pub fn with_variables(mut self, variables: &Variables) -> Self {
        let mut found = Builder::default();
        variables.iter().for_each(|(name, value)| add_variable(&mut found, name, value));
        self.indexes.push(Arc::new(found.build()));
        self
    }

    /// Adds the tokens in these files.
    pub fn with_files(mut self, paths: BTreeSet<PathBuf>) -> Self {
        self.indexes.push(files::index_of(paths));
        self
    }

    /// Returns the values with this origin, without regard to exceptions.
    pub fn values(&self, origin: Origin) -> impl Iterator<Item = &str> {
        self.indexes.iter().flat_map(move |index| index.values(origin))
    }

    /// Leaves out each value that `is_public` accepts.
    pub fn except(&self, is_public: impl Fn(&str, Origin) -> bool + Send + Sync + 'static) -> Self {
        let mut secrets = self.clone();
        secrets.exceptions.push(Arc::new(is_public));
        secrets
    }

    /// Leaves out each secret that could be an ordinary word or a name.
    pub fn without_words(&self) -> Self {
        self.except(|value, origin| origin == Origin::Phrase || is_word(value))
    }

    /// Leaves out each secret that could be an ordinary word, if `text` has it too.
    pub fn without_words_of(&self, text: String) -> Self {
        self.except(move |value, _| is_word(value) && text.contains(value))
    }

    /// Keeps only the passwords, of which a hash would let a reader test guesses. A token cannot be guessed, and a
    /// hash that omitted it would miss a change of a setting such as `BUILD=3f9a1c7e`.
    pub fn for_hashes(&self) -> Self {
        self.except(|value, origin| origin != Origin::Named || is_word(value))
    }

    /// Masks a broker's log, which has the names of queues and connections. The broker must have exited.
    ///
    /// # Errors
    /// If the file cannot be read or written.
    pub fn mask_log(&self, log: &Path) -> io::Result<()> {
        let text = fs::read(log)?;
        let masked = self.mask_bytes(&text);
        if masked == text { Ok(()) } else { fs::write(log, masked) }
    }

    /// Masks the known secrets in a line of output, and the passwords of its URLs, options and variables.
    pub fn mask(&self, text: &str) -> String {
        mask_arguments(&mask_urls_in(&self.mask_values(text)))
    }

    /// Like [`Self::mask`], for a line that is shown during the run. The files that the processes open are not known
    /// yet, so this masks every token, whatever its origin.
    pub fn mask_all_tokens(&self, text: &str) -> String {
        let text = self.mask(text);
        let mut places = tokens::find(&text, Content::Other);
        places
            .retain(|place| !text[place.clone()].contains(MASK) && !self.is_public(&text[place.clone()], Origin::File));
        String::from_utf8_lossy(&with_masks(text.as_bytes(), places)).into_owned()
    }

    /// Masks the known secrets, also where they overlap or where an ellipsis cuts one off.
    pub fn mask_values(&self, text: &str) -> String {
        let mut places = self.find(text.as_bytes());
        places.retain(|place| !self.is_in_source_path(text, place.clone()));
        places.extend(text.match_indices('…').filter_map(|(end, _)| self.cut_secret(&text[..end])));
        String::from_utf8_lossy(&with_masks(text.as_bytes(), places)).into_owned()
    }

    pub(super) fn mask_bytes(&self, bytes: &[u8]) -> Vec<u8> {
        with_masks(bytes, self.find(bytes))
    }

    /// Returns the positions of the secrets. They may overlap.
    pub fn find(&self, bytes: &[u8]) -> Vec<Range<usize>> {
        let mut places = Vec::new();
        for (place, form) in self.indexes.iter().flat_map(|index| index.occurrences(bytes)) {
            if self.is_secret(form) && !(may_be_part_of_word(form) && is_in_longer_word(bytes, &place)) {
                places.push(place);
            }
        }
        places
    }

    /// Returns the position of an end of `bytes` that further bytes could complete to a secret.
    pub(super) fn unfinished(&self, bytes: &[u8]) -> Option<usize> {
        self.indexes.iter().filter_map(|index| index.unfinished(bytes, |_, form| self.is_secret(form))).min()
    }

    /// Returns the position of the longest beginning of a secret with which `text` ends.
    fn cut_secret(&self, text: &str) -> Option<Range<usize>> {
        // A character that was cut in half is shown as a dot or as a replacement character.
        let text = text.trim_end_matches(['.', char::REPLACEMENT_CHARACTER]).as_bytes();
        let counts = |length: usize, form: &Form| {
            let is_password = form.origin == Origin::Named && !form.is_encoded;
            length >= if is_password { FORM_BYTES_MIN } else { CUT_TOKEN_BYTES_MIN } && self.is_secret(form)
        };
        let start = self.indexes.iter().filter_map(|index| index.unfinished(text, counts)).min()?;
        Some(start..text.len())
    }

    fn is_secret(&self, form: &Form) -> bool {
        !self.is_public(&form.secret, form.origin)
    }

    fn is_public(&self, value: &str, origin: Origin) -> bool {
        self.exceptions.iter().any(|is_public| is_public(value, origin))
    }

    /// A password for development often equals the name of a package. `PASSWORD/worker.py` would name no file, and
    /// would reveal the password to every reader who knows the project.
    fn is_in_source_path(&self, text: &str, place: Range<usize>) -> bool {
        let Some(path) = source_path_around(text, place.clone()) else { return false };
        // A stack shortens the paths of libraries, so those files cannot be found.
        is_word(&text[place]) || self.folder.join(path).is_file()
    }
}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secrets").finish_non_exhaustive()
    }
}

/// Returns the entries of each file of variables that hold no password. A hash of them does not help to guess one.
pub fn public_settings(application: &Application) -> BTreeMap<&Path, String> {
    let environment = Environment::of_checked(application);
    let secrets = Secrets::with_environment(application, &[], &environment).except(|_, it| it != Origin::Named);
    let public_line = |Entry { name, value, .. }: &Entry| {
        let value = value.as_ref()?.to_string();
        let line = format!("{name}={value}\n");
        (!is_masked_variable(name, &value) && secrets.mask(&line) == line).then_some(line)
    };
    let files = environment.files(application).into_iter();
    files.map(|(name, file)| (name, file.entries.iter().filter_map(public_line).collect())).collect::<BTreeMap<_, _>>()
}

fn add_variable(found: &mut Builder, name: &str, value: &str) {
    // A value that refers to the run is not known yet.
    if is_masked_variable(name, value) && !refers_to_run(value) {
        add_named(found, value, Origin::Named);
    }
    add_parts(found, value, written::in_variable(name, value));

    // A program can print the password of a secret URL by itself.
    add_parts(found, value, written::in_variable("", value));

    if is_path_of_machine(value) {
        return;
    }
    add_tokens(found, value, Content::Settings, Origin::Variable);
    if tokens::is_phrase(value) {
        found.add(value, Origin::Phrase);
    }

    // The last part of a webhook's path is its secret. A host without a dot is a process of the scenario.
    if let Some((host, path)) = value.strip_prefix("https://").and_then(|rest| rest.split_once('/'))
        && let Some(last) = path.rsplit('/').next().filter(|last| host.contains('.') && tokens::is_phrase(last))
    {
        found.add(last, Origin::Phrase);
    }
}

/// Recognizes a path or a list of paths, which often has a generated name such as `/tmp/tmp8f3k2j9x`. The path of a
/// URL begins with a folder that the machine lacks.
fn is_path_of_machine(value: &str) -> bool {
    let first_folder = value.strip_prefix('/').and_then(|rest| rest.split(['/', ':']).next());
    first_folder.is_some_and(|name| !name.is_empty() && Path::new("/").join(name).is_dir())
}

/// A file that is mounted by itself is a secret, or may have some among its settings.
fn add_mounted_file(found: &mut Builder, folder: &Path, volume: &Volume) {
    let Some(Ok(text)) = volume.path().map(|path| crate::environment::variables::read_text(&folder.join(path))) else {
        return;
    };

    if is_secret_file(&volume.target) {
        add_named(found, &text, Origin::Named);
    } else if FileKind::of(&volume.target) == FileKind::Settings {
        add_parts(found, &text, written::in_variable("/", &text));
    }
}

/// A default is written in the scenario, also when it is not in effect.
fn add_defaults(found: &mut Builder, name: &str, text: &str) {
    for default in secret_defaults(name, text) {
        add_named(found, &default, Origin::Named);
    }
}

fn add_command(found: &mut Builder, words: &[String]) {
    for (word, parts) in words.iter().zip(written::in_command(words.iter().map(String::as_str))) {
        add_parts(found, word, parts);
    }
}

fn add_parts(found: &mut Builder, text: &str, parts: Vec<Range<usize>>) {
    for part in parts {
        let secret = &text[part.clone()];
        // The name of the user is not masked, so an equal password is no secret.
        if text[..part.start].ends_with(&format!("//{secret}:")) {
            continue;
        }

        add_named(found, secret, Origin::Named);
        add_named(found, &percent_decode_str(secret).decode_utf8_lossy(), Origin::Named);
        if text[..part.start].ends_with('}') || text[part.end..].starts_with("${") {
            add_named(found, secret.trim_matches(|c: char| c.is_ascii_punctuation()), Origin::Named);
        }
    }
}

/// Adds a value that its name or its place marks as a secret.
pub(super) fn add_named(found: &mut Builder, value: &str, origin: Origin) {
    let value = value.trim();
    let is_reference = value.starts_with("${") && value.ends_with('}');
    let is_distinct = value.starts_with(char::is_alphabetic) && value.contains(char::is_numeric);
    let bytes_min = if is_distinct { FORM_BYTES_MIN } else { PLAIN_BYTES_MIN };
    if value.len() >= bytes_min && !is_reference {
        found.add(value, origin);
    }
}

pub(super) fn add_tokens(found: &mut Builder, text: &str, content: Content, origin: Origin) {
    for place in tokens::find(text, content) {
        add_token(found, &text[place], origin);
    }
    for password in tokens::passwords(text) {
        add_password(found, password, origin);
    }
}

pub(super) fn add_password(found: &mut Builder, password: &str, origin: Origin) {
    found.add(password, origin);
    // Most formats escape quotes and backslashes as JSON does.
    if let Ok(unescaped) = serde_json::from_str::<String>(&format!("\"{password}\"")) {
        found.add(&unescaped, origin);
    }
}

pub(super) fn add_token(found: &mut Builder, token: &str, origin: Origin) {
    found.add(token, origin);
    if token.contains('%') {
        found.add(&percent_decode_str(token).decode_utf8_lossy(), origin);
    }
    for part in tokens::parts(token) {
        found.add(part, origin);
    }
}

fn is_word(value: &str) -> bool {
    value.len() <= WORD_BYTES_MAX && value.bytes().all(|byte| byte.is_ascii_lowercase())
}

/// A password such as `open-sesame` or `hunter2` is part of no word, although other output can directly follow it.
fn may_be_part_of_word(form: &Form) -> bool {
    let secret = form.secret.as_bytes();
    if form.is_encoded || secret.len() > WORD_BYTES_MAX || tokens::is_token(&form.secret, Content::Settings) {
        return false;
    }

    let is_plain = secret.iter().all(u8::is_ascii_alphabetic) || secret.iter().all(u8::is_ascii_digit);
    is_plain || secret.len() < PLAIN_BYTES_MIN || form.origin == Origin::Phrase
}

/// Returns whether letters or digits continue across an end of `place`, as they do after `postgres` in `postgresql`.
fn is_in_longer_word(text: &[u8], place: &Range<usize>) -> bool {
    let continues = |index: usize| match text.get(index.wrapping_sub(1)).zip(text.get(index)) {
        Some((one, next)) => {
            one.is_ascii_alphabetic() && next.is_ascii_alphabetic() || one.is_ascii_digit() && next.is_ascii_digit()
        }
        None => false,
    };

    // The letters of `\n`, of `%3A` and of the option `-p` belong to no word.
    let follows_escape = matches!(text[..place.start], [.., b'\\', _] | [.., b'%', _, _] | [.., b'-', b'p']);
    continues(place.start) && !follows_escape || continues(place.end)
}

/// Replaces each of `places`, and a group of overlapping ones as a whole.
fn with_masks(text: &[u8], mut places: Vec<Range<usize>>) -> Vec<u8> {
    places.sort_by_key(|place| place.start);

    let mut masked = Vec::with_capacity(text.len());
    let mut copied = 0;
    for place in places {
        if place.start >= copied {
            masked.extend_from_slice(&text[copied..place.start]);
            masked.extend_from_slice(MASK.as_bytes());
        }
        copied = copied.max(place.end);
    }
    masked.extend_from_slice(&text[copied..]);
    masked
}
