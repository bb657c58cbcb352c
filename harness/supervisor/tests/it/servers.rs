//! Tests of what a supervised node of a cluster needs: several supervisors, and connections from the caller.

use std::io::ErrorKind;

use crate::driver::Driver;

const SERVER: &str = "s = socket.create_server(('127.0.0.1', 5672)); c, _ = s.accept()
assert c.recv(5) == b'hello'; s.close(); c.sendall(b'again'); time.sleep(5)";

#[test]
#[ignore = "second tier: real processes"]
fn the_caller_connects_to_a_program_while_it_listens() {
    let mut driver = Driver::new(1);
    let process = driver.python(SERVER);
    assert_eq!(driver.supervisor.connect(5672).unwrap_err().kind(), ErrorKind::ConnectionRefused);
    driver.run_until(1).unwrap();
    assert_eq!(driver.listened, [5672]);

    let connection = driver.supervisor.connect(5672).unwrap();
    driver.supervisor.write(connection, b"hello").unwrap();
    let mut reply = [0; 8];
    while driver.supervisor.read(connection, &mut reply).is_err() {
        driver.now = driver.supervisor.step(driver.now).unwrap().next.unwrap();
    }
    assert_eq!(&reply[..5], b"again");
    assert_eq!(driver.supervisor.connect(5672).unwrap_err().kind(), ErrorKind::ConnectionRefused);
    driver.finish(process);
}

#[test]
#[ignore = "second tier: real processes"]
fn supervisors_on_one_thread_do_not_change_each_others_runs() {
    let script = "import warnings; warnings.simplefilter('ignore') # Since 3.12, Python warns of a fork beside threads.
for _ in range(5):
    threading.Thread(target=time.sleep, args=(0.5,)).start()
    os.waitpid(os.fork() or os._exit(0), 0); time.sleep(1); print(os.urandom(4))";
    let mut alone = Driver::with_own_data(1);
    alone.python(script);
    (1..=6).for_each(|seconds| alone.run_until(seconds).unwrap());

    let mut drivers = vec![Driver::with_own_data(1), Driver::with_own_data(1), Driver::with_own_data(1)];
    drivers.iter_mut().for_each(|driver| _ = driver.python(script));
    for seconds in 1..=6 {
        drivers.iter_mut().for_each(|driver| driver.run_until(seconds).unwrap());
        if seconds == 2 {
            drivers.remove(0);
        }
    }
    assert_eq!(alone.output.lines().count(), 5);
    assert!(drivers.iter().all(|driver| driver.trace == alone.trace));
}

#[test]
#[ignore = "second tier: real processes"]
fn a_dedicated_supervisor_passes_on_no_variable_and_wakes_its_threads_in_time() {
    let mut driver = Driver::new(1);
    driver.supervisor.dedicate();
    let process = driver.python(
        "assert 'PATH' not in os.environ and 'PORT' in os.environ
reader, writer = os.pipe(); epoll = select.epoll(); epoll.register(reader, select.EPOLLIN)
threading.Timer(0.25, os.write, (writer, b'x')).start(); assert epoll.poll(9); at(0.25); os.read(reader, 1)
threading.Timer(0.25, os.write, (writer, b'x')).start(); os.read(reader, 1); at(0.5)
assert not epoll.poll(0.25); at(0.75)",
    );
    driver.finish(process);
    assert_eq!(driver.supervisor.late_wakeups(), [""; 0]);
}
