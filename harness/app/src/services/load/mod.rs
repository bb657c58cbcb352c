//! The simple load: numbered requests or messages, each repeated until it is accepted.
//!
//! The load does not give up on a failing application, because a fault can last for any time. Ferret fails the run if
//! the load has not finished when the application has had its time to recover.

mod amqp;
mod http;
mod receipt;

use std::{
    thread,
    time::{Duration, Instant},
};

pub use self::receipt::Receipt;
use crate::services::{Error, http::Headers, options::Options};

const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// If the first message has no route for this long, its destination is taken to be a mistake.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(30);
/// Each attempt without a route is a publish that Ferret records, so these become rarer.
const UNROUTED_BACKOFF_MAX: Duration = Duration::from_secs(60);

/// The content of the requests or messages. `{n}` stands for their number.
struct Content {
    body: String,
    is_json: bool,
    headers: Headers,
}

/// The result of one attempt, as a predicate such as "got status 503".
#[derive(Debug, PartialEq, Eq)]
enum Attempt {
    Accepted(String),
    Failed(String),
    /// The message has no queue or no exchange, which the application may not have declared yet.
    Unrouted(String),
    /// Repeating the attempt cannot help.
    Refused(String),
}

trait Sender {
    /// Names the request or the message with this number.
    fn describe(&self, number: u64) -> String;

    fn attempt(&mut self, number: u64) -> Attempt;

    /// Returns the receipt of the attempt that was just accepted, if Ferret has asked for receipts.
    fn take_receipt(&mut self) -> Option<Receipt> {
        None
    }
}

struct Input {
    number: u64,
    /// The time since the previous input was due.
    pause: Duration,
}

pub(crate) fn request(options: &Options) -> Result<(), Error> {
    send_all(&mut http::Client::new(options)?, options)
}

pub(crate) fn publish(options: &Options) -> Result<(), Error> {
    let mut publisher = amqp::Publisher::new(options)?;
    let result = send_all(&mut publisher, options);
    publisher.close();
    result
}

fn send_all(sender: &mut impl Sender, options: &Options) -> Result<(), Error> {
    // The schedule begins when the application is up. After a fault, the load catches up with it.
    let mut due: Option<Instant> = None;
    for Input { number, pause } in inputs(options)? {
        due = due.map(|due| due + pause);
        thread::sleep(due.map_or(pause, |due| due.saturating_duration_since(Instant::now())));
        send(sender, number)?;
        due.get_or_insert_with(Instant::now);
    }
    println!("the load has finished");
    Ok(())
}

/// Returns the inputs in the order of the options `--send`, or else in that of their numbers.
fn inputs(options: &Options) -> Result<Box<dyn Iterator<Item = Input>>, Error> {
    let mut listed = Vec::new();
    for group in options.groups("send") {
        listed
            .push(Input { number: group.required("send")?, pause: Duration::from_micros(group.required("after-us")?) });
    }
    if !listed.is_empty() {
        return Ok(Box::new(listed.into_iter()));
    }

    let interval = Duration::from_micros(options.required("every-us")?);
    let delay = Duration::from_micros(options.required("delay-us").unwrap_or(0));
    let input = move |number| Input { number, pause: if number == 1 { delay } else { interval } };
    Ok(Box::new((1..=options.required("count")?).map(input)))
}

fn send(sender: &mut impl Sender, number: u64) -> Result<(), Error> {
    let subject = sender.describe(number);
    let mut backoff = BACKOFF_MIN;
    let mut last_failure = String::new();
    let mut unrouted_since = None;
    loop {
        let mut pause = backoff;
        let failure = match sender.attempt(number) {
            Attempt::Accepted(how) => {
                let receipt = sender.take_receipt().map(|receipt| receipt.to_line()).unwrap_or_default();
                // A second write would change the schedule of stored seeds.
                let lines = format!("{subject} {how}\n{receipt}");
                print!("{lines}");
                return Ok(());
            }
            Attempt::Refused(why) => return Err(Error::Refused(format!("{subject} {why}"))),
            Attempt::Failed(why) => {
                unrouted_since = None;
                why
            }
            Attempt::Unrouted(why) => {
                let waited = unrouted_since.get_or_insert_with(Instant::now).elapsed();
                if number == 1 && waited >= ROUTE_TIMEOUT {
                    let remedy = "Correct `publish` under `[[load]]`, or let the application declare it";
                    return Err(Error::Refused(format!("{subject} {why} for {ROUTE_TIMEOUT:?}. {remedy}")));
                }
                pause = pause.max(UNROUTED_BACKOFF_MAX.min(waited / 16));
                why
            }
        };
        if failure != last_failure {
            println!("{subject} {failure}, and is repeated");
            last_failure = failure;
        }
        thread::sleep(pause);
        backoff = BACKOFF_MAX.min(2 * backoff);
    }
}

impl Content {
    fn read(options: &Options) -> Self {
        let json = options.get("json");
        let body = json.or(options.get("body")).unwrap_or_default().to_owned();
        Self { body, is_json: json.is_some(), headers: options.headers() }
    }

    fn headers(&self, number: u64) -> Headers {
        self.headers.iter().map(|(name, value)| (name.clone(), numbered(value, number))).collect()
    }
}

fn numbered(text: &str, number: u64) -> String {
    text.replace("{n}", &number.to_string())
}
