//! Tests each feature by actually using it, inside private namespaces where possible.
//!
//! A probe may leave its process in any state (namespaces, mounts, descriptors), so each process
//! runs exactly one probe and then exits.

mod cgroup;
mod filesystem;
mod fork;
mod namespaces;
mod network;
mod partition;
mod process;
mod program;
mod shaping;

pub(super) use cgroup::remove_probe_cgroups;
pub(super) use process::MOUNT_PROC_STEP;

use std::fmt;

use nix::errno::Errno;
use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};
use squall_nemeses::link_control::BackEnd;

use super::feature::Feature;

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
    Fails(ProbeFailure),
}

/// The step at which a probe failed, and the error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeFailure {
    /// The kind of failure, such as a missing program or a timeout.
    pub stage: ProbeFailureKind,
    /// The step that failed, such as `mount tmpfs`. For [`ProbeFailureKind::Absent`], the missing
    /// program or file.
    pub step: String,
    /// The errno, if a system call failed.
    pub errno: Option<i32>,
    /// The error message that a program or the kernel gave; may be empty.
    pub said: String,
}

/// Category of a probe failure, which determines the remedies that can help.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProbeFailureKind {
    /// The probe failed during setup, while entering its private namespaces. The feature itself was
    /// never tested.
    Enter,
    /// Setup succeeded, but the kernel or a program rejected the attempt to use the probed feature.
    Refused,
    /// A program or device file is missing.
    Absent,
    /// The probe exceeded its time limit.
    TimedOut,
    /// The probe process printed no result (panic, signal or missing executable).
    NoAnswer,
}

impl ProbeFailure {
    pub(super) fn from_errno(step: impl Into<String>, errno: Errno) -> ProbeFailure {
        ProbeFailure {
            stage: ProbeFailureKind::Refused,
            step: step.into(),
            errno: Some(errno as i32),
            said: String::new(),
        }
    }

    /// Creates a failure without an errno: the step had no effect, or a program printed an error.
    pub(super) fn from_message(
        step: impl Into<String>,
        message: impl Into<String>,
    ) -> ProbeFailure {
        ProbeFailure {
            stage: ProbeFailureKind::Refused,
            step: step.into(),
            errno: None,
            said: message.into(),
        }
    }

    /// Creates a failure for a missing program or file.
    pub(super) fn missing_file(name: impl Into<String>) -> ProbeFailure {
        ProbeFailure {
            stage: ProbeFailureKind::Absent,
            step: name.into(),
            errno: None,
            said: String::new(),
        }
    }

    pub(super) fn from_io(step: impl Into<String>, error: &std::io::Error) -> ProbeFailure {
        let errno = error.raw_os_error();
        let message = if errno.is_some() { String::new() } else { error.to_string() };
        ProbeFailure { stage: ProbeFailureKind::Refused, step: step.into(), errno, said: message }
    }

    fn mark_as_setup_failure(mut self) -> ProbeFailure {
        self.stage = ProbeFailureKind::Enter;
        self
    }
}

impl fmt::Display for ProbeFailure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.step)?;
        if let Some(errno) = self.errno {
            write!(formatter, ": {}", Errno::from_raw(errno).desc())?;
        }
        if !self.said.is_empty() {
            write!(formatter, ": {}", self.said)?;
        }
        if self.stage == ProbeFailureKind::Absent {
            formatter.write_str(" is missing")?;
        }
        Ok(())
    }
}

impl From<squall_nemeses::Error> for ProbeFailure {
    fn from(error: squall_nemeses::Error) -> ProbeFailure {
        match error {
            squall_nemeses::Error::System { what, source } => ProbeFailure::from_io(what, &source),
            squall_nemeses::Error::Refused { what, source, text } => ProbeFailure {
                said: text.unwrap_or_default(),
                ..ProbeFailure::from_io(what, &source)
            },
            other => ProbeFailure::from_message("netlink", other.to_string()),
        }
    }
}

/// Converts the error of a system call into a `ProbeFailure` that names the failed step.
trait ProbeResultExt<T> {
    fn step_context(self, step: &str) -> Result<T, ProbeFailure>;
}

impl<T> ProbeResultExt<T> for nix::Result<T> {
    fn step_context(self, step: &str) -> Result<T, ProbeFailure> {
        self.map_err(|errno| ProbeFailure::from_errno(step, errno))
    }
}

impl<T> ProbeResultExt<T> for rustix::io::Result<T> {
    fn step_context(self, step: &str) -> Result<T, ProbeFailure> {
        self.map_err(|errno| ProbeFailure::from_errno(step, Errno::from_raw(errno.raw_os_error())))
    }
}

impl<T> ProbeResultExt<T> for std::io::Result<T> {
    fn step_context(self, step: &str) -> Result<T, ProbeFailure> {
        self.map_err(|error| ProbeFailure::from_io(step, &error))
    }
}

/// Seconds after which a probe process kills itself. This is longer than any timeout of its parent,
/// so it matters only if the parent died before the probe set `PR_SET_PDEATHSIG`.
const PROBE_ALARM_S: u32 = 20;

/// Name of an internal probe that is not shown in the `squall doctor` report. It prints which
/// network faults the kernel supports, as [`squall_nemeses::links::ShapingCapabilities`] in JSON.
pub(super) const LINKS_PROBE: &str = "links";

/// Name of an internal probe that prints its `CLOCK_MONOTONIC`. Another probe runs it as a child
/// with a shifted clock, to check that the shift works.
const MONOTONIC_PROBE: &str = "monotonic";

/// Name of an internal probe that prints its wall-clock time. Another probe runs it as a child with
/// a shifted clock, to check that the shift works.
const WALL_CLOCK_PROBE: &str = "wall-clock";

/// Runs the probe called `name` **in this process**, which must be single-threaded and exit right
/// afterwards, since the probe may change its namespaces. An unknown name yields a failure.
pub fn run_probe(name: &str) -> ProbeOutcome {
    let feature = Feature::from_name(name);
    let work: &dyn Fn() -> Result<String, ProbeFailure> = match (feature, name) {
        (Some(feature), _) => &move || probe_feature(feature),
        (None, LINKS_PROBE) => &partition::probe_link_faults,
        (None, MONOTONIC_PROBE) => &process::monotonic_clock_as_text,
        (None, WALL_CLOCK_PROBE) => &process::wall_clock_as_text,
        (None, _) => {
            return ProbeOutcome::Fails(ProbeFailure::missing_file(format!("probe `{name}`")));
        }
    };
    nix::unistd::alarm::set(PROBE_ALARM_S);
    // A cgroup probe must clean up, so it is left to finish even if its parent dies.
    if !matches!(feature, Some(Feature::CgroupV1 | Feature::CgroupV2)) {
        // Best effort: a credential change clears the parent-death signal; the alarm is the
        // backstop.
        let _ = nix::sys::prctl::set_pdeathsig(Signal::SIGKILL);
    }
    match work() {
        Ok(detail) => ProbeOutcome::Works { detail },
        Err(failure) => ProbeOutcome::Fails(failure),
    }
}

fn probe_feature(feature: Feature) -> Result<String, ProbeFailure> {
    match feature {
        Feature::UserNamespace => namespaces::probe_user_namespace(),
        Feature::PlainNamespaces => namespaces::probe_namespaces_as_root(),
        Feature::PrivateMounts => filesystem::probe_private_mounts(),
        Feature::ReadOnlyTree => filesystem::probe_recursive_read_only_mounts(),
        Feature::Tmpfs => filesystem::probe_tmpfs(),
        Feature::PidNamespace => process::probe_pid_namespace(),
        Feature::NetworkNamespace => network::probe_network_namespace(),
        Feature::Veth => network::probe_veth(),
        Feature::Forwarding => network::probe_forwarding(),
        Feature::Pidfd => process::probe_pidfd(),
        Feature::IptablesLegacy => partition::probe_partition_back_end(BackEnd::IptablesLegacy),
        Feature::IptablesNft => partition::probe_partition_back_end(BackEnd::IptablesNft),
        Feature::Nftables => partition::probe_partition_back_end(BackEnd::Nftables),
        Feature::PolicyRules => partition::probe_partition_back_end(BackEnd::PolicyRules),
        Feature::Nat => partition::probe_nat(),
        Feature::Vxlan => network::probe_vxlan(),
        Feature::Nfqueue => partition::probe_nfqueue(),
        Feature::Tun => network::probe_tun(),
        Feature::Netem => shaping::probe_netem(),
        Feature::Tbf => shaping::probe_tbf(),
        Feature::Htb => shaping::probe_htb(),
        Feature::Clsact => shaping::probe_clsact(),
        Feature::Fuse => filesystem::probe_fuse(),
        Feature::Ptrace => process::probe_ptrace(),
        Feature::TimeNamespace => process::probe_time_namespace(),
        Feature::OtherUsers => namespaces::probe_multiple_uid_mapping(),
        Feature::CgroupV1 => cgroup::probe_v1(),
        Feature::CgroupV2 => cgroup::probe_v2(),
        Feature::UserModeLinux => program::probe_user_mode_linux(),
        Feature::Etcd => program::probe_etcd(),
    }
}
