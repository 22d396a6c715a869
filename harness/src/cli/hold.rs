//! Prints instructions for inspecting the nodes while they are held frozen.

use crate::codec;
use crate::report::stdout;
use crate::run::freeze::Held;
use crate::sandbox::pids;

/// Prints the command that enters each frozen node. `held` is JSON from the sandboxed process, and
/// `sandbox_pid` is the process that started the sandbox.
pub(super) fn print(held: &str, below: u32) {
    let Ok(held) = codec::from_json::<Held>(held) else { return };
    for line in lines(&held, |init_pid| pids::of_node(init_pid, below).map(way_in)) {
        stdout::note(&line);
    }
}

/// Returns the `nsenter` command that joins the namespaces of a node's PID 1, its only unfrozen
/// process.
///
/// `nsenter` enters the user namespace first, where the user who started the run has all
/// capabilities, even without root. `--preserve-credentials` stops it from calling `setgroups`,
/// which an unprivileged user namespace forbids.
fn way_in(pid: u32) -> String {
    format!("nsenter -t {pid} {} sh", pids::nsenter_options(pid).join(" "))
}

fn lines(held: &Held, way_in: impl Fn(u32) -> Option<String>) -> Vec<String> {
    let mut lines = vec![
        held.why.clone(),
        "all nodes are frozen for inspection, and the current faults have not been healed; to \
         open a shell on a node, run its command below as the user who started this run:"
            .into(),
    ];
    lines.extend(held.nodes.iter().map(|node| match way_in(node.init_pid) {
        Some(command) => format!("  {}: {command}", node.node),
        None => format!("  {}: not running", node.node),
    }));
    lines.push(format!(
        "the nodes stay frozen for {} s; press Ctrl-C to continue to the verdict",
        held.hold_ms.div_ceil(1_000)
    ));
    lines
}

#[cfg(test)]
mod tests {
    use super::lines;
    use crate::run::freeze::{FrozenNode, Held};

    #[test]
    fn says_what_was_seen_how_to_enter_each_node_and_for_how_long() {
        let node = |node: &str, init_pid| FrozenNode { node: node.into(), init_pid };
        let held = Held {
            why: "key `k3` is not linearizable, seen online 12 ms after the operation that made it certain".into(),
            nodes: vec![node("n1", 8), node("n2", 9)],
            hold_ms: 600_000,
        };
        let text =
            lines(&held, |init_pid| (init_pid == 8).then(|| "nsenter -t 4711 -m sh".to_owned()))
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
