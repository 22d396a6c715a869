//! Attaches unmodified programs to an endpoint of a [`LoopbackRelay`].
//!
//! A process installs a seccomp filter, which its descendants inherit, and sends the listener to the
//! relay's process. A thread there answers its calls. This confines nothing: it serves programs that
//! do not try to evade it.

mod caller;
mod names;
mod socket_calls;

use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use serde::{Deserialize, Serialize};

use self::socket_calls::HeldSockets;
use super::timed_waits::{self, TimedWaitHandler};
use crate::relay::LoopbackRelay;
use crate::seccomp::{PendingSyscall, SeccompListener};

/// Says to which endpoint a process belongs.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct EndpointIdentity {
    /// The endpoint's name in the relay.
    pub endpoint: String,
    /// Replaces the machine's host name.
    pub host_name: Option<String>,
    /// The files in this directory replace those in `/etc`.
    pub etc_dir: PathBuf,
    /// The directories in which the endpoint is meant to write.
    pub own_dirs: Vec<PathBuf>,
    /// The paths that a sandbox would show even inside its private `/tmp`.
    pub exposed: Vec<PathBuf>,
}

impl EndpointIdentity {
    fn owns(&self, path: &Path) -> bool {
        self.own_dirs.iter().any(|dir| path.starts_with(dir))
    }
}

/// The answer to an intercepted call.
enum SyscallAnswer {
    Success,
    /// The kernel executes the call as it was made.
    Continue,
    /// A new descriptor, with the flags that the call gave for it.
    File(OwnedFd, libc::c_int),
}

/// Answers the calls of one process and its descendants.
struct EndpointSupervisor {
    listener: SeccompListener,
    relay: LoopbackRelay,
    identity: EndpointIdentity,
    /// The endpoint's index in the relay.
    endpoint: usize,
    held: HeldSockets,
}

fn install_filter(has_clock: bool) -> io::Result<SeccompListener> {
    let mut rules = socket_calls::seccomp_rules();
    rules.extend(names::seccomp_rules());
    if has_clock {
        rules.extend(timed_waits::seccomp_rules());
    }
    // With this, a filter needs no privilege.
    nix::sys::prctl::set_no_new_privs()?;
    SeccompListener::install_with(&rules, has_clock, libc::SECCOMP_RET_KILL_PROCESS)
}

/// Attaches this thread, and all that it starts, through a connection to [`serve_endpoints`]. A node
/// with clock faults passes its `clock_page`, because a process can have only one listener.
///
/// # Errors
/// `EBUSY` if the process has a listener already.
pub fn attach(
    server: UnixStream,
    identity: &EndpointIdentity,
    clock_page: Option<&Path>,
) -> io::Result<()> {
    let page = clock_page.map(File::open).transpose()?;
    let message = serde_json::to_vec(identity)?;
    let listener = install_filter(page.is_some())?;
    let descriptors = [listener.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&descriptors));
    sendmsg(&server, &[IoSlice::new(&message)], &mut control, SendFlags::empty())?;
    if let Some(page) = page {
        let waits = TimedWaitHandler::start(listener.clone(), page)?;
        let listener = listener.clone();
        let serve =
            move || super::handle_intercepted_syscalls(&listener, Some(server), Some(&waits));
        std::thread::Builder::new().name("syscalls".into()).spawn(serve)?;
    }
    Ok(())
}

/// Serves each process that connects to `socket` on a thread of its own.
///
/// # Errors
/// If no thread can be started.
pub fn serve_endpoints(relay: LoopbackRelay, socket: UnixListener) -> io::Result<()> {
    let accept = move || {
        // A signal would interrupt the passing of a descriptor, after its call counts as answered.
        let _ = nix::sys::signal::SigSet::all().thread_block();
        for stream in socket.incoming().flatten() {
            let own = relay.clone();
            let thread = std::thread::Builder::new().name("endpoint".into());
            if let Err(error) = thread.spawn(move || serve_process(own, stream)) {
                relay.engine().observations.failure = Some(format!("the relay failed: {error}"));
            }
        }
    };
    std::thread::Builder::new().name("endpoints".into()).spawn(accept).map(drop)
}

fn receive_listener(stream: &UnixStream) -> Option<(SeccompListener, EndpointIdentity)> {
    let mut message = vec![0; 1 << 15];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let buffers = &mut [IoSliceMut::new(&mut message)];
    let length = recvmsg(stream, buffers, &mut control, RecvFlags::CMSG_CLOEXEC).ok()?.bytes;
    let RecvAncillaryMessage::ScmRights(mut descriptors) = control.drain().next()? else {
        return None;
    };
    Some((descriptors.next()?.into(), serde_json::from_slice(&message[..length]).ok()?))
}

fn serve_process(relay: LoopbackRelay, mut stream: UnixStream) {
    let Some((listener, mut identity)) = receive_listener(&stream) else { return };
    let Ok(endpoint) = relay.engine().index_of(&identity.endpoint) else { return };
    {
        // The clients see all that the nodes see.
        let exposed = &mut relay.engine().exposed;
        exposed.extend(identity.exposed);
        identity.exposed = exposed.iter().cloned().collect();
    }
    listener.wake_on_callers_cpu();
    request_short_time_slice();
    let mut supervisor = EndpointSupervisor {
        listener: listener.clone(),
        relay,
        identity,
        endpoint,
        held: Default::default(),
    };
    while wait_for_call(&listener) {
        // The caller may have been interrupted or killed meanwhile.
        let Ok(call) = listener.receive() else { continue };
        supervisor.relay.engine().groups.add_group_of(call.caller());
        match supervisor.answer(&call) {
            Some(answer) => respond(&listener, &call, answer),
            // The node's init process handles timed waits.
            None => drop(stream.write_all(&call.to_bytes())),
        }
    }
}

/// Lets this thread preempt busy ones when it wakes up, so that a signal has less time to interrupt
/// a call. This needs no privilege, and has an effect since Linux 6.12 (sched_setattr(2)).
#[allow(unsafe_code, reason = "no safe wrapper exists for sched_setattr(2)")]
fn request_short_time_slice() {
    const SHORTEST_SLICE_NS: u64 = 100_000;
    let settings = libc::sched_attr {
        size: size_of::<libc::sched_attr>() as u32,
        sched_policy: libc::SCHED_OTHER as u32,
        sched_flags: 0,
        sched_nice: rustix::process::getpriority_process(None).unwrap_or(0),
        sched_priority: 0,
        sched_runtime: SHORTEST_SLICE_NS,
        sched_deadline: 0,
        sched_period: 0,
    };
    // SAFETY: the kernel only reads `settings`, which outlives the call.
    unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const settings, 0) };
}

/// Returns false once no process has the filter.
fn wait_for_call(listener: &SeccompListener) -> bool {
    let mut polled = [PollFd::new(listener, PollFlags::IN)];
    while poll(&mut polled, None).is_err() || polled[0].revents() == PollFlags::ERR {}
    polled[0].revents().contains(PollFlags::IN)
}

fn respond(listener: &SeccompListener, call: &PendingSyscall, answer: io::Result<SyscallAnswer>) {
    match answer {
        Ok(SyscallAnswer::Success) => listener.respond(call, Ok(0)),
        Ok(SyscallAnswer::Continue) => listener.pass_to_kernel(call),
        Ok(SyscallAnswer::File(file, flags)) => {
            if let Err(error) = listener.respond_with_file(call, file.as_fd(), flags) {
                respond(listener, call, Err(error));
            }
        }
        Err(error) => listener.respond(call, Err(error.raw_os_error().unwrap_or(libc::EIO))),
    }
}

impl EndpointSupervisor {
    /// Returns `None` for a call that is not about the network.
    fn answer(&mut self, call: &PendingSyscall) -> Option<io::Result<SyscallAnswer>> {
        Some(match call.number {
            libc::SYS_socket => self.create_socket(call),
            libc::SYS_bind => self.bind(call),
            libc::SYS_listen => self.listen(call),
            libc::SYS_connect => self.connect(call),
            libc::SYS_sendto => self.send_to(call),
            // TCP Fast Open and io_uring would connect unseen. Kernels can lack both.
            libc::SYS_sendmsg => Err(Errno::OPNOTSUPP.into()),
            libc::SYS_io_uring_setup => Err(Errno::NOSYS.into()),
            libc::SYS_uname => Ok(self.name_host(call)),
            libc::SYS_openat => Ok(self.open(call, 1)),
            #[cfg(target_arch = "x86_64")]
            libc::SYS_open => Ok(self.open(call, 0)),
            libc::SYS_mkdirat => Ok(self.make_dir(call, 1)),
            #[cfg(target_arch = "x86_64")]
            libc::SYS_mkdir => Ok(self.make_dir(call, 0)),
            number if number == names::UNLINK_CALL.0 => Ok(self.unlink(call)),
            _ => return None,
        })
    }
}
