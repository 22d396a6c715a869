//! Tests each feature by actually using it, inside private namespaces where possible.
//!
//! A probe may leave its process in any state (namespaces, mounts, descriptors), so each process
//! runs exactly one probe and then exits.

mod cgroup;
mod enter;
mod filesystem;
mod fork;
mod network;
mod partition;
mod process;
mod program;
mod shaping;

pub(super) use cgroup::sweep;
pub(super) use process::MOUNT_PROC;

use std::fmt;

use nix::errno::Errno;
use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};
use squall_nemeses::links::BackEnd;

use super::mechanism::Feature;

/// Result of a probe, which the probe process prints to stdout as one line of JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProbeOutcome {
    /// The feature was used and had the expected effect.
    Works {
        /// The variant or version that was found; may be empty.
        detail: String,
    },
    /// The feature could not be used.
    Fails(Failure),
}

/// The step at which a probe failed, and the error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// Category of the failure.
    pub stage: Stage,
    /// The step that failed, such as `mount tmpfs`. For [`ProbeFailureKind::Absent`], the missing
    /// program or file.
    pub step: String,
    /// The errno, if a system call failed.
    pub errno: Option<i32>,
    /// Error message from a program or the kernel; may be empty.
    pub said: String,
}

/// Category of a probe failure, which determines the remedies that can help.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Stage {
    /// The namespaces in which the feature is tested could not be created.
    Enter,
    /// The kernel or a program refused the feature itself.
    Refused,
    /// A program or device file is missing.
    Absent,
    /// The probe exceeded its time limit.
    TimedOut,
    /// The probe process printed no result (panic, signal or missing executable).
    NoAnswer,
}

impl Failure {
    pub(super) fn refused(step: impl Into<String>, errno: Errno) -> Failure {
        Failure {
            stage: Stage::Refused,
            step: step.into(),
            errno: Some(errno as i32),
            said: String::new(),
        }
    }

    /// Creates a failure without an errno: the step had no effect, or a program printed an error.
    pub(super) fn said(step: impl Into<String>, said: impl Into<String>) -> Failure {
        Failure { stage: Stage::Refused, step: step.into(), errno: None, said: said.into() }
    }

    /// Creates a failure for a missing program or file.
    pub(super) fn absent(thing: impl Into<String>) -> Failure {
        Failure { stage: Stage::Absent, step: thing.into(), errno: None, said: String::new() }
    }

    pub(super) fn io(step: impl Into<String>, error: &std::io::Error) -> Failure {
        let errno = error.raw_os_error();
        let said = if errno.is_some() { String::new() } else { error.to_string() };
        Failure { stage: Stage::Refused, step: step.into(), errno, said }
    }

    fn while_entering(mut self) -> Failure {
        self.stage = Stage::Enter;
        self
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.step)?;
        if let Some(errno) = self.errno {
            write!(formatter, ": {}", Errno::from_raw(errno).desc())?;
        }
        if !self.said.is_empty() {
            write!(formatter, ": {}", self.said)?;
        }
        if self.stage == Stage::Absent {
            formatter.write_str(" is missing")?;
        }
        Ok(())
    }
}

impl From<squall_nemeses::Error> for Failure {
    fn from(error: squall_nemeses::Error) -> Failure {
        match error {
            squall_nemeses::Error::System { what, source } => Failure::io(what, &source),
            squall_nemeses::Error::Refused { what, source, text } => {
                Failure { said: text.unwrap_or_default(), ..Failure::io(what, &source) }
            }
            other => Failure::said("netlink", other.to_string()),
        }
    }
}

/// Converts the error of a system call into a `ProbeFailure` that names the failed step.
trait Step<T> {
    fn step(self, step: &str) -> Result<T, Failure>;
}

impl<T> Step<T> for nix::Result<T> {
    fn step(self, step: &str) -> Result<T, Failure> {
        self.map_err(|errno| Failure::refused(step, errno))
    }
}

impl<T> Step<T> for rustix::io::Result<T> {
    fn step(self, step: &str) -> Result<T, Failure> {
        self.map_err(|errno| Failure::refused(step, Errno::from_raw(errno.raw_os_error())))
    }
}

impl<T> Step<T> for std::io::Result<T> {
    fn step(self, step: &str) -> Result<T, Failure> {
        self.map_err(|error| Failure::io(step, &error))
    }
}

/// Longer than any parent's time limit. Ends a probe whose parent was killed before the probe could
/// set its parent-death signal.
const LONGEST_LIFE_S: u32 = 20;

/// Name of the probe that prints the link faults that the kernel supports, as
/// [`squall_nemeses::links::Abilities`] in JSON. It does not appear in the report.
pub(super) const LINKS: &str = "links";

/// Name of the helper probe that prints its monotonic clock, to verify a clock offset.
const MONOTONIC: &str = "monotonic";

/// Name of the helper probe that prints its wall clock, to verify a clock offset.
const WALL_CLOCK: &str = "wall-clock";

/// Runs the probe called `name` **in this process**, which must be single-threaded and exit right
/// afterwards, since the probe may change its namespaces. An unknown name yields a failure.
pub fn run_probe(name: &str) -> ProbeOutcome {
    let mechanism = Feature::from_name(name);
    let work: &dyn Fn() -> Result<String, Failure> = match (mechanism, name) {
        (Some(mechanism), _) => &move || probe(mechanism),
        (None, LINKS) => &partition::links,
        (None, MONOTONIC) => &process::monotonic,
        (None, WALL_CLOCK) => &process::wall_clock,
        (None, _) => return ProbeOutcome::Fails(Failure::absent(format!("probe `{name}`"))),
    };
    nix::unistd::alarm::set(LONGEST_LIFE_S);
    // A cgroup probe must clean up, so it is left to finish even if its parent dies.
    if !matches!(mechanism, Some(Feature::CgroupV1 | Feature::CgroupV2)) {
        // Best effort: a credential change clears the parent-death signal; the alarm is the
        // backstop.
        let _ = nix::sys::prctl::set_pdeathsig(Signal::SIGKILL);
    }
    match work() {
        Ok(detail) => ProbeOutcome::Works { detail },
        Err(failure) => ProbeOutcome::Fails(failure),
    }
}

fn probe(mechanism: Feature) -> Result<String, Failure> {
    match mechanism {
        Feature::UserNamespace => enter::user_namespace_and_mount(),
        Feature::PlainNamespaces => enter::plain_namespaces(),
        Feature::PrivateMounts => filesystem::private_mounts(),
        Feature::ReadOnlyTree => filesystem::read_only_tree(),
        Feature::Tmpfs => filesystem::tmpfs(),
        Feature::PidNamespace => process::pid_namespace(),
        Feature::NetworkNamespace => network::network_namespace(),
        Feature::Veth => network::veth(),
        Feature::Forwarding => network::forwarding(),
        Feature::Pidfd => process::pidfd(),
        Feature::IptablesLegacy => partition::cuts(BackEnd::IptablesLegacy),
        Feature::IptablesNft => partition::cuts(BackEnd::IptablesNft),
        Feature::Nftables => partition::cuts(BackEnd::Nftables),
        Feature::PolicyRules => partition::cuts(BackEnd::PolicyRules),
        Feature::Nat => partition::nat(),
        Feature::Vxlan => network::vxlan(),
        Feature::Nfqueue => partition::nfqueue(),
        Feature::Tun => network::tun(),
        Feature::Netem => shaping::netem(),
        Feature::Tbf => shaping::tbf(),
        Feature::Htb => shaping::htb(),
        Feature::Clsact => shaping::clsact(),
        Feature::Fuse => filesystem::fuse(),
        Feature::Ptrace => process::ptrace(),
        Feature::TimeNamespace => process::time_namespace(),
        Feature::OtherUsers => enter::other_users(),
        Feature::CgroupV1 => cgroup::v1(),
        Feature::CgroupV2 => cgroup::v2(),
        Feature::UserModeLinux => program::user_mode_linux(),
        Feature::Etcd => program::etcd(),
    }
}
