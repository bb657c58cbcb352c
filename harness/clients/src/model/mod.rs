//! The model client, which runs short random exercises and compares each answer with a sequential model.
//!
//! Each exercise has a new virtual host and sends one request at a time, to random nodes. Its right answers therefore
//! follow from its own requests. A fault can change them, for example by requeueing a message. So an exercise that
//! fails during a fault is excused, and may be repeated after the heal.
//!
//! A *long* exercise builds its state at the start of the run, and continues after the heal.
//!
//! An unanswered request is excused in a run with chaos points, heavy packet loss, or a disk or memory limit, because
//! each can delay any answer. So is an exercise that is unfinished at the final drain. An exercise makes hundreds of
//! requests, so a slow network or disk needs a long `duration`.

mod access;
pub(crate) mod client;
pub(crate) mod connection;
mod consumers;
mod context;
mod disturbances;
pub(crate) mod draws;
mod expiry;
mod limits;
mod refusals;
mod requests;
mod routing;
mod transient;

pub use self::disturbances::Disturbances;
use self::{client::ModelClient, context::Context};

/// The names of the client's virtual hosts begin with this.
pub const VHOST_PREFIX: &str = "ferret-model-";
type Result<T = ()> = std::result::Result<T, Error>;

#[derive(Debug)]
enum Error {
    /// The answer differs from the model.
    Wrong(String),
    /// The answer differs from the model, and the exercise has ruled out that a fault is the cause.
    Inexcusable(String),
    /// The broker closed the channel or the connection with this code and text.
    Refused(u16, String),
    NoAnswer(String),
    /// The exercise cannot continue, although the broker did nothing wrong.
    Abandoned,
}

fn expect<T: PartialEq + std::fmt::Debug>(what: &str, actual: T, expected: T) -> Result {
    match actual == expected {
        true => Ok(()),
        false => Err(Error::Wrong(format!("{what} was {actual:?} instead of {expected:?}"))),
    }
}

/// The reply code of a request that succeeded.
const OK: u16 = 200;

fn expect_code<T>(result: Result<T>, expected: u16) -> Result {
    match result {
        Ok(_) => expect("the reply code", OK, expected),
        Err(Error::Refused(code, _)) if expected != OK => expect("the reply code", code, expected),
        Err(error) => Err(error),
    }
}
