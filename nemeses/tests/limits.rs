//! Tests of resource limits against the real kernel: file descriptor limits, CPU quotas and memory
//! limits, the last two with Redis as the victim.
//!
//! The tests use the host's cgroups if it permits creating them. One test also runs the suite as
//! root on cgroup v2 in a User Mode Linux kernel.

#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "helpers of tests stand outside the tests"
)]

mod support;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use squall_nemeses::limits::descriptors::DescriptorLimiter;
use squall_nemeses::limits::load::{self, exhaust_memory, verify_cpu_limit};
use squall_nemeses::limits::{CgroupController, CgroupVersion, NodeCgroup, RunCgroups};
use squall_nemeses::process::namespace_pids;
use support::redis::{RedisServer, RespClient, configure_redis};
use support::requirements::{report_missing, report_skip};
use support::{run_isolated, uml};

/// Timeout that is generous enough for a loaded host.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Environment variable that makes the tests require cgroup v2.
const REQUIRE_V2_ENV: &str = "SQUALL_GROUPS_OF_VERSION_2";
/// Environment variable that makes this binary act as a CPU burner or a memory hog.
const WORKER_ENV: &str = "SQUALL_LIMITS_WORK";

/// Shell script that opens a file in a loop and reports each result on its already open stdout.
const OPEN_LOOP_SCRIPT: &str =
    "sh -c 'while :; do if (: < /dev/null); then echo opened; else echo refused; fi; done' & wait";

fn start_open_loop(log: &Path) -> Child {
    let log = File::create(log).unwrap();
    let start = || {
        // `CLONE_NEWPID` affects all later children of the calling thread, so use a separate
        // thread.
        unshare(CloneFlags::CLONE_NEWPID).unwrap();
        let mut node = Command::new("/bin/sh");
        node.args(["-c", OPEN_LOOP_SCRIPT]).stdin(Stdio::null()).stdout(log).stderr(Stdio::null());
        node.spawn().unwrap()
    };
    std::thread::scope(|scope| scope.spawn(start).join().unwrap())
}

/// Waits for new lines in `log` and checks that several in a row equal `expected`.
fn expect_new_lines(log: &Path, expected: &str) {
    let deadline = Instant::now() + TIMEOUT;
    let length = || std::fs::metadata(log).unwrap().len();
    let from = length();
    // Skip the first lines, which may report attempts from before the limit changed.
    let read_new_lines = || {
        let text = std::fs::read_to_string(log).unwrap();
        let new_lines: Vec<String> =
            text[usize::try_from(from).unwrap()..].lines().skip(3).map(String::from).collect();
        new_lines
    };
    while read_new_lines().len() < 5 {
        assert!(Instant::now() < deadline, "nothing more was said within {TIMEOUT:?}");
        std::thread::yield_now();
    }
    let new_lines = read_new_lines();
    assert!(new_lines[..4].iter().all(|line| line == expected), "{expected}: {new_lines:?}");
}

#[test]
fn a_node_without_descriptors_opens_nothing_until_they_are_given_back() {
    run_isolated("a_node_without_descriptors_opens_nothing_until_they_are_given_back", || {
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("said");
        let mut node = start_open_loop(&log);
        let deadline = Instant::now() + TIMEOUT;
        while namespace_pids(node.id()).unwrap().is_empty() {
            assert!(Instant::now() < deadline, "the node never started");
            std::thread::yield_now();
        }
        expect_new_lines(&log, "opened");
        let mut descriptors = DescriptorLimiter::default();
        let limited = descriptors.limit(node.id(), Some(0)).unwrap();
        assert!(limited.ok && limited.spare == Some(0), "{limited:?}");
        expect_new_lines(&log, "refused");
        let lifted = descriptors.limit(node.id(), None).unwrap();
        assert!(lifted.ok, "{lifted:?}");
        expect_new_lines(&log, "opened");
        node.kill().unwrap();
        node.wait().unwrap();
        let gone = DescriptorLimiter::default().limit(node.id(), Some(0)).unwrap();
        assert!(!gone.ok && gone.soft.is_empty(), "nobody was limited: {gone:?}");
    });
}

/// The cgroups of one node, removed on drop.
struct CgroupFixture {
    groups: RunCgroups,
    node: NodeCgroup,
}

impl CgroupFixture {
    /// Creates a node's cgroups, or reports a skip and returns `None` if the host refuses. That is
    /// no failure even in CI, because the User Mode Linux test covers cgroups.
    fn new(test: &str) -> Option<CgroupFixture> {
        let groups = RunCgroups::create(test).unwrap();
        if !groups.refused.is_empty() {
            assert!(!requires_v2(), "{:?}", groups.refused);
            report_skip(test, &format!("this host gives us no cgroups: {:?}", groups.refused));
            groups.remove(TIMEOUT).unwrap();
            return None;
        }
        let node = NodeCgroup::create(&groups, "n1").unwrap();
        let versions = CgroupController::ALL.map(|controller| node.version(controller).unwrap());
        assert!(!requires_v2() || versions == [CgroupVersion::V2; 2], "{versions:?}");
        println!("measured with groups of {versions:?}");
        Some(CgroupFixture { groups, node })
    }

    /// Moves the running process `pid` into the node's cgroups.
    fn add_process(&self, pid: u32) {
        for procs_file in self.node.procs_files() {
            fs::write(procs_file, pid.to_string()).unwrap();
        }
    }

    /// Returns a command that runs this binary as a worker doing `work` in the cgroups.
    /// The test harness's output is discarded, so that stdout carries only the worker's
    /// measurement.
    fn worker_command(&self, work: &str) -> Command {
        let mut command = Command::new("/bin/sh");
        command
            .args(["-c", "exec \"$@\" 2>&1 >/dev/null", "sh"])
            .arg(std::env::current_exe().unwrap());
        command.args([
            "--ignored",
            "--exact",
            "acts_as_a_cgroup_worker_when_run_as_a_child",
            "--nocapture",
        ]);
        let procs_files = self.node.procs_files();
        let procs_files: Vec<&str> =
            procs_files.iter().map(|procs_file| procs_file.to_str().unwrap()).collect();
        command.env(WORKER_ENV, format!("{work} {}", procs_files.join(" ")));
        command
    }
}

impl Drop for CgroupFixture {
    fn drop(&mut self) {
        self.groups.remove(TIMEOUT).unwrap();
    }
}

fn requires_v2() -> bool {
    std::env::var_os(REQUIRE_V2_ENV).is_some()
}

#[test]
#[ignore = "the entry point of a child process of other tests"]
fn acts_as_a_cgroup_worker_when_run_as_a_child() {
    let Ok(work) = std::env::var(WORKER_ENV) else { return };
    let mut args = work.split(' ');
    let (kind, procs_files) = (args.next().unwrap(), args.map(Into::into).collect::<Vec<_>>());
    match kind.strip_prefix("hog:") {
        Some(bytes) => load::hog_memory(&procs_files, bytes.parse().unwrap()).unwrap(),
        None if kind == "stall" => eprintln!("{}", burn_then_stall(&procs_files).as_micros()),
        None => {
            eprintln!("{}", load::burn_cpu(&procs_files, load::BURN_DURATION).unwrap().as_micros())
        }
    }
}

/// Acts as a burner that a busy machine keeps below its quota, and returns the CPU time it got.
///
/// The kernel stops counting the periods of an idle group. It counts again only once the group has
/// used up the few milliseconds that each CPU holds for it, so the burner cannot just sleep.
fn burn_then_stall(procs_files: &[PathBuf]) -> Duration {
    let before = load::burn_cpu(procs_files, Duration::ZERO).unwrap();
    let mut used = Duration::ZERO;
    while used < Duration::from_millis(10) {
        used = load::burn_cpu(&[], Duration::from_millis(1)).unwrap() - before;
    }
    std::thread::sleep(load::BURN_DURATION);
    used
}

/// A burner that gets little CPU time is not throttled, whether or not its group has a quota.
#[test]
fn a_stalled_burner_does_not_prove_that_a_quota_is_gone() {
    let Some(group) = CgroupFixture::new("a_stalled_burner_does_not_prove_that_a_quota_is_gone")
    else {
        return;
    };
    let stalled = || group.worker_command("stall");
    let seems_healed = || verify_cpu_limit(&group.node, None, stalled, Duration::ZERO).unwrap().ok;
    let seems_limited =
        || verify_cpu_limit(&group.node, Some(20), stalled, Duration::ZERO).unwrap().ok;
    assert!(!seems_limited());
    group.node.limit_cpu(Some(20)).unwrap();
    assert!(!seems_healed());
    assert!(seems_limited());
    assert!(
        verify_cpu_limit(&group.node, Some(20), || group.worker_command("burn"), TIMEOUT)
            .unwrap()
            .ok
    );
    group.node.limit_cpu(None).unwrap();
    assert!(seems_healed());
}

fn start_redis(test: &str, data: &tempfile::TempDir) -> Option<RedisServer> {
    match configure_redis(data.path(), &[]) {
        Ok(prepared) => Some(prepared.start()),
        Err(why) => {
            report_missing(test, &why);
            None
        }
    }
}

/// Runs a CPU-bound Lua loop in Redis and returns the CPU time used and the elapsed time.
fn run_busy_loop(client: &mut RespClient) -> (Duration, Duration) {
    let used = |client: &mut RespClient| -> f64 {
        let info = client.execute("INFO cpu");
        let line = info.lines().find_map(|line| line.strip_prefix("used_cpu_user_main_thread:"));
        line.unwrap_or_else(|| panic!("{info}")).trim().parse().unwrap()
    };
    let (before, began) = (used(client), Instant::now());
    let reply = client.request(&[
        "EVAL",
        "local n = 0 for i = 1, 10000000 do n = n + i % 7 end return n",
        "0",
    ]);
    let took = began.elapsed();
    assert_eq!(reply.unwrap(), "29999997");
    (Duration::from_secs_f64(used(client) - before), took)
}

#[test]
#[ignore = "needs Redis"]
fn redis_is_throttled_to_its_cpu_quota_until_the_heal() {
    let test = "redis_is_throttled_to_its_cpu_quota_until_the_heal";
    let data = tempfile::tempdir().unwrap();
    let (Some(group), Some(redis)) = (CgroupFixture::new(test), start_redis(test, &data)) else {
        return;
    };
    group.add_process(redis.server.0.id());
    let mut client = redis.client();
    let prove_within = |percent, bound| {
        verify_cpu_limit(&group.node, percent, || group.worker_command("burn"), bound).unwrap().ok
    };
    let (prove, seems) =
        (|percent| prove_within(percent, TIMEOUT), |percent| prove_within(percent, Duration::ZERO));
    let throttled = |client: &mut RespClient| {
        let before = group.node.times_throttled().unwrap();
        let (got, took) = run_busy_loop(client);
        (group.node.times_throttled().unwrap() - before, got, took)
    };
    assert!(prove(None));
    assert_eq!(throttled(&mut client).0, 0, "before the fault");

    group.node.limit_cpu(Some(20)).unwrap();
    assert!(prove(Some(20)) && !seems(None), "the probe tells a quota from none");
    let (n, got, took) = throttled(&mut client);
    // Redis gets at most 20 ms per 100 ms period, plus one tick if the kernel accounts in ticks.
    let most = (took.as_secs_f64() * 10.0 + 2.0) * 0.03;
    println!("measured 20 % of a processor: {got:?} in {took:?}, {n} times throttled");
    assert!(n > 0 && got.as_secs_f64() <= most, "{got:?} in {took:?}, {n} times throttled");

    group.node.limit_cpu(None).unwrap();
    assert!(prove(None) && !seems(Some(20)));
    assert_eq!(throttled(&mut client).0, 0, "after the heal");
}

/// Stores `mebibytes` values of 1 MiB in Redis. Fails if the connection breaks.
fn fill_memory(redis: &RedisServer, mebibytes: usize) -> std::io::Result<()> {
    let mut client = redis.client();
    for number in 0..mebibytes {
        client.request(&["SET", &format!("filler{number}"), &"x".repeat(1 << 20)])?;
    }
    Ok(())
}

#[test]
#[ignore = "needs Redis"]
fn redis_is_oom_killed_above_its_memory_limit_but_not_after_the_heal() {
    let test = "redis_is_oom_killed_above_its_memory_limit_but_not_after_the_heal";
    let data = tempfile::tempdir().unwrap();
    let (Some(group), Some(victim)) = (CgroupFixture::new(test), start_redis(test, &data)) else {
        return;
    };
    group.add_process(victim.server.0.id());
    fill_memory(&victim, 24).unwrap();
    assert_eq!(group.node.times_out_of_memory().unwrap(), 0);
    assert!(group.node.limit_memory(Some(8 << 10)).unwrap().is_some());
    assert!(fill_memory(&victim, 64).is_err(), "it took 40 MiB beyond its limit of 8");
    victim.wait_for_exit();
    assert_eq!(group.node.times_out_of_memory().unwrap(), 1);

    group.node.limit_memory(None).unwrap();
    let after = start_redis(test, &data).unwrap();
    group.add_process(after.server.0.id());
    fill_memory(&after, 64).unwrap();
    assert_eq!(
        (after.client().execute("DBSIZE"), group.node.times_out_of_memory().unwrap()),
        ("64".into(), 1)
    );

    // The memory fault forces the OOM kill with a hog instead of waiting for the node to allocate.
    let exhausted = exhaust_memory(
        &group.node,
        4 << 10,
        after.server.0.id(),
        |bytes| group.worker_command(&format!("hog:{bytes}")),
        TIMEOUT,
    );
    let exhausted = exhausted.unwrap();
    assert!(exhausted.ok, "{exhausted:?}");
    after.wait_for_exit();
}

#[test]
#[ignore = "nightly: needs User Mode Linux"]
fn cgroup_v2_passes_these_tests() {
    let test = "cgroup_v2_passes_these_tests";
    if uml::is_init() {
        uml::set_up(&[]);
        let mount_point = Path::new("/sys/fs/cgroup");
        mount(Some("cgroup2"), mount_point, Some("cgroup2"), MsFlags::empty(), None::<&str>)
            .unwrap();
        println!(
            "controllers: {}",
            fs::read_to_string(mount_point.join("cgroup.controllers")).unwrap()
        );
        let mut suite = Command::new(std::env::current_exe().unwrap());
        suite.args(["--include-ignored", "--skip", test, "--nocapture", "--test-threads=1"]);
        suite
            .env(REQUIRE_V2_ENV, "1")
            .env("SQUALL_FORBID_SKIPS", "1")
            .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
        println!("the suite ended with {}", suite.status().unwrap());
        uml::power_off();
    }
    let Some(kernel) = uml::find_kernel() else {
        return report_missing(
            test,
            "there is no `linux.uml`; install the package `user-mode-linux`",
        );
    };
    let text = uml::boot(&kernel, test);
    assert!(text.contains("the suite ended with exit status: 0"), "{text}");
    assert!(
        text.contains("measured with groups of [V2, V2]") && !text.contains("skipped"),
        "{text}"
    );
    let measured =
        text.lines().filter_map(|line| line.find("measured ").map(|start| &line[start..]));
    measured.for_each(|line| println!("{line}, in User Mode Linux"));
}
