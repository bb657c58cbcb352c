//! Clocks, timed waits and timers.

replays! {
    reads_through_the_vdso_and_system_calls_share_one_clock: "
def by_call(clock):
    value = longs(0, 0); libc.syscall(SYS_clock_gettime, clock, value); return value[0] * 10**9 + value[1]
def time_of_day(): value = longs(0, 0); libc.gettimeofday(value, None); return value[0] * 10**9 + value[1] * 1000
libc.getauxval.restype = ctypes.c_ulong; assert libc.getauxval(33) != 0
for clock in time.CLOCK_REALTIME, time.CLOCK_MONOTONIC:
    reads = [read(clock) for read in [time.clock_gettime_ns] * 100 + [by_call] + [time.clock_gettime_ns] * 100]
    gaps = [later - earlier for earlier, later in zip(reads, reads[1:])]
    assert min(gaps) == 1000 and max(gaps) <= 1_000_000, gaps
assert time.time_ns() < time_of_day() < time.time_ns()";

    getcpu_fails_only_in_dotnet_which_would_measure_it_forever: "
assert libc.sched_getcpu() == 0", "
libc.prctl(15, b'.NET Finalizer')
assert libc.sched_getcpu() == -1";

    clocks_are_virtual_and_advance_at_each_read: "
time.sleep(3600); at(3600)
now = longs(0, 0); libc.gettimeofday(now, None)
assert int(time.time()) == libc.time(None) == now[0] == 1767225600 + 3600
assert time.time_ns() < time.time_ns()
import resource
info = longs(*[0] * 16); libc.sysinfo(info)
print(time.process_time(), time.thread_time(), os.times(), resource.getrusage(0), list(info))
assert os.sched_getaffinity(0) == {0} and libc.sched_getcpu() == 0";

    the_cycle_counter_is_virtual: "
RET, READ_FREQUENCY, READ_COUNTER = 0xd65f03c0, 0xd53be000, 0xd53be040
if ARM: assert function(arm(READ_FREQUENCY, RET), ctypes.c_uint)() == 10**9
for code in [arm(READ_COUNTER, RET)] if ARM else map(bytes.fromhex, ['0f31c3', '0f01f9c3']):
    counter = function(code, ctypes.c_uint)
    before = counter(); time.sleep(1)
    assert (counter() - before) % 2**32 // 10**6 == 1000";

    every_timed_wait_expires_in_virtual_time: "
r, w = os.pipe()
assert select.select([r], [], [], 10) == ([], [], []); at(10)
poll = select.poll(); poll.register(r); assert poll.poll(10000) == []; at(20)
epoll = select.epoll(); epoll.register(r); assert epoll.poll(10) == []; at(30)
assert not threading.Event().wait(10); at(40)
assert signal.sigtimedwait([signal.SIGUSR1], 10) is None; at(50)
assert libc.ppoll(None, 0, longs(10, 0), None) == 0; at(60)
assert libc.syscall(SYS_nanosleep, longs(10, 0), None) == 0; at(70)
assert libc.syscall(441, epoll.fileno(), longs(0, 0), 1, longs(10, 0), None, 8) == 0; at(80) # epoll_pwait2
assert libc.semtimedop(libc.semget(0, 1, 0o600), struct.pack('Hhh', 0, -1, 0), 1, longs(10, 0)) == -1; at(90)";

    bad_arguments_fail_in_the_program: "
assert libc.nanosleep(longs(0, -1), None) == -1 and ctypes.get_errno() == errno.EINVAL
assert libc.nanosleep(8, None) == -1 and ctypes.get_errno() == errno.EFAULT
assert libc.syscall(425, 1, None) == -1 and ctypes.get_errno() == errno.ENOSYS # io_uring_setup";

    a_handled_signal_interrupts_a_sleep_and_leaves_the_remainder: "
signal.signal(signal.SIGALRM, lambda *_: None)
signal.alarm(9); assert signal.alarm(3) == 9
left = longs(0, 0)
assert libc.nanosleep(longs(10, 0), left) == -1 and left[0] == 7; at(3)
signal.alarm(2); assert libc.select(0, None, None, None, left) == -1 and left[0] == 5; at(5)";

    an_ignored_signal_does_not_extend_a_wait: "
signal.signal(signal.SIGALRM, signal.SIG_IGN); signal.setitimer(0, 1, 1)
assert libc.poll(None, 0, 10500) == 0; at(10.5)";

    an_interval_timer_interrupts_the_main_thread: "
threading.Thread(target=time.sleep, args=[100], daemon=True).start()
signal.signal(signal.SIGALRM, lambda *_: None); signal.setitimer(0, 1, 2)
for n in range(10): signal.pause(); at(1 + 2 * n)
assert signal.getitimer(0)[1] == 2";

    a_timer_on_cpu_time_stays_armed_while_its_process_sleeps: "
signal.setitimer(signal.ITIMER_PROF, 1, 2); time.sleep(5); at(5)
assert signal.getitimer(signal.ITIMER_PROF) == (1, 2)
signal.setitimer(signal.ITIMER_PROF, 0); assert signal.getitimer(signal.ITIMER_PROF)[0] == 0";

    posix_timers_send_signals_and_start_threads: "
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGALRM])
timer, left = ctypes.c_void_p(), longs(0, 0, 0, 0)
assert libc.timer_create(1, None, ctypes.byref(timer)) == 0
libc.timer_settime(timer, 0, longs(0, 0, 5, 0), None)
libc.timer_gettime(timer, left); assert left[2] == 5
signal.sigwait([signal.SIGALRM]); at(5)
assert libc.timer_getoverrun(timer) == 0 and libc.timer_delete(timer) == 0
done = threading.Event(); callback = ctypes.CFUNCTYPE(None)(done.set)
libc.timer_create(1, longs(0, 2 << 32, ctypes.cast(callback, ctypes.c_void_p).value, *[0] * 5), ctypes.byref(timer))
libc.timer_settime(timer, 0, longs(0, 0, 5, 0), None)
done.wait(); at(10)";

    a_timerfd_counts_expirations_until_it_is_reset: "
fd = libc.timerfd_create(1, 0)
libc.timerfd_settime(fd, 0, longs(1, 0, 5, 0), None)
assert os.read(fd, 8)[0] == 1; at(5)
time.sleep(3.5); assert os.read(fd, 8)[0] == 3
assert select.select([fd], [], [])[0]; at(9)
libc.timerfd_settime(fd, 1, longs(0, 0, int(start) + 20, 0), None)
left = longs(0, 0, 0, 0); libc.timerfd_gettime(fd, left); assert left[2] == 10
assert select.select([fd], [], [])[0]; at(20)";

    loops_of_calls_consume_time: "
for call in time.time, os.sched_yield, lambda: select.select([], [], [], 0), lambda: os.access('.', 0):
    done = threading.Event(); threading.Timer(0.05, done.set).start()
    while not done.is_set(): call()";

    fsync_takes_a_millisecond: "
fd = os.open('file', os.O_CREAT | os.O_WRONLY)
for _ in range(50): os.fsync(fd); os.fdatasync(fd)
at(0.1)";

    file_times_are_virtual: "
time.sleep(5); file = open('file', 'wb', 0); time.sleep(5); file.write(b'x')
assert [int(os.stat(name).st_mtime) for name in ('.', 'file')] == [1767225605, 1767225610]
assert os.popen('stat -c %Y file').read().strip() == '1767225610'
os.utime('file', (7, 7)); assert os.stat('file').st_mtime == 7";
}
