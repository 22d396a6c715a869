//! Parses and validates the TOML file that lists the checks of a release gate.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::codec::Written;
use crate::image::looks_like_one;
use crate::options::plan::{cluster_file_of, of_words, read, read_text};
use crate::options::program;
use crate::parse::typo;
use crate::plan::schedule::profiles::PROFILES;
use crate::release;
use crate::statistics::runs_to_see;
use crate::systems::SYSTEMS;

/// Format version of the gate file.
const FORMAT: u32 = 1;

/// The contents of a gate file.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Gate {
    squall_gate: u32,
    /// Time budget, after which no new run starts.
    #[serde(default)]
    pub(crate) budget_minutes: Option<f64>,
    /// Description of the bug, if the file is a demo.
    #[serde(default)]
    pub(crate) demo: Option<Demo>,
    #[serde(rename = "check")]
    pub(crate) checks: Vec<Check>,
}

/// Describes the published bug that a demo's checks reproduce.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Demo {
    /// The bug in one sentence.
    pub(crate) about: String,
    /// Reference to the published bug report.
    pub(crate) source: String,
    /// Expected duration of all checks, such as `1 minute`.
    pub(crate) takes: String,
    /// Explanation of the witness for readers who do not know the database.
    #[serde(default)]
    pub(crate) meaning: Option<String>,
    /// Recorded history of the bug, checked instead if the release cannot be downloaded.
    #[serde(default)]
    pub(crate) recorded: Option<PathBuf>,
}

/// One `[[check]]` table: a set of runs and their expected result.
#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Check {
    /// Name of the check in the summary.
    pub(crate) name: String,
    /// Arguments of `squall run`.
    #[serde(default)]
    pub(crate) run: String,
    /// Plan file or run directory whose plan is repeated, as an alternative to `run`.
    #[serde(default)]
    pub(crate) plan: Option<PathBuf>,
    /// Reproduction rate of the bug that the plan once found. Determines the number of runs.
    #[serde(default)]
    pub(crate) rate: Option<f64>,
    /// Number of runs, each with a different seed.
    #[serde(default)]
    runs: Option<u32>,
    #[serde(default)]
    pub(crate) expect: Expected,
    /// Directory of the version under test, searched first for programs.
    #[serde(default)]
    pub(crate) programs: Option<PathBuf>,
    /// The program to test.
    #[serde(default)]
    pub(crate) program: Option<PathBuf>,
    /// A different Squall binary to execute the runs, such as a build with planted bugs.
    #[serde(default)]
    pub(crate) squall: Option<PathBuf>,
    /// The old program, used as the baseline for the new one.
    #[serde(default)]
    pub(crate) against: Option<PathBuf>,
    /// Limit on the longest read or write outage.
    #[serde(default)]
    pub(crate) max_outage_ms: Option<f64>,
    /// Limit on the 99th percentile of read latency during the fault phase.
    #[serde(default)]
    pub(crate) max_read_p99_ms: Option<f64>,
    /// Limit on the 99th percentile of write latency during the fault phase.
    #[serde(default)]
    pub(crate) max_write_p99_ms: Option<f64>,
    /// Limit on the longest outage as a multiple of the old program's; likewise for p99 below.
    #[serde(default)]
    pub(crate) max_outage_ratio: Option<f64>,
    #[serde(default)]
    pub(crate) max_read_p99_ratio: Option<f64>,
    #[serde(default)]
    pub(crate) max_write_p99_ratio: Option<f64>,
}

/// The verdict that a gate check expects from its runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Expected {
    /// No run has a violation.
    #[default]
    Valid,
    /// Some run has a violation. Detecting a known bug shows that the other checks are meaningful.
    Invalid,
}

/// Which version a run tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Arm {
    /// The release candidate.
    New,
    /// The previous version, a control whose own failures do not count against the candidate.
    Old,
}

/// Number of runs of a check that sets neither `runs` nor `rate`.
const RUNS_USUAL: u32 = 5;

/// Returns the names of all fault profiles and systems, as candidates for typo suggestions.
fn words() -> impl Iterator<Item = &'static str> {
    let profiles = PROFILES.iter().map(|profile| profile.name);
    profiles.chain(SYSTEMS.iter().map(|system| system.name))
}

/// Maximum size of a gate file.
const BYTES_MAX: u64 = 1 << 20;

/// Maximum number of runs of one check.
const RUNS_MAX: u32 = 1_000_000;

impl Gate {
    /// Reads the text of a gate file.
    ///
    /// # Errors
    /// Returns a one-sentence message if the file is unreadable, too large or not UTF-8.
    pub(crate) fn text(path: &Path) -> Result<String, String> {
        read_text(path, BYTES_MAX)
    }

    /// Parses a gate file without validating its checks, for callers that will not run them.
    ///
    /// # Errors
    /// Returns a one-line message with the location of the error.
    pub(crate) fn outline(text: &str) -> Result<Gate, String> {
        Written::toml(text).and_then(|written| written.read())
    }

    /// Parses and validates a gate file.
    ///
    /// # Errors
    /// Returns a one-line message with the location of the error and the name of the check.
    pub(crate) fn from_toml(text: &str) -> Result<Gate, String> {
        let gate: Gate =
            Written::toml(text).and_then(|written| written.read()).map_err(|error| {
                let has_one_bracket = text.lines().any(|line| line.trim() == "[check]");
                if has_one_bracket {
                    return "write `[[check]]` with double brackets, because a gate file can have \
                         several checks"
                        .into();
                }
                typo::suggested(&error, words())
            })?;
        if gate.squall_gate != FORMAT {
            return Err(format!(
                "`squall_gate` is {}, but this version of Squall reads only format {FORMAT}",
                gate.squall_gate
            ));
        }
        if gate.checks.is_empty() {
            return Err("the file has no `[[check]]` table".into());
        }
        for check in &gate.checks {
            check.validate().map_err(|why| {
                typo::placed(text, &check.name, &format!("check `{}`: {why}", check.name), words())
            })?;
        }
        Ok(gate)
    }
}

impl Check {
    /// Downloads the published releases that the check names, so that no run waits for them. They
    /// stay cached for the lifetime of this process.
    ///
    /// # Errors
    /// Fails if [`release::open`] does.
    pub(crate) fn fetch(&self) -> anyhow::Result<()> {
        let named = self.program.iter().chain(&self.against);
        for word in named.filter(|word| release::looks_like_one(word)) {
            release::open(&word.to_string_lossy())?;
        }
        Ok(())
    }

    /// Returns the number of runs per version.
    pub(crate) fn runs(&self) -> u32 {
        let by_rate = self.rate.map(runs_to_see);
        self.runs.or(by_rate).unwrap_or(RUNS_USUAL)
    }

    /// Returns the old program if it must be run too: as a baseline, or as a control which shows
    /// that a restart alone is harmless.
    pub(crate) fn old(&self) -> Option<PathBuf> {
        self.against.clone().or_else(|| self.upgraded_from())
    }

    /// Returns whether the check limits outages or latency.
    pub(crate) fn has_limits(&self) -> bool {
        let limits = [
            self.max_outage_ms,
            self.max_read_p99_ms,
            self.max_write_p99_ms,
            self.max_outage_ratio,
            self.max_read_p99_ratio,
            self.max_write_p99_ratio,
        ];
        limits.iter().any(Option::is_some)
    }

    /// Returns the program that the nodes run before a rolling upgrade.
    pub(crate) fn upgraded_from(&self) -> Option<PathBuf> {
        let mut words = self.run.split_whitespace();
        let word = words.find(|word| word.starts_with("--upgrade-from"))?;
        word.split_once('=').map(|(_, path)| path).or_else(|| words.next()).map(PathBuf::from)
    }

    /// Returns the arguments of `squall run` for one run.
    pub(crate) fn words(&self, seed: u64, arm: Arm) -> Vec<String> {
        let mut words: Vec<String> = self.run.split_whitespace().map(str::to_owned).collect();
        if let Some(plan) = self.plan_file() {
            // Start the new version from the current cluster file, not the copy in the plan.
            words.extend(read(&plan).ok().as_ref().and_then(cluster_file_of));
            words.push(format!("--plan={}", plan.display()));
        } else {
            words.push(format!("--seed={seed}"));
        }
        let old = self.old().filter(|_| arm == Arm::Old);
        if old.is_some() {
            words = without_bug(words);
        }
        words.extend(old.or(self.program.clone()).as_deref().map(program::word));
        words
    }

    /// Returns the plan file to repeat. If `plan` is a run directory, that is the plan saved in it.
    fn plan_file(&self) -> Option<PathBuf> {
        let plan = self.plan.as_ref()?;
        let kept = ["replay.json", "plan.json"].map(|name| plan.join(name));
        Some(kept.into_iter().find(|kept| kept.exists()).unwrap_or_else(|| plan.clone()))
    }

    fn validate(&self) -> Result<(), String> {
        if self.runs == Some(0) {
            return Err("`runs` must be at least 1".into());
        }
        if let Some(runs) = self.runs.filter(|runs| *runs > RUNS_MAX) {
            return Err(format!("`runs` is {runs}, but the maximum is {RUNS_MAX}"));
        }
        if self.rate.is_some_and(|rate| !(rate > 0.0 && rate <= 1.0)) {
            return Err(
                "`rate` (the share of runs that reproduce the bug) must be greater than 0 and at \
                 most 1"
                    .into(),
            );
        }
        let ratios = [self.max_outage_ratio, self.max_read_p99_ratio, self.max_write_p99_ratio];
        if self.against.is_none() && ratios.iter().any(Option::is_some) {
            return Err(
                "a limit on an outage or latency ratio needs an old version to compare with; add \
                 `against = \"PATH\"`"
                    .into(),
            );
        }
        let old = self
            .against
            .as_ref()
            .filter(|old| !looks_like_one(old) && !release::looks_like_one(old));
        for path in self.squall.iter().chain(old) {
            is_file(path)?;
        }
        match self.plan_file() {
            Some(_) if !self.run.is_empty() => {
                Err("`run` and `plan` cannot be used together".into())
            }
            Some(plan) => read(&plan).map(|_| ()).map_err(|error| format!("`plan`: {error:#}")),
            None if self.run.is_empty() => Err("either `run` or `plan` is required".into()),
            None if matches!(self.run.split_whitespace().next(), Some("squall" | "run")) => {
                Err("`run` must begin with the name of the store; remove the leading `squall run`"
                    .into())
            }
            None => {
                let words = self.words(1, Arm::New);
                // The planted bug may exist only in the other Squall build.
                let words = if self.squall.is_some() { without_bug(words) } else { words };
                of_words(&words).map(|_| ()).map_err(|error| {
                    let error = format!("{error:#}");
                    format!("`run`: {}", error.split("; choose from").next().unwrap_or(&error))
                })
            }
        }
    }
}

fn is_file(path: &Path) -> Result<(), String> {
    if path.is_file() {
        Ok(())
    } else {
        Err(format!("the file `{}` does not exist", path.display()))
    }
}

/// Removes the arguments that plant a bug.
fn without_bug(words: Vec<String>) -> Vec<String> {
    let mut kept = Vec::new();
    let mut words = words.into_iter();
    while let Some(word) = words.next() {
        if word == "--bug" {
            words.next();
        } else if word != "--schema-bug" && !word.starts_with("--bug=") {
            kept.push(word);
        }
    }
    kept
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    const GOOD: &str = r#"
squall_gate = 1
[[check]]
name = "raft survives"
run = "raft --faults leader-hunt"
max_outage_ms = 3000
[[check]]
name = "the canary"
run = "quorum --r 1 --w 1"
runs = 2
expect = "invalid"
"#;

    #[test]
    fn a_file_says_what_to_run_and_what_to_expect() {
        let gate = Gate::from_toml(GOOD).expect("it is right");
        assert_eq!(gate.checks.len(), 2);
        assert_eq!((gate.checks[0].runs(), gate.checks[0].expect), (5, Expected::Valid));
        assert_eq!(gate.checks[1].words(7, Arm::New).join(" "), "quorum --r 1 --w 1 --seed=7");
    }

    #[test]
    fn what_is_wrong_is_named_with_its_place_and_the_likely_word() {
        let error = |from: &str, to: &str| Gate::from_toml(&GOOD.replace(from, to)).unwrap_err();
        let typo = error("expect =", "expects =");
        assert!(typo.starts_with("line 11, column 1"), "{typo}");
        assert!(typo.ends_with("unknown field `expects`; did you mean `expect`?"), "{typo}");
        let words = error("--faults leader-hunt", "--faults leader-hund");
        assert!(words.starts_with("line 5, column 22: check `raft survives`: `run`:"), "{words}");
        assert!(words.ends_with("did you mean `leader-hunt`?"), "{words}");
        let flag = error("--faults leader", "--fault leader");
        assert!(flag.ends_with("did you mean `--faults`?"), "{flag}");
        assert!(error("runs = 2", "runs = 0").contains("`runs` must be at least 1"));
        assert!(error("runs = 2", "max_read_p99_ratio = 2").contains("`against"));
        assert!(error("squall_gate = 1", "squall_gate = 9").contains("reads only format 1"));
    }

    #[test]
    fn a_rare_bug_is_looked_for_often_enough() {
        let check = |rate| Check { rate: Some(rate), ..Check::default() };
        assert_eq!((check(1.0).runs(), check(0.5).runs(), check(0.1).runs()), (1, 5, 29));
    }

    #[test]
    fn the_old_version_runs_without_the_bugs_of_the_new_one() {
        let run = "quorum --upgrade-from /old/squall --schema-bug --bug Q01".to_owned();
        let check = Check { run, ..Check::default() };
        assert_eq!(check.upgraded_from(), Some("/old/squall".into()));
        let old = check.words(7, Arm::Old).join(" ");
        assert_eq!(old, "quorum --upgrade-from /old/squall --seed=7 --program=/old/squall");
    }
}
