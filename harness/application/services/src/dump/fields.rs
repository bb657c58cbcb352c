//! Takes the fields of a binary message from its front. A message that is too short is an error, never a panic.

use super::ReadError;

pub(super) struct Fields<'a>(pub &'a [u8]);

impl<'a> Fields<'a> {
    pub fn bytes(&mut self, length: usize) -> Result<&'a [u8], ReadError> {
        self.0.split_off(..length).ok_or(ReadError::Malformed)
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], ReadError> {
        self.bytes(N)?.try_into().map_err(|_| ReadError::Malformed)
    }

    pub fn byte(&mut self) -> Result<u8, ReadError> {
        Ok(self.bytes(1)?[0])
    }

    /// Takes a string that ends with NUL.
    pub fn c_string(&mut self) -> Result<String, ReadError> {
        let length = self.0.iter().position(|byte| *byte == 0).ok_or(ReadError::Malformed)?;
        Ok(String::from_utf8_lossy(&self.bytes(length + 1)?[..length]).into_owned())
    }
}
