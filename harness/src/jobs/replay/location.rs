//! Finds the cluster file's directory for a run that was made elsewhere, or whose directory moved.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::jobs::pack::{ImportedClusterFiles, OmittedFile};
use crate::plan::options::plan::checkout::CheckoutSearch;
use crate::results::CheckInput;
use crate::run::exact::VmRecording;
use crate::stores::cluster_file::ClusterFileSettings;
use crate::stores::cluster_file::location::find_cluster_file;
use crate::support::command_line::SquallCommand;
use crate::support::console::stdout;
use crate::support::exit::usage;
use crate::support::files::parent_of;
use crate::support::server_url::credentials::process_arguments;

/// Maximum number of entries of one directory that are searched for a moved cluster file.
const SEARCHED_ENTRIES_MAX: usize = 500;

/// The `--files` option, shared by the commands that take a saved run.
#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct ClusterDirArgs {
    /// Directory that contains the cluster file's scripts and programs; its commands get it as
    /// `$FILES` [default: the files in the run archive, or the directory of the original run]
    #[arg(long, value_name = "DIR")]
    pub(crate) files: Option<PathBuf>,
}

/// What a command needs from the cluster file's directory.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ClusterDirNeeds {
    /// The user supplies the program or image, so the directory may lack it.
    pub(crate) has_own_program: bool,
    /// The user tests a fix, which is in the current checkout and not in an archive.
    pub(crate) tests_fix: bool,
    /// Nothing is run, so the directory and its files may be missing.
    pub(crate) runs_nothing: bool,
}

impl ClusterDirArgs {
    /// Returns the absolute path of the directory that `$FILES` stands for when `input` is replayed.
    ///
    /// # Errors
    /// A usage error if the directory, or a file that an archive left out, is missing.
    pub(crate) fn find_dir(
        &self,
        settings: &ClusterFileSettings,
        input: &CheckInput,
        needs: ClusterDirNeeds,
    ) -> Result<PathBuf> {
        if let Some(dir) = &self.files {
            let listed = fs::read_dir(dir).and_then(|_| dir.canonicalize());
            return listed.map_err(|error| {
                let hint = "pass the directory that contains the cluster file";
                usage(format!("--files {}: {error}", dir.display()), hint)
            });
        }
        let history = input.history_path();
        let search = CheckoutSearch::new(settings, parent_of(&history));
        let hint = "pass the directory that has the cluster file with `--files DIR`";
        if needs.tests_fix {
            if let Some(dir) = search.current_dir(hint)? {
                return Ok(dir);
            }
            if search.has_other_candidate() && !settings.files.is_dir() {
                return Err(usage(search.describe_doubt(), hint));
            }
        }
        let original = &settings.files;
        let is_readable = fs::read_dir(original).is_ok();
        let Some(imported) = input.run_dir().and_then(ImportedClusterFiles::from_run_dir) else {
            if search.has_other_candidate() && !needs.runs_nothing {
                search.mention_saved_dir();
            }
            if is_readable || needs.runs_nothing {
                return Ok(original.clone());
            }
            return Err(missing_dir_error(settings, input));
        };
        // The original directory also has the files that were not packed.
        let has_fix = needs.tests_fix && settings.cluster_file_path().is_some();
        if is_readable && (has_fix || imported.has_copies_in(original)) {
            return Ok(original.clone());
        }
        if !needs.runs_nothing {
            check_omitted_files(&imported, settings, needs)?;
        }
        Ok(imported.dir)
    }
}

/// Tells the user which files the archive lacks, and fails if the run cannot start without one.
fn check_omitted_files(
    imported: &ImportedClusterFiles,
    settings: &ClusterFileSettings,
    needs: ClusterDirNeeds,
) -> Result<()> {
    // `.` and `..` exist, but not with the files that a mount of them had.
    let is_absent = |file: &&OmittedFile| {
        let is_mount = file.name.file_name().is_none() && !file.name.as_os_str().is_empty();
        (is_mount && !settings.bind_sources().is_empty()) || !imported.dir.join(&file.name).exists()
    };
    let absent: Vec<&OmittedFile> = imported.omitted.iter().filter(is_absent).collect();
    for OmittedFile { name, reason, .. } in &absent {
        stdout::print_note(&format!("the archive lacks {}: {reason}", name.display()));
    }
    let required = absent.iter().filter(|file| file.is_required && !needs.has_own_program);
    let names: Vec<String> = required.map(|file| file.name.display().to_string()).collect();
    if names.is_empty() {
        return Ok(());
    }
    let cluster = &settings.cluster;
    let is_missing = |name: &&String| absent.iter().any(|it| Path::new(name).ends_with(&it.name));
    let program =
        match (cluster.images().iter().find(is_missing), cluster.program.iter().find(is_missing)) {
            (Some(_), _) => ", name the image with `--program IMAGE`",
            (_, Some(_)) => ", name the program with `--program PATH`",
            _ => "",
        };
    Err(usage(
        format!("the run needs files that are not in its archive: {}", names.join(", ")),
        format!(
            "copy them to {} and repeat the command{program}, or pass a complete copy of the \
             cluster file's directory with `--files DIR`",
            imported.dir.display()
        ),
    ))
}

fn missing_dir_error(settings: &ClusterFileSettings, input: &CheckInput) -> anyhow::Error {
    let with_dir = |dir: &Path| current_command_with(|it| it.path_option("--files", dir));
    let mut hint = match find_moved_dir(settings, input) {
        Some(dir) => format!("it seems to have moved; run `{}`", with_dir(&dir)),
        None => format!(
            "pass its new location with `--files DIR`, or copy the cluster file's scripts to the \
             current directory and run `{}`",
            with_dir(Path::new("."))
        ),
    };
    let is_recorded = |run| VmRecording::load(run).is_ok_and(|it| it.is_some());
    if let Some(run) = input.run_dir().filter(|run| is_recorded(run)) {
        let exact = SquallCommand::new("replay").path(run.display_path()).arg("--exact");
        hint += &format!("; the run's recording needs no directory: `{exact}`");
    }
    let dir = settings.files.display();
    usage(format!("the cluster file's directory {dir} is missing or cannot be read"), hint)
}

/// Looks for the run's cluster file around the run, the current directory and the old directory.
fn find_moved_dir(settings: &ClusterFileSettings, input: &CheckInput) -> Option<PathBuf> {
    let history = std::path::absolute(input.history_path()).unwrap_or_default();
    let subdirs = |dir: &Path| {
        let entries = fs::read_dir(dir).into_iter().flatten().flatten();
        entries.take(SEARCHED_ENTRIES_MAX).map(|entry| entry.path())
    };
    let near = std::iter::once(Path::new(".")).chain(history.ancestors()).map(Path::to_owned);
    let parents = [Some(Path::new(".")), settings.files.parent()];
    near.chain(parents.into_iter().flatten().flat_map(subdirs))
        .find(|dir| find_cluster_file(settings, dir).is_some_and(|(_, is_same)| is_same))
}

/// Returns the command that started this process, with the options that `add` appends.
pub(crate) fn current_command_with(
    add: impl FnOnce(SquallCommand) -> SquallCommand,
) -> SquallCommand {
    current_command_without(|_| false, add)
}

/// Like [`current_command_with`], but without the words for which `is_dropped` holds.
pub(crate) fn current_command_without(
    is_dropped: fn(&str) -> bool,
    add: impl FnOnce(SquallCommand) -> SquallCommand,
) -> SquallCommand {
    let words =
        process_arguments().into_iter().skip(1).map(|word| word.to_string_lossy().into_owned());
    let words: Vec<String> = words.filter(|word| !is_dropped(word)).collect();
    let (options, rest) = words.split_at(words.iter().take_while(|word| *word != "--").count());
    let subcommand = SquallCommand::new(options.first().map_or("", String::as_str));
    add(subcommand.args(options.iter().skip(1))).args(rest)
}
