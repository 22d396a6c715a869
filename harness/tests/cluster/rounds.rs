//! Tests the fault `rounds`, and the other steps that show what a store hides.

use std::fs;
use std::path::Path;

use serde_json::Value;

use crate::common::{
    CapturedOutput, Squall, cluster_or_skip, disks_or_skip, exit_code, require_python,
};
use crate::controls::write_store;

/// The built-in Raft store, without traces.
const RAFT_FILE: &str = r#"program = "squall"
run = '''
IFS=,
exec "$PROGRAM" node raft --id $NODE --listen $IP:7000 $PEERS --data "$HOME" --trace /dev/null $bug
'''
peers = "--peer=$NODE=$IP:7000"
port = 7000
client = 'exec "$PROGRAM" __store-client'
leader = '"$PROGRAM" __store-client --leader $IP'
takes_over = "1s"
operations = ["cas", "pad"]
survives = ["concurrent-kills"]
"#;

/// A single server that ends with a stack trace if a value is no JSON number.
const FRAGILE_STORE: &str = r#"
import http.server, json, os, sys, traceback
class Handler(http.server.BaseHTTPRequestHandler):
    def answer(self, status, body):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
    def do_GET(self):
        self.answer(503, b"") if os.environ["NODE"] != "n1" else self.read()
    def read(self):
        self.answer(200, open("k" + self.path[1:], "rb").read()) if os.path.exists("k" + self.path[1:]) else self.answer(404, b"")
    def do_PUT(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if os.environ["NODE"] != "n1":
            return self.answer(503, b"")
        try:
            json.loads(body)
        except ValueError:
            traceback.print_exc()
            os._exit(1)
        open("new", "wb").write(body)
        os.rename("new", "k" + self.path[1:])
        self.answer(200, b"")
    def log_message(self, *_):
        pass
http.server.HTTPServer.request_queue_size = 128
http.server.HTTPServer((sys.argv[1], 7000), Handler).serve_forever()
"#;

fn run(squall: &Squall, line: &str) -> CapturedOutput {
    squall.run(&Vec::from_iter(line.split_whitespace()))
}

fn write(squall: &Squall, name: &str, text: &str) {
    fs::write(squall.dir().join(name), text).expect("a test file");
}

/// Copies minikv into the test's directory, with one change to its text.
fn copy_minikv(squall: &Squall, old: &str, new: &str) {
    let minikv = Path::new(env!("CARGO_MANIFEST_DIR")).join("zoo/minikv");
    let files = fs::read_dir(&minikv).expect("minikv's directory").flatten();
    for file in files.filter(|it| it.path().is_file()) {
        let text = fs::read_to_string(file.path()).expect("a text file").replace(old, new);
        write(squall, &file.file_name().to_string_lossy(), &text);
    }
}

/// Returns the values of the harness's events called `name`.
fn events(squall: &Squall, name: &str) -> Vec<Value> {
    let history = fs::read_to_string(squall.latest().join("history.jsonl")).expect("a history");
    let lines = history.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    lines
        .filter(|it| it["process"] == "harness" && it["f"] == name)
        .map(|it| it["value"].clone())
        .collect()
}

#[test]
#[ignore = "slow: runs two clusters"]
fn a_correct_store_passes_rounds_on_the_switch_and_on_the_relay() {
    let Some(squall) = cluster_or_skip() else { return };
    for mode in ["", "--no-sandbox"] {
        let output = run(&squall, &format!("run raft --faults rounds --time 12s --seed 1 {mode}"));
        assert_eq!(exit_code(&squall.recheck_if_stalled(output)), 0);
        let rounds = events(&squall, "round");
        assert!(
            rounds.iter().all(|it| it["ok"] == true && it["majority"][2].is_null()),
            "{rounds:?}"
        );
        assert!(rounds.iter().any(|it| it["leads"] == true && it["stopped"].as_u64() > Some(0)));
        for round in rounds.iter().filter(|it| it["cut"] == "first") {
            assert_eq!(round["packets"], 0, "{round}");
        }
    }
}

#[test]
#[ignore = "nightly: runs clusters for minutes"]
fn rounds_find_a_term_that_is_not_stored_from_the_history_alone() {
    let Some(squall) = cluster_or_skip() else { return };
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_squall"), squall.dir().join("squall")).unwrap();
    write(&squall, "store.toml", &RAFT_FILE.replace("$bug", "--bug R02"));
    let output = run(&squall, "run store.toml --faults rounds --runs 20 --seed 1");
    assert_eq!(exit_code(&output), 1, "{}", output.text());
    let report = fs::read_to_string(squall.latest().join("report.txt")).unwrap();
    assert!(report.contains("the rounds from") && report.contains("could talk"), "{report}");
    write(&squall, "store.toml", &RAFT_FILE.replace("$bug", ""));
    let output = run(&squall, "run store.toml --faults rounds --seed 1");
    assert_eq!(exit_code(&squall.recheck_if_stalled(output)), 0);
}

#[test]
#[ignore = "nightly: runs clusters for minutes"]
fn openings_find_figure_8_and_a_vote_of_an_earlier_term_in_minikv() {
    let Some(squall) = cluster_or_skip() else { return };
    require_python();
    for bug in ["M21", "M07"] {
        copy_minikv(&squall, "--bug none", &format!("--bug {bug}"));
        let output = run(&squall, "run squall.toml --faults rounds --rate 200 --runs 25 --seed 1");
        assert_eq!(exit_code(&output), 1, "{bug}: {}", output.text());
    }
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_store_that_cannot_take_a_padded_value_is_not_accused() {
    let Some(squall) = cluster_or_skip() else { return };
    require_python();
    write(&squall, "store.py", FRAGILE_STORE);
    let file = "port = 7000\nrun = 'exec python3 -S $FILES/store.py $IP'\nleader = 'test $NODE = n1'\n\
                log.never = ['Traceback']\n[http]\nread = 'GET /$KEY'\nwrite = \"PUT /$KEY\\n\\n$VALUE\"\nfailed = [503]";
    write(&squall, "store.toml", file);
    let output = run(&squall, "run store.toml --faults rounds --time 6s --rate 200 --seed 1");
    let output = squall.recheck_if_stalled(output);
    assert_eq!(exit_code(&output), 0, "{}", output.text());
    assert!(!output.text().contains("JSONDecodeError"), "{}", output.text());
    let log = fs::read_to_string(squall.latest().join("nodes/n1/log.txt")).unwrap();
    assert_eq!(log.matches("JSONDecodeError:").count(), 1, "{log}");
}

#[test]
#[ignore = "slow: runs three clusters"]
fn a_diverged_follower_shows_only_once_the_leader_is_deposed() {
    let Some(squall) = cluster_or_skip() else { return };
    require_python();
    let apply = "self.machine.apply(command)";
    let skipping =
        "self.machine.apply(command if self.leadership or self.machine.applied % 2 else [])";
    for (code, is_deposed, expected) in
        [(apply, true, 0), (skipping, false, 0), (skipping, true, 1)]
    {
        copy_minikv(&squall, apply, code);
        let plan = run(&squall, "plan squall.toml --faults one-down --time 4s --rate 200 --seed 1");
        let mut plan: Value = serde_json::from_str(&plan.stdout).unwrap();
        let schedule = plan["schedule"].as_array_mut().unwrap();
        schedule.retain(|it| is_deposed && it["after_final_reads"] == true);
        plan["requested"] = serde_json::json!([]);
        write(&squall, "plan.json", &plan.to_string());
        let output = squall.recheck_if_stalled(run(&squall, "run --plan plan.json"));
        assert_eq!(exit_code(&output), expected, "{}", output.text());
        let has_failed_over =
            events(&squall, "checkpoint").iter().any(|it| it["purpose"] == "failover");
        assert_eq!(has_failed_over, is_deposed);
    }
}

#[test]
#[ignore = "nightly: runs two campaigns"]
fn a_campaign_soon_catches_a_store_that_never_syncs_unless_it_disclaims_power() {
    let Some(squall) = disks_or_skip() else { return };
    write_store(&squall, "no-sync", "");
    let output =
        run(&squall, "fuzz store.toml --runs 3 --seed 1 --out first -- --time 5s --rate 200");
    let text = Vec::from_iter(output.text().split_whitespace().map(str::to_owned)).join(" ");
    assert_eq!(exit_code(&output), 1, "{text}");
    assert!(text.contains(r#"disclaims = ["power", "torn"]"#), "{text}");
    write_store(&squall, "no-sync", "disclaims = ['disk']");
    let output =
        run(&squall, "fuzz store.toml --runs 3 --seed 1 --out second -- --time 5s --rate 200");
    let text = Vec::from_iter(output.text().split_whitespace().map(str::to_owned)).join(" ");
    assert_eq!(exit_code(&output), 0, "{text}");
    assert!(
        text.contains("not tested on store") && text.contains("a power failure of all nodes"),
        "{text}"
    );
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_single_server_gets_link_faults_on_the_links_of_its_clients() {
    let Some(squall) = cluster_or_skip() else { return };
    write_store(&squall, "", "");
    let line = "run store.toml --nodes 1 --faults client-cut,delay,reset --fault-every 300ms..700ms \
                --fault-for 400ms..1200ms --time 6s --rate 200 --seed 1";
    let output = squall.recheck_if_stalled(run(&squall, line));
    assert_eq!(exit_code(&output), 0, "{}", output.text());
    let history = fs::read_to_string(squall.latest().join("history.jsonl")).unwrap();
    let is_unknown_write =
        |line: &str| line.contains(r#""type":"info""#) && line.contains(r#""f":"write""#);
    assert!(history.lines().any(is_unknown_write));
}
