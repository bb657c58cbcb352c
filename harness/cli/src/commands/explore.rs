//! `ferret explore`: tries a fault at every kind of message and request of an application, or of step of the broker.

use std::{
    io,
    num::NonZeroUsize,
    path::{Path, PathBuf},
    slice,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use clap::{Args, ValueHint, value_parser};
use ferret_app::{CodeVersion, check_programs};
use ferret_live::{Broker, Commands, HttpApi, check_api, unsupported};
use ferret_record::{RunResult, counted};
use ferret_reports::{PlannedRun, SWEEP_VERSION, SkippedRuns, Slice, SweepRecord, SweptScenario, Verdict};
use ferret_scenario::Scenario;
use ferret_search::{compare_causes, verdict_apart_from_known};
use ferret_search::{results, results_hash};
use warren_protocol::text::quoted;

use crate::{
    commands::gate::inputs::{ErrorOutput, read_baseline},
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
        planned_output::PlannedOutput,
        sweep_options::SweepOptions,
    },
    runner::{
        broker::{self, BrokerName, BrokerOption, UpgradeOption},
        cpu_meter::CpuMeter,
        cutoff::Cutoff,
        explorer::{Exploration, Explorer},
        interrupt::Interrupt,
        simulate::Simulate,
        sweep,
        ticker::now,
        trials::{Backend, Trials},
    },
    terminal::{
        assertions,
        exploration::exploration,
        failure::failure,
        invalid::require_valid,
        outcome,
        run_object::run_object,
        streams::{MessageFormat, Streams},
        style::wrapped,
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
  ferret explore shop.toml --partition slice:1/2 --out part-1
      One of two parts. When both are there: ferret merge part-1 part-2
  ferret explore shop.toml --broker rabbitmq
      Uses the RabbitMQ that is installed here, in real time. That needs `keep-data = true`.
  ferret explore shop.toml --broker rabbitmq --virtual
      Uses it in virtual time, so that every run can be replayed.
  ferret explore builtin:rabbitmq/points.toml --budget 20m
      With built-in clients, it explores the broker. It adds a fault to the scenario's timeline, at
      each kind of file operation, and each kind of message and transition of Raft.

Each run is saved with a scenario that repeats it. The matrix is in the report and in exploration.json.

Exit codes: as in `ferret run`. If the budget is spent before a failure is found: 5.";

/// Try a fault at each kind of step of your application, or of the broker
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES, after_help = "See `ferret explore --help` for examples.")]
pub(crate) struct ExploreArgs {
    /// A scenario file; the default is ./ferret.toml
    #[arg(value_name = "SCENARIO", value_hint = ValueHint::FilePath, value_parser = scenario_path())]
    path: PathBuf,
    /// The number of faults in one run: 1 or 2
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u8).range(1..=2))]
    depth: u8,
    /// Stop after this time, even during a run: 90s, 10m, 2h; the default unit is seconds
    #[arg(long, value_name = "TIME", value_parser = budget_parser)]
    budget: Option<Duration>,
    /// Stop starting runs after N failures
    #[arg(long, value_name = "N")]
    max_fail: Option<NonZeroUsize>,
    /// Try only the Kth of N parts of the points; combine the parts with `ferret merge`
    #[arg(long, value_name = "slice:K/N", value_parser = sweep::slice)]
    partition: Option<Slice>,
    /// Fail only for a cause that this file from `ferret baseline save` lacks
    #[arg(long, value_name = "FILE", conflicts_with_all = ["max_fail", "partition"])]
    baseline: Option<PathBuf>,
    /// Use real nodes and real time; the default is virtual time, if this machine supports it
    #[arg(long)]
    live: bool,
    /// Use virtual time, even with --broker, and fail if this machine does not support it
    #[arg(long = "virtual", conflicts_with_all = ["live", "api", "kill"])]
    is_virtual: bool,
    /// The broker: warren, rabbitmq, or the URLs of a running cluster. For [[processes]], it implies --live, unless
    /// --virtual is given or a process has an image
    #[arg(long, value_name = "BROKER", value_parser = Masked(str::parse::<BrokerArg>))]
    broker: Option<BrokerArg>,
    #[command(flatten)]
    upgrade: UpgradeOption,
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
    /// Print the output of the application's processes as it arrives, on standard error
    #[arg(long)]
    show_output: bool,
    /// The format of standard output
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t = MessageFormat::Human)]
    pub(crate) message_format: MessageFormat,
    /// The output folder; the default is a new folder in target/ferret
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

pub(crate) fn explore(
    args: &ExploreArgs,
    simulate: &dyn Simulate,
    interrupt: &Interrupt,
    streams: &mut Streams<'_>,
) -> CommandResult {
    let format = args.message_format;
    let began = now();
    let mut selection = Selection::read_for_any_clients(slice::from_ref(&args.path));
    args.upgrade.select(&mut selection);
    let virtual_broker = args.virtual_broker(&selection.scenarios)?;
    virtual_broker.inspect(|broker| broker.select(&mut selection));
    require_valid(&selection, format, streams)?;
    let [scenario] = &mut selection.scenarios[..] else {
        return Err(UsageError::SeveralScenarios.into());
    };
    let live_broker = args.prepare(scenario, virtual_broker, simulate, streams)?;
    let scenario = &*scenario;
    let baseline = args.baseline.as_ref().map(|file| read_baseline(file, ErrorOutput::PLAIN, streams)).transpose()?;
    let known = baseline.map(|mut baseline| baseline.explorations.remove(&scenario.name).unwrap_or_default());
    let mut planned = PlannedOutput::of([scenario]);
    planned.has_node_logs &= live_broker.is_none();
    let artifacts = &Artifacts::create(args.out.as_deref(), &planned, streams)?;
    if args.partition.is_some() {
        artifacts.code().insert(&scenario.name, CodeVersion::of(scenario, &[]));
    }

    let meter = CpuMeter::new(simulate);
    let backend = live_broker.as_ref().map_or(Backend::Simulation(&meter), Backend::Live);
    let jobs = if live_broker.is_some() { args.jobs } else { broker::jobs(args.jobs, [scenario]) };
    let cutoff = &Cutoff::new(interrupt, args.budget.and_then(|budget| began.checked_add(budget)));
    let failed = AtomicUsize::new(0);
    let is_spent = &|| args.max_fail.is_some_and(|most| failed.load(Relaxed) >= most.get());
    let explorer = Explorer {
        scenario,
        name: &scenario.name,
        seed: args.seed,
        depth: args.depth,
        backend,
        broker_options: &args.broker_options(),
        trials: &Trials { app: None, workers: backend.workers(jobs), keep: Keep::Failed, artifacts, cutoff, is_spent },
        slice: args.partition,
        known: known.as_ref(),
        shows_output: args.show_output,
    };

    let mut has_faults = false;
    let mut result = explorer.run(streams, &mut |run, folder, streams| {
        // A closed stream is reported when the result is printed.
        let _ = args.print_run(run, folder, has_faults, streams);
        failed.fetch_add(usize::from(!matches!(run.verdict(), Verdict::Pass | Verdict::Incomplete)), Relaxed);
        has_faults = true;
    })?;

    compare_causes(&mut result.record, known.as_ref());
    result.verdict = verdict_apart_from_known(&result.record, &result.runs, result.verdict);

    let mut sweep = SweepRecord { slice: args.partition, ..sweep_record(&result) };
    if args.partition.is_some() {
        sweep.request += &format!(" --depth {} --seed {}", args.depth, args.seed);
    }
    write_result(&result, &sweep, artifacts);
    if format == MessageFormat::Human {
        let effort = format!("{:.0} s{}", began.elapsed().as_secs_f64(), meter.summary_suffix());
        print_result(&result, args.verbose, &effort, streams)?;
    }
    artifacts.finish(result.verdict, format, streams)
}

pub(super) fn write_result(result: &Exploration, sweep: &SweepRecord, artifacts: &Artifacts) {
    artifacts.set_options(SweepOptions::of_command("explore"));
    artifacts.write_sweep(sweep);
    artifacts.write_summary(&result.runs, sweep, &SkippedRuns::default(), Summary::Exploration(&result.record));
}

/// `effort` ends the last line: "12 s" or "2 parts".
pub(super) fn print_result(
    result: &Exploration,
    verbose: bool,
    effort: &str,
    streams: &mut Streams<'_>,
) -> io::Result<()> {
    let Exploration { record, runs, verdict } = result;
    write!(streams.out, "{}", exploration(record, verbose, streams.out_style))?;
    write!(streams.out, "{}", assertions::reached(&Vec::from_iter(runs), "", streams.out_style))?;

    if let Some(classes) = record.step_classes.as_ref().filter(|_| !record.points.is_empty()) {
        writeln!(streams.out, "{}", wrapped("", &classes.describe(), streams.out_style.width))?;
    }

    let counts = record.counts();
    let verdict = outcome::verdict_name(*verdict);
    let mut result = match counts.tested() {
        0 => "no point was tested".to_owned(),
        tested => format!("{} of {} failed", counts.failed, counted(tested as u64, "point")),
    };
    if !record.provisional.is_empty() {
        result += &format!("; {}", counted(record.provisional.len() as u64, "provisional difference"));
    }
    writeln!(streams.out, "{verdict}: {result}{}, in {effort}", record.qualifications())
}

impl ExploreArgs {
    /// Returns the broker for virtual time, or `None` if the options ask for real time.
    fn virtual_broker(&self, scenarios: &[Scenario]) -> Result<Option<BrokerOption>, UsageError> {
        let needs_virtual_time =
            self.upgrade.is_given() || scenarios.iter().any(|it| it.has_containers() || !it.has_processes());
        let broker = match &self.broker {
            _ if self.live => return Ok(None),
            None => None,
            Some(_) if !self.is_virtual && !needs_virtual_time => return Ok(None),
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
        simulate: &dyn Simulate,
        streams: &mut Streams<'_>,
    ) -> Result<Option<Broker>, CommandError> {
        if !scenario.has_processes() && virtual_broker.is_none() {
            return Err(UsageError::StepsInRealTime(scenario.path.clone()).into());
        }
        check_programs(scenario).map_err(UsageError::MissingProgram)?;
        if let Some(broker) = virtual_broker {
            match broker.prepare_for_exploration(scenario, simulate) {
                Ok(()) => {
                    broker::announce_boot([&*scenario], streams)?;
                    return Ok(None);
                }
                Err(why)
                    if self.is_virtual
                        || self.partition.is_some()
                        || !scenario.has_processes()
                        || scenario.uses_rabbitmq()
                        || scenario.has_containers() =>
                {
                    return Err(why.into());
                }
                Err(why) => writeln!(streams.err, "ferret: {why}\nferret: this exploration uses real time")?,
            }
        }
        if self.partition.is_some() {
            return Err(UsageError::PartitionInRealTime.into());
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

    fn print_run(&self, run: &RunResult, folder: &Path, has_faults: bool, streams: &mut Streams<'_>) -> io::Result<()> {
        let style = streams.out_style;
        if self.message_format == MessageFormat::Json {
            writeln!(streams.out, "{}", run_object(run, &folder.join(REPORT_FILE).to_string_lossy()))?;
        } else if !has_faults {
            let place = run.broker_label().map_or("in virtual time".to_owned(), |broker| format!("on {broker}"));
            let verdict = outcome::verdict_name(run.verdict());
            let messages = counted(run.messages.published, "message");
            let timeline = if run.step_counts.is_empty() { "without faults" } else { "with its own timeline" };
            writeln!(streams.out, "{} {timeline}, {place}: {verdict}, {messages}", run.scenario.name)?;
            write!(streams.out, "{}", failure(run, "", self.verbose, style))?;
        }
        streams.out.flush()
    }
}

/// Lists each run as a scenario of its own.
pub(super) fn sweep_record(Exploration { runs, verdict, .. }: &Exploration) -> SweepRecord {
    let plan: Vec<PlannedRun> =
        (0..).zip(runs).map(|(scenario, run)| PlannedRun { scenario, seed: run.seed }).collect();
    let folders: Vec<String> = runs.iter().map(|run| run.scenario.name.clone()).collect();
    let entry = |RunResult { scenario, .. }: &RunResult| SweptScenario {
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
        verdict: *verdict,
    }
}
