//! `ferret schema`: prints the JSON schemas of input files and result files.

use std::io;

use clap::{Args, ValueEnum};

use crate::{
    commands::gate::unit_files::SweepFile, error::CommandResult, exit_status::Exit, terminal::streams::Streams,
};

const EXAMPLES: &str = "\
Examples:
  ferret schema > scenarios/scenario.schema.json
  ferret schema gate > scenarios/gate.schema.json
  ferret schema run > run.schema.json

Editors with a TOML language server complete and check scenarios whose first line is
  #:schema ./scenario.schema.json";

/// Print the JSON schema of a file format
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct SchemaArgs {
    /// The file format
    #[arg(value_name = "WHAT", value_enum, default_value_t = SchemaKind::Scenario)]
    what: SchemaKind,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum SchemaKind {
    /// Scenario files
    Scenario,
    /// Policy files, which `ferret gate` reads
    Gate,
    /// run.json: one scenario, one seed
    Run,
    /// sweep.json: the summary of a set of runs
    Sweep,
    /// gate.json: the results of a policy's checks
    Verdict,
}

pub(crate) fn schema(args: &SchemaArgs, streams: &mut Streams<'_>) -> CommandResult {
    let text = match args.what {
        SchemaKind::Scenario => serde_json::to_string_pretty(&ferret_scenario::editor_schema()),
        SchemaKind::Gate => serde_json::to_string_pretty(&ferret_search::gate::schema()),
        SchemaKind::Run => serde_json::to_string_pretty(&ferret_reports::run_file_schema()),
        SchemaKind::Sweep => serde_json::to_string_pretty(&schemars::schema_for!(SweepFile).to_value()),
        SchemaKind::Verdict => serde_json::to_string_pretty(&ferret_reports::gate_schema()),
    };
    let text = text.map_err(io::Error::other)?;
    writeln!(streams.out, "{text}")?;
    Ok(Exit::Pass)
}
