//! `ferret doctor`: reports which features work on this machine, and the remedy for the others.

pub(crate) mod machine;
mod probes;
pub(crate) mod remedies;
#[cfg(test)]
mod tests;

use std::io;

use clap::{Args, ValueEnum};
use serde::Serialize;

use self::machine::Machine;
use crate::{
    error::CommandResult,
    exit_status::Exit,
    files::build_id,
    terminal::{
        streams::{MessageFormat, Streams},
        style::wrapped,
    },
};

const EXAMPLES: &str = "\
Examples:
  ferret doctor
  ferret doctor --require virtual-time,rabbitmq      in CI, before a long job

The exit code is 2 if the simulation or a required feature is not `ok`, and otherwise 0.";

/// Check what this machine can run, and print remedies
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct DoctorArgs {
    /// Fail unless these features are `ok`
    #[arg(long, value_name = "FEATURE", value_enum, value_delimiter = ',')]
    require: Vec<Feature>,
    /// The output format: `human`, or `json` for one object per feature
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t = MessageFormat::Human, hide_possible_values = true)]
    message_format: MessageFormat,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Feature {
    Simulation,
    VirtualTime,
    Snapshots,
    Isolation,
    Images,
    Live,
    Preload,
    Rabbitmq,
    RabbitmqSim,
    Python,
    Postgres,
    Mysql,
    Redis,
    Mongodb,
}

impl Feature {
    fn name(self) -> String {
        self.to_possible_value().expect("no variant is skipped").get_name().to_owned()
    }

    fn needed_for(self) -> &'static str {
        match self {
            Self::Simulation => "`ferret run`, `demo` and `gate`",
            Self::VirtualTime => "your own processes in `ferret run`, with exact replay",
            Self::Snapshots => {
                "speed only. Without snapshots, every run starts the application again, and gets the same verdict"
            }
            Self::Isolation => {
                "private files in each run. Without them, a run that sees a file of another is undecided"
            }
            Self::Images => "processes and RabbitMQ nodes with `image`",
            Self::Live => "`ferret live`, and the helpers for pytest and Node.js",
            Self::Preload => "power loss, disk faults and clock faults in `ferret live`",
            Self::Rabbitmq => "`--broker rabbitmq`",
            Self::RabbitmqSim => "`ferret run --broker rabbitmq`, which runs RabbitMQ in virtual time",
            Self::Python => "the example services of `ferret new --template services`",
            Self::Postgres => "the kind `postgres` in `[services]`",
            Self::Mysql => "the kinds `mysql` and `mariadb` in `[services]`",
            Self::Redis => "the kinds `redis` and `valkey` in `[services]`",
            Self::Mongodb => "the kind `mongodb` in `[services]`",
        }
    }
}

/// The result of trying one feature.
#[derive(Debug, Serialize)]
#[serde(tag = "status", rename_all = "lowercase")]
enum Diagnosis {
    Ok {
        detail: String,
    },
    /// The feature works, but not fully or not as configured.
    Limited {
        detail: String,
        remedy: String,
    },
    Unavailable {
        detail: String,
        remedy: String,
    },
}

pub(crate) fn doctor(args: &DoctorArgs, streams: &mut Streams<'_>) -> CommandResult {
    let machine = Machine::detect();
    if args.message_format == MessageFormat::Human {
        writeln!(streams.out, "{} on {machine}\n", build_id::version())?;
    }

    let mut missing = Vec::new();
    for &feature in Feature::value_variants() {
        let diagnosis = probes::diagnose(feature, &machine);
        match args.message_format {
            MessageFormat::Human => print(feature, &diagnosis, streams)?,
            MessageFormat::Json => {
                let mut object = serde_json::to_value(&diagnosis).map_err(io::Error::from)?;
                object["feature"] = feature.name().into();
                writeln!(streams.out, "{object}")?;
            }
        }
        let is_required = feature == Feature::Simulation || args.require.contains(&feature);
        if is_required && !matches!(diagnosis, Diagnosis::Ok { .. }) {
            missing.push(feature.name());
        }
    }
    if missing.is_empty() {
        return Ok(Exit::Pass);
    }
    writeln!(streams.err, "{} required, but not ok: {}", streams.err_style.bad("error:"), missing.join(", "))?;
    Ok(Exit::Usage)
}

fn print(feature: Feature, diagnosis: &Diagnosis, streams: &mut Streams<'_>) -> io::Result<()> {
    let style = streams.out_style;
    let (status, detail, remedy) = match diagnosis {
        Diagnosis::Ok { detail } => (style.good("ok         "), detail, None),
        Diagnosis::Limited { detail, remedy } => (style.warning("limited    "), detail, Some(remedy)),
        Diagnosis::Unavailable { detail, remedy } => (style.bad("unavailable"), detail, Some(remedy)),
    };
    let indented = |text: &str| wrapped(&" ".repeat(27), text, style.width);
    writeln!(streams.out, "{status}  {:<14}{}", feature.name(), indented(detail).trim_start())?;
    if let Some(remedy) = remedy {
        for line in format!("needed for: {}\nremedy: {remedy}", feature.needed_for()).lines() {
            writeln!(streams.out, "{}", indented(line))?;
        }
    }
    Ok(())
}
