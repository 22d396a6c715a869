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
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Determines how close to the memory limit the process may get. It exits when less than 1/32 of
/// the limit is left, or less than `HEADROOM_BYTES_MIN`.
const HEADROOM_DIVISOR: u64 = 32;
const HEADROOM_BYTES_MIN: u64 = 16 << 20;

const CGROUP_ROOT: &str = "/sys/fs/cgroup";

/// A cgroup that has a memory limit.
#[derive(Debug, Clone, PartialEq, Eq)]
struct LimitedCgroup {
    dir: PathBuf,
    limit: u64,
    /// Key in `memory.stat` for the memory that cannot be reclaimed.
    usage_key: &'static str,
}

/// Starts a thread that watches memory use, and exits the process just before it would hit its
/// cgroup's memory limit. Does nothing if there is no limit.
pub(crate) fn watch_cgroup_limit() {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| {
        let Ok(groups) = fs::read_to_string("/proc/self/cgroup") else { return };
        let Some(group) = LimitedCgroup::find_most_restrictive(Path::new(CGROUP_ROOT), &groups)
        else {
            return;
        };
        let watch = move || {
            // Block signals, so that they reach the threads that wait for them.
            let _ = SigSet::all().thread_block();
            while !group.is_near_limit() {
                thread::sleep(POLL_INTERVAL);
            }
            super::exit_at_cgroup_limit(group.limit);
        };
        // If the thread cannot start, the kernel's OOM killer ends the process instead.
        let _ = thread::Builder::new().name("memory".into()).spawn(watch);
    });
}

impl LimitedCgroup {
    /// Returns the cgroup with the lowest memory limit among this process's cgroups and their
    /// ancestors. `groups` is the content of /proc/self/cgroup (cgroups(7)).
    fn find_most_restrictive(cgroup_root: &Path, groups: &str) -> Option<LimitedCgroup> {
        let parse_line = |line: &str| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            // Cgroup v2 has a single hierarchy; v1 has one per controller.
            let (tree, limit, usage_key) = match controllers {
                "" => (cgroup_root.to_owned(), "memory.max", "anon "),
                _ if controllers.split(',').any(|name| name == "memory") => {
                    (cgroup_root.join("memory"), "memory.limit_in_bytes", "total_rss ")
                }
                _ => return None,
            };
            // In a container, the path may be the host's, while the mount's root is our own cgroup.
            let own = tree.join(path.trim_start_matches('/'));
            let own = if own.is_dir() { own } else { tree.clone() };
            let ancestors = own.ancestors().take_while(|dir| dir.starts_with(&tree));
            let groups = ancestors.filter_map(|dir| {
                let limit = fs::read_to_string(dir.join(limit)).ok()?.trim().parse().ok()?;
                Some(LimitedCgroup { dir: dir.to_owned(), limit, usage_key })
            });
            groups.min_by_key(|group| group.limit)
        };
        // Cgroup v1 reports a huge number when there is no limit.
        let is_limit = |group: &LimitedCgroup| group.limit < 1 << 60;
        groups.lines().filter_map(parse_line).filter(is_limit).min_by_key(|group| group.limit)
    }

    fn is_near_limit(&self) -> bool {
        let Ok(stat) = fs::read_to_string(self.dir.join("memory.stat")) else { return false };
        let used =
            stat.lines().find_map(|line| line.strip_prefix(self.usage_key)?.parse::<u64>().ok());
        let headroom = HEADROOM_BYTES_MIN.max(self.limit / HEADROOM_DIVISOR);
        used.is_some_and(|used| used.saturating_add(headroom) > self.limit)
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
        let group =
            LimitedCgroup::find_most_restrictive(root, "3:cpu:/x\n0::/a/b\n").expect("a limit");
        assert_eq!((group.limit, group.dir.as_path()), (100 << 20, root.join("a").as_path()));
        // The page cache is reclaimable, so it does not count.
        assert!(!group.is_near_limit());
        write(root, "a/memory.stat", "anon 99000000\nfile 0\n");
        assert!(group.is_near_limit());
    }

    #[test]
    fn limits_are_found_in_cgroup_v1_and_at_a_containers_root() {
        let root = tempfile::tempdir().expect("a folder");
        let root = root.path();
        assert_eq!(LimitedCgroup::find_most_restrictive(root, "0::/\n4:memory:/\n"), None);
        write(root, "memory/memory.limit_in_bytes", "9223372036854771712\n");
        assert_eq!(LimitedCgroup::find_most_restrictive(root, "4:memory:/docker/f00\n"), None);
        write(root, "memory/memory.limit_in_bytes", "536870912\n");
        let group = LimitedCgroup::find_most_restrictive(root, "4:memory:/docker/f00\n0::/\n")
            .expect("a limit");
        assert_eq!((group.limit, group.usage_key), (512 << 20, "total_rss "));
    }
}
