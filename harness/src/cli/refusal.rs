//! Decides whether a run may proceed when this machine does not support some of its faults. It may
//! omit some, but never a fault requested by name and never all of them, since a valid run without
//! faults would falsely suggest that the store survived them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::Error;

use crate::exit::usage;

/// The way in which the user requested a run's faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Asked<'a> {
    /// The value of `--faults`: a list of fault kinds or profiles.
    Words(&'a str),
    /// The path of a plan file, where `-` is standard input.
    Plan(&'a Path),
}

impl Asked<'_> {
    /// Returns the error that prevents a run with these fault `kinds`, or `None` if it may proceed.
    /// `unsupported` maps each kind that the machine lacks to the reason.
    pub(super) fn refusal(
        &self,
        kinds: &BTreeSet<&str>,
        left_out: &BTreeMap<String, String>,
    ) -> Option<Error> {
        if let Asked::Words(words) = self
            && let Some((kind, why)) = left_out.iter().find(|(kind, _)| is_named(words, kind))
        {
            return Some(usage(format!("--faults {kind}: {why}"), ""));
        }
        if kinds.is_empty() || !kinds.iter().all(|kind| left_out.contains_key(*kind)) {
            return None;
        }
        let whose = match self {
            Asked::Words(words) => format!("--faults {words}"),
            Asked::Plan(path) if *path == Path::new("-") => "the plan".into(),
            Asked::Plan(path) => format!("the plan `{}`", path.display()),
        };
        Some(usage(
            format!(
                "{whose}: this machine supports none of these faults: {}",
                reasons(kinds, left_out)
            ),
            "use `--faults none` to run without faults",
        ))
    }
}

/// Returns whether the value of `--faults` names `kind` explicitly.
fn is_named(words: &str, kind: &str) -> bool {
    words.split(',').any(|name| name.trim() == kind)
}

/// Lists the fault kinds grouped by reason, as in `cpu: why; eio, fsync: why`.
fn reasons(kinds: &BTreeSet<&str>, left_out: &BTreeMap<String, String>) -> String {
    let mut by_reason: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for kind in kinds {
        let why = left_out.get(*kind).map_or("", String::as_str);
        by_reason.entry(why).or_default().push(kind);
    }
    let sentences: Vec<String> =
        by_reason.iter().map(|(why, kinds)| format!("{}: {why}", kinds.join(", "))).collect();
    sentences.join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(asked: Asked<'_>, kinds: &[&str], left_out: &[(&str, &str)], expected: Option<&str>) {
        let left_out =
            left_out.iter().map(|(kind, why)| ((*kind).to_owned(), (*why).to_owned())).collect();
        let refusal = asked.refusal(&kinds.iter().copied().collect(), &left_out);
        assert_eq!(refusal.map(|error| error.to_string()).as_deref(), expected);
    }

    #[test]
    fn a_run_that_would_lose_every_fault_is_refused_with_the_reasons() {
        let no_disk = [("eio", "no disk"), ("torn", "no disk"), ("cpu", "no group")];
        check(
            Asked::Words("disk"),
            &["torn", "eio"],
            &no_disk,
            Some("--faults disk: this machine supports none of these faults: eio, torn: no disk"),
        );
        check(
            Asked::Plan(Path::new("p.toml")),
            &["torn", "cpu", "eio"],
            &no_disk,
            Some(
                "the plan `p.toml`: this machine supports none of these faults: eio, torn: no disk; cpu: no group",
            ),
        );
    }

    #[test]
    fn one_that_keeps_some_or_asks_for_none_is_not() {
        check(Asked::Words("all"), &["cpu", "kill"], &[("cpu", "no group")], None);
        check(Asked::Plan(Path::new("-")), &["cpu", "kill"], &[("cpu", "no group")], None);
        check(Asked::Words("none"), &[], &[], None);
        check(Asked::Words("storm"), &["kill"], &[], None);
    }

    #[test]
    fn a_kind_that_was_named_is_not_left_out() {
        check(
            Asked::Words("kill, cpu"),
            &["cpu", "kill"],
            &[("cpu", "no group")],
            Some("--faults cpu: no group"),
        );
    }
}
