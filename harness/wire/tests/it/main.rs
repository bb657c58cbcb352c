//! Tests of the observer through its public interface.

mod conversation;
mod fuzz;
mod names;
mod recordings;
mod streams;
