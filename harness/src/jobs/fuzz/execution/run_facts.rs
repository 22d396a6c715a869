//! Reads from the directory of a finished run what a campaign records about the run.

use std::fs::File;
use std::path::Path;

use squall_checker::check::STALL_MS;
use squall_checker::history::History;
use squall_checker::history::mark::{HistoryHeader, SystemIdentity};

use crate::plan::recorded::RecordedPlan;
use crate::report::RunListEntry;
use crate::results::coverage::{self, RunCoverage};
use crate::results::saved_verdict::SavedVerdict;
use crate::results::{self, LATEST};
use crate::stores::program::TestedProgram;

/// Returns the summary from the report of the latest run in `out`.
pub(in crate::jobs::fuzz) fn read_run_summary(out: &Path) -> Option<String> {
    let input = results::open(Path::new(LATEST), out).ok()?;
    Some(RunListEntry::from_run_dir(input.run_dir()?)?.sentence)
}

/// Returns the tested system's release and the coverage of the latest run in `out`, and whether the
/// harness stalled in that run.
pub(in crate::jobs::fuzz) fn read_history_facts(out: &Path) -> Option<(String, RunCoverage, bool)> {
    let input = results::open(Path::new(LATEST), out).ok()?;
    let dir = input.run_dir()?;
    let results = SavedVerdict::from_run_dir(dir)?;
    let history = History::read(File::open(dir.history()).ok()?).ok()?;
    let release = history.header.as_ref().and_then(name_release).unwrap_or_default();
    let has_stalled = history.timeline().worst_stall_ms >= STALL_MS;
    Some((release, RunCoverage::from_run(dir, &history, results.broke_ns), has_stalled))
}

/// Returns a label for the version of the store under test, such as `mystore, build 2d051a78`. The
/// hash covers the store's own programs, which are those in the cluster file's directory.
fn format_build_id(header: &HistoryHeader) -> Option<String> {
    let system = RecordedPlan::from_header(header)?.system.as_ref()?;
    let mut hashes = system.own_commands().program_hashes()?;
    let named = TestedProgram::from_header(header).filter(|it| it.named);
    if let Some(program) = &named
        && !hashes.contains(&program.sha256.as_str())
    {
        hashes.push(&program.sha256);
    }
    (!hashes.is_empty())
        .then(|| format!("{}, build {}", system.name(), coverage::short_hash(&hashes.concat())))
}

/// For example `etcd 3.5.0` or `mystore (version 7)`. Built-in stores have Squall's version.
fn name_release(header: &HistoryHeader) -> Option<String> {
    let SystemIdentity { name, version } = SystemIdentity::from_header(header);
    let Some(version) = version else { return format_build_id(header) };
    let system = RecordedPlan::from_header(header).and_then(|it| it.system.as_ref());
    let has_release_number = system.is_some_and(|it| it.spec().has_release_numbers);
    Some(if has_release_number {
        format!("{name} {version}")
    } else {
        format!("{name} ({version})")
    })
}
