//! Translates sandbox PIDs to host PIDs.
//!
//! A process in the sandbox's PID namespace cannot know its outer PID. From outside, `NSpid` in
//! `/proc/PID/status` lists a process's PID in every nested namespace, outermost first (proc(5)).

use std::collections::BTreeMap;
use std::fs;

/// Translates the PID of a node's init process from the sandbox's PID namespace to the host's.
///
/// `init_pid` is the PID inside the sandbox. `sandbox_pid` identifies the sandbox: it is the host
/// PID of the process that created it.
pub(crate) fn host_pid_of_init(init_pid: u32, sandbox_pid: u32) -> Option<u32> {
    let processes: BTreeMap<u32, ProcStatusPids> = procfs::process::all_processes()
        .ok()?
        .filter_map(|process| {
            let status = process.ok()?.status().ok()?;
            let ns_pids = status.nspid?.into_iter().map(i32::cast_unsigned).collect();
            Some((
                status.pid.cast_unsigned(),
                ProcStatusPids { parent: status.ppid.cast_unsigned(), ns_pids },
            ))
        })
        .collect();
    find_host_pid_of_init(&processes, init_pid, sandbox_pid)
}

/// Returns the `nsenter` options for the namespaces of `pid` that differ from the caller's, user
/// namespace first.
///
/// `--all` does not work for unprivileged users: it also joins the cgroup and time namespaces,
/// which are shared with the host and need root. Joining one's current user namespace is an error
/// too (setns(2)).
pub(crate) fn nsenter_options(pid: u32) -> Vec<&'static str> {
    const NAMESPACES: [(&str, &str); 6] = [
        ("user", "-U --preserve-credentials"),
        ("mnt", "-m"),
        ("uts", "-u"),
        ("ipc", "-i"),
        ("net", "-n"),
        ("pid", "-p"),
    ];
    let link = |process: &str, name: &str| fs::read_link(format!("/proc/{process}/ns/{name}")).ok();
    let differs = |name: &str| {
        link(&pid.to_string(), name).is_none_or(|theirs| Some(theirs) != link("self", name))
    };
    NAMESPACES.into_iter().filter(|(name, _)| differs(name)).map(|(_, option)| option).collect()
}

/// A process's parent PID and its own PIDs, parsed from `/proc/PID/status`.
struct ProcStatusPids {
    parent: u32,
    /// The PID in each nested PID namespace, outermost first.
    ns_pids: Vec<u32>,
}

fn find_host_pid_of_init(
    processes: &BTreeMap<u32, ProcStatusPids>,
    init_pid: u32,
    sandbox_pid: u32,
) -> Option<u32> {
    let is_the_init = |process: &ProcStatusPids| {
        process.ns_pids.len() >= 3 && process.ns_pids.ends_with(&[init_pid, 1])
    };
    let descends = |pid: u32| {
        let parent = |pid: &u32| processes.get(pid).map(|process| process.parent);
        // The process table is not an atomic snapshot, so bound the walk in case of a cycle.
        std::iter::successors(Some(pid), parent).take(64).any(|ancestor| ancestor == sandbox_pid)
    };
    processes
        .iter()
        .find(|(pid, process)| is_the_init(process) && descends(**pid))
        .map(|(pid, _)| *pid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn our_own_namespaces_need_no_entering() {
        assert_eq!(nsenter_options(std::process::id()), Vec::<&str>::new());
    }

    fn process(parent: u32, numbers: &str) -> ProcStatusPids {
        ProcStatusPids {
            parent,
            ns_pids: numbers.split(' ').map(|it| it.parse().unwrap()).collect(),
        }
    }

    #[test]
    fn finds_the_init_of_a_node_in_its_own_sandbox() {
        let processes = BTreeMap::from([
            (500, process(400, "500")),
            (501, process(500, "501 1")),
            (510, process(501, "510 7")),
            (511, process(510, "511 8 1")),
            (512, process(511, "512 9 2")),
            (611, process(600, "611 8 1")),
            (600, process(400, "600")),
        ]);
        assert_eq!(find_host_pid_of_init(&processes, 8, 500), Some(511));
        assert_eq!(
            find_host_pid_of_init(&processes, 8, 600),
            Some(611),
            "another sandbox has the same numbers"
        );
        assert_eq!(find_host_pid_of_init(&processes, 9, 500), None, "it is no init");
    }
}
