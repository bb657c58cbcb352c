//! Files from before the run: their times, and their effect on a program that does not use them.

use std::{fs, path::Path, process::Command};

use crate::driver::{Driver, PYTHON};

/// Runs `main.py` in `folder`, and returns its output.
fn run_main(folder: &Path) -> String {
    let mut driver = Driver::new(1);
    driver.env.insert("PYTHONDONTWRITEBYTECODE".into(), String::new());
    let words = [PYTHON.as_str(), "-S", "main.py"].map(Into::into);
    let process = driver.supervisor.spawn("app", &words, &driver.env, folder).unwrap();
    driver.finish(process);
    driver.output
}

#[test]
#[ignore = "second tier: real processes"]
fn files_that_python_does_not_import_leave_its_addresses_unchanged() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| fs::write(folder.path().join(name), text).unwrap();
    fs::create_dir(folder.path().join("package")).unwrap();
    write("package/__init__.py", "");
    write("package/module.py", "names = [str(n) * n for n in range(99)]");
    fs::create_dir(folder.path().join("own-1.dist-info")).unwrap();
    write("own-1.dist-info/METADATA", "Name: own\nVersion: 1");
    write(
        "main.py",
        "import importlib.metadata, os\nassert importlib.metadata.version('own') == '1'
from package import module\nprint(*map(id, module.names), os.stat('.').st_mtime, sep='\\n')",
    );
    let before = run_main(folder.path());

    for name in ["shop-7.repro.toml", "notes.txt", "package/README.md", "Makefile", ".main.py.swp"] {
        write(name, "");
    }
    fs::create_dir_all(folder.path().join("target/ferret")).unwrap();
    assert!(
        Command::new(&*PYTHON)
            .args(["-m", "py_compile", "package/module.py"])
            .current_dir(&folder)
            .status()
            .unwrap()
            .success()
    );
    assert_eq!(run_main(folder.path()), before);

    let list = "import os, package
for _ in 'abc': os.stat(os.getcwd())
print(*sorted(os.listdir(os.getcwd())))
try: os.waitpid(-1, 1 << 30) # __WALL
except ChildProcessError: print('no child')";
    write("main.py", list);
    assert_eq!(run_main(folder.path()), ".main.py.swp Makefile main.py notes.txt own-1.dist-info package\nno child\n");
}

#[test]
#[ignore = "second tier: real processes"]
fn files_from_before_the_run_are_older_than_the_clock_and_keep_their_order() {
    let folder = tempfile::tempdir().unwrap();
    let script = "import os, time
times = [os.stat(name).st_mtime_ns for name in ('0', '1', '2', '.', '/proc/self', __file__)]
assert times[0] == 10**18 and times[0] < times[1] < times[2] and max(times) < time.time_ns(), times";
    fs::write(folder.path().join("main.py"), script).unwrap();
    for (name, seconds) in [("0", 1_000_000_000), ("1", 1_800_000_000), ("2", 1_800_000_001)] {
        let time = std::time::UNIX_EPOCH + std::time::Duration::from_secs(seconds);
        fs::File::create(folder.path().join(name)).unwrap().set_modified(time).unwrap();
    }
    run_main(folder.path());
}

#[test]
#[ignore = "second tier: real processes"]
fn the_importer_sees_an_output_folder_only_if_it_has_modules() {
    let folder = tempfile::tempdir().unwrap();
    for (name, text) in [
        ("running/.ferret.lock", ""),
        ("finished/sweep.json", r#"{ "build": "ferret 0.1.1" }"#),
        ("mixed/.ferret.lock", ""),
        ("mixed/module.py", ""),
        ("unrelated/sweep.json", "{}"),
        ("main.py", "import sys, mixed.module\nprint(*sorted(sys.path_importer_cache[sys.path[0]]._path_cache))"),
    ] {
        let path = folder.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    assert_eq!(run_main(folder.path()), "main.py mixed unrelated\n");
}

replays! {
    figures_in_proc_are_fixed: "
files = [open('/proc/' + name) for name in ('meminfo', 'stat', 'loadavg', 'self/statm', 'self/stat')]
ballast = b'x' * 50_000_000
texts = [file.read() for file in files]
assert texts[3] == open(f'/proc/{os.getpid()}/statm').read() and texts[4].startswith(f'{os.getpid()} (')
assert texts[4].split()[21:24] == open('/proc/self/stat').read().split()[21:24] == ['0', '409600000', '30000']
print(texts, os.fstat(os.pipe()[0])[:3])";

    the_counters_of_the_kernel_are_zero: "
import glob
names = ['vmstat', 'net/dev', 'net/snmp', f'{os.getpid()}/net/dev', 'self/io', 'self/schedstat']
for path in filter(os.path.exists, ['/proc/' + name for name in names] + glob.glob('/sys/dev/block/*/stat')):
    assert {word for word in open(path).read().split() if word.isdigit()} == {'0'}, path
assert all(set(line.split()[3:]) == {'0'} for line in open('/proc/diskstats'))
assert 'lo: 0 0' in open('/proc/net/dev').read()
fails(FileNotFoundError, open, '/proc/99999999/io')";
}
