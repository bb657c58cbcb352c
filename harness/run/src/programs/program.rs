//! A program, and its text with one step on each line.
//!
//! ```text
//! c1 queue.declare q1 x-queue-type=quorum
//! rabbitmqctl set_policy p q1 max-length=2 --apply-to=queues
//! c1 basic.publish q1 id=1 count=3
//! ```
//!
//! Every step has the same parts, so a shrinker can remove an option without knowing it. A step without options is the
//! most ordinary request of its kind.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::programs::{
    Setup,
    options::{Values, values_of},
};

/// A generated program has about 30 steps. The limit keeps an edited one from running for hours.
const STEPS_MAX: usize = 1_000;
pub(crate) const CLIENTS_MAX: u8 = 9;
/// AMQP sends names and keys as short strings.
const NAME_BYTES_MAX: usize = 255;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "StoredProgram", into = "StoredProgram")]
pub struct Program {
    pub setup: Setup,
    pub steps: Vec<Step>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Step {
    /// Each client has one connection with one channel. 0 if the step is not a client's.
    pub client: u8,
    pub verb: Verb,
    /// The names of queues and exchanges, or the command and its arguments.
    pub words: Vec<String>,
    /// A flag has the value `true`.
    pub options: BTreeMap<String, Json>,
}

macro_rules! verbs {
    ($($(#[$doc:meta])* $verb:ident $name:literal $words:literal,)+) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Verb { $($(#[$doc])* $verb,)+ }

        impl Verb {
            pub(crate) const ALL: &[Self] = &[$(Self::$verb,)+];

            pub fn name(self) -> &'static str {
                match self { $(Self::$verb => $name,)+ }
            }

            /// Returns the number of words that a step needs.
            fn words_min(self) -> usize {
                match self { $(Self::$verb => $words,)+ }
            }
        }
    };
}

verbs! {
    Connect "connection.open" 0,
    Disconnect "connection.close" 0,
    /// The client's socket closes without a word.
    Abort "connection.abort" 0,
    CloseChannel "channel.close" 0,
    Flow "channel.flow" 0,
    DeclareQueue "queue.declare" 1,
    DeleteQueue "queue.delete" 1,
    Purge "queue.purge" 1,
    /// The words are the queue and the exchange.
    Bind "queue.bind" 2,
    Unbind "queue.unbind" 2,
    DeclareExchange "exchange.declare" 1,
    DeleteExchange "exchange.delete" 1,
    /// The words are the destination and the source.
    BindExchange "exchange.bind" 2,
    UnbindExchange "exchange.unbind" 2,
    /// The word is the routing key.
    Publish "basic.publish" 1,
    Get "basic.get" 1,
    Consume "basic.consume" 1,
    Cancel "basic.cancel" 1,
    Qos "basic.qos" 0,
    /// It settles the oldest delivery that the client holds, if there is one. So do the next two.
    Ack "basic.ack" 0,
    Nack "basic.nack" 0,
    Reject "basic.reject" 0,
    Recover "basic.recover" 0,
    SelectTransactions "tx.select" 0,
    Commit "tx.commit" 0,
    Rollback "tx.rollback" 0,
    Wait "wait" 0,
    /// Ends an Erlang process. The words are its role, and the queue if it has one.
    Kill "kill" 1,
    /// Changes settings of the running nodes.
    Set "set" 0,
    /// An option that begins with `--` is a flag. The others form a JSON object, which is the last argument.
    Ctl "rabbitmqctl" 1,
    Queues "rabbitmq-queues" 1,
    Streams "rabbitmq-streams" 1,
    Diagnostics "rabbitmq-diagnostics" 1,
    Upgrade "rabbitmq-upgrade" 1,
}

impl Verb {
    pub(crate) fn is_tool(self) -> bool {
        matches!(self, Self::Ctl | Self::Queues | Self::Streams | Self::Diagnostics | Self::Upgrade)
    }

    fn is_of_client(self) -> bool {
        !self.is_tool() && !matches!(self, Self::Wait | Self::Kill | Self::Set)
    }
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum SyntaxError {
    #[error("the program has no step")]
    Empty,
    #[error("a program can have at most {STEPS_MAX} steps")]
    TooLong,
    #[error("step {0} has a quote that is not closed")]
    Quote(usize),
    #[error("step {step} has the unknown request `{verb}`")]
    UnknownVerb { step: usize, verb: String },
    #[error("step {0}: an AMQP request begins with a client from c1 to c{CLIENTS_MAX}, and no other step does")]
    Client(usize),
    #[error("step {step}: `{verb}` lacks a name")]
    MissingWord { step: usize, verb: &'static str },
    #[error("step {step}: `{option}` must be a whole number up to {limit}")]
    TooLarge { step: usize, option: String, limit: u64 },
    #[error("step {step}: `{verb}` takes no further name, but has `{word}`. An option is written as `key=value`")]
    FurtherWord { step: usize, verb: &'static str, word: String },
    #[error("step {step}: `{verb}` has no option `{option}`")]
    UnknownOption { step: usize, verb: &'static str, option: String },
    #[error("step {step}: `{option}` can only be `true`. Leave it out for the opposite")]
    NotTrue { step: usize, option: String },
    #[error("step {0} has a name or a value of more than {NAME_BYTES_MAX} bytes")]
    LongName(usize),
}

impl Program {
    /// # Errors
    /// At the first step that cannot be read.
    pub fn parse(setup: Setup, text: &str) -> Result<Self, SyntaxError> {
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        let steps: Vec<Step> =
            (1..).zip(lines).map(|(step, line)| Step::parse(step, line)).collect::<Result<_, _>>()?;
        match steps.len() {
            0 => Err(SyntaxError::Empty),
            1..=STEPS_MAX => Ok(Self { setup, steps }),
            _ => Err(SyntaxError::TooLong),
        }
    }
}

impl Step {
    pub(crate) fn new(client: u8, verb: Verb, words: &[&str]) -> Self {
        Self { client, verb, words: words.iter().map(|word| (*word).to_owned()).collect(), options: BTreeMap::new() }
    }

    /// Adds the entries of a JSON object as options.
    pub(crate) fn with(mut self, options: Json) -> Self {
        if let Json::Object(options) = options {
            self.options.extend(options);
        }
        self
    }

    pub fn has(&self, option: &str) -> bool {
        self.options.contains_key(option)
    }

    pub(crate) fn number(&self, option: &str) -> Option<u64> {
        self.options.get(option)?.as_u64()
    }

    /// Returns the value of an option. A number becomes its digits.
    pub(crate) fn text(&self, option: &str) -> Option<String> {
        self.options.get(option).map(plain)
    }

    /// Returns the verb, or the command of a tool.
    pub fn request(&self) -> &str {
        if self.verb.is_tool() { &self.words[0] } else { self.verb.name() }
    }

    fn parse(step: usize, line: &str) -> Result<Self, SyntaxError> {
        let mut words = shlex::split(line).ok_or(SyntaxError::Quote(step))?.into_iter().peekable();
        let client_of = |word: &str| word.strip_prefix('c')?.parse::<u8>().ok();
        let client = words.next_if(|word| client_of(word).is_some()).and_then(|word| client_of(&word));

        let name = words.next().unwrap_or_default();
        let Some(&verb) = Verb::ALL.iter().find(|verb| verb.name() == name) else {
            return Err(SyntaxError::UnknownVerb { step, verb: name });
        };
        if verb.is_of_client() != client.is_some_and(|client| (1..=CLIENTS_MAX).contains(&client)) {
            return Err(SyntaxError::Client(step));
        }

        let mut parsed = Self::new(client.unwrap_or(0), verb, &[]);
        for word in words {
            match word.split_once('=').filter(|(key, _)| !key.is_empty() && !key.contains([' ', '('])) {
                Some((key, value)) => {
                    let value = serde_json::from_str(value).unwrap_or_else(|_| value.into());
                    parsed.options.insert(key.to_owned(), value);
                }
                None => parsed.words.push(word),
            }
        }
        parsed.check(step)?;
        Ok(parsed)
    }

    fn check(&self, step: usize) -> Result<(), SyntaxError> {
        if self.words.len() < self.verb.words_min() {
            return Err(SyntaxError::MissingWord { step, verb: self.verb.name() });
        }
        let words_max = self.verb.words_min() + usize::from(self.verb == Verb::Kill);
        if let Some(word) = self.words.get(words_max).filter(|_| !self.verb.is_tool()) {
            return Err(SyntaxError::FurtherWord { step, verb: self.verb.name(), word: word.clone() });
        }

        for (option, value) in &self.options {
            let option = option.clone();
            match values_of(self.verb, &option) {
                None => return Err(SyntaxError::UnknownOption { step, verb: self.verb.name(), option }),
                Some(values) if values.contains(value) => {}
                Some(Values::UpTo(limit)) => return Err(SyntaxError::TooLarge { step, option, limit }),
                Some(_) => return Err(SyntaxError::NotTrue { step, option }),
            }
        }

        let values = self.options.iter().flat_map(|(key, value)| [key.clone(), plain(value)]);
        let mut names = self.words.iter().cloned().chain(values);
        if self.verb.is_of_client() && names.any(|name| name.len() > NAME_BYTES_MAX) {
            return Err(SyntaxError::LongName(step));
        }
        Ok(())
    }
}

fn plain(value: &Json) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Quotes a word only if a line could not have it otherwise.
fn quoted(word: &str) -> String {
    let needs_quotes = word.is_empty() || word.starts_with('#') || word.contains([' ', '"', '\'', '\\']);
    if needs_quotes { format!("'{}'", word.replace('\'', r"'\''")) } else { word.to_owned() }
}

impl fmt::Display for Step {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.client > 0 {
            write!(formatter, "c{} ", self.client)?;
        }
        formatter.write_str(self.verb.name())?;
        for word in &self.words {
            write!(formatter, " {}", quoted(word))?;
        }

        for (key, value) in &self.options {
            // A text such as "100" keeps its quotes, so that it is not read as a number.
            let is_ambiguous = value.as_str().is_some_and(|text| serde_json::from_str::<Json>(text).is_ok());
            let text = if is_ambiguous { value.to_string() } else { plain(value) };
            write!(formatter, " {key}={}", quoted(&text))?;
        }
        Ok(())
    }
}

impl fmt::Display for Program {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.steps.iter().try_for_each(|step| writeln!(formatter, "{step}"))
    }
}

#[derive(Serialize, Deserialize)]
struct StoredProgram {
    cluster: Setup,
    steps: String,
}

impl From<Program> for StoredProgram {
    fn from(program: Program) -> Self {
        Self { cluster: program.setup, steps: program.to_string() }
    }
}

impl TryFrom<StoredProgram> for Program {
    type Error = SyntaxError;

    fn try_from(stored: StoredProgram) -> Result<Self, SyntaxError> {
        Self::parse(stored.cluster, &stored.steps)
    }
}

#[cfg(test)]
mod tests {
    use ferret_clients::Draws;

    use super::*;
    use crate::programs::{Features, programs_of_seed};

    #[test]
    fn each_generated_program_is_read_back_from_its_text() {
        for program in (0..200).flat_map(|seed| programs_of_seed(seed, Features::OfRabbitMq)) {
            assert_eq!(Program::parse(program.setup, &program.to_string()).as_ref(), Ok(&program), "{program}");
        }
    }

    #[test]
    fn a_wrong_step_is_named() {
        let error = |text| Program::parse(Setup::OneNode, text).expect_err("it is wrong");
        assert_eq!(error("# nothing"), SyntaxError::Empty);
        assert_eq!(error("wait\nbasic.get q"), SyntaxError::Client(2));
        assert_eq!(error("c1 queue.bind q"), SyntaxError::MissingWord { step: 1, verb: "queue.bind" });
        assert_eq!(error("c1 basic.got q"), SyntaxError::UnknownVerb { step: 1, verb: "basic.got".to_owned() });
        assert!(matches!(error("wait ms=-1"), SyntaxError::TooLarge { limit: 3_600_000, .. }));
    }

    #[test]
    fn an_option_that_would_be_ignored_is_refused() {
        let error = |text| Program::parse(Setup::OneNode, text).expect_err("it is wrong");
        assert!(matches!(error("c1 basic.publish q priorty=2"), SyntaxError::UnknownOption { .. }));
        assert!(matches!(error("c1 queue.declare q durable=false"), SyntaxError::UnknownOption { .. }));
        assert!(matches!(error("c1 basic.nack requeue=false"), SyntaxError::NotTrue { .. }));
        assert!(matches!(error("wait 500"), SyntaxError::FurtherWord { .. }));
    }

    #[test]
    fn a_damaged_text_is_refused_or_printed_as_it_was_read() {
        let draws = Draws::new(1);
        for program in programs_of_seed(1, Features::OfRabbitMq) {
            let mut text: Vec<char> = program.to_string().chars().collect();
            for _ in 0..3 {
                *draws.any(&mut text) = draws.pick(&['\'', '"', ' ', '=', '\n', 'é', '9']);
            }
            if let Ok(read) = Program::parse(program.setup, &String::from_iter(text)) {
                assert!(read.steps.iter().all(|step| step.words.len() >= step.verb.words_min()));
            }
        }
    }
}
