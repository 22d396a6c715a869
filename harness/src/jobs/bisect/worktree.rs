//! Checks out and builds revisions in a separate git worktree, leaving the user's checkout
//! untouched.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use rustix::process::Signal;

use crate::host::runner::{ProcessPolicy, RunningCommand, TRANSFER_TIMEOUT, run_tool};
use crate::host::supervise::SignalReceiver;
use crate::results::OutputFolder;
use crate::stores::SystemPlan;
use crate::stores::cluster_file::ClusterFileSettings;
use crate::stores::cluster_file::location::{move_cluster_dir, rebase_path};
use crate::stores::program::TestedProgram;
use crate::support::exit::usage;

/// The name of the worktree in the output folder.
pub(super) const TREE: &str = "tree";

const BUILD_LOG_BYTES_MAX: u64 = 64 << 20;

const BUILD_TIMEOUT: Duration = Duration::from_secs(6 * 60 * 60);

/// Time between SIGTERM and SIGKILL for an interrupted build.
const BUILD_STOP_GRACE: Duration = Duration::from_secs(5);

/// Paths that are searched for the built binary if `--program` is not given.
const DEFAULT_PROGRAM_PATHS: [&str; 3] =
    ["bin/etcd", "target/release/squall", "target/debug/squall"];

/// A commit's hash and subject line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct GitRevision {
    pub(crate) hash: String,
    pub(crate) subject: String,
}

/// The result of building a revision.
pub(crate) enum BuildOutcome {
    /// The build produced this binary.
    Program(Box<TestedProgram>),
    /// The store consists of files next to its cluster file, and this system uses the revision's.
    Files(Box<SystemPlan>),
    /// The revision cannot be tested, for this reason.
    Failed(String),
    /// The user interrupted the build.
    Interrupted,
}

/// A temporary git worktree for builds, removed on drop.
pub(crate) struct BuildWorktree<'a> {
    folder: &'a OutputFolder,
    repository: PathBuf,
    root: PathBuf,
    /// File that receives the output of the builds.
    log: PathBuf,
    build: String,
    program: Option<PathBuf>,
}

impl<'folder> BuildWorktree<'folder> {
    /// Creates an empty, detached worktree in `folder`.
    ///
    /// # Errors
    /// If git fails.
    pub(crate) fn create(
        repository: &Path,
        folder: &'folder OutputFolder,
        build: &str,
        program: Option<&Path>,
    ) -> Result<Self> {
        let root = folder.create_dir(TREE)?.canonicalize();
        // Only the log of an earlier bisection is replaced.
        let log = match folder.ensure_available(&["build.txt"]) {
            Ok(()) => "build.txt".to_owned(),
            Err(_) => folder.free_name("build", ".txt"),
        };
        let tree = BuildWorktree {
            folder,
            repository: repository.to_owned(),
            root: root.context("cannot resolve the path of the git worktree")?,
            log: folder.claim_file(&log)?,
            build: build.to_owned(),
            program: program.map(Path::to_owned),
        };
        // Remove a worktree that a killed bisection left behind.
        tree.remove();
        let root = tree.root.as_os_str();
        run_git(
            repository,
            ["worktree", "add", "--detach", "--no-checkout"].map(OsStr::new),
            [root],
        )?;
        Ok(tree)
    }

    /// Checks out `revision` and builds it.
    ///
    /// # Errors
    /// If git fails or the build cannot be started.
    pub(crate) fn build(
        &self,
        revision: &GitRevision,
        system: &SystemPlan,
        signals: &SignalReceiver,
    ) -> Result<BuildOutcome> {
        let hash = OsStr::new(&revision.hash);
        run_git(
            &self.root,
            ["checkout", "--quiet", "--force", "--detach"].map(OsStr::new),
            [hash],
        )?;
        File::create(&self.log).context("cannot create the build log")?;
        let log =
            File::options().append(true).open(&self.log).context("cannot open the build log")?;
        let mut build = Command::new("sh");
        build
            .args(["-c", &self.build])
            .current_dir(&self.root)
            .stdin(Stdio::null())
            .stdout(log.try_clone().context("cannot redirect the build's output to the build log")?)
            .stderr(log);
        // A build may start a server that later builds use, such as a compiler cache.
        let mut build = RunningCommand::spawn(&mut build, ProcessPolicy::KeepBackground)
            .context("cannot start the build command")?;
        let mut is_interrupted = false;
        let ended = build.finish_while(BUILD_TIMEOUT, || {
            // A failed build explains itself at the end.
            if fs::metadata(&self.log).is_ok_and(|it| it.len() > BUILD_LOG_BYTES_MAX) {
                fs::write(&self.log, "[squall: the earlier output was discarded]\n")?;
            }
            is_interrupted = signals.drain_termination_signals()? > 0;
            if is_interrupted { bail!("interrupted") } else { Ok(()) }
        });
        if is_interrupted {
            build.signal_group(Signal::TERM);
            let _ = build.finish_blocking(BUILD_STOP_GRACE);
            build.signal_group(Signal::KILL);
            return Ok(BuildOutcome::Interrupted);
        }
        if !ended.context("the build command")?.success() {
            let output_text = fs::read_to_string(&self.log).unwrap_or_default();
            let last =
                output_text.lines().rev().find(|line| !line.trim().is_empty()).unwrap_or_default();
            return Ok(BuildOutcome::Failed(format!("the build failed: {}", last.trim())));
        }
        let program =
            self.find_program().and_then(|path| TestedProgram::from_user_path(&path, system));
        let outcome = match (program, self.cluster_dir_in_tree(system)) {
            (Err(_), Some((settings, dir))) => use_files_in(&dir, settings),
            (program, _) => program.map(Box::new).map(BuildOutcome::Program),
        };
        Ok(outcome.unwrap_or_else(|error| BuildOutcome::Failed(format!("{error:#}"))))
    }

    /// Returns the cluster file and its directory in the worktree, if the nodes start from files in
    /// the repository and `--program` names no other.
    fn cluster_dir_in_tree<'a>(
        &self,
        system: &'a SystemPlan,
    ) -> Option<(&'a ClusterFileSettings, PathBuf)> {
        let settings = system.file()?;
        let top =
            run_git(&self.repository, ["rev-parse", "--show-toplevel"].map(OsStr::new), []).ok()?;
        let (top, files) =
            (Path::new(top.trim_end_matches('\n')), settings.files.canonicalize().ok()?);
        let is_named = |file: &PathBuf| {
            self.program
                .as_ref()
                .is_none_or(|it| top.join(it).canonicalize().ok() == file.canonicalize().ok())
        };
        let dir = self.root.join(files.strip_prefix(top).ok()?);
        settings.node_files().iter().any(is_named).then_some((settings, dir))
    }

    fn find_program(&self) -> Result<PathBuf> {
        if let Some(named) = &self.program {
            return Ok(self.root.join(named));
        }
        let built = |path: &PathBuf| fs::metadata(path).and_then(|data| data.modified()).ok();
        let candidates = DEFAULT_PROGRAM_PATHS.iter().map(|path| self.root.join(path));
        let newest = candidates.filter(|path| path.is_file()).max_by_key(built);
        newest.ok_or_else(|| {
            anyhow!(
                "the build produced none of {}; specify the built program with `--program`",
                DEFAULT_PROGRAM_PATHS.join(", ")
            )
        })
    }

    fn remove(&self) {
        // Best effort: `git worktree prune` cleans up if the directory is already gone.
        let root = self.root.as_os_str();
        let _ =
            run_git(&self.repository, ["worktree", "remove", "--force"].map(OsStr::new), [root]);
        let _ = fs::remove_dir_all(&self.root);
        let _ = run_git(&self.repository, ["worktree", "prune"].map(OsStr::new), []);
    }
}

impl Drop for BuildWorktree<'_> {
    fn drop(&mut self) {
        self.remove();
        self.folder.remove(TREE);
    }
}

/// Moves the cluster file to `dir`. Helpers that the revision lacks, such as a client, are copied
/// there. The store's own files are not, since that would test another revision.
fn use_files_in(dir: &Path, settings: &ClusterFileSettings) -> Result<BuildOutcome> {
    let (node_files, mut moved) = (settings.node_files(), settings.clone());
    for file in node_files.iter().chain(&settings.cluster.command_files(&settings.files)) {
        let copy = rebase_path(file, &settings.files, dir);
        if !copy.exists() && node_files.contains(file) {
            bail!("the revision has no {}", file.strip_prefix(&settings.files)?.display());
        } else if !copy.exists() {
            fs::create_dir_all(copy.parent().unwrap_or(dir))
                .and_then(|()| fs::copy(file, &copy))?;
        }
    }
    move_cluster_dir(&mut moved, dir);
    // Env files are rarely in the repository.
    moved.cluster.keep_env_files_in(&settings.files);
    Ok(BuildOutcome::Files(Box::new(moved.into())))
}

/// Lists the revisions from `good` to `bad`, oldest first. Only first parents are followed.
///
/// # Errors
/// A usage error if a revision is unknown or `bad` does not come after `good`.
pub(crate) fn list_revisions(repository: &Path, good: &str, bad: &str) -> Result<Vec<GitRevision>> {
    for (flag, name) in [("--good", good), ("--bad", bad)] {
        let commit = format!("{name}^{{commit}}");
        let args = ["rev-parse", "--verify", "--quiet", "--end-of-options"].map(OsStr::new);
        run_git(repository, args, [OsStr::new(&commit)]).map_err(|error| {
            usage(format!("{flag} {name}: unknown revision"), format!("{error:#}"))
        })?;
    }
    let range = format!("{good}..{bad}");
    let args = ["log", "--first-parent", "--reverse", "--format=%H %s", "--end-of-options"];
    let log = run_git(repository, args.map(OsStr::new), [OsStr::new(&range)])?;
    let revision = |line: &str| {
        let (hash, subject) = line.split_once(' ').unwrap_or((line, ""));
        GitRevision { hash: hash.to_owned(), subject: subject.to_owned() }
    };
    if log.trim().is_empty() {
        return Err(usage(
            format!("there are no revisions between {good} and {bad}"),
            "check the order of the revisions: `--good OLD --bad NEW`",
        ));
    }
    let args = ["log", "-1", "--format=%H %s", "--end-of-options"].map(OsStr::new);
    let first = run_git(repository, args, [good, "--"].map(OsStr::new))?;
    Ok(first.lines().chain(log.lines()).map(revision).collect())
}

/// Runs git in `dir` with hooks disabled and returns its standard output.
fn run_git<'a, const N: usize, const M: usize>(
    dir: &Path,
    args: [&'a OsStr; N],
    operands: [&'a OsStr; M],
) -> Result<String> {
    let mut git = Command::new("git");
    git.args(["-c", "core.hooksPath=/dev/null", "-C"]).arg(dir).args(args).args(operands);
    let output = run_tool(&mut git, TRANSFER_TIMEOUT).context("cannot run git")?;
    if !output.status.success() {
        let output_text = String::from_utf8_lossy(&output.stderr);
        bail!("git: {}", output_text.trim().lines().next().unwrap_or("the command failed"));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::stores::raft;

    /// Creates a repository of three revisions of a program that prints its version. The second
    /// revision does not build.
    fn create_repository(home: &Path) {
        let run = |args: &str| {
            let args: Vec<&OsStr> = args.split(' ').map(OsStr::new).collect();
            let name = ["-c", "user.name=a", "-c", "user.email=a@b.c"];
            let done = Command::new("git").arg("-C").arg(home).args(name).args(args).output();
            assert!(done.expect("git").status.success());
        };
        run("init -q");
        for (number, build) in ["true", "echo it is broken; false", "true"].iter().enumerate() {
            fs::write(home.join("build"), build).unwrap();
            let program = home.join("store");
            fs::write(&program, format!("#!/bin/sh\necho squall 0.{number}\n")).unwrap();
            fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
            run("add .");
            run(&format!("commit -q -m change-{number}"));
        }
        fs::write(home.join("store"), "what the user edits").unwrap();
    }

    #[test]
    fn revisions_are_built_beside_the_checkout_of_the_user() {
        let home = tempfile::tempdir().unwrap();
        create_repository(home.path());
        let all = list_revisions(home.path(), "HEAD~2", "HEAD").unwrap();
        let subjects: Vec<&str> = all.iter().map(|revision| revision.subject.as_str()).collect();
        assert_eq!(subjects, ["change-0", "change-1", "change-2"]);
        let wrong = list_revisions(home.path(), "HEAD", "HEAD~1").unwrap_err();
        assert!(
            wrong.to_string().contains("there are no revisions between HEAD and HEAD~1"),
            "{wrong:#}"
        );
        let unknown = list_revisions(home.path(), "v9", "HEAD").unwrap_err();
        assert_eq!(unknown.to_string(), "--good v9: unknown revision");

        let out = tempfile::tempdir().unwrap();
        let store = Some(Path::new("store"));
        let folder = OutputFolder::for_job(out.path(), "--to", &[TREE]).unwrap();
        let tree = BuildWorktree::create(home.path(), &folder, "sh build", store).unwrap();
        let (system, signals) =
            (SystemPlan::Raft(raft::RaftSettings::default()), SignalReceiver::install().unwrap());
        let BuildOutcome::Failed(why) = tree.build(&all[1], &system, &signals).unwrap() else {
            panic!()
        };
        assert_eq!(why, "the build failed: it is broken");
        let BuildOutcome::Program(program) = tree.build(&all[2], &system, &signals).unwrap() else {
            panic!()
        };
        assert!(fs::read_to_string(&program.path).unwrap().contains("squall 0.2"));
        drop(tree);
        assert!(!program.path.exists());
        let edited = fs::read_to_string(home.path().join("store")).unwrap();
        assert_eq!(edited, "what the user edits");
        let trees = run_git(home.path(), ["worktree", "list"].map(OsStr::new), []).unwrap();
        assert_eq!(trees.lines().count(), 1, "{trees}");
    }
}
