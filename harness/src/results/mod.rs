//! Defines the layout of a run directory, and creates such directories.
//!
//! ```text
//! DIR/latest -> 20260214T093012Z-quorum-seed7      replaced atomically by every new run
//! DIR/20260214T093012Z-quorum-seed7/
//!   plan.json  resolved.json  doctor.json    the plan, its supported part, machine features
//!   replay.json                              the plan with each fault's actual targets
//!   program.json  machine.json               the program under test, and the machine
//!   arguments.json                           the arguments of `squall run`, for later hints
//!   upgrade.json                             the program that the nodes ran before an upgrade
//!   history.jsonl                            the history: the only input of the checker
//!   history.sqh                              a fast binary copy; checked only if named itself
//!   verdict.json  report.txt                 the check result
//!   report.html  report.json                 the report as a page and as data
//!   witness.txt  witness.jsonl               the evidence, if a rule is violated
//!   witness.sql                              the same as a script, for the `sql` workload
//!   squall.log                               the harness's own log
//!   drivers/  shared/                        the output of `[driver]` commands, and their `$SHARED`
//!   clients.log                              stderr of a cluster file's client programs
//!   exchange.txt                             the requests and responses before the workload
//!   responses.jsonl                          the responses of `[http]`, `[tcp]` or `[command]`
//!   nodes/n1/{data/, log.txt, trace.jsonl, command.txt}   `squall fuzz` packs data and trace
//!   nodes/n1/status.json                     the node's status when a violation stopped the run
//! ```
//!
//! A run directory is never reused: its name is claimed with `mkdir`, which fails if it exists, so
//! two runs that start in the same second cannot share one. The check results and reports can be
//! regenerated from the history.

use std::cmp::Reverse;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use chrono::{DateTime, Utc};
use flate2::read::MultiGzDecoder;

pub(crate) use self::error::ResultsError;
pub(crate) use self::error::results_error_to_anyhow;
pub(crate) use self::external::{count_jepsen_runs, history_files};
pub(crate) use self::input::{CheckInput, STANDARD_INPUT, open};
pub(crate) use self::output_folder::OutputFolder;
pub(crate) use self::page::{DiagramFiles, RenderedReport};
pub(crate) use self::store::CheckResultFiles;
use crate::support::files::{DRAFT_PREFIX, names_in};

mod arguments;
pub(crate) mod coverage;
mod error;
pub(crate) mod exit_notes;
mod external;
pub(crate) mod failure_id;
pub(crate) mod failure_key;
pub(crate) mod fault_family;
pub(crate) mod inconclusive;
mod input;
pub(crate) mod output_folder;
pub(crate) mod ownership;
mod page;
mod relocate;
pub(crate) mod run_outcome;
pub(crate) mod saved_verdict;
mod sparse;
mod store;
pub(crate) mod symptom;
#[cfg(test)]
mod tests;
pub(crate) mod typed_failure_name;
pub(crate) mod unverified;
pub(crate) mod versioned_json;

/// Name of the file beside the history that has the responses of its operations.
pub(crate) const RESPONSES_FILE: &str = "responses.jsonl";

/// Name of the symbolic link to the newest run in a results directory.
pub(crate) const LATEST: &str = "latest";

/// Name of the subdirectory of a run that holds its deterministic recording.
pub(crate) const EXACT: &str = "exact";

/// Maximum number of directory names to try. Names collide only if runs of the same system and seed
/// start in the same second, so more collisions indicate a bug.
const NAME_ATTEMPTS: u32 = 100;

/// The start of a run's name.
const NAME_TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";

/// Maximum characters of a name used in a directory name; file names are limited to 255 bytes.
const NAME_CHARS_MAX: usize = 80;

/// The directory of one run. Its methods return the paths of the run's files, and access the disk
/// only where documented.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RunDirectory {
    root: PathBuf,
}

/// File name of the manifest of an archive, inside its run directory.
pub(crate) const PACK_MANIFEST_FILE: &str = "pack.json";

/// The file in which this process tells its job the name of its run directory.
static NAME_FILE: OnceLock<PathBuf> = OnceLock::new();

pub(crate) fn write_name_of_run_to(file: &Path) {
    NAME_FILE.get_or_init(|| file.to_owned());
}

impl RunDirectory {
    /// Returns whether the run was unpacked from an archive, and so may be someone else's.
    pub(crate) fn is_unpacked(&self) -> bool {
        self.root.join(PACK_MANIFEST_FILE).is_file()
    }

    /// Returns the path of an empty file that exists while the run has data on a running server.
    pub(crate) fn live_data_marker(&self) -> PathBuf {
        self.root.join("data-on-server")
    }

    /// Returns the runs in or below `dir`.
    pub(crate) fn find_all(dir: &Path) -> Vec<RunDirectory> {
        let run = RunDirectory::from_path(dir);
        if run.plan().is_file() {
            return vec![run];
        }
        let entries = fs::read_dir(dir).into_iter().flatten().flatten();
        let dirs = entries.filter(|entry| entry.file_type().is_ok_and(|it| it.is_dir()));
        dirs.flat_map(|entry| RunDirectory::find_all(&entry.path())).collect()
    }

    /// Returns the user's own runs in or below `dir` that still have data on a running server.
    pub(crate) fn find_with_live_data(dir: &Path) -> Vec<RunDirectory> {
        let all = RunDirectory::find_all(dir).into_iter();
        all.filter(|run| run.live_data_marker().exists() && !run.is_unpacked()).collect()
    }

    /// Deletes the numbered subdirectories of `dir`, unless `squall clean` still needs a run in them.
    pub(crate) fn remove_numbered_unless_needed(dir: &Path) {
        for name in names_in(dir).iter().filter(|name| name.parse::<u32>().is_ok()) {
            if RunDirectory::find_with_live_data(&dir.join(name)).is_empty() {
                let _ = fs::remove_dir_all(dir.join(name));
            }
        }
    }

    /// Creates the directory `<UTC time>-<system>-seed<seed>[-k]` in `out_dir`, which is created if
    /// needed, and points `latest` at it.
    ///
    /// Call this before entering the sandbox, in which only the new directory is writable.
    ///
    /// # Errors
    /// [`ResultsError::NotWritable`] if the directory cannot be created in `out_dir`,
    /// [`ResultsError::Foreign`] if `latest` is not Squall's link, or
    /// [`ResultsError::Io`] for a full or failing disk. A failure to replace `latest` (for example,
    /// on a file system without symbolic links) is only logged, because the link is just a
    /// convenience.
    pub(crate) fn create(
        out_dir: &Path,
        system: &str,
        seed: u64,
    ) -> Result<RunDirectory, ResultsError> {
        let run_dir = RunDirectory::create_with_start_time(out_dir, system, seed, Utc::now())?;
        if let Some(file) = NAME_FILE.get() {
            let name = run_dir.root.file_name().unwrap_or_default();
            fs::write(file, name.as_encoded_bytes())
                .map_err(|cause| ResultsError::new(file, cause))?;
        }
        Ok(run_dir)
    }

    fn create_with_start_time(
        out_dir: &Path,
        system: &str,
        seed: u64,
        started: DateTime<Utc>,
    ) -> Result<RunDirectory, ResultsError> {
        ownership::ensure_latest_is_own(out_dir)?;
        fs::create_dir_all(out_dir).map_err(|cause| ResultsError::new(out_dir, cause))?;
        let name = format!(
            "{}-{}-seed{seed}",
            started.format(NAME_TIME_FORMAT),
            sanitize_file_name(system)
        );
        let root = create_unique_dir(out_dir, &name)?;
        let run_dir = RunDirectory { root };
        fs::create_dir(run_dir.nodes())
            .map_err(|cause| ResultsError::new(&run_dir.nodes(), cause))?;
        if let Err(error) = run_dir.update_latest_link(out_dir) {
            tracing::warn!(
                %error, "cannot update the `latest` link; it still points to an older run"
            );
        }
        Ok(run_dir)
    }

    /// Points `out_dir/latest` at this directory. The link is replaced atomically by a rename.
    fn update_latest_link(&self, out_dir: &Path) -> io::Result<()> {
        let Some(name) = self.root.file_name() else { return Ok(()) };
        // The run's name is unique, so no two runs use the same temporary link.
        let temp_link = out_dir.join(format!("{DRAFT_PREFIX}{}", name.to_string_lossy()));
        std::os::unix::fs::symlink(name, &temp_link)?;
        fs::rename(&temp_link, out_dir.join(LATEST)).inspect_err(|_| {
            // Best effort: the error that matters is the rename's.
            let _ = fs::remove_file(&temp_link);
        })
    }

    /// Removes the directory of a run that never started, and points `latest` at the previous run.
    pub(crate) fn discard(&self) {
        // Best effort: at worst this leaves an empty directory and a link that the next run
        // replaces.
        let _ = fs::remove_dir_all(&self.root);
        let Some(out_dir) = self.root.parent() else { return };
        if fs::canonicalize(out_dir.join(LATEST)).is_ok() {
            return;
        }
        let _ = match RunDirectory::find_newest(out_dir, RunDirectory::is_own) {
            Some(previous) => previous.update_latest_link(out_dir),
            None => fs::remove_file(out_dir.join(LATEST)),
        };
    }

    /// Returns the newest run in `out_dir` that satisfies `predicate`.
    pub(crate) fn find_newest(
        out_dir: &Path,
        predicate: impl Fn(&RunDirectory) -> bool,
    ) -> Option<RunDirectory> {
        let entries = fs::read_dir(out_dir).into_iter().flatten().flatten();
        let dirs = entries.filter(|entry| entry.file_name() != LATEST);
        let mut runs: Vec<RunDirectory> =
            dirs.map(|entry| RunDirectory::from_path(entry.path())).collect();
        // Directory names begin with the run's start time.
        runs.sort_by_key(|run| Reverse(run.name()));
        runs.into_iter().find(predicate)
    }

    /// Frees the disk space that nodes preallocated but did not use. Call it after they have
    /// exited.
    pub(crate) fn free_preallocated_space(&self) {
        if let Err(error) = sparse::punch_holes(&self.nodes()) {
            tracing::debug!(
                %error,
                "cannot free the unused disk space that the nodes preallocated for their files"
            );
        }
    }

    /// Creates a run directory at `path` instead of generating a name for it. Does not update the
    /// `latest` link.
    ///
    /// # Errors
    /// [`ResultsError::NotWritable`] if the directory exists or cannot be created, or
    /// [`ResultsError::Io`] for a full or failing disk.
    #[cfg(test)]
    pub(crate) fn create_at_path(path: &Path) -> Result<RunDirectory, ResultsError> {
        fs::create_dir(path).map_err(|cause| ResultsError::new(path, cause))?;
        let run_dir = RunDirectory { root: path.to_path_buf() };
        fs::create_dir(run_dir.nodes())
            .map_err(|cause| ResultsError::new(&run_dir.nodes(), cause))?;
        Ok(run_dir)
    }

    /// Creates the directory `name` in `out_dir` for an imported run, adding a suffix such as `-2`
    /// if the name is taken. Does not update the `latest` link.
    pub(crate) fn create_for_import(
        out_dir: &Path,
        name: &str,
    ) -> Result<RunDirectory, ResultsError> {
        fs::create_dir_all(out_dir).map_err(|cause| ResultsError::new(out_dir, cause))?;
        Ok(RunDirectory { root: create_unique_dir(out_dir, &sanitize_file_name(name))? })
    }

    /// Wraps an existing run directory without checking that it exists. For example, the process
    /// inside the sandbox receives the path from its parent.
    pub(crate) fn from_path(root: impl Into<PathBuf>) -> RunDirectory {
        RunDirectory { root: root.into() }
    }

    /// Returns the path of the run directory.
    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the last component of the path, which is the run's name.
    pub(crate) fn name(&self) -> String {
        self.root.file_name().unwrap_or(self.root.as_os_str()).to_string_lossy().into_owned()
    }

    /// Returns the path to show in suggested commands. It resolves `latest`, which the next run
    /// changes.
    pub(crate) fn display_path(&self) -> PathBuf {
        // If the run was opened as `DIR/latest`, use the link's target.
        let own_name = fs::read_link(&self.root).ok().filter(|name| name.components().count() == 1);
        let path =
            own_name.map_or_else(|| self.root.clone(), |name| self.root.with_file_name(name));
        path.strip_prefix("./").map(Path::to_path_buf).unwrap_or(path)
    }

    /// Returns the path of one of this run's files for use in suggested commands, such as
    /// `DIR/RUN/witness.txt`. The `latest` link is resolved, because the next run changes it.
    pub(crate) fn display_path_of(&self, file: &Path) -> PathBuf {
        file.strip_prefix(&self.root)
            .map_or_else(|_| file.to_path_buf(), |inside| self.display_path().join(inside))
    }

    /// Path of `plan.json`, the test plan. It is determined by the Squall version, the options and
    /// the seed.
    pub(crate) fn plan(&self) -> PathBuf {
        self.root.join("plan.json")
    }

    /// Path of the directory that holds the recording for deterministic replay. Only runs in an
    /// emulated machine have one.
    pub(crate) fn replay_recording_dir(&self) -> PathBuf {
        self.root.join(EXACT)
    }

    /// Path of `replay.json`, a copy of the plan that names the nodes each fault actually hit.
    /// Rerunning it injects the faults into the same nodes.
    pub(crate) fn replay_plan_file(&self) -> PathBuf {
        self.root.join("replay.json")
    }

    /// Path of `resolved.json`, the plan adapted to this machine and the system under test. It
    /// omits what they do not support, and names the fault injection back ends that were chosen.
    pub(crate) fn resolved_plan_file(&self) -> PathBuf {
        self.root.join("resolved.json")
    }

    /// Path of `program.json`, the version and hash of the program under test.
    pub(crate) fn program_info_file(&self) -> PathBuf {
        self.root.join("program.json")
    }

    /// Path of `machine.json`, the properties of the machine that can affect the result.
    pub(crate) fn machine_info(&self) -> PathBuf {
        self.root.join("machine.json")
    }

    /// Path of `rate.json`, the violation's reproduction rate as measured by `squall replay`.
    pub(crate) fn reproduction_rate_file(&self) -> PathBuf {
        self.root.join("rate.json")
    }

    /// Path of `upgrade.json`, which names the old program in a rolling upgrade.
    pub(crate) fn upgrade_info_file(&self) -> PathBuf {
        self.root.join("upgrade.json")
    }

    /// Path of the `pcap` directory, with one packet capture per node and one for the clients.
    pub(crate) fn pcap_dir(&self) -> PathBuf {
        self.root.join("pcap")
    }

    /// Path of `clients.log`, the standard error of a cluster file's client programs.
    pub(crate) fn client_log(&self) -> PathBuf {
        self.root.join("clients.log")
    }

    /// Path of `exchange.txt`, the requests and responses of the opening exchange.
    pub(crate) fn exchange_transcript(&self) -> PathBuf {
        self.root.join("exchange.txt")
    }

    /// Path of the file with a `SavedResponse` for each operation.
    pub(crate) fn responses(&self) -> PathBuf {
        self.root.join(RESPONSES_FILE)
    }

    /// Returns the directory with the output of the drivers.
    pub(crate) fn driver_logs(&self) -> PathBuf {
        self.root().join("drivers")
    }

    /// Returns the directory in which drivers keep their own files.
    pub(crate) fn shared(&self) -> PathBuf {
        self.root().join("shared")
    }

    /// Path of `examination.json`, the result of the client self-test.
    pub(crate) fn client_self_test_file(&self) -> PathBuf {
        self.root.join("examination.json")
    }

    /// Path of `doctor.json`, the findings of `squall doctor` at the start of the run.
    pub(crate) fn doctor_report(&self) -> PathBuf {
        self.root.join("doctor.json")
    }

    /// Path of `history.jsonl`, the run's history.
    pub(crate) fn history(&self) -> PathBuf {
        self.root.join("history.jsonl")
    }

    /// Path of `history.sqh`, the history in binary form. It is missing if it could not be written.
    pub(crate) fn binary_history(&self) -> PathBuf {
        self.root.join("history.sqh")
    }

    /// Path of `verdict.json`, the machine-readable check result.
    pub(crate) fn verdict(&self) -> PathBuf {
        self.root.join("verdict.json")
    }

    /// Path of `witness.txt`, the counterexample as text. It exists only after a violation.
    pub(crate) fn witness_text(&self) -> PathBuf {
        self.root.join("witness.txt")
    }

    /// Path of `witness.svg`, the counterexample as a diagram. It exists only after a violation.
    pub(crate) fn witness_picture(&self) -> PathBuf {
        self.root.join("witness.svg")
    }

    /// Path of `witness.html`, the page with the counterexample. It exists only after a violation.
    pub(crate) fn witness_page(&self) -> PathBuf {
        self.root.join("witness.html")
    }

    /// Path of the diagram of a violation other than the verdict's, by its index in the outcome.
    pub(crate) fn violation_diagram(&self, index: usize) -> PathBuf {
        self.root.join(format!("witness-{}.svg", index + 1))
    }

    /// Path of `spacetime.svg`, the message diagram. It exists only after a trace rule violation.
    pub(crate) fn spacetime_picture(&self) -> PathBuf {
        self.root.join("spacetime.svg")
    }

    /// Path of `spacetime.html`, the page with the message diagram, after a trace rule violation.
    pub(crate) fn spacetime_page(&self) -> PathBuf {
        self.root.join("spacetime.html")
    }

    /// Path of `witness.jsonl`, the counterexample as a checkable history, after a violation.
    pub(crate) fn witness_history(&self) -> PathBuf {
        self.root.join("witness.jsonl")
    }

    /// Path of `witness.sql`, the counterexample as a script, after a violation of SQL transactions.
    pub(crate) fn witness_sql(&self) -> PathBuf {
        self.root.join("witness.sql")
    }

    /// Path of `report.txt`, the check result and all statistics as text.
    pub(crate) fn report(&self) -> PathBuf {
        self.root.join("report.txt")
    }

    /// Path of `report.html`, the report as a web page.
    pub(crate) fn report_page(&self) -> PathBuf {
        self.root.join("report.html")
    }

    /// Path of `report.json`, the machine-readable content of `report.html`.
    pub(crate) fn report_data(&self) -> PathBuf {
        self.root.join("report.json")
    }

    /// Path of `squall.log`, the harness's own log.
    pub(crate) fn log(&self) -> PathBuf {
        self.root.join("squall.log")
    }

    /// Path of the directory that contains all node directories.
    pub(crate) fn nodes(&self) -> PathBuf {
        self.root.join("nodes")
    }

    /// Path of the backing store of a node's disk. It exists only during a run with disk faults.
    pub(crate) fn disk_dir(&self, node: &str) -> PathBuf {
        self.disks_dir().join(sanitize_file_name(node))
    }

    /// Path of the directory with all disk backing stores. It is removed after the run, because the
    /// nodes' data directories have the same contents.
    pub(crate) fn disks_dir(&self) -> PathBuf {
        self.root.join("disks")
    }

    /// Returns the directory of the node `id`.
    pub(crate) fn node(&self, id: &str) -> NodeDirectory {
        NodeDirectory { root: self.nodes().join(sanitize_file_name(id)) }
    }
}

/// One node's subdirectory of a run directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeDirectory {
    root: PathBuf,
}

impl NodeDirectory {
    /// Creates the node's directory and its data directory.
    ///
    /// # Errors
    /// As for [`RunDirectory::create`].
    pub(crate) fn create(&self) -> Result<(), ResultsError> {
        fs::create_dir_all(self.data()).map_err(|cause| ResultsError::new(&self.data(), cause))
    }

    /// Returns the path of the node's directory.
    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// Path of the node's data directory, the only part that disk faults may affect.
    pub(crate) fn data(&self) -> PathBuf {
        self.root.join("data")
    }

    /// Path of `log.txt`, the node's stdout and stderr with timestamps added by the harness.
    pub(crate) fn log(&self) -> PathBuf {
        self.root.join("log.txt")
    }

    /// Path of `trace.jsonl`, the event trace that the node writes.
    pub(crate) fn trace(&self) -> PathBuf {
        self.root.join("trace.jsonl")
    }

    /// Opens the node's trace, or its gzipped form if a fuzzing campaign has compressed it.
    ///
    /// # Errors
    /// The error for the uncompressed file, if neither can be opened.
    pub(crate) fn open_trace(&self) -> io::Result<Box<dyn io::Read + Send>> {
        match fs::File::open(self.trace()) {
            Ok(file) => Ok(Box::new(file)),
            Err(error) => match fs::File::open(self.trace().with_extension("jsonl.gz")) {
                Ok(file) => Ok(Box::new(MultiGzDecoder::new(file))),
                Err(_) => Err(error),
            },
        }
    }

    /// Path of `status.json`, the node's status. It exists only if a violation stopped the run.
    pub(crate) fn status(&self) -> PathBuf {
        self.root.join("status.json")
    }

    /// Path of `command.txt`, the command line that starts the node.
    pub(crate) fn command(&self) -> PathBuf {
        self.root.join("command.txt")
    }

    /// Path of `serving.json`, which identifies the process that listened for clients on this node.
    pub(crate) fn server_process_file(&self) -> PathBuf {
        self.root.join("serving.json")
    }
}

/// Creates the first of `name`, `name-2`, `name-3`, … that does not exist, and returns its path.
fn create_unique_dir(out_dir: &Path, name: &str) -> Result<PathBuf, ResultsError> {
    let mut path = out_dir.join(name);
    for attempt in 2..=NAME_ATTEMPTS {
        match fs::create_dir(&path) {
            Ok(()) => return Ok(path),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                path = out_dir.join(format!("{name}-{attempt}"))
            }
            Err(cause) => return Err(ResultsError::new(&path, cause)),
        }
    }
    fs::create_dir(&path).map_err(|cause| ResultsError::new(&path, cause))?;
    Ok(path)
}

/// Converts `text` to a safe path component, replacing all but letters, digits, `.`, `_` and `-`
/// with `-`. The result is never empty, `.` or `..`, because the name may come from an untrusted
/// plan.
fn sanitize_file_name(text: &str) -> String {
    let kept: String = text
        .chars()
        .take(NAME_CHARS_MAX)
        .map(|char| {
            if char.is_ascii_alphanumeric() || matches!(char, '.' | '_' | '-') { char } else { '-' }
        })
        .collect();
    if kept.starts_with('.') || kept.is_empty() { format!("_{kept}") } else { kept }
}
