//! What happens when the system refuses memory: `squall check` says what to do and ends, where Rust
//! would end it by a signal.
//!
//! A judge takes memory in a thousand places, and most are in packages of others. So this asks at
//! the one place that all of them go through. Every other command, and every node, keeps Rust's own
//! way.

mod group;

use std::alloc::{GlobalAlloc, Layout, System};
use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};

pub(crate) use self::group::watch as watch_limit;
use crate::exit;

/// Whether a refusal ends the program with a sentence.
static IS_EXPLAINED: AtomicBool = AtomicBool::new(false);

/// Ends the program with a sentence and the exit code of `unknown` as soon as the system refuses
/// memory.
pub(crate) fn explain_refusals() {
    IS_EXPLAINED.store(true, Ordering::Relaxed);
}

/// The allocator of the system, which says why it ends. The program takes it, and not the library, so
/// that other programs keep their own.
#[derive(Debug)]
pub struct Explained;

// SAFETY: every method is the system allocator's, with the arguments that the caller vouches for,
// and returns what that returned. What is done about a null neither allocates nor unwinds.
#[allow(unsafe_code)]
unsafe impl GlobalAlloc for Explained {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        unsafe { explained(System.alloc(layout), layout.size()) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        unsafe { System.dealloc(memory, layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        unsafe { explained(System.alloc_zeroed(layout), layout.size()) }
    }

    unsafe fn realloc(&self, memory: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        unsafe { explained(System.realloc(memory, layout, size), size) }
    }
}

#[inline]
fn explained(memory: *mut u8, size: usize) -> *mut u8 {
    if memory.is_null() && IS_EXPLAINED.load(Ordering::Relaxed) {
        end(size);
    }
    memory
}

/// Says what was refused and ends the program.
#[cold]
fn end(size: usize) -> ! {
    let size = size.div_ceil(1 << 20);
    end_with(format_args!("failed to allocate {size} MiB of memory"))
}

/// Says that the limit of a control group is reached and ends the program.
fn end_at_limit(limit: u64) -> ! {
    end_with(format_args!("the memory limit of {} MiB was reached", limit >> 20))
}

/// Ends the program without taking any memory.
fn end_with(why: std::fmt::Arguments<'_>) -> ! {
    let mut text = [0; 512];
    let length = text.len();
    let mut left = &mut text[..];
    // There is room for it, and half a sentence is better than none.
    let _ = write!(
        left,
        "error: {why}, so the history was not checked\nhint: checking needs up to four times the \
         size of the file in memory; raise the limit (`ulimit -v`, `docker run --memory`), or \
         check the start of the file: `head -n 1000000 FILE | squall check -`\n"
    );
    let length = length - left.len();
    // SAFETY: the bytes are this function's own, and `_exit` runs nothing of this program, which
    // may hold any lock.
    #[allow(unsafe_code)]
    unsafe {
        libc::write(libc::STDERR_FILENO, text.as_ptr().cast(), length);
        libc::_exit(exit::UNKNOWN.into())
    }
}
