//! Finds the secret values that an application knows, and replaces them in text.

use std::{
    collections::BTreeMap,
    fs, io,
    ops::Range,
    path::{Path, PathBuf},
};

use ferret_model::application::{Application, Credentials, Volume, is_secret_file};
use ferret_text::internal::{secret_names::is_masked_variable, variables::Entry};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use warren_collections::{CollectTree, SharedSort};

use super::{MASK, mask_arguments, mask_urls_in, secret_defaults, source_paths::source_path_around, written};
use crate::{Environment, refers_to_run};

/// Masking a shorter value would garble ordinary words.
const SECRET_BYTES_MIN: usize = 6;
const SETTINGS_EXTENSIONS: [&str; 11] =
    ["cfg", "cnf", "conf", "env", "ini", "json", "properties", "toml", "xml", "yaml", "yml"];
/// Before an ellipsis, this many bytes of a secret count as a secret that was cut off.
const CUT_BYTES_MIN: usize = 4;
/// A shorter value of lowercase letters may be an ordinary word, such as the password `postgres`.
const WORD_BYTES_MAX: usize = 12;
pub const URL_ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// The values that must not appear in stored files, in each form in which they may be printed.
#[derive(Clone, Default)]
pub struct Secrets {
    values: Vec<String>,
    /// The application's folder, from which relative paths in its output start.
    folder: PathBuf,
}

impl Secrets {
    /// Collects the secrets of Ferret's environment, the scenario's variables, files and commands, and `words`: the
    /// cluster's URL, and a command from the command line.
    pub fn of(application: &Application, words: &[String]) -> Self {
        Self::with_environment(application, words, &Environment::of_checked(application))
    }

    pub fn with_environment(application: &Application, words: &[String], environment: &Environment) -> Self {
        let mut secrets = Self { values: Vec::new(), folder: application.working_directory() };
        let known = environment.inherited.iter().chain(environment.of_files.iter().flatten());
        known.for_each(|(name, value)| secrets.add_variable(name, value));
        application.secrets.iter().for_each(|(value, _)| secrets.add(value));
        secrets.add_command(words);
        if let Some(Credentials { password, .. }) = &application.credentials {
            secrets.add_defaults("PASSWORD", password);
            secrets.add(&environment.credential("password", password).unwrap_or_default());
        }
        for command in application.commands() {
            let variables = environment.preview(command).unwrap_or_else(|_| command.env.clone());
            let expanded = command.words.iter().map(|word| environment.expand_word(word, &variables));
            secrets.add_command(&command.words);
            secrets.add_command(&Vec::from_iter(command.internal_option("--arg").map(str::to_owned)));
            secrets.add_command(&expanded.collect::<Vec<_>>());
            command.env.iter().for_each(|(name, text)| secrets.add_defaults(name, text));
            variables.iter().for_each(|(name, value)| secrets.add_variable(name, value));
        }
        for container in application.containers() {
            secrets.add_command(container.entrypoint.as_deref().unwrap_or_default());
            container.volumes.iter().for_each(|volume| secrets.add_mounted_file(volume));
        }
        secrets.values.shared_sort();
        secrets.values.dedup();
        secrets
    }

    /// Masks a broker's log, which has the names of queues and connections. The broker must have exited.
    ///
    /// # Errors
    /// If the file cannot be read or written.
    pub fn mask_log(&self, log: &Path) -> io::Result<()> {
        let text = String::from_utf8_lossy(&fs::read(log)?).into_owned();
        let masked = self.mask_values(&text);
        if masked == text { Ok(()) } else { fs::write(log, masked) }
    }

    fn add_variable(&mut self, name: &str, value: &str) {
        // A value that refers to the run is not known yet.
        if is_masked_variable(name, value) && !refers_to_run(value) {
            self.add(value);
        }
        self.add_parts(value, written::in_variable(name, value));

        // A program can print the password of a secret URL by itself.
        self.add_parts(value, written::in_variable("", value));
    }

    /// A file that is mounted by itself is a secret, or may have some among its settings.
    fn add_mounted_file(&mut self, volume: &Volume) {
        let Some(Ok(text)) = volume.path().map(|path| crate::environment::read_text(&self.folder.join(path))) else {
            return;
        };

        if is_secret_file(&volume.target) {
            self.add(&text);
        } else if volume.target.extension().is_some_and(|end| SETTINGS_EXTENSIONS.iter().any(|known| end == *known)) {
            self.add_parts(&text, written::in_variable("/", &text));
        }
    }

    /// A default is written in the scenario, also when it is not in effect.
    fn add_defaults(&mut self, name: &str, text: &str) {
        secret_defaults(name, text).iter().for_each(|default| self.add(default));
    }

    fn add_command(&mut self, words: &[String]) {
        for (word, parts) in words.iter().zip(written::in_command(words.iter().map(String::as_str))) {
            self.add_parts(word, parts);
        }
    }

    fn add_parts(&mut self, text: &str, parts: Vec<Range<usize>>) {
        for part in parts {
            let secret = &text[part.clone()];
            // The name of the user is not masked, so an equal password is no secret.
            if text[..part.start].ends_with(&format!("//{secret}:")) {
                continue;
            }

            self.add(secret);
            self.add(&percent_decode_str(secret).decode_utf8_lossy());
            if text[..part.start].ends_with('}') || text[part.end..].starts_with("${") {
                self.add(secret.trim_matches(|c: char| c.is_ascii_punctuation()));
            }
        }
    }

    /// Adds each line of `value`, because output is recorded line by line, and the usual encodings of the whole.
    fn add(&mut self, value: &str) {
        let value = value.trim();
        let is_reference = value.starts_with("${") && value.ends_with('}');
        if value.len() < SECRET_BYTES_MIN || is_reference {
            return;
        }
        let lines = value.split(['\n', '\r']).map(str::trim).filter(|line| line.len() >= SECRET_BYTES_MIN);
        self.values.extend(lines.map(str::to_owned));
        let json = serde_json::Value::from(value).to_string();
        self.values.push(json[1..json.len() - 1].to_owned());
        self.values.extend(python_encodings(value));
        self.values.push(utf8_percent_encode(value, URL_ENCODED).to_string());
        // The preview of a message shows control characters as dots.
        self.values.push(value.replace(char::is_control, "."));
    }

    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// Leaves out each secret that could be an ordinary word, if `is_public` accepts it.
    pub fn without_words(&self, is_public: impl Fn(&str) -> bool) -> Self {
        let kept = self.values.iter().filter(|value| !(is_word(value) && is_public(value)));
        Self { values: kept.cloned().collect(), folder: self.folder.clone() }
    }

    /// Masks the known secrets in a line of output, and the passwords of its URLs, options and variables.
    pub fn mask(&self, text: &str) -> String {
        mask_arguments(&mask_urls_in(&self.mask_values(text)))
    }

    /// Masks the known secrets, also where they overlap or where an ellipsis cuts one off.
    pub fn mask_values(&self, text: &str) -> String {
        let mut found: Vec<Range<usize>> = Vec::new();
        for secret in &self.values {
            let places = text.match_indices(secret).map(|(start, _)| start..start + secret.len());
            found.extend(places.filter(|place| !self.is_in_source_path(text, place.clone())));
            found.extend(text.match_indices('…').filter_map(|(end, _)| cut_secret(&text[..end], secret)));
        }
        found.shared_sort_by_key(|range| range.start);
        let mut masked = String::new();
        let mut copied = 0;
        for range in found {
            if range.start >= copied {
                masked += &text[copied..range.start];
                masked += MASK;
            }
            copied = copied.max(range.end);
        }
        masked + &text[copied..]
    }

    /// A password for development often equals the name of a package. `PASSWORD/worker.py` would name no file, and
    /// would reveal the password to every reader who knows the project.
    fn is_in_source_path(&self, text: &str, place: Range<usize>) -> bool {
        let Some(path) = source_path_around(text, place.clone()) else { return false };
        // A stack shortens the paths of libraries, so those files cannot be found.
        is_word(&text[place]) || self.folder.join(path).is_file()
    }
}

/// Returns the entries of each file of variables that hold no secret. A hash of them does not help to guess one.
pub fn public_settings(application: &Application) -> BTreeMap<&Path, String> {
    let environment = Environment::of_checked(application);
    let secrets = Secrets::with_environment(application, &[], &environment);
    let public_line = |Entry { name, value, .. }: &Entry| {
        let value = value.as_ref()?.to_string();
        let line = format!("{name}={value}\n");
        (!is_masked_variable(name, &value) && secrets.mask(&line) == line).then_some(line)
    };
    let files = environment.files(application).into_iter();
    files.map(|(name, file)| (name, file.entries.iter().filter_map(public_line).collect())).collect_map()
}

fn is_word(value: &str) -> bool {
    value.len() <= WORD_BYTES_MAX && value.bytes().all(|byte| byte.is_ascii_lowercase())
}

/// Returns the position of the longest start of `secret` with which `text` ends.
fn cut_secret(text: &str, secret: &str) -> Option<Range<usize>> {
    // A character that was cut in half is shown as a dot or as a replacement character.
    let text = text.trim_end_matches(['.', char::REPLACEMENT_CHARACTER]);
    let lengths = CUT_BYTES_MIN..=secret.len().min(text.len());
    let length = lengths.rev().find(|length| secret.get(..*length).is_some_and(|start| text.ends_with(start)))?;
    Some(text.len() - length..text.len())
}

/// Returns `value` as Python writes it in JSON, in the `repr` of a string, and in the `repr` of bytes.
fn python_encodings(value: &str) -> Vec<String> {
    let json = serde_json::Value::from(value).to_string();
    let ascii = |unit: u16| match u8::try_from(unit) {
        Ok(byte) if byte.is_ascii() => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    let in_json = json[1..json.len() - 1].encode_utf16().map(ascii).collect();
    let of_string = value.replace('\\', "\\\\").replace('\n', "\\n");
    let of_bytes = value.as_bytes().escape_ascii().to_string().replace("\\\"", "\"");
    // A single quote is escaped only if the value also has a double quote.
    vec![in_json, of_string.replace('\'', "\\'"), of_string, of_bytes.replace("\\'", "'"), of_bytes]
}

#[cfg(test)]
mod tests {
    use ferret_model::Scenario;

    use super::*;
    use crate::environment::tests::application_with;

    fn secrets(process: &str, inherited: &[(&str, &str)]) -> Secrets {
        let text = format!(
            "version = 1\nname = 's'\nrun.duration = '1s'\ncluster.nodes = 1\n[[processes]]\nname = 'p'\n{process}"
        );
        let application = Scenario::parse("s.toml", &text).unwrap().application;
        let inherited = inherited.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
        Secrets::with_environment(&application, &[], &Environment::with_inherited(&application, inherited).unwrap())
    }

    #[test]
    fn the_secrets_of_files_defaults_and_the_cluster_are_known() {
        let files = [
            ("values", "A_PASS=sesame1\nPW=sesame2\nLOGIN=sesame3\nMODE=ordinary"),
            ("exported", "URL=pg://me:${PW}@db\nAPI_TOKEN='sesame${4}'\nLEVEL=1"),
        ];
        let rest = "env-file = ['exported']\nenv.B = '${A_PASS:-sesame5} ${MODE}'\n\
                    [application]\nvariables = ['values']\n[cluster]\nnodes = 1\npassword = '$LOGIN'";
        let (_folder, application) = application_with(&files, rest);
        let masked = Secrets::of(&application, &[]).mask("sesame1 sesame2 sesame3 sesame${4} sesame5 ordinary");
        assert_eq!(masked, "PASSWORD ".repeat(5) + "ordinary");
        let settings: String = public_settings(&application).into_values().collect();
        assert!(settings.contains("LEVEL=1\nMODE=ordinary") && !settings.contains("sesame"), "{settings}");
    }

    #[test]
    fn keys_and_the_secret_parts_of_other_variables_are_known() {
        let variables = [
            ("STRIPE_KEY", "sesame1"),
            ("HEADERS", "Authorization=Bearer sesame2,team=billing"),
            ("DATABASE", "Host=db;Pwd=sesame3;Port=1"),
            ("ROUTING_KEY", "billing"),
        ];
        let masked = secrets("command = ['a']", &variables).mask("sesame1 sesame2 sesame3 Bearer billing");
        assert_eq!(masked, "PASSWORD PASSWORD PASSWORD Bearer billing");
    }

    #[test]
    fn the_path_of_a_source_file_is_not_masked() {
        let secrets = secrets("command = ['a']", &[("DB_PASSWORD", "invoicing"), ("API_TOKEN", "x7Kq92")]);
        for path in ["invoicing/worker.py:3", "File \"/srv/invoicing.py\", line 3", "file:///srv/invoicing/a.mjs"] {
            assert_eq!(secrets.mask(path), path);
        }
        for text in ["login invoicing", "/invoicing/orders", "http://host/invoicing/a.js", "GET /x7Kq92/a.php"] {
            assert!(secrets.mask(text).contains(MASK), "{text}");
        }
    }

    #[test]
    fn a_password_in_the_body_of_a_load_is_known() {
        let load = r#"[[load]]
            http = "POST http://p/login"
            json = '{"user": "someone", "password": "sesame1"}'"#;
        assert_eq!(secrets(&format!("command = ['a']\n{load}"), &[]).mask("someone sesame1"), "someone PASSWORD");
    }

    #[test]
    fn a_password_in_a_shell_script_ends_at_an_operator() {
        let secrets = secrets("command = ['sh', '-c', 'export A_TOKEN=sesame1; (app --password sesame2)&& b']", &[]);
        assert_eq!(secrets.mask("sesame1 sesame2"), "PASSWORD PASSWORD");
    }

    #[test]
    fn a_secret_is_masked_by_line_encoded_and_cut_off() {
        let secrets = secrets("command = ['a']", &[("JWT_SECRET", "one/1234\n two\"5678\n"), ("HOME", "/home/me")]);
        for (text, masked) in [
            ("key: two\"5678.", "key: PASSWORD."),
            (r#"{"key": "one/1234\n two\"5678"}"#, r#"{"key": "PASSWORD"}"#),
            ("?key=one%2F1234%0A%20two%225678", "?key=PASSWORD"),
            ("(`key one/1…`)", "(`key PASSWORD…`)"),
            ("one… one/1 /home/me", "one… one/1 /home/me"),
        ] {
            assert_eq!(secrets.mask(text), masked);
        }
    }

    #[test]
    fn passwords_of_urls_options_and_expanded_variables_are_secrets() {
        let process = "command = ['a', '--password', 'option 1', 'pg://me:url%402@h', 'pg://public:public@h']\n\
                       env = { DB_PASSWORD = '${PW}' }";
        let secrets = secrets(process, &[("PW", "expanded"), ("DATABASE_URL", "pg://me:inherited@h")]);
        assert_eq!(secrets.mask("option 1 url%402 expanded inherited public"), "PASSWORD ".repeat(4) + "public");
    }

    #[test]
    fn a_secret_that_contains_another_is_masked_as_a_whole() {
        let secrets = secrets("command = ['a']", &[("A_TOKEN", "abcdef"), ("B_TOKEN", "abcdef ghi")]);
        assert_eq!(secrets.mask("TOKEN=abcdef ghi"), "TOKEN=PASSWORD");
    }

    #[test]
    fn the_encodings_of_python_are_known() {
        let encodings = python_encodings("gr\u{fc}n'\"77");
        for text in [r#"gr\u00fcn'\"77"#, "gr\u{fc}n\\'\"77", r#"gr\xc3\xbcn\'"77"#] {
            assert!(encodings.iter().any(|encoding| encoding == text), "{text}: {encodings:?}");
        }
    }
}
