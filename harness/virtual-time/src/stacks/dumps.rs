//! Parses the stacks that a runtime has printed. Lines of other kinds, such as the program's own output, are ignored.

use ferret_record::{Stack, StackKind};
use ferret_supervisor::{Dump, Runtime};

use super::sources::Sources;

const FRAMES_MAX: usize = 200;

pub(super) fn parse(dump: &Dump, sources: &Sources) -> Vec<Stack> {
    let mut stacks = match dump.runtime {
        Runtime::Python => python(dump, sources),
        Runtime::Java => java(dump, sources),
        Runtime::Go => go(dump, sources),
        Runtime::Node => node(dump, sources),
    };
    stacks.retain(|stack| !stack.frames.is_empty());
    stacks.iter_mut().for_each(|stack| stack.frames.truncate(FRAMES_MAX));
    stacks
}

/// The supervisor's script describes the format.
fn python(dump: &Dump, sources: &Sources) -> Vec<Stack> {
    let mut stacks: Vec<Stack> = Vec::new();
    for line in dump.text.lines() {
        match (&line.split('\t').collect::<Vec<_>>()[..], stacks.last_mut()) {
            (&["stack", kind, name, is_current], _) => {
                let kind = match kind {
                    "task" => StackKind::Task,
                    "greenlet" => StackKind::Greenlet,
                    _ => StackKind::Thread,
                };
                stacks.push(Stack::new(kind, name.to_owned(), is_current == "1" && dump.writer.is_some()));
            }
            (&["frame", file, line, function], Some(stack)) => {
                stack.frames.push(sources.script_frame(function, file, line.parse().unwrap_or(0)));
            }
            _ => {}
        }
    }
    stacks
}

/// A thread is `"main" #1 … nid=0x2a …`, and a frame is `at com.example.Shop.bill(Shop.java:12)`.
fn java(dump: &Dump, sources: &Sources) -> Vec<Stack> {
    let mut stacks: Vec<Stack> = Vec::new();
    for line in dump.text.lines() {
        if let Some((name, details)) = line.strip_prefix('"').and_then(|rest| rest.rsplit_once('"')) {
            let id = details.split(' ').find_map(|word| word.strip_prefix("nid=")).and_then(|id| {
                match id.strip_prefix("0x") {
                    Some(digits) => i32::from_str_radix(digits, 16).ok(),
                    None => id.parse().ok(),
                }
            });
            stacks.push(Stack::new(StackKind::Thread, name.to_owned(), id.is_some() && id == dump.writer));
        } else if let Some((method, place)) = line.strip_prefix("\tat ").and_then(|rest| rest.split_once('('))
            && let Some(stack) = stacks.last_mut()
            // The generated classes of lambdas have no source.
            && !method.contains("$$Lambda")
        {
            let place = place.trim_end_matches(')');
            let (file, line) = split_line(place.rsplit('/').next().unwrap_or(place));
            stack.frames.push(sources.java_frame(method, file, line));
        }
    }
    stacks
}

/// A goroutine is `goroutine 1 … [select]:`. A frame has two lines: `main.bill(0x1)` and `/src/main.go:12 +0x1d`.
fn go(dump: &Dump, sources: &Sources) -> Vec<Stack> {
    let mut stacks: Vec<Stack> = Vec::new();
    let mut previous = "";
    for line in dump.text.lines() {
        if let Some(number) = line.strip_prefix("goroutine ").and_then(|rest| rest.split(' ').next()) {
            // The goroutine of the signalled thread comes first. Number 0 is a thread's own stack.
            let is_first = stacks.iter().all(|stack| stack.names == ["0"]);
            stacks.push(Stack::new(StackKind::Goroutine, number.to_owned(), is_first && dump.writer.is_some()));
        } else if let Some(place) = line.strip_prefix('\t')
            && let Some((function, _)) = previous.rsplit_once('(').filter(|_| !previous.starts_with("created by "))
            && let Some(stack) = stacks.last_mut()
        {
            let place = [" +0x", " fp=0x"].iter().fold(place, |place, end| place.split(end).next().unwrap_or(place));
            let (file, line) = split_line(place);
            stack.frames.push(sources.go_frame(function, file, line));
        }
        previous = line;
    }
    // The garbage collector has many goroutines.
    stacks.retain(|stack| !stack.frames.iter().all(|frame| frame.file.starts_with("runtime/")));
    stacks
}

/// A frame is `bill (/src/billing.js:12:3)`, or only the place.
fn node(dump: &Dump, sources: &Sources) -> Vec<Stack> {
    let mut stack = Stack::new(StackKind::Thread, String::new(), dump.writer.is_some());
    for line in dump.text.lines() {
        let named = line.strip_suffix(')').and_then(|line| line.split_once(" ("));
        let (function, place) = named.unwrap_or(("<anonymous>", line.trim_start_matches("async ")));
        let (without_column, _) = split_line(place.trim_start_matches("file://"));
        let (file, line) = split_line(without_column);
        if line > 0 {
            stack.frames.push(sources.script_frame(function, file, line));
        }
    }
    vec![stack]
}

/// Splits `file:12`. The line is 0 if there is none.
fn split_line(place: &str) -> (&str, u32) {
    place.rsplit_once(':').and_then(|(file, line)| Some((file, line.parse().ok()?))).unwrap_or((place, 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns each stack as one line. A star marks the writer, and a letter the origin of each frame.
    fn parsed(runtime: Runtime, text: &str) -> Vec<String> {
        let dump = Dump { runtime, text: text.to_owned(), writer: Some(42), is_exact: true };
        let describe = |stack: Stack| {
            let frames: Vec<_> =
                stack.frames.iter().map(|it| format!("{:.1} {it}", format!("{:?}", it.origin))).collect();
            format!("{}{}: {}", stack.names[0], if stack.is_writing { "*" } else { "" }, frames.join(", "))
        };
        parse(&dump, &Sources::new("/shop".into())).into_iter().map(describe).collect()
    }

    #[test]
    fn an_environment_inside_the_folder_is_not_the_application() {
        let text = "own output\nstack\tthread\tmain\t1\nframe\t/usr/lib/python3.11/ssl.py\t1\tsend
frame\t/shop/.venv/lib/python3.11/site-packages/pika/a.py\t2\tack\nframe\t/shop/billing.py\t3\tbill
frame\t/shop/.venv/bin/celery\t4\t<module>\nstack\tgreenlet\t\t0";
        let expected = "main*: R ssl.py:1 in send, L pika/a.py:2 in ack, A billing.py:3 in bill, \
                        L .venv/bin/celery:4 in <module>";
        assert_eq!(parsed(Runtime::Python, text), [expected]);
    }

    #[test]
    fn the_jvm_names_the_writer_in_hexadecimal_or_in_decimal() {
        for id in ["0x2a", "42"] {
            let text = format!(
                "\"a \"b\"\" #9 prio=5 nid={id} runnable\n   java.lang.Thread.State: RUNNABLE
\tat sun.nio.ch.Net.poll(java.base@17.0.15/Native Method)\n\tat com.rabbitmq.ChannelN.basicAck(ChannelN.java:7)
\t- locked <0x1> (a java.lang.Object)\n\tat Shop.bill(Shop.java:3)\n\tat Shop$$Lambda$1/0x07.run(Unknown Source)
\"VM Thread\" nid=0x2b runnable\n\"main\" nid=0x29\n\tat Shop.main(Shop.java:1)"
            );
            let writer = "a \"b\"*: R Native Method in Net.poll, L com/rabbitmq/ChannelN.java:7 in ChannelN.basicAck, \
                          A Shop.java:3 in Shop.bill";
            assert_eq!(parsed(Runtime::Java, &text), [writer, "main: A Shop.java:1 in Shop.main"]);
        }
    }

    #[test]
    fn the_first_goroutine_after_the_threads_own_stack_is_the_writer() {
        let text = "SIGABRT: abort\ngoroutine 0 gp=0x1 [idle]:\nruntime.futex()\n\t/go/src/runtime/a.s:1 +0x21
goroutine 7 gp=0x2 [syscall]:\nnet.(*conn).Write(0x1, {0x2})\n\t/go/src/net/net.go:2 +0x1 fp=0x3
github.com/rabbitmq/amqp091-go.Delivery.Ack(...)\n\t/shop/vendor/github.com/rabbitmq/amqp091-go/delivery.go:3
shop/billing.Bill()\n\t/shop/billing/bill.go:4 +0x1\ncreated by main.main in goroutine 1\n\t/shop/main.go:5 +0x1
goroutine 1 [select]:\nmain.main()\n\t/build/main.go:6 +0x1";
        let writer = "7*: R net/net.go:2 in net.(*conn).Write, \
                      L github.com/rabbitmq/amqp091-go/delivery.go:3 in amqp091-go.Delivery.Ack, \
                      A billing/bill.go:4 in billing.Bill";
        assert_eq!(parsed(Runtime::Go, text), [writer, "1: A /build/main.go:6 in main.main"]);
    }

    #[test]
    fn a_frame_of_node_can_lack_its_function() {
        let text = "Socket._write (node:net:1:8)\n/shop/node_modules/amqplib/mux.js:2:3\nArray.map (<anonymous>)
async bill (file:///shop/billing.mjs:3:1)";
        let expected =
            "*: R node:net:1 in Socket._write, L amqplib/mux.js:2 in <anonymous>, A billing.mjs:3 in async bill";
        assert_eq!(parsed(Runtime::Node, text), [expected]);
    }
}
