//! Implements `squall doctor`, which finds out which mechanisms this machine supports by trying
//! them, and suggests commands to enable the missing ones.
//!
//! A probe exercises its mechanism (a namespace, a mount, a rule, a signal) in a child process with
//! a time limit, and undoes it by exiting. Probing in this process would not work: entering a
//! namespace cannot be undone, and a hung mount would hang the run. Reading the configuration is no
//! substitute either, since Ubuntu's AppArmor lets `unshare` succeed and then drops the
//! capabilities, and container profiles deny what the kernel offers. Settings are only read
//! afterwards, to explain a failure.
//!
//! | File | Contents |
//! |---|---|
//! | `feature.rs` | the catalogue of mechanisms, their purpose, and whether runs require them |
//! | `probe/` | one small function per mechanism, run in the child |
//! | `supervise.rs` | the parent's side: runs a few children at a time, each with a time limit |
//! | `host.rs` | the machine settings that explain failures |
//! | `remedy.rs`, `packages.rs` | pure functions from a failure and settings to a reason and a fix |
//! | `report.rs` | the result, as stored with every run (`doctor.json`) |
//! | `render.rs` | the result as text |

mod feature;
mod host;
mod packages;
mod probe;
mod remedy;
mod render;
mod report;
mod supervise;

pub use feature::Feature;
pub(crate) use feature::FeatureRequirement;
pub(crate) use host::HostSettings;
pub use probe::run_probe;
pub(crate) use probe::{ProbeFailureKind, ProbeOutcome};
pub use render::render;
pub use report::{DoctorReport, FeatureFinding};
pub use supervise::Options;

use std::time::Instant;

use squall_nemeses::link_control::ShapingCapabilities;

use crate::support::codec;

/// Tests which features this machine supports by trying each one, and explains the failures.
///
/// Takes well under a second on an idle machine. In the worst case every probe runs until its time
/// limit, `options.n_parallel` at a time.
///
/// Call it before entering the sandbox, or it describes the sandbox instead. That is safe because
/// it starts no thread.
///
/// Leaves nothing behind: a probe's namespaces end with its process, and its cgroup is removed even
/// if the probe was killed.
pub fn probe_machine(options: &Options) -> DoctorReport {
    let started = Instant::now();
    let host = HostSettings::read();
    let outcomes = supervise::run_all_probes(options);
    let findings = Feature::ALL
        .iter()
        .zip(outcomes)
        .map(|(mechanism, outcome)| report::build_finding(*mechanism, outcome, &host))
        .collect();
    report::build_report(host, findings, started.elapsed())
}

/// Returns the command that would enable `feature` on this machine, or `None` if it already works
/// or no remedy is known.
pub(crate) fn remedy_command(feature: Feature, options: &Options) -> Option<String> {
    match supervise::run_named_probe(feature.name(), options) {
        ProbeOutcome::Works { .. } => None,
        ProbeOutcome::Fails(failure) => {
            let remedies = remedy::diagnose(feature, &failure, &HostSettings::read()).remedies;
            remedies.into_iter().next().map(|remedy| remedy.command)
        }
    }
}

/// Returns why this machine cannot redirect the clocks of nodes, or `None` if it can.
pub(crate) fn why_clock_faults_fail() -> Option<String> {
    match supervise::run_named_probe(Feature::Ptrace.name(), &Options::default()) {
        ProbeOutcome::Fails(failure) if failure.stage == ProbeFailureKind::Refused => {
            Some(format!("clock faults need ptrace ({failure}); see `squall doctor`"))
        }
        _ => None,
    }
}

/// Probes which link faults the kernel network supports on this machine, in the same way as a run.
///
/// # Errors
/// Returns the reason if links cannot even be cut.
pub(crate) fn probe_shaping_capabilities(options: &Options) -> Result<ShapingCapabilities, String> {
    match supervise::run_named_probe(probe::LINKS_PROBE, options) {
        ProbeOutcome::Works { detail } => codec::from_json(&detail).map_err(|error| {
            format!("cannot probe which link faults this machine supports: {error}")
        }),
        ProbeOutcome::Fails(failure) => Err(failure.to_string()),
    }
}
