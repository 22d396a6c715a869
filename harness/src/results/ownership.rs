//! Tells Squall's own runs and files from those of the user, by their names and contents.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use anyhow::Result;
use regex::Regex;

use super::saved_verdict::OUTPUT_FILE;
use super::{LATEST, ResultsError, RunDirectory, results_error_to_anyhow};
use crate::support::exit::usage;
use crate::support::files::{DRAFT_PREFIX, is_same_file, names_in, starts_with_signature};

/// The subdirectory of a job for its runs in progress.
pub(crate) const RUNNING: &str = "running";

/// The files of a run that its replay, its check and `squall clean` need.
const ESSENTIAL_NAMES: [&str; 11] = [
    "arguments.json",
    "data-on-server",
    "history.jsonl",
    "machine.json",
    "opened.json",
    "plan.json",
    "program.json",
    "replay.json",
    "resolved.json",
    "upgrade.json",
    "verdict.json",
];

/// The other names that a run, or a later command, records in the run's directory.
const RECORDED_NAMES: [&str; 18] = [
    "clients.log",
    "disks",
    "doctor.json",
    "drivers",
    "exact",
    "examination.json",
    "exchange.txt",
    "files",
    "history.sqh",
    "nodes",
    "pack.json",
    "pcap",
    "rate.json",
    "responses.jsonl",
    "shared",
    "smaller.txt",
    "squall.log",
    ".unconfined",
];

/// The files of a run that each check writes anew.
static REPORT_NAME: LazyLock<Regex> = LazyLock::new(|| {
    whole_name(r"(report|spacetime|witness(-[0-9]+)?)\.(txt|html|json|jsonl|svg|sql)")
});

/// The names that jobs choose in [`RUNNING`].
static UNFINISHED_RUN: LazyLock<Regex> =
    LazyLock::new(|| whole_name(r"[0-9]+|smaller|[a-z-]+-[0-9-]+(\.json)?"));

pub(crate) fn whole_name(pattern: &str) -> Regex {
    Regex::new(&format!("^(?:{pattern})$")).expect("the pattern is valid")
}

fn is_recorded(name: &str) -> bool {
    ESSENTIAL_NAMES.contains(&name) || RECORDED_NAMES.contains(&name)
}

/// Returns whether [`RunDirectory::create`] may have chosen `name`, which then begins with a time.
fn is_name_of_run(name: &str) -> bool {
    let time = chrono::NaiveDateTime::parse_and_remainder(name, super::NAME_TIME_FORMAT);
    time.is_ok_and(|(_, rest)| rest.contains("-seed") && !rest.contains('/'))
}

impl RunDirectory {
    /// Returns whether Squall has made this directory. A user's folder may have a history too, and
    /// even a plan.
    pub(crate) fn is_own(&self) -> bool {
        starts_with_signature(&self.resolved_plan_file(), "\"squall_resolved\"")
            || starts_with_signature(&self.machine_info(), "\"squall_machine\"")
            || starts_with_signature(&self.root.join(super::PACK_MANIFEST_FILE), "\"squall_pack\"")
            || starts_with_signature(&self.plan(), "\"squall_plan\"")
                && (self.nodes().is_dir() || self.is_unpacked() || self.has_generated_name())
    }

    fn has_generated_name(&self) -> bool {
        is_name_of_run(&self.display_path().file_name().unwrap_or_default().to_string_lossy())
    }

    /// Returns whether `path` is one of the run's files that no command can write again.
    pub(crate) fn has_recorded(&self, path: &Path) -> bool {
        let (Ok(path), Ok(root)) = (path.canonicalize(), self.root.canonicalize()) else {
            return false;
        };
        let first = path.strip_prefix(root).ok().and_then(|inside| inside.iter().next());
        first.and_then(|name| name.to_str()).is_some_and(is_recorded)
    }

    /// Returns the files and directories without which the run can still be checked and replayed.
    pub(crate) fn dispensable_files(&self) -> Vec<PathBuf> {
        let mut paths = Vec::new();
        for name in names_in(&self.root) {
            if name != "nodes" && (RECORDED_NAMES.contains(&&*name) || REPORT_NAME.is_match(&name))
            {
                paths.push(self.root.join(name));
            }
        }
        let needs_traces =
            super::saved_verdict::SavedVerdict::from_run_dir(self).is_some_and(|it| {
                it.into_outcome().violations.iter().any(|it| it.key.rule.is_about_traces())
            });
        for node in names_in(&self.nodes()) {
            let dir = self.nodes().join(node);
            let mut names = names_in(&dir);
            names.retain(|name| !(needs_traces && name.starts_with("trace.")));
            paths.extend(names.iter().map(|name| dir.join(name)));
        }
        paths
    }
}

/// Checks that a new run may point `latest` in `out_dir` at itself.
pub(super) fn ensure_latest_is_own(out_dir: &Path) -> Result<(), ResultsError> {
    let path = out_dir.join(LATEST);
    let is_own = match fs::read_link(&path) {
        Ok(target) => {
            is_name_of_run(&target.to_string_lossy()) || RunDirectory::from_path(&path).is_own()
        }
        Err(_) => path.symlink_metadata().is_err(),
    };
    if is_own { Ok(()) } else { Err(ResultsError::Foreign { path, flag: Some("--out") }) }
}

/// Checks that runs can be added to `out_dir`, without creating anything.
///
/// # Errors
/// A usage error otherwise.
pub(crate) fn ensure_runs_can_be_saved(out_dir: &Path) -> Result<()> {
    super::output_folder::ensure_writable(out_dir)?;
    ensure_latest_is_own(out_dir).map_err(results_error_to_anyhow)
}

/// Checks that `path` is free, or a file with Squall's `signature`. `flag` chooses another directory.
///
/// # Errors
/// A usage error that names the file.
pub(crate) fn ensure_replaceable(
    path: &Path,
    signature: &str,
    flag: Option<&'static str>,
) -> Result<()> {
    match path.symlink_metadata() {
        Err(_) => Ok(()),
        // Earlier releases left empty files on a full disk.
        Ok(found) if found.is_file() && found.len() == 0 => Ok(()),
        Ok(found) if found.is_file() && starts_with_signature(path, signature) => Ok(()),
        Ok(_) => Err(foreign_file_error(path, flag)),
    }
}

/// Checks that `output`, a file that the user has named, is none of the command's `inputs`, and
/// nothing that `run` has recorded.
///
/// # Errors
/// A usage error that names the file.
pub(crate) fn ensure_not_input(
    output: &Path,
    inputs: &[PathBuf],
    run: Option<&RunDirectory>,
) -> Result<()> {
    let is_input = output.is_file() && inputs.iter().any(|input| is_same_file(output, input));
    if is_input || run.is_some_and(|run| run.has_recorded(output)) {
        let message = format!("cannot write to `{}`: this command reads it", output.display());
        return Err(usage(message, "choose a different output file"));
    }
    Ok(())
}

pub(crate) fn foreign_file_error(path: &Path, flag: Option<&'static str>) -> anyhow::Error {
    results_error_to_anyhow(ResultsError::Foreign { path: path.to_owned(), flag })
}

/// Removes a directory that Squall made for one run or for several, but leaves what others put there.
pub(super) fn remove_results(dir: &Path) {
    let is_run = RunDirectory::from_path(dir).is_own() || dir.join("nodes").is_dir();
    for name in names_in(dir) {
        let path = dir.join(&name);
        let is_own = if dir.ends_with(RUNNING) {
            UNFINISHED_RUN.is_match(&name)
        } else if is_run {
            is_recorded(&name) || REPORT_NAME.is_match(&name)
        } else {
            name == OUTPUT_FILE || name == LATEST && path.is_symlink()
        };
        if is_own || name.starts_with(DRAFT_PREFIX) {
            remove_file_or_tree(&path);
        } else if (is_name_of_run(&name) || name == LATEST) && !path.is_symlink() {
            // A copy that followed links has a directory `latest`.
            remove_results(&path);
        }
    }
    let _ = fs::remove_dir(dir);
}

/// Follows no link. What cannot be removed only takes space.
pub(crate) fn remove_file_or_tree(path: &Path) {
    let _ = fs::remove_dir_all(path).or_else(|_| fs::remove_file(path));
}
