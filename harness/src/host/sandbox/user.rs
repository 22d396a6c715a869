//! Runs a cluster file's programs as the unprivileged user `node`.
//!
//! Many databases refuse to run as root, which every process in the sandbox is. These programs
//! therefore get a nested user namespace that maps the sandbox's root to `node`. Their files still
//! belong to the user who started Squall.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use nix::sched::CloneFlags;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use squall_nemeses::link_quality::CLIENTS;

use super::mounts::SCRATCH_DIRS;
use super::{runtime_dir, scratch, unconfined};
use crate::support::codec;

/// UID and GID of the user `node`.
const NODE_USER_ID: u32 = 1000;

/// Home directory of clients and other commands that run outside the nodes.
const COMMANDS_HOME: &str = "/tmp";

/// Directory of the generated `/etc` files. It is on a tmpfs, so the host is not modified.
pub(super) const ETC_FILES_DIR: &str = "/run/squall";

/// A shell command to run as the user `node`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UserTask {
    /// The command, run by `/bin/sh -c`.
    pub run: String,
    /// The working directory, if not the current one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub folder: Option<PathBuf>,
    /// A setup step to run once before the main command, as `(shell command, marker file)`. The
    /// marker is created when the setup has succeeded, so that later starts skip it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first: Option<(String, PathBuf)>,
}

impl UserTask {
    /// Returns the program and arguments that run this task.
    pub(crate) fn program_and_args(&self) -> (PathBuf, Vec<String>) {
        let task = codec::to_json(self);
        (runtime_dir::launcher(), vec!["__user".into(), task])
    }
}

/// Returns whether `dir` is one of the sandbox's tmpfs mounts, which hide the host's contents.
pub(crate) fn is_scratch(dir: &Path) -> bool {
    SCRATCH_DIRS.iter().any(|scratch| dir == Path::new(scratch))
}

/// Returns a command that runs `line` in a shell: as `node` in a sandbox, else as the current user.
pub(crate) fn shell(line: &str) -> Command {
    if !runtime_dir::launcher().exists() {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", line]);
        return command;
    }
    let (program, args) = UserTask { run: line.into(), ..UserTask::default() }.program_and_args();
    let mut command = Command::new(program);
    command.args(args);
    command
}

/// Like [`shell`], with only the variables `env`, and in the directory `dir`.
pub(crate) fn shell_in(line: &str, env: &BTreeMap<String, String>, dir: &Path) -> Command {
    let value_of = |name: &str| env.get(if name == "PWD" { "FILES" } else { name }).cloned();
    let mut command = shell(&super::quoting::quote_paths(line, value_of));
    command.env_clear().envs(env).current_dir(dir);
    command
}

/// Sends SIGKILL to the process group led by `leader`. Does nothing for `None`.
pub(crate) fn kill_group(leader: Option<u32>) {
    let leader = leader.and_then(|pid| i32::try_from(pid).ok()).filter(|pid| *pid > 1);
    if let Some(leader) = leader {
        // It is fine if the group no longer exists.
        let _ = killpg(Pid::from_raw(leader), Signal::SIGKILL);
    }
}

/// Switches to the user `node` and executes the task (`squall __user`). Returns only on error.
///
/// # Errors
/// The error names the step that failed.
pub(crate) fn exec_as_node_user(task_json: &str) -> Result<i32> {
    let task_json: UserTask =
        codec::from_json(task_json).context("cannot parse the node's command")?;
    let default_home = if runtime_dir::is_in_unconfined_run() {
        unconfined::node::attach_to_clients(task_json.folder.as_deref())?;
        scratch::temp_dir(CLIENTS)
    } else {
        switch_to_node_user()?;
        COMMANDS_HOME.into()
    };
    if let Some(dir) = &task_json.folder {
        std::env::set_current_dir(dir)
            .with_context(|| format!("cannot change to the directory {}", dir.display()))?;
    }
    if let Some((line, marker)) = task_json.first.as_ref().filter(|(_, marker)| !marker.exists()) {
        run_init_command(line, marker)?;
    }
    let home = std::env::var_os("HOME").unwrap_or(default_home.into());
    let error = node_shell(&task_json.run).env("HOME", home).exec();
    Err(error).context("cannot start /bin/sh")
}

/// Returns the shell for `line`, which has this process's environment and directory.
fn node_shell(line: &str) -> Command {
    let value_of = |name: &str| match name {
        "PWD" => std::env::current_dir().ok().map(|dir| dir.display().to_string()),
        _ => std::env::var(name).ok(),
    };
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", &super::quoting::quote_paths(line, value_of)]);
    shell
}

/// Enters a user namespace that maps the current user to [`NODE_USER_ID`].
fn switch_to_node_user() -> Result<()> {
    switch_to_ids(NODE_USER_ID, NODE_USER_ID)
}

/// Enters a user namespace that maps the current user and group to the given IDs.
pub(super) fn switch_to_ids(new_uid: u32, new_gid: u32) -> Result<()> {
    let (uid, gid) = (nix::unistd::geteuid(), nix::unistd::getegid());
    nix::sched::unshare(CloneFlags::CLONE_NEWUSER)
        .context("cannot create a user namespace for the node")?;
    fs::write("/proc/self/setgroups", "deny").context("cannot disable setgroups")?;
    fs::write("/proc/self/uid_map", format!("{new_uid} {uid} 1\n"))
        .context("cannot switch to the node's user")?;
    fs::write("/proc/self/gid_map", format!("{new_gid} {gid} 1\n"))
        .context("cannot switch to the node's group")
}

/// Empties the current directory and runs the `init` command in it. Creates `marker` only once the
/// result is durable, so that an interrupted command is rerun from scratch.
fn run_init_command(line: &str, marker: &Path) -> Result<()> {
    let dir = std::env::current_dir().context("cannot determine the current directory")?;
    clear_dir(&dir)?;
    let status = node_shell(line).status().context("cannot start /bin/sh")?;
    if !status.success() {
        bail!("the `init` command failed with {status}");
    }
    sync_tree(&dir).context("cannot sync the files that `init` wrote")?;
    fs::write(marker, "").with_context(|| format!("cannot write {}", marker.display()))
}

/// Removes the contents of `dir`.
pub(crate) fn clear_dir(dir: &Path) -> Result<()> {
    // A node may have replaced the directory with a link, and no mount protects the host here.
    if let Some(run_dir) = runtime_dir::unconfined_run_dir() {
        let target = dir.canonicalize().context("cannot empty the directory")?;
        if !target.starts_with(run_dir) {
            bail!(
                "{} is outside the run's directory, so Squall does not erase it",
                target.display()
            );
        }
    }
    for entry in fs::read_dir(dir).context("cannot empty the directory")? {
        let path = entry.context("cannot empty the directory")?.path();
        let is_dir = path.symlink_metadata().is_ok_and(|data| data.is_dir());
        let removed = if is_dir { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        removed.with_context(|| format!("cannot remove {}", path.display()))?;
    }
    Ok(())
}

/// Recursively fsyncs `dir` and all files in it.
pub(super) fn sync_tree(dir: &Path) -> std::io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        if kind.is_dir() {
            sync_tree(&entry.path())?;
        } else if kind.is_file() {
            fs::File::open(entry.path())?.sync_all()?;
        }
    }
    fs::File::open(dir)?.sync_all()
}

fn passwd_line(home: &str) -> String {
    format!("node:x:{NODE_USER_ID}:{NODE_USER_ID}:node:{home}:/bin/sh")
}

/// Sets the home directory of the user `node` in this mount namespace's `/etc/passwd`, which a JVM
/// uses instead of `$HOME`.
pub(super) fn set_home(home: &str) -> Result<()> {
    let (passwd, own) = ("/etc/passwd", Path::new(ETC_FILES_DIR).join("passwd"));
    let (users, line) =
        (fs::read_to_string(passwd).unwrap_or_default(), passwd_line(COMMANDS_HOME));
    // The passwd format cannot escape colons or newlines.
    if !users.contains(&line) || home.contains([':', '\n']) {
        return Ok(());
    }
    fs::write(&own, users.replace(&line, &passwd_line(home)))
        .context("cannot write the node's passwd file")?;
    rustix::mount::mount_bind(&own, passwd).context("cannot mount over /etc/passwd")
}

pub(crate) fn hosts_file<'a>(hosts: impl Iterator<Item = (&'a str, std::net::Ipv4Addr)>) -> String {
    let hosts: String = hosts.map(|(name, address)| format!("{address} {name}\n")).collect();
    format!("127.0.0.1 localhost\n::1 localhost\n{hosts}")
}

/// Mounts files over `/etc` that define the user `node`, with `hosts` as the text of `/etc/hosts`.
pub(crate) fn mount_etc_files(hosts: String) -> Result<()> {
    let files = [
        (
            "passwd",
            format!(
                "root:x:0:0:root:/root:/bin/sh\n{}\nnobody:x:65534:65534:nobody:/nonexistent:/bin/false\n",
                passwd_line(COMMANDS_HOME)
            ),
        ),
        ("group", format!("root:x:0:\nnode:x:{NODE_USER_ID}:\nnogroup:x:65534:\n")),
        ("hosts", hosts),
        // No name server: a server that looks up its clients' names would wait for an unreachable
        // one.
        (
            "resolv.conf",
            "# The sandbox has no name server; all host names are in /etc/hosts.\n".into(),
        ),
    ];
    for (name, text) in files {
        let (from, to) = (Path::new(ETC_FILES_DIR).join(name), Path::new("/etc").join(name));
        fs::write(&from, text).with_context(|| format!("cannot write {}", from.display()))?;
        // If the host lacks the file, there is no mount point, and its programs do not rely on the
        // file.
        if to.exists() {
            rustix::mount::mount_bind(&from, &to)
                .with_context(|| format!("cannot mount over {}", to.display()))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_init_command_runs_in_an_empty_directory_and_again_after_a_failure() {
        let temp_dir = tempfile::tempdir().unwrap();
        let (dir, marker) = (temp_dir.path().join("data"), temp_dir.path().join("begun"));
        fs::create_dir(&dir).unwrap();
        fs::write(dir.join("half"), "left by a line that was killed").unwrap();
        let script =
            format!("cd {}; [ -e half ] && exit 9; mkdir -p a && echo new > a/b", dir.display());
        // `run_init_command` uses the current directory, which a test must not change, so run it in
        // a child.
        let run = |line: &str| {
            let here = std::env::current_exe().unwrap();
            Command::new(here)
                .args(["--ignored", "--exact", "host::sandbox::user::tests::child", "--nocapture"])
                .envs([("BEGIN", line), ("MARK", &marker.display().to_string())])
                .current_dir(&dir)
                .output()
                .unwrap()
                .status
        };
        assert!(!run("exit 3").success() && !marker.exists(), "a line that fails leaves no mark");
        assert!(run(&script).success() && marker.exists());
        assert_eq!(fs::read_to_string(dir.join("a/b")).unwrap(), "new\n");
    }

    #[test]
    #[ignore = "the entry point of a child process of other tests"]
    fn child() {
        let (Ok(line), Ok(marker)) = (std::env::var("BEGIN"), std::env::var("MARK")) else {
            return;
        };
        run_init_command(&line, Path::new(&marker)).expect("the line succeeds");
    }
}
