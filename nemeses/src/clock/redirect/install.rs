//! Installs the clock redirect in a process at its exec stop: maps the routine and the clock page,
//! and writes jumps to the routine into the vDSO.

use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use nix::unistd::Pid;

use super::remote::StoppedTracee;
use super::routine::{
    CLOCK_GETTIME_OFFSET, GETTIMEOFDAY_OFFSET, ORIGINAL_POINTER_OFFSET, ROUTINE, TIME_OFFSET,
};
use super::vdso::Vdso;
use crate::Result;
use crate::clock::page::PAGE_BYTES;

/// Length of the absolute jump that is written into the vDSO.
const JUMP_BYTES: usize = 16;

/// Makes a traced process read the skewed clock, by patching its vDSO. The process must be stopped
/// right after `exec`, and must be able to open `page`, the file that holds the clock parameters.
///
/// `gettimeofday` and `time` are overwritten with jumps to the injected code. `clock_gettime` must
/// stay intact, because the injected code calls it, so its symbol is changed instead.
///
/// That symbol cannot point at the injected code, because symbol values must lie inside the vDSO
/// (rustix asserts this). It points at a third jump, which is stored in the rest of the body of
/// `gettimeofday`.
pub(super) fn install(pid: Pid, page: &Path) -> Result<()> {
    let vdso = Vdso::read(pid.as_raw())?;
    let original = vdso.base + vdso.find_function("clock_gettime", 1)?.value;
    let (gettimeofday, time) = (
        vdso.find_function("gettimeofday", 2 * JUMP_BYTES as u64)?.value,
        vdso.find_function("time", JUMP_BYTES as u64)?.value,
    );
    let new_clock_gettime = gettimeofday + JUMP_BYTES as u64;
    let mut tracee = StoppedTracee::new(pid, vdso.syscall_address);
    let code = map_clock_and_code_pages(&mut tracee, page)? + PAGE_BYTES;
    tracee.write(code, &ROUTINE)?;
    tracee.write(code + ORIGINAL_POINTER_OFFSET, &original.to_le_bytes())?;
    tracee.write(vdso.base + gettimeofday, &encode_jump(code + GETTIMEOFDAY_OFFSET))?;
    tracee.write(vdso.base + new_clock_gettime, &encode_jump(code + CLOCK_GETTIME_OFFSET))?;
    tracee.write(vdso.base + time, &encode_jump(code + TIME_OFFSET))?;
    for symbol in vdso.symbols.iter().filter(|symbol| symbol.unprefixed_name() == "clock_gettime") {
        tracee.write(vdso.base + symbol.value_offset, &new_clock_gettime.to_le_bytes())?;
    }
    tracee.redeliver_signals()
}

/// Encodes `endbr64; movabs rax, address; jmp rax`. No vDSO function takes an argument in rax, and
/// all may clobber it.
fn encode_jump(address: u64) -> [u8; JUMP_BYTES] {
    let mut bytes = [0xf3, 0x0f, 0x1e, 0xfa, 0x48, 0xb8, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xe0];
    bytes[6..14].copy_from_slice(&address.to_le_bytes());
    bytes
}

/// Maps `clock_file`, followed by a page for the code, into the tracee. Returns the base address.
fn map_clock_and_code_pages(tracee: &mut StoppedTracee, clock_file: &Path) -> Result<u64> {
    const NO_FILE: u64 = u64::MAX;
    let (read, exec) = (libc::PROT_READ as u64, libc::PROT_EXEC as u64);
    let (private, shared, fixed) =
        (libc::MAP_PRIVATE as u64, libc::MAP_SHARED as u64, libc::MAP_FIXED as u64);
    let anonymous = libc::MAP_ANONYMOUS as u64;
    let both = [0, 2 * PAGE_BYTES, read | exec, private | anonymous, NO_FILE, 0];
    let base = tracee.inject_syscall("map memory", libc::SYS_mmap, both)?;
    // Use the lower page as a buffer for the path until the file is mapped over it.
    let mut path = clock_file.as_os_str().as_bytes().to_vec();
    path.push(0);
    tracee.write(base, &path)?;
    let flags = (libc::O_RDONLY | libc::O_CLOEXEC) as u64;
    let open = [i64::from(libc::AT_FDCWD).cast_unsigned(), base, flags, 0, 0, 0];
    let file =
        tracee.inject_syscall(&format!("open {}", clock_file.display()), libc::SYS_openat, open)?;
    tracee.inject_syscall(
        "map the shared clock file",
        libc::SYS_mmap,
        [base, PAGE_BYTES, read, shared | fixed, file, 0],
    )?;
    tracee.inject_syscall("close the shared clock file", libc::SYS_close, [file, 0, 0, 0, 0, 0])?;
    Ok(base)
}

#[cfg(test)]
mod tests {
    use super::encode_jump;

    #[test]
    fn a_jump_holds_its_address() {
        let expected = [0xf3, 0x0f, 0x1e, 0xfa, 0x48, 0xb8, 8, 7, 6, 5, 4, 3, 2, 1, 0xff, 0xe0];
        assert_eq!(encode_jump(0x0102_0304_0506_0708), expected);
    }
}
