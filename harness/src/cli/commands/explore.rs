//! `ferret explore`: tries a fault at every kind of message and request of an application.

use std::{
    io,
    num::NonZeroUsize,
    path::{Path, PathBuf},
    slice,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use clap::{Args, ValueHint, value_parser};
use ferret_app::internal::check_programs;
use ferret_live::{
    Broker, Commands, HttpApi,
    internal::{check_api, unsupported},
};
use ferret_model::Scenario;
use ferret_record::RunRecord;
use ferret_reports::{PlannedRun, SWEEP_VERSION, SkippedRuns, SweepRecord, SweptScenario, Verdict};
use ferret_search::{internal::results_hash, results};
use warren_types::text::quoted;

use crate::cli::{
    commands::{
        live::{
            broker_arg::BrokerArg,
            brokers::BrokerError,
            masked::{Masked, scenario_path},
        },
        options::budget_parser,
    },
    error::{CommandError, CommandResult, usage::UsageError},
    files::{
        artifacts::{Artifacts, Keep, Summary},
        build_id,
        layout::REPORT_FILE,
        paths::Selection,
        sweep_options::SweepOptions,
    },
    runner::{
        broker::{self, BrokerName, BrokerOption},
        cpu_meter::CpuMeter,
        explorer::{Exploration, Explorer},
        interrupt::Interrupt,
        simulate::Simulate,
        sweep,
        ticker::{Ticker, now},
        trials,
        trials::{Backend, Trials},
    },
    terminal::{
        assertions,
        escape::CLEAR_LINE,
        exploration::exploration,
        failure::failure,
        invalid::{pluralize, require_valid},
        outcome,
        run_object::run_object,
        streams::{MessageFormat, Streams},
    },
};

const EXAMPLES: &str = "\
Examples:
  ferret new shop --template services && ferret explore shop.toml
      Runs the scenario's [[processes]] once without faults. Then it runs them once for each
      failure point: it cuts the connection, crashes the process or kills the server at a publish,
      a confirm, a delivery, an ack, or a request to a database, a cache or another service. The
      scenario's own timeline is not used.
  ferret explore shop.toml --depth 2 --budget 10m
      Also tries a second fault while the application recovers from the first.
  ferret explore shop.toml --broker rabbitmq
      Uses the RabbitMQ that is installed here, in real time.
  ferret explore shop.toml --broker rabbitmq --virtual
      Uses it in virtual time, so that every run can be replayed.

Each run is saved with a scenario that repeats it. The matrix is in the report and in exploration.json.

Exit codes: as in `ferret run`. If the budget is spent before a failure is found: 5.";

/// The interval between progress lines when standard error is not a terminal.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(15);

/// Try a fault at each kind of message and request of your application
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES, after_help = "See `ferret explore --help` for examples.")]
pub(crate) struct ExploreArgs {
    /// A scenario file with [[processes]]; the default is ./ferret.toml
    #[arg(value_name = "SCENARIO", value_hint = ValueHint::FilePath, value_parser = scenario_path())]
    path: PathBuf,
    /// The number of faults in one run: 1 or 2
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u8).range(1..=2))]
    depth: u8,
    /// Stop starting runs after this time: 90s, 10m, 2h; the default unit is seconds
    #[arg(long, value_name = "TIME", value_parser = budget_parser)]
    budget: Option<Duration>,
    /// Stop starting runs after N failures
    #[arg(long, value_name = "N")]
    max_fail: Option<NonZeroUsize>,
    /// Use real nodes and real time; the default is virtual time, if this machine supports it
    #[arg(long)]
    live: bool,
    /// Use virtual time, even with --broker, and fail if this machine does not support it
    #[arg(long = "virtual", conflicts_with_all = ["live", "api", "kill"])]
    is_virtual: bool,
    /// The broker: warren, rabbitmq, or the URLs of a running cluster. It implies --live, unless --virtual is given
    #[arg(long, value_name = "BROKER", value_parser = Masked(str::parse::<BrokerArg>))]
    broker: Option<BrokerArg>,
    /// The management API of your cluster, as http://USER:PASSWORD@HOST:15672
    #[arg(long, value_name = "URL", value_parser = Masked(HttpApi::from_url), requires = "broker")]
    api: Option<HttpApi>,
    /// The command that kills a node of your cluster; $NODE is the node's number
    #[arg(long, value_name = "COMMAND", requires_all = ["start", "broker"])]
    kill: Option<String>,
    /// The command that restarts a killed node
    #[arg(long, value_name = "COMMAND", requires = "kill")]
    start: Option<String>,
    /// The seed of every run
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u64).range(..=i64::MAX as u64))]
    seed: u64,
    /// The number of parallel runs. Use 1 if the runs share a port, a file or a database
    #[arg(long, value_name = "N")]
    jobs: Option<NonZeroUsize>,
    /// Also print the matrix, every warning and all that was not tested
    #[arg(long, short)]
    verbose: bool,
    /// The format of standard output
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t = MessageFormat::Human)]
    pub(crate) message_format: MessageFormat,
    /// The output folder; the default is a new folder in target/ferret
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

pub(crate) fn explore(
    args: &ExploreArgs,
    simulate: &impl Simulate,
    interrupt: &Interrupt,
    streams: &mut Streams<'_>,
) -> CommandResult {
    let format = args.message_format;
    let began = now();
    let mut selection = Selection::read_for_any_clients(slice::from_ref(&args.path));
    let virtual_broker = args.virtual_broker()?;
    virtual_broker.inspect(|broker| broker.select(&mut selection));
    require_valid(&selection, format, streams)?;
    let [scenario] = &mut selection.scenarios[..] else {
        return Err(UsageError::SeveralScenarios.into());
    };
    let live_broker = args.prepare(scenario, virtual_broker, simulate, streams)?;
    let scenario = &*scenario;
    let artifacts = &Artifacts::create_clean(args.out.as_deref(), &[Path::new(&scenario.path)], streams)?;
    let meter = CpuMeter::new(simulate);
    let simulator = trials::simulator(&meter, interrupt);
    let backend = live_broker.as_ref().map_or(Backend::Simulation(&*simulator), Backend::Live);
    let jobs = if live_broker.is_some() { args.jobs } else { broker::jobs(args.jobs, [scenario]) };
    let failed = &AtomicUsize::new(0);
    let is_spent = &|| {
        let is_past_deadline = args.budget.is_some_and(|budget| began.elapsed() >= budget);
        is_past_deadline || args.max_fail.is_some_and(|most| failed.load(Relaxed) >= most.get())
    };
    let trials =
        &Trials { app: None, workers: backend.workers(jobs), keep: Keep::Failed, artifacts, interrupt, is_spent };
    let name = &scenario.name;
    let seed = args.seed;
    let depth = args.depth;
    let broker_options = &args.broker_options();
    let explorer = Explorer { scenario, name, seed, depth, backend, broker_options, trials };

    let mut progress =
        Progress { format, verbose: args.verbose, finished: 0, failed, ticker: Ticker::every(PROGRESS_INTERVAL) };
    // A closed stream is reported when the result is printed.
    let result = explorer.run(|run, folder, planned| _ = progress.show(run, folder, planned, streams));
    if streams.progress {
        write!(streams.err, "{CLEAR_LINE}")?;
    }
    let Exploration { record, runs, verdict } = result?;
    let sweep = sweep_record(&runs, verdict);
    artifacts.set_options(SweepOptions::of_command("explore"));
    artifacts.write_sweep(&sweep);
    artifacts.write_summary(&runs, &sweep, &SkippedRuns::default(), Summary::Exploration(&record));
    if format == MessageFormat::Human {
        write!(streams.out, "{}", exploration(&record, args.verbose, streams.out_style))?;
        write!(streams.out, "{}", assertions::reached(&Vec::from_iter(&runs), "", streams.out_style))?;
        let counts = record.counts();
        let points = pluralize(counts.tested() as u64, "point");
        writeln!(
            streams.out,
            "{}: {} of {points} failed{}, in {:.0} s{}",
            outcome::verdict_name(verdict),
            counts.failed,
            record.qualifications(),
            began.elapsed().as_secs_f64(),
            meter.summary_suffix()
        )?;
    }
    artifacts.finish(verdict, format, streams)
}

impl ExploreArgs {
    /// Returns the broker for virtual time, or `None` if the options ask for real time.
    fn virtual_broker(&self) -> Result<Option<BrokerOption>, UsageError> {
        let broker = match &self.broker {
            _ if self.live => return Ok(None),
            None => None,
            Some(_) if !self.is_virtual => return Ok(None),
            Some(BrokerArg::Warren) => Some(BrokerName::Warren),
            Some(BrokerArg::RabbitMq) => Some(BrokerName::Rabbitmq),
            Some(BrokerArg::Existing(_)) => return Err(UsageError::VirtualTimeOfCluster),
        };
        Ok(Some(BrokerOption { broker }))
    }

    /// Checks that the scenario can be explored here. Returns the broker if the exploration uses real time.
    fn prepare(
        &self,
        scenario: &mut Scenario,
        virtual_broker: Option<BrokerOption>,
        simulate: &impl Simulate,
        streams: &mut Streams<'_>,
    ) -> Result<Option<Broker>, CommandError> {
        if !scenario.has_processes() {
            return Err(UsageError::NoProcesses(scenario.path.clone()).into());
        }
        check_programs(scenario).map_err(UsageError::MissingProgram)?;
        if let Some(broker) = virtual_broker {
            match broker.prepare_for_exploration(scenario, simulate) {
                Ok(()) => {
                    broker::announce_boot([&*scenario], streams)?;
                    return Ok(None);
                }
                Err(why) if self.is_virtual || scenario.uses_rabbitmq() => return Err(why.into()),
                Err(why) => writeln!(streams.err, "ferret: {why}\nferret: this exploration uses real time")?,
            }
        }
        self.live_broker(scenario).map(Some)
    }

    fn live_broker(&self, scenario: &Scenario) -> Result<Broker, CommandError> {
        let chosen = self.broker.clone().unwrap_or_else(|| BrokerArg::default_for(scenario));
        let commands = Commands { kill: self.kill.clone(), start: self.start.clone(), ..Commands::default() };
        let mut broker = chosen.broker(commands, None).map_err(UsageError::Broker)?;
        if let Broker::Existing(endpoints, _) = &mut broker {
            self.api.as_ref().map_or(Ok(()), check_api).map_err(BrokerError::Api)?;
            endpoints.iter_mut().for_each(|endpoint| endpoint.set_api(self.api.clone()));
        }
        chosen.check_node_count(slice::from_ref(scenario))?;
        match unsupported(scenario, &broker, true) {
            Some(why) => Err(BrokerError::MissingFeature(why).into()),
            None => Ok(broker),
        }
    }

    fn broker_options(&self) -> String {
        let broker = self.broker.as_ref().map(ToString::to_string);
        let api = self.api.as_ref().map(ToString::to_string);
        let options = [("broker", &broker), ("api", &api), ("kill", &self.kill), ("start", &self.start)].into_iter();
        let words: String =
            options.filter_map(|(flag, value)| Some(format!(" --{flag} {}", quoted(value.as_ref()?)))).collect();
        ferret_app::mask_command(&words)
    }
}

struct Progress<'a> {
    format: MessageFormat,
    verbose: bool,
    finished: usize,
    failed: &'a AtomicUsize,
    ticker: Ticker,
}

impl Progress<'_> {
    fn show(&mut self, run: &RunRecord, folder: &Path, planned: usize, streams: &mut Streams<'_>) -> io::Result<()> {
        let style = streams.out_style;
        if self.format == MessageFormat::Json {
            writeln!(streams.out, "{}", run_object(run, &folder.join(REPORT_FILE).to_string_lossy()))?;
        } else if self.finished == 0 {
            let place = run.broker_label().map_or("in virtual time".to_owned(), |broker| format!("on {broker}"));
            let verdict = outcome::verdict_name(run.verdict());
            let messages = pluralize(run.messages.published, "message");
            writeln!(streams.out, "{} without faults, {place}: {verdict}, {messages}", run.scenario.name)?;
            write!(streams.out, "{}", failure(run, "", self.verbose, style))?;
        }
        streams.out.flush()?;
        let has_failed = self.finished > 0 && !matches!(run.verdict(), Verdict::Pass | Verdict::Incomplete);
        self.failed.fetch_add(usize::from(has_failed), Relaxed);
        let line =
            format!("{} of {} failure points tried, {} failed", self.finished, planned - 1, self.failed.load(Relaxed));
        self.finished += 1;
        match streams.progress {
            true => write!(streams.err, "{CLEAR_LINE}{line}").and_then(|()| streams.err.flush()),
            false if self.ticker.poll_tick() => writeln!(streams.err, "{line}"),
            false => Ok(()),
        }
    }
}

/// Lists each run as a scenario of its own.
fn sweep_record(runs: &[RunRecord], verdict: Verdict) -> SweepRecord {
    let plan: Vec<PlannedRun> =
        (0..).zip(runs).map(|(scenario, run)| PlannedRun { scenario, seed: run.seed }).collect();
    let folders: Vec<String> = runs.iter().map(|run| run.scenario.name.clone()).collect();
    let entry = |RunRecord { scenario, .. }: &RunRecord| SweptScenario {
        name: scenario.name.clone(),
        path: scenario.path.clone(),
        text_hash: results::text_hash(&scenario.text),
    };
    SweepRecord {
        version: SWEEP_VERSION,
        build: build_id::build_label(),
        request: "explore".to_owned(),
        scenarios: runs.iter().map(entry).collect(),
        runs: sweep::run_entries(runs, &plan, &folders),
        results_hash: results_hash(runs),
        plan,
        open: false,
        slice: None,
        stopped: None,
        verdict,
    }
}
