//! Tests that a run recorded in a QEMU virtual machine replays byte for byte.

use std::fs;
use std::io::Read;
use std::path::Path;

use flate2::read::GzDecoder;

use crate::common::{
    Squall, check_installed, exclusive_cluster_or_skip, exit_code, report_missing_package,
};

/// Event codes in QEMU's replay log, whose last eight bytes are one event, an instruction count and
/// two more events.
const EVENT_QUIT: u8 = 0x0c;
const EVENT_INSTRUCTIONS: u8 = 0;

/// Returns the test fixture, or `None` if QEMU or etcd is not available.
pub(crate) fn exact_or_skip() -> Option<Squall> {
    // Runs alone: the emulator saturates the CPU, and other tests expect replies within
    // milliseconds.
    let squall = exclusive_cluster_or_skip()?;
    let output = squall.run(&["doctor"]);
    let line = output.stdout.lines().find(|line| line.starts_with("exact replay"));
    let line = line.expect("the doctor says whether it can be");
    if !line.contains(": available") {
        report_missing_package("qemu-system-x86");
        return None;
    }
    check_installed("etcd", "etcd-server").then_some(squall)
}

fn read_file(path: &Path) -> Vec<u8> {
    fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

#[test]
#[ignore = "needs QEMU, a kernel image and etcd"]
fn a_recorded_run_replays_byte_for_byte_or_is_rejected() {
    let Some(squall) = exact_or_skip() else { return };
    let args = ["run", "etcd", "--exact", "--nodes", "1", "--time", "1s", "--faults", "none"];
    let run = squall.run(&[&args[..], &["--seed", "3"]].concat());
    assert!([0, 3].contains(&exit_code(&run)), "{}", run.text());
    let run_dir = squall.latest();
    let history = read_file(&run_dir.join("history.jsonl"));
    assert!(history.len() > 1_000, "clients did something: {}", run.text());

    // A quit event before the last instructions would race with them in a replay.
    let mut log = Vec::new();
    let packed = read_file(&run_dir.join("exact/log.gz"));
    GzDecoder::new(&packed[..]).read_to_end(&mut log).expect("the log is packed");
    assert_ne!(log[log.len() - 8..][..2], [EVENT_QUIT, EVENT_INSTRUCTIONS]);

    // The virtual machine's files are found next to the recorded run, whatever `--out` is.
    let elsewhere = tempfile::tempdir().expect("a folder can be made");
    let [path, out] = [&*run_dir, elsewhere.path()].map(|path| path.display().to_string());
    let again = squall.run(&["replay", &path, "--exact", "--out", &out]);
    assert_eq!(exit_code(&again), exit_code(&run), "{}", again.text());
    assert!(again.stdout.contains("files are byte-identical to the recording"), "{}", again.text());

    // A replay that cannot be identical is rejected before it starts.
    let other = squall.run(&["replay", "latest", "--exact", "--", "etcd", "--serializable"]);
    assert_eq!(exit_code(&other), 254, "{}", other.text());
    let recording = run_dir.join("exact/recording.json");
    let text = String::from_utf8(read_file(&recording)).expect("a recording is text");
    fs::write(&recording, text.replace("\"qemu\": \"", "\"qemu\": \"1."))
        .expect("it can be written");
    let other = squall.run(&["replay", "latest", "--exact"]);
    assert_eq!(exit_code(&other), 254, "{}", other.text());
    assert!(
        other.stderr.contains("cannot be replayed with the installed QEMU"),
        "{}",
        other.text()
    );
    fs::write(&recording, text).expect("it can be written");
    let log = run_dir.join("exact/log.gz");
    let bytes = read_file(&log);
    fs::write(&log, &bytes[..bytes.len() / 2]).expect("it can be written");
    let other = squall.run(&["replay", "latest", "--exact"]);
    assert_eq!(exit_code(&other), 254, "{}", other.text());
    assert!(other.stderr.contains("missing or corrupt"), "{}", other.text());
}

#[test]
#[ignore = "nightly: needs QEMU and a kernel image, and emulates five runs"]
fn a_branch_of_a_recording_replays_byte_for_byte_from_its_pack() {
    let Some(squall) = exact_or_skip() else { return };
    let args = ["run", "quorum", "--exact", "--nodes=3", "--time=2s", "--rate=10", "--faults=none"];
    let run = squall.run(&args);
    assert!([0, 3].contains(&exit_code(&run)), "{}", run.text());
    let branch = squall.run(&["replay", "latest", "--exact", "--at=1s", "--branch=1"]);
    assert!(branch.stdout.contains("0 of 1 branch had"), "{}", branch.text());
    let packed = squall.run(&["pack", "latest", "--to=run.tar.gz"]);
    assert!(packed.stderr.contains("`squall replay run.tar.gz --exact`"), "{}", packed.text());
    let again = squall.run(&["replay", "run.tar.gz", "--exact", "--out=elsewhere"]);
    assert!(again.stdout.contains("byte-identical to the recording"), "{}", again.text());
}

#[test]
#[ignore = "nightly: needs QEMU, a kernel image and etcd, and boots two VMs"]
fn the_vm_holds_only_the_files_that_the_run_uses() {
    let Some(squall) = exact_or_skip() else { return };
    let write = |name, text: &str| fs::write(squall.dir().join(name), text).expect("a test file");
    let store = include_str!("../data/five_bugs_store.py");
    let computed = "import sys\nopen(sys.argv[0][:-8] + 'atad'[::-1]).read().index('marker')";
    write("store.py", &format!("{computed}\n{store}"));
    write("data", "marker of a used file");
    write("notes.txt", "marker of an unused file");
    let http = "[http]\nread = 'GET /$KEY'\nwrite = \"PUT /$KEY\\n\\n$VALUE\"";
    write("kv.toml", &format!("port = 8080\nrun = 'python3 $FILES/store.py $IP $PEERS'\n{http}"));
    let args = "run kv.toml --exact --nodes=1 --time=1s --rate=20 --faults=none";
    let run = squall.run(&args.split(' ').collect::<Vec<_>>());
    assert!([0, 3].contains(&exit_code(&run)), "{}", run.text());
    let is_in_a_vm = |text: &str| {
        let mut grep = std::process::Command::new("grep");
        grep.args(["-rqF", text]).arg(squall.dir().join("results/.exact"));
        grep.status().expect("grep can be started").success()
    };
    assert!(is_in_a_vm("marker of a used file") && !is_in_a_vm("marker of an unused file"));
    let packed = squall.run(&["pack", "latest", "--to=run.tar.gz"]);
    assert!(packed.stdout.ends_with("inside the recorded VM:\n  data\n"), "{}", packed.text());
    let again = squall.run(&["replay", "run.tar.gz", "--exact", "--out=elsewhere"]);
    assert!(again.stdout.contains("byte-identical to the recording"), "{}", again.text());
}
