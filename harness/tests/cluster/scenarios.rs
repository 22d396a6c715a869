//! Scenarios on real clusters: from a file, from standard input, in the jobs, and from `shrink`.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::Value;

use crate::common::{
    Squall, check_installed, cluster_or_skip, disks_or_skip, interrupt, require_python,
    sandbox_or_skip, search_path,
};
use crate::quirky_store::expect_exit_code;

const LOST_COPY: &str =
    "write x 1 at leader as L\nisolate L\nrestart follower as F\nread x at F\nheal\n";
const STALE_READ: &str = "write x 1 at leader as L\nisolate L\nwait for write x 2\nread x at L\n";

fn with_primary_store(squall: Squall) -> Squall {
    require_python();
    fs::write(squall.dir().join("store.py"), include_str!("../data/primary_store.py"))
        .expect("a file");
    let file = r#"
        port = 8080
        run = 'exec python3 $FILES/store.py $PEERS $habit'
        leader = 'test $NODE = n1'
        settings.habit = ['sound', 'late', 'forgets']
        http = { read = 'GET /$KEY', write = "PUT /$KEY\n\n$VALUE", failed = [503] }
    "#;
    fs::write(squall.dir().join("store.toml"), file).expect("a file");
    squall
}

/// Runs `steps` with the `options` of `squall run`, and returns the output in one line.
fn run(squall: &Squall, options: &str, steps: &str, code: i32) -> String {
    fs::write(squall.dir().join("steps.txt"), steps).expect("a file");
    command(squall, &format!("run {options} --scenario steps.txt"), code)
}

fn command(squall: &Squall, line: &str, code: i32) -> String {
    expect_exit_code(&squall.run(&Vec::from_iter(line.split(' '))), code)
}

#[test]
fn a_mistake_is_refused_with_its_line_before_anything_starts() {
    let squall = Squall::new();
    let output = run(&squall, "raft", "write x 1\r\n\r\n# soon\r\nisolat leader\r\n", 254);
    assert!(
        output.contains("steps.txt: line 4: unknown step `isolat`; did you mean `isolate`?"),
        "{output}"
    );
    assert!(!squall.dir().join("results").exists());
}

#[test]
fn no_option_is_proposed_for_a_request_that_the_store_lacks() {
    let squall = with_primary_store(Squall::new());
    for step in ["append x 1", "cas x 1 2", "delete x"] {
        let output = run(&squall, "store.toml", step, 254);
        assert!(output.contains("line 1: ") && !output.contains("add `--"), "{output}");
    }
}

#[test]
#[ignore = "slow: runs real clusters"]
fn five_steps_tell_a_broken_store_from_its_fix_in_both_modes_and_in_every_job() {
    let Some(squall) = sandbox_or_skip().map(with_primary_store) else { return };
    for mode in ["store.toml --no-sandbox", "store.toml"] {
        run(&squall, mode, LOST_COPY, 0);
        let output = run(&squall, &format!("{mode} --set habit=late"), LOST_COPY, 1);
        assert!(output.contains("read x at F returned nothing at n2"), "{output}");
    }
    command(&squall, "pack latest --to bug.tar.gz", 0);
    fs::copy(squall.latest().join("history.jsonl"), squall.dir().join("bare.jsonl")).unwrap();
    let check = "[[check]]\nname = 'copy'\nrun = 'store.toml'\nscenario = 'steps.txt'\nruns = 2\n";
    for (settings, code) in [("", 0), ("settings.habit = 'late'", 1)] {
        fs::write(squall.dir().join("gate.toml"), format!("squall_gate = 1\n{check}{settings}"))
            .unwrap();
        command(&squall, "gate gate.toml --out gate", code);
        fs::remove_dir_all(squall.dir().join("gate")).unwrap();
    }
    command(&squall, "run store.toml --scenario steps.txt --runs 2", 0);
    fs::remove_file(squall.dir().join("steps.txt")).unwrap();
    command(&squall, "replay bug.tar.gz", 1);
    command(&squall, "replay bare.jsonl", 1);
    command(&squall, "replay bare.jsonl -- store.toml --set habit=sound", 0);
}

#[test]
#[ignore = "slow: runs real clusters"]
fn an_expectation_needs_an_answer_and_a_step_must_be_done() {
    let Some(squall) = cluster_or_skip().map(with_primary_store) else { return };
    for (steps, code, expected) in [
        ("write x 1\nread x at n3 expect 1\nwrite x 2 at n2 expect refused", 0, "VALID"),
        ("write x 1\nread x expect 2", 1, "line 2 (`read x expect 2`) returned 1 at n1"),
        (
            "kill n2\nread x at n2 expect nothing",
            3,
            "line 2 (`read x at n2 expect nothing`) got no result",
        ),
        ("kill n2\nread x at n2\nwrite x 1 at n3", 0, "VALID"),
        ("kill n2\nkill n2", 3, "line 2 (`kill n2`) was not done: node n2 is already down"),
        ("kill n1\nwait for leader within 1s\nread x expect 7", 3, "line 2"),
        ("read x expect 7\nkill n2\nkill n2", 1, "line 1"),
        (
            "pause n1\nbegin write x 1 at n1 expect ok\nread x expect nothing\nwait 1.5s\nresume n1\nwait for requests\nread x expect 1",
            0,
            "VALID",
        ),
    ] {
        let output = run(&squall, "store.toml", steps, code);
        assert!(output.contains(expected), "{steps}: {output}");
    }
}

#[test]
#[ignore = "slow: runs real clusters"]
fn raft_passes_every_kind_of_step_unless_its_reads_are_stale() {
    let Some(squall) = disks_or_skip() else { return };
    run(&squall, "raft --read-mode local", STALE_READ, 1);
    run(&squall, "raft", STALE_READ, 0);
    let steps = "
        wait for write x 1 at leader as L
        cas x 1 2 expect ok
        cas x 1 3 expect mismatch
        txn write a 1, write b 2
        txn read a, read b expect [1, 2]
        append list 5
        add set 7
        increment counter 3
        start workload
        clock L by -5s
        delay L to follower by 20ms
        stutter follower for 300ms
        wait for 20 writes
        heal clock
        partition L, follower
        wait for leader
        heal
        stop workload
        power all
        heal
        transfer follower
        wait for read x expect 2
        read list expect [5]
        read set expect [7]
        read counter expect 3";
    run(&squall, "raft", steps, 0);
}

struct Dialogue {
    child: Child,
    answers: std::io::Lines<BufReader<std::process::ChildStdout>>,
}

impl Dialogue {
    fn start(squall: &Squall, store: &[&str]) -> Dialogue {
        let mut child = Command::new(env!("CARGO_BIN_EXE_squall"))
            .args([&["run", "--scenario", "-"], store].concat())
            .current_dir(squall.dir())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the run starts");
        let answers = BufReader::new(child.stdout.take().expect("a pipe")).lines();
        Dialogue { child, answers }
    }

    fn step(&mut self, line: &str) -> Value {
        writeln!(self.child.stdin.as_mut().expect("the run takes a step"), "{line}")
            .expect("the run takes a step");
        serde_json::from_str(
            &self.answers.next().expect("the run answers").expect("the run answers"),
        )
        .expect("the run answers")
    }

    /// Closes the input, and returns the exit code and the last answer.
    fn close(mut self) -> (i32, Value) {
        drop(self.child.stdin.take());
        let last = self
            .answers
            .last()
            .map(|it| serde_json::from_str(&it.expect("the run ends")).expect("the run ends"));
        (self.child.wait().expect("an answer").code().expect("an answer"), last.unwrap_or_default())
    }
}

#[test]
#[ignore = "slow: runs real clusters"]
fn a_program_gets_an_answer_to_each_step_and_its_run_can_be_replayed() {
    let Some(squall) = cluster_or_skip().map(with_primary_store) else { return };
    let mut dialogue = Dialogue::start(&squall, &["store.toml", "--set=habit=forgets"]);
    assert_eq!(dialogue.step("# first\n\nwrite x 1")["node"], "n1");
    assert_eq!(dialogue.step("write x 2 at n2")["result"], "refused");
    assert_eq!(dialogue.step("restart n3")["ok"], true);
    let read = dialogue.step("read x at n3 expect 1");
    assert_eq!(
        (&read["line"], &read["ok"], &read["value"]),
        (&6.into(), &false.into(), &Value::Null)
    );
    assert_eq!(dialogue.step("end")["verdict"], "invalid");
    assert_eq!(dialogue.close(), (1, Value::Null));
    command(&squall, "replay latest", 1);

    let mut dialogue = Dialogue::start(&squall, &["store.toml"]);
    assert!(dialogue.step("reed x")["error"].as_str().unwrap().contains("`read`"));
    assert_eq!(dialogue.step("write x 1")["ok"], true);
    assert_eq!(dialogue.step("end")["verdict"], "vacuous");
    assert_eq!(dialogue.close().0, 3);

    for is_interrupted in [false, true] {
        let mut dialogue = Dialogue::start(&squall, &["store.toml"]);
        dialogue.step("write x 1");
        dialogue.step("pause n2");
        if is_interrupted {
            interrupt(&dialogue.child);
            dialogue.answers.next();
        }
        let (code, last) = dialogue.close();
        assert_eq!(code, if is_interrupted { 130 } else { 3 }, "{last}");
        assert_eq!(squall.processes(), [""; 0]);
    }
}

#[test]
#[ignore = "slow: runs real clusters"]
fn each_pass_starts_healed_and_with_empty_keys() {
    let Some(squall) = sandbox_or_skip() else { return };
    let steps = format!(
        "write kept 7 expect ok\nrepeat 3 times\nwait for read x expect nothing\n\
         wait for read kept expect 7\n{STALE_READ}kill follower\n"
    );
    let output = run(&squall, "raft --nodes 3", &steps, 0);
    assert!(output.contains("3 partitions") && output.contains("3 kills"), "{output}");
    let output =
        run(&squall, "raft --nodes 3 --read-mode local", &format!("repeat 3\n{STALE_READ}"), 1);
    assert!(output.contains("× returned 1 at n"), "{output}");
}

#[test]
#[ignore = "slow: shrinks a real run"]
fn shrink_ends_with_a_scenario_and_a_check_that_keeps_it() {
    let Some(squall) = sandbox_or_skip() else { return };
    let store = "raft --nodes 3 --read-mode local --workload register";
    run(&squall, store, &format!("start workload\n{STALE_READ}"), 1);
    command(&squall, &format!("run {store} --faults partition --time 6s --seed 1 --runs 10"), 1);
    let output = squall.run(&["shrink", "latest", "--to", "shrunk", "--budget", "3m"]);
    expect_exit_code(&output, 1);
    assert!(squall.dir().join("shrunk/plan.toml").exists());
    let steps = fs::read_to_string(squall.dir().join("shrunk/scenario.txt")).unwrap();
    assert!(steps.lines().count() <= 13, "{steps}");
    let check = output.stdout.lines().skip_while(|it| it.trim() != "[[check]]").take(5);
    let gate = format!("squall_gate = 1\n{}", Vec::from_iter(check).join("\n"));
    fs::write(squall.dir().join("gate.toml"), gate).unwrap();
    command(&squall, "gate gate.toml", 1);
}

#[test]
#[ignore = "slow: runs real clusters"]
fn a_trigger_of_a_hand_written_plan_must_fire() {
    let Some(squall) = cluster_or_skip() else { return };
    let fault = |id: u32, completed: u32| {
        format!(
            "[[schedule]]\nid = {id}\nat_ms = 1000\nfor_ms = 100\nfault = {{ pause = {{ target = 'any' }} }}\n\
             when = {{ operations = {{ completed = {completed} }} }}\n"
        )
    };
    let timing = "timing = { warm_up_ms = 1000, storm_ms = 1000, recovery_ms = 700 }";
    let stored = "version = '0.2.3'\nrequested = ['pause']";
    for (origin, n_operations, code) in [("", 1, 0), ("", 900_000, 3), (stored, 900_000, 0)] {
        let faults = fault(0, 1) + &fault(1, n_operations);
        let plan =
            format!("squall_plan = 1\nseed = 1\n{origin}\n{timing}\n[system.quorum]\n{faults}");
        fs::write(squall.dir().join("plan.toml"), plan).unwrap();
        let output = command(&squall, "run --plan plan.toml", code);
        assert_eq!(output.contains("the trigger of fault 1"), code == 3, "{output}");
    }
}

/// Runs an example of the manual, which finds Squall in the `PATH`.
fn run_example(command: &mut Command, dir: &Path) {
    let program = Path::new(env!("CARGO_BIN_EXE_squall"));
    let path = format!("{}:{}", program.parent().expect("a directory").display(), search_path());
    let output = command.current_dir(dir).env("PATH", path).output().expect("a file");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && text.contains("1 passed"), "{text}");
}

#[test]
#[ignore = "needs pytest"]
fn the_example_for_pytest_passes() {
    let Some(squall) = cluster_or_skip() else { return };
    if !check_installed("pytest-3", "python3-pytest") {
        return;
    }
    let example = include_str!("../../../docs/examples/test_scenario.py");
    fs::write(squall.dir().join("test_scenario.py"), example).unwrap();
    run_example(&mut Command::new("pytest-3"), squall.dir());
}

#[test]
#[ignore = "slow: builds a crate"]
fn the_example_for_cargo_test_passes() {
    let Some(squall) = cluster_or_skip() else { return };
    let manifest = "[package]\nname = 'example'\nedition = '2024'\n[dev-dependencies]\nserde_json = '1'\n[workspace]";
    fs::write(squall.dir().join("Cargo.toml"), manifest).unwrap();
    fs::create_dir(squall.dir().join("tests")).unwrap();
    let example = include_str!("../../../docs/examples/scenario_test.rs");
    fs::write(squall.dir().join("tests/scenario.rs"), example).unwrap();
    run_example(
        Command::new(env!("CARGO")).args(["test", "--offline", "--target-dir", "target"]),
        squall.dir(),
    );
}
