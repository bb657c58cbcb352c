//! Tests of `extends`, environment files, folders, jobs and the cluster's user.

use super::*;

const GUEST_LOGIN: &str = r#"b"\0guest\0guest""#;

/// Returns the shop with `keys` in `[cluster]`. Its client takes the login and the virtual host from `AMQP_URL`.
fn with_login(keys: &str, rest: &str) -> Shop {
    let of_url = "from urllib.parse import unquote, urlparse\nURL = urlparse(os.environ['AMQP_URL'])\ndef short";
    Shop::with(rest)
        .replace("shop.toml", "nodes = 3", &format!("nodes = 3, {keys}"))
        .replace("amqp.py", "def short", of_url)
        .replace("amqp.py", GUEST_LOGIN, r"unquote(f'\0{URL.username}\0{URL.password}').encode()")
        .replace("amqp.py", "short(\"/\")", "short(unquote(URL.path[1:]) or '/')")
}

#[test]
#[ignore = "second tier: real processes"]
fn the_application_logs_in_to_its_own_virtual_host() {
    let rest = "[[queues]]\nname = 'orders'\n\
                [timeline]\nsteps = [{ after = { acked = 2 }, kill = { node = 'leader:orders' }, for = '300ms' }]";
    let shop = with_login("user = 'shop', password = '${LOGIN}', vhost = 'shop'", rest);
    let shop = shop.replace("shop.toml", "restart = \"always\"", "restart = 'always'\nready.consumes = 'orders'");
    for verb in BOTH {
        shop.expect(&format!("LOGIN=open/sesame ferret {verb} shop.toml --out {verb}"), 0, "orders (vhost shop)");
        shop.run(&format!("grep -r sesame {verb}"), 1);
    }
    shop.expect("ferret run shop.toml", 2, "`password` of `[cluster]` is empty or has an unset variable");
}

#[test]
#[ignore = "second tier: real processes"]
fn guest_can_have_another_password() {
    let shop = with_login("password = 'open-sesame'", "");
    for verb in BOTH {
        shop.run(&format!("ferret {verb} shop.toml"), 0);
    }
}

#[test]
#[ignore = "second tier: real processes"]
fn a_job_ends_before_its_dependents_start_and_its_failure_fails_the_run() {
    let job = "[[processes]]\nname = 'migrate'\nrole = 'job'\n\
               command = ['sh', '-c', 'sleep 0.3; echo no table; touch $FERRET_DATA/migrated; exit ${STATUS:-0}']\n\
               [[processes]]\nname = 'after'\ndepends-on = ['migrate']\n\
               command = ['sh', '-c', 'test -f $FERRET_DATA/migrated']";
    let shop = Shop::with(job);
    for verb in BOTH {
        shop.run(&format!("ferret {verb} shop.toml"), 0);
        shop.expect(&format!("STATUS=3 ferret {verb} shop.toml"), 100, "the job migrate exited with status 3");
        assert!(shop.result("summary.md").contains("no table"));
    }
}

#[test]
#[ignore = "second tier: real processes"]
fn the_reproducer_of_an_extended_scenario_with_files_runs_from_another_folder() {
    let rest = "folder = 'app'\nenv-file = ['app/.env']\n[[checks]]\nname = 'prints'\n\
                command = ['sh', '-c', 'echo $URL ${PW}']\nenv.URL = 'pg://me:${PW:?}@db'\n\
                [application]\nvariables = ['.env']\nenv.MISTAKE = '${KIND:-ack-early}'";
    let shop = Shop::with(rest).replace("shop.py", "0.08", "0.3");
    shop.run("mkdir app more && cp *.py app && echo ORDERS=5 > app/.env", 0);
    shop.0.write(
        "more/crash.toml",
        &format!("extends = '../shop.toml'\nname = 'crash'\ntimeline.steps = [{CRASH_AFTER_ACK}]"),
    );
    shop.expect("ferret run more/crash.toml", 2, ".env: No such file");
    shop.0.write(".env", "PW=open-sesame\r\n");
    shop.expect("ferret run more/crash.toml --out out", 100, "order-2 was never billed");
    shop.run("ferret shrink more/crash.toml --seed 1 --jobs 1 --out out/deep/repro.toml", 100);
    shop.run("grep -r sesame out", 1);
    shop.expect("rm shop.toml && cd out && ferret replay deep/repro.toml", 100, "order-2 was never billed");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_failing_health_check_fails_the_run_only_if_it_is_required() {
    let shop = |required: bool| {
        let ready = format!("{{ command = ['sh', '-c', 'sleep 9; expr 40 + 2; exit 3'], required = {required} }}");
        Shop::with(&format!(
            "[[processes]]\nname = 'front'\nrole = 'helper'\ncommand = ['sleep', '999']\nready = {ready}"
        ))
    };
    shop(false).expect("ferret run shop.toml", 0, "although front was not ready");

    let output = shop(true).run("ferret run shop.toml", 100);
    assert!(output.contains("exit 3` exited with status 3") && output.contains("42"), "{output}");
}

#[test]
#[ignore = "second tier: real processes"]
fn without_the_amqp_variables_a_command_gets_only_those_that_it_names() {
    let shop = Shop::with(
        "[application]\namqp-variables = false\nenv = { AMQP_HOST = 'rabbitmq', AMQP_PORT = '5672', OWN = '${AMQP_URL}' }\n\
         [[checks]]\nname = 'variables'\ncommand = ['sh', '-c', '! printenv AMQP_URL && printenv OWN | grep amqp://']",
    );
    shop.run("ferret run shop.toml", 0);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_client_of_amqp_1_ends_the_run_with_its_name() {
    let shop = Shop::with("[[processes]]\nname = 'newer'\ncommand = ['python3', 'newer.py']\nready.output = 'never'");
    shop.0.write(
        "newer.py",
        "import signal, socket\nsocket.create_connection(('rabbitmq', 5672)).send(b'AMQP\\3\\1\\0\\0')\nsignal.pause()",
    );
    shop.expect("ferret run shop.toml", 102, "newer speaks AMQP 1.0");
}
