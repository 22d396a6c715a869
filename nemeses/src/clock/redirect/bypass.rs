//! Detects clock reads that bypass the redirect by briefly tracing a node's system calls.
//!
//! As with `strace -f`, every thread is seized and stops at each system call, which slows the node
//! but changes nothing else. Calls made by the vDSO itself do not count: they are its fallback, and
//! the redirect still adjusts their result. Reads of the CPU's counter (`rdtsc`) make no system
//! call and go undetected.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sys::ptrace::{self, Options};
use nix::sys::signal::Signal;
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use procfs::process::MemoryMap;

use super::follow::{EVENT_STOP, ignore_esrch, is_launcher, is_stop_signal};
use super::raw;
use super::vdso::{find_vdso, read_mappings};
use crate::clock::ClockBypasses;
use crate::process_table::namespace_pids;
use crate::process_table::{read_status, threads_of};
use crate::{Error, Result};

/// Time to sleep between polls when no traced thread has stopped. It is short compared with a
/// node's round-trip time.
const POLL_INTERVAL: Duration = Duration::from_micros(100);
/// Time to wait for traced threads to stop, so that they can be detached. Threads that have not
/// stopped by then are detached by the kernel when the tracing thread exits.
const DETACH_TIMEOUT: Duration = Duration::from_millis(500);

/// Traces the node whose init process is `init_pid` for `window` and counts wall-clock system
/// calls, then counts its processes that do not map `page`. The caller should make the node read
/// its clock meanwhile.
///
/// # Errors
/// If the node has no processes, or tracing them is not permitted.
pub fn count_bypasses(init_pid: u32, page: &Path, window: Duration) -> Result<ClockBypasses> {
    // Trace from a dedicated thread: it waits only for its own tracees, and its exit detaches them.
    let mut bypasses = std::thread::scope(|scope| {
        let watching = scope.spawn(|| ClockSyscallTracer::attach(init_pid)?.run(window));
        watching.join().unwrap_or_else(|_| {
            Err(Error::Unusable("the thread that monitors clock system calls panicked".into()))
        })
    })?;
    count_unpatched_processes(init_pid, page, &mut bypasses)?;
    Ok(bypasses)
}

/// Counts the node's running processes that clock faults cannot affect, because they have not
/// mapped the shared clock file. The count is added to `bypasses`.
fn count_unpatched_processes(
    init_pid: u32,
    clock_page: &Path,
    bypasses: &mut ClockBypasses,
) -> Result<()> {
    let clock_page = fs::metadata(clock_page).map_err(Error::wrap_os_error(format!(
        "inspect the shared clock file {}",
        clock_page.display()
    )))?;
    for pid in namespace_pids(init_pid)? {
        let read_maps = || read_mappings(pid.cast_signed()).unwrap_or_default();
        if runs_without_mapping(read_maps, clock_page.dev(), clock_page.ino()) {
            bypasses.n_unreached += 1;
            bypasses.program =
                program_name(Pid::from_raw(pid.cast_signed())).or(bypasses.program.take());
        }
    }
    Ok(())
}

/// Returns whether a process is alive and does not map the given file. `read_maps` returns its
/// `/proc/PID/maps`.
///
/// Reading that file takes several system calls, so the listing is cut short if the process exits
/// meanwhile. A process that has exited has no mappings, which a second reading reveals.
fn runs_without_mapping(
    mut read_maps: impl FnMut() -> Vec<MemoryMap>,
    device: u64,
    inode: u64,
) -> bool {
    let mut lacks_file = || {
        let maps = read_maps();
        !maps.is_empty() && !maps.iter().any(|it| is_mapping_of_file(it, device, inode))
    };
    lacks_file() && lacks_file()
}

fn is_mapping_of_file(mapping: &MemoryMap, device: u64, inode: u64) -> bool {
    let (major, minor) = mapping.dev;
    rustix::fs::makedev(major.cast_unsigned(), minor.cast_unsigned()) == device
        && mapping.inode == inode
}

#[derive(Default)]
struct ClockSyscallTracer {
    threads: BTreeSet<i32>,
    bypasses: ClockBypasses,
}

impl ClockSyscallTracer {
    fn attach(init_pid: u32) -> Result<ClockSyscallTracer> {
        let mut tracer = ClockSyscallTracer::default();
        // Repeat until no new thread appears; the children of seized threads are traced
        // automatically.
        loop {
            let before = tracer.threads.len();
            for thread in namespace_pids(init_pid)?.into_iter().flat_map(thread_ids) {
                tracer.seize(thread)?;
            }
            if tracer.threads.len() == before {
                break;
            }
        }
        if tracer.threads.is_empty() {
            return Err(Error::Unusable("the node has no process that can be traced".into()));
        }
        Ok(tracer)
    }

    fn seize(&mut self, thread: i32) -> Result<()> {
        if self.threads.contains(&thread) {
            return Ok(());
        }
        let options = Options::PTRACE_O_TRACESYSGOOD
            | Options::PTRACE_O_TRACECLONE
            | Options::PTRACE_O_TRACEFORK
            | Options::PTRACE_O_TRACEVFORK
            | Options::PTRACE_O_TRACEEXEC;
        let pid = Pid::from_raw(thread);
        match ptrace::seize(pid, options).and_then(|()| ptrace::interrupt(pid)) {
            Ok(()) => {
                self.threads.insert(thread);
                Ok(())
            }
            // ESRCH: the thread exited. EPERM: it may be a seized thread's child, and already
            // traced.
            Err(Errno::ESRCH) => Ok(()),
            Err(Errno::EPERM) if is_traced_by_us(thread) => {
                self.threads.insert(thread);
                Ok(())
            }
            // The node's init process traces launchers. They are not the store, unlike a script.
            Err(Errno::EPERM) if is_launcher(pid) => Ok(()),
            // A thread that is exiting cannot be traced, and has no program any more.
            Err(Errno::EPERM) if has_exited(thread) => Ok(()),
            Err(error) => Err(Error::wrap_os_error(format!("trace thread {thread}"))(error)),
        }
    }

    fn run(mut self, window: Duration) -> Result<ClockBypasses> {
        let end = Instant::now() + window;
        while Instant::now() < end {
            self.handle_next_stop(|tracer, pid, signal| {
                tracer.threads.insert(pid.as_raw());
                ptrace::syscall(pid, signal)
            })?;
        }
        for thread in &self.threads {
            // Ignore errors: the thread has exited or is already stopped.
            let _ = ptrace::interrupt(Pid::from_raw(*thread));
        }
        let end = Instant::now() + DETACH_TIMEOUT;
        while !self.threads.is_empty() && Instant::now() < end {
            self.handle_next_stop(|tracer, pid, signal| {
                tracer.threads.remove(&pid.as_raw());
                ptrace::detach(pid, signal)
            })?;
        }
        Ok(self.bypasses)
    }

    /// Handles at most one ptrace stop, and restarts the thread with `resume`.
    fn handle_next_stop(
        &mut self,
        resume: impl FnOnce(&mut ClockSyscallTracer, Pid, Option<Signal>) -> nix::Result<()>,
    ) -> Result<()> {
        let flags = WaitPidFlag::__WALL | WaitPidFlag::__WNOTHREAD | WaitPidFlag::WNOHANG;
        let done = match waitpid(None, Some(flags)) {
            Ok(WaitStatus::StillAlive) | Err(Errno::ECHILD) => {
                sleep(POLL_INTERVAL);
                Ok(())
            }
            Ok(WaitStatus::PtraceSyscall(pid)) => {
                self.record_syscall(pid);
                resume(self, pid, None)
            }
            Ok(WaitStatus::PtraceEvent(pid, signal, EVENT_STOP)) if is_stop_signal(signal) => {
                raw::ptrace_listen(pid)
            }
            Ok(WaitStatus::PtraceEvent(pid, ..)) => resume(self, pid, None),
            Ok(WaitStatus::Stopped(pid, signal)) => resume(self, pid, Some(signal)),
            Ok(WaitStatus::Exited(pid, _) | WaitStatus::Signaled(pid, ..)) => {
                self.threads.remove(&pid.as_raw());
                Ok(())
            }
            Ok(_) => Ok(()),
            Err(error) => Err(error),
        };
        ignore_esrch(done).map_err(Error::wrap_os_error("trace the system calls of a node"))
    }

    fn record_syscall(&mut self, pid: Pid) {
        let Ok(registers) = ptrace::getregs(pid) else { return };
        // Count only syscall-entry stops, where rax is `-ENOSYS`. Clock calls never return that.
        if registers.rax.cast_signed() != -i64::from(libc::ENOSYS) {
            return;
        }
        self.bypasses.n_calls += 1;
        let reads_wall_clock = match registers.orig_rax.cast_signed() {
            libc::SYS_clock_gettime => {
                [libc::CLOCK_REALTIME, libc::CLOCK_REALTIME_COARSE, libc::CLOCK_TAI]
                    .contains(&clock_id(registers.rdi))
            }
            libc::SYS_gettimeofday | libc::SYS_time => true,
            _ => false,
        };
        if reads_wall_clock && !is_in_vdso(pid, registers.rip) {
            self.bypasses.n_reads += 1;
            self.bypasses.program = program_name(pid).or(self.bypasses.program.take());
        }
    }
}

/// Extracts the clock ID from the low 32 bits of a register.
fn clock_id(register: u64) -> libc::clockid_t {
    (register & u64::from(u32::MAX)) as libc::clockid_t
}

fn thread_ids(pid: u32) -> Vec<i32> {
    threads_of(pid).map(|thread| thread.tid).collect()
}

fn has_exited(thread: i32) -> bool {
    let program = fs::read_link(format!("/proc/{thread}/exe"));
    program.is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound)
}

fn is_traced_by_us(thread: i32) -> bool {
    let tracer = read_status(thread.cast_unsigned()).map(|status| status.tracerpid.to_string());
    let own = fs::read_link("/proc/thread-self").ok();
    tracer.is_some_and(|tracer| own.is_some_and(|own| own.ends_with(tracer)))
}

fn is_in_vdso(pid: Pid, address: u64) -> bool {
    let mappings = read_mappings(pid.as_raw()).unwrap_or_default();
    find_vdso(&mappings).is_some_and(|vdso| vdso.contains(&address))
}

fn program_name(pid: Pid) -> Option<String> {
    let name = fs::read_to_string(format!("/proc/{pid}/comm")).ok()?;
    Some(name.trim_end().to_owned())
}

#[cfg(test)]
mod tests {
    use procfs::FromRead as _;

    use super::*;

    fn parse(maps: &str) -> Vec<MemoryMap> {
        procfs::process::MemoryMaps::from_read(maps.as_bytes()).unwrap().0
    }

    #[test]
    fn a_process_that_exits_while_its_mappings_are_read_is_not_counted() {
        let program = "400000-401000 r--p 00000000 fe:00 12    /store\n";
        let both = format!("{program}7f2000-7f3000 r--s 00000000 00:1d 4711    /clock/n1\n");
        let is_counted = |readings: [&str; 2]| {
            let mut readings = readings.into_iter().map(parse);
            let read_maps = || readings.next().unwrap_or_default();
            runs_without_mapping(read_maps, rustix::fs::makedev(0, 0x1d), 4711)
        };
        assert!(is_counted([program, program]));
        assert!(!is_counted([program, ""]));
        assert!(!is_counted([&both, &both]));
        assert!(!is_counted(["", ""]));
    }

    #[test]
    fn knows_the_mapping_of_a_file_by_its_device_and_inode() {
        let line = &parse("7f2000-7f3000 r--s 00000000 00:1d 4711    /clock/n1 (deleted)\n")[0];
        let device = rustix::fs::makedev(0, 0x1d);
        assert!(is_mapping_of_file(line, device, 4711));
        assert!(
            !is_mapping_of_file(line, device, 471)
                && !is_mapping_of_file(line, rustix::fs::makedev(0, 0x1e), 4711)
        );
    }
}
