//! Maps subordinate user IDs for an unprivileged user, for images that start as root and then
//! switch to another user.
//!
//! The administrator assigns ID ranges in `/etc/subuid` and `/etc/subgid`, and `newuidmap` and
//! `newgidmap` map them into a user namespace (user_namespaces(7), subuid(5)). The user is root in
//! that namespace, so Squall re-executes itself there and then proceeds as it does for root.

use std::fs;
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use nix::sched::CloneFlags;
use nix::unistd::{Uid, User, getegid, geteuid, getpid};
use squall_nemeses::find_program;

/// Name of the `squall doctor` probe that tests [`enter_user_namespace`].
pub(crate) const PROBE_NAME: &str = "other-users";

/// The reason why mapping subordinate IDs failed, once it has been attempted.
static FAILURE_REASON: OnceLock<Option<String>> = OnceLock::new();

/// Set once this process is allowed to re-execute itself. The `squall` binary sets it; tests do
/// not.
static MAY_REEXEC: OnceLock<()> = OnceLock::new();

/// Allows this process to re-execute itself with the same arguments. Call this before any side
/// effects.
pub(crate) fn allow_self_reexec() {
    // Repeated calls are harmless.
    let _ = MAY_REEXEC.set(());
}

/// Returns true if this process is root in a user namespace that maps more than one user.
pub(crate) fn is_root_with_multiple_uids() -> bool {
    let map = fs::read_to_string("/proc/self/uid_map").unwrap_or_default();
    let count = |line: &str| line.split_whitespace().nth(2)?.parse::<u64>().ok();
    geteuid().is_root() && map.lines().filter_map(count).sum::<u64>() > 1
}

/// Returns the reason why only root is mapped in the user namespace, or `None` if other user IDs
/// are mapped too. An unknown reason is an empty string.
pub(crate) fn id_mapping_failure() -> Option<String> {
    if is_root_with_multiple_uids() {
        None
    } else {
        FAILURE_REASON.get().cloned().flatten().or(Some(String::new()))
    }
}

/// Re-executes this process as root of a user namespace with subordinate IDs, if possible. Does
/// nothing for root.
pub(crate) fn reexec_with_subordinate_ids() {
    if geteuid().is_root() || MAY_REEXEC.get().is_none() {
        return;
    }
    FAILURE_REASON.get_or_init(|| {
        match probe_id_mapping()
            .and_then(|()| enter_user_namespace().map_err(|why| why.to_string()))
        {
            Err(why) => Some(why),
            Ok(()) => {
                let error = Command::new("/proc/self/exe")
                    .args(std::env::args_os().skip(1))
                    // Make Podman use the unprivileged user's images, as `podman unshare` does.
                    .env("_CONTAINERS_USERNS_CONFIGURED", "done")
                    .env("_CONTAINERS_ROOTLESS_UID", host_uid().to_string())
                    .exec();
                Some(error.to_string())
            }
        }
    });
}

/// Returns the user's UID on the host if Squall has re-executed itself as root of a user namespace.
pub(crate) fn uid_before_reexec() -> Option<u32> {
    std::env::var("_CONTAINERS_ROOTLESS_UID").ok()?.parse().ok()
}

/// Returns the host UID that is mapped to root in this user namespace.
fn host_uid() -> u32 {
    let map = fs::read_to_string("/proc/self/uid_map").unwrap_or_default();
    map.split_whitespace().nth(1).and_then(|uid| uid.parse().ok()).unwrap_or(0)
}

/// Tries the ID mapping in a child process first, because `unshare` cannot be undone.
fn probe_id_mapping() -> Result<(), String> {
    let output = Command::new("/proc/self/exe")
        .args(["__probe", PROBE_NAME])
        .stdin(Stdio::null())
        .stderr(Stdio::null())
        .output();
    let outcome = output.map_err(|error| error.to_string())?.stdout;
    let outcome: serde_json::Value = serde_json::from_slice(&outcome).unwrap_or_default();
    if outcome.get("works").is_some() {
        return Ok(());
    }
    let part = |name| outcome["fails"][name].as_str().unwrap_or_default();
    Err(match (part("stage"), part("step"), part("said")) {
        ("absent", program, _) => format!("`{program}` is missing"),
        (_, step, "") => format!("the step `{step}` failed"),
        (_, _, message) => message.to_owned(),
    })
}

/// Reason why subordinate IDs could not be mapped.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum IdMapError {
    /// The named program is not installed.
    MissingProgram(&'static str),
    /// The file (`/etc/subuid` or `/etc/subgid`) has no ID range for the user. Holds the file's
    /// path and the user's name.
    NoRange(&'static str, String),
    /// The kernel or a program failed with this message.
    Failed(String),
}

impl std::fmt::Display for IdMapError {
    fn fmt(&self, text: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            IdMapError::MissingProgram(program) => write!(text, "`{program}` is missing"),
            IdMapError::NoRange(file, user) => {
                write!(text, "{file} has no entry for the user {user}")
            }
            IdMapError::Failed(message) => text.write_str(message),
        }
    }
}

/// Makes this process, which must be single-threaded, root of a user namespace with subordinate
/// IDs.
///
/// # Errors
/// If the IDs cannot be mapped. After [`IdMapError::Failed`], the process is unusable.
pub(crate) fn enter_user_namespace() -> Result<(), IdMapError> {
    let (uid, gid) = (geteuid(), getegid());
    let mut maps = Vec::new();
    for (program, file, own_id, names) in [
        ("newgidmap", "/etc/subgid", gid.as_raw(), user_identifiers(uid)),
        ("newuidmap", "/etc/subuid", uid.as_raw(), user_identifiers(uid)),
    ] {
        let path = find_program(program).ok_or(IdMapError::MissingProgram(program))?;
        let ranges = fs::read_to_string(file).unwrap_or_default();
        let (first, count) = parse_subid_range(&ranges, &names)
            .ok_or_else(|| IdMapError::NoRange(file, names[0].clone()))?;
        maps.push(format!("{} {} 0 {own_id} 1 1 {first} {count}", path.display(), getpid()));
    }
    let failed = |what: &'static str| {
        move |error: std::io::Error| IdMapError::Failed(format!("{what}: {error}"))
    };
    // Only a process outside the namespace may map more than one ID.
    let mut mapper = Command::new("/bin/sh")
        .args(["-c", &format!("read go && {} && exec {}", maps[0], maps[1])])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(failed("cannot start /bin/sh"))?;
    let entered = nix::sched::unshare(CloneFlags::CLONE_NEWUSER);
    let mut go = mapper.stdin.take().expect("stdin is piped");
    if entered.is_ok() {
        go.write_all(b"go\n")
            .map_err(failed("cannot notify the process that writes the ID maps"))?;
    }
    drop(go);
    let mapped = mapper.wait_with_output().map_err(failed("cannot wait for newuidmap"))?;
    entered.map_err(|error| IdMapError::Failed(format!("unshare(NEWUSER): {}", error.desc())))?;
    if !mapped.status.success() {
        let stderr = String::from_utf8_lossy(&mapped.stderr);
        return Err(IdMapError::Failed(stderr.split_whitespace().collect::<Vec<_>>().join(" ")));
    }
    Ok(())
}

/// Returns the user's name and numeric ID, either of which may appear in `/etc/subuid`.
fn user_identifiers(uid: Uid) -> Vec<String> {
    let name = User::from_uid(uid).ok().flatten().map(|user| user.name);
    name.into_iter().chain([uid.to_string()]).collect()
}

/// Returns the start and length of the user's first ID range.
fn parse_subid_range(text: &str, names: &[String]) -> Option<(u32, u64)> {
    text.lines().find_map(|line| {
        let mut fields = line.trim().split(':');
        fields.next().filter(|name| names.iter().any(|known| known == name))?;
        let (first, count) = (fields.next()?.parse().ok()?, fields.next()?.parse::<u64>().ok()?);
        (count > 0).then_some((first, count))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_found_by_name_or_number() {
        let text = "other:1:5\nann:100000:65536\n1001:7:3\nbad\nnone:5:0\n";
        let of = |name: &str| parse_subid_range(text, &[name.to_owned()]);
        assert_eq!(of("ann"), Some((100_000, 65_536)));
        assert_eq!(of("1001"), Some((7, 3)));
        assert_eq!((of("bad"), of("none"), of("missing")), (None, None, None));
    }
}
