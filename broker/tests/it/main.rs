//! Integration tests of Warren's public interfaces.

mod amqp_protocol;
mod closed;
mod cluster;
mod damaged_folder;
mod formats;
mod hibernation;
mod legacy_names;
mod log_end;
mod management;
mod many_queues;
mod memory;
mod operator;
mod planted_bugs;
mod queue_model;
mod silent_nodes;
mod wal_recovery;
