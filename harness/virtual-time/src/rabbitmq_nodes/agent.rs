//! The protocol of the agent in a node's Erlang VM (`agent.erl`), and its client.
//!
//! The agent does what `rabbitmqctl` and the management plugin would do, without their cost. Each message has its
//! length in four bytes, and then a letter. A request and its reply continue with the request's number.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    convert::Infallible,
    io,
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, split},
    sync::{mpsc, oneshot},
};

use crate::{driver::Connection, rabbitmq_nodes::reports::Report};

pub(super) const SOURCE: &str = include_str!("agent.erl");

/// The modules that the agent calls. They would be too slow if they were evaluated.
pub(super) const MODULES: [&str; 8] = [
    ferret_rabbitmq::ra::STEPS_SOURCE,
    include_str!("replicas.erl"),
    include_str!("coverage.erl"),
    include_str!("thresholds.erl"),
    include_str!("state.erl"),
    include_str!("settings.erl"),
    include_str!("effects.erl"),
    include_str!("remaining_work.erl"),
];

pub(super) enum Request<'a> {
    /// Compiles and loads the module with this source.
    Compile(&'a str),
    /// Loads all modules of the broker itself, and of the libraries that serve its clients.
    LoadBroker,
    /// Loads these modules, one on each line.
    LoadModules(&'a str),
    /// Boots RabbitMQ with this node name.
    Boot(&'a str),
    /// Lists all loaded modules.
    ListModules,
    /// Compiles and starts the probe for Ra. The text has its two arguments, and then its source.
    StartProbe(&'a str),
    /// Begins to report the node's service, alarms and members, and lets it monitor its disk.
    WatchStatus,
    /// Begins to report the arguments and policies of the queues, and the other effects of commands.
    WatchDefinitions,
    /// Reports the state of the node and of its queues once, and then the settings with which they run.
    ReportState,
    /// Lists the messages of the node's replicas, as `remaining_work.rs` describes.
    ListRemainingWork,
    /// Lists the node's replicas of Raft groups, as `recovery.rs` describes.
    ListReplicas,
    /// Makes the probe report the node's steps from now on.
    WatchSteps,
    /// Lists the feature flags that the first boot was to leave disabled, and has not.
    ListEnabledFlags,
    /// Begins to report the functions that the node has not called.
    WatchCoverage,
    /// Sets the bytes of the disk that other processes have left for the node.
    SetUsableSpace(&'a str),
    CountRunningNodes,
    ImportDefinitions(&'a str),
    ExportDefinitions,
    /// Passes this JSON text to `survey.erl`, which must have been compiled.
    Survey(&'a str),
    /// Loads RabbitMQ's tools for `programs.erl`, which must have been compiled.
    PrepareForPrograms,
    /// Passes this JSON text to `programs.erl`.
    Order(&'a str),
}

/// Why a request to a node failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AgentError {
    #[error("{reason}")]
    Refused { reason: String },
    #[error("the node did not answer")]
    NoAnswer,
}

pub(super) type Reply = Result<String, AgentError>;

/// A message from the agent.
pub(super) enum Message {
    Reply { number: u32, reply: Reply },
    Report(Report),
}

impl Request<'_> {
    pub fn encode(&self, number: u32) -> Vec<u8> {
        let (letter, payload) = match *self {
            Self::Compile(source) => (b'C', source),
            Self::WatchCoverage => (b'F', ""),
            Self::LoadBroker => (b'A', ""),
            Self::LoadModules(modules) => (b'L', modules),
            Self::Boot(name) => (b'B', name),
            Self::ListModules => (b'M', ""),
            Self::StartProbe(text) => (b'T', text),
            Self::WatchStatus => (b'S', ""),
            Self::WatchDefinitions => (b'P', ""),
            Self::ReportState => (b'V', ""),
            Self::ListRemainingWork => (b'W', ""),
            Self::ListReplicas => (b'H', ""),
            Self::WatchSteps => (b'J', ""),
            Self::ListEnabledFlags => (b'G', ""),
            Self::SetUsableSpace(bytes) => (b'D', bytes),
            Self::CountRunningNodes => (b'N', ""),
            Self::ImportDefinitions(json) => (b'I', json),
            Self::ExportDefinitions => (b'E', ""),
            Self::Survey(json) => (b'Q', json),
            Self::PrepareForPrograms => (b'O', ""),
            Self::Order(json) => (b'O', json),
        };
        let body = [&[letter][..], &number.to_be_bytes(), payload.as_bytes()].concat();
        [&(body.len() as u32).to_be_bytes()[..], &body].concat()
    }
}

impl Message {
    /// Decodes a message without its length.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (letter, rest) = bytes.split_first()?;
        if *letter == b'R' {
            return serde_json::from_slice(rest).ok().map(Self::Report);
        }
        let (number, payload) = rest.split_first_chunk()?;
        let text = String::from_utf8_lossy(payload).into_owned();
        let reply = if *letter == b'+' { Ok(text) } else { Err(AgentError::Refused { reason: text }) };
        Some(Self::Reply { number: u32::from_be_bytes(*number), reply })
    }
}

/// The client of one agent.
pub(super) struct Agent {
    requests: mpsc::UnboundedSender<Vec<u8>>,
    unsent: Cell<Option<mpsc::UnboundedReceiver<Vec<u8>>>>,
    last_number: Cell<u32>,
    waiting: RefCell<BTreeMap<u32, oneshot::Sender<Reply>>>,
}

impl Agent {
    pub fn new() -> Self {
        let (requests, unsent) = mpsc::unbounded_channel();
        Self { requests, unsent: Cell::new(Some(unsent)), last_number: Cell::new(0), waiting: RefCell::default() }
    }

    /// Sends a request. The result does not keep the agent alive, and fails once it is dropped.
    pub fn ask(&self, request: &Request<'_>) -> impl Future<Output = Reply> + use<> {
        let number = self.last_number.get() + 1;
        self.last_number.set(number);
        let (sender, reply) = oneshot::channel();
        if self.requests.send(request.encode(number)).is_ok() {
            self.waiting.borrow_mut().insert(number, sender);
        }
        async { reply.await.unwrap_or(Err(AgentError::NoAnswer)) }
    }

    /// Passes messages until the connection ends.
    pub async fn serve(&self, connection: Connection, on_report: impl Fn(Report)) -> io::Result<Infallible> {
        let mut unsent = self.unsent.take().expect("an agent has one connection");
        let (mut reader, mut writer) = split(connection);
        let send = async {
            loop {
                writer.write_all(&unsent.recv().await.expect("the agent has the sender")).await?;
            }
        };
        let receive = async {
            loop {
                let mut bytes = vec![0; reader.read_u32().await? as usize];
                reader.read_exact(&mut bytes).await?;
                match Message::decode(&bytes) {
                    Some(Message::Report(report)) => on_report(report),
                    Some(Message::Reply { number, reply }) => {
                        // The caller may have stopped waiting.
                        let _ = self.waiting.borrow_mut().remove(&number).map(|sender| sender.send(reply));
                    }
                    None => {}
                }
            }
        };
        tokio::select! {
            biased;
            error = send => error,
            error = receive => error,
        }
    }
}
