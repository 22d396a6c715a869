//! Tests `squall doctor` on restricted machines. Each test really removes a capability, then checks
//! the reported cause and remedy.
//!
//! The tests run without libtest, because this binary is also the probe child (`__probe NAME`) and
//! the process under diagnosis (`__report`). Both need a single thread and their own stdout.

#![allow(
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a test program without libtest, which clippy cannot know"
)]

#[path = "common/requirements.rs"]
#[allow(dead_code, unreachable_pub, reason = "shared with other test programs")]
mod requirements;

use std::collections::BTreeSet;
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use libtest_mimic::{Arguments, Trial};
use requirements::skip;
use squall::testing::{
    DoctorOptions, DoctorReport, Feature, FeatureFinding, probe_machine, render, run_probe,
};

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match args[..] {
        ["__probe", name] => println!("{}", serde_json::to_string(&run_probe(name)).unwrap()),
        ["__probe-of-linux-6.1", name] => {
            seccomp::refuse_shared_memory();
            println!("{}", serde_json::to_string(&run_probe(name)).unwrap());
        }
        ["__report"] => {
            println!(
                "{}",
                serde_json::to_string(&probe_machine(&DoctorOptions::default())).unwrap()
            )
        }
        ["__report", "without-unshare-and-mount"] => {
            seccomp::forbid(&[
                libc::SYS_unshare,
                libc::SYS_setns,
                libc::SYS_mount,
                libc::SYS_mount_setattr,
            ]);
            println!(
                "{}",
                serde_json::to_string(&probe_machine(&DoctorOptions::default())).unwrap()
            );
        }
        ["__report", "without-mount"] => {
            seccomp::forbid(&[libc::SYS_mount]);
            println!(
                "{}",
                serde_json::to_string(&probe_machine(&DoctorOptions::default())).unwrap()
            );
        }
        ["__render"] => print!("{}", render(&probe_machine(&DoctorOptions::default()))),
        _ => return run_tests(),
    }
    ExitCode::SUCCESS
}

fn run_tests() -> ExitCode {
    let tests: [(&str, fn()); 10] = [
        ("a_killed_examination_leaves_nothing_behind", a_killed_examination_leaves_nothing_behind),
        (
            "examines_this_machine_and_leaves_nothing_behind",
            examines_this_machine_and_leaves_nothing_behind,
        ),
        ("an_unknown_probe_is_a_failure_and_no_panic", an_unknown_probe_is_a_failure_and_no_panic),
        (
            "a_time_namespace_needs_no_child_that_shares_memory",
            a_time_namespace_needs_no_child_that_shares_memory,
        ),
        (
            "names_the_limit_when_user_namespaces_are_used_up",
            names_the_limit_when_user_namespaces_are_used_up,
        ),
        (
            "names_the_container_flags_under_a_seccomp_filter",
            names_the_container_flags_under_a_seccomp_filter,
        ),
        (
            "a_refusal_after_unshare_is_found_by_the_mount",
            a_refusal_after_unshare_is_found_by_the_mount,
        ),
        ("names_what_covers_proc", names_what_covers_proc),
        (
            "an_ordinary_user_is_told_how_to_open_the_devices",
            an_ordinary_user_is_told_how_to_open_the_devices,
        ),
        ("without_iptables_the_main_job_still_runs", without_iptables_the_main_job_still_runs),
    ];
    let trials = tests.map(|(name, test)| {
        Trial::test(name, move || {
            test();
            Ok(())
        })
    });
    // One at a time, because some tests look for the processes that a probe has left.
    let arguments = Arguments { test_threads: Some(1), ..Arguments::from_args() };
    libtest_mimic::run(&arguments, trials.into()).exit_code()
}

fn examines_this_machine_and_leaves_nothing_behind() {
    let before = host_resources();
    let report =
        run_for_report(&mut test_binary_command(&["__report"])).expect("runs as a plain child");
    let names: Vec<_> = report.findings.iter().map(|finding| finding.mechanism.as_str()).collect();
    let catalogue: Vec<_> = Feature::ALL.iter().map(|feature| feature.name()).collect();
    assert_eq!(names, catalogue);
    for finding in &report.findings {
        assert!(
            finding.works || !finding.detail.is_empty(),
            "a refusal without a reason: {finding:?}"
        );
        for silence in ["no result", "no output"] {
            assert!(!finding.detail.contains(silence), "{finding:?}");
        }
    }
    let text = render(&report);
    assert!(text.lines().count() >= names.len() && !text.contains('\u{1b}'), "{text}");
    assert_no_leaks(&before);
}

/// Kills the doctor after 0, 5, 10 … ms, so that the kills land inside different probes.
fn a_killed_examination_leaves_nothing_behind() {
    let before = host_resources();
    for delay_ms in (0..100).step_by(5) {
        let mut doctor = test_binary_command(&["__report"]).stdout(Stdio::null()).spawn().unwrap();
        let started = Instant::now();
        while started.elapsed() < Duration::from_millis(delay_ms)
            && doctor.try_wait().unwrap().is_none()
        {
            std::thread::yield_now();
        }
        doctor.kill().unwrap();
        doctor.wait().unwrap();
    }
    assert_no_leaks(&before);
}

fn an_unknown_probe_is_a_failure_and_no_panic() {
    let output = test_binary_command(&["__probe", "warp-drive"]).output().unwrap();
    assert_eq!(
        String::from_utf8_lossy(&output.stdout).trim(),
        r#"{"fails":{"stage":"absent","step":"probe `warp-drive`","errno":null,"said":""}}"#
    );
}

/// Linux before 6.2 refuses `CLONE_VM` after `unshare(CLONE_NEWTIME)`. The probe and real runs
/// spawn their children with the same function.
fn a_time_namespace_needs_no_child_that_shares_memory() {
    let run_as = |mode: &str| {
        let output = test_binary_command(&[mode, "time-namespace"]).output().unwrap();
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    };
    let here = run_as("__probe");
    if !here.contains("works") {
        return skip(&format!("no time namespaces: {here}"));
    }
    assert_eq!(run_as("__probe-of-linux-6.1"), here);
}

fn names_the_limit_when_user_namespaces_are_used_up() {
    let script = "echo 0 > /proc/sys/user/max_user_namespaces && exec setpriv --bounding-set=-all --inh-caps=-all \"$0\" __report";
    let Some(report) = run_for_report(
        Command::new("unshare").args(["-Ur", "sh", "-c", script]).arg(test_binary_path()),
    ) else {
        return;
    };
    let finding = expect_unavailable(&report, Feature::UserNamespace);
    assert_eq!(finding.detail, "unshare(NEWUSER): No space left on device (ENOSPC)");
    assert_eq!(remedy_commands(finding), ["sysctl -w user.max_user_namespaces=15000"]);
    assert!(!report.can_run && report.exit_code() == 255);
    assert_eq!(report.missing, ["user-namespace or plain-namespaces"]);
    assert_eq!(
        expect_unavailable(&report, Feature::Veth).detail,
        "not tested: needs user-namespace"
    );
}

fn names_the_container_flags_under_a_seccomp_filter() {
    let report =
        run_for_report(&mut test_binary_command(&["__report", "without-unshare-and-mount"]))
            .expect("runs as a plain child");
    let finding = expect_unavailable(&report, Feature::UserNamespace);
    assert_eq!(finding.detail, "unshare(NEWUSER): Operation not permitted (EPERM)");
    assert!(
        remedy_commands(finding).iter().any(|command| command.contains("run --privileged")),
        "{finding:?}"
    );
    assert!(
        remedy_commands(finding)
            .iter()
            .any(|command| command.contains("--security-opt seccomp=unconfined")),
        "{finding:?}"
    );
    assert!(!report.can_run);
    assert!(report.works(Feature::Pidfd), "what needs no namespace is still probed");
}

/// Mimics Ubuntu's AppArmor policy, under which a user namespace can be created but not used.
fn a_refusal_after_unshare_is_found_by_the_mount() {
    if !has_sandbox_or_skip() {
        return;
    }
    let report = run_for_report(&mut test_binary_command(&["__report", "without-mount"]))
        .expect("runs as a plain child");
    let finding = expect_unavailable(&report, Feature::UserNamespace);
    assert_eq!(finding.detail, "cannot make mounts private: Operation not permitted (EPERM)");
    assert_eq!(report.missing, ["user-namespace or plain-namespaces"]);
}

fn names_what_covers_proc() {
    if !has_sandbox_or_skip() {
        return;
    }
    let script = "mount --bind /dev/null /proc/cmdline && exec \"$0\" __report";
    let Some(report) = run_for_report(
        Command::new("unshare").args(["-Urm", "sh", "-c", script]).arg(test_binary_path()),
    ) else {
        return;
    };
    let finding = expect_unavailable(&report, Feature::PidNamespace);
    assert_eq!(finding.detail, "cannot mount /proc: Operation not permitted (EPERM)");
    if report.host.container.is_none() {
        assert!(
            remedy_commands(finding)
                .iter()
                .any(|command| command.contains("umount") && command.contains("/proc/cmdline")),
            "{finding:?}"
        );
    }
    assert_eq!(report.missing, ["pid-namespace"]);
    assert_eq!(
        expect_unavailable(&report, Feature::Forwarding).detail,
        "not tested: needs pid-namespace"
    );
}

fn an_ordinary_user_is_told_how_to_open_the_devices() {
    let (own, mut command) = (nix::unistd::geteuid(), Command::new("setpriv"));
    if own.is_root() {
        command.args(["--reuid", "65534", "--regid", "65534", "--clear-groups"]);
    }
    let Some(report) = run_for_report(command.arg(test_binary_path()).arg("__report")) else {
        return;
    };
    assert_eq!(report.host.euid, if own.is_root() { 65534 } else { own.as_raw() });
    for (feature, device) in [(Feature::Tun, "/dev/net/tun"), (Feature::Fuse, "/dev/fuse")] {
        let finding = report.finding(feature).unwrap();
        let refused = finding.detail == format!("cannot open {device}: Permission denied (EACCES)");
        if refused && report.host.container.is_none() {
            assert_eq!(remedy_commands(finding), [format!("sudo chmod 0666 {device}")]);
        }
    }
    assert!(!report.works(Feature::PlainNamespaces));
    assert!(
        expect_unavailable(&report, Feature::PlainNamespaces).mends.is_empty(),
        "a fall-back asks for nothing"
    );
}

/// Simulates a machine without iptables by hiding `/usr/sbin` and `/usr/local/sbin`.
fn without_iptables_the_main_job_still_runs() {
    if !has_sandbox_or_skip() {
        return;
    }
    let script = "for folder in /usr/sbin /usr/local/sbin; do mount -t tmpfs none $folder; done; PATH=/usr/bin exec \"$0\" __report";
    let Some(report) = run_for_report(
        Command::new("unshare").args(["-Urm", "sh", "-c", script]).arg(test_binary_path()),
    ) else {
        return;
    };
    for feature in [Feature::IptablesLegacy, Feature::IptablesNft] {
        let finding = expect_unavailable(&report, feature);
        assert_eq!(finding.detail, format!("{}-restore is missing", feature.name()));
        assert!(
            remedy_commands(finding).iter().all(|command| command.contains("install")),
            "{finding:?}"
        );
    }
    assert!(!report.works(Feature::Nfqueue));
    let nat = expect_unavailable(&report, Feature::Nat);
    assert_eq!(nat.detail, "iptables-restore is missing");
    assert_eq!(
        remedy_commands(nat),
        remedy_commands(expect_unavailable(&report, Feature::IptablesNft))
    );
    let without_program =
        [Feature::Nftables, Feature::PolicyRules].iter().any(|feature| report.works(*feature));
    assert_eq!(report.can_run, without_program, "{:?}", report.missing);
}

/// A test that takes one feature away needs a machine that has the others.
fn has_sandbox_or_skip() -> bool {
    let report = probe_machine(&DoctorOptions::default());
    if !report.can_run {
        skip(&format!("this machine lacks {}", report.missing.join(", ")));
    }
    report.can_run
}

fn test_binary_path() -> std::path::PathBuf {
    std::env::current_exe().unwrap()
}

fn test_binary_command(arguments: &[&str]) -> Command {
    let mut command = Command::new(test_binary_path());
    command.args(arguments);
    command
}

/// Runs `command` and parses the doctor report it prints. Skips the test and returns `None` if this
/// machine cannot run the command.
fn run_for_report(command: &mut Command) -> Option<DoctorReport> {
    let output = match command.stdin(Stdio::null()).output() {
        Ok(output) => output,
        Err(error) => {
            skip(&format!("{command:?}: {error}"));
            return None;
        }
    };
    match serde_json::from_slice(&output.stdout) {
        Ok(report) => Some(report),
        Err(_) => {
            skip(&format!("{command:?}: {}", String::from_utf8_lossy(&output.stderr)));
            None
        }
    }
}

fn expect_unavailable(report: &DoctorReport, feature: Feature) -> &FeatureFinding {
    let finding = report.finding(feature).unwrap();
    assert!(!finding.works, "{finding:?}");
    finding
}

fn remedy_commands(finding: &FeatureFinding) -> Vec<&str> {
    finding.mends.iter().map(|remedy| remedy.command.as_str()).collect()
}

/// Allows up to 10 s, because the children of a killed parent take a moment to exit.
fn assert_no_leaks(before: &BTreeSet<String>) {
    let deadline = Instant::now() + Duration::from_secs(10);
    loop {
        let now = host_resources();
        if now == *before {
            return;
        }
        assert!(
            Instant::now() < deadline,
            "changed: {:?}",
            now.symmetric_difference(before).collect::<Vec<_>>()
        );
    }
}

/// Lists the host resources that a probe could leak: mounts, interfaces, cgroups and processes.
fn host_resources() -> BTreeSet<String> {
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap();
    let mut resources: BTreeSet<String> = mounts.lines().map(str::to_owned).collect();
    resources.extend(entry_names("/sys/class/net"));
    let probes = entry_names("/proc").into_iter().filter(|pid| is_probe(pid));
    resources.extend(probes.map(|pid| format!("process {pid}")));
    let mut dirs: Vec<_> = mounts
        .lines()
        .filter(|line| line.contains(" - cgroup"))
        .filter_map(|line| line.split(' ').nth(4))
        .map(str::to_owned)
        .collect();
    while let Some(dir) = dirs.pop() {
        for name in entry_names(&dir) {
            if name.starts_with("squall-doctor-") {
                resources.insert(format!("{dir}/{name}"));
            } else if std::path::Path::new(&dir).join(&name).is_dir() {
                dirs.push(format!("{dir}/{name}"));
            }
        }
    }
    resources
}

/// Returns whether `pid` is another process of this binary. Zombies have no `exe` and do not count.
fn is_probe(pid: &str) -> bool {
    pid.parse() != Ok(std::process::id())
        && std::fs::read_link(format!("/proc/{pid}/exe"))
            .is_ok_and(|program| program == test_binary_path())
}

fn entry_names(dir: &str) -> Vec<String> {
    std::fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .collect()
}

mod seccomp {
    //! Seccomp filters that mimic a container engine's default profile and older kernels.

    /// Makes these system calls fail with EPERM in this process and its children.
    pub(super) fn forbid(forbidden: &[libc::c_long]) {
        let load_number = bpf_instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0, 0);
        let compare = |(index, number): (usize, &libc::c_long)| {
            let jump = u8::try_from(forbidden.len() - index).unwrap();
            bpf_instruction(
                libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K,
                jump,
                0,
                u32::try_from(*number).unwrap(),
            )
        };
        let refuse = libc::SECCOMP_RET_ERRNO | libc::EPERM.cast_unsigned();
        let actions = [libc::SECCOMP_RET_ALLOW, refuse]
            .map(|action| bpf_instruction(libc::BPF_RET | libc::BPF_K, 0, 0, action));
        let mut program: Vec<_> = [load_number]
            .into_iter()
            .chain(forbidden.iter().enumerate().map(compare))
            .chain(actions)
            .collect();
        install(&mut program);
    }

    /// Makes `clone` with `CLONE_VM` fail with EINVAL. A filter cannot inspect the flags of
    /// `clone3`, so that call fails with ENOSYS and the C library falls back to `clone`.
    pub(super) fn refuse_shared_memory() {
        let load = |at: usize| {
            bpf_instruction(
                libc::BPF_LD | libc::BPF_W | libc::BPF_ABS,
                0,
                0,
                u32::try_from(at).unwrap(),
            )
        };
        let jump_if_equal = |number: libc::c_long, jt: u8, jf: u8| {
            bpf_instruction(
                libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K,
                jt,
                jf,
                u32::try_from(number).unwrap(),
            )
        };
        let answer = |answer: u32| bpf_instruction(libc::BPF_RET | libc::BPF_K, 0, 0, answer);
        let fail = |errno: i32| answer(libc::SECCOMP_RET_ERRNO | errno.cast_unsigned());
        let shares = libc::CLONE_VM.cast_unsigned();
        install(&mut [
            load(std::mem::offset_of!(libc::seccomp_data, nr)),
            jump_if_equal(libc::SYS_clone3, 5, 0),
            jump_if_equal(libc::SYS_clone, 0, 2),
            load(std::mem::offset_of!(libc::seccomp_data, args)),
            bpf_instruction(libc::BPF_JMP | libc::BPF_JSET | libc::BPF_K, 1, 0, shares),
            answer(libc::SECCOMP_RET_ALLOW),
            fail(libc::EINVAL),
            fail(libc::ENOSYS),
        ]);
    }

    fn bpf_instruction(code: u32, jt: u8, jf: u8, k: u32) -> libc::sock_filter {
        libc::sock_filter { code: u16::try_from(code).unwrap(), jt, jf, k }
    }

    #[allow(unsafe_code, reason = "installing a seccomp filter has no safe form here")]
    fn install(program: &mut [libc::sock_filter]) {
        let program = libc::sock_fprog {
            len: u16::try_from(program.len()).unwrap(),
            filter: program.as_mut_ptr(),
        };
        // SAFETY: `program` points to `len` instructions that live through the call; the kernel
        // copies and checks them.
        let installed = unsafe {
            libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
            libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &raw const program)
        };
        assert_eq!(installed, 0, "{}", std::io::Error::last_os_error());
    }
}
