//! Masks a run's secrets while its files go into an archive. The run has done so too, unless it was
//! killed, or a file was too large or not text.

use std::path::Path;

use crate::plan::RunPlan;
use crate::results::EXACT;
use crate::support::codec;
use crate::support::secrets::SecretMask;

/// The files in a node's directory that Squall writes itself, and masks line by line.
const NODE_RECORDS: [&str; 6] =
    ["command.txt", "log.txt", "serving.json", "status.json", "trace.jsonl", "trace.jsonl.gz"];

/// The secrets of a run, as far as their values are known now.
#[derive(Debug, Default)]
pub(crate) struct ArchiveMask {
    in_text: SecretMask,
    /// Only the values that cannot be anything else, so that no verdict or program changes.
    pub(super) in_records: SecretMask,
    /// The secrets that have no value now.
    missing: Vec<String>,
}

impl ArchiveMask {
    pub(crate) fn for_plan(plan: &RunPlan) -> ArchiveMask {
        let Some(settings) = plan.system.file() else { return ArchiveMask::default() };
        let (secrets, missing) = settings.read_available_secrets();
        // What the plan has is stored on purpose, and may also be a word of the history.
        let plan = plan.to_json();
        let is_in_plan = |value: &str| plan.contains(codec::to_json(value).trim_matches('"'));
        let in_records = secrets.declared.only_unmistakable(is_in_plan);
        ArchiveMask { in_text: secrets.in_files, in_records, missing }
    }

    /// Returns the mask for the run's file `name`, or `None` if it goes into the archive as it is.
    pub(super) fn for_file(&self, name: &Path) -> Option<&SecretMask> {
        let extension = name.extension().and_then(|it| it.to_str()).unwrap_or_default();
        let is_plan = ["plan.json", "replay.json"].iter().any(|plan| name == Path::new(plan));
        let mask = if is_plan || name.starts_with(EXACT) || extension == "gz" {
            return None;
        } else if ["json", "jsonl", "html", "svg"].contains(&extension) && !is_left_by_store(name) {
            &self.in_records
        } else {
            &self.in_text
        };
        Some(mask).filter(|mask| !mask.is_empty())
    }

    /// Says why the run's file `name` must stay out of the archive, if it must.
    pub(super) fn reason_to_omit(&self, name: &Path) -> Option<String> {
        if self.missing.is_empty() || !is_left_by_store(name) {
            return None;
        }
        Some(format!("it cannot be masked without the value of {}", self.missing.join(", ")))
    }
}

/// Returns whether a node or a driver has written the run's file `name` by itself.
fn is_left_by_store(name: &Path) -> bool {
    let parts = Vec::from_iter(name.iter().map(|part| part.to_str().unwrap_or_default()));
    match parts[..] {
        ["nodes", _, file] => !NODE_RECORDS.contains(&file),
        ["drivers", file] => !file.ends_with(".log"),
        ["nodes" | "drivers" | "shared", _, ..] => true,
        _ => false,
    }
}
