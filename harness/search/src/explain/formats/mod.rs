//! Exports a run in the formats of other tools. This module runs no checks and no simulation. All data comes from the
//! run record, the history or the captured packets.

pub mod history;
pub mod openmetrics;
pub mod pcap;
pub mod perfetto;
