//! Facts about other software: one descriptor for each store, and one file for each framework.

pub mod celery;
pub mod dramatiq;
pub mod spring_amqp;
mod stores;

pub use self::stores::{Descriptor, Engine, Store};
