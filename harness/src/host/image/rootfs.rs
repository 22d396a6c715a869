//! Creates the files of an image's root file system. All paths are resolved within that root, so
//! that no write can escape it.

use std::ffi::{CString, OsStr, OsString};
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use rustix::fs::{
    AtFlags, FileType, Gid, Mode, OFlags, ResolveFlags, Timespec, Timestamps, Uid, XattrFlags,
};
use rustix::io::Errno;

use super::id_map::{IdSubstitutes, ImageIdAllocator};

/// Owner of the files whose ID is invalid or has no substitute.
const NOBODY: u32 = 65_534;

/// Size limit for reading `/etc/passwd` and `/etc/group`.
const ACCOUNT_FILE_BYTES_MAX: u64 = 4 << 20;

/// Handle to the root file system of an image.
pub(crate) struct ImageRootfs {
    root: OwnedFd,
    /// Whether unpacked files get the owners that the image specifies. Setting owners requires root
    /// privileges.
    keeps_owners: bool,
    ids: ImageIdAllocator,
    /// Cached descriptor of the directory in which the previous file was created.
    last_parent: Option<(PathBuf, OwnedFd)>,
}

/// Mode, owner and modification time of a file in a layer.
pub(super) struct LayerFileAttributes {
    pub(super) mode: u32,
    pub(super) uid: u64,
    pub(super) gid: u64,
    pub(super) modified_s: i64,
}

impl ImageRootfs {
    pub(crate) fn open(root: &Path, keeps_owners: bool) -> Result<ImageRootfs> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let root = rustix::fs::open(root, flags, Mode::empty())
            .with_context(|| format!("cannot open {}", root.display()))?;
        let ids = ImageIdAllocator::for_this_process();
        Ok(ImageRootfs { root, keeps_owners, ids, last_parent: None })
    }

    /// Returns the substitutes for the owners of the unpacked files, for the image's accounts and
    /// for its `user` setting.
    pub(super) fn into_id_substitutes(mut self, user: &str) -> IdSubstitutes {
        if self.keeps_owners {
            let [passwd, group] = ["etc/passwd", "etc/group"].map(|it| self.read_account_file(it));
            self.ids.add_accounts(user, &passwd, &group);
        }
        self.ids.into_substitutes()
    }

    /// Returns the text of the image's file `path`; empty if it cannot be read.
    fn read_account_file(&self, path: &str) -> String {
        // Do not block if the file is a named pipe.
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let opened =
            rustix::fs::openat2(&self.root, path, flags, Mode::empty(), ResolveFlags::IN_ROOT);
        let mut bytes = Vec::new();
        if let Ok(file) = opened {
            let _ = File::from(file).take(ACCOUNT_FILE_BYTES_MAX).read_to_end(&mut bytes);
        }
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Opens the parent directory of `path`, creating it if necessary, and returns it with the file
    /// name. Symlinks are resolved within the image's root.
    fn open_parent(&mut self, path: &Path) -> io::Result<(OwnedFd, OsString)> {
        let name = path.file_name().unwrap_or(OsStr::new(".")).to_owned();
        let parent = path.parent().unwrap_or(Path::new(""));
        if let Some((_, last)) = self.last_parent.as_ref().filter(|(last, _)| last == parent) {
            return Ok((last.try_clone()?, name));
        }
        let dir = match self.open_dir(parent) {
            Err(Errno::NOENT) => self.create_dir_all(parent)?,
            found => found?,
        };
        self.last_parent = Some((parent.to_owned(), dir.try_clone()?));
        Ok((dir, name))
    }

    fn open_dir(&self, path: &Path) -> rustix::io::Result<OwnedFd> {
        self.open_dir_with_flags(path, OFlags::empty())
    }

    fn open_dir_with_flags(&self, path: &Path, extra_flags: OFlags) -> rustix::io::Result<OwnedFd> {
        let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
        rustix::fs::openat2(
            &self.root,
            path,
            OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC | extra_flags,
            Mode::empty(),
            ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS,
        )
    }

    /// Opens the directory `path`, creating it and any missing parents.
    pub(crate) fn create_dir_all(&self, path: &Path) -> io::Result<OwnedFd> {
        let mut dir = self.open_dir(Path::new(""))?;
        let mut done = PathBuf::new();
        for name in path.iter() {
            done.push(name);
            dir = match self.open_dir(&done) {
                Err(Errno::NOENT) => {
                    let mode = Mode::from_raw_mode(0o755);
                    match rustix::fs::mkdirat(&dir, name, mode) {
                        Err(Errno::EXIST) => {
                            let why = format!("/{} is a dangling symbolic link", done.display());
                            return Err(io::Error::new(io::ErrorKind::NotFound, why));
                        }
                        made => made?,
                    }
                    // The user's umask must not lock the image's users out.
                    rustix::fs::chmodat(&dir, name, mode, AtFlags::empty())?;
                    self.open_dir(&done)?
                }
                found => found?,
            };
        }
        Ok(dir)
    }

    /// Returns true if `path` exists within the image's root.
    pub(crate) fn exists(&self, path: &Path) -> bool {
        self.resolve(path).is_some()
    }

    /// Opens `path` with `O_PATH`, if it exists within the image's root.
    pub(crate) fn resolve(&self, path: &Path) -> Option<OwnedFd> {
        let (flags, within) = (OFlags::PATH | OFlags::CLOEXEC, ResolveFlags::IN_ROOT);
        rustix::fs::openat2(&self.root, path, flags, Mode::empty(), within).ok()
    }

    /// Opens `path` with `O_PATH`, first creating an empty file if it does not exist.
    pub(crate) fn open_or_create_file(&self, path: &Path) -> io::Result<OwnedFd> {
        let open = |flags: OFlags| {
            let flags = flags | OFlags::CLOEXEC;
            let (mode, within) = (Mode::from_raw_mode(0o644), ResolveFlags::IN_ROOT);
            let mode = if flags.contains(OFlags::CREATE) { mode } else { Mode::empty() };
            rustix::fs::openat2(&self.root, path, flags, mode, within)
        };
        match open(OFlags::PATH) {
            Err(Errno::NOENT) => {
                self.create_dir_all(path.parent().unwrap_or(Path::new("")))?;
                // For a dangling symlink, this creates its target.
                open(OFlags::WRONLY | OFlags::CREATE)?;
                Ok(open(OFlags::PATH)?)
            }
            found => Ok(found?),
        }
    }

    /// Removes the file or directory tree at `path`, if there is one.
    pub(super) fn remove(&mut self, path: &Path) -> Result<()> {
        let (Some(parent_path), Some(name)) = (path.parent(), path.file_name()) else {
            bail!("cannot remove the root directory of the image");
        };
        // The cached parent directory may be among the removed ones.
        self.last_parent = None;
        let parent = match self.open_dir(parent_path) {
            Err(Errno::NOENT | Errno::NOTDIR) => return Ok(()),
            found => found.context("cannot open the parent directory")?,
        };
        match rustix::fs::unlinkat(&parent, name, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => Ok(()),
            Err(Errno::ISDIR | Errno::PERM) => {
                std::fs::remove_dir_all(proc_fd_path(&parent).join(name))
                    .context("cannot remove a directory")
            }
            Err(error) => Err(error).context("cannot remove a file"),
        }
    }

    /// Returns the file names in a directory; empty if `path` is missing or is a symlink.
    pub(super) fn list_dir(&self, path: &Path) -> Result<Vec<OsString>> {
        let dir = match self.open_dir_with_flags(path, OFlags::NOFOLLOW) {
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => return Ok(Vec::new()),
            found => found.context("cannot open a directory")?,
        };
        let entries = std::fs::read_dir(proc_fd_path(&dir)).context("cannot read a directory")?;
        entries.map(|entry| Ok(entry?.file_name())).collect()
    }

    /// Returns true if `name` is a directory, without following symlinks.
    fn is_real_dir(parent: &OwnedFd, name: &OsStr) -> bool {
        let data = rustix::fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW);
        data.is_ok_and(|data| FileType::from_raw_mode(data.st_mode) == FileType::Directory)
    }

    pub(super) fn create_dir(
        &mut self,
        path: &Path,
        attributes: &LayerFileAttributes,
    ) -> Result<()> {
        let (parent, name) = self.open_parent(path)?;
        if !ImageRootfs::is_real_dir(&parent, &name) {
            self.remove(path)?;
            rustix::fs::mkdirat(&parent, &name, Mode::from_raw_mode(0o700))
                .context("cannot create the file or directory")?;
        }
        self.set_attributes(&parent, &name, attributes)
    }

    /// Creates a file, replacing any existing one, and calls `fill` to write its content.
    pub(super) fn create_file(
        &mut self,
        path: &Path,
        attributes: &LayerFileAttributes,
        capability: Option<&[u8]>,
        fill: impl FnOnce(&mut File) -> Result<()>,
    ) -> Result<()> {
        let (parent, name) = self.open_parent(path)?;
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let open = || rustix::fs::openat(&parent, &name, flags, Mode::from_raw_mode(0o600));
        let opened = match open() {
            Err(Errno::EXIST) => {
                self.remove(path)?;
                open()
            }
            opened => opened,
        };
        let mut file = File::from(opened.context("cannot create the file or directory")?);
        fill(&mut file)?;
        self.set_attributes(&parent, &name, attributes)?;
        if let Some(capability) = capability.filter(|_| self.keeps_owners) {
            // Ignore errors: without the capability, the program itself reports the missing
            // privilege.
            let _ = rustix::fs::fsetxattr(
                &file,
                c"security.capability",
                capability,
                XattrFlags::empty(),
            );
        }
        Ok(())
    }

    pub(super) fn create_symlink(
        &mut self,
        path: &Path,
        target: &[u8],
        attributes: &LayerFileAttributes,
    ) -> Result<()> {
        let target = CString::new(target).context("invalid link target")?;
        let (parent, name) = self.open_parent(path)?;
        self.remove(path)?;
        rustix::fs::symlinkat(target.as_c_str(), &parent, &name).context("cannot create a link")?;
        self.set_owner(&parent, &name, attributes)
    }

    /// Creates a hard link at `path` to the image's file `target`.
    pub(super) fn create_hard_link(&mut self, path: &Path, target: &Path) -> Result<()> {
        let (from, file) = self.open_parent(target)?;
        let (parent, name) = self.open_parent(path)?;
        if path == target {
            return Ok(());
        }
        self.remove(path)?;
        match rustix::fs::linkat(&from, &file, &parent, &name, AtFlags::empty()) {
            Err(Errno::NOENT) => bail!("the link's target {} does not exist", target.display()),
            made => made.context("cannot create a link"),
        }
    }

    pub(super) fn create_fifo(
        &mut self,
        path: &Path,
        attributes: &LayerFileAttributes,
    ) -> Result<()> {
        let (parent, name) = self.open_parent(path)?;
        self.remove(path)?;
        rustix::fs::mknodat(&parent, &name, FileType::Fifo, Mode::from_raw_mode(0o600), 0)
            .context("cannot create a named pipe")?;
        self.set_attributes(&parent, &name, attributes)
    }

    /// Sets owner, mode and mtime. The owner comes first, because `chown` clears set-ID bits.
    fn set_attributes(
        &mut self,
        parent: &OwnedFd,
        name: &OsStr,
        attributes: &LayerFileAttributes,
    ) -> Result<()> {
        self.set_owner(parent, name, attributes)?;
        // `chmodat` follows symlinks, but `name` is known not to be one. If owners are not kept,
        // the node owns all files, so grant the owner the access that another user would have had.
        let owner_bits = 0o600 | if attributes.mode & 0o111 == 0 { 0 } else { 0o100 };
        let mode = if self.keeps_owners {
            attributes.mode & 0o7777
        } else {
            attributes.mode & 0o777 | owner_bits
        };
        rustix::fs::chmodat(parent, name, Mode::from_raw_mode(mode), AtFlags::empty())
            .context("cannot set the file mode")?;
        let time = Timespec { tv_sec: attributes.modified_s, tv_nsec: 0 };
        let times = Timestamps { last_access: time, last_modification: time };
        rustix::fs::utimensat(parent, name, &times, AtFlags::SYMLINK_NOFOLLOW)
            .context("cannot set the modification time")
    }

    fn set_owner(
        &mut self,
        parent: &OwnedFd,
        name: &OsStr,
        attributes: &LayerFileAttributes,
    ) -> Result<()> {
        if !self.keeps_owners {
            return Ok(());
        }
        let mut id = |id: u64| self.ids.id_on_disk(id).unwrap_or(NOBODY);
        let (uid, gid) = (Uid::from_raw(id(attributes.uid)), Gid::from_raw(id(attributes.gid)));
        rustix::fs::chownat(parent, name, Some(uid), Some(gid), AtFlags::SYMLINK_NOFOLLOW)
            .context("cannot set the file owner")
    }
}

/// Returns the `/proc/self/fd` path of an open directory, for APIs that take a path.
pub(crate) fn proc_fd_path(dir: &OwnedFd) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", dir.as_fd().as_raw_fd()))
}

/// Converts a path in a layer into a path relative to the image's root.
///
/// # Errors
/// If the path contains `..`.
pub(super) fn sanitize_layer_path(path: &[u8]) -> Result<PathBuf> {
    let mut names = PathBuf::new();
    for name in path.split(|byte| *byte == b'/') {
        match name {
            b"" | b"." => {}
            b".." => bail!("the path points outside the image"),
            name => names.push(OsString::from_vec(name.to_vec())),
        }
    }
    Ok(names)
}
