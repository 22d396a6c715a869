//! Support for tests that need the kernel: private namespaces, and a star network of nodes in them.
//!
//! `unshare(CLONE_NEWUSER)` requires a single-threaded process, but the test runner has many
//! threads.
//! A test therefore re-executes its binary for that test alone, and creates the namespaces between
//! fork and exec. This works for root and for unprivileged users.

#![allow(dead_code, reason = "every test binary uses a part of this")]
#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "part of tests, though outside a #[test]"
)]

pub(crate) mod program;
pub(crate) mod redis;
pub(crate) mod requirements;
pub(crate) mod uml;
pub(crate) mod wired;

use std::fs;
use std::net::{Ipv4Addr, UdpSocket};
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
pub(crate) use requirements::skip;
use squall_nemeses::netlink::NetlinkSocket;
use squall_nemeses::switch::{Switch, SwitchEndpoint};
use squall_nemeses::{TargetNode, netns};

const IN_NAMESPACES_ENV: &str = "SQUALL_NEMESES_INSIDE";

/// Runs `body` in fresh user, network and mount namespaces. `test` is the full name of the calling
/// test.
pub(crate) fn run_isolated(test: &str, body: impl FnOnce()) {
    if std::env::var_os(IN_NAMESPACES_ENV).is_some_and(|inside| inside == test) {
        return body();
    }
    let mut child = Command::new(std::env::current_exe().unwrap());
    child
        .args(["--include-ignored", "--exact", test, "--nocapture", "--test-threads=1"])
        .env(IN_NAMESPACES_ENV, test);
    match unshare_before_exec(&mut child).output() {
        Ok(output) => {
            let text =
                String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
            assert!(
                output.status.success() && text.contains("1 passed"),
                "inside its namespaces, {test} failed:\n{text}"
            );
            for line in text.lines() {
                if let Some(start) = line.find("skipped ") {
                    requirements::print_uncaptured(&line[start..]);
                } else if let Some(start) = line.find("measured ") {
                    println!("{}", &line[start..]);
                }
            }
        }
        Err(error) => skip(test, &format!("namespaces cannot be made: {error}")),
    }
}

/// Returns the PID of the original test process, both inside and outside the namespaces.
/// Tests use it to name files that the two processes share.
pub(crate) fn outer_pid(test: &str) -> u32 {
    if std::env::var_os(IN_NAMESPACES_ENV).is_some_and(|inside| inside == test) {
        std::os::unix::process::parent_id()
    } else {
        std::process::id()
    }
}

/// Makes `command` start as root of new user, network and mount namespaces, with a private `/run`.
#[allow(
    unsafe_code,
    reason = "pre_exec: the namespaces must be made by a process that has one thread"
)]
pub(crate) fn unshare_before_exec(command: &mut Command) -> &mut Command {
    let maps = [
        ("/proc/self/setgroups", "deny".to_string()),
        ("/proc/self/uid_map", format!("0 {} 1", nix::unistd::geteuid())),
        ("/proc/self/gid_map", format!("0 {} 1", nix::unistd::getegid())),
    ];
    let enter = move || -> std::io::Result<()> {
        unshare(CloneFlags::CLONE_NEWUSER | CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS)?;
        for (path, text) in &maps {
            fs::write(path, text)?;
        }
        mount(
            None::<&str>,
            "/",
            None::<&str>,
            MsFlags::MS_REC | MsFlags::MS_PRIVATE,
            None::<&str>,
        )?;
        mount(Some("tmpfs"), "/run", Some("tmpfs"), MsFlags::empty(), Some("mode=755"))?;
        // A container may allow all of the above, and still protect these settings.
        fs::OpenOptions::new().write(true).open("/proc/sys/net/ipv4/ip_forward").map(drop)
    };
    // SAFETY: the closure runs in the forked child before exec; it makes system calls and copies
    // short paths, and takes no lock that another thread of the parent may hold (the C library's
    // allocator is usable in the child of a fork).
    unsafe { command.pre_exec(enter) }
}

/// A star network of one router and the nodes `n1`, `n2`, … at 10.9.0.1, 10.9.0.2, ….
/// If a user-space switch connects the nodes, the router has no links.
pub(crate) struct StarNetwork {
    pub(crate) router: OwnedFd,
    pub(crate) targets: Vec<TargetNode>,
}

const GATEWAY: Ipv4Addr = Ipv4Addr::new(10, 9, 0, 254);

impl StarNetwork {
    /// Creates `n` nodes and `clients`, connected by a user-space switch instead of the router.
    pub(crate) fn with_switch(n: u8, seed: u64) -> squall_nemeses::Result<(StarNetwork, Switch)> {
        fs::create_dir_all("/run/netns").unwrap();
        let router = netns::new_namespace().unwrap();
        let mut targets: Vec<TargetNode> = Vec::new();
        let mut ends = Vec::new();
        for number in 1..=n + 1 {
            let id = if number > n { "clients".to_string() } else { format!("n{number}") };
            let namespace = netns::new_namespace().unwrap();
            netns::in_namespace(&namespace, || {
                let mut netlink = NetlinkSocket::open().unwrap();
                let loopback = netlink.interface_index("lo").unwrap();
                netlink.set_link(loopback, true).unwrap();
            })
            .unwrap();
            let path = PathBuf::from(format!("/run/netns/{id}"));
            netns::bind(&namespace, &path).unwrap();
            let address = Ipv4Addr::new(10, 9, 0, number);
            targets.push(target(&id, address, path));
            ends.push(SwitchEndpoint { id, address, namespace });
        }
        let star = StarNetwork { router, targets };
        Switch::open(&ends, GATEWAY, seed).map(|switch| (star, switch))
    }

    pub(crate) fn new(n: u8) -> StarNetwork {
        StarNetwork::routed(n, false)
    }

    /// Creates a routed star of `n` nodes and `clients`, which gets the address after the last
    /// node.
    pub(crate) fn with_clients(n: u8) -> StarNetwork {
        StarNetwork::routed(n, true)
    }

    fn routed(n: u8, clients: bool) -> StarNetwork {
        let router = netns::new_namespace().unwrap();
        fs::create_dir_all("/run/netns").unwrap();
        netns::bind(&router, "/run/netns/router".as_ref()).unwrap();
        let mut router_netlink = netns::in_namespace(&router, || {
            fs::write("/proc/sys/net/ipv4/ip_forward", "1").unwrap();
            for interfaces in ["all", "default"] {
                fs::write(format!("/proc/sys/net/ipv4/conf/{interfaces}/rp_filter"), "0").unwrap();
            }
            NetlinkSocket::open().unwrap()
        })
        .unwrap();
        let mut targets: Vec<TargetNode> = (1..=n)
            .map(|number| add_node(&mut router_netlink, &format!("n{number}"), number))
            .collect();
        if clients {
            targets.push(add_node(&mut router_netlink, "clients", n + 1));
        }
        let star = StarNetwork { router, targets };
        star.await_links();
        star
    }

    /// Waits until a datagram passes from each node to the next. A new link carries nothing until
    /// the
    /// kernel's link watch has processed it, which happens once a second for the whole host
    /// (linux/net/core/link_watch.c). Until then, packets are dropped without being counted.
    fn await_links(&self) {
        let bind = |target: &TargetNode| {
            self.on_node(&target.id, || UdpSocket::bind((target.address, 0)).unwrap())
        };
        let sockets: Vec<UdpSocket> = self.targets.iter().map(bind).collect();
        for (index, socket) in sockets.iter().enumerate() {
            let next = &sockets[(index + 1) % sockets.len()];
            next.set_read_timeout(Some(Duration::from_millis(5))).unwrap();
            let arrives = || {
                socket.send_to(b"there?", next.local_addr().unwrap()).unwrap();
                next.recv(&mut [0; 8]).is_ok()
            };
            assert!(
                (0..1000).any(|_| arrives()),
                "nothing passes to the next of {}",
                self.targets[index].id
            );
        }
    }

    pub(crate) fn ids(&self) -> Vec<String> {
        self.targets.iter().map(|target| target.id.clone()).collect()
    }

    pub(crate) fn address(&self, id: &str) -> Ipv4Addr {
        self.targets.iter().find(|target| target.id == id).unwrap().address
    }

    /// Runs `work` in the network namespace of node `id`.
    pub(crate) fn on_node<R: Send>(&self, id: &str, work: impl FnOnce() -> R + Send) -> R {
        let target = self.targets.iter().find(|target| target.id == id).unwrap();
        netns::in_namespace(netns::open(&target.namespace).unwrap(), work).unwrap()
    }
}

/// Unmounts the namespace names, so that the next star in the same test can reuse them.
impl Drop for StarNetwork {
    fn drop(&mut self) {
        for name in fs::read_dir("/run/netns").into_iter().flatten().flatten() {
            // Errors can be ignored: a name that stays mounted makes the next star fail loudly.
            let _ = umount2(&name.path(), MntFlags::MNT_DETACH);
        }
    }
}

fn target(id: &str, address: Ipv4Addr, namespace: PathBuf) -> TargetNode {
    TargetNode {
        id: id.into(),
        address,
        namespace,
        interface: format!("v-{id}"),
        init_pid: None,
        data: PathBuf::from("/run"),
    }
}

fn add_node(router_netlink: &mut NetlinkSocket, id: &str, number: u8) -> TargetNode {
    let interface = format!("v-{id}");
    let address = Ipv4Addr::new(10, 9, 0, number);
    let namespace = netns::new_namespace().unwrap();
    router_netlink.attach_namespace(&interface, &namespace, address, GATEWAY).unwrap();
    let path = PathBuf::from(format!("/run/netns/{id}"));
    netns::bind(&namespace, &path).unwrap();
    target(id, address, path)
}
