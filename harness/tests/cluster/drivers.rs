//! Tests drivers and assertions: in one run, with real SDKs and servers, and in the jobs.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::common::images::TestLayerEntry::File;
use crate::common::images::{build_layer, host_architecture, save_docker_archive};
use crate::common::servers::{ServerKind, TestServer, path_with_servers};
use crate::common::{
    Squall, check_installed, cluster_or_skip, disks_or_skip, exit_code, is_long,
    report_missing_package, require_python, wait_for_output,
};

const LISTEN: &str =
    "python3 -c 'import socket, time; s = socket.create_server((\"\", 1)); time.sleep(999)'";

/// `say TYPE MESSAGE CONDITION` prints an assertion, and `tell` also appends it.
const FUNCTIONS: &str = r#"
say() { echo "{\"antithesis_assert\": {\"assert_type\": \"$1\", \"message\": \"$2\", \"condition\": $3}}"; }
tell() { say "$@" >> $SQUALL_ASSERTIONS; }
"#;

/// Writes `db.toml` for one idle node. Each of `commands` is a field of `[driver]`, or `node` for what
/// the node does before it listens.
fn write_file(squall: &Squall, commands: &[(&str, &str)], more: &str) {
    require_python();
    let line = |text: &str| json!(format!("{FUNCTIONS}{text}"));
    let node = commands.iter().find(|it| it.0 == "node").map_or("", |it| it.1);
    let fields = commands.iter().filter(|it| it.0 != "node");
    let fields: String = fields.map(|(name, text)| format!("{name} = {}\n", line(text))).collect();
    let run = line(&format!("{node}\nexec {LISTEN}"));
    let text = format!("port = 1\nrun = {run}\nusual.nodes = 1\n[driver]\n{fields}{more}");
    fs::write(squall.dir().join("db.toml"), text).expect("a cluster file");
}

/// Runs `squall`, whose output must have `expected`, and returns the output on one line.
fn expect(squall: &Squall, args: &[&str], code: i32, expected: &str) -> String {
    let output = wait_for_output(squall.spawn_with_env(args, &[("PATH", &path_with_servers())]));
    let text = output.text().split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(exit_code(&output) == code && text.contains(expected), "{args:?}: {}", output.text());
    text
}

const CALM: [&str; 5] = ["run", "db.toml", "--time=1s", "--faults=none", "--seed=1"];

/// The commands of a cluster file, the exit code of its run, and a part of the output.
type Case<'a> = (&'a [(&'a str, &'a str)], i32, &'a str);

fn expect_cases(squall: &Squall, cases: &[Case<'_>]) {
    for (commands, code, expected) in cases {
        write_file(squall, commands, "timeout = '2s'");
        expect(squall, &CALM, *code, expected);
        expect(squall, &["check", "latest"], *code, expected);
    }
}

#[test]
fn a_failed_assertion_is_invalid_and_a_false_sometimes_is_not() {
    let Some(squall) = cluster_or_skip() else { return };
    expect_cases(
        &squall,
        &[
            (&[("run", "tell always a true; tell sometimes b false")], 0, "never true in this run"),
            (&[("run", "tell always a false; exit 1")], 1, "INVALID assertion failed: `a`"),
            (&[("run", "echo oops; exit 1")], 255, "its directory is read-only"),
        ],
    );
}

#[test]
#[ignore = "slow: takes several seconds"]
fn a_pipe_does_not_hide_a_failure() {
    let Some(squall) = cluster_or_skip() else { return };
    let audit = "python3 -c 'assert 0, \"lost\"' 2>&1 | tee $SHARED/out";
    expect_cases(&squall, &[(&[("finally", audit)], 1, "AssertionError: lost")]);
}

#[test]
#[ignore = "nightly: takes 20 s"]
fn an_error_that_misses_the_exit_code_counts_unless_the_user_or_the_test_excuses_it() {
    let Some(squall) = cluster_or_skip() else { return };
    let in_thread = |statement: &str| {
        let program =
            format!("import threading\ndef f(): {statement}\nthreading.Thread(target=f).start()");
        format!("tell always a true; python3 -c '{program}'")
    };
    let asserts = in_thread("assert 0, \"lost\"");
    let asserts_and_stays = format!("{asserts}; sleep 99");
    let disconnects = in_thread("raise ConnectionResetError()");
    let asserts_at_stop = "exec python3 -c 'import os, signal, time\n\
        def stop(*_): assert 0\nsignal.signal(signal.SIGTERM, stop)\nprint(1, flush=True); time.sleep(99)'";
    expect_cases(
        &squall,
        &[
            (&[("run", &asserts)], 1, "AssertionError: lost"),
            (&[("run", &asserts_and_stays)], 1, "AssertionError: lost"),
            (&[("run", &disconnects)], 0, "VALID"),
            (&[("run", asserts_at_stop), ("finally", "true")], 0, "VALID"),
            (&[("run", "tell always a true; sleep 99 | cat")], 0, "VALID"),
            (&[("finally", "echo | grep a | wc -l")], 2, "`{ grep a || true; }`"),
            (&[("finally", "echo | { grep a || true; } | wc -l")], 0, "`finally` passed"),
            (&[("finally", "yes | head -n 1")], 0, "`finally` passed"),
        ],
    );
}

#[test]
#[ignore = "nightly: takes 25 s"]
fn each_way_in_which_a_command_ends_has_its_verdict() {
    let Some(squall) = cluster_or_skip() else { return };
    expect_cases(
        &squall,
        &[
            (&[("run", "true")], 3, "nothing was checked"),
            (&[("run", "tell sometimes a true; exit 3")], 1, "INVALID driver failed"),
            (&[("run", "echo oops; exit 3")], 255, "oops"),
            (&[("run", "./missing")], 255, "cannot start"),
            (&[("run", "python3 -c 'import missing'")], 255, "No module named"),
            (&[("run", "python3 missing.py | cat"), ("finally", "true")], 255, "drivers/*.log"),
            (&[("run", "bash -c 'if fi'")], 255, "syntax error"),
            (&[("run", "cd missing && true")], 255, "cannot start"),
            (&[("run", "echo; sleep 99"), ("finally", "true")], 0, "stopped the drivers before"),
            (
                &[("run", "say always a false | python3 -m json.tool >> $SQUALL_ASSERTIONS")],
                1,
                "`a`",
            ),
            (&[("run", "echo '{' >> $SQUALL_ASSERTIONS; tell always a false")], 1, "`a`"),
            (
                &[("run", "trap 'exit 9' TERM; tell always a true; sleep 99 & wait")],
                0,
                "1 assertion",
            ),
            (&[("run", "tell always a true; echo '{' >> $SQUALL_ASSERTIONS")], 2, "damaged line"),
            (&[("finally", "sleep 99")], 2, "`timeout`"),
            (&[("run", "true"), ("check", "echo INVALID: two winners; exit 1")], 1, "two winners"),
            (&[("run", "true"), ("check", "python3 -c '1 / 0'")], 255, "printed no verdict"),
        ],
    );
}

#[test]
#[ignore = "nightly: needs /dev/fuse"]
fn truncation_floods_and_power_failures_lose_no_failure() {
    let Some(squall) = disks_or_skip() else { return };
    let twice = "say always a false > $ANTITHESIS_SDK_LOCAL_OUTPUT; say always a true > $ANTITHESIS_SDK_LOCAL_OUTPUT";
    let flood =
        "yes \"$(say always a true)\" | head -n 20000 >> $SQUALL_ASSERTIONS; tell always a false";
    let huge =
        "head -c 300M /dev/zero >> $ANTITHESIS_OUTPUT_DIR/sdk.jsonl; tell always a true; sleep 99";
    expect_cases(
        &squall,
        &[(&[("run", twice)], 1, "`a`"), (&[("run", huge)], 2, "more than 8 MiB")],
    );
    write_file(&squall, &[("finally", flood)], "");
    expect(&squall, &CALM, 1, "`a`");
    assert!(fs::metadata(squall.latest().join("history.jsonl")).unwrap().len() < 20_000);
    // Only the first start fails. Each start truncates the file, as the Go SDK does.
    let node = "[ -e /tmp/begun ] && ok=true || ok=false; touch /tmp/begun; say always a $ok > $SQUALL_ASSERTIONS";
    write_file(&squall, &[("node", node), ("finally", "true")], "");
    expect(&squall, &["run", "db.toml", "--time=3s", "--faults=power"], 1, "reported by n1");
}

#[test]
#[ignore = "nightly: takes 10 s"]
fn episodes_do_not_wait_for_writes_that_squall_cannot_see() {
    let Some(squall) = cluster_or_skip() else { return };
    write_file(&squall, &[("run", "tell always a true")], "");
    expect(&squall, &["run", "db.toml", "--time=4s", "--seed=1"], 0, "all took effect");
}

#[test]
#[ignore = "nightly: takes 10 s"]
fn a_driver_that_reports_only_once_is_started_again_after_the_heal() {
    let Some(squall) = cluster_or_skip() else { return };
    let args = ["run", "db.toml", "--time=3s", "--faults=pause"];
    write_file(
        &squall,
        &[("run", "echo $SEED >> $SHARED/seeds; tell always a true; sleep 99")],
        "",
    );
    expect(&squall, &args, 0, "1 assertion held");
    let seeds = || fs::read_to_string(squall.latest().join("shared/seeds")).unwrap();
    let first = seeds();
    assert!(matches!(Vec::from_iter(first.lines())[..], [one, other] if one != other), "{first}");
    expect(&squall, &["replay", "latest"], 0, "same seeds");
    assert_eq!(seeds(), first);
}

#[test]
#[ignore = "needs the Python SDKs that .ci/install downloads"]
fn real_sdks_report_every_failure_and_follow_the_seed() {
    let Some(squall) = crate::common::sandbox_or_skip() else { return };
    let program = "import sys\nfrom antithesis.assertions import unreachable\nfrom antithesis.random import get_random\n\
        print(get_random())\nif sys.argv[1:]: unreachable('never', {'x': 1})\n";
    fs::write(squall.dir().join("sdk.py"), program).unwrap();
    let mut numbers = Vec::new();
    for version in ["0.2.0", "0.4.0"] {
        let stores = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("target/stores");
        let sdk = stores.join(format!("antithesis-{version}"));
        if !sdk.is_dir() {
            return report_missing_package("antithesis");
        }
        Command::new("cp").arg("-r").args([&sdk, &squall.dir().join(version)]).status().unwrap();
        let both = format!(
            "export PYTHONPATH={version}; (python3 sdk.py x; python3 sdk.py) > $SHARED/out"
        );
        write_file(&squall, &[("finally", &both)], "");
        expect(&squall, &CALM, 1, "sdk.py:5");
        numbers.push(fs::read_to_string(squall.latest().join("shared/out")).unwrap());
    }
    assert_eq!(numbers[0], numbers[1]);
    assert!(matches!(Vec::from_iter(numbers[0].lines())[..], [one, other] if one != other));
}

#[test]
#[ignore = "nightly: builds two versions of the Rust SDK from crates.io"]
fn the_rust_sdk_reports_its_catalog_and_its_failures() {
    let Some(squall) = cluster_or_skip() else { return };
    let main = "use antithesis_sdk::prelude::*;\nfn main() {\n antithesis_init();\n\
        let (n, details) = (std::env::args().count(), serde_json::json!({}));\n\
        assert_always!(n == 1, \"holds\", &details);\n if n > 5 { assert_reachable!(\"rare\", &details); }\n}";
    fs::create_dir(squall.dir().join("src")).unwrap();
    fs::write(squall.dir().join("src/main.rs"), main).unwrap();
    for version in ["0.2.8", "0.4.0"] {
        let manifest = format!(
            "package = {{ name = 'sdk', edition = '2021' }}\nworkspace = {{}}\n\
             dependencies = {{ antithesis_sdk = '={version}', serde_json = '1' }}"
        );
        fs::write(squall.dir().join("Cargo.toml"), manifest).unwrap();
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args(["build", "--target-dir=target"]).current_dir(squall.dir());
        assert!(cargo.status().unwrap().success());
        write_file(&squall, &[("finally", "target/debug/sdk x; target/debug/sdk")], "");
        let text = expect(&squall, &CALM, 1, "src/main.rs:5");
        assert!(text.contains("never reached in this run: `rare`"), "{text}");
    }
}

#[test]
#[ignore = "needs a C compiler and /dev/fuse"]
fn the_stub_library_of_an_image_is_replaced() {
    let Some(squall) = disks_or_skip().filter(|_| check_installed("cc", "gcc")) else { return };
    let source = r#"
        #include <arpa/inet.h>
        #include <string.h>
        #include <unistd.h>
        void fuzz_json_data(const char *, size_t);
        int main(void) {
            const char *line = "{\"antithesis_assert\": {\"assert_type\": \"unreachable\", \"message\": \"in C\"}}";
            fuzz_json_data(line, strlen(line));
            struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(1)};
            int server = socket(AF_INET, SOCK_STREAM, 0);
            return bind(server, (void *)&address, sizeof address) || listen(server, 99) || pause();
        }"#;
    fs::write(squall.dir().join("store.c"), source).unwrap();
    let build = "echo 'void fuzz_json_data(void) {}' | cc -xc -shared -fPIC -o libvoidstar.so - && \
        cc store.c -L. -lvoidstar -o store && ldd store | grep -o '/[^ ]*'";
    let built = Command::new("sh").args(["-c", build]).current_dir(squall.dir()).output().unwrap();
    let needed = String::from_utf8(built.stdout).unwrap();
    let own = [("store", "store"), ("usr/lib/libvoidstar.so", "libvoidstar.so")];
    let paths = needed.lines().map(|path| (&path[1..], path)).chain(own);
    let files: Vec<_> =
        paths.map(|(to, from)| (to, fs::read(squall.dir().join(from)).unwrap())).collect();
    let entries: Vec<_> =
        files.iter().map(|(path, bytes)| (*path, 0o755, 0, File(bytes))).collect();
    let (layers, config) = ([build_layer(&entries)], json!({"Entrypoint": ["/store"]}));
    let image = squall.dir().join("store.tar");
    save_docker_archive(&image, &layers, host_architecture(), &config, <[u8]>::to_vec);
    let file = "image = 'store.tar'\nport = 1\nusual.nodes = 1\ndriver.finally = 'true'";
    fs::write(squall.dir().join("db.toml"), file).unwrap();
    let cache = squall.dir().join("cache").display().to_string();
    let output = wait_for_output(squall.spawn_with_env(&CALM, &[("SQUALL_CACHE", &cache)]));
    assert!(output.stdout.contains("unreachable code was reached: `in C`"), "{}", output.text());
}

/// Copies the examples of the manual into the test's directory.
fn with_examples() -> Option<Squall> {
    let squall = cluster_or_skip()?;
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("docs/drivers");
    for entry in fs::read_dir(examples).expect("the examples").flatten() {
        let text = fs::read_to_string(entry.path()).expect("an example");
        assert!(text.lines().count() <= 45, "with its cluster file, an example has 60 lines");
        fs::write(squall.dir().join(entry.file_name()), text).expect("a copy");
    }
    Some(squall)
}

#[test]
#[ignore = "nightly: needs etcd"]
fn the_example_that_checks_each_result_finds_stale_reads_in_etcd() {
    let Some(squall) = with_examples().filter(|_| check_installed("etcd", "etcd-server")) else {
        return;
    };
    let args = ["run", "reads.toml", "--time=7s", "--faults=partition", "--seed=1"];
    expect(&squall, &[&args[..], &["--set=serializable=true"]].concat(), 1, "sees the last write");
    expect(&squall, &args, 0, "1 assertion held");
}

#[test]
#[ignore = "nightly: needs Redis"]
fn the_examples_with_a_model_and_with_an_audit_find_what_a_crash_of_redis_loses() {
    let Some(squall) = with_examples() else { return };
    if !check_installed("redis-server", "redis-server") {
        return;
    }
    for (file, expected) in [("ids.toml", "same id twice"), ("orders.toml", "order is lost")] {
        let args = ["run", file, "--time=3s", "--faults=kill", "--seed=1"];
        expect(&squall, &args, 0, "passed");
        expect(&squall, &[&args[..], &["--set=appendonly=no"]].concat(), 1, expected);
    }
    if is_long() {
        expect(&squall, &["shrink", "latest", "--budget=2m"], 1, "kill n1");
    }
}

#[test]
#[ignore = "nightly: needs PostgreSQL"]
fn the_template_finds_its_lost_update_unless_transactions_are_serializable() {
    let Some(squall) = cluster_or_skip().filter(|_| check_installed("psql", "postgresql")) else {
        return;
    };
    expect(&squall, &["init", "driver"], 0, "bank.sh");
    let lines = |name| fs::read_to_string(squall.dir().join(name)).unwrap().lines().count();
    assert!(lines("driver.toml") + lines("bank.sh") <= 40);
    let args = ["run", "driver.toml", "--time=4s"];
    expect(&squall, &[&args[..], &["--stop-on-violation"]].concat(), 1, "the total is 200");
    expect(&squall, &[&args[..], &["--set=isolation=serializable"]].concat(), 0, "held");
}

#[test]
#[ignore = "nightly: needs Redis"]
fn check_alone_reads_the_history_of_the_run_and_a_live_run_warns_about_drivers() {
    let (Some(squall), Some(server)) = (cluster_or_skip(), TestServer::start(ServerKind::Redis))
    else {
        return;
    };
    let file = "protocol = 'redis'\nport = 6379\nrun = 'exec redis-server --protected-mode no'\n\
        usual = { nodes = 1, workload = 'register' }\ndriver.check = 'squall check $HISTORY'";
    fs::write(squall.dir().join("db.toml"), file).unwrap();
    expect(&squall, &CALM, 0, "`check` passed");
    let run = json!(format!("{FUNCTIONS}tell always \"$PEERS\" false; sleep 99"));
    let file = format!("nodes = ['{}']\ndriver.run = {run}", server.address);
    fs::write(squall.dir().join("db.toml"), file).unwrap();
    let text = expect(&squall, &[&CALM[..], &["--live"]].concat(), 1, "nor limit its rate");
    assert!(text.contains(&format!("assertion failed: `{}`", server.address)), "{text}");
}

#[test]
#[ignore = "nightly: takes 50 s"]
fn every_job_tells_two_assertions_apart() {
    let Some(squall) = cluster_or_skip() else { return };
    let script = format!(
        "{FUNCTIONS}tell always 'rule 1' $holds; tell always 'rule 2' $holds; tell sometimes seen true"
    );
    fs::write(squall.dir().join("my driver.sh"), script).unwrap();
    write_file(&squall, &[("run", "sh 'my driver.sh'")], "[settings]\nholds = [false, true]");
    let fuzz = ["fuzz", "db.toml", "--runs=2", "--", "--time=1s", "--faults=none"];
    let text = expect(&squall, &fuzz, 1, "sometimes `seen`: hit in 2 runs, true in 2");
    let names = ["false: assertion \"rule 1\"", "Assertion failed: rule 2.", "list is incomplete"];
    assert!(names.iter().all(|name| text.contains(name)), "{text}");

    expect(&squall, &CALM, 1, "rule 1");
    expect(&squall, &["pack", "latest", "--to=run.tar.gz"], 0, "");
    fs::rename(squall.dir().join("my driver.sh"), squall.dir().join("moved")).unwrap();
    let replay = ["replay", "run.tar.gz", "--runs=2", "--assertion=rule 2"];
    let text = expect(&squall, &replay, 1, "(assertion \"rule 2\") recurred in 2 of 2");
    assert!(text.contains("driver.run"), "{text}");
    expect(
        &squall,
        &["replay", "run.tar.gz", "--assertion=rule 2"],
        1,
        "recurred: db: assertion \"rule 2",
    );
    expect(&squall, &["replay", "run.tar.gz", "--assertion=rule 3"], 254, "did not fail");
    fs::rename(squall.dir().join("moved"), squall.dir().join("my driver.sh")).unwrap();

    let compare =
        ["compare", "db.toml", "--profiles=none", "--time=1s", "--repetitions=1", "--out=c"];
    let output = squall.run(&compare).text();
    let tables = fs::read_to_string(squall.dir().join("c/compare.txt")).unwrap();
    assert!(tables.contains("runs in which `rule 2` failed"), "{tables}");
    assert!(!output.contains("none declares"), "{output}");
    let cells = fs::read(squall.dir().join("c/compare.json")).unwrap();
    let cells = serde_json::from_slice::<Value>(&cells).unwrap()["cells"].take();
    assert_eq!([0, 1].map(|at| cells[at]["assertions"][0]["failed"].clone()), [1, 0]);

    let run = "db.toml --time 1s --faults none --set holds=true";
    for (field, code, expected) in [
        ("sometimes = ['seen']", 0, "`seen` to be satisfied"),
        ("sometimes = ['unseen']", 2, "no conclusive run reported"),
        ("max_outage_ms = 5", 254, "need a client"),
    ] {
        let gate =
            format!("squall_gate = 1\n[[check]]\nname = 'c'\nruns = 1\nrun = '{run}'\n{field}");
        fs::write(squall.dir().join("gate.toml"), gate).unwrap();
        expect(&squall, &["gate", "gate.toml"], code, expected);
    }
}
