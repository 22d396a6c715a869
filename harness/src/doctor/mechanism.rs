//! The catalogue of mechanisms: what each is for, and whether the main job (a run with partitions,
//! kills and pauses) needs it.
//!
//! Main decision: one flat table in the order of the report. What is *absent*: how to probe
//! (`probe/`) and how to mend (`mend.rs`).

use serde::{Deserialize, Serialize};

/// How much the main job depends on a mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Need {
    /// The main job cannot run without it.
    Required,
    /// At least one way to a world of our own: a user namespace, or, as root, namespaces without
    /// one.
    OneForIsolation,
    /// At least one way to cut links.
    OneForPartitions,
    /// Something can do more with it; the main job runs without.
    Optional,
}

impl Need {
    /// The word the report prints.
    pub fn word(self) -> &'static str {
        match self {
            Need::Required => "required",
            Need::OneForIsolation => "one of these (isolation)",
            Need::OneForPartitions => "one of these (partitions)",
            Need::Optional => "optional",
        }
    }
}

macro_rules! catalogue {
    ($($(#[doc = $doc:literal])+ $variant:ident = $name:literal, $need:ident, $purpose:literal;)+) => {
        /// A mechanism of the kernel or of this installation that runs build on.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Feature { $($(#[doc = $doc])+ $variant,)+ }

        impl Feature {
            /// Every mechanism, in the order of the report.
            pub const ALL: &[Feature] = &[$(Feature::$variant,)+];

            /// Its name in reports and on the command line of a probe child.
            pub fn name(self) -> &'static str {
                match self { $(Feature::$variant => $name,)+ }
            }

            /// How much the main job depends on it.
            pub fn need(self) -> Need {
                match self { $(Feature::$variant => Need::$need,)+ }
            }

            /// What it is for, in a few words.
            pub fn purpose(self) -> &'static str {
                match self { $(Feature::$variant => $purpose,)+ }
            }
        }
    };
}

catalogue! {
    /// unshare(NEWUSER), id maps, and a mount inside: the whole of what AppArmor or seccomp may
    /// refuse late.
    UserNamespace = "user-namespace", OneForIsolation, "run in a sandbox, without changing the host";
    /// Namespaces without a user namespace: root's fall-back.
    PlainNamespaces = "plain-namespaces", OneForIsolation, "a sandbox for the root user, without user namespaces";
    /// Mount, uts and ipc namespaces, with a bind mount made inside.
    PrivateMounts = "private-mounts", Required, "mounts that only the run can see";
    /// mount_setattr(AT_RECURSIVE, RDONLY), Linux 5.12.
    ReadOnlyTree = "read-only-tree", Required, "stop nodes from writing to the host";
    /// A tmpfs mounted inside.
    Tmpfs = "tmpfs", Required, "private /tmp, /run and /dev/shm per node";
    /// A pid namespace with a fresh /proc: masked /proc mounts of containers refuse the second
    /// half.
    PidNamespace = "pid-namespace", Required, "process cleanup when a run ends; a private /proc";
    /// A network namespace with its loopback up.
    NetworkNamespace = "network-namespace", Required, "a separate network for each node";
    /// A veth pair whose peer is born in another namespace.
    Veth = "veth", Required, "virtual network links that connect the nodes";
    /// net.ipv4.ip_forward written inside.
    Forwarding = "ip-forwarding", Required, "routing between nodes";
    /// pidfd_open, pidfd_send_signal and poll, Linux 5.3.
    Pidfd = "pidfd", Required, "kill and pause the right process, even if a pid is reused";
    /// `iptables-legacy-restore` loads a rule inside.
    IptablesLegacy = "iptables-legacy", OneForPartitions, "partitions by iptables rules (legacy)";
    /// `iptables-nft-restore` loads a rule inside.
    IptablesNft = "iptables-nft", OneForPartitions, "partitions by iptables rules (nft variant)";
    /// A table, a forward chain and a drop rule by one netlink batch.
    Nftables = "nftables", OneForPartitions, "partitions by nftables, without external tools";
    /// Policy routing rules: a `blackhole` rule and a `goto` over it.
    PolicyRules = "policy-rules", OneForPartitions, "partitions without netfilter or external tools";
    /// A balancer's rules in the nat table, and its flow table flushed.
    Nat = "nat", Optional, "a load balancer in front of the nodes";
    /// A VXLAN device with a peer, in an own network namespace.
    Vxlan = "vxlan", Optional, "an overlay network between nodes";
    /// The NFQUEUE target, and a queue bound to a socket.
    Nfqueue = "nfqueue", Optional, "link faults on `--network kernel` if netem is missing";
    /// A TUN interface with virtio headers in an own network namespace.
    Tun = "tun", Optional, "all link faults, on `--network switch`";
    /// The netem queueing discipline.
    Netem = "netem", Optional, "link faults on `--network kernel`";
    /// The token bucket filter.
    Tbf = "tbf", Optional, "bandwidth limits on `--network kernel`";
    /// The hierarchical token bucket.
    Htb = "htb", Optional, "separate delay and bandwidth faults for each link";
    /// The classifier-action qdisc.
    Clsact = "clsact", Optional, "dropping packets with BPF";
    /// A FUSE file system mounted inside, as far as it goes without a server.
    Fuse = "fuse", Optional, "disk faults: power loss, EIO, full disk, slow disk";
    /// A child traced, stopped and read.
    Ptrace = "ptrace", Optional, "wall-clock faults (hooks into each node at startup)";
    /// A time namespace with another monotonic base.
    TimeNamespace = "time-namespace", Optional, "a separate monotonic clock per node";
    /// `newuidmap`, `newgidmap` and the numbers that they may map.
    OtherUsers = "other-users", Optional, "images that start as root and switch to another user";
    /// A version 1 cgroup made, joined and removed.
    CgroupV1 = "cgroup-v1", Optional, "CPU and memory limits, freezer (v1)";
    /// A version 2 cgroup made, joined and removed.
    CgroupV2 = "cgroup-v2", Optional, "CPU and memory limits, freezer (v2)";
    /// The `linux.uml` binary.
    UserModeLinux = "user-mode-linux", Optional, "testing netem links in a User Mode Linux kernel";
    /// The `etcd` binary.
    Etcd = "etcd", Optional, "running tests against etcd";
}

impl Feature {
    /// The mechanism of that name, if the catalogue has one.
    pub fn from_name(name: &str) -> Option<Feature> {
        Feature::ALL.iter().copied().find(|mechanism| mechanism.name() == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_is_unique_and_finds_its_mechanism() {
        for mechanism in Feature::ALL {
            assert_eq!(Feature::from_name(mechanism.name()), Some(*mechanism));
        }
        assert_eq!(Feature::from_name("warp-drive"), None);
    }
}
