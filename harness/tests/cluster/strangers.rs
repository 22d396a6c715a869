//! Tests stores with the habits of public ones, from the first cluster file to the verdict.

use std::fs;

use crate::common::{CapturedOutput, Squall, cluster_or_skip, exit_code, require_python};
use crate::quirky_store::{expect_exit_code, run_store, run_subcommand};

const HTTP: &str =
    "[http]\nread = 'GET /$KEY'\nwrite = \"PUT /$KEY\\n\\n$VALUE\"\nvalue = '/value'";

const CALM: &str = "--faults none --time 2s";

fn store(habits: &str, fields: &str) -> Option<Squall> {
    require_python();
    let squall = cluster_or_skip()?;
    let file = format!("port = 8080\nrun = 'python3 store.py {habits} $PEERS'\n{fields}\n");
    fs::write(squall.dir().join("store.toml"), file).expect("a file");
    fs::write(squall.dir().join("store.py"), include_str!("../data/stranger_store.py"))
        .expect("a file");
    Some(squall)
}

fn edit(squall: &Squall, name: &str, change: impl Fn(String) -> String) {
    let path = squall.dir().join(name);
    fs::write(&path, change(fs::read_to_string(&path).expect("a file"))).expect("a file");
}

fn read_result(squall: &Squall, name: &str) -> String {
    fs::read_to_string(squall.latest().join(name)).expect(name)
}

/// Appends the lines that a failed run proposes to the cluster file, as its user would.
fn add_proposed_lines(squall: &Squall, output: &CapturedOutput) {
    let (_, rest) = output.stdout.split_once("]`:\n").expect(&output.stdout);
    let lines = Vec::from_iter(rest.lines().take_while(|it| it.starts_with("    ")));
    edit(squall, "store.toml", |text| text + &lines.join("\n"));
}

const LINES: &str = "[tcp]\nread = 'GET $KEY'\nwrite = 'SET $KEY $VALUE'\n";

#[test]
fn a_line_protocol_gets_a_verdict_at_the_first_run() {
    let table = format!("{LINES}cas = 'CAS $KEY $EXPECTED $VALUE'");
    let Some(squall) = store("lines", &table) else { return };
    let squall = squall.with_default_output();
    let file = fs::read(squall.dir().join("store.toml")).unwrap();
    let output = run_store(&squall, CALM, 0);
    assert!(
        output.matches("ok = ['stored', 'swapped']").count() == 1
            && output.contains(r"mismatch = [{ regex = '\Adiffers\s*\z' }]"),
        "{output}"
    );
    assert_eq!(fs::read(squall.dir().join("store.toml")).unwrap(), file);
    assert!(read_result(&squall, "plan.json").contains("swapped"));
    assert!(read_result(&squall, "exchange.txt").contains("request to n3:    SET squall-"));
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_store_that_acknowledges_long_before_it_commits_is_left_to_the_checker() {
    let Some(squall) = store("backlog 409", &HTTP.replace("value = '/value'", "")) else { return };
    run_store(&squall, CALM, 1);
}

#[test]
#[ignore = "slow: runs real clusters"]
fn replays_and_later_runs_of_a_job_use_the_inferred_rules() {
    let Some(squall) = store("lines", LINES) else { return };
    let squall = squall.with_default_output();
    let output = run_store(&squall, &format!("{CALM} --runs 2"), 0);
    assert_eq!(output.matches("ok = ['stored']").count(), 1, "{output}");
    fs::copy(squall.latest().join("history.jsonl"), squall.dir().join("bare.jsonl")).unwrap();
    for input in ["latest", "bare.jsonl"] {
        let output = squall.run(&["replay", input]).text().to_owned();
        assert!(!output.contains("inferred from") && !output.contains("has changed"), "{output}");
        assert!(read_result(&squall, "plan.json").contains("inferred_rules"), "{output}");
    }
}

#[test]
#[ignore = "slow: runs real clusters"]
fn a_rule_in_the_file_that_does_not_fit_stops_the_run_with_the_lines_that_do() {
    let Some(squall) = store("lines", &format!("{LINES}ok = ['OK']")) else { return };
    let squall = squall.with_default_output();
    let first = run_subcommand(&squall, "run", CALM);
    assert!(expect_exit_code(&first, 255).contains("response of n1: stored"), "{}", first.text());
    edit(&squall, "store.toml", |text| text.replace("ok = ['OK']", ""));
    add_proposed_lines(&squall, &first);
    run_store(&squall, CALM, 0);
    assert!(read_result(&squall, "history.jsonl").contains(r#""from":"n2""#));
}

#[test]
#[ignore = "slow: runs real clusters"]
fn followers_that_refuse_with_200_stop_neither_doctor_nor_the_run() {
    let Some(squall) = store("", HTTP) else { return };
    // A value cannot be read from every node, so that check stays open.
    let doctor = squall.run(&["doctor", "store.toml"]);
    assert!(expect_exit_code(&doctor, 2).contains("found no problems"), "{}", doctor.text());
    run_store(&squall, CALM, 0);
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn followers_that_refuse_with_an_error_need_no_leader_check() {
    let Some(squall) = store("409", HTTP) else { return };
    run_store(&squall, CALM, 0);
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_counterexample_shows_responses_and_log_lines_as_text_without_credentials() {
    let header = "\"GET /$KEY\\nAuthorization: Bearer marked-1\"";
    let table =
        format!("secrets.TOKEN.value = 'marked-2'\n{}", HTTP.replace("'GET /$KEY'", header));
    let Some(squall) = store("stale", &table) else { return };
    run_store(&squall, &format!("{CALM} --nodes 1"), 1);
    let (witness, page) =
        (read_result(&squall, "witness.txt"), read_result(&squall, "report.html"));
    for expected in
        [r#"n1: status 200: {"success": true}"#, "Bearer ${Authorization}", "for ${TOKEN}"]
    {
        assert!(witness.contains(expected), "{expected}: {witness}");
    }
    assert!(page.contains("n1: applied /k") && page.contains(r"&lt;b&gt;\u0007"));
    for name in ["witness.txt", "report.html", "exchange.txt", "responses.jsonl"] {
        assert!(!read_result(&squall, name).contains("marked-"), "{name}");
    }
    assert_eq!(exit_code(&squall.run(&["check", "latest"])), 1);
    assert_eq!(read_result(&squall, "witness.txt"), witness);
}

#[test]
#[ignore = "nightly: waits for a store that never recovers"]
fn a_store_that_never_recovers_is_quoted() {
    let Some(squall) = store("stuck", HTTP) else { return };
    let output =
        run_subcommand(&squall.with_default_output(), "run", "--nodes 1 --faults kill --time 6s");
    let text = output.stdout.split_whitespace().collect::<Vec<_>>().join(" ");
    assert_ne!(exit_code(&output), 0, "{text}");
    for expected in [
        "a stack trace that n1 first logged at",
        "IndexError: list",
        "lines like this: cannot commit",
    ] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_redis_server_with_only_get_and_set_is_tested_with_those() {
    let Some(squall) = store("resp", "protocol = 'redis'") else { return };
    let output = run_store(&squall, CALM, 0);
    assert!(
        output.contains("not tested, as the store did not serve them: counter, set"),
        "{output}"
    );
    let doctor =
        expect_exit_code(&squall.run(&["doctor", "store.toml", "--nodes=1", "--wait=3s"]), 2);
    assert!(doctor.contains("so runs do not test `cas`") && !doctor.contains("WRONG"), "{doctor}");
    assert!(run_store(&squall, &format!("{CALM} --workload counter"), 255).contains("INCRBY"));
    edit(&squall, "store.toml", |text| text + "operations = ['delete']");
    assert!(run_store(&squall, CALM, 0).contains("register with `delete` was skipped"));
    edit(&squall, "store.toml", |it| {
        it.replace("resp", "resp stale").replace("operations = ['delete']", "")
    });
    run_store(&squall, CALM, 1);
}

#[test]
#[ignore = "nightly: runs a comparison"]
fn a_job_names_the_workloads_that_its_runs_skipped() {
    let Some(squall) = store("resp", "protocol = 'redis'") else { return };
    let args = "compare store.toml --runs 1 --faults none --time 2s --workload mixed";
    let output = squall.run(&Vec::from_iter(args.split(' ')));
    let text = output.stdout.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(text.contains("workloads that runs skipped: bank, counter"), "{}", output.text());
}

#[test]
#[ignore = "nightly: waits for the workloads that the server lacks"]
fn a_redis_server_that_acknowledges_any_command_is_not_accused_of_losing_deletes() {
    let Some(squall) = store("resp agrees", "protocol = 'redis'") else { return };
    assert!(run_store(&squall, CALM, 0).contains("`cas`, register with `delete`"));
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_node_on_loopback_gets_a_warning_and_time() {
    let Some(squall) = store("", HTTP) else { return };
    let first = "timeout 7 python3 -m http.server -b 127.0.0.1 8080; python3 store.py";
    edit(&squall, "store.toml", |text| text.replace("python3 store.py", first));
    let output = run_store(&squall, &format!("{CALM} --nodes 1"), 0);
    assert!(
        output.contains("warning: n1 listens on the loopback address 127.0.0.1:8080"),
        "{output}"
    );
}

#[test]
#[ignore = "nightly: waits for slow restarts"]
fn a_node_that_was_ready_gets_no_warning_about_its_port_when_it_restarts() {
    let Some(squall) = store("", HTTP) else { return };
    let first = "[ -e ran ] && timeout 9 python3 -m http.server 9; touch ran; python3 store.py";
    edit(&squall, "store.toml", |text| text.replace("python3 store.py", first));
    let output =
        run_subcommand(&squall, "run", "--nodes 1 --faults kill --time 6s --seed 1").text();
    assert!(read_result(&squall, "history.jsonl").contains(r#""kill""#), "{output}");
    assert!(!output.contains("listens on"), "{output}");
}

#[test]
#[ignore = "slow: runs the self-test three times"]
fn the_self_test_catches_a_command_that_retries_or_takes_silence_for_no_value() {
    let Some(squall) = store("", "") else { return };
    assert_eq!(exit_code(&squall.run(&["init", "command"])), 0);
    let template = fs::read_to_string(squall.dir().join("command.toml")).expect("a file");
    let write = "bash kv.sh $IP SET $KEY $VALUE";
    for (from, to, code, expected) in [
        ("", String::new(), 0, "ok if the connection closes during a read"),
        (write, format!("{write} || {write}"), 1, "sent the same write 2 times"),
        ("[\"NOT_FOUND\"]", "['NOT_FOUND', '']".into(), 1, "the read received no response"),
    ] {
        edit(&squall, "command.toml", |_| template.replacen(from, &to, 1));
        let output = expect_exit_code(&squall.run(&["doctor", "command.toml", "--wait=3s"]), code);
        assert!(output.contains(expected), "{output}");
    }
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_command_is_packed_and_replayed() {
    let Some(squall) = store("", "") else { return };
    assert_eq!(exit_code(&squall.run(&["init", "command", "--out", "a dir"])), 0);
    let forgets = "data.setdefault(words[1], words[2])";
    edit(&squall, "a dir/line-store.py", |text| text.replace("data[words[1]] = words[2]", forgets));
    let run = squall.run(&["run", "a dir/command.toml", "--faults=none", "--time=3s"]);
    expect_exit_code(&run, 1);
    expect_exit_code(&squall.run(&["pack", "latest", "--to", "run.tar.gz"]), 0);
    fs::remove_dir_all(squall.dir().join("a dir")).expect("a directory");
    expect_exit_code(&squall.run(&["replay", "run.tar.gz", "--runs=1"]), 1);
}
