//! Published bugs of databases by which a client can see what it must never see. A cluster file lists
//! those of its database, and a broken promise names the ones that can explain it.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::parse::fault::fault_info;

/// In `after`: any end of a process that it did not choose.
const CRASH: &str = "crash";

/// Faults that end a node's processes without a warning.
const CRASHES: [&str; 5] = ["kill", "restart-storm", "power", "torn", "memory"];

/// A phrase in violation messages that was reworded, as (old, new). Released cluster files have the
/// old spelling in `shows`, so either spelling matches both.
const REWORDED: (&str, &str) = ("twice within one opening", "twice within one subscription");

/// A bug that the database's developers have confirmed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KnownBug {
    /// A one-sentence description of the bug.
    pub about: String,
    /// Where the bug was published: a URL, or a reference such as `etcd-io/etcd#14370`.
    pub source: String,
    /// The ranges of affected releases. For example, `12..12.4` means that the bug exists from 12
    /// on and is fixed in 12.4.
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

/// What a run was, as far as it decides which bugs can show.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Ran {
    /// What the history says of the system, with its version.
    pub(crate) system: String,
    /// Members of the cluster.
    pub(crate) nodes: usize,
    /// The kinds of faults that struck.
    pub(crate) faults: BTreeSet<String>,
    /// Whether a node ended that nobody asked to end.
    pub(crate) has_crashed: bool,
    /// What the judge says.
    pub(crate) verdict: String,
}

/// A known bug of the release that ran.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Explanation {
    /// Where it was published.
    pub reference: String,
    /// What it does.
    pub about: String,
    /// The first release of the same line without it.
    pub fixed_in: String,
}

/// A release by its numbers: `3.4.23`.
type Release = Vec<u32>;

impl KnownBug {
    /// Checks what the types cannot.
    ///
    /// # Errors
    /// One sentence with the word at fault.
    pub(crate) fn validate(&self) -> Result<(), String> {
        let wrong = |what: String| format!("`known` entry for {}: {what}", self.source);
        if self.releases.is_empty() {
            return Err(wrong("`releases` is empty".into()));
        }
        for range in &self.releases {
            if read_range(range).is_none() {
                return Err(wrong(format!(
                    "`{range}` is not a valid range of releases; expected a range such as \
                     `12..12.4`"
                )));
            }
        }
        if let Some(nodes) = self.nodes.as_ref().filter(|nodes| read_nodes(nodes).is_none()) {
            return Err(wrong(format!(
                "`nodes` is `{nodes}`; expected a number such as `1`, or a range such as `2..` \
                 for two or more"
            )));
        }
        let mut kinds = self.after.iter().filter(|kind| *kind != CRASH);
        kinds.try_for_each(|kind| fault_info(kind).map(drop)).map_err(wrong)
    }

    /// The first release of this line without it; `None` if this release does not have it.
    fn fixed_in(&self, release: &Release) -> Option<String> {
        let ranges = self.releases.iter().filter_map(|range| Some((read_range(range)?, range)));
        let mut has = ranges.filter(|((from, fixed), _)| from <= release && release < fixed);
        has.next().and_then(|(_, range)| Some(range.split_once("..")?.1.to_owned()))
    }

    /// How well it fits: the number of its conditions that the run meets. `None` if it misses one.
    fn fit(&self, ran: &Ran) -> Option<usize> {
        let struck = |kind: &String| {
            let is_crash = || ran.has_crashed || CRASHES.iter().any(|it| ran.faults.contains(*it));
            ran.faults.contains(kind) || (kind == CRASH && is_crash())
        };
        let (fewest, most) = self.nodes.as_deref().map_or(Some((0, None)), read_nodes)?;
        let is_size = fewest <= ran.nodes && most.is_none_or(|most| ran.nodes <= most);
        let shows = self.shows.iter().any(|phrase| has_phrase(&ran.verdict, phrase));
        let met = [
            (self.after.is_empty(), self.after.iter().any(struck)),
            (self.shows.is_empty(), shows),
            (most.is_none(), true),
        ];
        let is_met = is_size && met.iter().all(|(is_free, is_met)| *is_free || *is_met);
        is_met.then(|| met.iter().filter(|(is_free, _)| !is_free).count())
    }
}

/// The known bugs that can explain a violation in such a run, the likeliest first.
pub(crate) fn explanations(known: &[KnownBug], ran: &Ran) -> Vec<Explanation> {
    let Some(release) = release_in(&ran.system) else { return Vec::new() };
    let mut found: Vec<(usize, Explanation)> = known
        .iter()
        .filter_map(|bug| {
            let (reference, about) = (bug.source.clone(), bug.about.clone());
            let fixed_in = bug.fixed_in(&release)?;
            Some((bug.fit(ran)?, Explanation { reference, about, fixed_in }))
        })
        .collect();
    // Equal ones stay as the file has them.
    found.sort_by_key(|(fit, _)| std::cmp::Reverse(*fit));
    found.into_iter().map(|(_, explanation)| explanation).collect()
}

/// Whether a violation message contains a phrase of `shows`, in its old or its new spelling.
fn has_phrase(message: &str, phrase: &str) -> bool {
    let (old, new) = REWORDED;
    message.replace(old, new).contains(phrase) || message.replace(new, old).contains(phrase)
}

fn read_range(text: &str) -> Option<(Release, Release)> {
    let (from, fixed) = text.split_once("..")?;
    let whole = |text: &str| -> Option<Release> {
        text.split('.').map(|number| number.parse().ok()).collect()
    };
    let (from, fixed) = (whole(from)?, whole(fixed)?);
    (from < fixed).then_some((from, fixed))
}

fn read_nodes(text: &str) -> Option<(usize, Option<usize>)> {
    match text.split_once("..") {
        Some((from, "")) => Some((from.parse().ok()?, None)),
        Some((from, to)) => Some((from.parse().ok()?, Some(to.parse().ok()?))),
        None => text.parse().ok().map(|count| (count, Some(count))),
    }
}

/// `12.3` of `postgres (postgres (PostgreSQL) 12.3), 1 nodes`, and `3.4.23` of `etcd 3.4.23, …`.
fn release_in(system: &str) -> Option<Release> {
    // The name of a cluster file may hold numbers, too.
    let said = system.split_once(" (").map_or(system, |(_, said)| said);
    let words = said.split(|letter: char| !(letter.is_ascii_alphanumeric() || letter == '.'));
    let numbers = |word: &str| -> Option<Release> {
        let word = word.strip_prefix('v').unwrap_or(word);
        let end = word.find(|letter: char| !(letter.is_ascii_digit() || letter == '.'));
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
    use crate::systems::cluster_file::ClusterFile;

    fn known() -> Vec<KnownBug> {
        ClusterFile::from_toml(include_str!("templates/etcd.toml")).expect("it is right").known
    }

    /// The numbers of the issues that can explain a violation of this release.
    fn named(version: &str, nodes: usize, has_crashed: bool) -> Vec<String> {
        let system = format!("etcd {version}, linearizable reads, {nodes} nodes");
        let verdict = "key `k1` is not linearizable".to_owned();
        let ran = Ran { system, nodes, has_crashed, verdict, ..Ran::default() };
        let number = |found: &Explanation| found.reference.rsplit('#').next().map(str::to_owned);
        explanations(&known(), &ran).iter().filter_map(number).collect()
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
            assert_eq!(named(version, 3, true), expected, "{version}");
        }
    }

    #[test]
    fn what_cannot_happen_in_the_cluster_is_not_named_and_the_likeliest_comes_first() {
        assert_eq!(named("3.5.2", 1, false), [""; 0], "one member has no other leader");
        assert_eq!(named("3.5.2", 1, true), ["14370", "13766"]);
        assert_eq!(named("3.5.4", 1, true), ["14370"]);
        assert_eq!(named("3.5.2", 3, false), ["20418", "21375"]);
    }

    #[test]
    fn a_bug_shows_in_its_own_way_and_after_its_faults() {
        let text = r#"{"about": "x", "source": "y", "releases": ["12..12.4", "11..11.9"],
            "shows": ["write skew"], "after": ["partition"]}"#;
        let bug: KnownBug = crate::codec::from_json(text).expect("it is right");
        assert_eq!(bug.validate(), Ok(()));
        let fixed = |system: &str, verdict: &str, fault: &str| {
            let faults = [fault.to_owned()].into();
            let (system, verdict) = (system.to_owned(), verdict.to_owned());
            let ran = Ran { system, nodes: 1, faults, verdict, ..Ran::default() };
            explanations(std::slice::from_ref(&bug), &ran).pop().map(|found| found.fixed_in)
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
            let mut bug = known().remove(0);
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
