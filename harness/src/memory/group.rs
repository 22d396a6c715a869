//! Watches the cgroup memory limit, as set by containers and systemd.
//!
//! At that limit, allocations do not fail; the kernel kills the process. So a thread polls the
//! usage and exits with a message just before the limit is reached.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::thread;
use std::time::Duration;

use nix::sys::signal::SigSet;

/// Interval between polls. In this time, a program can touch a few tens of MiB.
const PAUSE: Duration = Duration::from_millis(10);

/// Required headroom: the limit divided by this number, but at least `HEADROOM_BYTES_MIN`.
const FREE_SHARE: u64 = 32;
const FREE_BYTES_MIN: u64 = 16 << 20;

const ROOT: &str = "/sys/fs/cgroup";

/// A cgroup that has a memory limit.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Group {
    folder: PathBuf,
    limit: u64,
    /// Key in `memory.stat` for the memory that cannot be reclaimed.
    used: &'static str,
}

/// Starts a thread that exits the process shortly before its cgroup's memory limit, if it has one.
pub(crate) fn watch() {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| {
        let Ok(groups) = fs::read_to_string("/proc/self/cgroup") else { return };
        let Some(group) = Group::tightest(Path::new(ROOT), &groups) else { return };
        let watch = move || {
            // Block signals, so that they reach the threads that wait for them.
            let _ = SigSet::all().thread_block();
            while !group.is_full() {
                thread::sleep(PAUSE);
            }
            super::end_at_limit(group.limit);
        };
        // If the thread cannot start, the kernel's OOM killer ends the process instead.
        let _ = thread::Builder::new().name("memory".into()).spawn(watch);
    });
}

impl Group {
    /// Returns the cgroup with the lowest limit among this process's cgroups and their ancestors.
    /// `groups` is the content of /proc/self/cgroup (cgroups(7)).
    fn tightest(root: &Path, groups: &str) -> Option<Group> {
        let of_line = |line: &str| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            // Cgroup v2 has a single hierarchy; v1 has one per controller.
            let (tree, limit, used) = match controllers {
                "" => (root.to_owned(), "memory.max", "anon "),
                _ if controllers.split(',').any(|name| name == "memory") => {
                    (root.join("memory"), "memory.limit_in_bytes", "total_rss ")
                }
                _ => return None,
            };
            // In a container, the path may be the host's, while the mount's root is our own cgroup.
            let own = tree.join(path.trim_start_matches('/'));
            let own = if own.is_dir() { own } else { tree.clone() };
            let above = own.ancestors().take_while(|folder| folder.starts_with(&tree));
            let groups = above.filter_map(|folder| {
                let limit = fs::read_to_string(folder.join(limit)).ok()?.trim().parse().ok()?;
                Some(Group { folder: folder.to_owned(), limit, used })
            });
            groups.min_by_key(|group| group.limit)
        };
        // Cgroup v1 reports a huge number when there is no limit.
        let is_limit = |group: &Group| group.limit < 1 << 60;
        groups.lines().filter_map(of_line).filter(is_limit).min_by_key(|group| group.limit)
    }

    fn is_full(&self) -> bool {
        let Ok(told) = fs::read_to_string(self.folder.join("memory.stat")) else { return false };
        let used = told.lines().find_map(|line| line.strip_prefix(self.used)?.parse::<u64>().ok());
        let free = FREE_BYTES_MIN.max(self.limit / FREE_SHARE);
        used.is_some_and(|used| used.saturating_add(free) > self.limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(root: &Path, file: &str, text: &str) {
        let file = root.join(file);
        fs::create_dir_all(file.parent().expect("it is in a folder")).expect("a folder");
        fs::write(file, text).expect("a file");
    }

    #[test]
    fn the_tightest_limit_counts_and_ends_the_program_before_it_is_reached() {
        let root = tempfile::tempdir().expect("a folder");
        let root = root.path();
        write(root, "a/memory.max", "104857600\n");
        write(root, "a/b/memory.max", "max\n");
        write(root, "a/memory.stat", "anon 1000\nfile 900000000\n");
        let group = Group::tightest(root, "3:cpu:/x\n0::/a/b\n").expect("a limit");
        assert_eq!((group.limit, group.folder.as_path()), (100 << 20, root.join("a").as_path()));
        // The page cache is reclaimable, so it does not count.
        assert!(!group.is_full());
        write(root, "a/memory.stat", "anon 99000000\nfile 0\n");
        assert!(group.is_full());
    }

    #[test]
    fn the_first_version_and_the_root_of_a_container_have_limits_too() {
        let root = tempfile::tempdir().expect("a folder");
        let root = root.path();
        assert_eq!(Group::tightest(root, "0::/\n4:memory:/\n"), None);
        write(root, "memory/memory.limit_in_bytes", "9223372036854771712\n");
        assert_eq!(Group::tightest(root, "4:memory:/docker/f00\n"), None);
        write(root, "memory/memory.limit_in_bytes", "536870912\n");
        let group = Group::tightest(root, "4:memory:/docker/f00\n0::/\n").expect("a limit");
        assert_eq!((group.limit, group.used), (512 << 20, "total_rss "));
    }
}
