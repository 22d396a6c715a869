//! Tests the runner with real shells. `harness/tests/cluster/shell_lines.rs` also kills Squall.

use std::io::Read;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use super::*;

fn shell(line: &str) -> Command {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", line]);
    command
}

/// Starts `line` with a socket as its descriptor 3. The socket closes with the last process.
fn start(line: &str, policy: ProcessPolicy) -> (RunningCommand, UnixStream) {
    let (own, other) = UnixStream::pair().unwrap();
    own.set_read_timeout(Some(QUERY_TIMEOUT)).unwrap();
    let command = &mut shell(&format!("exec 3<&0; {line}"));
    (RunningCommand::capture(command, OwnedFd::from(other).into(), policy).unwrap(), own)
}

fn read_until_all_have_exited(mut socket: UnixStream) -> String {
    let mut text = String::new();
    socket.read_to_string(&mut text).unwrap();
    text
}

#[test]
fn a_command_has_finished_when_its_shell_exits() {
    let line = "sleep 200 & echo one >/dev/stdout; echo two >/dev/stdout; echo why >&2; exit 3";
    let (mut running, socket) = start(line, ProcessPolicy::KillGroup);
    assert_eq!(running.finish_blocking(QUERY_TIMEOUT).unwrap().code(), Some(3));
    assert_eq!((&*running.stdout.head(), &*running.stderr.tail()), ("one\ntwo\n", "why\n"));
    assert_eq!(read_until_all_have_exited(socket), "");
}

#[test]
fn a_process_that_may_stay_can_go_on_printing() {
    let server = "(read -r go <&3; seq 99999 && seq 99999 >&2 && echo alive >&3)";
    let (mut finished, first) = start(&format!("{server} &"), ProcessPolicy::KeepBackground);
    assert!(finished.finish_blocking(QUERY_TIMEOUT).unwrap().success());
    let (unfinished, second) = start(server, ProcessPolicy::OutliveSquall);
    drop((finished, unfinished));
    for mut socket in [first, second] {
        socket.write_all(b"\n").unwrap();
        assert_eq!(read_until_all_have_exited(socket), "alive\n");
    }
}

#[test]
fn an_unfinished_command_ends_with_its_limit_its_owner_or_squall() {
    for policy in [ProcessPolicy::KillGroup, ProcessPolicy::KeepBackground] {
        let [mut late, dropped, mut orphaned] = [(); 3].map(|()| start("sleep 200 & wait", policy));
        let error = late.0.finish_blocking(Duration::from_millis(10)).unwrap_err();
        assert_eq!(error.to_string(), "did not finish within 0.01 s");
        drop(dropped.0);
        orphaned.0.watchdog.as_mut().unwrap().stdin = None;
        for socket in [late.1, dropped.1, orphaned.1] {
            assert_eq!(read_until_all_have_exited(socket), "");
        }
    }
}

#[test]
fn a_flood_of_output_keeps_its_start_and_its_end() {
    let line = "echo first; head -c 30000000 /dev/zero; echo last";
    let (mut running, _) = start(line, ProcessPolicy::KillGroup);
    assert!(running.finish_blocking(QUERY_TIMEOUT).unwrap().success());
    assert!(
        running.stdout.head().starts_with("first") && running.stdout.tail().ends_with("last\n")
    );
    let error = run_tool(&mut shell(line), QUERY_TIMEOUT).unwrap_err();
    assert_eq!(error.to_string(), "`/bin/sh` printed more than 16 MiB");
}

#[test]
fn a_server_that_prints_its_version_and_keeps_running_is_stopped() {
    let output = output_within(shell("echo 1.2; sleep 1000"), Duration::from_secs(1));
    assert_eq!(output.as_deref(), Some("1.2\n"));
}

#[tokio::test]
async fn only_a_default_limit_grows() {
    let short = Duration::from_millis(1);
    for (set_by_user, expected) in [(Some(short), None), (None, Some(()))] {
        let work = async {
            // Two waits, so that a stall cannot complete the work before the limit is seen.
            tokio::time::sleep(10 * short).await;
            tokio::time::sleep(10 * short).await;
        };
        let extended = |_| AdaptiveDeadline::new(QUERY_TIMEOUT);
        assert_eq!(TimeLimit::new(set_by_user, short).apply(extended, work).await, expected);
    }
}
