//! Tests that clock skew is applied to, and removed from, Rust, C, static C, Go and Python
//! programs,
//! whether they are started directly or through scripts and launchers.
#![cfg(target_arch = "x86_64")]
#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "helpers of tests stand outside the tests"
)]

#[path = "clock/reader.rs"]
mod reader;
mod support;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::sys::wait::WaitStatus;
use reader::{ClockReaderProcess, TIMEOUT, read_clock_ns, realtime_ns};
use squall_nemeses::clock::{ClockBypasses, ClockPage, ClockSkew, Strobe, count_bypasses, spawn};
use support::requirements::report_missing;

const READER_ENV: &str = "SQUALL_CLOCK_READER";
const HOUR_NS: i64 = 3_600_000_000_000;

/// Returns a command that runs this test binary as a clock reader.
fn rust_reader() -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args(["--ignored", "--exact", "acts_as_a_clock_reader_when_run_as_a_child", "--nocapture"])
        .env(READER_ENV, "1");
    command
}

#[test]
#[ignore = "the entry point of a child process of other tests"]
fn acts_as_a_clock_reader_when_run_as_a_child() {
    if std::env::var_os(READER_ENV).is_none() {
        return;
    }
    let ns = |clock| {
        let time = nix::time::clock_gettime(clock).unwrap();
        time.tv_sec() * 1_000_000_000 + time.tv_nsec()
    };
    for _ in std::io::stdin().lines() {
        let (real, mono) =
            (ns(nix::time::ClockId::CLOCK_REALTIME), ns(nix::time::ClockId::CLOCK_MONOTONIC));
        println!(
            "\nclock real {real} rustix {} mono {mono} tracer {}",
            realtime_ns(),
            tracer_pid()
        );
    }
}

fn tracer_pid() -> String {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    status.lines().find_map(|line| line.strip_prefix("TracerPid:\t")).unwrap().to_owned()
}

struct ClockFixture {
    dir: tempfile::TempDir,
    page: ClockPage,
}

fn fixture() -> ClockFixture {
    let dir = tempfile::tempdir().unwrap();
    let page = ClockPage::create(&dir.path().join("page")).unwrap();
    ClockFixture { dir, page }
}

fn jump_hours(hours: i64) -> ClockSkew {
    ClockSkew { offset_ms: hours * 3_600_000, ..ClockSkew::default() }
}

fn sample_skews() -> Vec<ClockSkew> {
    let none = ClockSkew::default;
    vec![
        jump_hours(2),
        jump_hours(-1),
        ClockSkew { frozen: true, ..none() },
        ClockSkew { drift_ppm: 50_000, ..none() },
        ClockSkew { drift_ppm: -400_000, ..jump_hours(3) },
        ClockSkew { frozen: true, ..jump_hours(-5) },
        none(),
    ]
}

/// Checks the program's `clocks` before, under and after each kind of skew.
/// `CLOCK_MONOTONIC` must match the host's throughout.
fn check_program(command: Command, clocks: &[&str]) {
    let mut fixture = fixture();
    let mut reader = ClockReaderProcess::start(command, &fixture.page);
    for skew in [ClockSkew::default()].into_iter().chain(sample_skews()) {
        fixture.page.set(&skew).unwrap();
        for _ in 0..20 {
            let before = read_clock_ns(rustix::time::ClockId::Monotonic);
            let readings = reader.check_clocks(&fixture.page, clocks);
            if let Some(mono) = readings.get("mono") {
                assert!(
                    (before..=read_clock_ns(rustix::time::ClockId::Monotonic)).contains(mono),
                    "MONOTONIC was moved"
                );
            }
        }
    }
}

#[test]
fn skews_and_restores_the_clock_of_a_rust_program() {
    check_program(rust_reader(), &["real", "rustix"]);
}

#[test]
#[ignore = "needs a C compiler"]
fn skews_every_wall_clock_of_a_c_program() {
    let test = "skews_every_wall_clock_of_a_c_program";
    for extra in [&[][..], &["-static"]] {
        let fixture = fixture();
        match compile_c(fixture.dir.path(), extra) {
            Ok(program) => check_program(Command::new(program), &["real", "day", "time", "coarse"]),
            Err(why) => report_missing(test, &why),
        }
    }
}

#[test]
#[ignore = "needs a C compiler"]
fn tai_follows_the_wall_clock_and_raw_system_calls_do_not() {
    let test = "tai_follows_the_wall_clock_and_raw_system_calls_do_not";
    let mut fixture = fixture();
    let program = match compile_c(fixture.dir.path(), &[]) {
        Ok(program) => program,
        Err(why) => return report_missing(test, &why),
    };
    let mut reader = ClockReaderProcess::start(Command::new(program), &fixture.page);
    let tai_offset =
        |readings: &BTreeMap<String, i64>| (readings["tai"] - readings["real"]) / 1_000_000_000;
    let healthy = tai_offset(&reader.read_clocks());
    fixture.page.set(&jump_hours(2)).unwrap();
    let readings = reader.read_clocks();
    assert_eq!(tai_offset(&readings), healthy);
    let bypassed = readings["real"] - readings["raw"];
    assert!((bypassed - 2 * HOUR_NS).abs() < 1_000_000_000, "the system call shows the truth");
    assert_eq!(readings["error"], -1, "a clock that does not exist is an error still");
}

fn compile_c(dir: &Path, extra: &[&str]) -> Result<PathBuf, String> {
    let program = dir.join("reader");
    let built = Command::new("cc")
        .args(["-O1", "-o"])
        .arg(&program)
        .args(extra)
        .arg(reader_source_path("reader.c"))
        .output()
        .map_err(|error| format!("no gcc: {error}"))?;
    assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
    Ok(program)
}

fn reader_source_path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/support/readers").join(name)
}

#[test]
#[ignore = "needs Go"]
fn skews_the_clock_of_a_static_go_program() {
    let fixture = fixture();
    let program = fixture.dir.path().join("reader");
    let mut go = Command::new("go");
    go.args(["build", "-o"]).arg(&program).arg(reader_source_path("reader.go"));
    go.env("CGO_ENABLED", "0")
        .env("GOCACHE", fixture.dir.path().join("cache"))
        .env("GOFLAGS", "-mod=mod");
    match go.output() {
        Ok(built) => {
            assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
            check_program(Command::new(program), &["real"]);
        }
        Err(error) => report_missing(
            "skews_the_clock_of_a_static_go_program",
            &format!("no golang-go: {error}"),
        ),
    }
}

/// Returns a command for the Python binary itself, as `python3` in `PATH` may be a wrapper script.
fn python() -> Command {
    let output = Command::new("python3").args(["-c", "import sys; print(sys.executable)"]).output();
    let path = output.expect("the tests need `python3` in PATH").stdout;
    Command::new(String::from_utf8(path).unwrap().trim_end())
}

#[test]
fn skews_the_clock_of_a_python_program() {
    let mut python = python();
    python.arg(reader_source_path("reader.py"));
    check_program(python, &["real"]);
}

#[test]
fn a_strobing_clock_alternates_between_true_and_skewed_time() {
    let mut fixture = fixture();
    let mut reader = ClockReaderProcess::start(rust_reader(), &fixture.page);
    let strobe = Strobe { offset_ms: 60_000, period_ms: 5 };
    fixture.page.set(&ClockSkew { strobe: Some(strobe), ..ClockSkew::default() }).unwrap();
    let mut n_by_offset = BTreeMap::new();
    let deadline = Instant::now() + TIMEOUT;
    while n_by_offset.len() < 2 || n_by_offset.values().any(|n| *n < 20) {
        assert!(Instant::now() < deadline, "{n_by_offset:?}");
        let (before, reading, after) = (realtime_ns(), reader.read_clocks()["real"], realtime_ns());
        let off_s = [0, 60]
            .into_iter()
            .find(|off_s| (before..=after).contains(&(reading - off_s * 1_000_000_000)));
        *n_by_offset
            .entry(off_s.unwrap_or_else(|| panic!("{reading} is neither right nor 60 s off")))
            .or_insert(0) += 1;
    }
}

#[test]
fn no_reader_sees_a_torn_skew_update() {
    let mut fixture = fixture();
    let mut reader = ClockReaderProcess::start(rust_reader(), &fixture.page);
    let writer = std::thread::spawn({
        let skews = [jump_hours(1000), ClockSkew { drift_ppm: 1, ..jump_hours(-1000) }];
        move || {
            for skew in skews.iter().cycle().take(200_000) {
                fixture.page.set(skew).unwrap();
            }
        }
    });
    let mut n = 0;
    while !writer.is_finished() || n < 1_000 {
        let (before, reading, after) = (realtime_ns(), reader.read_clocks()["real"], realtime_ns());
        let possible = [0, 1000, -1000].map(|hours| hours * HOUR_NS);
        // A drift of 1 ppm adds less than a millisecond.
        assert!(
            possible
                .iter()
                .any(|off| (before - 1_000_000..=after + 1_000_000).contains(&(reading - off))),
            "{reading} at {before}"
        );
        n += 1;
    }
    writer.join().unwrap();
}

#[test]
fn a_forked_child_has_the_clock_of_its_parent_and_the_host_its_own() {
    let mut fixture = fixture();
    fixture.page.set(&jump_hours(30 * 24)).unwrap();
    let mut python = python();
    python.args([
        "-c",
        "import os,sys\nif os.fork()==0: exec(open(sys.argv[1]).read())\nelse: os.wait()",
    ]);
    python.arg(reader_source_path("reader.py"));
    let mut reader = ClockReaderProcess::start(python, &fixture.page);
    reader.check_clocks(&fixture.page, &["real"]);
    let modified = std::fs::metadata(fixture.page.path()).unwrap().modified().unwrap();
    let age = modified.elapsed().unwrap();
    assert!(age < TIMEOUT, "the host's clock is {age:?} off a stamp of its own");
}

/// Traces a script or launcher that eventually runs the clock reader. Checks that the reader sees
/// the skewed time and is no longer traced.
fn check_launcher(mut command: Command, page: &ClockPage) {
    // The programs that the script starts inherit this variable and its standard input.
    command.env(READER_ENV, "1");
    let mut reader = ClockReaderProcess::start(command, page);
    reader.send_request();
    let root = reader.pid();
    let before = realtime_ns();
    // Closing standard input makes the reader exit.
    drop(reader.stdin.take());
    reader.trace_until(|status| *status == WaitStatus::Exited(root, 0));
    let mut output = String::new();
    std::io::Read::read_to_string(&mut reader.stdout, &mut output).unwrap();
    let line = output
        .lines()
        .find_map(|line| line.strip_prefix("clock real "))
        .unwrap_or_else(|| panic!("no reading in {output}"));
    let fields: Vec<&str> = line.split(' ').collect();
    let reading: i64 = fields[0].parse().unwrap();
    assert!(
        (page.skewed_time_ns(before)..=page.skewed_time_ns(realtime_ns())).contains(&reading),
        "{line}"
    );
    assert!(line.ends_with("tracer 0"), "the real program is not traced any more: {line}");
}

#[test]
fn follows_scripts_and_launchers_to_the_real_program() {
    let mut fixture = fixture();
    fixture.page.set(&jump_hours(7)).unwrap();
    let reader = rust_reader();
    // The link keeps the checkout's path, which may need quoting, out of the scripts.
    let program = fixture.dir.path().join("reader");
    std::os::unix::fs::symlink(reader.get_program(), &program).unwrap();
    let line: Vec<&OsStr> = std::iter::once(program.as_os_str()).chain(reader.get_args()).collect();
    let line = line.join(OsStr::new(" "));
    let line = line.to_str().unwrap();

    let script = fixture.dir.path().join("start.sh");
    let scripts = [
        format!("#!/bin/sh\nexec {line}\n"),
        format!("#!/bin/sh\ntrue; /bin/true\n{line}\n"),
        format!("#!/bin/sh\nenv -u NOTHING nice -n 0 sh -c 'sh -c \"exec {line}\"'\n"),
        // A background job needs its standard input passed explicitly. SIGURG arrives during
        // tracing.
        format!("#!/bin/sh\nexec 3<&0\nkill -URG $$\n({line} <&3) &\nwait\n"),
    ];
    for text in scripts {
        // Another test's child could inherit the open script, which would make it "busy".
        let draft = script.with_extension("txt");
        std::fs::write(&draft, &text).unwrap();
        assert!(Command::new("install").args([&draft, &script]).status().unwrap().success());
        check_launcher(Command::new(&script), &fixture.page);
    }
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", &format!("exec {line}")]);
    check_launcher(shell, &fixture.page);
}

#[test]
fn a_traced_launcher_can_be_stopped_and_continued() {
    let fixture = fixture();
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", "read line; exit 7"]);
    let mut reader = ClockReaderProcess::start(shell, &fixture.page);
    let pid = reader.pid();
    let state = move || {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
        stat.rsplit_once(')').unwrap().1.trim().chars().next().unwrap()
    };
    // Wait until the shell blocks in `read`.
    reader.trace_until(|_| state() == 'S');
    kill(pid, Signal::SIGSTOP).unwrap();
    reader.trace_until(|_| matches!(state(), 'T' | 't'));
    reader.send_request();
    for _ in 0..100 {
        // The shell runs for a moment between the delivery of the signal and its stop.
        reader.trace_until(|_| state() != 'R');
        assert!(!matches!(state(), 'S' | 'Z'), "it stays stopped while its tracer goes on");
    }
    kill(pid, Signal::SIGCONT).unwrap();
    reader.trace_until(|status| *status == WaitStatus::Exited(pid, 7));
}

#[test]
fn a_missing_clock_page_prevents_the_program_from_starting() {
    let fixture = fixture();
    let (made, nowhere) = (fixture.dir.path().join("made"), fixture.dir.path().join("nowhere"));
    let mut touch = Command::new("touch");
    touch.arg(&made);
    let error = spawn(&mut touch, &nowhere, Command::spawn).unwrap_err().to_string();
    assert!(error.contains("nowhere") && error.contains("No such file"), "{error}");
    assert!(!made.exists());
    let error = spawn(&mut Command::new(&nowhere), fixture.page.path(), Command::spawn)
        .unwrap_err()
        .to_string();
    assert!(error.contains("start ") && error.contains("nowhere"), "{error}");
}

/// Runs `program` in a new PID namespace and counts its clock reads that bypass the vDSO.
fn measure_bypasses(page: &Path, program: &str, arguments: &[&str]) -> ClockBypasses {
    let start = || {
        // `CLONE_NEWPID` affects all later children of the calling thread, so use a separate
        // thread.
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWPID).unwrap();
        let mut init = Command::new("/bin/sh");
        init.args(["-c", "\"$@\" & wait", "init", program]).args(arguments);
        init.stdin(Stdio::null()).stdout(Stdio::null()).spawn().unwrap()
    };
    let mut init = std::thread::scope(|scope| scope.spawn(start).join().unwrap());
    let deadline = Instant::now() + TIMEOUT;
    let bypasses = loop {
        // Retry, because the program may not have started yet.
        match count_bypasses(init.id(), page, Duration::from_millis(100)) {
            Ok(bypasses) if bypasses.n_calls > 100 => break bypasses,
            other => assert!(Instant::now() < deadline, "{other:?}"),
        }
    };
    // The program must keep running, untraced, after the measurement.
    let pid = squall_nemeses::process::namespace_pids(init.id()).unwrap()[0];
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    init.kill().unwrap();
    init.wait().unwrap();
    assert!(status.contains("TracerPid:\t0"), "{status}");
    bypasses
}

#[test]
#[ignore = "needs a C compiler"]
fn reports_programs_that_bypass_the_vdso_to_read_the_clock() {
    let test = "reports_programs_that_bypass_the_vdso_to_read_the_clock";
    support::run_isolated(test, || {
        let fixture = fixture();
        let program = fixture.dir.path().join("past");
        let code = "#include <sys/syscall.h>\n#include <time.h>\n#include <unistd.h>\n#include <pthread.h>\n\
            static void *past(void *how) { for (;;) { struct timespec t; syscall(SYS_clock_gettime, how ? 1 : 0, &t); } }\n\
            static void *vdso(void *how) { for (;;) { struct timespec t; clock_gettime(CLOCK_REALTIME, &t); getppid(); } }\n\
            int main(int n, char **v) { pthread_t t; pthread_create(&t, 0, v[1][0] == 'v' ? vdso : past, v[1][0] == 'm' ? v : 0); pthread_join(t, 0); }\n";
        std::fs::write(fixture.dir.path().join("past.c"), code).unwrap();
        let built = Command::new("cc")
            .arg("-o")
            .arg(&program)
            .arg(fixture.dir.path().join("past.c"))
            .arg("-pthread")
            .output();
        match built {
            Ok(built) => {
                assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr))
            }
            Err(error) => return report_missing(test, &format!("no gcc: {error}")),
        }
        let program = program.to_str().unwrap();
        let bypasses = measure_bypasses(fixture.page.path(), program, &["past"]);
        assert_eq!(bypasses.n_unreached, 1, "it was started without the redirect");
        assert!(
            bypasses.n_reads > 50 && bypasses.program.as_deref() == Some("past"),
            "{bypasses:?}"
        );
        assert_eq!(
            measure_bypasses(fixture.page.path(), program, &["vdso"]).n_reads,
            0,
            "by the vDSO"
        );
        let mut redirected = Command::new(program);
        redirected.arg("vdso");
        let reader = ClockReaderProcess::start(redirected, &fixture.page);
        let reached =
            count_bypasses(std::process::id(), fixture.page.path(), Duration::from_millis(20))
                .unwrap();
        assert!(reached.is_empty(), "{reached:?} of {}", reader.pid());
        assert_eq!(
            measure_bypasses(fixture.page.path(), program, &["monotonic"]).n_reads,
            0,
            "a clock that is not moved"
        );
    });
}
