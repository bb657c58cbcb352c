//! The stacks that Python prints for the supervisor.

use ferret_supervisor::{Dump, DumpError};

use crate::driver::{Driver, IMPORTS, PYTHON};

fn dumps_after_a_second(words: &[&str]) -> Vec<Result<Dump, DumpError>> {
    let mut driver = Driver::new(1);
    let process = driver.spawn(words);
    driver.run_until(1).unwrap();
    assert!(driver.exits.is_empty(), "{}", driver.output);
    driver.supervisor.dump_stacks(&[process]).remove(0)
}

fn python_dump(script: &str) -> Dump {
    dumps_after_a_second(&[&PYTHON, "-SBc", &format!("{IMPORTS}{script}")]).remove(0).unwrap()
}

/// Returns the script's own functions in the stack with this name, innermost first.
fn functions<'a>(dump: &'a Dump, name: &str) -> Vec<&'a str> {
    let stack = dump.text.split("stack\t").find(|stack| stack.split('\t').nth(1) == Some(name));
    let frames = stack.unwrap_or_else(|| panic!("{dump:?}")).lines().filter(|line| line.starts_with("frame\t<string>"));
    frames.filter_map(|line| line.rsplit(['\t', '.']).next()).collect()
}

#[test]
#[ignore = "second tier: real processes"]
fn threads_that_wait_for_each_other_show_their_functions() {
    let dump = python_dump(
        "
first, second = threading.Lock(), threading.Lock()
def take(lock): lock.acquire()
def forward(): take(first); time.sleep(0.1); take(second)
def backward(): take(second); time.sleep(0.1); take(first)
threading.Thread(target=backward, name='other').start(); forward()",
    );
    assert_eq!(functions(&dump, "MainThread"), ["take", "forward", "<module>"]);
    assert_eq!(functions(&dump, "other"), ["take", "backward"]);
    assert!(dump.is_exact && dump.writer.is_none());
}

#[test]
#[ignore = "second tier: real processes"]
fn a_task_shows_all_that_it_awaits_through_generators_and_other_tasks() {
    let dump = python_dump(
        "
import asyncio
async def innermost(): await asyncio.Event().wait()
async def items(): yield await asyncio.wait_for(innermost(), 99)
async def iterate():
    async for _ in items(): pass
async def outermost(): await asyncio.create_task(iterate())
async def main(): await asyncio.gather(asyncio.create_task(outermost(), name='chain'))
asyncio.run(main())",
    );
    assert_eq!(functions(&dump, "chain"), ["innermost", "items", "iterate", "outermost"]);
    assert_eq!(dump.text.matches("stack\ttask").count(), 2, "{}", dump.text);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_thread_that_holds_the_global_lock_continues_until_it_releases_it() {
    let dump = python_dump(
        "
def spin():
    while True: time.time()
threading.Thread(target=spin, name='busy').start(); select.select([], [], [])",
    );
    assert_eq!(functions(&dump, "busy"), ["spin"]);
    assert!(!dump.is_exact);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_process_that_cannot_answer_has_a_reason() {
    let never_releases = "
threading.Thread(target=lambda: (time.sleep(0.1), ctypes.PyDLL(None).pause())).start(); select.select([], [], [])";
    let dumps =
        dumps_after_a_second(&["sh", "-c", "\"$0\" -SBc \"$1\"; true", &PYTHON, &format!("{IMPORTS}{never_releases}")]);
    assert!(matches!(dumps[..], [Err(DumpError::UnknownRuntime(_)), Err(DumpError::NoAnswer)]), "{dumps:?}");
}
