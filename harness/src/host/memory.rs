//! Handles running out of memory: `squall check` prints advice and exits, instead of aborting.
//!
//! The checker allocates in many places, mostly in dependencies, so failures are caught in the
//! global allocator. All other commands and the nodes keep Rust's default behaviour.

mod cgroup;

use std::alloc::{GlobalAlloc, Layout, System};
use std::io::Write;
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

pub(crate) use self::cgroup::watch_cgroup_limit;
use crate::support::command_line::{SquallCommand, shell_quote_path};
use crate::support::exit;

/// True if a failed allocation prints a message and exits instead of aborting.
static EXIT_ON_OOM: AtomicBool = AtomicBool::new(false);

/// Makes any later allocation failure print a message and exit with the exit code of the verdict
/// `unknown`, instead of aborting.
pub(crate) fn enable_oom_message() {
    EXIT_ON_OOM.store(true, Ordering::Relaxed);
}

/// The advice on checking a part of the history. It is built while memory is still available.
static CHECK_START_ADVICE: OnceLock<String> = OnceLock::new();

/// Makes the out-of-memory message show how to check only the start of the file `history`.
pub(crate) fn name_history_in_oom_message(history: &Path) {
    if history.is_file() {
        let (file, check) = (shell_quote_path(history), SquallCommand::new("check").arg("-"));
        let _ = CHECK_START_ADVICE.set(format!(
            ", or check the start of the file: `gzip -dcf {file} | head -n 1000000 | {check}`"
        ));
    }
}

/// A wrapper around the system allocator that can print a message and exit when an allocation
/// fails. Only the `squall` binary installs it, so users of the library keep their own allocator.
#[derive(Debug)]
pub struct OomReportingAllocator;

// SAFETY: each method forwards its arguments to the system allocator and returns its result. The
// handling of a null pointer neither allocates nor unwinds.
#[allow(unsafe_code)]
unsafe impl GlobalAlloc for OomReportingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        unsafe { exit_if_allocation_failed(System.alloc(layout), layout.size()) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        unsafe { System.dealloc(memory, layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        unsafe { exit_if_allocation_failed(System.alloc_zeroed(layout), layout.size()) }
    }

    unsafe fn realloc(&self, memory: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        unsafe { exit_if_allocation_failed(System.realloc(memory, layout, size), size) }
    }
}

#[inline]
fn exit_if_allocation_failed(memory: *mut u8, size: usize) -> *mut u8 {
    if memory.is_null() && EXIT_ON_OOM.load(Ordering::Relaxed) {
        exit_on_failed_allocation(size);
    }
    memory
}

/// Reports a failed allocation of `size` bytes and exits.
#[cold]
fn exit_on_failed_allocation(size: usize) -> ! {
    let size = size.div_ceil(1 << 20);
    exit_out_of_memory(format_args!("failed to allocate {size} MiB of memory"))
}

/// Reports that the cgroup's memory limit was reached and exits.
fn exit_at_cgroup_limit(limit: u64) -> ! {
    exit_out_of_memory(format_args!("the memory limit of {} MiB was reached", limit >> 20))
}

/// Prints the out-of-memory message and exits, without allocating.
fn exit_out_of_memory(reason: std::fmt::Arguments<'_>) -> ! {
    let mut text = [0; 2048];
    let length = text.len();
    let mut unwritten = &mut text[..];
    // The message fits the buffer, and a truncated one would still be useful.
    let _ = write!(
        unwritten,
        "error: {reason}, so the history was not checked\nhint: checking needs up to four times the \
         size of the file in memory; raise the limit (`ulimit -v`, `docker run --memory`){}\n",
        CHECK_START_ADVICE.get().map_or("", String::as_str)
    );
    let length = length - unwritten.len();
    // SAFETY: the buffer is local, and `_exit` runs no exit handlers, which might need a held lock.
    #[allow(unsafe_code)]
    unsafe {
        libc::write(libc::STDERR_FILENO, text.as_ptr().cast(), length);
        libc::_exit(exit::UNKNOWN.into())
    }
}
