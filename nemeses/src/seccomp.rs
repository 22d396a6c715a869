//! Builds the seccomp filter that intercepts system calls, and wraps the seccomp_unotify(2)
//! listener that receives and answers them.

use std::fs::File;
use std::io;
use std::mem::offset_of;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::sync::Arc;

use nix::errno::Errno;

/// The `AUDIT_ARCH_*` value of this target (`linux/audit.h`): the ELF machine number plus the flags
/// for 64 bits and little-endian.
#[cfg(target_arch = "x86_64")]
const AUDIT_ARCH: u32 = 62 | 0xC000_0000;
#[cfg(target_arch = "aarch64")]
const AUDIT_ARCH: u32 = 183 | 0xC000_0000;

/// `SECCOMP_IOCTL_NOTIF_SET_FLAGS` and its flag, from `linux/seccomp.h`.
const NOTIF_SET_FLAGS: u32 = 0x4008_2104;
const SYNC_WAKE_UP: libc::c_ulong = 1;

/// A filter rule: the system call `number` is intercepted if all conditions hold.
pub(crate) struct SeccompRule {
    pub(crate) number: libc::c_long,
    pub(crate) conditions: Vec<ArgumentCondition>,
}

/// A condition on the lower 32 bits of a system call argument.
#[derive(Clone, Copy)]
pub(crate) enum ArgumentCondition {
    /// The argument's bits under `mask` equal `value`.
    MaskedEquals { argument: usize, mask: libc::c_int, value: libc::c_int },
    /// The argument is a non-null pointer.
    NonNull { argument: usize },
}

/// An intercepted system call that is blocked until the listener responds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PendingSyscall {
    pub(crate) id: u64,
    /// ID of the thread that made the system call. The ID is valid in the PID namespace of the
    /// process that is handling the call.
    pub(crate) thread: u32,
    pub(crate) number: libc::c_long,
    pub(crate) arguments: [u64; 6],
}

impl PendingSyscall {
    /// Length of the encoding that `to_bytes` produces.
    pub(crate) const ENCODED_BYTES: usize = 9 * 8;

    /// Encodes the call for forwarding to the node's init process.
    pub(crate) fn to_bytes(self) -> Vec<u8> {
        let head = [self.id, self.thread.into(), self.number.cast_unsigned()];
        head.into_iter().chain(self.arguments).flat_map(u64::to_ne_bytes).collect()
    }

    pub(crate) fn from_bytes(bytes: &[u8; PendingSyscall::ENCODED_BYTES]) -> PendingSyscall {
        let word = |index: usize| u64::from_ne_bytes(bytes.as_chunks().0[index]);
        PendingSyscall {
            id: word(0),
            thread: word(1) as u32,
            number: word(2).cast_signed(),
            arguments: std::array::from_fn(|index| word(3 + index)),
        }
    }

    /// Returns the argument at `index` as a C `int`.
    pub(crate) fn int_argument(&self, index: usize) -> libc::c_int {
        (self.arguments[index] as u32).cast_signed()
    }

    /// Opens `/proc/TID/mem` of the calling process.
    pub(crate) fn open_memory(&self) -> io::Result<File> {
        File::open(format!("/proc/{}/mem", self.thread))
    }
}

/// A seccomp_unotify(2) descriptor, which receives and answers intercepted system calls.
#[derive(Clone, Debug)]
pub(crate) struct SeccompListener(Arc<OwnedFd>);

impl From<OwnedFd> for SeccompListener {
    fn from(descriptor: OwnedFd) -> SeccompListener {
        SeccompListener(Arc::new(descriptor))
    }
}

impl AsFd for SeccompListener {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

#[allow(unsafe_code, reason = "no safe wrapper exists for the requests of seccomp_unotify(2)")]
impl SeccompListener {
    /// Installs a seccomp filter that intercepts the system calls in `rules`, for this thread and
    /// any threads or processes that it starts later.
    ///
    /// If `interruptible` is false, a call that the listener has received can be interrupted only
    /// by a fatal signal.
    pub(crate) fn install(
        rules: &[SeccompRule],
        interruptible: bool,
    ) -> io::Result<SeccompListener> {
        SeccompListener::install_with(rules, interruptible, libc::SECCOMP_RET_ALLOW)
    }

    /// Like [`SeccompListener::install`]. `other_architectures` is the action for all calls of
    /// programs such as 32-bit ones, whose call numbers differ.
    pub(crate) fn install_with(
        rules: &[SeccompRule],
        interruptible: bool,
        other_architectures: u32,
    ) -> io::Result<SeccompListener> {
        let mut filter = compile_filter(rules, other_architectures);
        let base_flags = libc::SECCOMP_FILTER_FLAG_NEW_LISTENER;
        // Without this flag, frequent signals (as in Go programs) would restart the call each time.
        // Kernels before 5.19 lack the flag, hence the fallback.
        let killable_flags = base_flags | libc::SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
        let installed =
            install_filter(&mut filter, if interruptible { base_flags } else { killable_flags });
        installed.or_else(|_| install_filter(&mut filter, base_flags)).map(SeccompListener::from)
    }

    /// Duplicates the listener's file descriptor.
    pub(crate) fn try_clone_fd(&self) -> io::Result<OwnedFd> {
        self.0.try_clone()
    }

    /// Makes a caller hand its CPU to the listener's thread. A signal can interrupt a call until it
    /// is received, and this keeps that time short. Kernels before 6.6 ignore the request.
    pub(crate) fn wake_on_callers_cpu(&self) {
        // SAFETY: this request takes an integer, and accesses no memory.
        unsafe { libc::ioctl(self.0.as_raw_fd(), NOTIF_SET_FLAGS as _, SYNC_WAKE_UP) };
    }

    /// Makes the caller's descriptor `number` refer to `file`, without completing `call`.
    pub(crate) fn replace_file(
        &self,
        call: &PendingSyscall,
        number: libc::c_int,
        file: BorrowedFd<'_>,
        flags: libc::c_int,
    ) -> io::Result<()> {
        self.add_file(call, file, flags, libc::SECCOMP_ADDFD_FLAG_SETFD, number)?;
        Ok(())
    }

    fn add_file(
        &self,
        call: &PendingSyscall,
        file: BorrowedFd<'_>,
        flags: libc::c_int,
        mode: libc::c_ulong,
        number: libc::c_int,
    ) -> nix::Result<i32> {
        let request = libc::seccomp_notif_addfd {
            id: call.id,
            flags: mode as u32,
            srcfd: file.as_raw_fd().cast_unsigned(),
            newfd: number.cast_unsigned(),
            newfd_flags: (flags & libc::O_CLOEXEC).cast_unsigned(),
        };
        // SAFETY: the kernel only reads `request`, which outlives the ioctl.
        Errno::result(unsafe {
            libc::ioctl(self.0.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_ADDFD, &raw const request)
        })
    }

    /// Blocks until the next system call is intercepted.
    pub(crate) fn receive(&self) -> io::Result<PendingSyscall> {
        // SAFETY: the struct contains only integers, and the kernel requires it to be zeroed.
        let mut call: libc::seccomp_notif = unsafe { std::mem::zeroed() };
        // SAFETY: the kernel writes one `seccomp_notif` into `call`.
        let received = unsafe {
            libc::ioctl(self.0.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_RECV, &raw mut call)
        };
        if received != 0 {
            return Err(io::Error::last_os_error());
        }
        let libc::seccomp_data { nr, args, .. } = call.data;
        Ok(PendingSyscall { id: call.id, thread: call.pid, number: nr.into(), arguments: args })
    }

    /// Completes `call` with a return value (`Ok`) or an errno (`Err`).
    pub(crate) fn respond(&self, call: &PendingSyscall, result: Result<i32, i32>) {
        let (val, error) = (result.unwrap_or(0).into(), -result.err().unwrap_or(0));
        self.send_response(&libc::seccomp_notif_resp { id: call.id, val, error, flags: 0 });
    }

    /// Completes `call` with a new descriptor for `file`, which is closed on exec if `flags` has
    /// `O_CLOEXEC`.
    pub(crate) fn respond_with_file(
        &self,
        call: &PendingSyscall,
        file: BorrowedFd<'_>,
        flags: libc::c_int,
    ) -> io::Result<()> {
        let add = |mode: libc::c_ulong| self.add_file(call, file, flags, mode, 0);
        match add(libc::SECCOMP_ADDFD_FLAG_SEND) {
            Ok(_) => {}
            // Kernels before 5.14 need two steps.
            Err(Errno::EINVAL) => self.respond(call, Ok(add(0)?)),
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Lets the kernel execute `call` normally.
    pub(crate) fn pass_to_kernel(&self, call: &PendingSyscall) {
        let flags = libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32;
        self.send_response(&libc::seccomp_notif_resp { id: call.id, val: 0, error: 0, flags });
    }

    fn send_response(&self, response: &libc::seccomp_notif_resp) {
        // SAFETY: the kernel only reads `response`, which outlives the ioctl. The ioctl fails if
        // the calling process has died, in which case no response is needed.
        unsafe {
            libc::ioctl(
                self.0.as_raw_fd(),
                libc::SECCOMP_IOCTL_NOTIF_SEND,
                std::ptr::from_ref(response),
            )
        };
    }

    /// Returns whether `call` is still blocked; a signal may have interrupted it.
    pub(crate) fn is_waiting(&self, call: &PendingSyscall) -> bool {
        // SAFETY: the kernel only reads `call.id`, which outlives the ioctl.
        unsafe {
            libc::ioctl(self.0.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_ID_VALID, &raw const call.id)
                == 0
        }
    }
}

/// Compiles `rules` to a BPF program. A rule that does not match jumps to the next rule.
fn compile_filter(rules: &[SeccompRule], other_architectures: u32) -> Vec<libc::sock_filter> {
    let load =
        |at: usize| bpf_instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0, at as u32);
    let compare = |to: u32, if_equal: u8, if_not: u8| {
        bpf_instruction(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, if_equal, if_not, to)
    };
    let answer = |answer: u32| bpf_instruction(libc::BPF_RET | libc::BPF_K, 0, 0, answer);
    let mut filter = vec![
        load(offset_of!(libc::seccomp_data, arch)),
        compare(AUDIT_ARCH, 1, 0),
        answer(other_architectures),
    ];
    for SeccompRule { number, conditions } in rules {
        // Jump distance: three instructions for each remaining condition, plus the return.
        let to_next_rule = |n_done: usize| (3 * (conditions.len() - n_done) + 1) as u8;
        filter.push(load(offset_of!(libc::seccomp_data, nr)));
        filter.push(compare(*number as u32, 0, to_next_rule(0)));
        for (n_done, condition) in (1..).zip(conditions) {
            let (argument, mask, comparison) = match *condition {
                ArgumentCondition::MaskedEquals { argument, mask, value } => {
                    (argument, mask, compare(value.cast_unsigned(), 0, to_next_rule(n_done)))
                }
                ArgumentCondition::NonNull { argument } => {
                    (argument, -1, compare(0, to_next_rule(n_done), 0))
                }
            };
            let and = libc::BPF_ALU | libc::BPF_AND | libc::BPF_K;
            filter.push(load(offset_of!(libc::seccomp_data, args) + 8 * argument));
            filter.extend([bpf_instruction(and, 0, 0, mask.cast_unsigned()), comparison]);
        }
        filter.push(answer(libc::SECCOMP_RET_USER_NOTIF));
    }
    filter.push(answer(libc::SECCOMP_RET_ALLOW));
    filter
}

fn bpf_instruction(code: u32, jt: u8, jf: u8, k: u32) -> libc::sock_filter {
    libc::sock_filter { code: u16::try_from(code).expect("BPF's codes have 16 bits"), jt, jf, k }
}

#[allow(unsafe_code, reason = "no safe wrapper exists for seccomp(2)")]
fn install_filter(filter: &mut [libc::sock_filter], flags: libc::c_ulong) -> io::Result<OwnedFd> {
    let program = libc::sock_fprog {
        len: u16::try_from(filter.len()).expect("the filter length fits in u16"),
        filter: filter.as_mut_ptr(),
    };
    // SAFETY: the kernel copies the program, which outlives the call, and writes nothing.
    let listener = unsafe {
        libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &raw const program)
    };
    match i32::try_from(listener) {
        // SAFETY: with NEW_LISTENER the call returns a new descriptor that has no other owner.
        Ok(listener) if listener >= 0 => Ok(unsafe { OwnedFd::from_raw_fd(listener) }),
        _ => Err(io::Error::last_os_error()),
    }
}
