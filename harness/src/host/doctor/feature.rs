//! Lists the features that `squall doctor` checks, with the purpose of each and whether a basic run
//! (partitions, kills and pauses) needs it.
//!
//! The table is in report order. The probes are in `probe/`, the suggested fixes in `remedy.rs`.

use serde::{Deserialize, Serialize};

/// Whether a basic run (partitions, kills and pauses) requires a feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FeatureRequirement {
    /// A basic run is impossible without the feature.
    Required,
    /// The feature is one way to isolate nodes, and a run needs at least one. The choices are a
    /// user namespace or, as root, namespaces without one.
    OneForIsolation,
    /// The feature is one way to partition the network, and a run needs at least one.
    OneForPartitions,
    /// The feature enables extra capabilities; a basic run works without it.
    Optional,
}

impl FeatureRequirement {
    /// Returns the label shown in the report.
    pub fn label(self) -> &'static str {
        match self {
            FeatureRequirement::Required => "required",
            FeatureRequirement::OneForIsolation => "one of these (isolation)",
            FeatureRequirement::OneForPartitions => "one of these (partitions)",
            FeatureRequirement::Optional => "optional",
        }
    }
}

macro_rules! catalogue {
    (
        $($(#[doc = $doc:literal])+ $variant:ident = $name:literal, $need:ident, $purpose:literal;)+
    ) => {
        /// A kernel feature or installed program that runs depend on.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Feature { $($(#[doc = $doc])+ $variant,)+ }

        impl Feature {
            /// All features, in report order.
            pub const ALL: &[Feature] = &[$(Feature::$variant,)+];

            /// Returns the name used in reports and on the command line of a probe process.
            pub fn name(self) -> &'static str {
                match self { $(Feature::$variant => $name,)+ }
            }

            /// Returns whether a basic run requires this feature.
            pub fn need(self) -> FeatureRequirement {
                match self { $(Feature::$variant => FeatureRequirement::$need,)+ }
            }

            /// Returns a short description of what the feature is used for.
            pub(crate) fn purpose(self) -> &'static str {
                match self { $(Feature::$variant => $purpose,)+ }
            }
        }
    };
}

catalogue! {
    /// unshare(NEWUSER), ID maps and a mount; AppArmor or seccomp may refuse any of these steps.
    UserNamespace = "user-namespace", OneForIsolation,
    "run in a sandbox, without changing the host";
    /// Namespaces without a user namespace, the fallback for root.
    PlainNamespaces = "plain-namespaces", OneForIsolation,
    "a sandbox for the root user, without user namespaces";
    /// Mount, UTS and IPC namespaces, tested with a bind mount.
    PrivateMounts = "private-mounts", Required, "mounts that only the run can see";
    /// Recursive read-only mounts: mount_setattr(AT_RECURSIVE, RDONLY), since Linux 5.12.
    ReadOnlyTree = "read-only-tree", Required, "stop nodes from writing to the host";
    /// Mounting a tmpfs inside the sandbox.
    Tmpfs = "tmpfs", Required, "private /tmp, /run and /dev/shm per node";
    /// A pid namespace with its own /proc. Containers that mask parts of /proc block the mount.
    PidNamespace = "pid-namespace", Required, "process cleanup when a run ends; a private /proc";
    /// A network namespace whose loopback interface can be brought up.
    NetworkNamespace = "network-namespace", Required, "a separate network for each node";
    /// A veth pair whose peer is created in another network namespace.
    Veth = "veth", Required, "virtual network links that connect the nodes";
    /// Enabling net.ipv4.ip_forward inside the sandbox.
    Forwarding = "ip-forwarding", Required, "routing between nodes";
    /// Process file descriptors: pidfd_open, pidfd_send_signal and poll, since Linux 5.3.
    Pidfd = "pidfd", Required, "kill and pause the right process, even if a pid is reused";
    /// Loading a rule with `iptables-legacy-restore` inside the sandbox.
    IptablesLegacy = "iptables-legacy", OneForPartitions, "partitions by iptables rules (legacy)";
    /// Loading a rule with `iptables-nft-restore` inside the sandbox.
    IptablesNft = "iptables-nft", OneForPartitions, "partitions by iptables rules (nft variant)";
    /// Creating an nftables table, forward chain and drop rule in one netlink batch.
    Nftables = "nftables", OneForPartitions, "partitions by nftables, without external tools";
    /// Policy routing: a `blackhole` rule and a `goto` rule that skips it.
    PolicyRules = "policy-rules", OneForPartitions,
    "partitions without netfilter or external tools";
    /// Load-balancing rules in the nat table, and flushing the conntrack table.
    Nat = "nat", Optional, "a load balancer in front of the nodes";
    /// A VXLAN device with a peer, in a private network namespace.
    Vxlan = "vxlan", Optional, "an overlay network between nodes";
    /// The NFQUEUE iptables target, with a socket bound to the queue.
    Nfqueue = "nfqueue", Optional, "link faults on `--network kernel` if netem is missing";
    /// A TUN interface with virtio headers, in a private network namespace.
    Tun = "tun", Optional, "all link faults, on `--network switch`";
    /// The netem queueing discipline.
    Netem = "netem", Optional, "link faults on `--network kernel`";
    /// The token bucket filter qdisc.
    Tbf = "tbf", Optional, "bandwidth limits on `--network kernel`";
    /// The hierarchical token bucket qdisc.
    Htb = "htb", Optional, "separate delay and bandwidth faults for each link";
    /// The classifier-action qdisc.
    Clsact = "clsact", Optional, "dropping packets with BPF";
    /// Mounting a FUSE file system inside the sandbox (tested without a FUSE server).
    Fuse = "fuse", Optional, "disk faults: power loss, EIO, full disk, slow disk";
    /// Tracing and stopping a child process and reading its state with ptrace.
    Ptrace = "ptrace", Optional, "wall-clock faults (hooks into each node at startup)";
    /// A time namespace with a monotonic clock offset.
    TimeNamespace = "time-namespace", Optional, "a separate monotonic clock per node";
    /// `newuidmap`, `newgidmap` and subordinate ID ranges for the current user.
    OtherUsers = "other-users", Optional, "images that start as root and switch to another user";
    /// Creating, joining and removing a version 1 cgroup.
    CgroupV1 = "cgroup-v1", Optional, "CPU and memory limits, freezer (v1)";
    /// Support for creating, joining and removing a version 2 cgroup.
    CgroupV2 = "cgroup-v2", Optional, "CPU and memory limits, freezer (v2)";
    /// User Mode Linux is installed (the `linux.uml` binary).
    UserModeLinux = "user-mode-linux", Optional, "testing netem links in a User Mode Linux kernel";
    /// etcd is installed (the `etcd` binary).
    Etcd = "etcd", Optional, "running tests against etcd";
}

impl Feature {
    /// Returns the feature called `name`, or `None` if there is no such feature.
    pub(crate) fn from_name(name: &str) -> Option<Feature> {
        Feature::ALL.iter().copied().find(|feature| feature.name() == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_is_unique_and_finds_its_feature() {
        for feature in Feature::ALL {
            assert_eq!(Feature::from_name(feature.name()), Some(*feature));
        }
        assert_eq!(Feature::from_name("warp-drive"), None);
    }
}
