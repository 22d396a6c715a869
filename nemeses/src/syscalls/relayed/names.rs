//! Answers `open` and `uname`, so that a program finds its host name and those of its peers. It also
//! records the files and directories that nodes or runs share.

use std::ffi::OsStr;
use std::fs::File;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use nix::fcntl::OFlag;
use nix::sys::stat::Mode;

use super::{EndpointSupervisor, SyscallAnswer};
use crate::relay::{HostFileUse, SideChannel};
use crate::seccomp::{ArgumentCondition, PendingSyscall, SeccompRule};

/// The size of each field of `utsname`, with its NUL.
const UTS_FIELD_BYTES: usize = 65;

/// The sandbox gives each node, and the clients, empty directories here.
const SCRATCH_DIRS: [&str; 2] = ["/tmp", "/dev/shm"];

/// Parts of the paths of files that runtimes write for themselves.
const RUNTIME_FILES: [&str; 3] = ["/__pycache__/", "/hsperfdata_", "/dev/shm/sem."];

/// Every killed PostgreSQL leaves a megabyte here, and Docker allows 64. These files are only opened
/// and unlinked, so they can be kept in the run's directory instead.
const SEGMENT_PREFIX: &[u8] = b"/dev/shm/PostgreSQL.";

/// The call of `shm_unlink`, and the index of its path.
#[cfg(target_arch = "x86_64")]
pub(super) const UNLINK_CALL: (libc::c_long, usize) = (libc::SYS_unlink, 0);
#[cfg(not(target_arch = "x86_64"))]
pub(super) const UNLINK_CALL: (libc::c_long, usize) = (libc::SYS_unlinkat, 1);

pub(super) fn seccomp_rules() -> Vec<SeccompRule> {
    let of_files = |number: libc::c_long, argument: usize| {
        let mask = libc::O_DIRECTORY | libc::O_PATH;
        let is_file = ArgumentCondition::MaskedEquals { argument, mask, value: 0 };
        SeccompRule { number, conditions: vec![is_file] }
    };
    vec![
        SeccompRule { number: libc::SYS_uname, conditions: Vec::new() },
        SeccompRule { number: UNLINK_CALL.0, conditions: Vec::new() },
        SeccompRule { number: libc::SYS_mkdirat, conditions: Vec::new() },
        #[cfg(target_arch = "x86_64")]
        SeccompRule { number: libc::SYS_mkdir, conditions: Vec::new() },
        of_files(libc::SYS_openat, 2),
        #[cfg(target_arch = "x86_64")]
        of_files(libc::SYS_open, 1),
    ]
}

impl EndpointSupervisor {
    /// The flags follow the path, which is in `argument`.
    pub(super) fn open(&self, call: &PendingSyscall, argument: usize) -> SyscallAnswer {
        let Ok(path) = call.read_path(argument) else { return SyscallAnswer::Continue };
        let flags = call.int_argument(argument + 1);
        let access = flags & libc::O_ACCMODE;
        if access == libc::O_RDONLY
            && let Ok(name) = path.strip_prefix("/etc")
            && name.file_name().is_some()
            && let Ok(substitute) = File::open(self.identity.etc_dir.join(name))
        {
            return SyscallAnswer::File(substitute.into(), flags);
        }
        if let Some(segment) = self.moved_segment(&path)
            && let Ok(file) = nix::fcntl::open(
                &segment,
                OFlag::from_bits_retain(flags) | OFlag::O_CLOEXEC,
                Mode::S_IRUSR | Mode::S_IWUSR,
            )
        {
            return SyscallAnswer::File(file, flags);
        }
        if can_hold_data(&path) {
            self.record_file_access(path, flags);
        }
        SyscallAnswer::Continue
    }

    /// A directory may be a lock or a mark, so one that exists already is like a file with content.
    pub(super) fn make_dir(&self, call: &PendingSyscall, argument: usize) -> SyscallAnswer {
        let Ok(path) = call.read_path(argument) else { return SyscallAnswer::Continue };
        let mut known_dirs = self.identity.own_dirs.iter().chain(&self.identity.exposed);
        if !self.is_private_in_sandbox(&path)
            || !can_hold_data(&path)
            || known_dirs.any(|dir| dir.starts_with(&path) || path.starts_with(dir))
            || SCRATCH_DIRS.iter().any(|dir| path == Path::new(dir))
        {
            return SyscallAnswer::Continue;
        }
        let id = &self.identity.endpoint;
        let channel = SideChannel::File(path.clone());
        let mut engine = self.relay.engine();
        engine.claims.claim(&channel);
        let is_foreign = match engine.side_channels.mention(channel.clone()) {
            Some(makers) => makers.iter().any(|it| it != id),
            None => path.exists(),
        };
        engine.side_channels.record_owner(channel, id);
        if engine.is_node(self.endpoint) {
            engine.observations.outside_writes.entry(id.clone()).or_insert_with(|| path.clone());
        }
        if is_foreign {
            engine.observations.foreign_files.entry(id.clone()).or_insert(path);
        }
        SyscallAnswer::Continue
    }

    pub(super) fn unlink(&self, call: &PendingSyscall) -> SyscallAnswer {
        let segment = call.read_path(UNLINK_CALL.1).ok().and_then(|path| self.moved_segment(&path));
        match segment.map(std::fs::remove_file) {
            Some(Ok(())) => SyscallAnswer::Success,
            _ => SyscallAnswer::Continue,
        }
    }

    fn moved_segment(&self, path: &Path) -> Option<PathBuf> {
        let name = path.file_name()?;
        path.as_os_str()
            .as_bytes()
            .starts_with(SEGMENT_PREFIX)
            .then(|| self.identity.etc_dir.join(name))
    }

    fn record_file_access(&self, path: PathBuf, flags: libc::c_int) {
        let access = flags & libc::O_ACCMODE;
        let id = &self.identity.endpoint;
        if self.identity.owns(&path) {
            return;
        }
        let mut engine = self.relay.engine();
        if access != libc::O_RDONLY {
            engine.claims.claim(&SideChannel::File(path.clone()));
        }
        let is_node = engine.is_node(self.endpoint);
        let is_private = self.is_private_in_sandbox(&path);
        if !is_node && !is_private {
            return;
        }
        if is_node && let Some(peer) = self.peer_with_file(&path) {
            engine.side_channels.record_owner(SideChannel::File(path.clone()), peer);
            engine.side_channels.record_user(&SideChannel::File(path), id);
            return;
        }
        let has_content = || path.metadata().is_ok_and(|it| it.is_file() && it.len() > 0);
        let writers = engine.side_channels.mention(SideChannel::File(path.clone()));
        let is_old = writers.is_none() && flags & libc::O_TRUNC == 0 && has_content();
        // A file that is only written may still be a lock.
        let is_of_peer = writers.into_iter().flatten().any(|it| it != id);
        let foreign = if is_node && is_private {
            (is_old || is_of_peer).then(|| path.clone())
        } else {
            let file_use = HostFileUse {
                is_old,
                is_read: access != libc::O_WRONLY,
                is_written: access != libc::O_RDONLY,
            };
            engine.host_files.record(&path, file_use, &self.identity.exposed)
        };
        if let Some(foreign) = foreign {
            engine.observations.foreign_files.entry(id.clone()).or_insert(foreign);
        }
        if !is_node {
            return;
        }
        if access != libc::O_RDONLY {
            engine.observations.outside_writes.entry(id.clone()).or_insert_with(|| path.clone());
            engine.side_channels.record_owner(SideChannel::File(path.clone()), id);
        }
        if access != libc::O_WRONLY {
            engine.side_channels.record_user(&SideChannel::File(path), id);
        }
    }

    fn is_private_in_sandbox(&self, path: &Path) -> bool {
        SCRATCH_DIRS.iter().any(|dir| path.starts_with(dir))
            && !self.identity.exposed.iter().any(|dir| path.starts_with(dir))
    }

    /// Returns the node in whose directory `path` is. Those directories are named after the nodes.
    fn peer_with_file<'a>(&self, path: &'a Path) -> Option<&'a str> {
        let mut parents = self.identity.own_dirs.iter().filter_map(|dir| dir.parent());
        parents.find_map(|parent| path.strip_prefix(parent).ok())?.parent()?.iter().next()?.to_str()
    }

    pub(super) fn name_host(&self, call: &PendingSyscall) -> SyscallAnswer {
        let (Some(name), Ok(real)) = (&self.identity.host_name, nix::sys::utsname::uname()) else {
            return SyscallAnswer::Continue;
        };
        let fields: [&OsStr; 6] = [
            real.sysname(),
            name.as_ref(),
            real.release(),
            real.version(),
            real.machine(),
            real.domainname(),
        ];
        let mut bytes: Vec<u8> = Vec::new();
        for (count, field) in (1..).zip(fields) {
            bytes.extend(field.as_bytes().iter().take(UTS_FIELD_BYTES - 1));
            bytes.resize(count * UTS_FIELD_BYTES, 0);
        }
        match call.write_memory(0, &bytes) {
            Ok(()) => SyscallAnswer::Success,
            Err(_) => SyscallAnswer::Continue,
        }
    }
}

fn can_hold_data(path: &Path) -> bool {
    let text = path.to_string_lossy();
    let is_of_kernel = ["/proc/", "/sys/", "/dev/"].iter().any(|dir| text.starts_with(dir));
    (!is_of_kernel || text.starts_with("/dev/shm/"))
        && !RUNTIME_FILES.iter().any(|part| text.contains(part))
}
