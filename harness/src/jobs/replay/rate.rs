//! How often the replays of a run reproduced its violation.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::levels::ReplayLevel;
use super::original::RunToReplay;
use crate::results::{CheckInput, ownership, versioned_json};
use crate::support::codec;
use crate::support::console::json_output;
use crate::support::console::stdout;
use crate::support::hash::sha256_hex;

/// Name of the field that holds the format version of `rate.json`.
pub(crate) const RATE_FORMAT_FIELD: &str = "squall_rate";

/// A measured reproduction rate, stored as `rate.json` in the run directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MeasuredRate {
    pub(crate) hits: u32,
    pub(crate) runs: u32,
    /// How the faults were replayed for this measurement: for example, at their recorded times or
    /// regenerated from the seed.
    pub(crate) level: Option<ReplayLevel>,
}

impl std::str::FromStr for MeasuredRate {
    type Err = String;

    fn from_str(text: &str) -> Result<MeasuredRate, String> {
        let rate = text
            .split_once('/')
            .and_then(|(hits, runs)| Some((hits.parse::<u32>().ok()?, runs.parse::<u32>().ok()?)));
        let rate = rate.filter(|(hits, runs)| (1..=*runs).contains(hits));
        let (hits, runs) =
            rate.ok_or("expected FAILURES/RUNS with at least one failure, such as 9/20")?;
        Ok(MeasuredRate { hits, runs, level: None })
    }
}

impl MeasuredRate {
    /// Makes this what `--json` prints.
    pub(crate) fn set_as_json_document(&self) {
        json_output::set_document(|| {
            codec::to_pretty_json(&versioned_json::versioned_fields(RATE_FORMAT_FIELD, self))
        });
    }
}

/// The file with the rate of one replay. A rate belongs to the plan that measured it.
pub(crate) struct RateFile {
    path: PathBuf,
    /// Whether the plan is that of the original run, with nothing left out.
    is_of_original: bool,
}

impl RateFile {
    /// A run's directory has the rate of its own plan. Those of other plans are kept in `out`.
    pub(crate) fn locate(original: &RunToReplay, input: &CheckInput, out: &Path) -> RateFile {
        let is_of_original = original.is_original && original.omissions.essential.is_empty();
        if is_of_original && let Some(dir) = input.own_run_dir() {
            return RateFile { path: dir.reproduction_rate_file(), is_of_original };
        }
        // A fix changes the system, and nothing else.
        let plan = &original.plan;
        let load = (&plan.workload, &plan.script, plan.bind, plan.timing.total_ms());
        let faults = (&plan.schedule, plan.system.nodes(), original.omissions.essential.len());
        let name = sha256_hex(codec::to_json(&(load, faults)).as_bytes());
        RateFile { path: out.join(".rates").join(name).with_extension("json"), is_of_original }
    }

    /// Returns a usage error if another file has the name of this one.
    pub(crate) fn ensure_replaceable(&self) -> anyhow::Result<()> {
        ownership::ensure_replaceable(&self.path, "\"hits\"", None)
    }

    pub(crate) fn read(&self) -> Option<MeasuredRate> {
        let rate: Option<MeasuredRate> =
            versioned_json::read(&self.path, RATE_FORMAT_FIELD).ok()?;
        rate.filter(|it| it.hits > 0)
    }

    /// Returns whether Squall has seen this very plan fail: in a replay or, if it is the plan of
    /// the original run and that `has_recorded_violation`, in that run.
    pub(crate) fn is_known_to_fail(&self, has_recorded_violation: bool) -> bool {
        (self.is_of_original && has_recorded_violation) || self.has_recorded_failure()
    }

    fn has_recorded_failure(&self) -> bool {
        let rate = versioned_json::read::<MeasuredRate>(&self.path, RATE_FORMAT_FIELD);
        rate.ok().flatten().is_some_and(|rate| rate.hits > 0 || rate.runs == 0)
    }

    /// Records that the failure has recurred, which measures no rate.
    pub(crate) fn record_failure(&self) {
        self.write(&MeasuredRate { hits: 0, runs: 0, level: None });
    }

    pub(crate) fn record_rate(&self, rate: &MeasuredRate) {
        if self.is_of_original || rate.hits > 0 {
            self.write(rate);
        }
    }

    fn write(&self, rate: &MeasuredRate) {
        let created = self.path.parent().map_or(Ok(()), std::fs::create_dir_all);
        if let Err(error) =
            created.and_then(|()| versioned_json::write(&self.path, RATE_FORMAT_FIELD, rate))
        {
            stdout::print_note(&format!("cannot save the failure rate: {error}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_is_known_to_fail_only_after_a_recorded_violation() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("rate.json");
        let original = RateFile { path: path.clone(), is_of_original: true };
        let translated = RateFile { path, is_of_original: false };
        assert!(original.is_known_to_fail(true));
        assert!(!original.is_known_to_fail(false) && !translated.is_known_to_fail(true));
        original.record_rate(&MeasuredRate { hits: 0, runs: 5, level: None });
        assert!(!original.is_known_to_fail(false));
        translated.record_failure();
        assert!(original.is_known_to_fail(false) && translated.is_known_to_fail(true));
    }
}
