//! Tests of processes that run from a container image. The image is made from a few programs of this machine.

use super::Shop;
use crate::workspace::Workspace;

const SCENARIO: &str = r#"
version = 1
name = "shop"
run.duration = "2s"
cluster.nodes = 1
application.outside = []
services.payments = { kind = "http", routes = [{ status = 201 }] }
load = [{ publish = { queue = "orders" }, body = "order-{n}", count = 2 }]

[[processes]]
name = "worker"
image = "./small.tar"
restart = "always"
volumes = ["FERRET:/bin/ferret:ro", "./source:/app", "./source:/fixed:ro", "shared:/data"]
files = { "/run/secrets/key" = "open-sesame" }
"#;

const LOST_REPLY: &str = "
[[checks]]
name = 'charged-once'
process = 'worker'
command = ['ferret', 'internal', 'demo-check', '--orders', '2']

[timeline]
steps = [
  { at = '1ms', kill = { process = 'worker' } },
  { before = { request = 2, process = 'worker', to = 'payments' }, lose-reply = {} },
]";

fn shop(rest: &str) -> Shop {
    let scenario = SCENARIO.replace("FERRET", env!("CARGO_BIN_EXE_ferret")) + rest;
    let files = [("shop.toml", &*scenario), ("image.py", include_str!("small_image.py")), ("source/code", "mounted")];
    let shop = Shop(Workspace::new(&files));
    shop.run("python3 image.py", 0);
    shop
}

/// Returns a check that runs in the container of `process`, and fails at its first failed line.
fn check(process: &str, script: &str) -> String {
    format!("[[checks]]\nname = 'in-{process}'\nprocess = '{process}'\ncommand = ['sh', '-exc', '''{script}\n''']\n")
}

fn job(keys: &str, script: &str) -> String {
    format!(
        "[[processes]]\nname = 'job'\nrole = 'job'\nimage = './small.tar'\n{keys}\ncommand = ['sh', '-exc', '''{script}\n''']\n"
    )
}

#[test]
#[ignore = "second tier: real processes"]
fn a_container_has_the_settings_users_and_owners_of_its_image() {
    let after_entrypoint = r#"
        [ "$(id -un) $(id -G) $PWD $COLOUR$OF_SHELL" = "shop 71 /data blue" ]
        [ "$(stat -c '%u %g %a' seed)" = "70 71 400" ]
        mkdir old; : >old/file; chmod 0 old/file; mv old new
        [ "$(stat -c '%U %a' /link/new/file)" = "shop 0" ]
        if chown root seed || setpriv --reuid root id || ls /usr/bin; then exit 1; fi"#;
    let as_root = r#"
        [ "$(id -u) $HOME $(uname -r)" = "0 /root 6.6.0" ]
        echo more >>seed
        n=0; while [ $((n += 1)) -le 2000 ]; do : >new/$n; done
        set -- new/*; [ $# = 2001 ]; rm -r new"#;
    shop(&(job("", after_entrypoint) + &check("job", as_root))).run("OF_SHELL=1 ferret run shop.toml", 0);

    let overridden = r#"[ "$(id -u) $HOME $PWD $(stat -c %u:%g /data/seed)" = "70 /home/shop /new 5:6" ]"#;
    shop(&job("user = 'shop'\nfolder = '/new'\nentrypoint = []", overridden)).run("ferret run shop.toml", 0);
}

#[test]
#[ignore = "second tier: real processes"]
fn only_volumes_are_shared_and_no_change_reaches_the_machine() {
    let writer = job("volumes = ['shared:/other']", "echo hello >/other/note; : >/tmp/private");
    let reader = r#"
        [ "$(cat note), $(cat seed), $(cat /app/code)" = "hello, from the image, mounted" ]
        echo edited >/app/code; echo data >/app/new.csv; cat /run/secrets/key
        if (: >/fixed/code) || ls /tmp/private; then exit 1; fi"#;
    let shop = shop(&(writer + &check("worker", reader)));

    let output = shop.run("ferret run shop.toml --verify-determinism --show-output", 0);
    assert_eq!(shop.0.read("source/code"), "mounted");
    assert!(!shop.0.path("source/new.csv").exists());
    assert!(!output.contains("open-sesame") && !shop.result("shop/seed-1/run.json").contains("open-sesame"));
}

#[test]
#[ignore = "second tier: real processes"]
fn a_link_of_the_image_leads_no_file_out_of_the_container() {
    let shop = shop(&job("files = { '/link/code' = 'replaced' }", "[ $(cat /link/code) = replaced ]"));
    shop.run("python3 image.py $PWD/source && ferret run shop.toml", 0);
    assert_eq!(shop.0.read("source/code"), "mounted");

    shop.run("python3 image.py /proc/self/cwd/source", 0);
    shop.expect("! ferret run shop.toml", 0, "cannot be created in the run's own files");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_failure_replays_from_another_folder_and_a_new_image_is_named() {
    let shop = shop(LOST_REPLY);
    let output = shop.run("ferret run shop.toml --verify-determinism", 100);
    assert!(output.contains("was charged 2 times") && !output.contains("without a snapshot"), "{output}");

    shop.run("ferret shrink shop.toml --seed 1 --out lost.toml", 100);
    assert!(!shop.0.read("lost.toml").contains("open-sesame"));
    shop.run("mkdir -p a/copy && cp -r *.toml small.tar source a/copy", 0);
    shop.expect(
        "cd a/copy && umask 077 && FERRET_IMAGES=$PWD/cache TZ=Asia/Tokyo ferret replay lost.toml",
        100,
        "to the byte",
    );

    shop.expect("python3 image.py /tmp && ferret replay lost.toml", 100, "the image ./small.tar has changed");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_power_loss_undoes_the_unsynced_writes_to_a_volume() {
    let writer = "
[[processes]]
name = 'writer'
image = './small.tar'
restart = 'always'
volumes = ['log:/log']
ready = { started = true }
command = ['sh', '-c', 'if [ -e /log/a ] && mkdir /dev/shm/once; then echo line; fi >>/log/b; : >>/log/a; sleep 999']
";
    // The writer appends its line after its first restart.
    let step = |second, fault: &str| format!("{{ at = '{second}s', {fault} = {{ process = 'writer' }} }}");
    let with_fault = |fault: &str| {
        let timeline = format!("[timeline]\nsteps = [{}, {}]", step(1, "kill"), step(2, fault));
        shop(&format!("{writer}{}{timeline}", check("writer", "[ -s /log/b ]"))).replace("shop.toml", "2s", "5s")
    };
    with_fault("kill").run("ferret run shop.toml", 0);
    with_fault("power-loss").expect("ferret run shop.toml --seeds 1..6 --fail-fast", 100, "in-writer");
}

#[test]
#[ignore = "second tier: real processes"]
fn each_obstacle_of_a_start_is_named() {
    shop("role = 'helper'\nentrypoint = ['cat', 'init.sql']").expect(
        "ferret run shop.toml",
        100,
        "before it was ready",
    );
    shop("entrypoint = ['sleep', '999']").expect("ferret run shop.toml", 100, "its health check kept failing");
    shop("entrypoint = []").expect("ferret run shop.toml", 2, "its image has no command");
    shop("user = 'nobody'").expect("ferret run shop.toml", 2, "nobody");

    let missing = shop("").replace("shop.toml", "./small.tar", "localhost/absent");
    missing.expect("ferret explore shop.toml", 2, "FERRET_IMAGE_PULL");
    missing.expect("ferret live shop.toml", 2, "runs only in virtual time");
    missing.run("ferret images add ./small.tar --tag localhost/absent && ferret run shop.toml", 0);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_restart_empties_a_tmpfs_and_keeps_the_files_that_were_mounted_there() {
    let locker = "
[[processes]]
name = 'locker'
image = './small.tar'
restart = 'always'
volumes = ['tmpfs:/run', './app.ini:/run/settings/app.ini:ro']
command = ['sh', '-ec', 'mkdir /run/lock; cat /run/settings/app.ini; sleep 999']
[timeline]
steps = [{ at = '1s', kill = { process = 'locker' } }]";
    let shop = shop(locker);
    shop.0.write("app.ini", "password = Cfg8Qzzz6\n");
    shop.expect("ferret run shop.toml --show-output", 0, "password = PASSWORD");
    shop.replace("shop.toml", "tmpfs:", "kept:").expect("ferret run shop.toml", 100, "File exists");
}

#[test]
#[ignore = "second tier: real processes"]
fn the_data_in_tmp_of_a_container_is_compared() {
    let shop = shop(
        "command = ['sh', '-c', '''echo bonus >>/tmp/paid
exec ferret internal demo-worker --payments payments:80 --idempotency-key true''']
[expect]
findings = { app-effects = 'fail' }
[timeline]
steps = [{ at = '1s', kill = { process = 'worker' } }]",
    );
    shop.expect("ferret run shop.toml", 100, "tmp/paid");

    shop.replace("shop.toml", ">>", ">").run("ferret run shop.toml", 0);
}
