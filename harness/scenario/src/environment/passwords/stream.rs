//! Masks output that is passed on while a command writes it.

use super::Secrets;

/// A secret can arrive in two writes. So this holds back the end of a write if a secret begins like that.
pub struct MaskedStream {
    secrets: Secrets,
    held: Vec<u8>,
}

impl MaskedStream {
    pub fn new(secrets: Secrets) -> Self {
        Self { secrets, held: Vec::new() }
    }

    /// Returns the bytes that can be passed on.
    pub fn write(&mut self, bytes: &[u8]) -> Vec<u8> {
        self.held.extend_from_slice(bytes);
        let unfinished = self.secrets.unfinished(&self.held).unwrap_or(self.held.len());

        // A secret that is complete must stay in one piece.
        let places = self.secrets.find(&self.held);
        let around = places.iter().find(|place| place.start < unfinished && unfinished < place.end);
        let rest = self.held.split_off(around.map_or(unfinished, |place| place.start));

        let masked = self.finish();
        self.held = rest;
        masked
    }

    /// Returns the bytes that were held back.
    pub fn finish(&mut self) -> Vec<u8> {
        self.secrets.mask_bytes(&std::mem::take(&mut self.held))
    }
}
