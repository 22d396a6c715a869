//! Skews a node's wall clock at run time, for any x86-64 program, without changing the host's
//! clock.
//!
//! Programs read the time through the vDSO, a small library that the kernel maps into every
//! process. At a node's exec stop (ptrace(2)), Squall patches the vDSO to jump to a routine that
//! calls the original code and adds an offset from a shared page, and then detaches. All processes
//! of a node map that page, so a single write changes their clocks.
//!
//! Patching at exec is safe, because no symbol has been resolved and no other thread exists yet,
//! and it works for static binaries. `LD_PRELOAD` (libfaketime) misses static Go programs and costs
//! about 400 ns per read. Patching a running process (Chaos Mesh) has to stop all its threads and
//! misses processes that start later.
//!
//! Only wall clocks are skewed: `CLOCK_REALTIME`, its coarse variant and `CLOCK_TAI`.
//! `CLOCK_MONOTONIC` is not, because the C and Rust libraries pass absolute deadlines on it to the
//! kernel, which compares them with the true clock: a 3 s skew turns a 300 ms wait into 3.3 s,
//! unlike on any real machine. Instead, a time namespace gives each node its own monotonic origin.
//!
//! The redirect misses direct system calls, which [`count_bypasses`] detects, and timestamps that
//! the kernel makes for files and datagrams. [`syscalls`](crate::syscalls) handles deadlines on the
//! skewed clock.
//!
//! - [`ClockSkew`]: the desired skew, as plain data
//! - [`ClockTrajectory`], [`ClockParams`]: the skewed time as a function of the true time
//! - [`ClockReadingVerdict`]: the conclusion drawn from one clock reading
//! - [`ClockPage`]: the parameters that a node's processes share
//! - [`spawn`], [`LauncherTracer`]: installing the redirect at the exec stop
//! - [`count_bypasses`]: detecting clock reads that bypass the redirect

mod bypass;
mod evidence;
mod page;
mod skew;
mod slot;
mod trajectory;

#[cfg(target_arch = "x86_64")]
mod redirect;
#[cfg(not(target_arch = "x86_64"))]
#[path = "unsupported.rs"]
mod redirect;

pub use bypass::ClockBypasses;
pub use evidence::{ClockEvidence, ClockReading, ClockReadingSource, ClockReadingVerdict};
pub(crate) use page::read_active_params;
pub use page::{ClockChange, ClockPage, true_time_ns};
pub use redirect::{LauncherTracer, count_bypasses, spawn, supported};
pub use skew::{ClockSkew, Strobe};
pub use slot::ClockParams;
pub use trajectory::ClockTrajectory;

/// The CPU architecture on which clocks can be redirected; see [`supported`].
pub const ARCHITECTURE: &str = "x86-64";
