//! Fuzzes the parser of definitions files. Every input must be accepted, or rejected with a non-empty error.
#![no_main]

use libfuzzer_sys::fuzz_target;
use warren::node::Definitions;

fuzz_target!(|bytes: &[u8]| {
    if let Err(reason) = Definitions::parse(bytes) {
        assert!(!reason.to_string().trim().is_empty());
    }
});
