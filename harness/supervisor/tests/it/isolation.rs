//! The layer and the closed network.

use std::{
    env, fs,
    io::{ErrorKind, Read},
    net::{TcpListener, UdpSocket},
    os::{
        linux::net::SocketAddrExt,
        unix::{
            fs::MetadataExt,
            net::{SocketAddr, UnixDatagram, UnixListener},
        },
    },
    path::{Path, PathBuf},
    process::Command,
};

use ferret_supervisor::{Allowed, HostTable};
use tempfile::TempDir;

use crate::driver::{CHILD, Driver, PYTHON, this_test};

/// Checks that the current folder is as [`folder_in`] has made it, and changes it in every way.
const CHANGE: &str = "
import shutil
def change():
    assert sorted(os.listdir()) == ['appended', 'emptied', 'mode', 'moved', 'removed', 'renamed'], os.listdir()
    assert open('appended').read() == 'old' and os.stat('mode').st_mode & 0o777 != 0o500
    before = os.stat('appended')
    open('appended', 'a').write('er'); open('new', 'x'); os.remove('removed'); os.chmod('mode', 0o500)
    os.rename('renamed', 'other'); os.rename('moved', 'away'); shutil.rmtree('emptied'); os.mkdir('emptied')
    assert os.path.samestat(before, os.stat('appended'))
def verify():
    assert sorted(os.listdir()) == ['appended', 'away', 'emptied', 'mode', 'new', 'other'], os.listdir()
    assert not os.listdir('emptied')
    assert open('appended').read() == 'older' and open('away/file').read() == open('other').read() == 'old'
    assert os.stat('mode').st_mode & 0o777 == 0o500
";

fn folder_in(parent: &Path) -> TempDir {
    let folder = tempfile::tempdir_in(parent).unwrap();
    for name in ["appended", "removed", "renamed", "mode", "moved/file", "emptied/file"] {
        let path = folder.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "old").unwrap();
    }
    folder
}

/// Describes every entry. Any change of a file changes its `ctime`.
fn describe(path: &Path) -> String {
    let metadata = path.metadata().unwrap();
    let children = fs::read_dir(path).into_iter().flatten().map(|entry| describe(&entry.unwrap().path()));
    format!(
        "{path:?} {} {} {} {:?}",
        metadata.mode(),
        metadata.ctime(),
        metadata.ctime_nsec(),
        Vec::from_iter(children)
    )
}

fn run(script: &str) -> Driver {
    let mut driver = Driver::with_own_data(1);
    let process = driver.python(script);
    driver.finish(process);
    driver
}

#[test]
#[ignore = "second tier: real processes"]
fn changes_reach_neither_the_machine_nor_the_next_run() {
    let parents = [env::current_dir().unwrap(), env::home_dir().unwrap(), "/tmp".into(), "/var/tmp".into()];
    let folders = parents.each_ref().map(|parent| folder_in(parent));
    let paths = folders.each_ref().map(TempDir::path);
    let before = paths.map(describe);

    for _ in 0..2 {
        let driver = run(&format!(
            "{CHANGE}paths = {paths:?}
for path in paths: os.chdir(path); change(); verify(); open(path + '.beside', 'x')
if {}: os.rename(paths[2] + '/away', 'across'); assert open('across/file').read() == 'old'",
            u8::from(paths[2].metadata().unwrap().dev() == paths[3].metadata().unwrap().dev())
        ));
        assert_eq!(driver.supervisor.caveats(), [""; 0]);
        assert_eq!(paths.map(describe), before);
    }
    assert!(paths.iter().all(|path| !path.with_added_extension("beside").exists()));
}

#[test]
#[ignore = "second tier: real processes"]
fn a_snapshot_has_the_changes_of_the_layer() {
    let folder = folder_in("/var/tmp".as_ref());
    crate::snapshots::compare(&[&format!(
        "{CHANGE}import mmap
os.chdir({:?}); change(); os.setxattr('new', 'user.a', b'b')
log = open('appended', 'r+b', 0); shared = mmap.mmap(log.fileno(), 0)
server = socket.socket(socket.AF_UNIX); server.bind('away/socket'); server.listen()
look = lambda: [(entry.name, entry.inode(), entry.stat()) for entry in os.scandir()] + [os.stat('.'), os.stat('/usr')]
before = look(); wait(); verify(); assert look() == before and os.getxattr('new', 'user.a') == b'b'
shared[:1] = b'e'; assert log.read() == b'elder'; socket.socket(socket.AF_UNIX).connect('away/socket')",
        folder.path()
    )]);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_power_loss_undoes_only_the_unsynced_changes_of_the_layer() {
    let folder = folder_in("/tmp".as_ref());
    let mut driver = Driver::with_own_data(1);
    driver.supervisor.track_unsynced(1);
    let enter = format!("os.chdir({:?})\n", folder.path());
    let writer = driver.python(&format!(
        "{enter}file = open('appended', 'ab', 0); file.write(b'er'); os.fsync(file); file.write(b'!')
open('new', 'x'); os.remove('removed'); os.rename('renamed', 'other'); open('mode', 'w').write('x')"
    ));
    driver.finish(writer);

    driver.supervisor.lose_power(&["app".into()]);
    let reader = driver
        .python(&format!("{enter}print(*(open(it).read() for it in sorted(filter(os.path.isfile, os.listdir()))))"));
    driver.finish(reader);
    assert_eq!(driver.output, "older old old old\n");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_full_layer_ends_the_run_with_its_limit() {
    let mut driver = Driver::with_own_data(1);
    driver.python("os.posix_fallocate(os.open('/tmp/large', os.O_CREAT | os.O_RDWR), 0, 5 << 30)");
    let error = driver.run_until(1).unwrap_err().to_string();
    assert!(error.contains("`/tmp/large` does not fit into the 4 GiB"), "{error}");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_source_file_is_in_the_past_and_its_bytecode_is_valid_until_an_edit() {
    let folder = tempfile::tempdir().unwrap();
    let source = folder.path().join("library.py");
    let write = |text, seconds| {
        fs::write(&source, text).unwrap();
        let time = std::time::UNIX_EPOCH + std::time::Duration::from_secs(seconds);
        fs::File::open(&source).unwrap().set_modified(time).unwrap();
    };
    let script = format!(
        "sys.path.append({:?}); import library; assert os.path.getmtime(library.__file__) < time.time()",
        folder.path()
    );
    write("print(1)", 1_800_000_000);
    assert!(Command::new(&*PYTHON).args(["-m", "py_compile"]).arg(&source).status().unwrap().success());

    // With the same time and size, only the bytecode has the old text.
    write("print(2)", 1_800_000_000);
    assert_eq!(run(&script).output, "1\n");
    write("print(2)", 1_800_000_001);
    assert_eq!(run(&script).output, "2\n");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_report_is_a_result_and_a_file_that_is_read_is_state() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("a.log"), "old").unwrap();
    let driver = run(&format!(
        "os.chdir({:?}); os.path.isdir('out.xml'); os.path.exists('migrated'); os.rename('a.log', 'old')
modes = {{'out.xml': 'w', '.coverage': 'a+', 'shop.db': 'a+', 'done': 'x', 'migrated': 'w', 'a.log': 'w'}}
os.path.exists('coverage.json'); modes.update({{'coverage.json': 'w', 'coverage.db': 'a+'}})
for name, mode in modes.items(): open(name, mode).write('x')",
        folder.path()
    ));
    let files = driver.supervisor.written_files();
    let results: Vec<PathBuf> = files.results.into_iter().map(|file| file.path).collect();
    assert_eq!(results, [".coverage", "coverage.json", "out.xml"].map(|name| folder.path().join(name)));
    assert_eq!(
        files.state,
        ["a.log", "coverage.db", "done", "migrated", "shop.db"].map(|name| folder.path().join(name))
    );
}

/// Tries each kind of listener, and then prints which calls failed.
const CONTACT: &str = "
def attempt(call, *args):
    try: call(*args)
    except OSError: print(end='refused ')
attempt(connect, 'TCP_PORT')
attempt(socket.socket(type=socket.SOCK_DGRAM).sendto, b'x', address('UDP_PORT'))
attempt(socket.socket(type=socket.SOCK_DGRAM).sendmsg, [b'x'], [], 0, address('UDP_PORT'))
client = socket.socket(socket.AF_UNIX); attempt(lambda: (client.connect(os.environ['STREAM']), client.send(b'x')))
attempt(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM).sendto, b'x', os.environ['DATAGRAM'])
attempt(socket.socket(socket.AF_UNIX).connect, '\\0' + os.environ['ABSTRACT'])";

/// Returns which listeners have received something.
fn contact_listeners(are_allowed: bool) -> (Driver, [bool; 5]) {
    let folder = tempfile::tempdir().unwrap();
    let [stream_path, datagram_path, name] = ["s", "d", "a"].map(|it| folder.path().join(it).display().to_string());
    let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
    let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
    let stream = UnixListener::bind(&stream_path).unwrap();
    let datagram = UnixDatagram::bind(&datagram_path).unwrap();
    let unnamed = UnixListener::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
    let addresses = [tcp.local_addr().unwrap(), udp.local_addr().unwrap()];

    let mut driver = Driver::with_own_data(1);
    if are_allowed {
        let mut allowed = Allowed::default();
        allowed.addresses.extend(addresses);
        allowed.sockets.extend([&stream_path, &datagram_path, &format!("@{name}")].map(PathBuf::from));
        driver.supervisor.allow_servers(&allowed);
    }
    let values = addresses.map(|it| it.port().to_string()).into_iter().chain([stream_path, datagram_path, name]);
    driver
        .env
        .extend(["TCP_PORT", "UDP_PORT", "STREAM", "DATAGRAM", "ABSTRACT"].map(String::from).into_iter().zip(values));
    let process = driver.python(CONTACT);
    driver.finish(process);

    let received = [
        tcp.set_nonblocking(true).and_then(|()| tcp.accept()).is_ok(),
        udp.set_nonblocking(true).and_then(|()| udp.recv(&mut [0])).is_ok(),
        stream.set_nonblocking(true).and_then(|()| stream.accept()?.0.read(&mut [0])).is_ok(),
        datagram.set_nonblocking(true).and_then(|()| datagram.recv(&mut [0])).is_ok(),
        unnamed.set_nonblocking(true).and_then(|()| unnamed.accept()).is_ok(),
    ];
    (driver, received)
}

#[test]
#[ignore = "second tier: real processes"]
fn a_listener_outside_receives_nothing_unless_it_is_allowed() {
    let (driver, received) = contact_listeners(false);
    assert_eq!(received, [false; 5]);
    assert_eq!(driver.output, "refused ".repeat(4), "UDP is dropped without an error");
    let variables = driver.supervisor.isolation().refusals.into_iter().map(|contact| contact.variable.unwrap());
    assert_eq!(Vec::from_iter(variables), ["TCP_PORT", "UDP_PORT", "DATAGRAM", "STREAM", "ABSTRACT"]);
    drop(driver);

    let (driver, received) = contact_listeners(true);
    assert_eq!(received, [true; 5]);
    assert_eq!(driver.supervisor.isolation().contacts.len(), 5);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_name_server_gets_no_name_of_the_run_and_nothing_from_a_closed_network() {
    // The test runs itself in a private network, whose name server is its own listener.
    if env::var_os(CHILD).is_none() {
        let settings = tempfile::NamedTempFile::new().unwrap();
        fs::write(&settings, "nameserver 127.0.0.1\nsearch corp.test\noptions timeout:1 attempts:1\n").unwrap();
        let script = r#"ip link set lo up && mount --bind "$0" /etc/resolv.conf && exec "$@""#;
        let mut command = Command::new("unshare");
        command.args(["-Urnm", "sh", "-c", script]).arg(settings.path()).args(this_test()).env(CHILD, "1");
        let output = command.output().unwrap();
        return assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }

    let server = UdpSocket::bind("127.0.0.1:53").unwrap();
    server.set_nonblocking(true).unwrap();
    let look_up = |name: &str, is_closed: bool| {
        let mut driver = Driver::with_own_data(1);
        let names = [("api".to_owned(), vec![[127, 77, 1, 1].into()])].into();
        driver.supervisor.set_hosts(&HostTable { names, ..HostTable::default() });
        if !is_closed {
            let addresses = [server.local_addr().unwrap()].into();
            driver.supervisor.allow_servers(&Allowed { addresses, ..Allowed::default() });
        }
        let process = driver.python(&format!("fails(OSError, socket.getaddrinfo, '{name}', 80, socket.AF_INET6)"));
        driver.finish(process);
        Vec::from_iter(driver.supervisor.isolation().refusals.iter().map(ToString::to_string))
    };

    assert_eq!(look_up("api", false), [""; 0]);
    assert_eq!(look_up("api.pay.test", true), ["app looked up api.pay.test"]);
    assert_eq!(server.recv(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
    look_up("api.pay.test.", false);
    assert!(server.recv(&mut [0]).is_ok());
}

#[test]
#[ignore = "second tier: real processes"]
fn the_shell_that_starts_ferret_does_not_change_a_run() {
    if env::var_os(CHILD).is_some() {
        let mut driver = Driver::with_own_data(1);
        let process = driver.python(
            "assert os.environ['PWD'] == os.getcwd() and os.environ['COLOUR'] == 'blue'
print(sorted(os.environ), [id(item) for item in [bytes(size) for size in range(99)]])",
        );
        driver.finish(process);
        return println!("<<<{}>>>", driver.output);
    }

    let run_with = |variables: &[(&str, &str)]| {
        let [program, args @ ..] = this_test();
        let mut command = Command::new(program);
        command.args(args).env(CHILD, "1").env("COLOUR", "blue").envs(variables.iter().copied());
        let output = command.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let text = String::from_utf8(output.stdout).unwrap();
        text.split_once("<<<").unwrap().1.rsplit_once(">>>").unwrap().0.to_owned()
    };
    let other_shell = [("OLDPWD", "/an/earlier/folder"), ("PWD", "/"), ("SSH_TTY", "/dev/pts/1"), ("_", "/bin/time")];
    assert_eq!(run_with(&other_shell), run_with(&[]));
}

#[test]
#[cfg(target_arch = "x86_64")]
#[ignore = "second tier: real processes"]
fn openssl_does_not_see_the_random_numbers_of_the_processor() {
    let mut driver = Driver::new(1);
    let process = driver.python(
        "import re, subprocess
features = subprocess.check_output(['openssl', 'version', '-c'], text=True)
basic, extended = [int(word, 16) for word in re.findall('0x[0-9a-f]+', features)[:2]]
print('rdrand', basic >> 62 & 1, 'rdseed', extended >> 18 & 1)",
    );
    driver.finish(process);
    assert_eq!(driver.output.trim(), "rdrand 0 rdseed 0");
}

/// Defines `has_random_numbers()`, which executes `cpuid`, and `is_trapped()`.
#[cfg(target_arch = "x86_64")]
const CPUID: &str = "
import ctypes, mmap
def cpuid(leaf, move_to_eax):
    # push rbx; mov eax, edi; xor ecx, ecx; cpuid; mov eax, RESULT; pop rbx; ret
    page = mmap.mmap(-1, 4096, mmap.MAP_PRIVATE, mmap.PROT_READ | mmap.PROT_WRITE | mmap.PROT_EXEC)
    page.write(bytes.fromhex('53 89f8 31c9 0fa2' + move_to_eax + '5b c3'))
    address = ctypes.addressof(ctypes.c_char.from_buffer(page))
    return ctypes.CFUNCTYPE(ctypes.c_uint32, ctypes.c_uint32)(address)(leaf)
def has_random_numbers(): return bool(cpuid(1, '89c8') >> 30 & 1 or cpuid(7, '89d8') >> 18 & 1)
def is_trapped(): return ctypes.CDLL(None).syscall(158, 0x1011, 0) == 0
";

#[test]
#[cfg(target_arch = "x86_64")]
#[ignore = "second tier: real processes"]
fn a_starting_program_does_not_see_the_random_numbers_of_the_processor_where_cpuid_can_fault() {
    let can_fault = fs::read_to_string("/proc/cpuinfo").unwrap().contains(" cpuid_fault");
    let has_rdrand = is_x86_feature_detected!("rdrand");
    let is_trapped = u8::from(can_fault);
    let is_visible = u8::from(has_rdrand && !can_fault);

    // The snapshot is taken in `wait()`, while the trap is active. The first child ends the trap.
    let script = format!(
        "{CPUID}
wait()
assert (is_trapped(), has_random_numbers()) == ({is_trapped}, {is_visible})
join(child(has_random_numbers))
assert not is_trapped()"
    );
    crate::snapshots::compare(&[&script]);
}
