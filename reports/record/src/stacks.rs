//! The stacks of an application's processes, which a replay of a failed run has taken.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The functions that wait for input or for a timer, in lower case.
const IDLE_FUNCTIONS: [&str; 8] = ["accept", "poll", "read", "readexactly", "readinto", "recv", "select", "sleep"];

/// The stacks of one process and its descendants at one instant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProcessStacks {
    pub process: String,
    /// The fault that began at this instant, as an index into the run's `faults`. Absent for the end of the run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<u32>,
    pub at_ns: u64,
    /// Stacks with frames of the application come first.
    pub stacks: Vec<Stack>,
    /// Why stacks are missing or inexact.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// The threads or tasks that have the same frames.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Stack {
    pub kind: StackKind,
    /// One for each thread or task. A name can be empty.
    pub names: Vec<String>,
    /// Whether the thread has just written to a socket, and has executed nothing since.
    pub is_writing: bool,
    /// Innermost first.
    pub frames: Vec<StackFrame>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum StackKind {
    Thread,
    /// A task of asyncio, with all that it awaits.
    Task,
    Greenlet,
    Goroutine,
}

/// A function call. It displays as `billing.py:18 in bill`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StackFrame {
    pub function: String,
    /// Relative to the application's folder if the file is there. The path of a library begins with its package.
    pub file: String,
    /// 0 if it is unknown.
    pub line: u32,
    pub origin: FrameOrigin,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum FrameOrigin {
    Application,
    Library,
    /// The standard library of the language.
    Runtime,
}

impl ProcessStacks {
    pub fn new(process: String, fault: Option<u32>, at_ns: u64) -> Self {
        Self { process, fault, at_ns, stacks: Vec::new(), notes: Vec::new() }
    }
}

impl Stack {
    pub fn new(kind: StackKind, name: String, is_writing: bool) -> Self {
        Self { kind, names: vec![name], is_writing, frames: Vec::new() }
    }

    /// Returns the innermost frame of the application.
    pub fn own_frame(&self) -> Option<&StackFrame> {
        self.frames.iter().find(|frame| frame.origin == FrameOrigin::Application)
    }

    /// Returns the innermost frame of a library, unless that has called the application.
    pub fn library_frame(&self) -> Option<&StackFrame> {
        let frame = self.frames.iter().find(|frame| frame.origin != FrameOrigin::Runtime);
        frame.filter(|frame| frame.origin == FrameOrigin::Library)
    }

    /// Returns whether only a library's code waits, for input or for a timer. Every client has such loops.
    pub fn is_idle_loop(&self) -> bool {
        let of_runtime = self.frames.iter().take_while(|frame| frame.origin == FrameOrigin::Runtime).count();
        let is_idle = |frame: &StackFrame| {
            let name = frame.function.rsplit('.').next().unwrap_or_default().to_lowercase();
            IDLE_FUNCTIONS.contains(&name.as_str()) || frame.function.contains("Queue.")
        };
        self.own_frame().is_none() && !self.is_writing && self.frames.iter().take(of_runtime + 1).any(is_idle)
    }
}

impl StackKind {
    pub fn noun(self) -> &'static str {
        match self {
            Self::Thread => "thread",
            Self::Task => "task",
            Self::Greenlet => "greenlet",
            Self::Goroutine => "goroutine",
        }
    }
}

impl fmt::Display for StackFrame {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { function, file, line, .. } = self;
        match line {
            0 => write!(formatter, "{file} in {function}"),
            _ => write!(formatter, "{file}:{line} in {function}"),
        }
    }
}
