//! Builds the VM's initramfs, which holds programs with their libraries and scripts.
//!
//! Every file keeps its host path, including all symlinks that lead to it, so that cluster files,
//! interpreters and the dynamic loader find the same files as on the host.

mod cpio;
mod kin;
mod libraries;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, Result, bail};

use self::cpio::About;
use crate::exit::usage;

/// Maximum number of symlinks followed while resolving one path.
const LINKS_MAX: u32 = 40;

/// Maximum size of the initramfs, which must fit into the VM's memory twice.
const BYTES_MAX: u64 = 400 << 20;

/// A file, directory or symlink in the initramfs.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Entry {
    Folder,
    /// A directory whose owner and mode are preserved.
    Owned(About),
    Link(PathBuf),
    /// A file copied from the same path on the host.
    File(About),
    /// A file whose content is given in memory.
    Made {
        bytes: Vec<u8>,
        mode: u32,
    },
}

/// The file tree of the VM's initramfs.
#[derive(Debug, Default)]
pub(crate) struct Image {
    entries: BTreeMap<PathBuf, Entry>,
    bytes: u64,
    /// Programs whose shared libraries have already been added.
    programs: BTreeSet<PathBuf>,
    /// Programs that wrapper scripts may start.
    wrapped: BTreeSet<PathBuf>,
    /// Python `site-packages` directories.
    sites: BTreeSet<PathBuf>,
}

impl Image {
    /// Adds an empty directory.
    pub(super) fn folder(&mut self, path: &str) {
        self.entries.entry(path.into()).or_insert(Entry::Folder);
    }

    /// Adds a file with the given content that exists only in the VM.
    pub(super) fn make(&mut self, path: &str, bytes: Vec<u8>, mode: u32) {
        self.bytes += bytes.len() as u64;
        self.entries.insert(path.into(), Entry::Made { bytes, mode });
    }

    /// Adds a symlink that exists only in the VM.
    pub(super) fn link(&mut self, path: &str, target: &Path) {
        self.entries.insert(path.into(), Entry::Link(target.to_owned()));
    }

    /// Adds a host file or directory and the symlinks that lead to it, and returns its canonical
    /// path. A directory's contents are not added.
    ///
    /// # Errors
    /// If the path cannot be read.
    pub(super) fn add(&mut self, path: &Path) -> Result<PathBuf> {
        let cannot_read = || format!("cannot read {}", path.display());
        let mut left: Vec<PathBuf> = parts(path);
        let (mut at, mut links) = (PathBuf::from("/"), 0);
        while let Some(part) = left.pop() {
            if part == Path::new("..") {
                at.pop();
                continue;
            }
            let next = at.join(&part);
            let data = fs::symlink_metadata(&next).with_context(cannot_read)?;
            if data.is_symlink() {
                links += 1;
                if links > LINKS_MAX {
                    bail!("cannot read {}: too many levels of symbolic links", path.display());
                }
                let target = fs::read_link(&next).with_context(cannot_read)?;
                if target.is_absolute() {
                    at = PathBuf::from("/");
                }
                left.extend(parts(&target));
                self.entries.insert(next, Entry::Link(target));
                continue;
            }
            if data.is_dir() {
                self.entries.entry(next.clone()).or_insert(Entry::Folder);
            } else if data.is_file() && !self.entries.contains_key(&next) {
                self.take(&next, data.len(), About { user: 0, group: 0, ..About::of(&data) })?;
            }
            at = next;
        }
        Ok(at)
    }

    fn take(&mut self, path: &Path, bytes: u64, about: About) -> Result<()> {
        self.bytes += bytes;
        if self.bytes > BYTES_MAX {
            return Err(usage(
                format!(
                    "the programs of this run exceed the VM's limit of {} MB; the last file added \
                     was {}",
                    BYTES_MAX >> 20,
                    path.display()
                ),
                "run without `--exact`, or choose a smaller program with `--program`",
            ));
        }
        self.entries.insert(path.to_owned(), Entry::File(about));
        Ok(())
    }

    /// Recursively adds the entries of `dir` that `filter` accepts, and returns the added files.
    ///
    /// # Errors
    /// If a directory cannot be read.
    pub(super) fn add_tree(
        &mut self,
        folder: &Path,
        wanted: &dyn Fn(&Path) -> bool,
    ) -> Result<Vec<PathBuf>> {
        let mut added = Vec::new();
        let mut open = vec![self.add(folder)?];
        while let Some(folder) = open.pop() {
            let entries = fs::read_dir(&folder)
                .with_context(|| format!("cannot read {}", folder.display()))?;
            for entry in entries {
                let path =
                    entry.with_context(|| format!("cannot read {}", folder.display()))?.path();
                if !wanted(&path) {
                    continue;
                }
                // Skip dangling symlinks and unreadable files.
                let Ok(data) = fs::metadata(&path) else { continue };
                let is_link = fs::symlink_metadata(&path).is_ok_and(|data| data.is_symlink());
                if data.is_dir() && !is_link {
                    self.entries.entry(path.clone()).or_insert(Entry::Folder);
                    open.push(path);
                } else if data.is_file() && fs::File::open(&path).is_ok() {
                    added.push(self.add(&path)?);
                }
            }
        }
        Ok(added)
    }

    /// Adds a container image's root file system verbatim: owners are kept, and symlinks are not
    /// followed.
    ///
    /// # Errors
    /// If an entry cannot be read.
    pub(super) fn add_root(&mut self, root: &Path) -> Result<()> {
        let mut open = vec![self.add(root)?];
        while let Some(path) = open.pop() {
            let cannot_read = || format!("cannot read {}", path.display());
            let data = fs::symlink_metadata(&path).with_context(cannot_read)?;
            if data.is_dir() {
                for entry in fs::read_dir(&path).with_context(cannot_read)? {
                    open.push(entry.with_context(cannot_read)?.path());
                }
                self.entries.insert(path, Entry::Owned(About::of(&data)));
            } else if data.is_symlink() {
                let target = fs::read_link(&path).with_context(cannot_read)?;
                self.entries.insert(path, Entry::Link(target));
            } else if data.is_file() {
                self.take(&path, data.len(), About::of(&data))?;
            }
        }
        Ok(())
    }

    /// Adds a program with its shared libraries, its interpreter and the other files of its
    /// package.
    ///
    /// # Errors
    /// A usage error if a library is missing.
    pub(super) fn add_program(&mut self, program: &Path) -> Result<()> {
        let mut open = vec![program.to_owned()];
        while let Some(path) = open.pop() {
            let real = self.add(&path)?;
            let wrapped = kin::wrapped_by(&path, Path::new("/usr/lib")).into_iter();
            open.extend(wrapped.filter(|program| self.wrapped.insert(program.clone())));
            if let Some((settings, sites)) = kin::environment_of(&path) {
                self.add(&settings)?;
                self.sites.extend(sites);
            }
            if !self.programs.insert(real.clone()) {
                continue;
            }
            open.extend(libraries::of(&real)?);
            open.extend(kin::interpreter_of(&real));
            self.sites.extend(kin::sites_of(&real));
            kin::with_program(&real).iter().try_for_each(|kin| self.add_kin(kin).map(drop))?;
        }
        Ok(())
    }

    /// Adds a file or directory and the shared libraries that its files need. Returns its files.
    fn add_kin(&mut self, kin: &Path) -> Result<Vec<PathBuf>> {
        let added =
            if kin.is_dir() { self.add_tree(kin, &kin::is_needed)? } else { vec![self.add(kin)?] };
        for file in added.iter().filter(|file| libraries::may_need(file)) {
            self.programs.insert(file.clone());
            // Ignore missing libraries: an unused component may lack them on the host too.
            for library in libraries::of(file).unwrap_or_default() {
                self.add(&library)?;
            }
        }
        Ok(added)
    }

    /// Adds the packages that the Python scripts import, transitively.
    ///
    /// # Errors
    /// If a package cannot be read.
    pub(super) fn add_imports(&mut self, scripts: &[PathBuf]) -> Result<()> {
        let is_python = |file: &&PathBuf| file.extension().is_some_and(|end| end == "py");
        let mut open: Vec<PathBuf> = scripts.iter().filter(is_python).cloned().collect();
        let (sites, mut known) = (self.sites.clone(), BTreeSet::new());
        while let Some(script) = open.pop() {
            let text = fs::read(&script).unwrap_or_default();
            for name in kin::imports_in(&String::from_utf8_lossy(&text)) {
                if !known.insert(name.clone()) {
                    continue;
                }
                for part in sites.iter().flat_map(|site| kin::of_import(&name, site)) {
                    open.extend(self.add_kin(&part)?.iter().filter(is_python).cloned());
                }
            }
        }
        Ok(())
    }

    /// Returns a text that identifies the content: paths, sizes and modification times of the
    /// files.
    pub(super) fn describe(&self) -> String {
        let mut text = String::new();
        for (path, entry) in &self.entries {
            let what = match entry {
                Entry::Folder => "folder".into(),
                Entry::Link(target) => format!("-> {}", target.display()),
                Entry::Owned(About { mode, user, group, .. }) => format!("{mode:o} {user}:{group}"),
                Entry::File(About { mode, .. }) => fs::metadata(path).map_or_else(
                    |_| "gone".into(),
                    |data| {
                        format!("{mode:o} {} {}.{}", data.len(), data.mtime(), data.mtime_nsec())
                    },
                ),
                Entry::Made { bytes, mode } => {
                    format!("{mode:o} {}", String::from_utf8_lossy(bytes))
                }
            };
            text.push_str(&format!("{} {what}\n", path.display()));
        }
        text
    }

    /// Writes the initramfs as a cpio archive.
    ///
    /// # Errors
    /// If a file cannot be read or the archive cannot be written.
    pub(super) fn write(&self, out: &mut dyn Write) -> Result<()> {
        let mut archive = cpio::Writer::new(out);
        for (path, entry) in &self.entries {
            let cannot = || format!("cannot add {} to the VM image", path.display());
            match entry {
                Entry::Folder => {
                    // Temporary directories are world-writable.
                    let is_scratch =
                        ["/tmp", "/var/tmp", "/dev/shm"].map(Path::new).contains(&&**path);
                    let mode = if is_scratch { 0o1777 } else { 0o755 };
                    archive.folder(path, About::of_root(mode))
                }
                Entry::Owned(about) => archive.folder(path, *about),
                Entry::Link(target) => archive.link(path, target),
                Entry::File(about) => {
                    fs::read(path).and_then(|bytes| archive.file(path, *about, &bytes))
                }
                Entry::Made { bytes, mode } => archive.file(path, About::of_root(*mode), bytes),
            }
            .with_context(cannot)?;
        }
        archive.end().context("cannot finish the VM image")
    }
}

/// Returns the components of `path` in reverse order, for use as a stack.
fn parts(path: &Path) -> Vec<PathBuf> {
    let parts = path.components().filter_map(|part| match part {
        Component::Normal(name) => Some(PathBuf::from(name)),
        Component::ParentDir => Some("..".into()),
        _ => None,
    });
    let mut parts: Vec<PathBuf> = parts.collect();
    parts.reverse();
    parts
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_file_comes_with_the_links_that_lead_to_it() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().canonicalize().unwrap();
        fs::create_dir(root.join("v2")).unwrap();
        fs::write(root.join("v2/store"), "x").unwrap();
        symlink("v2", root.join("now")).unwrap();
        symlink(root.join("now/store"), root.join("s")).unwrap();
        let mut image = Image::default();
        assert_eq!(image.add(&root.join("s")).unwrap(), root.join("v2/store"));
        assert_eq!(image.entries[&root.join("now")], Entry::Link("v2".into()));
        assert_eq!(image.entries[&root.join("s")], Entry::Link(root.join("now/store")));
        assert!(matches!(image.entries[&root.join("v2/store")], Entry::File(_)));
        symlink("again", root.join("again")).unwrap();
        let why = image.add(&root.join("again")).unwrap_err().to_string();
        assert!(why.ends_with("too many levels of symbolic links"), "{why}");
    }

    #[test]
    fn the_archive_is_what_cpio_reads() {
        let folder = tempfile::tempdir().unwrap();
        let mut image = Image::default();
        image.folder("/tmp");
        image.make("/tmp/said", b"hello\n".to_vec(), 0o644);
        image.link("/tmp/link", Path::new("said"));
        let path = folder.path().join("image");
        image.write(&mut fs::File::create(&path).unwrap()).unwrap();
        let bytes = fs::read(&path).unwrap();
        let text = String::from_utf8_lossy(&bytes);
        assert!(text.starts_with("070701") && text.contains("TRAILER!!!"), "{text}");
        assert_eq!(bytes.len() % 4, 0);
        assert!(text.contains("tmp/said\0"), "names in an archive are relative: {text}");
    }
}
