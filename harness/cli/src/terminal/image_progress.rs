//! Shows the progress of downloading and unpacking images on standard error.
//!
//! A terminal gets one line, which is rewritten. A log gets a line for each step.

use std::{
    cell::RefCell,
    io::{self, IsTerminal},
};

use ferret_app::{
    images::{Progress, Step, Store},
    set_image_loader,
};
use ferret_record::size;
use ferret_scenario::text::visible::escape_line;

use crate::{Interrupt, Streams, Style};

const CLEAR_LINE: &str = "\r\x1b[K";
/// A long step gets another line in a log after this many bytes.
const LOG_INTERVAL_BYTES: u64 = 100 << 20;

/// Makes each command show the progress of the images that its scenarios load, and stop that at an interrupt.
pub(crate) fn show_for_runs(interrupt: Interrupt) {
    set_image_loader(Box::new(move |wanted| {
        let interrupt = interrupt.clone();
        let store = Store::of_user()?.interrupted_by(move || interrupt.asked());
        let mut streams = Streams {
            out: &mut io::sink(),
            err: &mut io::stderr(),
            out_style: Style::PLAIN,
            err_style: Style::of_stderr(),
            progress: io::stderr().is_terminal(),
        };
        with_image_progress(&mut streams, |progress| store.load(wanted, progress))
    }));
}

/// Calls `work` with the callback that `Store::load` takes, and clears the line afterwards.
pub(crate) fn with_image_progress<T>(streams: &mut Streams<'_>, work: impl FnOnce(&dyn Fn(Progress)) -> T) -> T {
    let display = RefCell::new(Display { streams, shown: None });
    // If the stream is closed, the error cannot be reported.
    let result = work(&|progress| _ = display.borrow_mut().show(progress));

    let Display { streams, shown } = display.into_inner();
    if streams.progress && shown.is_some() {
        let _ = write!(streams.err, "{CLEAR_LINE}").and_then(|()| streams.err.flush());
    }
    result
}

struct Display<'a, 'b> {
    streams: &'a mut Streams<'b>,
    shown: Option<Progress>,
}

impl Display<'_, '_> {
    fn show(&mut self, progress: Progress) -> io::Result<()> {
        let Streams { err, err_style, progress: is_terminal, .. } = &mut *self.streams;
        let line = format!("{}: {}", escape_line(&progress.image), describe(&progress));

        if progress.step == Step::UsingEarlierCopy {
            let clear_line = if *is_terminal { CLEAR_LINE } else { "" };
            writeln!(err, "{clear_line}{}", err_style.warning(&format!("warning: {line}")))?;
        } else if *is_terminal {
            // A line that wraps cannot be rewritten. Its end has the numbers, so its start is cut.
            let width =
                terminal_size::terminal_size_of(io::stderr()).map_or(err_style.width, |(width, _)| width.0.into());
            let excess = (line.chars().count() + 1).saturating_sub(width);
            write!(err, "{CLEAR_LINE}{}", line.chars().skip(excess).collect::<String>())?;
        } else if self.shown.as_ref().is_none_or(|shown| needs_log_line(shown, &progress)) {
            writeln!(err, "{line}")?;
        }

        self.shown = Some(progress);
        err.flush()
    }
}

fn needs_log_line(previous: &Progress, progress: &Progress) -> bool {
    previous.image != progress.image
        || previous.step != progress.step
        || previous.bytes_done / LOG_INTERVAL_BYTES != progress.bytes_done / LOG_INTERVAL_BYTES
}

fn describe(progress: &Progress) -> String {
    let action = match progress.step {
        Step::Waiting => "waiting for another command".to_owned(),
        Step::Saving { engine } => format!("copying from {engine}"),
        Step::UsingEarlierCopy => {
            "Docker or Podman did not answer, so Ferret uses its earlier copy, which may be out of date".to_owned()
        }
        Step::Decompressing => "decompressing".to_owned(),
        Step::Connecting => "contacting the registry".to_owned(),
        Step::RateLimited { pause } => format!("waiting {} s for the registry's rate limit", pause.as_secs_f32()),
        Step::Downloading { layer, layers } => format!("downloading layer {layer} of {layers}"),
        Step::Unpacking { layer, layers } => format!("unpacking layer {layer} of {layers}"),
        Step::Flattening => "joining the layers".to_owned(),
    };

    match (progress.bytes_done * 100).checked_div(progress.bytes_total) {
        None => action,
        Some(0) => format!("{action} ({})", size(progress.bytes_total)),
        Some(percent) => format!("{action} ({percent} % of {})", size(progress.bytes_total)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn show_download(is_terminal: bool) -> String {
        let mut err = Vec::new();
        let style = Style::PLAIN;
        let mut streams =
            Streams { out: &mut io::sink(), err: &mut err, out_style: style, err_style: style, progress: is_terminal };

        with_image_progress(&mut streams, |show| {
            for bytes_done in [0, 50, 100] {
                let step = Step::Downloading { layer: 1, layers: 2 };
                show(Progress { image: "db".to_owned(), step, bytes_done, bytes_total: 100 });
            }
        });
        String::from_utf8(err).unwrap()
    }

    #[test]
    fn a_log_gets_one_line_for_a_step() {
        assert_eq!(show_download(false), format!("db: downloading layer 1 of 2 ({})\n", size(100)));
    }

    #[test]
    fn a_terminal_gets_a_line_that_is_rewritten_and_then_cleared() {
        let text = show_download(true);
        assert!(text.contains("50 %") && !text.contains('\n'));
        assert!(text.ends_with(CLEAR_LINE));
    }
}
