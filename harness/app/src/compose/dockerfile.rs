//! Reads from a Dockerfile how its image starts, where its files come from, and what it installs.
//!
//! Nothing is known of a base image except its name, and the entrypoints of the distroless ones.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use ferret_scenario::text::variables::{Operator, Part, Template};
use indexmap::IndexMap;

use crate::compose::{
    error::{ErrorKind, InitError},
    files::{base_name, entries, join, parent, read_text},
    layout::{Layout, Mapping},
    project::service::Build,
    variables::Variables,
    words::{Flat, append, shell_command},
    yaml::Place,
};

const INSTRUCTIONS_MAX: usize = 2_000;
const STAGES_MAX: usize = 100;
/// The limit of all words of a file, once their variables are replaced.
const EXPANDED_BYTES_MAX: usize = 1 << 20;

type Scope = IndexMap<String, Template>;

#[derive(Clone, Debug, Default)]
pub(crate) struct Image {
    /// The image that the first stage of this one's chain is `FROM`.
    pub(crate) base: String,
    pub(crate) env: Scope,
    pub(crate) workdir: Option<PathBuf>,
    pub(crate) entrypoint: Vec<Template>,
    /// An entrypoint in shell form ignores the command.
    pub(crate) has_shell_entrypoint: bool,
    pub(crate) command: Vec<Template>,
    pub(crate) health_check: Vec<Template>,
    pub(crate) layout: Layout,
    /// The scripts of the `RUN` instructions that the image depends on.
    pub(crate) runs: Vec<String>,
    /// The last instruction of each kind that has no counterpart on the host, such as `USER`.
    pub(crate) ignored: IndexMap<String, Place>,
}

impl Image {
    /// Returns what the name says about an image. One without a shell has its interpreter as the entrypoint.
    pub(crate) fn named(base: &str) -> Self {
        let is_distroless = base.contains("distroless/") || base.contains("chainguard/");
        let entrypoint: &[&str] = match base_name(base) {
            name if !is_distroless || name.starts_with("java-base") => &[],
            name if name.starts_with("python") => &["python3"],
            name if name.starts_with("node") => &["node"],
            name if name.starts_with("java") => &["java", "-jar"],
            name if name.starts_with("jre") => &["java"],
            _ => &[],
        };
        let entrypoint = entrypoint.iter().copied().map(Template::literal).collect();
        Self { base: base.to_owned(), entrypoint, ..Self::default() }
    }

    /// Returns where the same steps would create `path` on the host.
    fn built_file(&self, path: &Path) -> Option<PathBuf> {
        self.layout.host_path(path).or_else(|| {
            let workdir = self.workdir.as_deref()?;
            Some(join(&self.layout.host_folder(workdir)?, path.strip_prefix(workdir).ok()?))
        })
    }
}

#[derive(Clone, Default)]
struct Stage {
    name: Option<String>,
    image: Image,
    args: Scope,
    has_own_command: bool,
    /// The words of `SHELL`.
    shell: Option<Vec<String>>,
    /// The indexes of the `RUN` instructions of this stage, and of those that it is built from.
    runs: BTreeSet<usize>,
}

struct Instruction {
    keyword: String,
    rest: String,
    line: usize,
}

pub(crate) fn read(build: &Build, context: &Path, variables: &Variables) -> Result<Image, InitError> {
    let path = &build.dockerfile;
    let text = build.inline.clone().map_or_else(|| read_text(path), Ok)?;
    let escape = escape_character(&text);
    let instructions = instructions(&text, escape);
    let stages = instructions.iter().filter(|instruction| instruction.keyword == "FROM").count();
    if instructions.len() > INSTRUCTIONS_MAX || stages > STAGES_MAX {
        return Err(InitError::new(path, ErrorKind::TooLarge("it has more than 2,000 instructions or 100 stages")));
    }
    // The first stage holds the arguments that come before any `FROM`.
    let stage = Stage::default();
    let mut reader = Reader { build, context, variables, escape, stage, earlier: Vec::new(), expanded_bytes: 0 };
    for (index, instruction) in instructions.iter().enumerate() {
        reader.apply(index, instruction).map_err(|kind| InitError::at(path, instruction.line, kind))?;
    }
    reader.earlier.push(reader.stage.clone());
    let stage = match &build.target {
        Some(target) => {
            reader.find(target).ok_or_else(|| InitError::new(path, ErrorKind::UnknownStage(target.clone())))?
        }
        None => &reader.stage,
    };
    let runs = stage.runs.iter().map(|index| instructions[*index].rest.clone()).collect();
    Ok(Image { runs, ..stage.image.clone() })
}

fn escape_character(text: &str) -> char {
    let mut directives = text.lines().map_while(|line| line.strip_prefix('#')?.split_once('='));
    let is_backtick = directives.any(|(key, value)| key.trim().eq_ignore_ascii_case("escape") && value.trim() == "`");
    if is_backtick { '`' } else { '\\' }
}

/// Joins continued lines, and appends each here-document to its instruction.
fn instructions(text: &str, escape: char) -> Vec<Instruction> {
    let is_skipped = |line: &str| line.trim().is_empty() || line.trim_start().starts_with('#');
    let mut lines = text.lines().zip(1..);
    let mut found = Vec::new();
    while let Some((first, line)) = lines.find(|(text, _)| !is_skipped(text)) {
        let mut whole = first.trim().to_owned();
        while whole.ends_with(escape) {
            whole.pop();
            let Some((next, _)) = lines.find(|(text, _)| !is_skipped(text)) else { break };
            whole.push_str(next.trim_end());
        }
        let (keyword, rest) = whole.split_once(char::is_whitespace).unwrap_or((&whole, ""));
        let keyword = keyword.to_uppercase();
        let mut rest = rest.trim().to_owned();
        if matches!(keyword.as_str(), "RUN" | "COPY" | "ADD") && !rest.starts_with('[') {
            let marks = whole.split_whitespace().filter_map(|word| word.strip_prefix("<<"));
            let ends = marks.map(|mark| mark.trim_matches(['-', '"', '\'']));
            for end in ends.filter(|end| end.starts_with(char::is_alphabetic)) {
                for (body, _) in lines.by_ref().take_while(|(text, _)| text.trim() != end) {
                    rest.push('\n');
                    rest.push_str(body);
                }
            }
        }
        found.push(Instruction { keyword, rest, line });
    }
    found
}

struct Reader<'a> {
    build: &'a Build,
    context: &'a Path,
    variables: &'a Variables,
    escape: char,
    stage: Stage,
    earlier: Vec<Stage>,
    expanded_bytes: usize,
}

impl Reader<'_> {
    fn apply(&mut self, index: usize, Instruction { keyword, rest, line }: &Instruction) -> Result<(), ErrorKind> {
        match keyword.as_str() {
            "FROM" => self.begin_stage(rest)?,
            "ARG" => self.declare_arguments(rest)?,
            "ENV" => self.set_variables(rest)?,
            "COPY" | "ADD" if !rest.contains('\n') => self.copy(rest)?,
            "WORKDIR" => {
                let path = self.texts(rest)?.join(" ");
                self.stage.image.workdir = Some(join(self.workdir(), path));
            }
            "RUN" => drop(self.stage.runs.insert(index)),
            "CMD" => {
                self.stage.image.command = self.command(rest);
                self.stage.has_own_command = true;
            }
            "ENTRYPOINT" => {
                self.stage.image.entrypoint = self.command(rest);
                self.stage.image.has_shell_entrypoint = json_words(rest).is_none();
                if !self.stage.has_own_command {
                    self.stage.image.command.clear();
                }
            }
            "HEALTHCHECK" => {
                let test = without_flags(rest).split_once(char::is_whitespace);
                self.stage.image.health_check = test.map(|(_, test)| self.command(test.trim())).unwrap_or_default();
            }
            "SHELL" => self.stage.shell = json_words(rest),
            "USER" | "STOPSIGNAL" | "COPY" | "ADD" => {
                let place = Place { path: self.build.dockerfile.clone(), line: *line };
                self.stage.image.ignored.insert(keyword.clone(), place);
            }
            _ => {}
        }
        Ok(())
    }

    /// Reads a command in either form. Docker replaces no variable in it.
    fn command(&self, text: &str) -> Vec<Template> {
        match (json_words(text), &self.stage.shell) {
            (Some(words), _) => words.iter().map(|word| Template::literal(word)).collect(),
            (None, Some(shell)) => shell.iter().map(String::as_str).chain([text]).map(Template::literal).collect(),
            (None, None) => shell_command(&Template::literal(text)),
        }
    }

    fn find(&self, name: &str) -> Option<&Stage> {
        let stages = self.earlier.get(1..)?;
        let named = stages.iter().rfind(|stage| stage.name.as_ref().is_some_and(|it| it.eq_ignore_ascii_case(name)));
        named.or_else(|| stages.get(name.parse::<usize>().ok()?))
    }

    fn workdir(&self) -> &Path {
        self.stage.image.workdir.as_deref().unwrap_or(Path::new("/"))
    }

    fn begin_stage(&mut self, rest: &str) -> Result<(), ErrorKind> {
        self.earlier.push(std::mem::take(&mut self.stage));
        self.stage.args = self.earlier[0].args.clone();
        let words = self.texts(without_flags(rest))?;
        let base = words.first().cloned().unwrap_or_default();
        let fresh = || Stage { image: Image::named(&base), ..Stage::default() };
        let inherited = self.find(&base).cloned().unwrap_or_else(fresh);
        self.stage = Stage { name: words.get(2).cloned(), has_own_command: false, ..inherited };
        Ok(())
    }

    fn declare_arguments(&mut self, rest: &str) -> Result<(), ErrorKind> {
        for word in self.words(rest)? {
            let flat = Flat::new(&word);
            let sign = flat.text.find('=');
            let name = &flat.text[..sign.unwrap_or(flat.text.len())];
            let default = sign.map(|sign| flat.slice(sign + 1..flat.text.len()));
            let global = || self.earlier.first()?.args.get(name).cloned();
            if let Some(value) = self.build.args.get(name).cloned().or(default).or_else(global) {
                self.stage.args.insert(name.to_owned(), value);
            }
        }
        Ok(())
    }

    fn set_variables(&mut self, rest: &str) -> Result<(), ErrorKind> {
        // The old form `ENV NAME value` has one variable, whose value may have blanks.
        if let Some((name, value)) = rest.split_once(char::is_whitespace).filter(|(name, _)| !name.contains('=')) {
            let value = self.expand(&lex(value.trim(), self.escape, |_| false).concat())?;
            self.stage.image.env.insert(name.to_owned(), value);
            return Ok(());
        }
        for word in self.words(rest)? {
            let flat = Flat::new(&word);
            if let Some(sign) = flat.text.find('=') {
                self.stage.image.env.insert(flat.text[..sign].to_owned(), flat.slice(sign + 1..flat.text.len()));
            }
        }
        Ok(())
    }

    fn copy(&mut self, rest: &str) -> Result<(), ErrorKind> {
        let operands = without_flags(rest);
        let flags = self.texts(&rest[..rest.len() - operands.len()])?;
        let mut sources = json_words(operands).map_or_else(|| self.texts(operands), Ok)?;
        let Some(target) = sources.pop() else { return Ok(()) };
        let inside = join(self.workdir(), &target);
        let is_folder = target.ends_with(['/', '.']) || inside == self.workdir() || inside.ends_with("bin");
        let from = flags.iter().find_map(|flag| flag.strip_prefix("--from="));
        let stage = from.and_then(|name| self.find(name)).cloned();
        for source in sources.iter().filter(|source| !source.contains("://")) {
            let host = match (&stage, from) {
                (Some(stage), _) => stage.image.built_file(&join(Path::new("/"), source)),
                (None, Some(_)) => None,
                // No path leads out of the context.
                (None, None) => join(Path::new("/"), source).strip_prefix("/").ok().map(|it| join(self.context, it)),
            };
            for host in host.map(matching_files).unwrap_or_default() {
                let copies = &mut self.stage.image.layout.copies;
                // A path that the build has yet to create may be a folder or a file.
                if !is_folder || host.is_dir() || !host.exists() && host.extension().is_none() {
                    copies.push(Mapping { inside: inside.clone(), host: host.clone() });
                }
                if is_folder && !host.is_dir() {
                    copies.push(Mapping { inside: inside.join(base_name(&host.to_string_lossy())), host });
                }
            }
        }
        self.stage.runs.extend(stage.into_iter().flat_map(|stage| stage.runs));
        if self.stage.image.layout.copies.len() > 10 * INSTRUCTIONS_MAX {
            return Err(ErrorKind::TooLarge("the Dockerfile copies more than 20,000 paths"));
        }
        Ok(())
    }

    fn texts(&mut self, text: &str) -> Result<Vec<String>, ErrorKind> {
        Ok(self.words(text)?.iter().map(|word| self.variables.expand(word)).collect())
    }

    fn words(&mut self, text: &str) -> Result<Vec<Template>, ErrorKind> {
        lex(text, self.escape, char::is_whitespace).iter().map(|word| self.expand(word)).collect()
    }

    fn expand(&mut self, word: &str) -> Result<Template, ErrorKind> {
        // A form that only Docker has, such as `${NAME#prefix}`, stays as it is.
        self.substitute(&Template::parse(word).unwrap_or_else(|_| Template::literal(word)))
    }

    /// Replaces the Dockerfile's variables. Their values keep the references of the Compose file.
    fn substitute(&mut self, template: &Template) -> Result<Template, ErrorKind> {
        let mut result = Template::default();
        for part in &template.parts {
            let reference = match part {
                Part::Text(text) => {
                    result.push_text(text);
                    continue;
                }
                Part::Reference(reference) => reference,
            };
            let value = self.stage.image.env.get(&reference.name).or(self.stage.args.get(&reference.name)).cloned();
            let is_empty = value.as_ref().is_some_and(|value| self.variables.expand(value).is_empty());
            let modifier = reference.modifier.as_ref();
            let is_set = value.is_some() && !(is_empty && modifier.is_some_and(|modifier| modifier.empty_is_unset));
            let value = match modifier {
                Some(it) if it.operator == Operator::Default && !is_set => self.substitute(&it.word)?,
                Some(it) if it.operator == Operator::Alternative && is_set => self.substitute(&it.word)?,
                _ => value.unwrap_or_default(),
            };
            self.expanded_bytes += value.to_string().len();
            if self.expanded_bytes > EXPANDED_BYTES_MAX {
                return Err(ErrorKind::TooLarge("the variables of the Dockerfile expand to more than 1 MiB"));
            }
            append(&mut result, &value);
        }
        Ok(result)
    }
}

/// Splits `text` into words, and removes their quotes and escapes. A literal `$` becomes `$$`.
fn lex(text: &str, escape: char, is_separator: impl Fn(char) -> bool) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = String::new();
    let mut quote = None;
    let mut characters = text.chars().filter(|character| *character != '\0').peekable();
    while let Some(character) = characters.next() {
        let can_be_escaped = |next: &char| quote.is_none() || matches!(next, '"' | '$') || *next == escape;
        let escaped = (character == escape && quote != Some('\'')).then(|| characters.next_if(can_be_escaped));
        match (escaped.flatten(), character) {
            (Some('$'), _) => word.push_str("$$"),
            (Some(literal), _) => word.push(literal),
            (None, '$') if quote == Some('\'') => word.push_str("$$"),
            (None, '"' | '\'') if quote.is_none() || quote == Some(character) => quote = quote.xor(Some(character)),
            (None, _) if quote.is_none() && is_separator(character) => words.push(std::mem::take(&mut word)),
            (None, _) => word.push(character),
        }
    }
    words.push(word);
    words.retain(|word| !word.is_empty());
    words
}

pub(crate) fn without_flags(mut text: &str) -> &str {
    while text.starts_with("--") {
        text = text.trim_start_matches(|character: char| !character.is_whitespace()).trim_start();
    }
    text
}

fn json_words(text: &str) -> Option<Vec<String>> {
    serde_json::from_str(text).ok()
}

/// Expands one `*` in the last part of a path. If nothing matches, the pattern stands for a file that is yet to be
/// built.
fn matching_files(pattern: PathBuf) -> Vec<PathBuf> {
    let text = pattern.to_string_lossy().into_owned();
    let Some((prefix, suffix)) = base_name(&text).split_once('*') else { return vec![pattern] };
    let mut found = entries(parent(&pattern));
    found.retain(|path| base_name(&path.to_string_lossy()).strip_prefix(prefix).is_some_and(|it| it.ends_with(suffix)));
    let stands_for_file = found.is_empty() && !suffix.is_empty();
    if stands_for_file { vec![pattern] } else { found }
}
