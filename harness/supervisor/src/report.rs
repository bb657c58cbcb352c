//! Collects the events and caveats for the caller of the supervisor.

use std::{collections::BTreeSet, mem};

use serde::{Deserialize, Serialize};

use crate::{Event, ProcessId, assertions::AssertionWrites};

/// The greatest length of the lists of caveats, outside addresses and late wake-ups.
pub(crate) const NOTES_MAX: usize = 32;
/// A step returns once it has collected this many bytes of output.
const OUTPUT_BYTES_MAX: usize = 256 * 1024;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    events: Vec<Event>,
    /// The size of the output in `events`.
    output_bytes: usize,
    ends_step: bool,
    caveats: BTreeSet<String>,
    pub assertions: AssertionWrites,
}

impl Report {
    pub fn push(&mut self, event: Event) {
        self.events.push(event);
    }

    /// Adds a command's output, and ends the step if much has accumulated.
    pub fn push_output(&mut self, command: ProcessId, bytes: Vec<u8>) {
        self.output_bytes += bytes.len();
        self.ends_step |= self.output_bytes >= OUTPUT_BYTES_MAX;
        match self.events.last_mut() {
            _ if bytes.is_empty() => {}
            Some(Event::Output(id, earlier)) if *id == command => earlier.extend(bytes),
            _ => self.events.push(Event::Output(command, bytes)),
        }
    }

    /// Returns whether the last event is as much output of `command` as a step may have.
    pub fn has_much_output(&self, command: ProcessId) -> bool {
        matches!(self.events.last(), Some(Event::Output(id, bytes)) if *id == command && bytes.len() >= OUTPUT_BYTES_MAX)
    }

    /// Adds the output and the caveats of an image, which has become `command`.
    pub fn adopt(&mut self, image: &Self, command: ProcessId) {
        for event in &image.events {
            if let Event::Output(_, bytes) = event {
                self.push_output(command, bytes.clone());
            }
        }
        image.caveats.iter().for_each(|caveat| self.add_caveat(caveat.clone()));
    }

    /// Makes the step return before any thread runs again.
    pub fn end_step(&mut self) {
        self.ends_step = true;
    }

    pub fn ends_step(&self) -> bool {
        self.ends_step
    }

    /// Returns the events of the step, and prepares for the next one.
    pub fn finish_step(&mut self) -> Vec<Event> {
        self.output_bytes = 0;
        self.ends_step = false;
        mem::take(&mut self.events)
    }

    /// Records a likely source of a difference between two runs.
    pub fn add_caveat(&mut self, caveat: String) {
        if self.caveats.len() < NOTES_MAX {
            self.caveats.insert(caveat);
        }
    }

    pub fn caveats(&self) -> Vec<String> {
        self.caveats.iter().cloned().collect()
    }
}
