//! Resolves a container image's `USER` setting against the image's own account files.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use nix::unistd::{Gid, Uid};

use super::user;
use crate::host::image::is_root_with_multiple_uids;

/// The user and groups that a container's process runs as.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ContainerUser {
    uid: u32,
    gid: u32,
    /// Supplementary groups.
    groups: Vec<u32>,
    pub(super) home: PathBuf,
}

impl ContainerUser {
    /// Resolves a `user[:group]` specification using `/etc/passwd` and `/etc/group`.
    ///
    /// # Errors
    /// If the image does not define the named user or group.
    pub(super) fn resolve(spec: &str) -> Result<ContainerUser> {
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        ContainerUser::resolve_in(spec, &read("/etc/passwd"), &read("/etc/group"))
    }

    fn resolve_in(spec: &str, users: &str, groups: &str) -> Result<ContainerUser> {
        let (user, group) = match spec.split_once(':') {
            Some((user, group)) => (user, Some(group).filter(|group| !group.is_empty())),
            None => (spec, None),
        };
        let user = if user.is_empty() { "0" } else { user };
        let lines = users.lines().map(|line| line.split(':').collect::<Vec<_>>());
        let mut known = lines.filter(|fields| fields.len() >= 6);
        let known = known.find(|fields| fields[0] == user || fields[2] == user);
        let number = |fields: &[&str], index: usize| fields.get(index)?.parse().ok();
        let uid = known.as_ref().and_then(|fields| number(fields, 2)).or_else(|| user.parse().ok());
        let Some(uid) = uid else {
            bail!(
                "the image is configured to run as the user `{user}`, but does not define that user"
            )
        };
        let (name, home) = known.as_ref().map_or(("", "/"), |fields| (fields[0], fields[5]));
        let home = PathBuf::from(if home.is_empty() { "/" } else { home });
        let all: Vec<Vec<&str>> = groups.lines().map(|line| line.split(':').collect()).collect();
        if let Some(group) = group {
            let known = all.iter().find(|fields| fields[0] == group);
            let gid = known.and_then(|fields| number(fields, 2)).or_else(|| group.parse().ok());
            let gid = gid.with_context(|| {
                format!(
                    "the image is configured to run as the group `{group}`, but does not define \
                     that group"
                )
            })?;
            return Ok(ContainerUser { uid, gid, groups: Vec::new(), home });
        }
        let lists_user = |fields: &&Vec<&str>| {
            !name.is_empty()
                && fields.get(3).is_some_and(|names| names.split(',').any(|it| it == name))
        };
        Ok(ContainerUser {
            uid,
            gid: known.as_ref().and_then(|fields| number(fields, 3)).unwrap_or(0),
            groups: all.iter().filter(lists_user).filter_map(|fields| number(fields, 2)).collect(),
            home,
        })
    }

    /// Switches the calling process to this user and its groups.
    pub(super) fn switch_process_to_user(&self) -> Result<()> {
        if !is_root_with_multiple_uids() {
            // Only one host user is mapped, so present that user under the requested ID.
            return if self.uid == 0 { Ok(()) } else { user::switch_to_ids(self.uid, self.gid) };
        }
        let (uid, gid) = (Uid::from_raw(self.uid), Gid::from_raw(self.gid));
        // Programs reopen `/dev/stdout`, which only its owner may do.
        let _ = nix::unistd::fchown(std::io::stdout(), Some(uid), Some(gid));
        let _ = nix::unistd::fchown(std::io::stderr(), Some(uid), Some(gid));
        let groups: Vec<Gid> =
            std::iter::once(gid).chain(self.groups.iter().map(|gid| Gid::from_raw(*gid))).collect();
        nix::unistd::setgroups(&groups)
            .context("cannot set the supplementary groups of the image's user")?;
        nix::unistd::setresgid(gid, gid, gid)
            .context("cannot switch to the group of the image's user")?;
        nix::unistd::setresuid(uid, uid, uid).context("cannot switch to the image's user")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const USERS: &str = "root:x:0:0:root:/root:/bin/sh\nstore:x:999:998:store:/data:/bin/false\n";
    const GROUPS: &str = "root:x:0:\nstore:x:998:\nlogs:x:4:other,store\n";

    fn resolve(spec: &str) -> (u32, u32, Vec<u32>, PathBuf) {
        let account = ContainerUser::resolve_in(spec, USERS, GROUPS).unwrap();
        (account.uid, account.gid, account.groups, account.home)
    }

    #[test]
    fn a_user_is_found_by_name_or_number_with_its_groups() {
        assert_eq!(resolve(""), (0, 0, vec![], "/root".into()));
        assert_eq!(resolve("store"), (999, 998, vec![4], "/data".into()));
        assert_eq!(resolve("999"), resolve("store"));
        assert_eq!(resolve("999:logs"), (999, 4, vec![], "/data".into()));
        assert_eq!(resolve("7:8"), (7, 8, vec![], "/".into()));
        let missing = ContainerUser::resolve_in("nobody", USERS, GROUPS).unwrap_err().to_string();
        assert!(missing.contains("`nobody`, but does not define"), "{missing}");
    }

    #[test]
    fn numeric_ids_work_without_account_files() {
        let account = ContainerUser::resolve_in("1000", "", "").unwrap();
        assert_eq!((account.uid, account.gid), (1000, 0));
    }
}
