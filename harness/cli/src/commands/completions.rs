//! `ferret completions`: generates shell completion scripts.

use clap::{Args, Command, ValueEnum};
use clap_complete::aot;

use crate::{error::CommandResult, exit_status::Exit, terminal::streams::Streams};

const EXAMPLES: &str = "\
Examples:
  ferret completions bash > ~/.local/share/bash-completion/completions/ferret
  ferret completions zsh > ~/.zfunc/_ferret          with ~/.zfunc in fpath
  ferret completions fish > ~/.config/fish/completions/ferret.fish
      Installs the script where the shell finds it. Open a new shell, and type: ferret run --sab<TAB>";

/// Print completions for a shell
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES, after_help = "See `ferret completions --help` for where to put them.")]
pub(crate) struct CompletionsArgs {
    /// The shell
    #[arg(value_name = "SHELL", value_enum)]
    shell: Shell,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Shell {
    Bash,
    Zsh,
    Fish,
}

pub(crate) fn completions(args: &CompletionsArgs, mut command: Command, streams: &mut Streams<'_>) -> CommandResult {
    let shell = match args.shell {
        Shell::Bash => aot::Shell::Bash,
        Shell::Zsh => aot::Shell::Zsh,
        Shell::Fish => aot::Shell::Fish,
    };
    let mut script = Vec::new();
    aot::generate(shell, &mut command, "ferret", &mut script);
    streams.out.write_all(&script)?;
    Ok(Exit::Pass)
}
