//! Parses and validates the TOML file that lists the checks of a release gate.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Deserializer, Serialize};

use crate::host::download;
use crate::host::image::is_image_reference;
use crate::plan::RunPlan;
use crate::plan::options::plan::{read_plan, read_text};
use crate::plan::options::run_options::RunOptions;
use crate::stores::cluster_file::setting_table::{ChosenSettings, setting_value_text};
use crate::support::codec::SourceDocument;
use crate::support::parse::typo;
use crate::support::server_url::connection_strings::hide_passwords;
use crate::support::server_url::credentials::take_credentials;
use crate::support::statistics::runs_to_detect_bug;

/// Format version of the gate file.
const FORMAT: u32 = 1;

/// The contents of a gate file.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct GateFile {
    squall_gate: u32,
    /// Time budget, after which no new run starts.
    #[serde(default)]
    pub(crate) budget_minutes: Option<f64>,
    /// Description of the bug, if the file is a demo.
    #[serde(default)]
    pub(crate) demo: Option<BugDemoInfo>,
    #[serde(rename = "check")]
    pub(crate) checks: Vec<GateCheck>,
}

/// Describes the published bug that a demo's checks reproduce.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct BugDemoInfo {
    /// The bug in one sentence.
    pub(crate) about: String,
    /// Reference to the published bug report.
    pub(crate) source: String,
    /// How long the demo takes to run, as text for the user, such as `1 minute`.
    pub(crate) takes: String,
    /// Explanation of the violation that the demo finds, for readers who do not know the database.
    #[serde(default)]
    pub(crate) meaning: Option<String>,
    /// A saved history that shows the bug. The demo checks this file if it cannot download the
    /// affected release.
    #[serde(default)]
    pub(crate) recorded: Option<PathBuf>,
}

/// One `[[check]]` table: a set of runs and their expected result.
#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct GateCheck {
    /// Name of the check in the summary.
    pub(crate) name: String,
    /// Arguments of `squall run`.
    #[serde(default)]
    pub(crate) run: String,
    /// Plan file or run directory whose plan is repeated. `run` may then name the cluster file.
    #[serde(default)]
    pub(crate) plan: Option<PathBuf>,
    /// File with the steps that each run takes.
    #[serde(default)]
    pub(crate) scenario: Option<PathBuf>,
    /// Values for the settings of the cluster file.
    #[serde(default, alias = "set", deserialize_with = "deserialize_settings")]
    pub(crate) settings: ChosenSettings,
    /// Fraction of runs in which the plan reproduced its bug before the fix. The lower it is, the
    /// more runs the check performs.
    #[serde(default)]
    pub(crate) rate: Option<f64>,
    /// Number of runs, each with a different seed.
    #[serde(default)]
    pub(super) runs: Option<u32>,
    #[serde(default)]
    pub(crate) expect: ExpectedVerdict,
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
    /// Limit on the new version's longest outage, as a multiple of the old version's.
    #[serde(default)]
    pub(crate) max_outage_ratio: Option<f64>,
    #[serde(default)]
    pub(crate) max_read_p99_ratio: Option<f64>,
    #[serde(default)]
    pub(crate) max_write_p99_ratio: Option<f64>,
    /// Fewest leader changes, in all conclusive runs together, with which the check is conclusive.
    #[serde(default)]
    pub(crate) min_failovers: Option<u64>,
    /// The same for the writes that were acknowledged during the faults.
    #[serde(default)]
    pub(crate) min_writes_during_faults: Option<u64>,
    /// The messages of the assertions that some conclusive run must have satisfied.
    #[serde(default)]
    pub(crate) sometimes: Vec<String>,
    /// The current cluster file for `plan`, unless `run` names it.
    #[serde(skip)]
    pub(super) cluster_file: Option<PathBuf>,
    /// For a running cluster: `--live` and the options that go with it.
    #[serde(skip)]
    pub(crate) live_args: Vec<String>,
}

fn deserialize_settings<'de, D: Deserializer<'de>>(input: D) -> Result<ChosenSettings, D::Error> {
    let written = serde_json::Map::deserialize(input)?.into_iter();
    let text = |value| setting_value_text(&value).map_err(serde::de::Error::custom);
    written.map(|(name, value)| Ok((name, text(value)?))).collect()
}

/// The verdict that a gate check expects from its runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ExpectedVerdict {
    /// No run has a violation.
    #[default]
    Valid,
    /// At least one run must find a violation. Such a check uses a known bug to prove that the
    /// tests can detect one.
    Invalid,
}

/// Which version a run tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TestedVersion {
    /// The release candidate.
    New,
    /// The previous release, run as a baseline. Its violations do not count against the new
    /// version.
    Old,
}

/// Number of runs of a check that sets neither `runs` nor `rate`.
const RUNS_DEFAULT: u32 = 5;

/// Fewest pairs of runs that give a 95 % confidence interval for the median ratio.
pub(super) const PAIRS_MIN: u32 = 6;

/// Maximum size of a gate file.
const BYTES_MAX: u64 = 1 << 20;

/// Maximum number of runs of one check.
const RUNS_MAX: u32 = 1_000_000;

impl GateFile {
    /// Reads the text of a gate file.
    ///
    /// # Errors
    /// Returns a one-sentence message if the file is unreadable, too large or not UTF-8.
    pub(crate) fn read_source(path: &Path) -> Result<String, String> {
        read_text(path, BYTES_MAX)
    }

    /// Parses a gate file without validating its checks, for callers that will not run them.
    ///
    /// # Errors
    /// Returns a one-line message with the location of the error.
    pub(crate) fn parse_unvalidated(text: &str) -> Result<GateFile, String> {
        SourceDocument::from_toml(text).and_then(|written| written.deserialise())
    }

    /// Parses and validates a gate file.
    ///
    /// # Errors
    /// Returns a one-line message with the location of the error and the name of the check.
    pub(crate) fn from_toml(text: &str) -> Result<GateFile, String> {
        GateFile::from_toml_in(text, Path::new("."))
    }

    /// Like [`GateFile::from_toml`], for a file in the directory `dir`.
    pub(crate) fn from_toml_in(text: &str, dir: &Path) -> Result<GateFile, String> {
        let words = text.split(['\n', '"']).map(str::to_owned);
        GateFile::parse(text, dir).map_err(|error| hide_passwords(error, words))
    }

    fn parse(text: &str, dir: &Path) -> Result<GateFile, String> {
        let mut gate: GateFile = SourceDocument::from_toml(text)
            .and_then(|written| written.deserialise())
            .map_err(|error| {
                let has_one_bracket = text.lines().any(|line| line.trim() == "[check]");
                if has_one_bracket {
                    return "write `[[check]]` with double brackets, because a gate file can have \
                         several checks"
                        .into();
                }
                error
            })?;
        if gate.squall_gate != FORMAT {
            return Err(format!(
                "`squall_gate` is {}, but this version of Squall reads only format {FORMAT}",
                gate.squall_gate
            ));
        }
        for check in &mut gate.checks {
            check.run = check.run.split(' ').map(take_credentials).collect::<Vec<_>>().join(" ");
        }
        if gate.checks.is_empty() {
            return Err("the file has no `[[check]]` table".into());
        }
        for check in &mut gate.checks {
            check.find_cluster_file(dir).and_then(|()| check.validate()).map_err(|why| {
                typo::add_position(text, &check.name, &format!("check `{}`: {why}", check.name))
            })?;
        }
        Ok(gate)
    }
}

impl GateCheck {
    /// Downloads the published releases that the check names, so that no run waits for them. They
    /// stay cached for the lifetime of this process.
    ///
    /// # Errors
    /// Fails if [`download::open_release`] does.
    pub(crate) fn fetch_releases(&self) -> anyhow::Result<()> {
        let upgraded = self.upgrade_from_program();
        let named = self.program.iter().chain(&self.against).chain(&upgraded);
        for program in named.filter(|program| download::is_release_spec(program)) {
            download::open_release(&program.to_string_lossy())?;
        }
        Ok(())
    }

    /// Returns the number of runs per version. An upgrade gets at least one for each variant.
    pub(crate) fn n_runs(&self) -> u32 {
        let by_rate = self.rate.map(runs_to_detect_bug);
        let default = if self.has_ratio_limit() { PAIRS_MIN } else { RUNS_DEFAULT };
        self.runs.or(by_rate).unwrap_or(default).max(self.variants().len() as u32)
    }

    fn has_ratio_limit(&self) -> bool {
        self.max_outage_ratio.or(self.max_read_p99_ratio).or(self.max_write_p99_ratio).is_some()
    }

    /// Returns the old version's executable if the check runs that too. It serves as a performance
    /// baseline or, in an upgrade test, shows that restarts alone cause no violation.
    pub(crate) fn old_version_program(&self) -> Option<PathBuf> {
        self.against.clone().or_else(|| self.upgrade_from_program())
    }

    /// Returns whether the check limits outages or latency.
    pub(crate) fn has_limits(&self) -> bool {
        let limit_ms = self.max_outage_ms.or(self.max_read_p99_ms).or(self.max_write_p99_ms);
        limit_ms.is_some() || self.has_ratio_limit()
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
        if self.against.is_none() && self.has_ratio_limit() {
            return Err(
                "a limit on an outage or latency ratio needs an old version to compare with; add \
                 `against = \"PATH\"`"
                    .into(),
            );
        }
        self.scenario.iter().try_for_each(|path| require_file(path))?;
        let old = self
            .against
            .as_ref()
            .filter(|old| !is_image_reference(old) && !download::is_release_spec(old));
        for path in self.squall.iter().chain(old) {
            require_file(path)?;
        }
        match self.plan_file() {
            Some(plan) => self.validate_saved_plan(&plan).map_err(|why| format!("`plan`: {why:#}")),
            None if self.run.is_empty() && self.scenario.is_none() => {
                Err("either `run` or `plan` is required".into())
            }
            None if matches!(self.run.split_whitespace().next(), Some("squall" | "run")) => {
                Err("`run` must begin with the name of the store; remove the leading `squall run`"
                    .into())
            }
            None => self.validate_run().map_err(|error| {
                let error = format!("{error:#}");
                if self
                    .scenario
                    .as_ref()
                    .is_some_and(|it| error.starts_with(&*it.to_string_lossy()))
                {
                    return error;
                }
                format!("`run`: {}", error.split("; choose from").next().unwrap_or(&error))
            }),
        }
    }

    fn validate_saved_plan(&self, path: &Path) -> anyhow::Result<()> {
        read_plan(path)?;
        // This refuses the options in `run` that would change the plan.
        RunOptions::parse(&self.written_options()?.to_args())?;
        self.validate_plan(&self.run_options_without_downloads(1).planner()?.plan(1)?)
    }

    fn validate_run(&self) -> anyhow::Result<()> {
        let written = self.written_options()?;
        anyhow::ensure!(written.test.seed.is_none(), "pass `--seed` to `squall gate` itself");
        let has_two = self.program.is_some() && written.program.program.is_some();
        anyhow::ensure!(!has_two, "`--program` and the field `program` cannot be used together");
        let mut run = self.run_options_without_downloads(1);
        // The planted bug may exist only in the other Squall build.
        if self.squall.is_some() {
            (run.test.bug, run.upgrade.schema_bug) = (None, false);
        }
        // The versions of an upgrade are checked once `--program` has been applied.
        self.validate_plan(&run.planner()?.plan(1)?)
    }

    fn validate_plan(&self, plan: &RunPlan) -> anyhow::Result<()> {
        let needs_client = self.has_limits() || self.min_writes_during_faults.is_some();
        anyhow::ensure!(
            plan.system.has_client() || !needs_client,
            "limits on outages, latency and writes need a client, but the cluster file has only \
             `[driver]`"
        );
        Ok(())
    }
}

fn require_file(path: &Path) -> Result<(), String> {
    if path.is_file() {
        Ok(())
    } else {
        Err(format!("the file `{}` does not exist", path.display()))
    }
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
    fn a_gate_file_defines_runs_and_expected_verdicts() {
        let gate = GateFile::from_toml(GOOD).expect("it is right");
        assert_eq!(gate.checks.len(), 2);
        assert_eq!((gate.checks[0].n_runs(), gate.checks[0].expect), (5, ExpectedVerdict::Valid));
        assert_eq!(
            gate.checks[1].run_options(7, TestedVersion::New).to_args().join(" "),
            "quorum --seed=7 --faults=storm --r=1 --w=1"
        );
    }

    #[test]
    fn errors_include_the_location_and_a_suggestion() {
        let error =
            |from: &str, to: &str| GateFile::from_toml(&GOOD.replace(from, to)).unwrap_err();
        let typo = error("expect =", "expects =");
        assert!(typo.starts_with("line 11, column 1"), "{typo}");
        assert!(typo.ends_with("unknown field `expects`; did you mean `expect`?"), "{typo}");
        let args = error("--faults leader-hunt", "--faults leader-hund");
        assert!(args.starts_with("line 5, column 22: check `raft survives`: `run`:"), "{args}");
        assert!(args.ends_with("did you mean `leader-hunt`?"), "{args}");
        let flag = error("--faults leader", "--fault leader");
        assert!(flag.ends_with("did you mean `--faults`?"), "{flag}");
        assert!(error("runs = 2", "runs = 0").contains("`runs` must be at least 1"));
        assert!(error("runs = 2", "max_read_p99_ratio = 2").contains("`against"));
        assert!(error("squall_gate = 1", "squall_gate = 9").contains("reads only format 1"));
    }

    #[test]
    fn the_default_runs_can_decide_a_ratio() {
        let check = GateCheck { max_write_p99_ratio: Some(2.0), ..GateCheck::default() };
        assert_eq!((GateCheck::default().n_runs(), check.n_runs()), (5, 6));
    }

    #[test]
    fn a_rare_bug_is_looked_for_often_enough() {
        let check = |rate| GateCheck { rate: Some(rate), ..GateCheck::default() };
        assert_eq!((check(1.0).n_runs(), check(0.5).n_runs(), check(0.1).n_runs()), (1, 5, 29));
    }
}
