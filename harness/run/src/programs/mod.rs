//! Short sequential programs of AMQP requests and commands. `ferret gate --against` runs each on two brokers.
//!
//! A program has no expected result: the other broker is the oracle.
//!
//! - `program` has the steps and their text, and `options` what each step takes.
//! - `setup` has the clusters on which programs run.
//! - `generate` draws programs.
//! - `client` runs one in a separate virtual host, and writes a `transcript`.
//! - `operator` is what the client asks of the nodes, and `warren` answers that for Warren.

mod client;
mod generate;
mod operator;
mod options;
mod program;
mod setup;
mod transcript;
mod warren;

pub use self::{
    client::{Finished, run_program},
    generate::{Features, programs_of_seed},
    operator::{Answer, NodeLines, Operator, Order},
    program::{Program, Step, SyntaxError, Verb},
    setup::{Setup, Store},
    transcript::{Observed, ObservedKind, Source, Transcript},
    warren::WarrenOperator,
};
