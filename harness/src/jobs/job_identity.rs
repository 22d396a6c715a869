//! Identifies what a job tests and where, so that it resumes only if nothing has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::jobs::pack::{FileRequest, HostMachineInfo, select_files};
use crate::plan::options::run_options::RunOptions;
use crate::stores::program::TestedProgram;
use crate::stores::{SystemPlan, find_program};
use crate::support::hash::{sha256, sha256_hex};

/// The files that tell machines apart. Copies of one virtual machine differ only in the boot ID.
const MACHINE_FILES: [&str; 3] =
    ["/etc/machine-id", "/proc/sys/kernel/hostname", "/proc/sys/kernel/random/boot_id"];

/// The hash of each input of a job, by a name that can be shown to the user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JobIdentity(BTreeMap<String, String>);

impl JobIdentity {
    /// Hashes the job's `options`, this machine, Squall itself, `files`, and the programs, images,
    /// cluster files and scripts of `runs`.
    pub(crate) fn new(options: &str, runs: &[RunOptions], files: Vec<PathBuf>) -> JobIdentity {
        let machine = MACHINE_FILES.map(|path| fs::read_to_string(path).unwrap_or_default());
        let machine = format!("{machine:?} {:?}", HostMachineInfo::current());
        let squall = sha256(Path::new("/proc/self/exe")).unwrap_or_default();
        let mut identity = JobIdentity::from_inputs(runs, files);
        identity.0.extend([
            ("the options".to_owned(), sha256_hex(options)),
            ("the machine".to_owned(), sha256_hex(&machine)),
            ("Squall".to_owned(), squall),
        ]);
        identity
    }

    /// Hashes `files`, and the programs, images, cluster files and scripts of `runs`.
    pub(crate) fn from_inputs(runs: &[RunOptions], files: Vec<PathBuf>) -> JobIdentity {
        let mut hashes = BTreeMap::new();
        let mut files = BTreeSet::from_iter(files);
        for planner in runs.iter().filter_map(|run| run.planner().ok()) {
            let (run, system) = (&planner.options, &planner.store);
            let named = run.program.program.iter().chain(&run.upgrade.upgrade_from);
            let programs = named.map(|path| TestedProgram::from_user_path(path, system));
            // Squall's own build identifies the built-in stores.
            let is_built_in = system.spec().is_built_in;
            let default = (run.program.program.is_none() && !is_built_in)
                .then(|| TestedProgram::default_for(system));
            let programs: Vec<TestedProgram> = programs.chain(default).flatten().collect();
            for program in &programs {
                // The directory of an unpacked image is named after its ID.
                let hash = format!("{} {:?}", program.sha256, program.other_images);
                hashes.insert(input_name(&program.path), hash);
            }
            if let Some(topology) = planner.plan(1).ok().and_then(|plan| plan.topology) {
                *hashes.entry("the topology".into()).or_default() +=
                    &sha256_hex(format!("{topology:?}"));
            }
            files.extend(run.plan.clone());
            files
                .extend(files_of_cluster(system, programs.into_iter().map(|it| it.path).collect()));
        }
        for file in files.iter().filter(|file| file.is_file()) {
            hashes.entry(input_name(file)).or_insert_with(|| sha256(file).unwrap_or_default());
        }
        JobIdentity(hashes)
    }

    /// Returns the names of the inputs that an `earlier` job had too, but with other contents.
    pub(crate) fn modified_since<'a>(&'a self, earlier: &'a JobIdentity) -> Vec<&'a str> {
        let mut names = self.changes_since(earlier);
        names.retain(|name| self.0.contains_key(*name) && earlier.0.contains_key(*name));
        names
    }

    /// Returns the names of the inputs that differ from those of an `earlier` job.
    pub(super) fn changes_since<'a>(&'a self, earlier: &'a JobIdentity) -> Vec<&'a str> {
        let names: BTreeSet<&String> = self.0.keys().chain(earlier.0.keys()).collect();
        let changed = names.into_iter().filter(|name| self.0.get(*name) != earlier.0.get(*name));
        changed.map(String::as_str).collect()
    }
}

/// Names a file from the current directory, so that a job which was copied or moved along with its
/// checkout is compared with the files of that checkout.
fn input_name(path: &Path) -> String {
    let current_dir = std::env::current_dir().unwrap_or_default();
    path.strip_prefix(current_dir).unwrap_or(path).display().to_string()
}

/// Returns a cluster file, the programs of its commands, and the files that these and `programs` use.
fn files_of_cluster(system: &SystemPlan, programs: Vec<PathBuf>) -> Vec<PathBuf> {
    let Some(settings) = system.file() else { return Vec::new() };
    let used =
        select_files(settings, &FileRequest { programs: &programs, ..FileRequest::default() })
            .unwrap_or_default();
    let used = used.files.into_keys().chain(used.omitted.into_iter().map(|file| file.name));
    let mut files = settings.cluster.command_files_and_programs(&settings.files, find_program);
    files.extend(used.map(|name| settings.files.join(name)).chain(settings.cluster_file_path()));
    files
}
