//! Tests the history that the recorder leaves when it is killed or its disk is full.
//!
//! Both cases need a separate process, so the tests re-execute this binary and pass the output
//! directory in an environment variable.

#[path = "common/requirements.rs"]
#[allow(dead_code, unreachable_pub, reason = "shared with other test programs")]
mod requirements;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use squall::testing::{Recorder, RecorderHandle, RunClock};
use squall_checker::history::History;
use squall_checker::history::operation::OpFunction;
use squall_workloads::{ClientOperation, ClientOutcome, ObservedValue, OperationArgument};

const CHILD_TEST: &str = "a_child_records_until_it_cannot";
const OUTPUT_DIR_VAR: &str = "SQUALL_TEST_RECORD_INTO";
const TIMEOUT: Duration = Duration::from_secs(30);

fn history_path(dir: &Path) -> PathBuf {
    dir.join("history.jsonl")
}

/// Runs four clients against one register until the recorder fails.
#[test]
#[ignore = "the entry point of a child process of other tests"]
fn a_child_records_until_it_cannot() {
    let Some(dir) = std::env::var_os(OUTPUT_DIR_VAR).map(PathBuf::from) else {
        return;
    };
    let header =
        serde_json::from_str(r#"{"squall_history":1}"#).expect("every other field has a default");
    let recorder = Recorder::create(&history_path(&dir), &header, RunClock::start())
        .expect("there is room for the header");
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .build()
        .expect("a runtime can be built");
    let (register, next) = (Arc::<Mutex<Option<i64>>>::default(), Arc::<AtomicI64>::default());
    let clients: Vec<_> = (0..4)
        .map(|process| {
            runtime.spawn(run_client(
                recorder.handle(),
                process,
                Arc::clone(&register),
                Arc::clone(&next),
            ))
        })
        .collect();
    for client in clients {
        runtime.block_on(client).expect("no client panics");
    }
    let reason = recorder
        .subscribe_to_failure()
        .borrow()
        .clone()
        .expect("only a failed recorder ends the clients");
    assert!(reason.contains("No space left"), "{reason}");
    recorder.close().expect_err("the disk is full");
    assert_valid_prefix(&dir);
}

async fn run_client(
    history: RecorderHandle,
    process: u64,
    register: Arc<Mutex<Option<i64>>>,
    next: Arc<AtomicI64>,
) {
    let node = Arc::from("n1");
    while let Ok(slot) = history.reserve().await {
        let value = next.fetch_add(1, Ordering::Relaxed);
        let operation = if value % 2 == 0 {
            ClientOperation::write("k", value)
        } else {
            ClientOperation::read("k")
        };
        let pending = slot.invoke(process, &operation, &node);
        let seen = {
            let mut register = register.lock().expect("no holder of this lock panics");
            if let OperationArgument::Value(value) = operation.argument {
                *register = Some(value);
            }
            register
                .filter(|_| operation.f == squall_workloads::ClientFunction::Read)
                .map_or(ObservedValue::Nothing, ObservedValue::Number)
        };
        pending.complete(history.clock().now_ns(), ClientOutcome::Ok(seen));
    }
}

/// Asserts that the partial history parses, and that every value read has an earlier write
/// invocation.
fn assert_valid_prefix(dir: &Path) {
    let bytes = fs::read(history_path(dir)).expect("the child made it");
    let history = History::read(&bytes[..]).expect("a prefix is a history");
    assert!(history.operations.len() > 500, "only {} operations", history.operations.len());
    // Operations are ordered by invocation line; each also records its completion line.
    let written: BTreeSet<(i64, u64)> = history
        .operations
        .iter()
        .filter(|operation| operation.f == OpFunction::Write)
        .map(|write| (write.argument.integer().expect("values are numbers"), write.invoke_line()))
        .collect();
    for read in history.operations.iter().filter(|operation| operation.f == OpFunction::Read) {
        let (Some(seen), Some(line)) =
            (read.observed().and_then(|value| value.integer()), read.complete_line())
        else {
            continue;
        };
        let begun = written.range((seen, 0)..(seen, line)).next();
        assert!(begun.is_some(), "line {line} saw {seen}, which nobody had begun to write");
    }
}

/// Returns a command that re-executes this binary as the recording child.
fn child_command() -> Command {
    let mut child = Command::new(std::env::current_exe().expect("a running program has a path"));
    child.args(["--ignored", "--exact", CHILD_TEST, "--nocapture"]);
    child
}

#[test]
fn a_killed_recorder_leaves_a_history_that_can_be_checked() {
    let dir = tempfile::TempDir::new().expect("tests may write to the temporary folder");
    let mut child = child_command()
        .env(OUTPUT_DIR_VAR, dir.path())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("this program can be started again");
    let began = Instant::now();
    while fs::metadata(history_path(dir.path())).map_or(0, |data| data.len()) < 4 << 20 {
        assert!(began.elapsed() < TIMEOUT, "nothing is recorded");
        assert_eq!(child.try_wait().expect("it is our child"), None, "the child ended by itself");
        std::thread::sleep(Duration::from_millis(1));
    }
    child.kill().expect("it is our child");
    child.wait().expect("it is our child");
    assert_valid_prefix(dir.path());
}

#[test]
fn a_full_disk_ends_the_load_and_leaves_a_prefix() {
    let Some(mut unshare) = mount_namespace_or_skip() else { return };
    let dir = tempfile::TempDir::new().expect("tests may write to the temporary folder");
    let recording = child_command();
    let program = Path::new(recording.get_program());
    let output = unshare
        .args(["sh", "-c", r#"mount -t tmpfs -o size=512k squall "$0" && exec "$@""#])
        .arg(dir.path())
        .arg(program)
        .args(recording.get_args())
        .env(OUTPUT_DIR_VAR, dir.path())
        .output()
        .expect("it was started before");
    assert!(
        output.status.success(),
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
}

/// Returns an `unshare` command for a new mount namespace, or skips the test if none is allowed.
fn mount_namespace_or_skip() -> Option<Command> {
    for flags in [&["--user", "--map-root-user", "--mount"][..], &["--mount"]] {
        let tried = Command::new("unshare").args(flags).arg("true").output();
        if tried.is_ok_and(|output| output.status.success()) {
            let mut unshare = Command::new("unshare");
            unshare.args(flags);
            return Some(unshare);
        }
    }
    requirements::skip("`unshare` gives no mount namespace, so no small disk can be mounted");
    None
}
