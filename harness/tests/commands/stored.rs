//! Opens a sample of what each earlier release stored. `tests/data/stored/README.md` describes it.

use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;

use squall::testing::RunPlan;

use crate::common::{Squall, exit_code};

const SAMPLE: &[u8] = include_bytes!("../data/stored/sample.tar.gz");
const COMMANDS: &str = include_str!("../data/stored/commands.tsv");

fn unpack_sample() -> Squall {
    let squall = Squall::new().with_default_output();
    let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(SAMPLE));
    archive.unpack(squall.dir()).expect("the sample unpacks");
    // `gate.toml` names these.
    let packed = fs::File::open(squall.dir().join("packed.tar.gz")).expect("the sample has a pack");
    tar::Archive::new(flate2::read::GzDecoder::new(packed))
        .unpack(squall.dir().join("results"))
        .expect("the pack unpacks");
    fs::create_dir(squall.dir().join("bin")).expect("the directory is writable");
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_squall"), squall.dir().join("bin/squall"))
        .expect("the directory is writable");
    squall
}

/// Returns the number before `operations:` in a report.
fn count_operations(report: &str) -> Option<String> {
    let (number, _) = report
        .lines()
        .find_map(|line| line.split_once(" operations:").or(line.split_once(" operation:")))?;
    Some(number.replace(' ', ""))
}

/// Runs the lines of the table whose arguments `is_chosen`, and names all that went wrong.
fn run_commands(is_chosen: fn(&str) -> bool) {
    let squall = unpack_sample();
    let (mut wrong, mut n_run) = (Vec::new(), 0);
    for line in COMMANDS.lines().skip(1) {
        let [code, verdict, operations, arguments] = Vec::from_iter(line.split('\t'))[..] else {
            panic!("not four columns: {line}");
        };
        if !is_chosen(arguments) {
            continue;
        }
        let output = squall.run(&Vec::from_iter(arguments.split(' ')));
        let is_right = exit_code(&output).to_string() == code
            && (verdict == "*" || output.stdout.lines().any(|line| line.starts_with(verdict)))
            && (operations == "*"
                || count_operations(&output.stdout).is_some_and(|it| it == operations));
        if !is_right {
            wrong.push(format!("{line}\n{}", output.text()));
        }
        n_run += 1;
    }
    assert!(n_run > 0 && wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn runs_histories_packs_and_proofs_keep_their_verdicts() {
    run_commands(|arguments| arguments.starts_with("check "));
}

#[test]
fn campaigns_corpora_triage_files_and_gates_open() {
    run_commands(|arguments| !arguments.starts_with("check "));
}

#[test]
fn plans_and_cluster_files_are_accepted() {
    let squall = unpack_sample();
    let files_in = |dir: &str| {
        let entries = fs::read_dir(squall.dir().join(dir)).unwrap();
        let paths = Vec::from_iter(entries.map(|entry| entry.unwrap().path()));
        assert!(!paths.is_empty(), "{dir}");
        paths
    };
    let is_toml = |path: &Path| path.extension().is_some_and(|it| it == "toml");
    let of_runs = files_in("runs").into_iter().map(|run| run.join("plan.json"));
    for path in ["plans", "generated", "corpus"].into_iter().flat_map(files_in).chain(of_runs) {
        let text = fs::read_to_string(&path).unwrap();
        let plan =
            if is_toml(&path) { RunPlan::from_toml(&text) } else { RunPlan::from_json(&text) };
        assert_eq!(plan.err(), None, "{}", path.display());
    }
    for path in files_in("clusters").iter().filter(|path| is_toml(path)) {
        let output = squall.run(&["plan", path.to_str().unwrap(), "--seed", "1"]);
        assert_eq!(exit_code(&output), 0, "{}", output.text());
    }
}

fn free_address() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    listener.local_addr().expect("it is bound").to_string()
}

#[test]
fn comparisons_and_gates_are_listed_and_served() {
    let (squall, address) = (unpack_sample(), free_address());
    let mut server = squall.spawn(&["serve", "--out", "jobs", "--listen", &address]);
    squall.wait_for("the server listens", || TcpStream::connect(&address).is_ok());
    let get = |path: &str| {
        let mut stream = TcpStream::connect(&address).unwrap();
        write!(stream, "GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n").unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response
    };
    let listed = get("/runs.json?kind=comparison") + &get("/runs.json?kind=release+check");
    let pages = ["comparison", "gate", "short-gate", "upgrade-gate"]
        .map(|it| (it, get(&format!("/{it}/"))));
    server.kill().unwrap();
    server.wait().unwrap();
    for (name, page) in pages {
        assert!(listed.contains(&format!("\"{name}\"")), "{name}: {listed}");
        assert!(page.contains(" 200 OK") && page.contains("</html>"), "{name}: {page}");
    }
}

#[test]
fn the_data_of_nodes_has_all_its_values() {
    let squall = unpack_sample();
    let values = fs::read_to_string(squall.dir().join("values.tsv")).unwrap();
    for (store, options) in [("quorum", "--n 1 --r 1 --w 1"), ("raft", "--snapshot-every 10")] {
        let address = free_address();
        let line = format!(
            "node {store} {options} --id n1 --listen {address} --peer n1={address} --data data/{store} --trace {store}.jsonl"
        );
        let mut node = squall.spawn(&Vec::from_iter(line.split(' ')));
        let get = |key: &str| squall.run(&["kv", "get", "--node", &address, "--", key]);
        squall.wait_for("the node serves", || exit_code(&get("k01")) == 0);
        let pairs = values.lines().map(|line| line.split_once('\t').unwrap());
        let wrong =
            Vec::from_iter(pairs.filter(|(key, value)| get(key).stdout != format!("{value}\n")));
        node.kill().unwrap();
        node.wait().unwrap();
        assert_eq!(wrong, [], "{store}");
    }
}

#[test]
fn the_sample_stays_small() {
    assert_eq!(SAMPLE.len() / 1_000_000, 0);
}
