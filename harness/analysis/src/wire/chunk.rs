//! Cuts a chunk into parts. Each cut ends a part that began at the previous cut, so the parts always cover the chunk.

use crate::wire::{ClientPart, Reply, Request, RequestId, ServerPart, Word};

/// The state that lasts between chunks, even if the decoder is replaced.
#[derive(Default)]
pub(crate) struct Progress {
    announced: u64,
    answered: u64,
    /// The client's previous chunk ended with bytes after its last cut.
    has_partial_request: bool,
}

impl Progress {
    fn oldest_unanswered(&self) -> Option<RequestId> {
        (self.answered < self.announced).then_some(RequestId(self.answered))
    }

    /// Marks the oldest unanswered request as answered.
    pub fn answer(&mut self) -> Option<RequestId> {
        let id = self.oldest_unanswered()?;
        self.answered += 1;
        Some(id)
    }
}

/// A chunk, and how much of it a decoder has read.
pub(crate) struct Input<'a> {
    bytes: &'a [u8],
    position: usize,
}

impl<'a> Input<'a> {
    pub fn position(&self) -> usize {
        self.position
    }

    pub fn rest(&self) -> &'a [u8] {
        &self.bytes[self.position..]
    }

    pub fn peek(&self) -> Option<u8> {
        self.rest().first().copied()
    }

    /// Reads as many of the `remaining` bytes as there are, and subtracts their number.
    pub fn take(&mut self, remaining: &mut u64) -> &'a [u8] {
        let rest = self.rest();
        let length = rest.len().min(usize::try_from(*remaining).unwrap_or(usize::MAX));
        self.position += length;
        *remaining -= length as u64;
        &rest[..length]
    }

    pub fn take_rest(&mut self) -> &'a [u8] {
        let rest = self.rest();
        self.position = self.bytes.len();
        rest
    }
}

pub(crate) struct ClientChunk<'a> {
    pub input: Input<'a>,
    last_cut: usize,
    parts: Vec<ClientPart>,
    progress: &'a mut Progress,
}

impl<'a> ClientChunk<'a> {
    pub fn new(bytes: &'a [u8], progress: &'a mut Progress) -> Self {
        Self { input: Input { bytes, position: 0 }, last_cut: 0, parts: Vec::new(), progress }
    }

    /// Whether the next part contains the first byte of its request. Only such a request can be replaced.
    pub fn has_request_start(&self) -> bool {
        !self.progress.has_partial_request
    }

    /// Ends a part that announces `request`.
    pub fn announce(&mut self, request: Request) {
        self.announce_until(self.input.position, request);
    }

    /// Like `announce`, for a decoder that has read beyond the `end` of the part.
    pub fn announce_until(&mut self, end: usize, mut request: Request) {
        request.id = RequestId(self.progress.announced);
        self.progress.announced += 1;
        self.cut(end, Some(request), None);
    }

    /// Ends a part that continues the latest request.
    pub fn continue_request(&mut self, values: Vec<Word>) {
        let latest = self.progress.announced.checked_sub(1).filter(|_| !values.is_empty());
        self.cut(self.input.position, None, latest.map(|id| (RequestId(id), values)));
    }

    /// Ends a part without a request or values.
    pub fn pass(&mut self) {
        self.cut(self.input.position, None, None);
    }

    /// Returns to the last cut, so that another decoder can read the rest.
    pub fn rewind(&mut self) {
        self.input.position = self.last_cut;
    }

    pub fn finish(mut self) -> Vec<ClientPart> {
        if self.last_cut < self.input.bytes.len() {
            self.cut(self.input.bytes.len(), None, None);
            self.progress.has_partial_request = true;
        }
        self.parts
    }

    fn cut(&mut self, end: usize, request: Option<Request>, more_values: Option<(RequestId, Vec<Word>)>) {
        let length = end - self.last_cut;
        self.last_cut = end;
        self.progress.has_partial_request = false;
        if length > 0 || request.is_some() || more_values.is_some() {
            self.parts.push(ClientPart { length, request, more_values });
        }
    }
}

pub(crate) struct ServerChunk<'a> {
    pub input: Input<'a>,
    last_cut: usize,
    parts: Vec<ServerPart>,
    progress: &'a mut Progress,
}

impl<'a> ServerChunk<'a> {
    pub fn new(bytes: &'a [u8], progress: &'a mut Progress) -> Self {
        Self { input: Input { bytes, position: 0 }, last_cut: 0, parts: Vec::new(), progress }
    }

    pub fn has_unanswered(&self) -> bool {
        self.progress.oldest_unanswered().is_some()
    }

    pub fn has_uncut_bytes(&self) -> bool {
        self.last_cut < self.input.bytes.len()
    }

    /// Ends a part that belongs to the reply to the oldest unanswered request, or else is unsolicited.
    pub fn pass(&mut self, is_reply: bool) {
        if self.last_cut < self.input.position {
            self.cut(self.progress.oldest_unanswered().filter(|_| is_reply), None);
        }
    }

    /// Makes the last part unsolicited, because it only asks the client for the rest of its request.
    pub fn mark_interim(&mut self) {
        self.parts.last_mut().filter(|last| last.end.is_none()).into_iter().for_each(|last| last.request = None);
    }

    /// Ends the reply to the oldest unanswered request.
    pub fn end_reply(&mut self, reply: Reply) {
        let request = self.progress.answer();
        self.cut(request, request.map(|_| reply));
    }

    /// Like `end_reply`, but the bytes since the last cut are left for a later reply.
    pub fn skip_reply(&mut self, reply: Reply) {
        if let Some(request) = self.progress.answer() {
            self.parts.push(ServerPart { length: 0, request: Some(request), end: Some(reply) });
        }
    }

    pub fn finish(mut self) -> Vec<ServerPart> {
        self.input.take_rest();
        self.pass(false);
        self.parts
    }

    fn cut(&mut self, request: Option<RequestId>, end: Option<Reply>) {
        let length = self.input.position - self.last_cut;
        self.last_cut = self.input.position;
        match self.parts.last_mut() {
            Some(last) if last.request == request => {
                last.length += length;
                last.end = end;
            }
            _ => self.parts.push(ServerPart { length, request, end }),
        }
    }
}
