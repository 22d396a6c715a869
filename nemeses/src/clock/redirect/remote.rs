//! Writes to the memory of a process stopped by ptrace(2), and injects system calls into it.

use nix::errno::Errno;
use nix::sys::ptrace;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;

use crate::{Error, Result};

/// System call results from this value up are negated error numbers.
const FIRST_ERROR_RESULT: u64 = (-4095i64).cast_unsigned();
/// Number of bytes that one ptrace write transfers.
const WORD_BYTES: usize = size_of::<libc::c_long>();
/// Length of the `syscall` instruction.
const SYSCALL_BYTES: u64 = 2;

/// A stopped ptrace tracee. Its registers are restored after every injected system call.
pub(super) struct StoppedTracee {
    pid: Pid,
    /// Address of a `syscall` instruction in the tracee's memory.
    syscall_address: u64,
    /// Signals that arrived during injected calls and must be redelivered.
    pending_signals: Vec<Signal>,
}

impl StoppedTracee {
    pub(super) fn new(pid: Pid, syscall_address: u64) -> StoppedTracee {
        StoppedTracee { pid, syscall_address, pending_signals: Vec::new() }
    }

    /// Executes system call `number` in the tracee. `action` describes the call in error messages.
    pub(super) fn inject_syscall(
        &mut self,
        action: &str,
        number: libc::c_long,
        arguments: [u64; 6],
    ) -> Result<u64> {
        let pid = self.pid;
        let fail = || format!("{action} in process {pid}");
        let saved = ptrace::getregs(self.pid).map_err(Error::wrap_os_error(fail()))?;
        let mut registers = saved;
        registers.rip = self.syscall_address;
        registers.rax = number.cast_unsigned();
        // Disable system call restart, which would rewind the instruction pointer.
        registers.orig_rax = u64::MAX;
        [registers.rdi, registers.rsi, registers.rdx, registers.r10, registers.r8, registers.r9] =
            arguments;
        ptrace::setregs(self.pid, registers).map_err(Error::wrap_os_error(fail()))?;
        let stepped = self.single_step_syscall();
        let result = ptrace::getregs(self.pid).map_err(Error::wrap_os_error(fail()))?.rax;
        ptrace::setregs(self.pid, saved).map_err(Error::wrap_os_error(fail()))?;
        stepped.map_err(Error::wrap_os_error(fail()))?;
        if result >= FIRST_ERROR_RESULT {
            let errno = Errno::from_raw(i32::try_from(result.wrapping_neg()).unwrap_or(0));
            return Err(Error::wrap_os_error(fail())(errno));
        }
        Ok(result)
    }

    /// Single-steps over the `syscall` instruction, deferring any signals that arrive.
    fn single_step_syscall(&mut self) -> Result<(), Errno> {
        loop {
            ptrace::step(self.pid, None)?;
            match waitpid(self.pid, Some(WaitPidFlag::__WALL))? {
                WaitStatus::Stopped(_, Signal::SIGTRAP)
                    if ptrace::getregs(self.pid)?.rip == self.syscall_address + SYSCALL_BYTES =>
                {
                    return Ok(());
                }
                // The instruction has not executed yet.
                WaitStatus::Stopped(_, Signal::SIGTRAP) => {}
                WaitStatus::Stopped(_, signal) => self.pending_signals.push(signal),
                WaitStatus::Exited(..) | WaitStatus::Signaled(..) => return Err(Errno::ESRCH),
                _ => {}
            }
        }
    }

    /// Writes to the tracee's memory, even if it is read-only. Private mappings are copied on
    /// write.
    pub(super) fn write(&self, address: u64, bytes: &[u8]) -> Result<()> {
        let fail = || format!("write to the memory of process {}", self.pid);
        for (number, chunk) in bytes.chunks(WORD_BYTES).enumerate() {
            let at = address.wrapping_add((number * WORD_BYTES) as u64) as ptrace::AddressType;
            let mut word = match chunk.len() {
                WORD_BYTES => [0; WORD_BYTES],
                _ => {
                    ptrace::read(self.pid, at).map_err(Error::wrap_os_error(fail()))?.to_ne_bytes()
                }
            };
            word[..chunk.len()].copy_from_slice(chunk);
            ptrace::write(self.pid, at, libc::c_long::from_ne_bytes(word))
                .map_err(Error::wrap_os_error(fail()))?;
        }
        Ok(())
    }

    /// Sends the deferred signals again. Call this before resuming the process.
    pub(super) fn redeliver_signals(self) -> Result<()> {
        for signal in &self.pending_signals {
            kill(self.pid, *signal).map_err(Error::wrap_os_error(format!(
                "redeliver {signal} to process {}",
                self.pid
            )))?;
        }
        Ok(())
    }
}
