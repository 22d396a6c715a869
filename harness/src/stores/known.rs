//! Published consistency bugs of databases. A cluster file lists those of its database, and the
//! report of a violation names the ones that could explain it.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_checker::history::mark::SystemIdentity;

use crate::stored::known_bugs::message_contains_phrase;
use crate::support::parse::fault::fault_info;

/// Pseudo fault kind in a known bug's `after` list. It matches any abrupt termination of a node.
const CRASH: &str = "crash";

/// Faults that terminate a node's processes without warning.
const CRASH_FAULTS: [&str; 6] = ["kill", "restart-storm", "power", "torn", "memory", "wipe"];

/// A bug that the database's developers have confirmed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct KnownBug {
    /// A one-sentence description of the bug.
    pub about: String,
    /// Where the bug was published: a URL, or a reference such as `etcd-io/etcd#14370`.
    pub source: String,
    /// The ranges of affected releases. For example, `12..12.4` means that the bug exists from 12
    /// on and is fixed in 12.4, and `12..` that no fixed release is known.
    pub releases: Vec<String>,
    /// Phrases, such as `write skew`, of which the violation message must contain at least one. If
    /// omitted, the bug matches any violation.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shows: Vec<String>,
    /// Kinds of faults, of which at least one must have taken effect in the run. `crash` matches
    /// every fault that stops a node abruptly. If omitted, the bug needs no fault.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<String>,
    /// The affected cluster sizes, such as `1`, or `2..` for two or more nodes. If omitted, all
    /// sizes are affected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<String>,
}

/// The facts about a run that determine which known bugs can explain its violation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct FailedRunSummary {
    pub(crate) system: SystemIdentity,
    /// Number of nodes in the cluster.
    pub(crate) nodes: usize,
    /// The kinds of fault that took effect.
    pub(crate) faults: BTreeSet<String>,
    /// Whether a node exited unexpectedly.
    pub(crate) has_crashed: bool,
    /// The checker's violation message.
    pub(crate) verdict: String,
}

/// A known bug of the tested release that could explain a violation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct KnownBugMatch {
    /// The URL or issue reference of the bug report.
    pub reference: String,
    /// A one-sentence description of the bug.
    pub about: String,
    /// The first release in the same series that fixes the bug; empty if none is known.
    pub fixed_in: String,
}

impl KnownBugMatch {
    pub(crate) fn describe_fix(&self) -> String {
        match self.fixed_in.as_str() {
            "" => "no fixed release is known".into(),
            release => format!("fixed in {release}"),
        }
    }
}

/// The numeric components of a version such as `3.4.23`.
type VersionNumbers = Vec<u32>;

impl KnownBug {
    /// Checks the entry's release ranges, node counts and fault names.
    ///
    /// # Errors
    /// One sentence that names the invalid value.
    pub(crate) fn validate(&self) -> Result<(), String> {
        let wrong = |what: String| format!("`known` entry for {}: {what}", self.source);
        if self.releases.is_empty() {
            return Err(wrong("`releases` is empty".into()));
        }
        for range in &self.releases {
            if parse_release_range(range).is_none() {
                return Err(wrong(format!(
                    "`{range}` is not a valid range of releases; expected a range such as \
                     `12..12.4`"
                )));
            }
        }
        if let Some(nodes) =
            self.nodes.as_ref().filter(|nodes| parse_min_and_max_nodes(nodes).is_none())
        {
            return Err(wrong(format!(
                "`nodes` is `{nodes}`; expected a number such as `1`, or a range such as `2..` \
                 for two or more"
            )));
        }
        let mut kinds = self.after.iter().filter(|kind| *kind != CRASH);
        kinds.try_for_each(|kind| fault_info(kind).map(drop)).map_err(wrong)
    }

    /// Returns the first release after `tested_release` in which this bug is fixed. Returns `None`
    /// if `tested_release` does not have the bug.
    fn release_with_fix(&self, tested_release: &VersionNumbers) -> Option<String> {
        let ranges =
            self.releases.iter().filter_map(|range| Some((parse_release_range(range)?, range)));
        let mut has =
            ranges.filter(|((from, fixed), _)| from <= tested_release && tested_release < fixed);
        has.next().and_then(|(_, range)| Some(range.split_once("..")?.1.to_owned()))
    }

    /// Scores how well this bug matches the run; higher is better. A bug may specify triggering
    /// faults, phrases of the violation message and a cluster size. Returns `None` if the run does
    /// not match one of these. Otherwise each counts one point, the size only if it has an upper
    /// limit.
    fn match_score(&self, run: &FailedRunSummary) -> Option<usize> {
        let occurred = |kind: &String| {
            let is_crash =
                || run.has_crashed || CRASH_FAULTS.iter().any(|it| run.faults.contains(*it));
            run.faults.contains(kind) || (kind == CRASH && is_crash())
        };
        let (fewest, most) =
            self.nodes.as_deref().map_or(Some((0, None)), parse_min_and_max_nodes)?;
        let is_size = fewest <= run.nodes && most.is_none_or(|most| run.nodes <= most);
        let shows = self.shows.iter().any(|phrase| message_contains_phrase(&run.verdict, phrase));
        let met = [
            (self.after.is_empty(), self.after.iter().any(occurred)),
            (self.shows.is_empty(), shows),
            (most.is_none(), true),
        ];
        let is_met = is_size && met.iter().all(|(is_free, is_met)| *is_free || *is_met);
        is_met.then(|| met.iter().filter(|(is_free, _)| !is_free).count())
    }
}

/// Returns the known bugs that could explain the run's violation, most likely first.
pub(crate) fn find_matching_known_bugs(
    known_bugs: &[KnownBug],
    run: &FailedRunSummary,
) -> Vec<KnownBugMatch> {
    let Some(release) = run.system.version.as_deref().and_then(parse_system_version) else {
        return Vec::new();
    };
    let mut found: Vec<(usize, KnownBugMatch)> = known_bugs
        .iter()
        .filter_map(|bug| {
            let (reference, about) = (bug.source.clone(), bug.about.clone());
            let fixed_in = bug.release_with_fix(&release)?;
            Some((bug.match_score(run)?, KnownBugMatch { reference, about, fixed_in }))
        })
        .collect();
    // The sort is stable, so ties keep the file's order.
    found.sort_by_key(|(fit, _)| std::cmp::Reverse(*fit));
    found.into_iter().map(|(_, explanation)| explanation).collect()
}

fn parse_release_range(text: &str) -> Option<(VersionNumbers, VersionNumbers)> {
    let (from, fixed) = text.split_once("..")?;
    let parse_release = |text: &str| -> Option<VersionNumbers> {
        text.split('.').map(|number| number.parse().ok()).collect()
    };
    let fixed = if fixed.is_empty() { vec![u32::MAX] } else { parse_release(fixed)? };
    let from = parse_release(from)?;
    (from < fixed).then_some((from, fixed))
}

fn parse_min_and_max_nodes(text: &str) -> Option<(usize, Option<usize>)> {
    match text.split_once("..") {
        Some((from, "")) => Some((from.parse().ok()?, None)),
        Some((from, to)) => Some((from.parse().ok()?, Some(to.parse().ok()?))),
        None => text.parse().ok().map(|count| (count, Some(count))),
    }
}

/// Extracts the release from what a program reports, such as `12.3` from `postgres (PostgreSQL) 12.3`.
fn parse_system_version(version_text: &str) -> Option<VersionNumbers> {
    let words = version_text.split(|c: char| !(c.is_ascii_alphanumeric() || c == '.'));
    let numbers = |word: &str| -> Option<VersionNumbers> {
        let word = word.strip_prefix('v').unwrap_or(word);
        let end = word.find(|c: char| !(c.is_ascii_digit() || c == '.'));
        let plain = word[..end.unwrap_or(word.len())].trim_matches('.');
        plain.contains('.').then(|| plain.split('.').map_while(|it| it.parse().ok()).collect())
    };
    words.filter_map(numbers).next()
}

#[cfg(test)]
mod shows_tests;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stores::cluster_file::ClusterFile;

    fn etcd_bugs() -> Vec<KnownBug> {
        ClusterFile::from_toml(include_str!("templates/etcd.toml")).expect("it is right").known
    }

    /// Returns the numbers of the etcd issues that could explain a violation in this release.
    fn matching_issues(version: &str, nodes: usize, has_crashed: bool) -> Vec<String> {
        let system = SystemIdentity { name: "etcd".into(), version: Some(version.into()) };
        let verdict = "key `k1` is not linearizable".to_owned();
        let run =
            FailedRunSummary { system, nodes, has_crashed, verdict, ..FailedRunSummary::default() };
        let number = |found: &KnownBugMatch| found.reference.rsplit('#').next().map(str::to_owned);
        find_matching_known_bugs(&etcd_bugs(), &run).iter().filter_map(number).collect()
    }

    #[test]
    fn each_release_has_the_bugs_that_were_there_when_it_was_made() {
        for (version, expected) in [
            ("3.4.19", &["21375"][..]),
            ("3.4.20", &["20418", "21375"]),
            ("3.4.23", &["20418", "21375"]),
            ("3.4.42", &[]),
            ("3.5.2", &["13766", "20418", "21375"]),
            ("3.5.3", &["20418", "21375"]),
            ("3.5.28", &[]),
            ("3.6.0-rc.1", &["20418", "21375"]),
            ("3.6.8", &["20418", "21375"]),
            ("3.6.9", &[]),
            ("3.7.1", &[]),
        ] {
            assert_eq!(matching_issues(version, 3, true), expected, "{version}");
        }
    }

    #[test]
    fn what_cannot_happen_in_the_cluster_is_not_named_and_the_likeliest_comes_first() {
        assert_eq!(matching_issues("3.5.2", 1, false), [""; 0], "one member has no other leader");
        assert_eq!(matching_issues("3.5.2", 1, true), ["14370", "13766"]);
        assert_eq!(matching_issues("3.5.4", 1, true), ["14370"]);
        assert_eq!(matching_issues("3.5.2", 3, false), ["20418", "21375"]);
    }

    #[test]
    fn a_bug_matches_only_its_symptoms_and_faults() {
        let text = r#"{"about": "x", "source": "y", "releases": ["12..12.4", "11..11.9"],
            "shows": ["write skew"], "after": ["partition"]}"#;
        let bug: KnownBug = crate::support::codec::from_json(text).expect("it is right");
        assert_eq!(bug.validate(), Ok(()));
        let fixed = |system: &str, verdict: &str, fault: &str| {
            let faults = [fault.to_owned()].into();
            let (system, verdict) = (SystemIdentity::from_description(system), verdict.to_owned());
            let run = FailedRunSummary {
                system,
                nodes: 1,
                faults,
                verdict,
                ..FailedRunSummary::default()
            };
            find_matching_known_bugs(std::slice::from_ref(&bug), &run)
                .pop()
                .map(|found| found.fixed_in)
        };
        let (system, verdict) = ("pg-9.1 (postgres (PostgreSQL) 12.3), 1 nodes", "write skew (G2)");
        assert_eq!(fixed(system, verdict, "partition").as_deref(), Some("12.4"));
        assert_eq!(fixed(system, "lost update", "partition"), None);
        assert_eq!(fixed(system, verdict, "kill"), None);
        assert_eq!(fixed("store (v11.8.1)", verdict, "partition").as_deref(), Some("11.9"));
        assert_eq!(fixed("store (12.4)", verdict, "partition"), None);
        assert_eq!(fixed("store", verdict, "partition"), None);
    }

    #[test]
    fn a_wrong_entry_is_named() {
        let wrong = |change: fn(&mut KnownBug)| {
            let mut bug = etcd_bugs().remove(0);
            change(&mut bug);
            bug.validate().expect_err("it is wrong")
        };
        assert!(
            wrong(|bug| bug.releases = vec!["3.4".into()]).contains("`3.4` is not a valid range")
        );
        assert!(wrong(|bug| bug.releases.clear()).contains("`releases` is empty"));
        assert!(wrong(|bug| bug.nodes = Some("some".into())).contains("`nodes` is `some`"));
        assert!(wrong(|bug| bug.after = vec!["partitoin".into()]).contains("partitoin"));
    }
}
