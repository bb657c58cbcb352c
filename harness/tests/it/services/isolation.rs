//! Tests of a run's private files and closed network, as the commands show them.

use std::net::TcpListener;

use super::{CRASH_AFTER_ACK, Shop};

const WITHOUT_NAMESPACES: &str = r#"unshare -Ur sh -c 'echo 0 >/proc/sys/user/max_pid_namespaces && exec "$@"' sh"#;

/// Returns a shop that keeps its data in its own folder.
fn with_own_files(shop: Shop) -> Shop {
    shop.replace("shop.py", "main(sys", "os.environ['FERRET_DATA'] = '.'; main(sys")
}

fn contacting(server: &TcpListener) -> Shop {
    let port = server.local_addr().unwrap().port();
    let connect = format!("import socket; socket.socket().connect_ex(('127.0.0.1', {port})); main(sys");
    Shop::with("").replace("shop.py", "main(sys", &connect)
}

#[test]
#[ignore = "second tier: many runs"]
fn state_in_the_own_folder_does_not_hide_a_loss() {
    let shop = with_own_files(Shop::with(""));
    shop.expect("ferret run shop.toml", 0, "were discarded");
    shop.expect("MISTAKE=ack-early ferret explore shop.toml --max-fail 1", 100, "was never billed");
    assert_eq!(shop.run("ls -A", 0), "amqp.py shop.py shop.toml target");
}

#[test]
#[ignore = "second tier: real processes"]
fn without_namespaces_a_run_that_sees_a_file_of_another_is_undecided() {
    let line = format!("{WITHOUT_NAMESPACES} ferret run shop.toml --seeds 1..2 --jobs 1");
    Shop::with("").expect(&line, 0, "files are not isolated, because this machine refuses namespaces");
    with_own_files(Shop::with("")).expect(&line, 102, "after another run had changed it");
    Shop::with("").expect(&format!("{WITHOUT_NAMESPACES} ferret doctor --require isolation"), 2, "share your files");
    Shop::with("").run("ferret doctor --require isolation,snapshots", 0);
}

#[test]
#[ignore = "second tier: real processes"]
fn only_a_single_run_leaves_its_result_files_and_a_failure_leaves_them_once() {
    let tests =
        "[[processes]]\nname = 'tests'\ncommand = ['sh', '-c', 'mkdir out; echo $HOSTNAME$http_proxy >>out/a.xml']";
    let shop = Shop::with(&format!("{tests}\n[timeline]\nsteps = [{CRASH_AFTER_ACK}]"));
    shop.run("ferret run shop.toml --seeds 1..2 && test ! -e out", 0);
    shop.run("http_proxy=inherited MISTAKE=ack-early ferret run shop.toml", 100);
    assert_eq!(shop.0.read("out/a.xml"), "tests\n");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_load_with_a_wrong_address_is_not_offered_a_stub() {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = server.local_addr().unwrap().port();
    let tables =
        format!("[application]\noutside = []\n[[load]]\nhttp = 'POST http://localhost:{port}/'\n[[processes]]");
    let shop = Shop::with("").replace("shop.toml", "[[processes]]", &tables);
    let output = shop.run("ferret run shop.toml", 100);

    assert!(output.contains("Send the load to one of your processes") && !output.contains("stub"), "{output}");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_refused_server_is_named_with_its_variable_and_the_line_for_a_stub() {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = server.local_addr().unwrap().port();
    let shop = contacting(&server).replace("shop.toml", "[[processes]]", "[application]\noutside = []\n[[processes]]");
    let output = shop.run(&format!("PAY_URL=http://u:hunter22@localhost:{port} ferret run shop.toml"), 0);

    let stub = format!(r#"stub = {{ kind = "http", port = {port} }}"#);
    assert!(output.contains(&format!("could not reach 127.0.0.1:{port} (from PAY_URL)")), "{output}");
    assert!(output.contains(&stub) && !output.contains("hunter22"), "{output}");
    shop.0.write("shop.toml", &format!("{}\n[services]\n{stub}", shop.0.read("shop.toml")));
    assert!(!shop.run("ferret run shop.toml", 0).contains("could not reach"));
    assert!(server.set_nonblocking(true).and_then(|()| server.accept()).is_err());
}

#[test]
#[ignore = "second tier: real processes"]
fn without_the_key_a_server_outside_gets_nothing_and_the_run_does_not_pass() {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let line = format!(r#"outside = ["{}"]"#, server.local_addr().unwrap());
    let shop = contacting(&server);
    shop.expect("ferret run shop.toml", 102, &line);
    shop.expect("ferret explore shop.toml", 102, &line);
    assert!(server.set_nonblocking(true).and_then(|()| server.accept()).is_err());
}

#[test]
#[ignore = "second tier: real processes"]
fn an_exploration_without_private_files_needs_keep_data() {
    let shop = with_own_files(Shop::with(""));
    let without_namespaces = format!("{WITHOUT_NAMESPACES} ferret explore shop.toml");
    shop.expect(&without_namespaces, 2, "sysctl -w user.max_pid_namespaces=");
    shop.expect("ferret explore shop.toml --live", 2, "`keep-data = true`");
    assert_eq!(shop.run("ls -A | grep -v target", 0), "amqp.py shop.py shop.toml");

    let shop = Shop::with("[application]\nkeep-data = true");
    shop.run(&format!("MISTAKE=ack-early TMPDIR=$PWD {without_namespaces} --max-fail 1"), 100);
}

#[test]
#[ignore = "second tier: real processes"]
fn an_allowed_server_is_named_in_every_report() {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = server.local_addr().unwrap().to_string();
    let allowing = format!("[application]\noutside = ['{address}']\n[[processes]]");
    let shop = contacting(&server).replace("shop.toml", "[[processes]]", &allowing).without_data();
    for (verb, code) in [("run", 0), ("explore --max-fail 1", 100)] {
        shop.expect(&format!("MISTAKE=ack-early ferret {verb} shop.toml"), code, &address);
        for file in ["junit.xml", "summary.md", "report.html", "shop/seed-1/run.json"] {
            assert!(shop.result(file).contains(&address), "{verb}: {file}");
        }
    }
}

#[test]
#[ignore = "second tier: real processes"]
fn a_failure_that_only_a_copy_has_is_undecided() {
    // In a copy, the first thread of the namespace has another start time.
    let script = "import os, time; sum(range(9**7)); \
                  started = lambda: open('/proc/1/task/1/stat').read().split()[21]; before = started(); \
                  print('up', flush=True); \
                  time.sleep(1); assert started() == before";
    let shop = Shop::with(&format!(
        "[[processes]]\nname = 'p'\ncommand = ['python3', '-c', {script:?}]\nready = {{ output = 'up' }}"
    ));
    let output = shop.run("ferret run shop.toml --seeds 1..3 --jobs 1", 102);
    assert!(output.contains("but not from a cold start") && output.contains("2 pass, 1 undecided"), "{output}");
}
