//! Runs that take over the work of earlier runs give the results of runs that do not.

use std::{collections::BTreeMap, fs, sync::Arc, time::Duration};

use ferret_supervisor::{CallKind, Event, ProcessId, Program, Reuse, Session, Setup, Snapshots};

use crate::driver::{IMPORTS, PYTHON, setup};

/// Uses enough real time that a snapshot pays.
const SERVER: &str = "
import random
sum(range(5_000_000)); open('/dev/shm/data/state', 'w').write('0'); drawn = random.random()
for round in range(1, 9):
    time.sleep(1); open('/dev/shm/data/state', 'w').write(str(round)); print(round, drawn, os.urandom(4).hex())
";

struct Run {
    session: Session,
    now: Duration,
    output: String,
}

impl Run {
    fn new(cache: &Arc<Snapshots>, seed: u64, reuse: Reuse) -> Self {
        let mut session = Session::new(Setup { run_seed: seed, ..setup(1) }, cache, "application", reuse);
        session.data_folder().unwrap();
        Self { session, now: Duration::ZERO, output: String::new() }
    }

    fn start(&mut self, script: &str) -> ProcessId {
        self.session.spawn(program(script)).unwrap()
    }

    /// Stops early if the session fails.
    fn run_until(&mut self, millis: u64) {
        let end = Duration::from_millis(millis);
        while let Ok(step) = self.session.step(self.now) {
            for event in step.events {
                if let Event::Output(_, bytes) = event {
                    self.output += &String::from_utf8_lossy(&bytes);
                }
            }
            if self.now == end && step.next != Some(end) {
                return;
            }
            self.now = step
                .next
                .map_or(end, |next| end.min(Duration::from_millis(next.as_nanos().div_ceil(1_000_000) as u64)));
        }
    }
}

fn program(script: &str) -> Program {
    let words = [PYTHON.as_str(), "-Buc", &format!("{IMPORTS}{script}")].map(Into::into).into();
    Program { name: "app".into(), words, env: BTreeMap::new(), folder: "/".into(), container: None }
}

/// Returns the output, and whether the run must be repeated.
fn sweep_run(cache: &Arc<Snapshots>, script: &str, seed: u64, reuse: Reuse) -> (String, bool) {
    let mut run = Run::new(cache, seed, reuse);
    run.start(script);
    run.run_until(1_500);
    run.session.reseed(seed);
    run.run_until(9_000);
    let summary = run.session.finish();
    (run.output, summary.must_repeat)
}

#[test]
#[ignore = "second tier: real processes"]
fn seeds_share_the_start_up_and_then_differ() {
    let cache = Arc::default();
    let outputs = [1, 2, 3].map(|seed| sweep_run(&cache, SERVER, seed, Reuse::Everything));
    assert_eq!((cache.counts().snapshots, cache.counts().copies), (1, 2));
    assert_eq!(outputs[2], sweep_run(&cache, SERVER, 3, Reuse::Nothing));
    assert_eq!(outputs[0].0.lines().next(), outputs[1].0.lines().next());
    assert_ne!(outputs[0].0.lines().last(), outputs[1].0.lines().last());

    // The same run again needs no program, unless it is to be compared.
    assert_eq!(outputs[1], sweep_run(&cache, SERVER, 2, Reuse::Everything));
    assert_eq!(cache.counts().copies, 2);
    assert_eq!(outputs[1], sweep_run(&cache, SERVER, 2, Reuse::StartUp));
    assert_eq!(cache.counts().copies, 3);
    assert_eq!(cache.take_reasons(), [""; 0]);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_run_that_differs_late_takes_a_later_snapshot() {
    let cache = Arc::<Snapshots>::default();
    let kill_at = |millis: u64, reuse| {
        let mut run = Run::new(&cache, 1, reuse);
        let server = run.start("for round in range(9): sum(range(3_000_000)); print(round); time.sleep(1)");
        (1..=millis / 1000).for_each(|second| run.run_until(second * 1000));
        run.session.signal(server, ferret_supervisor::Signal::Terminate);
        run.run_until(20_000);
        run.output
    };
    kill_at(9_000, Reuse::Everything);
    kill_at(5_000, Reuse::Everything);
    assert_eq!((cache.counts().snapshots, cache.counts().copies), (1, 0));
    assert_eq!(kill_at(6_000, Reuse::Everything), kill_at(6_000, Reuse::Nothing));
    assert_eq!(cache.counts().copies, 1);
}

#[test]
#[ignore = "second tier: real processes"]
fn runs_that_create_a_file_outside_the_data_folder_share_their_start_up() {
    let folder = tempfile::tempdir().unwrap();
    let script = format!(
        "path = {:?}\nif os.path.exists(path): os.remove(path)\nsum(range(5_000_000)); time.sleep(2); open(path, 'x'); print('ok')",
        folder.path().join("marker")
    );
    let cache = Arc::default();
    for seed in 1..=4 {
        assert_eq!(sweep_run(&cache, &script, seed, Reuse::Everything), ("ok\n".to_owned(), false));
    }
    assert_eq!(cache.counts().copies, 3);
    assert_eq!(cache.take_reasons(), [""; 0]);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_program_that_does_not_repeat_its_recording_voids_the_run() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("input");
    let script = format!("os.openpty(); print(open({path:?}).read()); time.sleep(2)");
    let cache = Arc::default();
    fs::write(&path, "one").unwrap();
    assert_eq!(sweep_run(&cache, &script, 1, Reuse::Everything), ("one\n".to_owned(), false));
    assert_eq!(sweep_run(&cache, &script, 2, Reuse::Everything), ("one\n".to_owned(), false));
    fs::write(&path, "two").unwrap();
    assert!(sweep_run(&cache, &script, 3, Reuse::Everything).1);
    assert_eq!(sweep_run(&cache, &script, 3, Reuse::Everything), ("two\n".to_owned(), false));
}

#[test]
#[ignore = "second tier: real processes"]
fn a_datagram_to_a_port_of_the_original_voids_the_run_of_a_copy() {
    let script = "
sum(range(5_000_000)); udp = socket.socket(type=socket.SOCK_DGRAM); udp.bind(('127.0.0.1', 0)); own = udp.getsockname()
time.sleep(2); udp.sendto(b'ok', own); print(udp.recv(9).decode())";
    let cache = Arc::default();
    assert_eq!(sweep_run(&cache, script, 1, Reuse::Everything), ("ok\n".to_owned(), false));
    assert!(sweep_run(&cache, script, 2, Reuse::Everything).1);
    assert_eq!(sweep_run(&cache, script, 2, Reuse::Everything), ("ok\n".to_owned(), false));
    assert_eq!(cache.take_reasons(), ["a process uses a UDP port that it has bound, and a copy cannot have the same"]);
}

/// Starts `script` twice beside the server, at each of these times. Each run has its own seed. Returns the outputs, and
/// the number of starts from an image.
fn start_at(script: &str, times: &[u64]) -> (Vec<String>, u64) {
    let cache = Arc::<Snapshots>::default();
    let run_all = |reuse| {
        let start = |(seed, millis): (u64, &u64)| {
            let mut run = Run::new(&cache, 1, reuse);
            run.start(SERVER);
            run.session.reseed(seed);
            run.run_until(millis + seed);
            run.output.clear();
            for _ in 0..2 {
                run.session.spawn_with_prelude(program(script), Duration::from_millis(*millis)).unwrap();
            }
            run.run_until(millis + 3_000);
            assert!(!run.session.finish().must_repeat && !run.output.contains("Traceback"), "{}", run.output);
            run.output
        };
        (1..).zip(times).map(start).collect::<Vec<_>>()
    };
    let outputs = run_all(Reuse::Everything);
    assert_eq!(outputs, run_all(Reuse::Nothing));
    (outputs, cache.counts().image_starts)
}

#[test]
#[ignore = "second tier: real processes"]
fn a_start_from_an_image_sees_its_own_time_ids_random_bytes_and_files() {
    let script = "
early = time.time()
import random, logging, asyncio, json
probe = socket.socket(); probe.bind(('127.0.0.1', 0)); probe.close()
print('started', os.getpid(), random.random(), open('/dev/shm/data/state').read(), early, logging._startTime)
probe = socket.socket(); probe.bind(('127.0.0.1', 0)); print(probe.getsockname())";
    let (outputs, image_starts) = start_at(script, &[2_300, 2_300, 2_300]);
    assert_eq!(image_starts, 4);
    let starts: Vec<Vec<_>> =
        outputs[2].lines().filter(|line| line.starts_with("started")).map(|line| line.split(' ').collect()).collect();
    assert!(starts[0][1] != starts[1][1] && starts[0][2] != starts[1][2], "{starts:?}");
    assert!(starts[0][3] == "2" && starts[0][4].starts_with("1767225602.3"), "{starts:?}");
}

/// Returns the calls on files in the last start of `script` from an image. The start is made three times.
fn file_calls_after_image(prepare: &str, script: &str) -> u64 {
    let cache = Arc::<Snapshots>::default();
    let start = |seed, reuse| {
        let mut run = Run::new(&cache, 1, reuse);
        run.start(&format!("{prepare}\n{SERVER}"));
        run.run_until(500);
        run.session.reseed(seed);
        run.run_until(2_300 + seed);
        let before = run.session.call_cost(CallKind::File).unwrap().calls;
        run.session.spawn_with_prelude(program(script), Duration::from_millis(2_300)).unwrap();
        run.run_until(4_000);
        assert!(run.output.contains("done") && !run.output.contains("Traceback"), "{}", run.output);
        (run.session.call_cost(CallKind::File).unwrap().calls - before, run.output)
    };
    let [.., (calls, output)] = [1, 2, 3].map(|seed| start(seed, Reuse::Everything));
    assert_eq!(output, start(3, Reuse::Nothing).1);
    calls
}

#[test]
#[ignore = "second tier: real processes"]
fn an_image_reaches_past_children_temporary_files_and_folders_that_the_start_up_has_changed() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let script = format!(
        "
import subprocess, tempfile
own = tempfile.mkdtemp(); log = open(own + '/log', 'w'); unnamed = tempfile.NamedTemporaryFile(); unnamed.close()
early = subprocess.check_output(['echo', 'child'], stderr=subprocess.DEVNULL), os.stat({folder:?}).st_mtime
thread = threading.Thread(); thread.start(); thread.join(); os.chdir('/usr')
if os.fork() == 0:
    import asyncio, decimal, logging, unittest
    log.write('written'); log.flush(); time.sleep(1); os._exit(7)
status = os.wait()
print('done', early, status, os.listdir(tempfile.gettempdir()), open(own + '/log').read(), os.stat(own + '/..').st_mtime)"
    );
    let calls = file_calls_after_image(&format!("open({:?}, 'w')", folder.join("new")), &script);
    assert!(calls < 40, "{calls}");
}

#[test]
#[ignore = "second tier: real processes"]
fn an_image_can_end_with_the_exit_of_a_thread() {
    let script = "
import asyncio, _thread
_thread.start_new_thread(int, ()); time.sleep(1); print('done')";
    assert!(file_calls_after_image("", script) < 40);
}

#[test]
#[ignore = "second tier: real processes"]
fn an_image_is_not_used_if_its_temporary_name_is_taken() {
    let script = "
import asyncio
try: os.mkdir(os.environ['TMPDIR'] + '/lock'); is_first = True
except FileExistsError: is_first = False
import decimal, logging, unittest
print('done', is_first); assert not is_first";
    assert!(file_calls_after_image("os.mkdir(os.environ['TMPDIR'] + '/lock')", script) > 300);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_decision_among_the_imports_follows_the_time_of_each_start() {
    let script = "
import asyncio
decision = abs(time.time() - 1767225606) < 2
import decimal, json
print('in window:', decision)";
    let (outputs, image_starts) = start_at(script, &[1_000, 1_000, 1_000, 5_000, 5_000, 9_000]);
    let decisions: Vec<_> = outputs.iter().map(|output| output.contains("in window: True")).collect();
    assert_eq!(decisions, [false, false, false, true, true, false]);
    assert!(image_starts >= 6, "{image_starts}");
}

#[test]
#[ignore = "second tier: real processes"]
fn an_image_ends_before_a_read_through_a_link_into_the_data_folder() {
    let folder = tempfile::tempdir().unwrap();
    let link = folder.path().join("link");
    std::os::unix::fs::symlink("/dev/shm/data", &link).unwrap();
    let script = format!("import asyncio\nprint('exists:', os.path.exists({:?}))", link.join("state"));
    let (outputs, image_starts) = start_at(&script, &[2_300, 2_300]);
    assert!(outputs[1].contains("exists: True") && image_starts == 2, "{outputs:?} {image_starts}");
}

#[test]
#[ignore = "second tier: real processes"]
fn an_image_ends_before_it_looks_for_a_socket_outside_and_no_repeated_run_uses_it() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("server.sock");
    let server = format!("socket.socket(socket.AF_UNIX).bind({path:?}); time.sleep(2); os.remove({path:?})");
    let check = format!("import asyncio\nprint(os.path.exists({path:?}))");
    let cache = Arc::<Snapshots>::default();
    let check_at = |millis: u64, reuse| {
        let mut run = Run::new(&cache, 1, reuse);
        run.start(&server);
        run.session.reseed(millis);
        run.run_until(millis);
        run.session.spawn_with_prelude(program(&check), Duration::from_millis(900)).unwrap();
        run.run_until(9_000);
        run.output
    };
    let outputs = [1_000, 1_500, 3_000].map(|millis| check_at(millis, Reuse::Everything));
    assert_eq!(outputs, ["True\n", "True\n", "False\n"]);
    assert_eq!(check_at(3_000, Reuse::StartUp), "False\n");
    assert_eq!(cache.counts().image_starts, 2);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_shared_change_by_a_run_that_shares_nothing_discards_the_snapshot() {
    let folder = tempfile::tempdir().unwrap();
    let cache = Arc::default();
    sweep_run(&cache, SERVER, 1, Reuse::Everything);

    let session = Session::new(Setup { has_layer: false, ..setup(1) }, &cache, "application", Reuse::Nothing);
    let mut run = Run { session, now: Duration::ZERO, output: String::new() };
    run.start(&format!("open({:?}, 'w')", folder.path().join("state")));
    run.run_until(1_000);
    drop(run);

    sweep_run(&cache, SERVER, 2, Reuse::Everything);
    assert_eq!(cache.counts().copies, 0);
}
