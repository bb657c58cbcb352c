//! `ferret man`: generates manual pages for Ferret and each subcommand from the `--help` texts.

use std::{
    io,
    path::{Path, PathBuf},
};

use clap::{Args, Command};
use clap_mangen::Man;

use crate::{
    error::CommandResult,
    exit_status::Exit,
    files::writing::{Excerpt, NamedFile},
    terminal::{escape::Shown, streams::Streams},
};

const EXAMPLES: &str = "\
Examples:
  ferret man ~/.local/share/man/man1 && man ferret-run
      Writes ferret.1, ferret-run.1 and so on to where `man` looks for them.
  ferret man pages && man -l pages/ferret.1
      Writes to another folder, creating it if necessary.";

/// Write manual pages, one for each command
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES, after_help = "See `ferret man --help` for where to put them.")]
pub(crate) struct ManArgs {
    /// The folder for the pages
    #[arg(value_name = "DIR")]
    folder: PathBuf,
}

pub(crate) fn man(args: &ManArgs, command: Command, streams: &mut Streams<'_>) -> CommandResult {
    let mut command = command.disable_help_subcommand(true);
    command.build();
    let mut pages = Vec::new();
    collect_pages(&command, "ferret", &args.folder, &mut pages)?;

    pages.iter().try_for_each(|(file, page)| file.write(page))?;
    writeln!(streams.out, "{} pages written to {}", pages.len(), args.folder.shown())?;
    Ok(Exit::Pass)
}

/// Adds the pages of `command` and its subcommands. `name` is the command as typed, such as `ferret run`.
fn collect_pages(
    command: &Command,
    name: &str,
    folder: &Path,
    pages: &mut Vec<(NamedFile, Vec<u8>)>,
) -> io::Result<()> {
    let path = folder.join(format!("{}.1", name.replace(' ', "-")));
    pages.push((NamedFile::reserve(&path, "a manual page of Ferret", is_page)?, render_page(command, name)?));
    for subcommand in command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()) {
        collect_pages(subcommand, &format!("{name} {}", subcommand.get_name()), folder, pages)?;
    }
    Ok(())
}

fn is_page(file: &Path) -> bool {
    Excerpt::read(file).is_ok_and(|page| page.start.contains("\"Ferret Manual\""))
}

fn render_page(command: &Command, name: &str) -> io::Result<Vec<u8>> {
    let file = name.replace(' ', "-");
    // Remove the examples, which roff would reflow as prose. They are appended verbatim below.
    let mut plain = command.clone().after_help("").after_long_help("").bin_name(name).display_name(file.clone());
    let usage = plain.render_usage().to_string();
    let man = Man::new(plain);
    // Write the title line here, without a date, so that pages are reproducible. clap_mangen's title requires a date.
    let mut page = format!(
        ".ie \\n(.g .ds Aq \\(aq\n.el .ds Aq '\n.TH \"{}\" \"1\" \"\" \"Ferret {}\" \"Ferret Manual\"\n",
        file.to_uppercase(),
        env!("CARGO_PKG_VERSION")
    )
    .into_bytes();
    man.render_name_section(&mut page)?;
    page.extend(synopsis(&usage, name).into_bytes());
    man.render_description_section(&mut page)?;
    man.render_options_section(&mut page)?;
    if command.get_subcommands().next().is_some() {
        man.render_subcommands_section(&mut page)?;
    }

    let around_options = [command.get_before_help(), command.get_after_long_help().or(command.get_after_help())];
    let examples: Vec<String> = around_options.into_iter().flatten().map(ToString::to_string).collect();
    if !examples.is_empty() {
        page.extend(examples_section(&examples.join("\n\n")).into_bytes());
    }
    Ok(page)
}

/// Renders the SYNOPSIS section from the `--help` usage line. clap_mangen's synopsis omits option values and repeatable
/// arguments.
fn synopsis(usage: &str, name: &str) -> String {
    let usage = usage.trim().trim_start_matches("Usage:").trim_start();
    let rest = usage.strip_prefix(name).unwrap_or(usage).replace('-', "\\-");
    let rest: Vec<&str> = rest.split_whitespace().collect();
    format!(".SH SYNOPSIS\n\\fB{}\\fR {}\n", name.replace('-', "\\-"), rest.join(" "))
}

/// Renders `text` as the EXAMPLES section, preserving its line breaks.
fn examples_section(text: &str) -> String {
    let text = text.strip_prefix("Examples:\n").unwrap_or(text);
    let mut roff = String::from(".SH EXAMPLES\n.nf\n");
    for line in text.lines() {
        let line = line.replace('\\', "\\e").replace('-', "\\-").replace('\'', "\\(aq").replace('`', "\\(ga");
        // Escape a leading dot, which roff would interpret as a request.
        roff += if line.starts_with('.') { "\\&" } else { "" };
        roff += &line;
        roff.push('\n');
    }
    roff + ".fi\n"
}
