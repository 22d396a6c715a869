//! Other users for an ordinary one, as images want them that start as root and go on as somebody else.
//!
//! The administrator gives each user a range of numbers in `/etc/subuid` and `/etc/subgid`, and the
//! programs `newuidmap` and `newgidmap` map them into a user namespace (user_namespaces(7), subuid(5)).
//! Root of that namespace is the user itself, so Squall starts itself again in there, and everything
//! else goes as it does for root.
//!
//! What other users leave in a run folder is the user's own in the end: [`give_back`].

use std::fs;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, lchown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use nix::sched::CloneFlags;
use nix::unistd::{Uid, User, getegid, geteuid, getpid};

/// Numbers of a sandbox, beside root's.
const MORE_IDS: u64 = 65_535;

/// Where system programs are, even if an ordinary user's PATH leaves it out.
const SYSTEM_FOLDERS: [&str; 3] = ["/usr/bin", "/usr/sbin", "/usr/local/bin"];

/// Says to Squall itself that its root is an ordinary user.
const MARK: &str = "SQUALL_ORDINARY_USER";

/// The probe of `squall doctor` that does what [`enter`] does.
pub(crate) const PROBE: &str = "other-users";

/// What keeps this process from having other users, if somebody has asked.
static REFUSAL: OnceLock<Option<String>> = OnceLock::new();

/// Whether this process may start itself again: a program does, and a test does not.
static MAY_RESTART: OnceLock<()> = OnceLock::new();

/// Allows this process to be started again with the same words, before it has done anything.
pub(crate) fn allow_restart() {
    // A second call says the same.
    let _ = MAY_RESTART.set(());
}

/// Whether this process can give files to other users: root can, unless it is alone in a sandbox of an
/// ordinary user.
pub(crate) fn has_other_users() -> bool {
    let map = fs::read_to_string("/proc/self/uid_map").unwrap_or_default();
    let count = |line: &str| line.split_whitespace().nth(2)?.parse::<u64>().ok();
    geteuid().is_root() && map.lines().filter_map(count).sum::<u64>() > 1
}

/// Why this process has no other users; `None` if it has.
pub(crate) fn refusal() -> Option<String> {
    if has_other_users() { None } else { REFUSAL.get().cloned().flatten().or(Some(String::new())) }
}

/// Starts this process again as root of a namespace with other users, if it can be had. Does nothing
/// for root.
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
                // Podman looks for the images of the ordinary user, as `podman unshare` has it.
                .env("_CONTAINERS_USERNS_CONFIGURED", "done")
                .env("_CONTAINERS_ROOTLESS_UID", uid_outside().to_string())
                .exec();
            Some(error.to_string())
        }
    });
}

/// The user that is root here.
fn uid_outside() -> u32 {
    let map = fs::read_to_string("/proc/self/uid_map").unwrap_or_default();
    map.split_whitespace().nth(1).and_then(|uid| uid.parse().ok()).unwrap_or(0)
}

/// Does it in another process first, as there is no way back.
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

/// Why there are no other users.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// This program is missing.
    Missing(&'static str),
    /// This file gives no numbers to this user.
    NoRange(&'static str, String),
    /// The kernel or a program refuses.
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

/// Makes this process, which must have one thread, root of a user namespace with other users.
///
/// # Errors
/// If it cannot be had. The process is then worth nothing if the cause is [`Refusal::Said`].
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
    // Only a process that stayed outside may map more than one number.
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

/// The name and the number of a user, by which the files may know it.
fn names_of(uid: Uid) -> Vec<String> {
    let name = User::from_uid(uid).ok().flatten().map(|user| user.name);
    name.into_iter().chain([uid.to_string()]).collect()
}

/// The first range of the user, as far as a sandbox needs it: its first number, and how many.
fn range(text: &str, names: &[String]) -> Option<(u32, u64)> {
    text.lines().find_map(|line| {
        let mut fields = line.trim().split(':');
        fields.next().filter(|name| names.iter().any(|known| known == name))?;
        let (first, count) = (fields.next()?.parse().ok()?, fields.next()?.parse::<u64>().ok()?);
        (count > 0).then_some((first, count.min(MORE_IDS)))
    })
}

/// A program of the system.
pub(crate) fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::env::split_paths(&path).chain(SYSTEM_FOLDERS.iter().map(PathBuf::from));
    folders.map(|folder| folder.join(program)).find(|file| file.is_file())
}

/// Makes the ordinary user who started this run the owner of all files below a folder; other users of
/// the sandbox had some of them, and nobody but root could remove those.
///
/// # Errors
/// If a file cannot be changed.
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
