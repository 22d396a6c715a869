//! The load balancer's NAT rules, installed with the first iptables variant that works. Partitions
//! use the same variant, so legacy and nft tables never mix in one namespace.

use std::fmt::Write;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::{BalancerConfig, FIRST_PORT, N_PORTS, PROBE_PORT};
use crate::program::{find_program_in, run_program};
use crate::{Error, Result};

/// Timeout for `iptables-restore`. It normally takes 3 ms, but can take a hundred times as long
/// under load.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(5);
const CHAIN: &str = "SQUALL-LB";
/// Name of the iptables chain for test connections. It has its own round-robin counter, so n test
/// connections reach all n nodes regardless of client traffic.
const PROBES_CHAIN: &str = "SQUALL-LB-PROBES";

/// Installs the rules in the calling thread's namespace.
pub(super) fn install_nat_rules(config: &BalancerConfig, program_dirs: &[PathBuf]) -> Result<()> {
    load_iptables_rules(&nat_table(config), program_dirs)
}

/// Routes new client connections only to `nodes`. With no nodes, they are refused.
pub(super) fn set_backends(nodes: &[Ipv4Addr], program_dirs: &[PathBuf]) -> Result<()> {
    // Declaring a chain flushes it, and the whole update is atomic.
    let text = format!("*nat\n:{CHAIN} - [0:0]\n{}COMMIT\n", round_robin_rules(CHAIN, nodes));
    load_iptables_rules(&text, program_dirs)
}

/// Installs `rules` with `iptables-restore`, trying its legacy, nft and default variants in turn.
/// The same variant succeeds every time on a given machine.
pub(super) fn load_iptables_rules(rules: &str, program_dirs: &[PathBuf]) -> Result<()> {
    let mut refused = Vec::new();
    // Plain `iptables-restore` is whichever variant the machine prefers.
    for name in ["iptables-legacy-restore", "iptables-nft-restore", "iptables-restore"] {
        let Some(program) = find_program_in(name, program_dirs) else { continue };
        match run_iptables_restore(&program, rules) {
            Ok(()) => return Ok(()),
            Err(error) => refused.push(format!("{name}: {error}")),
        }
    }
    let reasons = if refused.is_empty() {
        "`iptables-restore` was not found".into()
    } else {
        refused.join("; ")
    };
    Err(Error::Unusable(format!("cannot set up NAT on this machine: {reasons}")))
}

fn run_iptables_restore(program: &Path, rules: &str) -> Result<()> {
    run_program(program, &["--noflush", "-w", "3"], rules, RESTORE_TIMEOUT).map(drop)
}

/// Builds round-robin DNAT rules: of n nodes, the first takes every n-th connection, the second
/// every (n-1)-th of the rest, and so on.
fn round_robin_rules(chain: &str, nodes: &[Ipv4Addr]) -> String {
    let rule = |(index, node): (usize, &Ipv4Addr)| {
        let left = nodes.len() - index;
        let nth_match = if left > 1 {
            format!("-m statistic --mode nth --every {left} --packet 0 ")
        } else {
            String::new()
        };
        format!("-A {chain} -p tcp {nth_match}-j DNAT --to-destination {node}\n")
    };
    nodes.iter().enumerate().map(rule).collect()
}

fn nat_table(config: &BalancerConfig) -> String {
    let vip = config.address;
    let nodes: Vec<Ipv4Addr> = config.nodes.values().copied().collect();
    let mut text = format!("*nat\n:{CHAIN} - [0:0]\n:{PROBES_CHAIN} - [0:0]\n");
    let mut line =
        |line: String| writeln!(text, "{line}").expect("writing to a String cannot fail");
    for (port, chain) in [(config.port, CHAIN), (PROBE_PORT, PROBES_CHAIN)] {
        line(format!("-A PREROUTING -d {vip}/32 -p tcp -m tcp --dport {port} -j {chain}"));
        line(round_robin_rules(chain, &nodes).trim_end().to_owned());
    }
    let last = FIRST_PORT + N_PORTS - 1;
    line(format!(
        "-A POSTROUTING -p tcp -m conntrack --ctstate DNAT --ctorigdst {vip}/32 -j SNAT --to-source {vip}:{FIRST_PORT}-{last}"
    ));
    line("COMMIT".into());
    text
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn every_node_has_its_turn_and_only_its_own_port_is_balanced() {
        let node = |number: u8| (format!("n{number}"), Ipv4Addr::new(10, 0, 0, number));
        let config = BalancerConfig {
            // No rule is installed here.
            router: std::fs::File::open("/dev/null").unwrap().into(),
            address: Ipv4Addr::new(10, 0, 0, 9),
            port: 7000,
            nodes: BTreeMap::from([node(1), node(2), node(3)]),
        };
        insta::assert_snapshot!(nat_table(&config), @r"
        *nat
        :SQUALL-LB - [0:0]
        :SQUALL-LB-PROBES - [0:0]
        -A PREROUTING -d 10.0.0.9/32 -p tcp -m tcp --dport 7000 -j SQUALL-LB
        -A SQUALL-LB -p tcp -m statistic --mode nth --every 3 --packet 0 -j DNAT --to-destination 10.0.0.1
        -A SQUALL-LB -p tcp -m statistic --mode nth --every 2 --packet 0 -j DNAT --to-destination 10.0.0.2
        -A SQUALL-LB -p tcp -j DNAT --to-destination 10.0.0.3
        -A PREROUTING -d 10.0.0.9/32 -p tcp -m tcp --dport 19999 -j SQUALL-LB-PROBES
        -A SQUALL-LB-PROBES -p tcp -m statistic --mode nth --every 3 --packet 0 -j DNAT --to-destination 10.0.0.1
        -A SQUALL-LB-PROBES -p tcp -m statistic --mode nth --every 2 --packet 0 -j DNAT --to-destination 10.0.0.2
        -A SQUALL-LB-PROBES -p tcp -j DNAT --to-destination 10.0.0.3
        -A POSTROUTING -p tcp -m conntrack --ctstate DNAT --ctorigdst 10.0.0.9/32 -j SNAT --to-source 10.0.0.9:20000-20127
        COMMIT
        ");
    }
}
