//! Tests of the observer through its public interface.

mod conversation;
mod fuzz;
mod names;
mod opaque;
mod recordings;
mod streams;
