//! The file of checks that a person writes.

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

/// Format of the file.
const FORMAT: u32 = 1;

/// All checks of one file.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Gate {
    squall_gate: u32,
    /// Time after which no run begins.
    #[serde(default)]
    pub(crate) budget_minutes: Option<f64>,
    /// What the checks show, if they are a demo.
    #[serde(default)]
    pub(crate) demo: Option<Demo>,
    #[serde(rename = "check")]
    pub(crate) checks: Vec<Check>,
}

/// A published bug that the checks find.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Demo {
    /// The bug in one sentence.
    pub(crate) about: String,
    /// Where it was published.
    pub(crate) source: String,
    /// How long it takes until all checks are played: `1 minute`.
    pub(crate) takes: String,
    /// What the witness means, for somebody who does not know the database.
    #[serde(default)]
    pub(crate) meaning: Option<String>,
    /// A history of the find, which is judged where the release cannot be had.
    #[serde(default)]
    pub(crate) recorded: Option<PathBuf>,
}

/// Some runs, and what is expected of them.
#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Check {
    /// What it is about, in the summary.
    pub(crate) name: String,
    /// The words after `squall run`.
    #[serde(default)]
    pub(crate) run: String,
    /// A plan file or a run folder whose plan is run again, in place of `run`.
    #[serde(default)]
    pub(crate) plan: Option<PathBuf>,
    /// How often the bug showed that this plan once found: it decides how many runs there are.
    #[serde(default)]
    pub(crate) rate: Option<f64>,
    /// How many, each with another seed.
    #[serde(default)]
    runs: Option<u32>,
    #[serde(default)]
    pub(crate) expect: Expected,
    /// A folder in which programs are looked for first: that of the version to test.
    #[serde(default)]
    pub(crate) programs: Option<PathBuf>,
    /// The program to test.
    #[serde(default)]
    pub(crate) program: Option<PathBuf>,
    /// Another build of Squall that makes the runs, as one with planted bugs.
    #[serde(default)]
    pub(crate) squall: Option<PathBuf>,
    /// The old program, beside which the new one is measured.
    #[serde(default)]
    pub(crate) against: Option<PathBuf>,
    /// Longest outage, of reads or of writes.
    #[serde(default)]
    pub(crate) max_outage_ms: Option<f64>,
    /// Slowest read of a hundred, during the storm.
    #[serde(default)]
    pub(crate) max_read_p99_ms: Option<f64>,
    /// Slowest write of a hundred, during the storm.
    #[serde(default)]
    pub(crate) max_write_p99_ms: Option<f64>,
    /// The same as multiples of what the old program takes.
    #[serde(default)]
    pub(crate) max_outage_ratio: Option<f64>,
    #[serde(default)]
    pub(crate) max_read_p99_ratio: Option<f64>,
    #[serde(default)]
    pub(crate) max_write_p99_ratio: Option<f64>,
}

/// What the runs of a check must come to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Expected {
    /// None of them breaks a promise.
    #[default]
    Valid,
    /// One of them does: a bug that must be found, so that the other checks mean something.
    Invalid,
}

/// Which version a run tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Arm {
    /// The one that may ship.
    New,
    /// The one before: what it does by itself is no fault of the new one.
    Old,
}

/// Runs of a check that does not say how many.
const RUNS_USUAL: u32 = 5;

/// What the options of a check may name, beside faults.
fn words() -> impl Iterator<Item = &'static str> {
    let profiles = PROFILES.iter().map(|profile| profile.name);
    profiles.chain(SYSTEMS.iter().map(|system| system.name))
}

/// Largest gate file.
const BYTES_MAX: u64 = 1 << 20;

/// Most runs of one check.
const RUNS_MAX: u32 = 1_000_000;

impl Gate {
    /// The text of a gate file.
    ///
    /// # Errors
    /// One sentence, if it cannot be read, is too large, or is not UTF-8.
    pub(crate) fn text(path: &Path) -> Result<String, String> {
        read_text(path, BYTES_MAX)
    }

    /// Reads a file whose checks are not played.
    ///
    /// # Errors
    /// One line with the place of what is wrong.
    pub(crate) fn outline(text: &str) -> Result<Gate, String> {
        Written::toml(text).and_then(|written| written.read())
    }

    /// Reads a file.
    ///
    /// # Errors
    /// One line with the place of what is wrong, and the name of the check.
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
    /// Fetches the published releases that it names, so that no run waits for them. They stay in the
    /// cache as long as this process runs.
    ///
    /// # Errors
    /// As [`release::open`].
    pub(crate) fn fetch(&self) -> anyhow::Result<()> {
        let named = self.program.iter().chain(&self.against);
        for word in named.filter(|word| release::looks_like_one(word)) {
            release::open(&word.to_string_lossy())?;
        }
        Ok(())
    }

    /// How many runs there are of each version.
    pub(crate) fn runs(&self) -> u32 {
        let by_rate = self.rate.map(runs_to_see);
        self.runs.or(by_rate).unwrap_or(RUNS_USUAL)
    }

    /// The old program, if runs of it are needed: to compare with, or to see that a restart alone
    /// does no harm.
    pub(crate) fn old(&self) -> Option<PathBuf> {
        self.against.clone().or_else(|| self.upgraded_from())
    }

    /// Whether anything is measured beside the verdict.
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

    /// The program that the nodes run before a rolling upgrade.
    pub(crate) fn upgraded_from(&self) -> Option<PathBuf> {
        let mut words = self.run.split_whitespace();
        let word = words.find(|word| word.starts_with("--upgrade-from"))?;
        word.split_once('=').map(|(_, path)| path).or_else(|| words.next()).map(PathBuf::from)
    }

    /// The words of one run.
    pub(crate) fn words(&self, seed: u64, arm: Arm) -> Vec<String> {
        let mut words: Vec<String> = self.run.split_whitespace().map(str::to_owned).collect();
        if let Some(plan) = self.plan_file() {
            // A new version is started as its cluster file says now.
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

    /// The plan to run again: a file, or that of a run folder.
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
                // A bug may be planted into the other build alone.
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

/// The words without those that plant a bug.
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
