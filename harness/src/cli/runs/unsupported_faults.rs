//! Decides whether a run may proceed when this machine does not support some of its faults. It may
//! omit some, but never a fault requested by name and never all of them, since a valid run without
//! faults would falsely suggest that the store survived them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::Error;

use crate::plan::RunPlan;
use crate::plan::schedule::aim::split_aim;
use crate::support::exit::usage;

/// The source of a run's faults: the `--faults` option or a plan file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::cli) enum FaultRequestSource<'a> {
    /// The value of `--faults`: a list of fault kinds or profiles.
    Flag(&'a str),
    /// The path of a plan file, where `-` is standard input.
    Plan(&'a Path),
}

impl FaultRequestSource<'_> {
    /// Returns the error that prevents a run of `plan`, or `None` if it may proceed. `unsupported` maps
    /// each kind of fault that the machine lacks to the reason.
    pub(in crate::cli) fn refusal(
        &self,
        plan: &RunPlan,
        unsupported: &BTreeMap<String, String>,
    ) -> Option<Error> {
        if plan.scenario.is_none() {
            return self.unsupported_error(&plan.fault_kinds(), unsupported);
        }
        let (kind, why) = plan.requested.iter().find_map(|kind| unsupported.get_key_value(kind))?;
        Some(usage(format!("the scenario needs the fault `{kind}`: {why}"), ""))
    }

    fn unsupported_error(
        &self,
        kinds: &BTreeSet<&str>,
        unsupported: &BTreeMap<String, String>,
    ) -> Option<Error> {
        if let FaultRequestSource::Flag(faults) = self
            && let Some((kind, why)) =
                unsupported.iter().find(|(kind, _)| lists_fault_kind(faults, kind))
        {
            return Some(usage(format!("--faults {kind}: {why}"), ""));
        }
        if kinds.is_empty() || !kinds.iter().all(|kind| unsupported.contains_key(*kind)) {
            return None;
        }
        let source = match self {
            FaultRequestSource::Flag(faults) => format!("--faults {faults}"),
            FaultRequestSource::Plan(path) if *path == Path::new("-") => "the plan".into(),
            FaultRequestSource::Plan(path) => format!("the plan `{}`", path.display()),
        };
        let hint = match self {
            FaultRequestSource::Flag(_) => "use `--faults none` to run without faults",
            FaultRequestSource::Plan(_) => "run `squall doctor` to see how to enable these faults",
        };
        Some(usage(
            format!(
                "{source}: this machine supports none of these faults: {}",
                format_reasons(kinds, unsupported)
            ),
            hint,
        ))
    }
}

/// Returns whether the value of `--faults` names `kind` explicitly.
fn lists_fault_kind(faults_arg: &str, kind: &str) -> bool {
    faults_arg.split(',').any(|name| split_aim(name.trim()).0 == kind)
}

/// Lists the fault kinds grouped by reason, as in `cpu: why; eio, fsync: why`.
fn format_reasons(kinds: &BTreeSet<&str>, unsupported: &BTreeMap<String, String>) -> String {
    let mut by_reason: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for kind in kinds {
        let why = unsupported.get(*kind).map_or("", String::as_str);
        by_reason.entry(why).or_default().push(kind);
    }
    let sentences: Vec<String> =
        by_reason.iter().map(|(why, kinds)| format!("{}: {why}", kinds.join(", "))).collect();
    sentences.join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_error(
        request: FaultRequestSource<'_>,
        kinds: &[&str],
        unsupported: &[(&str, &str)],
        expected: Option<&str>,
    ) {
        let unsupported =
            unsupported.iter().map(|(kind, why)| ((*kind).to_owned(), (*why).to_owned())).collect();
        let refusal = request.unsupported_error(&kinds.iter().copied().collect(), &unsupported);
        assert_eq!(refusal.map(|error| error.to_string()).as_deref(), expected);
    }

    #[test]
    fn a_run_that_would_lose_every_fault_is_refused_with_the_reasons() {
        let no_disk = [("eio", "no disk"), ("torn", "no disk"), ("cpu", "no group")];
        assert_error(
            FaultRequestSource::Flag("disk"),
            &["torn", "eio"],
            &no_disk,
            Some("--faults disk: this machine supports none of these faults: eio, torn: no disk"),
        );
        assert_error(
            FaultRequestSource::Plan(Path::new("p.toml")),
            &["torn", "cpu", "eio"],
            &no_disk,
            Some(
                "the plan `p.toml`: this machine supports none of these faults: eio, torn: no disk; cpu: no group",
            ),
        );
    }

    #[test]
    fn a_run_that_keeps_some_faults_or_requests_none_proceeds() {
        assert_error(
            FaultRequestSource::Flag("all"),
            &["cpu", "kill"],
            &[("cpu", "no group")],
            None,
        );
        assert_error(
            FaultRequestSource::Plan(Path::new("-")),
            &["cpu", "kill"],
            &[("cpu", "no group")],
            None,
        );
        assert_error(FaultRequestSource::Flag("none"), &[], &[], None);
        assert_error(FaultRequestSource::Flag("storm"), &["kill"], &[], None);
    }

    #[test]
    fn a_kind_that_was_named_is_not_left_out() {
        assert_error(
            FaultRequestSource::Flag("kill, cpu"),
            &["cpu", "kill"],
            &[("cpu", "no group")],
            Some("--faults cpu: no group"),
        );
    }

    #[test]
    fn a_fault_that_is_aimed_at_a_role_is_requested_by_name_too() {
        assert_error(
            FaultRequestSource::Flag("kill,cpu@master"),
            &["kill", "cpu"],
            &[("cpu", "no group")],
            Some("--faults cpu: no group"),
        );
    }
}
