//! Probes the partition back ends, using the same code as a run, and also NAT and NFQUEUE.

use std::io::Write;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use nix::mount::{MsFlags, mount};
use nix::sched::CloneFlags;
use squall_checker::sorting;
use squall_nemeses::balancer::{BalancerConfig, BalancerFaultState, LoadBalancer};
use squall_nemeses::link_control::{BackEnd, LinkController};
use squall_nemeses::netlink::NetlinkSocket;
use squall_nemeses::netlink::wire::NetlinkMessage;
use squall_nemeses::{netns, program_directories};

use super::program::{base_name, failure_message, find_executable};
use super::{ProbeFailure, ProbeResultExt, fork, namespaces, process};
use crate::support::codec;

/// Checks that `back_end`, such as iptables, can create partitions. Adds, lists and removes a test
/// rule in a private network namespace.
pub(super) fn probe_partition_back_end(back_end: BackEnd) -> Result<String, ProbeFailure> {
    in_network_sandbox(|| {
        match LinkController::open(netns::own_namespace()?, Some(back_end), &program_directories())
        {
            Ok(_) => Ok(String::new()),
            Err(error) => Err(back_end_failure(back_end, &error.to_string())),
        }
    })
}

/// Returns, as JSON, the link faults other than partitions that the kernel supports.
pub(super) fn probe_link_faults() -> Result<String, ProbeFailure> {
    in_network_sandbox(|| {
        let mut links =
            LinkController::open(netns::own_namespace()?, None, &program_directories())?;
        let abilities = links.enable_traffic_shaping(&[], None, 0)?;
        Ok(codec::to_json(abilities))
    })
}

/// Tests NAT support: sets up a load balancer for a dummy node, then applies and heals its faults
/// (a conntrack flush and port exhaustion).
pub(super) fn probe_nat() -> Result<String, ProbeFailure> {
    find_iptables()?;
    in_network_sandbox(|| {
        let setup = BalancerConfig {
            router: netns::own_namespace()?,
            // An address range reserved for documentation (RFC 5737).
            address: Ipv4Addr::new(192, 0, 2, 1),
            port: 7000,
            nodes: sorting::collect_map([("n1".into(), Ipv4Addr::new(192, 0, 2, 2))]),
        };
        let balance = || -> squall_nemeses::Result<()> {
            let all_faults = BalancerFaultState { flushes: 1, no_ports: true };
            let balancer = LoadBalancer::open(setup, &program_directories())?;
            balancer.apply(all_faults)?;
            balancer.apply(BalancerFaultState::default()).map(drop)
        };
        balance().map_err(|error| {
            ProbeFailure::from_message("cannot set up NAT load balancing", error.to_string())
        })?;
        Ok(String::new())
    })
}

/// Converts the error from opening a partition back end into a probe failure. The message may cover
/// several back ends, so only the text after the name of `back_end` is kept.
fn back_end_failure(back_end: BackEnd, error: &str) -> ProbeFailure {
    let reason = error.rsplit_once(&format!("{back_end}: ")).map_or(error, |(_, reason)| reason);
    if reason.ends_with("is not installed") {
        return ProbeFailure::missing_file(format!("{back_end}-restore"));
    }
    ProbeFailure::from_message("cannot cut a link", reason)
}

fn find_iptables() -> Result<PathBuf, ProbeFailure> {
    find_executable("iptables-legacy-restore")
        .or_else(|_| find_executable("iptables-nft-restore"))
        .or_else(|_| find_executable("iptables-restore"))
}

const QUEUE_RULES: &str =
    "*filter\n:SQUALL-DOCTOR - [0:0]\n-A SQUALL-DOCTOR -j NFQUEUE --queue-num 0\nCOMMIT\n";

/// Loads a rule that sends packets to netfilter queue 0 and binds a socket to that queue.
pub(super) fn probe_nfqueue() -> Result<String, ProbeFailure> {
    let program = find_iptables()?;
    in_network_sandbox(|| {
        load_iptables_rules(&program, QUEUE_RULES)?;
        NetlinkSocket::open_netfilter()?
            .request("bind a socket to queue 0", nfqueue_bind_request())?;
        Ok(format!("using {}", base_name(&program)))
    })
}

/// Runs `work` in a child process with its own network and pid namespaces. The child gets a new
/// /proc for sysctls, and a private /run for the lock file of iptables-legacy.
fn in_network_sandbox(
    work: impl FnOnce() -> Result<String, ProbeFailure>,
) -> Result<String, ProbeFailure> {
    namespaces::enter_sandbox(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWPID)?;
    fork::run_in_child(|| {
        process::mount_proc()?;
        mount(Some("tmpfs"), "/run", Some("tmpfs"), MsFlags::empty(), Some("size=1m"))
            .step_context("cannot mount a tmpfs on /run")?;
        work()
    })
}

fn load_iptables_rules(program: &Path, rules: &str) -> Result<(), ProbeFailure> {
    let step = format!("cannot load a rule with {}", base_name(program));
    let mut child = Command::new(program)
        .arg("--noflush")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .step_context(&format!("cannot run {}", program.display()))?;
    let mut stdin = child.stdin.take().expect("stdin is piped");
    // Ignore a broken pipe: if the program exits early, its own error message is more useful.
    let _ = stdin.write_all(rules.as_bytes());
    drop(stdin);
    let output = child.wait_with_output().step_context(&step)?;
    if output.status.success() {
        Ok(())
    } else {
        Err(ProbeFailure::from_message(step, failure_message(&output)))
    }
}

// Constants from linux/netfilter/nfnetlink_queue.h.
const NFNL_SUBSYS_QUEUE: u16 = 3;
const NFQNL_MSG_CONFIG: u16 = 2;
const NFQA_CFG_CMD: u16 = 1;
const NFQNL_CFG_CMD_BIND: u8 = 1;

fn nfqueue_bind_request() -> NetlinkMessage {
    // struct nfgenmsg: family, version, resource id (the queue's number), all zero here.
    NetlinkMessage::new(NFNL_SUBSYS_QUEUE << 8 | NFQNL_MSG_CONFIG, 0)
        .append_struct(&[0; 4])
        .attribute(NFQA_CFG_CMD, &[NFQNL_CFG_CMD_BIND, 0, 0, 0])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::doctor::probe::ProbeFailureKind;

    #[test]
    fn distinguishes_a_missing_program_from_a_failing_one() {
        let prefix = "no method to cut links works here: iptables-nft: ";
        let absent = back_end_failure(
            BackEnd::IptablesNft,
            &format!("{prefix}the program `iptables-nft-restore` is not installed"),
        );
        assert_eq!(
            (absent.stage, absent.step.as_str()),
            (ProbeFailureKind::Absent, "iptables-nft-restore")
        );
        let refused = back_end_failure(
            BackEnd::IptablesNft,
            &format!("{prefix}`/sbin/x` failed with exit status: 1: no chain"),
        );
        assert_eq!(
            (refused.stage, refused.said.as_str()),
            (ProbeFailureKind::Refused, "`/sbin/x` failed with exit status: 1: no chain")
        );
    }
}
