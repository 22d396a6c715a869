//! Lets nodes in namespaces of their own reach each other at 127.0.0.1, by NAT. The packets still
//! cross the network, so every fault applies to them.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use super::rules::load_iptables_rules;
use crate::{Error, Result, netns};

/// Makes each of `ports` on the loopback address of `namespace` lead to the host that has it. Those of
/// the namespace's `own` address become reachable from outside instead.
///
/// # Errors
/// If the kernel or iptables does not support NAT.
pub fn forward_localhost_ports(
    namespace: &Path,
    own: Ipv4Addr,
    ports: &[(Ipv4Addr, u16)],
    program_dirs: &[PathBuf],
) -> Result<()> {
    let mut rules =
        "*nat\n-A POSTROUTING -s 127.0.0.0/8 ! -d 127.0.0.0/8 -j MASQUERADE\n".to_owned();
    for (host, port) in ports {
        for protocol in ["tcp", "udp"] {
            let action = format!("-p {protocol} --dport {port} -j DNAT --to-destination");
            if *host == own {
                rules += &format!("-A PREROUTING -d {own} {action} 127.0.0.1\n");
            } else if !ports.contains(&(own, *port)) {
                rules += &format!("-A OUTPUT -d 127.0.0.1 {action} {host}\n");
            }
        }
    }
    rules += "COMMIT\n";
    netns::in_namespace(netns::open(namespace)?, || {
        std::fs::write("/proc/sys/net/ipv4/conf/all/route_localnet", "1")
            .map_err(Error::wrap_os_error("allow routes for 127.0.0.1"))?;
        load_iptables_rules(&rules, program_dirs)
    })?
}
