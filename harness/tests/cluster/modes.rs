//! Compares runs with and without the sandbox.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use crate::common::{CapturedOutput, Squall, check_installed, exit_code, sandbox_or_skip};
use crate::no_sandbox::{expect, write_store};

/// Each probe of `probe.py` whose result may differ, with the words of the manual about it.
const DIFFERENCES: [(&str, &str); 8] = [
    ("peers_have_loopback_addresses", "All nodes have loopback addresses"),
    ("an_interface_has_the_address", "no interface lists"),
    ("address_of_a_wildcard_listener", "`getsockname`"),
    ("address_of_a_local_listener", "`getsockname`"),
    ("port_of_a_peer", "`getpeername`"),
    ("localhost_has_ipv6", "`localhost` is not `::1`"),
    ("ipv6_client", "`::ffff:127.0.0.1`"),
    ("io_uring", "io_uring"),
];

/// Runs a command. With `SQUALL_BOTH_MODES`, it must get the same verdict without the sandbox.
#[expect(clippy::print_stderr, reason = "the night's log shows each pair of verdicts")]
pub(crate) fn run_in_both_modes(squall: &Squall, args: &[&str]) -> CapturedOutput {
    let within = squall.run(args);
    if std::env::var_os("SQUALL_BOTH_MODES").is_some() {
        // `latest` must stay the run in the sandbox. `doctor` has no `--out`.
        let out = if args[0] == "doctor" { &[][..] } else { &["--out=without"] };
        let without = squall.run(&[args, &["--no-sandbox"], out].concat());
        let command = args.join(" ");
        eprintln!("exit codes {} and {}: {command}", exit_code(&within), exit_code(&without));
        if let Err(complaint) = compare_verdicts(&within, &without) {
            panic!("{command}: {complaint}");
        }
    }
    within
}

/// Returns a complaint if the run `without` the sandbox contradicts the run `within` it, or has no
/// verdict and does not name the mode.
fn compare_verdicts(within: &CapturedOutput, without: &CapturedOutput) -> Result<(), String> {
    let is_fine = match (exit_code(within), exit_code(without)) {
        (one, other) if one == other => true,
        (_, 0 | 1) => false,
        (0, _) => without.text().contains("the sandbox"),
        _ => true,
    };
    match is_fine {
        true => Ok(()),
        false => Err(format!("with the sandbox: {}\nwithout: {}", within.text(), without.text())),
    }
}

fn observe(squall: &Squall, mode: &[&str]) -> BTreeMap<String, String> {
    expect(&squall.run(&[&["run", "--faults=none", "--time=1s"], mode].concat()), 0, "VALID");
    let log = fs::read_to_string(squall.latest().join("nodes/n2/log.txt")).expect("a log");
    let results = log.lines().filter_map(|line| line.split_once(" probe ")?.1.split_once(": "));
    results.map(|(name, result)| (name.to_owned(), result.to_owned())).collect()
}

#[test]
#[ignore = "slow: runs two clusters"]
fn a_program_observes_only_the_differences_that_the_manual_lists() {
    let Some(squall) = sandbox_or_skip() else { return };
    let probe = include_str!("../data/modes/probe.py");
    fs::write(squall.dir().join("probe.py"), probe).unwrap();
    let before =
        "case $NODE in n1) touch ${TMPDIR:-/tmp}/mark-of-n1;; n2) python3 $FILES/probe.py;; esac;";
    write_store(&squall, before, "");
    let mut within = observe(&squall, &[]);
    let mut without = observe(&squall, &["--no-sandbox"]);
    assert_eq!(within.len(), probe.matches("@probe").count());
    for (name, words) in DIFFERENCES {
        assert!(include_str!("../../../docs/limits.md").contains(words), "{words}");
        assert!(within.remove(name).and(without.remove(name)).is_some(), "{name}");
    }
    assert_eq!(within, without);
}

/// Runs the correct and the broken form of a store of `data/modes` in both modes.
fn compare_language(package: &str, source: &str, build: &str, run: &str) {
    let Some(squall) = sandbox_or_skip() else { return };
    if !check_installed(build.split(' ').next().expect("a program"), package) {
        return;
    }
    let data = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/modes");
    fs::copy(format!("{data}/{source}"), squall.dir().join(source)).expect("a source file");
    let built = Command::new("sh").args(["-c", build]).current_dir(squall.dir()).status();
    assert!(built.expect("a shell").success());
    for (switch, code) in [("", 0), ("broken", 1)] {
        let file = format!(
            "port = 7000\nrun = 'exec {run} {switch}'\nusual = {{ nodes = 3, rate = 100 }}\n\
             [tcp]\nread = 'get $KEY'\nwrite = 'set $KEY $VALUE'\nok = ['OK']\nabsent = ['NIL']\n"
        );
        fs::write(squall.dir().join("squall.toml"), file).expect("a cluster file");
        for mode in [&[][..], &["--no-sandbox"]] {
            let output = squall.run(&[&["run", "--faults=partition", "--time=8s"], mode].concat());
            expect(&output, code, "");
            assert!(!output.text().contains("never erases"), "{}", output.text());
        }
    }
}

#[test]
#[ignore = "nightly: needs a C compiler"]
fn a_store_in_c_gets_the_same_verdicts() {
    compare_language(
        "gcc",
        "store.c",
        "cc -Wall -Werror -pthread -o store store.c",
        "$FILES/store",
    );
}

#[test]
#[ignore = "nightly: needs Go"]
fn a_store_in_go_gets_the_same_verdicts() {
    compare_language(
        "golang-go",
        "store.go",
        "go vet store.go && go build store.go",
        "$FILES/store",
    );
}

#[test]
#[ignore = "nightly: needs Java"]
fn a_store_in_java_gets_the_same_verdicts() {
    compare_language(
        "default-jdk-headless",
        "Store.java",
        "javac -Xlint -Werror Store.java",
        "java -cp $FILES Store",
    );
}

#[test]
#[ignore = "nightly: needs Erlang"]
fn a_store_in_erlang_gets_the_same_verdicts() {
    compare_language(
        "erlang-base",
        "store.erl",
        "escript -s store.erl",
        "escript $FILES/store.erl",
    );
}

#[test]
#[ignore = "nightly: needs Node.js"]
fn a_store_in_javascript_gets_the_same_verdicts() {
    compare_language("nodejs", "store.js", "node --check store.js", "node $FILES/store.js");
}
