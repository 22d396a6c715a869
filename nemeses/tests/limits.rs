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
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use squall_nemeses::limits::descriptors::Descriptors;
use squall_nemeses::limits::load::{self, exhaust, prove_cpu};
use squall_nemeses::limits::{Controller, Groups, NodeGroup, Version};
use squall_nemeses::process::processes_of;
use support::redis::{Client, Redis, prepare};
use support::requirements::{missing, report_skip};
use support::{inside, uml};

/// Timeout that is generous enough for a loaded host.
const BOUND: Duration = Duration::from_secs(10);
/// Environment variable that makes the tests require cgroup v2.
const ONLY_V2: &str = "SQUALL_GROUPS_OF_VERSION_2";
/// Environment variable that makes this binary act as a CPU burner or a memory hog.
const WORK: &str = "SQUALL_LIMITS_WORK";

/// Shell script that opens a file in a loop and reports each result on its already open stdout.
const OPENS: &str =
    "sh -c 'while :; do if (: < /dev/null); then echo opened; else echo refused; fi; done' & wait";

fn start(said: &Path) -> Child {
    let said = File::create(said).unwrap();
    let start = || {
        // `CLONE_NEWPID` affects all later children of the calling thread, so use a separate
        // thread.
        unshare(CloneFlags::CLONE_NEWPID).unwrap();
        let mut node = Command::new("/bin/sh");
        node.args(["-c", OPENS]).stdin(Stdio::null()).stdout(said).stderr(Stdio::null());
        node.spawn().unwrap()
    };
    std::thread::scope(|scope| scope.spawn(start).join().unwrap())
}

/// Waits for new lines in `log` and checks that several in a row equal `expected`.
fn wait_for(said: &Path, word: &str) {
    let deadline = Instant::now() + BOUND;
    let length = || std::fs::metadata(said).unwrap().len();
    let from = length();
    // Skip the first lines, which may report attempts from before the limit changed.
    let lately = || {
        let text = std::fs::read_to_string(said).unwrap();
        let news: Vec<String> =
            text[usize::try_from(from).unwrap()..].lines().skip(3).map(String::from).collect();
        news
    };
    while lately().len() < 5 {
        assert!(Instant::now() < deadline, "nothing more was said within {BOUND:?}");
        std::thread::yield_now();
    }
    let news = lately();
    assert!(news[..4].iter().all(|line| line == word), "{word}: {news:?}");
}

#[test]
fn a_node_without_descriptors_opens_nothing_until_they_are_given_back() {
    inside("a_node_without_descriptors_opens_nothing_until_they_are_given_back", || {
        let folder = tempfile::tempdir().unwrap();
        let said = folder.path().join("said");
        let mut node = start(&said);
        let deadline = Instant::now() + BOUND;
        while processes_of(node.id()).unwrap().is_empty() {
            assert!(Instant::now() < deadline, "the node never started");
            std::thread::yield_now();
        }
        wait_for(&said, "opened");
        let mut descriptors = Descriptors::default();
        let limited = descriptors.limit(node.id(), Some(0)).unwrap();
        assert!(limited.ok && limited.spare == Some(0), "{limited:?}");
        wait_for(&said, "refused");
        let lifted = descriptors.limit(node.id(), None).unwrap();
        assert!(lifted.ok, "{lifted:?}");
        wait_for(&said, "opened");
        node.kill().unwrap();
        node.wait().unwrap();
        let gone = Descriptors::default().limit(node.id(), Some(0)).unwrap();
        assert!(!gone.ok && gone.soft.is_empty(), "nobody was limited: {gone:?}");
    });
}

/// The cgroups of one node, removed on drop.
struct Grouped {
    groups: Groups,
    node: NodeGroup,
}

impl Grouped {
    /// Creates a node's cgroups, or reports a skip and returns `None` if the host refuses. That is
    /// no
    /// failure even in CI, because the User Mode Linux test covers cgroups.
    fn new(test: &str) -> Option<Grouped> {
        let groups = Groups::create(test).unwrap();
        if !groups.refused.is_empty() {
            assert!(!only_v2(), "{:?}", groups.refused);
            report_skip(test, &format!("this host gives us no cgroups: {:?}", groups.refused));
            groups.remove(BOUND).unwrap();
            return None;
        }
        let node = NodeGroup::create(&groups, "n1").unwrap();
        let versions = Controller::ALL.map(|controller| node.version(controller).unwrap());
        assert!(!only_v2() || versions == [Version::V2; 2], "{versions:?}");
        println!("measured with groups of {versions:?}");
        Some(Grouped { groups, node })
    }

    /// Moves the running process `pid` into the node's cgroups.
    fn take_in(&self, pid: u32) {
        for door in self.node.doors() {
            fs::write(door, pid.to_string()).unwrap();
        }
    }

    /// Returns a command that runs this binary as a worker doing `work` in the cgroups.
    /// The test harness's output is discarded, so that stdout carries only the worker's
    /// measurement.
    fn worker(&self, work: &str) -> Command {
        let mut command = Command::new("/bin/sh");
        command
            .args(["-c", "exec \"$@\" 2>&1 >/dev/null", "sh"])
            .arg(std::env::current_exe().unwrap());
        command.args([
            "--ignored",
            "--exact",
            "works_in_a_group_when_it_is_asked_to",
            "--nocapture",
        ]);
        let doors = self.node.doors();
        let doors: Vec<&str> = doors.iter().map(|door| door.to_str().unwrap()).collect();
        command.env(WORK, format!("{work} {}", doors.join(" ")));
        command
    }
}

impl Drop for Grouped {
    fn drop(&mut self) {
        self.groups.remove(BOUND).unwrap();
    }
}

fn only_v2() -> bool {
    std::env::var_os(ONLY_V2).is_some()
}

#[test]
#[ignore = "the entry point of a child process of other tests"]
fn works_in_a_group_when_it_is_asked_to() {
    let Ok(work) = std::env::var(WORK) else { return };
    let mut words = work.split(' ');
    let (kind, doors) = (words.next().unwrap(), words.map(Into::into).collect::<Vec<_>>());
    match kind.strip_prefix("hog:") {
        Some(bytes) => load::hog(&doors, bytes.parse().unwrap()).unwrap(),
        None => eprintln!("{}", load::burn(&doors, load::BURN).unwrap().as_micros()),
    }
}

/// A burner that gets no CPU time is not throttled, whether or not its group has a quota.
#[test]
fn a_stalled_burner_does_not_prove_that_a_quota_is_gone() {
    let Some(group) = Grouped::new("a_stalled_burner_does_not_prove_that_a_quota_is_gone") else {
        return;
    };
    let stalled = || {
        let mut shell = Command::new("/bin/sh");
        let script = "for file; do echo 0 > \"$file\"; done; sleep 0.3; echo 0";
        shell.args(["-c", script, "sh"]).args(group.node.doors());
        shell
    };
    let seems_healed = || prove_cpu(&group.node, None, stalled, Duration::ZERO).unwrap().ok;
    let seems_limited = || prove_cpu(&group.node, Some(20), stalled, Duration::ZERO).unwrap().ok;
    assert!(!seems_limited());
    group.node.limit_cpu(Some(20)).unwrap();
    assert!(!seems_healed());
    assert!(seems_limited());
    assert!(prove_cpu(&group.node, Some(20), || group.worker("burn"), BOUND).unwrap().ok);
    group.node.limit_cpu(None).unwrap();
    assert!(seems_healed());
}

fn redis(test: &str, data: &tempfile::TempDir) -> Option<Redis> {
    match prepare(data.path(), &[]) {
        Ok(prepared) => Some(prepared.start()),
        Err(why) => {
            missing(test, &why);
            None
        }
    }
}

/// Runs a CPU-bound Lua loop in Redis and returns the CPU time used and the elapsed time.
fn count(client: &mut Client) -> (Duration, Duration) {
    let used = |client: &mut Client| -> f64 {
        let told = client.say("INFO cpu");
        let line = told.lines().find_map(|line| line.strip_prefix("used_cpu_user_main_thread:"));
        line.unwrap_or_else(|| panic!("{told}")).trim().parse().unwrap()
    };
    let (before, began) = (used(client), Instant::now());
    let done =
        client.ask(&["EVAL", "local n = 0 for i = 1, 10000000 do n = n + i % 7 end return n", "0"]);
    let took = began.elapsed();
    assert_eq!(done.unwrap(), "29999997");
    (Duration::from_secs_f64(used(client) - before), took)
}

#[test]
#[ignore = "needs Redis"]
fn redis_gets_its_quota_of_processor_time_and_all_of_it_after_the_heal() {
    let test = "redis_gets_its_quota_of_processor_time_and_all_of_it_after_the_heal";
    let data = tempfile::tempdir().unwrap();
    let (Some(group), Some(redis)) = (Grouped::new(test), redis(test, &data)) else {
        return;
    };
    group.take_in(redis.server.0.id());
    let mut client = redis.client();
    let prove_within = |percent, bound| {
        prove_cpu(&group.node, percent, || group.worker("burn"), bound).unwrap().ok
    };
    let (prove, seems) =
        (|percent| prove_within(percent, BOUND), |percent| prove_within(percent, Duration::ZERO));
    let throttled = |client: &mut Client| {
        let before = group.node.times_throttled().unwrap();
        let (got, took) = count(client);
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
fn fill(redis: &Redis, mebibytes: usize) -> std::io::Result<()> {
    let mut client = redis.client();
    for number in 0..mebibytes {
        client.ask(&["SET", &format!("filler{number}"), &"x".repeat(1 << 20)])?;
    }
    Ok(())
}

#[test]
#[ignore = "needs Redis"]
fn the_kernel_kills_redis_when_it_takes_more_memory_than_it_may_and_not_after_the_heal() {
    let test =
        "the_kernel_kills_redis_when_it_takes_more_memory_than_it_may_and_not_after_the_heal";
    let data = tempfile::tempdir().unwrap();
    let (Some(group), Some(victim)) = (Grouped::new(test), redis(test, &data)) else {
        return;
    };
    group.take_in(victim.server.0.id());
    fill(&victim, 24).unwrap();
    assert_eq!(group.node.times_out_of_memory().unwrap(), 0);
    assert!(group.node.limit_memory(Some(8 << 10)).unwrap().is_some());
    assert!(fill(&victim, 64).is_err(), "it took 40 MiB beyond its limit of 8");
    victim.ended();
    assert_eq!(group.node.times_out_of_memory().unwrap(), 1);

    group.node.limit_memory(None).unwrap();
    let after = redis(test, &data).unwrap();
    group.take_in(after.server.0.id());
    fill(&after, 64).unwrap();
    assert_eq!(
        (after.client().say("DBSIZE"), group.node.times_out_of_memory().unwrap()),
        ("64".into(), 1)
    );

    // The memory fault forces the OOM kill with a hog instead of waiting for the node to allocate.
    let exhausted = exhaust(
        &group.node,
        4 << 10,
        after.server.0.id(),
        |bytes| group.worker(&format!("hog:{bytes}")),
        BOUND,
    );
    let exhausted = exhausted.unwrap();
    assert!(exhausted.ok, "{exhausted:?}");
    after.ended();
}

#[test]
#[ignore = "nightly: needs User Mode Linux"]
fn groups_of_version_2_pass_these_tests() {
    let test = "groups_of_version_2_pass_these_tests";
    if uml::is_init() {
        uml::set_up(&[]);
        let place = Path::new("/sys/fs/cgroup");
        mount(Some("cgroup2"), place, Some("cgroup2"), MsFlags::empty(), None::<&str>).unwrap();
        println!("controllers: {}", fs::read_to_string(place.join("cgroup.controllers")).unwrap());
        let mut suite = Command::new(std::env::current_exe().unwrap());
        suite.args(["--include-ignored", "--skip", test, "--nocapture", "--test-threads=1"]);
        suite.env(ONLY_V2, "1").env("CI", "true").env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
        println!("the suite ended with {}", suite.status().unwrap());
        uml::switch_off();
    }
    let Some(kernel) = uml::kernel() else {
        return missing(test, "there is no `linux.uml`; install the package `user-mode-linux`");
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
