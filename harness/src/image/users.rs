//! Maps subordinate user IDs for an unprivileged user, for images that start as root and then
//! switch to another user.
//!
//! The administrator assigns ID ranges in `/etc/subuid` and `/etc/subgid`, and `newuidmap` and
//! `newgidmap` map them into a user namespace (user_namespaces(7), subuid(5)). The user is root in
//! that namespace, so Squall re-executes itself there and then proceeds as it does for root.
//!
//! [`reclaim_ownership`] afterwards makes the user the owner of all files in a run directory.

use std::fs;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, lchown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use nix::sched::CloneFlags;
use nix::unistd::{Uid, User, getegid, geteuid, getpid};

/// Number of IDs that a sandbox maps in addition to root.
const MORE_IDS: u64 = 65_535;

/// Directories of system programs, which are searched even if PATH omits them.
const SYSTEM_FOLDERS: [&str; 3] = ["/usr/bin", "/usr/sbin", "/usr/local/bin"];

/// Environment variable that tells the re-executed Squall that its root is an unprivileged user.
const MARK: &str = "SQUALL_ORDINARY_USER";

/// Name of the `squall doctor` probe that tests [`enter_user_namespace`].
pub(crate) const PROBE: &str = "other-users";

/// The reason why mapping subordinate IDs failed, once it has been attempted.
static REFUSAL: OnceLock<Option<String>> = OnceLock::new();

/// Set if this process may re-execute itself, as the binary may and a test may not.
static MAY_RESTART: OnceLock<()> = OnceLock::new();

/// Allows this process to re-execute itself with the same arguments. Call this before any side
/// effects.
pub(crate) fn allow_restart() {
    // Repeated calls are harmless.
    let _ = MAY_RESTART.set(());
}

/// Returns true if this process is root in a user namespace that maps more than one user.
pub(crate) fn has_other_users() -> bool {
    let map = fs::read_to_string("/proc/self/uid_map").unwrap_or_default();
    let count = |line: &str| line.split_whitespace().nth(2)?.parse::<u64>().ok();
    geteuid().is_root() && map.lines().filter_map(count).sum::<u64>() > 1
}

/// Returns why no other users are mapped (possibly an empty text), or `None` if they are.
pub(crate) fn refusal() -> Option<String> {
    if has_other_users() { None } else { REFUSAL.get().cloned().flatten().or(Some(String::new())) }
}

/// Re-executes this process as root of a user namespace with subordinate IDs, if possible. Does
/// nothing for root.
pub(super) fn gain() {
    if geteuid().is_root() || MAY_RESTART.get().is_none() {
        return;
    }
    REFUSAL.get_or_init(|| match probe().and_then(|()| enter().map_err(|why| why.to_string())) {
        Err(why) => Some(why),
        Ok(()) => {
            let error = Command::new("/proc/self/exe")
                .args(std::env::args_os().skip(1))
                .env(MARK, "1")
                // Make Podman use the unprivileged user's images, as `podman unshare` does.
                .env("_CONTAINERS_USERNS_CONFIGURED", "done")
                .env("_CONTAINERS_ROOTLESS_UID", uid_outside().to_string())
                .exec();
            Some(error.to_string())
        }
    });
}

/// Returns the host UID that is mapped to root in this user namespace.
fn uid_outside() -> u32 {
    let map = fs::read_to_string("/proc/self/uid_map").unwrap_or_default();
    map.split_whitespace().nth(1).and_then(|uid| uid.parse().ok()).unwrap_or(0)
}

/// Tries the ID mapping in a child process first, because `unshare` cannot be undone.
fn probe() -> Result<(), String> {
    let asked = Command::new("/proc/self/exe")
        .args(["__probe", PROBE])
        .stdin(Stdio::null())
        .stderr(Stdio::null())
        .output();
    let answer = asked.map_err(|error| error.to_string())?.stdout;
    let answer: serde_json::Value = serde_json::from_slice(&answer).unwrap_or_default();
    if answer.get("works").is_some() {
        return Ok(());
    }
    let part = |name| answer["fails"][name].as_str().unwrap_or_default();
    Err(match (part("stage"), part("step"), part("said")) {
        ("absent", program, _) => format!("`{program}` is missing"),
        (_, step, "") => format!("the step `{step}` failed"),
        (_, _, said) => said.to_owned(),
    })
}

/// Reason why subordinate IDs could not be mapped.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The named program is not installed.
    Missing(&'static str),
    /// The named file has no ID range for the named user.
    NoRange(&'static str, String),
    /// The kernel or a program failed with this message.
    Said(String),
}

impl std::fmt::Display for Refusal {
    fn fmt(&self, text: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Refusal::Missing(program) => write!(text, "`{program}` is missing"),
            Refusal::NoRange(file, user) => write!(text, "{file} has no entry for the user {user}"),
            Refusal::Said(said) => text.write_str(said),
        }
    }
}

/// Makes this process, which must be single-threaded, root of a user namespace with subordinate
/// IDs.
///
/// # Errors
/// If the IDs cannot be mapped. After [`IdMapError::Failed`], the process is unusable.
pub(crate) fn enter() -> Result<(), Refusal> {
    let (uid, gid) = (geteuid(), getegid());
    let mut maps = Vec::new();
    for (program, file, own, names) in [
        ("newgidmap", "/etc/subgid", gid.as_raw(), names_of(uid)),
        ("newuidmap", "/etc/subuid", uid.as_raw(), names_of(uid)),
    ] {
        let path = find(program).ok_or(Refusal::Missing(program))?;
        let ranges = fs::read_to_string(file).unwrap_or_default();
        let (first, count) =
            range(&ranges, &names).ok_or_else(|| Refusal::NoRange(file, names[0].clone()))?;
        maps.push(format!("{} {} 0 {own} 1 1 {first} {count}", path.display(), getpid()));
    }
    let said =
        |what: &'static str| move |error: std::io::Error| Refusal::Said(format!("{what}: {error}"));
    // Only a process outside the namespace may map more than one ID.
    let mut mapper = Command::new("/bin/sh")
        .args(["-c", &format!("read go && {} && exec {}", maps[0], maps[1])])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(said("cannot start /bin/sh"))?;
    let entered = nix::sched::unshare(CloneFlags::CLONE_NEWUSER);
    let mut go = mapper.stdin.take().expect("stdin was asked to be a pipe");
    if entered.is_ok() {
        go.write_all(b"go\n").map_err(said("cannot notify the process that writes the ID maps"))?;
    }
    drop(go);
    let mapped = mapper.wait_with_output().map_err(said("cannot wait for newuidmap"))?;
    entered.map_err(|error| Refusal::Said(format!("unshare(NEWUSER): {}", error.desc())))?;
    if !mapped.status.success() {
        let words = String::from_utf8_lossy(&mapped.stderr);
        return Err(Refusal::Said(words.split_whitespace().collect::<Vec<_>>().join(" ")));
    }
    Ok(())
}

/// Returns the user's name and numeric ID, either of which may appear in `/etc/subuid`.
fn names_of(uid: Uid) -> Vec<String> {
    let name = User::from_uid(uid).ok().flatten().map(|user| user.name);
    name.into_iter().chain([uid.to_string()]).collect()
}

/// Returns the start and length of the user's first ID range, capped at what a sandbox needs.
fn range(text: &str, names: &[String]) -> Option<(u32, u64)> {
    text.lines().find_map(|line| {
        let mut fields = line.trim().split(':');
        fields.next().filter(|name| names.iter().any(|known| known == name))?;
        let (first, count) = (fields.next()?.parse().ok()?, fields.next()?.parse::<u64>().ok()?);
        (count > 0).then_some((first, count.min(MORE_IDS)))
    })
}

/// Searches PATH and the system directories for `program`.
pub(crate) fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::env::split_paths(&path).chain(SYSTEM_FOLDERS.iter().map(PathBuf::from));
    folders.map(|folder| folder.join(program)).find(|file| file.is_file())
}

/// Recursively gives the files under `dir` to the unprivileged user who started the run, who could
/// not otherwise delete those owned by subordinate IDs.
///
/// # Errors
/// If a file's owner cannot be changed.
pub(crate) fn give_back(folder: &Path) -> std::io::Result<()> {
    if std::env::var_os(MARK).is_none() || !has_other_users() {
        return Ok(());
    }
    let data = match folder.symlink_metadata() {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        data => data?,
    };
    if data.uid() != 0 || data.gid() != 0 {
        lchown(folder, Some(0), Some(0))?;
    }
    if data.is_dir() {
        for entry in fs::read_dir(folder)? {
            give_back(&entry?.path())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_found_by_name_or_number_and_is_no_longer_than_needed() {
        let text = "other:1:5\nann:100000:65536\n1001:7:3\nbad\nnone:5:0\n";
        let of = |name: &str| range(text, &[name.to_owned()]);
        assert_eq!(of("ann"), Some((100_000, 65_535)));
        assert_eq!(of("1001"), Some((7, 3)));
        assert_eq!((of("bad"), of("none"), of("missing")), (None, None, None));
    }
}
