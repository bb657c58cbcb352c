//! Collects the output of a process as lines of text, in bounded memory.

use std::{collections::VecDeque, mem, rc::Rc, sync::Arc};

use ferret_analysis::ledger::recording::Time;
use ferret_engine::progress::monitor::{Monitor, Notice};
use ferret_record::{OutputLine, QuotedOutput};
use ferret_scenario::{environment::passwords::Secrets, text::visible::escape_line};

/// The first and the last lines of each process are kept.
const HEAD_LINES: usize = 200;
const TAIL_LINES: usize = 800;
const LINE_CHARS_MAX: usize = 500;
/// More than a kept line, so that a secret is masked before the line is cut.
const LINE_BYTES_MAX: usize = 4_096;

#[derive(Default)]
pub struct Output {
    secrets: Rc<Secrets>,
    lines: VecDeque<RawLine>,
    omitted: u64,
    partial: RawLine,
    /// A text that the process has not printed yet.
    pub awaited: Option<String>,
    pub writes: u64,
    pub echo: Option<Echo>,
}

/// Receives each line as soon as it is complete.
pub struct Echo {
    pub process: String,
    pub monitor: Arc<Monitor>,
}

#[derive(Default)]
struct RawLine {
    /// When the last of its bytes arrived.
    at: Time,
    bytes: Vec<u8>,
}

impl Output {
    pub fn new(secrets: &Rc<Secrets>) -> Self {
        Self { secrets: Rc::clone(secrets), ..Self::default() }
    }

    pub fn write(&mut self, now: Time, bytes: &[u8]) {
        self.writes += 1;
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            let RawLine { at, bytes: line } = &mut self.partial;
            *at = now;
            line.extend_from_slice(&part[..part.len().min(LINE_BYTES_MAX - line.len())]);
            self.awaited.take_if(|text| without_styles(line).contains(text.as_str()));
            if part.ends_with(b"\n") {
                self.end_line();
            }
        }
    }

    pub fn end_line(&mut self) {
        if !self.partial.bytes.is_empty() {
            if let Some(Echo { process, monitor }) = &self.echo {
                monitor.notify(Notice::Output { process: process.clone(), line: self.shown_at_once(&self.partial) });
            }
            self.lines.push_back(mem::take(&mut self.partial));
        }
        if self.lines.len() > HEAD_LINES + TAIL_LINES {
            self.lines.remove(HEAD_LINES);
            self.omitted += 1;
        }
    }

    /// Returns the lines without control characters and secrets.
    pub fn lines(&self) -> Vec<OutputLine> {
        let partial = Some(&self.partial).filter(|line| !line.bytes.is_empty());
        let mut lines: Vec<OutputLine> = self.lines.iter().chain(partial).map(|line| self.printable(line)).collect();
        if self.omitted > 0 {
            let text = format!("[{} lines omitted]", ferret_record::grouped(self.omitted));
            lines.insert(HEAD_LINES, OutputLine { at_ns: lines[HEAD_LINES].at_ns, text });
        }
        lines
    }

    /// Returns the last complete line that is not blank. An incomplete line may end with a part of a secret.
    pub fn last_line(&self) -> Option<String> {
        self.lines.iter().rev().map(|line| self.shown_at_once(line)).find(|text| !text.is_empty())
    }

    /// Returns a line for the terminal, during the run.
    fn shown_at_once(&self, line: &RawLine) -> String {
        self.masked(line, Secrets::mask_all_tokens).text
    }

    /// Returns a line for the results, which are masked again at the end of the run.
    fn printable(&self, line: &RawLine) -> OutputLine {
        self.masked(line, Secrets::mask)
    }

    fn masked(&self, RawLine { at, bytes }: &RawLine, mask: fn(&Secrets, &str) -> String) -> OutputLine {
        // The ellipsis also lets `mask` find a secret that the cut has split.
        let ellipsis = if bytes.len() == LINE_BYTES_MAX { "…" } else { "" };
        let text = format!("{}{ellipsis}", without_styles(bytes).trim_end());
        let text = mask(&self.secrets, &text).replace('\t', "    ");

        let cut = text.char_indices().nth(LINE_CHARS_MAX).map(|(end, _)| format!("{}…", &text[..end]));
        OutputLine { at_ns: *at, text: escape_line(&cut.unwrap_or(text)) }
    }

    /// Returns the last lines that are not empty.
    pub fn tail(&self) -> QuotedOutput {
        const SHOWN: usize = 12;
        let lines = self.lines().into_iter().map(|line| line.text).filter(|text| !text.is_empty()).collect();
        let mut output = QuotedOutput { lines, is_tail: false };
        output.keep_last(SHOWN);
        output
    }
}

/// Decodes a line, and removes the escape sequences for colours.
fn without_styles(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    let mut parts = text.split("\x1b[");
    let first = parts.next();
    let rest = parts.flat_map(|part| {
        match part.trim_start_matches(|c: char| c.is_ascii_digit() || c == ';').strip_prefix('m') {
            Some(text) => ["", text],
            None => ["\x1b[", part],
        }
    });
    first.into_iter().chain(rest).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_keeps_its_first_and_last_lines() {
        let mut output = Output::default();
        (0..5_000).for_each(|number| output.write(number, format!("{number}\n").as_bytes()));
        output.write(5_000, &vec![b'x'; 1 << 20]);
        let lines = output.lines();
        assert_eq!([0, 200, 1_000].map(|index| &*lines[index].text), ["0", "[4,000 lines omitted]", "4999"]);
        assert_eq!(lines[1_001].text.chars().count(), LINE_CHARS_MAX + 1);
    }

    #[test]
    fn output_becomes_plain_text_without_passwords() {
        let mut output = Output::default();
        output.write(0, b"\x1b[31mred\x1b[0m amqp://app:hun");
        assert_eq!(output.last_line(), None);

        output.write(1, b"ter2@host \x1b[2J\x07\xff\r\n");
        let text = &output.lines()[0].text;
        assert!(text.starts_with("red amqp://app:PASSWORD@host") && !text.contains(char::is_control), "{text}");
    }
}
