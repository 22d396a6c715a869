//! Prints instructions for inspecting the nodes while they are held frozen.

use crate::host::sandbox::pids;
use crate::run::freeze::FrozenCluster;
use crate::support::codec;
use crate::support::console::stdout;

/// Prints, for each frozen node, the command that opens a shell in it. `frozen_cluster_json` is a
/// serialised `FrozenCluster`. `sandbox_pid` is the PID of the process that started the run's
/// sandbox.
pub(in crate::cli) fn print_node_shell_commands(frozen_cluster_json: &str, sandbox_pid: u32) {
    let Ok(frozen_cluster_json) = codec::from_json::<FrozenCluster>(frozen_cluster_json) else {
        return;
    };
    for line in format_node_shell_instructions(&frozen_cluster_json, |init_pid| {
        pids::host_pid_of_init(init_pid, sandbox_pid).map(nsenter_command)
    }) {
        stdout::print_note(&line);
    }
}

/// The same for a run without the sandbox, where a shell needs only the node's directory.
pub(in crate::cli) fn print_node_processes(frozen_cluster_json: &str, _guard_pid: u32) {
    let Ok(cluster) = codec::from_json::<FrozenCluster>(frozen_cluster_json) else { return };
    let shell = |init_pid: u32| {
        let program = *squall_nemeses::process::namespace_pids(init_pid).ok()?.first()?;
        Some(format!("env -C /proc/{program}/cwd sh"))
    };
    for line in format_node_shell_instructions(&cluster, shell) {
        stdout::print_note(&line);
    }
}

/// Returns the `nsenter` command that joins the namespaces of a node's PID 1, its only unfrozen
/// process.
///
/// `nsenter` enters the user namespace first, where the user who started the run has all
/// capabilities, even without root. `--preserve-credentials` stops it from calling `setgroups`,
/// which an unprivileged user namespace forbids.
fn nsenter_command(pid: u32) -> String {
    format!("nsenter -t {pid} {} sh", pids::nsenter_options(pid).join(" "))
}

fn format_node_shell_instructions(
    cluster: &FrozenCluster,
    shell_command_for_pid: impl Fn(u32) -> Option<String>,
) -> Vec<String> {
    let mut lines = vec![
        cluster.why.clone(),
        "all nodes are frozen for inspection, and the current faults have not been healed; to \
         open a shell on a node, run its command below as the user who started this run:"
            .into(),
    ];
    lines.extend(cluster.nodes.iter().map(|node| match shell_command_for_pid(node.init_pid) {
        Some(command) => format!("  {}: {command}", node.node),
        None => format!("  {}: not running", node.node),
    }));
    lines.push(format!(
        "the nodes stay frozen for {} s; press Ctrl-C to continue to the verdict",
        cluster.hold_ms.div_ceil(1_000)
    ));
    lines
}

#[cfg(test)]
mod tests {
    use super::format_node_shell_instructions;
    use crate::run::freeze::{FrozenCluster, FrozenNode};

    #[test]
    fn lists_the_violation_the_entry_commands_and_the_hold_time() {
        let node = |node: &str, init_pid| FrozenNode { node: node.into(), init_pid };
        let held = FrozenCluster {
            why: "key `k3` is not linearizable, seen online 12 ms after the operation that made it certain".into(),
            nodes: vec![node("n1", 8), node("n2", 9)],
            hold_ms: 600_000,
        };
        let text = format_node_shell_instructions(&held, |init_pid| {
            (init_pid == 8).then(|| "nsenter -t 4711 -m sh".to_owned())
        })
        .join("\n");
        insta::assert_snapshot!(text, @"
        key `k3` is not linearizable, seen online 12 ms after the operation that made it certain
        all nodes are frozen for inspection, and the current faults have not been healed; to open a shell on a node, run its command below as the user who started this run:
          n1: nsenter -t 4711 -m sh
          n2: not running
        the nodes stay frozen for 600 s; press Ctrl-C to continue to the verdict
        ");
    }
}
