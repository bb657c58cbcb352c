//! Tests that a token reaches no output, whatever its name, its form and its use. The load must stay readable.

use std::{fs, io::Read};

use base64::prelude::{BASE64_STANDARD, Engine};
use flate2::read::{DeflateDecoder, GzDecoder};
use rand::{RngExt, SeedableRng, seq::IndexedRandom};

use super::*;

const SCENARIO: &str = r#"
version = 1
name = "shop"
run.duration = "2s"
cluster.nodes = 1
services.chat.kind = "http"
@SERVERS@
timeline.steps = [{ before = { acked = 2, process = "worker" }, kill = { process = "worker" } }]
load = [{ publish = { queue = "orders" }, body = "order-{n}", count = 2 }]

[application]
folder = "app"
compare-data = "exact"
env-file = ["worker.env"]

[[processes]]
name = "worker"
command = ["python3", "-B", "worker.py"]
restart = "always"
env = { REGION_CODE = "@INLINE@", CHAT = "https://chat.invalid/in/@URL@", LICENCE = "../licence" }
"#;
const SERVERS: &str = "services.cache.kind = 'redis'\nservices.db = { kind = 'postgres', init = ['schema.sql'] }";

const ALPHABETS: [&str; 4] = [
    "0123456789abcdef",
    "abcdefghijklmnopqrstuvwxyz0123456789",
    "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567",
    "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789",
];
/// A report may not have even this much of a token.
const PART_BYTES: usize = 8;

/// An application with a made-up token in each kind of variable and file.
struct Planted {
    shop: Shop,
    tokens: Vec<String>,
    /// The variables for Ferret's own environment.
    variables: String,
}

impl Planted {
    fn new(seed: u64, servers: &str) -> Self {
        let mut random = rand_pcg::Pcg64::seed_from_u64(seed);
        let mut tokens = Vec::new();
        let mut token = || {
            let alphabet = ALPHABETS.choose(&mut random).unwrap().as_bytes();
            let length = random.random_range(16..40);
            tokens.push(String::from_iter((0..length).map(|_| char::from(*alphabet.choose(&mut random).unwrap()))));
            tokens[tokens.len() - 1].clone()
        };

        let scenario = SCENARIO.replace("@SERVERS@", servers).replace("@INLINE@", &token()).replace("@URL@", &token());
        let shop = Shop(Workspace::new(&[
            ("shop.toml", &scenario),
            ("app/worker.py", &include_str!("tokens/worker.py").replace("@CODE@", &token())),
            ("app/amqp.py", include_str!("../../../scenarios/services/demo/amqp.py")),
            ("app/schema.sql", "create table accounts (name text, login text);"),
            ("app/worker.env", &format!("MAPS={}\n", token())),
            ("app/shop.json", &format!(r#"{{"bot": "7001:{}"}}"#, token())),
            ("app/tenants.csv", &format!("name,code\nalice,{}\n", token())),
            ("licence", &format!("{}\n", token())),
            ("home/.shop", &format!("partner {}\n", token())),
        ]));
        let variables = format!("PARTNER={} HAS_SERVERS={}", token(), if servers.is_empty() { "" } else { "yes" });
        Self { shop, tokens, variables }
    }

    /// Runs Ferret with its output in `out`.
    fn ferret(&self, arguments: &str, code: i32) {
        let output = self.shop.run(&format!("mkdir -p out && {} ferret {arguments}", self.variables), code);
        fs::write(self.shop.0.path("out").join(format!("{}.log", arguments.split(' ').next().unwrap())), output)
            .unwrap();
    }

    fn assert_no_token_in(&self, path: &Path) {
        if path.is_dir() {
            return fs::read_dir(path).unwrap().for_each(|entry| self.assert_no_token_in(&entry.unwrap().path()));
        }

        for text in unpacked(&fs::read(path).unwrap()) {
            for token in &self.tokens {
                for part in [&token[..PART_BYTES], &token[token.len() - PART_BYTES..]] {
                    let hex = String::from_iter(part.bytes().map(|byte| format!("{byte:02x}")));
                    let found = text.find(part).or(text.find(&hex));
                    let around = found.map(|at| &text.as_bytes()[at.saturating_sub(100)..at + PART_BYTES]);
                    assert_eq!(around.map(String::from_utf8_lossy), None, "{} has {token}", path.display());
                }
            }
        }
    }
}

/// Returns `bytes` as text, and everything in them that is compressed or in Base64.
fn unpacked(bytes: &[u8]) -> Vec<String> {
    let inflated = |mut reader: Box<dyn Read + '_>| {
        let mut bytes = Vec::new();
        // The part before an error is readable too.
        let _ = reader.read_to_end(&mut bytes);
        bytes
    };

    let mut texts = vec![String::from_utf8_lossy(bytes).into_owned()];
    for start in (0..bytes.len()).filter(|start| bytes[*start..].starts_with(b"\x1f\x8b\x08")) {
        texts.extend(unpacked(&inflated(Box::new(GzDecoder::new(&bytes[start..])))));
    }

    let words = bytes.split(|byte| !byte.is_ascii_alphanumeric() && !b"+/=".contains(byte));
    for decoded in words.filter(|word| word.len() > PART_BYTES).filter_map(|word| BASE64_STANDARD.decode(word).ok()) {
        texts.push(String::from_utf8_lossy(&inflated(Box::new(DeflateDecoder::new(&decoded[..])))).into_owned());
        texts.push(String::from_utf8_lossy(&decoded).into_owned());
    }
    texts
}

fn no_token_reaches_an_output(seed: u64, servers: &str) {
    let planted = Planted::new(seed, servers);
    planted.ferret("run shop.toml --jobs 1 --verbose --show-output --keep all --out out/run", 100);
    planted.ferret("export shop.toml --seed 1 --format pcap --out out/run.pcapng", 0);

    planted.assert_no_token_in(&planted.shop.0.path("out"));
    let finding = planted.shop.0.read("out/run/junit.xml");
    assert!(finding.contains("order-2") && finding.contains("PASSWORD"), "{finding}");
}

#[test]
#[ignore = "second tier: real processes"]
fn no_token_in_http_sqlite_or_amqp_reaches_an_output() {
    no_token_reaches_an_output(1, "");
}

#[test]
#[ignore = "second tier: needs PostgreSQL and Redis"]
fn with_postgres_and_redis_no_token_reaches_an_output() {
    for seed in 2..=4 {
        no_token_reaches_an_output(seed, SERVERS);
    }
}

#[test]
#[ignore = "second tier: real processes"]
fn no_token_reaches_the_output_of_an_exploration() {
    let planted = Planted::new(5, "");
    let scenario = planted.shop.0.read("shop.toml");
    planted.shop.0.write("shop.toml", &scenario.replace("timeline.steps", "# timeline.steps"));

    planted.ferret("explore shop.toml --jobs 1 --max-fail 1 --out out/explore", 100);
    planted.assert_no_token_in(&planted.shop.0.path("out"));
}

#[test]
#[ignore = "second tier: real processes"]
fn a_mask_hides_no_difference_of_the_data() {
    // After its restart, the worker stores the other token.
    let worker = "import os, sqlite3\nfrom amqp import Channel\n\
                  os.chdir(os.environ['FERRET_DATA']); token = os.environ['B' if os.path.exists('db') else 'A']\n\
                  db = sqlite3.connect('db'); db.execute('create table if not exists t (name primary key, code)')\n\
                  channel = Channel('orders'); channel.consume()\n\
                  while True:\n    tag, order = channel.receive()\n    \
                  db.execute('replace into t values (?, ?)', [order, token]); db.commit(); channel.ack(tag)\n";
    let planted = Planted::new(6, "");
    planted.shop.0.write("app/worker.py", worker);

    let output = planted.shop.run("A=x7Kq92pLm4 B=h3Xw81bQz5 ferret run shop.toml", 100);
    assert!(output.contains("t.code of `order-2` is `PASSWORD`"), "{output}");
}

#[test]
#[ignore = "second tier: real processes"]
fn the_ids_that_a_load_reads_from_its_file_stay_readable() {
    let shop = Shop::with_steps(CRASH_AFTER_ACK).replace("shop.py", "0.08", "0.3");
    let shop = shop.replace("shop.toml", "restart = \"on-failure\"", "role = 'load'");
    let ids = Vec::from_iter((1..=5).map(|number| format!("550e840{number}-e29b-41d4-a716-44665544000{number}")));
    shop.0.write("orders.csv", &ids.join("\n"));
    let shop = shop.replace("shop.py", "ORDERS = [", "ORDERS = open('orders.csv').read().split() or [");

    for verb in BOTH {
        shop.expect(
            &format!("MISTAKE=ack-early ferret {verb} shop.toml"),
            100,
            &format!("{} was never billed", ids[1]),
        );
    }
}

#[test]
#[ignore = "second tier: real processes"]
fn the_output_of_a_live_command_has_no_token() {
    let shop = Shop::with("");
    shop.0.write("settings.json", r#"{"maps": "h3Xw81bQz5"}"#);
    shop.0.write("s.toml", "version = 1\nname = 's'\nrun.duration = '1s'\ncluster.nodes = 1");

    let command = "PARTNER=x7Kq92pLm4 ferret live s.toml -- sh -c 'cat settings.json; printf \"$PARTNER x7K\"'; true";
    shop.expect(command, 0, r#"{"maps": "PASSWORD"}PASSWORD x7K"#);
}
