//! Finds out whether runs get the sandbox: the user can turn it off, and the machine can refuse it.

use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::sync::atomic::Ordering;

use anyhow::{Context, Result, ensure};
use nix::sched::{CloneFlags, unshare};
use nix::unistd::{getegid, geteuid};
use squall_nemeses::clock::{self, ClockPage};

use super::enter::{NAMESPACES, map_to_root};
use super::read_only;
use crate::host::runner::reaper::HAS_SUBCOMMANDS;
use crate::host::runner::{QUERY_TIMEOUT, run_tool};

/// The environment variable of `--no-sandbox`. The flag sets it, so that it reaches a job's runs.
pub(crate) const NO_SANDBOX_VARIABLE: &str = "SQUALL_NO_SANDBOX";

/// The narrowest options with which Docker allows the sandbox.
const DOCKER_OPTIONS: &str = "--security-opt seccomp=unconfined --security-opt \
    apparmor=unconfined --security-opt systempaths=unconfined";

const APPARMOR_SWITCH: &str = "/proc/sys/kernel/apparmor_restrict_unprivileged_userns";

/// A facility that `squall __try` tests.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(crate) enum HostFacility {
    Sandbox,
    Interception,
    Clocks,
}

pub(crate) fn is_turned_off() -> bool {
    std::env::var_os(NO_SANDBOX_VARIABLE).is_some_and(|value| value == "1")
}

/// Returns whether the runs of this process have no sandbox.
pub(crate) fn is_unconfined() -> bool {
    is_turned_off() || why_unavailable().is_some()
}

/// Returns why this machine refuses the sandbox.
pub(crate) fn why_unavailable() -> Option<&'static str> {
    static REASON: LazyLock<Option<String>> = LazyLock::new(|| try_in_child("sandbox"));
    REASON.as_deref()
}

/// Returns why this machine cannot intercept system calls.
pub(crate) fn why_interception_fails() -> Option<&'static str> {
    static REASON: LazyLock<Option<String>> = LazyLock::new(|| try_in_child("interception"));
    REASON.as_deref()
}

/// Returns why this machine cannot redirect the clock of a process outside the sandbox.
pub(crate) fn why_unconfined_clocks_fail() -> Option<&'static str> {
    static REASON: LazyLock<Option<String>> = LazyLock::new(|| try_in_child("clocks"));
    REASON.as_deref()
}

/// Only a definite refusal counts, so that an overloaded machine never loses its sandbox.
fn try_in_child(facility: &str) -> Option<String> {
    if !HAS_SUBCOMMANDS.load(Ordering::Relaxed) {
        return None;
    }
    let output = run_tool(Command::new("/proc/self/exe").args(["__try", facility]), QUERY_TIMEOUT);
    let reason = String::from_utf8_lossy(&output.ok()?.stdout).into_owned();
    (!reason.is_empty()).then_some(reason)
}

/// Runs `squall __try`, after which this process is of no other use.
///
/// # Errors
/// The step that the machine refuses.
pub(crate) fn try_facility(facility: HostFacility) -> Result<()> {
    match facility {
        HostFacility::Interception => Ok(squall_nemeses::syscalls::try_interception()?),
        HostFacility::Clocks => try_clock_redirect(),
        HostFacility::Sandbox => {
            create_namespaces_of_run()?;
            read_only::continue_as_init(&[])
        }
    }
}

fn try_clock_redirect() -> Result<()> {
    let dir = tempfile::tempdir().or_else(|_| tempfile::tempdir_in("/dev/shm"))?;
    let page = ClockPage::create(&dir.path().join("clock"))?;
    let mut command = Command::new("/proc/self/exe");
    command.arg("__clocks").stdout(Stdio::null());
    let status = clock::spawn(&mut command, page.path(), Command::spawn)?.0.wait()?;
    ensure!(status.success(), "a program with a redirected clock ended with {status}");
    Ok(())
}

fn create_namespaces_of_run() -> Result<()> {
    let uid = geteuid();
    let gid = getegid();
    if unshare(NAMESPACES | CloneFlags::CLONE_NEWUSER).is_ok() {
        return map_to_root(uid, gid).context("cannot map user IDs");
    }
    unshare(NAMESPACES).context("cannot create namespaces")
}

/// Says how to get the sandbox. A container may also need the options `for_docker`.
pub(crate) fn remedy(for_docker: &str) -> String {
    if why_unavailable().is_none() {
        return format!("omit `--no-sandbox` and {NO_SANDBOX_VARIABLE}");
    }
    let engine = std::env::var("container").unwrap_or_default();
    let exists = |path: &str| std::path::Path::new(path).exists();
    if engine == "kubernetes" || std::env::var_os("KUBERNETES_SERVICE_HOST").is_some() {
        let setting = match for_docker {
            "" => {
                "`hostUsers: false` and `procMount: Unmasked`, with seccomp and AppArmor unconfined"
            }
            _ => "`privileged: true`",
        };
        format!("give the pod {setting}")
    } else if engine == "podman" || exists("/run/.containerenv") {
        let options = DOCKER_OPTIONS.replace("systempaths=unconfined", "unmask=ALL");
        format!("start the container with `{options}{for_docker}`")
    } else if engine == "docker" || exists("/.dockerenv") {
        format!("start the container with `{DOCKER_OPTIONS}{for_docker}`")
    } else if std::fs::read_to_string(APPARMOR_SWITCH).is_ok_and(|value| value.trim() == "1") {
        "add the AppArmor profile for Squall that `squall doctor` prints".to_owned()
    } else {
        "run `squall doctor` for the commands that enable the sandbox".to_owned()
    }
}
