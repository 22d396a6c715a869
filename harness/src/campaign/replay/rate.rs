//! How often the replays of a run reproduced its violation.

use serde::{Deserialize, Serialize};

use super::levels::ReplayLevel;
use crate::codec;
use crate::report::json_output;
use crate::results::versioned_json;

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
