//! The broker's defaults that scenarios and checkers also depend on.

use std::time::Duration;

/// How long a consumer may hold a delivery without settling it. RabbitMQ has the same default.
pub const CONSUMER_TIMEOUT: Duration = Duration::from_secs(1800);

/// The bytes of operations that may wait for one queue before its publishers get backpressure.
pub const BACKLOG_MAX: usize = 8 << 20;

/// The smallest memory limit for messages that an operator may set, in bytes.
pub const CONTENTS_MAX_LEAST: u64 = 1 << 20;

/// The size at which a page file takes no more pages.
pub const PAGE_FILE_BYTES: u64 = 16 << 20;
