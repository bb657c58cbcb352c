//! Compares copies of a snapshot with a run that took none, call by call.
//!
//! Each script prepares a resource, sleeps through the snapshot with `wait()`, and then uses the resource.

use std::{fs, thread};

use ferret_supervisor::{PageStore, ProcessId};

use crate::driver::Driver;

const WAIT: &str = "
def wait(): time.sleep(2)
def child(work):
    pid = os.fork()
    if pid == 0:
        work()
        os._exit(0)
    return pid
def join(pid): assert os.waitpid(pid, 0)[1] == 0
";

/// All that a run shows from the snapshot on.
#[derive(PartialEq)]
struct Rest {
    log: String,
    output: String,
    trace: Vec<String>,
}

fn start(scripts: &[&str]) -> (Driver, Vec<ProcessId>) {
    let mut driver = Driver::with_own_data(1);
    let processes = scripts.iter().map(|script| driver.python(&format!("{WAIT}{script}"))).collect();
    driver.run_until(1).unwrap();
    assert!(driver.exits.is_empty(), "{}", driver.output);
    (driver, processes)
}

fn finish(mut driver: Driver, processes: &[ProcessId]) -> Rest {
    driver.supervisor.begin_log(driver.data.path()).unwrap();
    processes.iter().for_each(|process| driver.finish(*process));
    assert_eq!(driver.supervisor.outside(), [""; 0]);
    assert_eq!(driver.supervisor.late_wakeups(), [""; 0]);
    let log = fs::read_to_string(driver.data.path().join("seed-1-1.log")).unwrap();
    assert!(log.contains("exit_group"));
    Rest { log, output: driver.output, trace: driver.trace }
}

#[track_caller]
fn assert_same(expected: &Rest, actual: &Rest) {
    assert_eq!(expected.output, actual.output);
    assert_eq!(expected.log.lines().zip(actual.log.lines()).find(|(one, other)| one != other), None);
    assert!(expected == actual);
}

/// Checks the original after its snapshot, a copy, and a copy of a copy while the other still exists.
pub fn compare(scripts: &[&str]) {
    let store = PageStore::new(1 << 30);
    let (undisturbed, processes) = start(scripts);
    let expected = finish(undisturbed, &processes);

    let (original, _) = start(scripts);
    let copy = original.copier(original.supervisor.snapshot(&store).unwrap());
    assert_same(&expected, &finish(original, &processes));

    let first = copy();
    let copy_of_copy = first.copier(first.supervisor.snapshot(&store).unwrap());
    let second = thread::scope(|scope| scope.spawn(|| finish(copy_of_copy(), &processes)).join().unwrap());
    assert_same(&expected, &finish(first, &processes));
    assert_same(&expected, &second);
}

macro_rules! copies {
    ($($name:ident: $($script:literal),+;)+) => {$(
        #[test]
        #[ignore = "second tier: real processes"]
        fn $name() {
            compare(&[$($script),+]);
        }
    )+};
}

copies! {
    a_removed_file_without_permissions_shows_the_time_of_each_new_mode: "
fd = os.open('heartbeat', os.O_CREAT | os.O_RDWR); os.unlink('heartbeat'); os.fchmod(fd, 1)
wait()
assert os.fstat(fd).st_mode & 0o777 == 1
os.fchmod(fd, 0); assert time.time() - os.fstat(fd).st_ctime < 0.1";
    a_socket_keeps_the_receiver_of_its_signal: "
one, other = socket.socketpair()
seen = []; signal.signal(signal.SIGIO, lambda *_: seen.append(1))
fcntl.fcntl(one, fcntl.F_SETFL, os.O_ASYNC); fcntl.fcntl(one, fcntl.F_SETOWN, os.getpid())
wait()
other.send(b'x'); time.sleep(0.1); assert seen == [1]";
    memory_keeps_its_contents_its_protection_and_its_layout: "
import mmap
private = mmap.mmap(-1, 1 << 20, mmap.MAP_PRIVATE); private[5000:5004] = b'data'
wiped = mmap.mmap(-1, 4096, mmap.MAP_PRIVATE); wiped.madvise(18); wiped[0] = 7
hidden = mmap.mmap(-1, 4096, mmap.MAP_PRIVATE); hidden[0] = 9
at_hidden = ctypes.c_void_p(ctypes.addressof(ctypes.c_char.from_buffer(hidden)))
libc.mprotect(at_hidden, 4096, 0)
wait()
assert os.waitpid(child(lambda: hidden[0]), 0)[1] & 127 == signal.SIGSEGV
libc.mprotect(at_hidden, 4096, 1)
assert (private[5000:5004], hidden[0], wiped[0]) == (b'data', 9, 7)
join(child(lambda: os._exit(wiped[0])))
private.resize(2 << 20); private.madvise(mmap.MADV_DONTNEED); assert private[5000] == 0
sys.setrecursionlimit(10_000)
def deep(n): return n and max(map(deep, [n - 1]))
deep(3000)
print([hex(id(bytearray(size))) for size in (10, 100_000)], ctypes.addressof(ctypes.create_string_buffer(9 << 20)))
print(open('/proc/self/cmdline').read(), os.readlink('/proc/self/exe'), os.urandom(8), time.time())";

    borrowed_memory_can_be_discarded_freed_wiped_and_moved: "
import mmap
def filled():
    memory = mmap.mmap(-1, 4 << 20, mmap.MAP_PRIVATE); memory.write(b'x' * len(memory)); return memory
discarded, freed, wiped, moved, inherited = (filled() for _ in range(5))
moved.madvise(mmap.MADV_DONTNEED, 1 << 20, 1 << 20)
wait()
discarded.madvise(mmap.MADV_DONTNEED, PAGE, PAGE); assert discarded[:3 * PAGE:PAGE] == b'x\\0x'
freed.madvise(mmap.MADV_FREE)
wiped.madvise(18); join(child(lambda: os._exit(wiped[0]))); assert wiped[:1] == b'x'
moved[0:1] = b'y'; moved.resize(6 << 20); assert moved[::1 << 20] == b'y\\0xx\\0\\0'
join(child(lambda: inherited.madvise(mmap.MADV_DONTNEED) or os._exit(inherited[0])))
assert inherited[:1] == b'x'";

    another_process_keeps_its_start_time: "
pid = child(lambda: time.sleep(3))
time.sleep(0.1)
before = open(f'/proc/{pid}/stat').read().split()
wait()
after = open(f'/proc/{pid}/stat').read().split()
assert (after[2], after[21]) == ('S', before[21])
join(pid)";

    a_copy_has_the_same_free_disk_space: "
file = os.open('reserved', os.O_CREAT | os.O_RDWR); os.posix_fallocate(file, 0, 1 << 20)
wait()
for status in os.statvfs('.'), os.statvfs(file), os.statvfs('/'):
    assert status.f_bavail == status.f_blocks > 0
    print(status, status.f_fsid)
fails(FileNotFoundError, os.statvfs, 'missing')";

    shared_memory_stays_shared: "
import mmap, multiprocessing
anonymous = mmap.mmap(-1, 64 << 20); anonymous[1 << 20] = 1
memfd = os.memfd_create('x'); os.ftruncate(memfd, 8192); of_memfd = mmap.mmap(memfd, 8192); of_memfd[5000] = 2
named = open('named', 'w+b'); named.truncate(100); of_named = mmap.mmap(named.fileno(), 100); of_named[0] = 3
semaphore = multiprocessing.Semaphore(0)
def work():
    semaphore.acquire()
    for memory, index in (anonymous, 1 << 20), (of_memfd, 5000), (of_named, 0): memory[index] += 10
pid = child(work)
wait(); semaphore.release(); join(pid)
assert (anonymous[1 << 20], os.pread(memfd, 1, 5000), open('named', 'rb').read(1)) == (11, b'\\x0c', b'\\x0d')";

    system_v_objects_keep_their_ids_and_values: "
libc.shmat.restype = ctypes.POINTER(ctypes.c_char)
libc.shmctl(libc.shmget(0, 10, 0o600), 0, None)
kept = libc.shmget(77, 10_000, 0o1600); doomed = libc.shmget(0, 10, 0o600)
libc.shmat(kept, None, 0)[9000] = b'k'
memory = libc.shmat(doomed, None, 0); memory[0] = b'd'; libc.shmctl(doomed, 0, None)
semaphores = libc.semget(5, 2, 0o1600); libc.semctl(semaphores, 1, 16, 3)
def work():
    assert libc.semop(semaphores, struct.pack('Hhh', 0, -1, 0), 1) == 0
    memory[1] = b'e'
pid = child(work)
wait(); libc.semctl(semaphores, 0, 16, 1); join(pid)
assert libc.shmget(77, 0, 0) == kept and libc.shmat(kept, None, 0)[9000] == b'k' and memory[:2] == b'de'
assert libc.semctl(libc.semget(5, 0, 0), 1, 12) == 3
libc.shmdt(memory); assert libc.shmctl(doomed, 2, ctypes.create_string_buffer(200)) == -1
print(libc.shmget(0, 10, 0o600))";

    files_keep_their_contents_attributes_order_and_positions: "
import tempfile
os.makedirs('a/b')
for name in 'zebra', 'apple', 'mango': open('a/' + name, 'w').write(name)
os.link('a/apple', 'twin'); os.symlink('a/zebra', 'link'); os.utime('a/mango', (5, 6)); os.mkfifo('fifo')
sparse = open('sparse', 'wb', 0); sparse.seek(1 << 30); sparse.write(b'x')
reader = open('a/zebra', 'rb', 0); reader.read(2); duplicate = os.dup(reader.fileno()); os.set_inheritable(duplicate, True)
log = os.open('log', os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o400); os.write(log, b'1')
deleted = tempfile.TemporaryFile(buffering=0); deleted.write(b'gone'); folder = os.open('a', os.O_RDONLY)
os.dup2(log, 700); os.chmod('a/b', 0o500); os.umask(0o27); os.chdir('a')
def describe(): return [(entry.name, entry.inode(), entry.stat(follow_symlinks=False)) for path in ('.', '..') for entry in os.scandir(path)]
before = describe()
wait()
assert describe() == before and os.stat('../sparse').st_blocks < 100
assert (os.read(duplicate, 1), reader.read()) == (b'b', b'ra') and os.get_inheritable(duplicate) and not os.get_inheritable(log)
os.lseek(log, 0, 0); os.write(700, b'2'); assert open('../log').read() == '12'
assert os.pread(deleted.fileno(), 9, 0) == b'gone' and os.fstat(deleted.fileno()).st_nlink == 0
open('../twin', 'a').write('!'); assert open('apple').read() == 'apple!'
open('new', 'w'); print(before, os.stat('new', dir_fd=folder), sorted(os.listdir('/proc/self/fd')))";

    file_locks_stay_with_their_owners: "
files = [open(name, 'w+') for name in ('posix', 'flock', 'ofd')]
fcntl.lockf(files[0], fcntl.LOCK_EX, 5, 10); fcntl.flock(files[1], fcntl.LOCK_SH)
fcntl.fcntl(files[2], fcntl.F_OFD_SETLK, struct.pack('hhqqq', fcntl.F_WRLCK, 0, 0, 0, 0))
wait(); wait()", "
time.sleep(0.5)
files = [open(name, 'r+') for name in ('posix', 'flock', 'ofd')]
blocked = threading.Thread(target=fcntl.lockf, args=(files[2], fcntl.LOCK_EX)); blocked.start()
wait()
fails(OSError, fcntl.lockf, files[0], fcntl.LOCK_SH | fcntl.LOCK_NB, 1, 14); fcntl.lockf(files[0], fcntl.LOCK_EX, 1, 15)
fails(OSError, fcntl.flock, files[1], fcntl.LOCK_EX | fcntl.LOCK_NB); fcntl.flock(files[1], fcntl.LOCK_SH)
blocked.join(); at(4)";

    pipes_keep_their_bytes_and_their_blocked_writers: "
ended, writer = os.pipe(); os.write(writer, b'last'); os.close(writer)
reader, broken = os.pipe(); os.close(reader)
reader, writer = os.pipe(); fcntl.fcntl(writer, fcntl.F_SETPIPE_SZ, 8192)
data = os.urandom(50_000)
pid = child(lambda: os.write(writer, data)); os.close(writer)
wait()
assert (os.read(ended, 9), os.read(ended, 9)) == (b'last', b''); fails(BrokenPipeError, os.write, broken, b'x')
assert open(reader, 'rb').read() == data; join(pid)";

    unix_sockets_keep_their_peers_names_and_bytes: "
one, other = socket.socketpair(); one.send(b'unread'); one.shutdown(socket.SHUT_WR); other.setblocking(False)
orphan, closed = socket.socketpair(); closed.send(b'bye'); closed.close()
datagrams = socket.socketpair(type=socket.SOCK_DGRAM)
listener = socket.socket(socket.AF_UNIX); listener.bind('server.sock'); listener.listen()
client = socket.socket(socket.AF_UNIX); client.connect('server.sock'); accepted, _ = listener.accept()
wait()
assert (other.recv(9), other.recv(9), orphan.recv(9), orphan.recv(9)) == (b'unread', b'', b'bye', b'')
other.send(b'back'); client.send(b'hi'); datagrams[0].send(b'1'); datagrams[0].send(b'2')
assert (one.recv(9), accepted.recv(9), datagrams[1].recv(9)) == (b'back', b'hi', b'1')
late = socket.socket(socket.AF_UNIX); late.connect('server.sock'); listener.accept()";

    tcp_connections_keep_their_addresses_options_and_bytes: "
listener = socket.create_server(address('PORT')); accepted, peer = listener.accept(); reset, _ = listener.accept()
reset.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack('ii', 1, 0)); reset.close()
wait()
assert accepted.getpeername() == peer and len(accepted.makefile('rb').read()) == 4_000_000
fails(OSError, socket.create_server, address('PORT')); print(listener.accept()[1])", "
time.sleep(0.1)
bridged = connect('ECHO'); bridged.send(b'before'); bridged.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
bridged.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, longs(1, 0)); bridged.setsockopt(6, socket.TCP_NODELAY, 1)
client = connect('PORT'); reset = connect('PORT'); client.sendall(bytes(4_000_000)); client.close()
fails(ConnectionResetError, reset.recv, 1)
assert bridged.recv(9) == b'before'; bridged.send(b'after'); assert bridged.recv(9) == b'after'
assert bridged.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE) and bridged.getsockopt(6, socket.TCP_NODELAY)
fails(BlockingIOError, bridged.recv, 1); connect('PORT')";

    a_socket_that_many_small_writes_have_filled_stays_as_full: "
accepted, _ = socket.create_server(address('PORT')).accept()
time.sleep(0.15); print(len(accepted.recv(5))); wait()
print([len(chunk) for chunk in iter(lambda: accepted.recv(1 << 20), b'')])", "
time.sleep(0.1); client = connect('PORT')
for _ in range(200): client.send(b'x' * 10)
wait()
for _ in range(400): client.send(b'x' * 10)";

    a_program_in_the_data_folder_keeps_running: "
import shutil
shutil.copy('/bin/sleep', 'sleep'); os.execv('sleep', ['sleep', '2'])";

    epoll_keeps_its_levels_edges_and_shots: "
pairs = [socket.socketpair() for _ in range(4)]; level, edge, shot, armed = [pair[0] for pair in pairs]
for pair in pairs[:3]: pair[1].send(b'x')
levels = select.epoll(); levels.register(level, select.EPOLLIN)
edges = select.epoll(); edges.register(edge, select.EPOLLIN | select.EPOLLET)
for each in shot, armed: edges.register(each, select.EPOLLIN | select.EPOLLONESHOT)
assert len(edges.poll(0)) == 2
wait()
assert len(levels.poll(0)) == 1 and edges.poll(0) == []
for pair in pairs[1:]: pair[1].close()
assert sorted(fd for fd, _ in edges.poll(0)) == [edge.fileno(), armed.fileno()]";

    epoll_keeps_its_unreported_edges: "
reported, second, first = [os.eventfd(count) for count in (1, 0, 0)]; edges = select.epoll()
for each in reported, second, first: edges.register(each, select.EPOLLIN | select.EPOLLET)
assert len(edges.poll(0)) == 1
for each in first, second: os.eventfd_write(each, 1)
wait()
assert {fd for fd, _ in edges.poll(0)} == {first, second} and edges.poll(0) == []";

    event_signal_and_timer_descriptors_keep_their_state: "
counter = os.eventfd(5); tokens = os.eventfd(2, os.EFD_SEMAPHORE)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
signals = libc.signalfd(-1, longs(1 << signal.SIGUSR1 - 1), 0)
timer = libc.timerfd_create(1, 0); libc.timerfd_settime(timer, 0, longs(0, 300_000_000, 0, 300_000_000), None)
epoll = select.epoll(); epoll.register(signals, select.EPOLLIN)
def work(): wait(); os.kill(os.getppid(), signal.SIGUSR1); wait()
child(work)
assert epoll.poll() == [(signals, select.EPOLLIN)]; at(2)
assert (os.eventfd_read(counter), os.eventfd_read(tokens), os.read(timer, 8)[0], os.read(signals, 128)[0]) == (5, 1, 6, 10)";

    threads_keep_their_ids_waits_and_signal_state: "
import faulthandler; faulthandler.enable()
signal.signal(signal.SIGALRM, lambda *_: print('alarm', time.time())); signal.alarm(2); signal.signal(signal.SIGHUP, signal.SIG_IGN)
event = threading.Event()
def work(number):
    own = threading.get_native_id(); libc.prctl(15, b'worker'); signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR2])
    event.wait(None if number else 1.5)
    assert threading.get_native_id() == own and open(f'/proc/self/task/{own}/comm').read() == 'worker\\n'
    print(number, own, signal.pthread_sigmask(signal.SIG_BLOCK, []), 1 / 3)
threads = [threading.Thread(target=work, args=(number,)) for number in range(4)]
for each in threads: each.start()
time.sleep(3); os.kill(os.getpid(), signal.SIGHUP); event.set()
for each in threads: each.join()
stack = longs(0, 0, 0); libc.sigaltstack(None, stack); print(list(stack))";

    processes_keep_their_parents_groups_and_limits: "
import resource, subprocess
def ids(): wait(); print(os.getpid(), os.getppid(), os.getpgrp(), os.getsid(0))
def in_group(): os.setpgid(0, 0); pid = child(ids); ids(); join(pid)
def in_session(): os.setsid(); resource.setrlimit(resource.RLIMIT_NOFILE, (50, 60)); ids(); print(resource.getrlimit(7))
def with_parent(): child(lambda: (libc.prctl(1, signal.SIGKILL), time.sleep(3), print('survived'))); wait()
join(child(lambda: child(ids)))
shell = subprocess.Popen(['sh', '-c', 'read line; echo $line $$'], stdin=subprocess.PIPE)
pids = [child(work) for work in (in_group, in_session, with_parent)]
wait(); shell.communicate(b'hello\\n')
for pid in pids: join(pid)
wait(); print(child(lambda: None))";

    the_debugger_of_dotnet_goes_on_waiting_for_its_pipe: "
os.mkfifo('clr-debug-pipe-2-0-in')
thread = threading.Thread(target=open, args=['clr-debug-pipe-2-0-in'], daemon=True); thread.start()
wait(); assert thread.is_alive()";

    guard_pages_priorities_and_the_permission_for_amx_remain: "
import mmap
page = mmap.mmap(-1, 2 * PAGE, mmap.MAP_PRIVATE); page[-1] = 1; permitted = longs(0)
libc.madvise(ctypes.byref(ctypes.c_char.from_buffer(page)), 4096, 102); ARM or libc.syscall(158, 0x1023, 18)
os.nice(1); libc.prctl(29, 777)
wait(); ARM or libc.syscall(158, 0x1022, permitted)
print(os.waitpid(child(lambda: page[0]), 0)[1], permitted[0], os.nice(0), libc.prctl(30))";

    arm64_keeps_x7_and_a_signed_return_address_across_a_call: "
# paciasp; mov x7, #77; mov x8, #101 (nanosleep); svc #0; mov x0, x7; autiasp; ret
code = arm(0xd503233f, 0xd28009a7, 0xd2800ca8, 0xd4000001, 0xaa0703e0, 0xd50323bf, 0xd65f03c0)
if ARM: assert function(code, ctypes.c_long, ctypes.c_void_p, ctypes.c_void_p)(longs(2, 0), None) == 77
else: wait()";

    a_call_restarts_with_its_first_argument_after_a_handler: "
reader, writer = os.pipe()
signal.signal(signal.SIGALRM, lambda *_: None); signal.siginterrupt(signal.SIGALRM, False); signal.alarm(2)
child(lambda: (time.sleep(3), os.write(writer, b'x')))
assert libc.read(reader, longs(0), 1) == 1";

    another_user_stays_that_user: "
if os.getuid() == 0: os.setgroups([5]); os.setgid(65534); os.setuid(65534)
open('own', 'w')
wait(); print(os.getresuid(), os.getresgid(), os.getgroups(), os.stat('own').st_uid)";

    a_file_watcher_keeps_its_watches_and_sees_nothing_of_the_snapshot: "
CREATE, OPENED_OR_CHANGED = 256, 63
os.mkdir('a'); os.mkdir('b'); open('file', 'w').write('x'); os.symlink('b', 'link')
watcher = libc.inotify_init1(os.O_NONBLOCK); epoll = select.epoll(); epoll.register(watcher, select.EPOLLIN)
def watch(path, mask): return libc.inotify_add_watch(watcher, path, mask)
assert [watch(b'a', CREATE), watch(b'link', CREATE), watch(b'file', OPENED_OR_CHANGED), watch(b'.', 512)] == [1, 2, 3, 4]
libc.inotify_rm_watch(watcher, 1); libc.inotify_rm_watch(watcher, 4); os.read(watcher, 999)
wait()
assert not epoll.poll(0)
os.mkdir('a/unseen'); os.mkdir('b/new'); assert epoll.poll(1)
assert struct.unpack('iIII3s13x', os.read(watcher, 999))[::4] == (2, b'new') and watch(b'a', CREATE) == 5
open('file'); assert os.read(watcher, 999)[0] == 3";

    udp_and_netlink_sockets_keep_their_peers_and_options: "
fresh, bound, connected = [socket.socket(type=socket.SOCK_DGRAM) for _ in range(3)]
fresh.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1); fresh.setblocking(False)
bound.bind(('127.0.0.1', 0)); connected.connect(('127.0.0.1', 8125))
notices = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW); notices.bind((0, 1 << 6))
wait()
assert fresh.getsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST) and fresh.getsockname() == ('0.0.0.0', 0)
fails(BlockingIOError, os.read, fresh.fileno(), 9)
assert bound.getsockname()[0] == '127.0.0.1' and connected.getpeername() == ('127.0.0.1', 8125)
assert notices.getsockname()[1] == 1 << 6";

    sqlite_finds_its_own_database: "
import sqlite3
database = sqlite3.connect('db', isolation_level=None); database.execute('pragma journal_mode = wal')
database.execute('create table t (x)'); database.execute('begin'); database.execute('insert into t values (1)')
wait(); database.execute('commit')", "
import sqlite3
time.sleep(0.5); database = sqlite3.connect('db', timeout=9, isolation_level=None)
database.execute('insert into t values (2)'); assert database.execute('select x from t').fetchall() == [(1,), (2,)]";
}

#[test]
#[ignore = "second tier: real processes"]
fn what_cannot_be_saved_is_named_and_the_programs_go_on() {
    let cases = [
        ("libc.inotify_add_watch(libc.inotify_init(), b'.', 256); os.mkdir('a')", "an unread event of a file watcher"),
        ("os.mkdir('a'); libc.inotify_add_watch(libc.inotify_init(), b'a', 256); os.rename('a', 'b')", "a moved or"),
        (
            "u = socket.socket(type=socket.SOCK_DGRAM); u.bind(('127.0.0.1', 0)); u.sendto(b'x', u.getsockname())",
            "a process has sent a UDP datagram to another",
        ),
        ("os.openpty()", "in process `app`, the open file `/dev/ptmx` cannot be saved"),
        ("child(lambda: None)", "its parent has not waited for it"),
        ("libc.msgget(0, 0o600)", "a System V message queue"),
        ("signal.pthread_sigmask(signal.SIG_BLOCK, [1]); os.kill(os.getpid(), 1)", "a signal is pending"),
        ("listener = socket.create_server(address('PORT')); client = connect('PORT')", "is being established"),
        (
            "e = select.epoll(); e.register(os.eventfd(1), select.EPOLLIN | select.EPOLLET | select.EPOLLONESHOT)",
            "event is pending",
        ),
        ("libc.prctl(33, 1, 1, 0, 0)", "the effect of the system call `prctl` cannot be saved"),
        ("fcntl.fcntl(os.memfd_create('a', os.MFD_ALLOW_SEALING), fcntl.F_ADD_SEALS, 1)", "`fcntl`"),
        ("unix = socket.socket(socket.AF_UNIX); unix.bind('old'); os.rename('old', 'new')", "has been moved"),
        ("pair = socket.socketpair(); [pair[0].send(b'x') for _ in range(100)]", "many unread writes"),
        ("ballast = os.urandom(50 << 20)", "more than the 20 MiB"),
    ];
    for (script, reason) in cases {
        let mut driver = Driver::with_own_data(1);
        let process = driver.python(&format!("{WAIT}{script}\nwait()"));
        driver.run_until(1).unwrap();
        let error = driver.supervisor.snapshot(&PageStore::new(20 << 20)).err().expect(script).to_string();
        assert!(error.contains(reason), "{script}: {error}");
        driver.finish(process);
    }
}
