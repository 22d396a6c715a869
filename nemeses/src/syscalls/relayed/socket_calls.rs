//! Answers the socket calls of an endpoint.
//!
//! The supervisor creates each Internet socket itself, and holds a copy until the socket listens or
//! connects. It can therefore bind and connect it to other addresses than the program named.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;

use rustix::fs::{OFlags, fcntl_getfl, fstat};
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType, getsockname, socket_with};

use super::caller::CallAddress;
use super::{EndpointSupervisor, SyscallAnswer};

use crate::relay::{BoundUdpPort, NAME_SERVER, SideChannel, sockets};
use crate::seccomp::{ArgumentCondition, PendingSyscall, SeccompRule};

/// After this many more held sockets, the supervisor looks for those that the program has closed.
const SWEEP_INTERVAL: usize = 128;

/// Beyond this many refused sockets, the oldest is forgotten.
const REFUSED_MAX: usize = 4_096;

/// The bits of the second argument of `socket` that are not flags.
const SOCKET_TYPE_MASK: libc::c_int = 0xf;

pub(super) fn seccomp_rules() -> Vec<SeccompRule> {
    let rule = |number: libc::c_long, conditions: &[ArgumentCondition]| SeccompRule {
        number,
        conditions: conditions.to_vec(),
    };
    let family =
        |value: libc::c_int| ArgumentCondition::MaskedEquals { argument: 0, mask: -1, value };
    let mask = libc::MSG_FASTOPEN;
    vec![
        rule(libc::SYS_socket, &[family(libc::AF_INET)]),
        rule(libc::SYS_socket, &[family(libc::AF_INET6)]),
        rule(libc::SYS_bind, &[]),
        rule(libc::SYS_listen, &[]),
        rule(libc::SYS_connect, &[]),
        rule(libc::SYS_sendto, &[ArgumentCondition::NonNull { argument: 4 }]),
        rule(
            libc::SYS_sendmsg,
            &[ArgumentCondition::MaskedEquals { argument: 2, mask, value: mask }],
        ),
        rule(libc::SYS_io_uring_setup, &[]),
    ]
}

struct HeldSocket {
    socket: OwnedFd,
    /// The address to which the program has bound it.
    requested: Option<SocketAddr>,
}

/// A non-blocking socket whose connection was refused. The supervisor keeps no copy of it, because
/// epoll would go on reporting the socket after the program has closed it (epoll(7)).
struct RefusedSocket {
    family: AddressFamily,
    /// Whether a second `connect` has returned the outcome, so that a third begins anew.
    is_reported: bool,
}

/// The supervisor's copies of sockets, by their inodes.
#[derive(Default)]
pub(super) struct HeldSockets {
    sockets: BTreeMap<u64, HeldSocket>,
    n_after_sweep: usize,
    refused: BTreeMap<u64, RefusedSocket>,
}

impl HeldSockets {
    /// Closes the sockets that no process of the run has any more.
    fn sweep(&mut self) {
        let open = sockets::open_in_descendants();
        self.sockets.retain(|inode, _| open.contains(inode));
        self.n_after_sweep = self.sockets.len();
    }
}

impl EndpointSupervisor {
    pub(super) fn create_socket(&mut self, call: &PendingSyscall) -> io::Result<SyscallAnswer> {
        let flags = call.int_argument(1);
        let kind = match (flags & SOCKET_TYPE_MASK, call.int_argument(2)) {
            (libc::SOCK_STREAM, 0 | libc::IPPROTO_TCP) => SocketType::STREAM,
            (libc::SOCK_DGRAM, 0 | libc::IPPROTO_UDP) => SocketType::DGRAM,
            _ => return Err(Errno::PROTONOSUPPORT.into()),
        };
        let family = AddressFamily::from_raw(call.int_argument(0) as u16);
        let socket = self.create_held_socket(family, kind, flags)?;
        if kind == SocketType::DGRAM {
            self.relay.engine().udp_ports.add_unbound(self.endpoint, fstat(&socket)?.st_ino);
        }
        Ok(SyscallAnswer::File(socket, flags))
    }

    fn create_held_socket(
        &mut self,
        family: AddressFamily,
        kind: SocketType,
        flags: libc::c_int,
    ) -> io::Result<OwnedFd> {
        if self.held.sockets.len() >= self.held.n_after_sweep + SWEEP_INTERVAL {
            self.held.sweep();
        }
        let mut own_flags = SocketFlags::CLOEXEC;
        own_flags.set(SocketFlags::NONBLOCK, flags & libc::SOCK_NONBLOCK != 0);
        let socket = socket_with(family, kind, own_flags, None)?;
        let held = HeldSocket { socket: socket.try_clone()?, requested: None };
        self.held.sockets.insert(fstat(&socket)?.st_ino, held);
        Ok(socket)
    }

    /// A call that cannot be read fails, as it could otherwise listen on any address.
    fn read_address(&self, call: &PendingSyscall, argument: usize) -> io::Result<CallAddress> {
        call.read_address(argument).inspect_err(|error| {
            if error.kind() == io::ErrorKind::PermissionDenied {
                let problem = "has a process whose socket calls Squall may not read, as after a \
                    change of user; start Squall as that user, or with the capability SYS_PTRACE";
                self.relay.engine().record_failure(self.endpoint, problem);
            }
        })
    }

    pub(super) fn bind(&mut self, call: &PendingSyscall) -> io::Result<SyscallAnswer> {
        let requested = match self.read_address(call, 1)? {
            CallAddress::Internet(requested) => requested,
            CallAddress::Unix(path) => {
                self.record_unix_socket(path);
                return Ok(SyscallAnswer::Continue);
            }
            CallAddress::Other => return Ok(SyscallAnswer::Continue),
        };
        let inode = call.socket_inode()?;
        if !call.is_on_udp_socket() {
            self.bind_held_socket(inode, requested)?;
            return Ok(SyscallAnswer::Success);
        }
        self.bind_udp_socket(inode, requested)?;
        Ok(SyscallAnswer::Success)
    }

    fn record_unix_socket(&self, path: PathBuf) {
        let id = &self.identity.endpoint;
        // A socket without a name gets a unique one.
        let is_private = self.identity.owns(&path) || path.as_os_str() == "@";
        let socket = SideChannel::UnixSocket(path);
        let mut engine = self.relay.engine();
        if !is_private {
            engine.claims.claim(&socket);
            if let Some(other) = engine.side_channels.other_owner(&socket, id) {
                let shared = format!("{other} and {id} share {socket}");
                engine.observations.shared_socket.get_or_insert(shared);
            }
        }
        engine.side_channels.record_owner(socket, id);
    }

    fn bind_udp_socket(&mut self, inode: u64, requested: SocketAddr) -> io::Result<()> {
        let ip = requested.ip().to_canonical();
        let is_local = ip.is_loopback() && self.relay.engine().owner_of(ip).is_none();
        if !is_local {
            self.bind_held_socket(inode, requested)?;
        } else if let Some(held) = self.held.sockets.get(&inode) {
            // Datagrams are not redirected, so they need the real localhost.
            self.claim_local_udp_port(requested.port());
            rustix::net::bind(&held.socket, &requested)?;
        }
        if let Some(held) = self.held.sockets.remove(&inode) {
            let port = BoundUdpPort::new(self.endpoint, held.socket.as_fd(), requested, is_local)?;
            self.relay.engine().udp_ports.add(port);
        }
        Ok(())
    }

    fn claim_local_udp_port(&self, port: u16) {
        if port == 0 {
            return;
        }
        let channel = SideChannel::LocalUdpPort(port);
        let mut engine = self.relay.engine();
        engine.claims.claim(&channel);
        let other = engine.udp_ports.holders_of_local(port).find(|it| *it != self.endpoint);
        if let Some(other) = other {
            let other = &engine.endpoints[other].id;
            let shared = format!("{other} and {} share {channel}", self.identity.endpoint);
            engine.observations.shared_socket.get_or_insert(shared);
        }
    }

    /// Succeeds again if a signal has made the program repeat its call.
    fn bind_held_socket(&mut self, inode: u64, requested: SocketAddr) -> io::Result<()> {
        // A program may have tried the port with a socket of which only the copy is left.
        let mut bound = self
            .held
            .sockets
            .values()
            .filter_map(|it| sockets::bound_address(it.socket.as_fd()).zip(it.requested));
        let port = requested.port();
        if port != 0 && bound.any(|(actual, asked)| actual.port() == port || asked.port() == port) {
            self.held.sweep();
        }
        if let Some(held) = self.held.sockets.get_mut(&inode)
            && held.requested != Some(requested)
        {
            self.relay.engine().endpoints[self.endpoint].bind(held.socket.as_fd(), requested)?;
            held.requested = Some(requested);
        }
        Ok(())
    }

    pub(super) fn listen(&mut self, call: &PendingSyscall) -> io::Result<SyscallAnswer> {
        let inode = call.socket_inode()?;
        let Some(held) = self.held.sockets.get(&inode) else { return Ok(SyscallAnswer::Continue) };
        let requested = held.requested.unwrap_or((Ipv4Addr::UNSPECIFIED, 0).into());
        let endpoint = &mut self.relay.engine().endpoints[self.endpoint];
        if held.requested.is_none() {
            endpoint.bind(held.socket.as_fd(), requested)?;
        }
        endpoint.listen(held.socket.as_fd(), requested, call.int_argument(1))?;
        self.held.sockets.remove(&inode);
        Ok(SyscallAnswer::Success)
    }

    pub(super) fn connect(&mut self, call: &PendingSyscall) -> io::Result<SyscallAnswer> {
        let destination = match self.read_address(call, 1)? {
            CallAddress::Internet(destination) if !call.is_on_udp_socket() => destination,
            // The host's cache of names does not know the nodes.
            CallAddress::Unix(path) if path.ends_with("nscd/socket") => {
                return Err(Errno::NOENT.into());
            }
            other => return self.use_side_channel(call, other),
        };
        let mut inode = call.socket_inode()?;
        if let Some(refused) = self.held.refused.get_mut(&inode) {
            if !refused.is_reported {
                refused.is_reported = true;
                return Ok(SyscallAnswer::Continue);
            }
            let family = refused.family;
            inode = self.replace_socket(call, family)?;
        }
        let Some(held) = self.held.sockets.get(&inode) else {
            return repeat_connect(inode);
        };
        let socket = held.socket.as_fd();
        let is_blocking = !fcntl_getfl(socket)?.contains(OFlags::NONBLOCK);
        let mut engine = self.relay.engine();
        match engine.connect(self.endpoint, socket, destination) {
            Err(error) if !is_blocking && error.kind() == io::ErrorKind::ConnectionRefused => {
                engine.connect_to_closed_port(socket)?;
                let family = getsockname(socket)?.address_family();
                self.held.refused.insert(inode, RefusedSocket { family, is_reported: false });
                if self.held.refused.len() > REFUSED_MAX {
                    self.held.refused.pop_first();
                }
            }
            begun => begun?,
        }
        self.held.sockets.remove(&inode);
        // The kernel ignores the address for a socket that is connecting, and awaits the outcome.
        if is_blocking { Ok(SyscallAnswer::Continue) } else { Err(Errno::INPROGRESS.into()) }
    }

    /// Puts a new socket in the place of the one in the first argument, and returns its inode.
    fn replace_socket(&mut self, call: &PendingSyscall, family: AddressFamily) -> io::Result<u64> {
        let flags = call.descriptor_flags()?;
        let socket = self.create_held_socket(family, SocketType::STREAM, flags)?;
        self.listener.replace_file(call, call.int_argument(0), socket.as_fd(), flags)?;
        Ok(fstat(&socket)?.st_ino)
    }

    pub(super) fn send_to(&mut self, call: &PendingSyscall) -> io::Result<SyscallAnswer> {
        if call.int_argument(3) & libc::MSG_FASTOPEN != 0 {
            return Err(Errno::OPNOTSUPP.into());
        }
        match self.read_address(call, 4)? {
            CallAddress::Internet(_) if !call.is_on_udp_socket() => Ok(SyscallAnswer::Continue),
            address => self.use_side_channel(call, address),
        }
    }

    fn use_side_channel(
        &mut self,
        call: &PendingSyscall,
        address: CallAddress,
    ) -> io::Result<SyscallAnswer> {
        match address {
            CallAddress::Internet(destination) => return self.address_datagrams(call, destination),
            CallAddress::Unix(path) => {
                let socket = SideChannel::UnixSocket(path);
                self.relay.engine().side_channels.record_user(&socket, &self.identity.endpoint);
            }
            CallAddress::Other => {}
        }
        Ok(SyscallAnswer::Continue)
    }

    /// Gives a UDP socket the endpoint's address as its source.
    fn address_datagrams(
        &mut self,
        call: &PendingSyscall,
        destination: SocketAddr,
    ) -> io::Result<SyscallAnswer> {
        let ip = destination.ip().to_canonical();
        let mut engine = self.relay.engine();
        if destination == NAME_SERVER.into() {
            return Err(engine.refuse(self.endpoint));
        }
        let owner = engine.owner_of(ip);
        let is_local = owner.is_none() && (ip.is_loopback() || ip.is_unspecified());
        if let Some(held) = self.held.sockets.remove(&call.socket_inode()?)
            && !(is_local && ip.is_ipv6())
        {
            let source = engine.endpoints[self.endpoint].addresses.public;
            sockets::bind(held.socket.as_fd(), SocketAddrV4::new(source, 0))?;
        }
        let is_connect = call.number == libc::SYS_connect;
        engine.udp_ports.record_destination(call.socket_inode()?, is_connect && owner.is_none());
        if is_local {
            if is_connect {
                engine.udp_ports.remove_if_own(call.socket_inode()?, destination.port());
            }
        } else if let Some(owner) = owner {
            // Resolvers connect without sending, in order to sort addresses.

            engine.observations.has_peer_contact |=
                !is_connect && engine.are_peers(self.endpoint, owner);
        } else if is_connect {
            // This is a common way to learn one's own address. The socket stays unconnected.
            return Ok(SyscallAnswer::Success);
        } else {
            return Err(engine.refuse_outside_address(self.endpoint, ip));
        }
        Ok(SyscallAnswer::Continue)
    }
}

/// Answers a second `connect`, with which programs ask for the outcome of the first. After a failure,
/// the kernel would make a new connection, which would bypass the relay.
fn repeat_connect(inode: u64) -> io::Result<SyscallAnswer> {
    let tables = [procfs::net::tcp, procfs::net::tcp6].into_iter();
    if tables.flat_map(|read| read().unwrap_or_default()).any(|socket| socket.inode == inode) {
        return Ok(SyscallAnswer::Continue);
    }
    Err(Errno::CONNABORTED.into())
}
