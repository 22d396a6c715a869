//! Builds the VM's initramfs, which holds programs with their libraries and scripts.
//!
//! Every file keeps its host path, including all symlinks that lead to it, so that cluster files,
//! interpreters and the dynamic loader find the same files as on the host.

mod cpio;
mod libraries;
mod support_files;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, Result, bail};

use self::cpio::CpioAttributes;
use crate::support::exit::usage;

/// Maximum number of symlinks followed while resolving one path.
const SYMLINKS_MAX: u32 = 40;

/// Maximum size of the initramfs. The VM's memory must have room for two copies of it.
const BYTES_MAX: u64 = 400 << 20;

/// A file, directory or symlink in the initramfs.
#[derive(Debug, Clone, PartialEq, Eq)]
enum InitramfsEntry {
    Dir,
    /// A directory that keeps the owner and mode that it has on the host.
    OwnedDir(CpioAttributes),
    Symlink(PathBuf),
    /// A file copied from the same path on the host.
    File(CpioAttributes),
    /// A file whose content is given in memory.
    Generated {
        bytes: Vec<u8>,
        mode: u32,
    },
}

/// The file tree of the VM's initramfs.
#[derive(Debug, Default)]
pub(crate) struct Initramfs {
    entries: BTreeMap<PathBuf, InitramfsEntry>,
    bytes: u64,
    /// Programs whose shared libraries have already been added.
    programs: BTreeSet<PathBuf>,
    /// Paths of the real binaries that wrapper scripts in the initramfs may execute.
    wrapper_targets: BTreeSet<PathBuf>,
    /// Python `site-packages` directories.
    site_dirs: BTreeSet<PathBuf>,
    /// The files from the cluster file's directory, relative to it; `None` if it was copied whole.
    pub(super) cluster_files: Option<Vec<String>>,
}

impl Initramfs {
    /// Adds an empty directory.
    pub(super) fn add_dir(&mut self, path: &str) {
        self.entries.entry(path.into()).or_insert(InitramfsEntry::Dir);
    }

    /// Adds a file with the given content that exists only in the VM.
    pub(super) fn add_generated_file(&mut self, path: &str, bytes: Vec<u8>, mode: u32) {
        self.bytes += bytes.len() as u64;
        self.entries.insert(path.into(), InitramfsEntry::Generated { bytes, mode });
    }

    /// Removes a host file, but not the directories and symlinks that lead to it.
    pub(super) fn remove_file(&mut self, path: &Path) {
        if self.entries.remove(path).is_some() {
            self.bytes = self.bytes.saturating_sub(fs::metadata(path).map_or(0, |it| it.len()));
        }
    }

    /// Adds a stand-in for a host file, unless the file itself is present. Returns whether it did.
    pub(super) fn add_placeholder(&mut self, path: &Path) -> bool {
        let metadata = fs::metadata(path).ok().filter(|_| !self.entries.contains_key(path));
        let Some(metadata) = metadata else { return false };
        // A program may skip an empty file without opening it.
        let bytes = if metadata.len() == 0 { Vec::new() } else { vec![b'\n'] };
        let mode = metadata.mode() & 0o777;
        self.entries.insert(path.to_owned(), InitramfsEntry::Generated { bytes, mode });
        true
    }

    /// Returns the relative paths of the host files below `dir`.
    pub(super) fn files_below(&self, dir: &Path) -> Vec<String> {
        let dir = dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
        let files = self.entries.iter().filter(|(_, it)| matches!(it, InitramfsEntry::File(_)));
        let names = files.filter_map(|(path, _)| path.strip_prefix(&dir).ok());
        names.map(|name| name.display().to_string()).collect()
    }

    /// Adds a symlink that exists only in the VM.
    pub(super) fn add_symlink(&mut self, path: &str, target: &Path) {
        self.entries.insert(path.into(), InitramfsEntry::Symlink(target.to_owned()));
    }

    /// Adds a host file or directory and the symlinks that lead to it, and returns its canonical
    /// path. A directory's contents are not added.
    ///
    /// # Errors
    /// If the path cannot be read.
    pub(super) fn add_path(&mut self, path: &Path) -> Result<PathBuf> {
        let cannot_read = || format!("cannot read {}", path.display());
        let mut remaining: Vec<PathBuf> = reversed_components(path);
        let (mut resolved, mut n_symlinks) = (PathBuf::from("/"), 0);
        while let Some(part) = remaining.pop() {
            if part == Path::new("..") {
                resolved.pop();
                continue;
            }
            let next = resolved.join(&part);
            let metadata = fs::symlink_metadata(&next).with_context(cannot_read)?;
            if metadata.is_symlink() {
                n_symlinks += 1;
                if n_symlinks > SYMLINKS_MAX {
                    bail!("cannot read {}: too many levels of symbolic links", path.display());
                }
                let target = fs::read_link(&next).with_context(cannot_read)?;
                if target.is_absolute() {
                    resolved = PathBuf::from("/");
                }
                remaining.extend(reversed_components(&target));
                self.entries.insert(next, InitramfsEntry::Symlink(target));
                continue;
            }
            if metadata.is_dir() {
                self.entries.entry(next.clone()).or_insert(InitramfsEntry::Dir);
            } else if metadata.is_file() && !self.entries.contains_key(&next) {
                self.insert_file(
                    &next,
                    metadata.len(),
                    CpioAttributes {
                        user: 0,
                        group: 0,
                        ..CpioAttributes::from_metadata(&metadata)
                    },
                )?;
            }
            resolved = next;
        }
        Ok(resolved)
    }

    fn insert_file(&mut self, path: &Path, bytes: u64, attributes: CpioAttributes) -> Result<()> {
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
        self.entries.insert(path.to_owned(), InitramfsEntry::File(attributes));
        Ok(())
    }

    /// Recursively adds the entries of `dir` that `filter` accepts, and returns the added files.
    ///
    /// # Errors
    /// If a directory cannot be read.
    pub(super) fn add_tree(
        &mut self,
        dir: &Path,
        filter: &dyn Fn(&Path) -> bool,
    ) -> Result<Vec<PathBuf>> {
        let mut added = Vec::new();
        let mut pending = vec![self.add_path(dir)?];
        while let Some(dir) = pending.pop() {
            let entries =
                fs::read_dir(&dir).with_context(|| format!("cannot read {}", dir.display()))?;
            for entry in entries {
                let path = entry.with_context(|| format!("cannot read {}", dir.display()))?.path();
                if !filter(&path) {
                    continue;
                }
                // Skip dangling symlinks and unreadable files.
                let Ok(metadata) = fs::metadata(&path) else { continue };
                let is_link =
                    fs::symlink_metadata(&path).is_ok_and(|metadata| metadata.is_symlink());
                if metadata.is_dir() && !is_link {
                    self.entries.entry(path.clone()).or_insert(InitramfsEntry::Dir);
                    pending.push(path);
                } else if metadata.is_file() && fs::File::open(&path).is_ok() {
                    added.push(self.add_path(&path)?);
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
    pub(super) fn add_rootfs(&mut self, root: &Path) -> Result<()> {
        let mut pending = vec![self.add_path(root)?];
        while let Some(path) = pending.pop() {
            let cannot_read = || format!("cannot read {}", path.display());
            let metadata = fs::symlink_metadata(&path).with_context(cannot_read)?;
            if metadata.is_dir() {
                for entry in fs::read_dir(&path).with_context(cannot_read)? {
                    pending.push(entry.with_context(cannot_read)?.path());
                }
                self.entries.insert(
                    path,
                    InitramfsEntry::OwnedDir(CpioAttributes::from_metadata(&metadata)),
                );
            } else if metadata.is_symlink() {
                let target = fs::read_link(&path).with_context(cannot_read)?;
                self.entries.insert(path, InitramfsEntry::Symlink(target));
            } else if metadata.is_file() {
                self.insert_file(&path, metadata.len(), CpioAttributes::from_metadata(&metadata))?;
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
        let mut pending = vec![program.to_owned()];
        while let Some(path) = pending.pop() {
            let real = self.add_path(&path)?;
            let wrapped =
                support_files::binaries_behind_wrapper_script(&path, Path::new("/usr/lib"))
                    .into_iter();
            pending.extend(wrapped.filter(|program| self.wrapper_targets.insert(program.clone())));
            if let Some((venv_config, sites)) = support_files::find_virtualenv(&path) {
                self.add_path(&venv_config)?;
                self.site_dirs.extend(sites);
            }
            if !self.programs.insert(real.clone()) {
                continue;
            }
            pending.extend(libraries::shared_libraries(&real)?);
            pending.extend(support_files::shebang_programs(&real));
            self.site_dirs.extend(support_files::python_site_dirs(&real));
            support_files::files_of_same_package(&real)
                .iter()
                .try_for_each(|support_path| self.add_with_libraries(support_path).map(drop))?;
        }
        Ok(())
    }

    /// Adds a file, or a directory tree, together with the shared libraries that its executables
    /// need. Returns the paths of the added files, excluding those libraries.
    fn add_with_libraries(&mut self, path: &Path) -> Result<Vec<PathBuf>> {
        let added = if path.is_dir() {
            self.add_tree(path, &support_files::is_needed_at_runtime)?
        } else {
            vec![self.add_path(path)?]
        };
        for file in added.iter().filter(|file| libraries::is_elf(file)) {
            self.programs.insert(file.clone());
            // Ignore missing libraries: an unused component may lack them on the host too.
            for library in libraries::shared_libraries(file).unwrap_or_default() {
                self.add_path(&library)?;
            }
        }
        Ok(added)
    }

    /// Adds the packages that the Python scripts import, transitively.
    ///
    /// # Errors
    /// If a package cannot be read.
    pub(super) fn add_python_imports(&mut self, scripts: &[PathBuf]) -> Result<()> {
        let is_python = |file: &&PathBuf| file.extension().is_some_and(|end| end == "py");
        let mut pending: Vec<PathBuf> = scripts.iter().filter(is_python).cloned().collect();
        let (sites, mut known) = (self.site_dirs.clone(), BTreeSet::new());
        while let Some(script) = pending.pop() {
            let text = fs::read(&script).unwrap_or_default();
            for name in support_files::parse_python_imports(&String::from_utf8_lossy(&text)) {
                if !known.insert(name.clone()) {
                    continue;
                }
                for part in
                    sites.iter().flat_map(|site| support_files::python_package_paths(&name, site))
                {
                    pending
                        .extend(self.add_with_libraries(&part)?.iter().filter(is_python).cloned());
                }
            }
        }
        Ok(())
    }

    /// Returns a text that identifies the content: paths, sizes and modification times of the
    /// files.
    pub(super) fn fingerprint(&self) -> String {
        let mut text = String::new();
        for (path, entry) in &self.entries {
            let what = match entry {
                InitramfsEntry::Dir => "folder".into(),
                InitramfsEntry::Symlink(target) => format!("-> {}", target.display()),
                InitramfsEntry::OwnedDir(CpioAttributes { mode, user, group, .. }) => {
                    format!("{mode:o} {user}:{group}")
                }
                InitramfsEntry::File(CpioAttributes { mode, .. }) => fs::metadata(path)
                    .map_or_else(
                        |_| "gone".into(),
                        |metadata| {
                            format!(
                                "{mode:o} {} {}.{}",
                                metadata.len(),
                                metadata.mtime(),
                                metadata.mtime_nsec()
                            )
                        },
                    ),
                InitramfsEntry::Generated { bytes, mode } => {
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
    pub(super) fn write_cpio(&self, out: &mut dyn Write) -> Result<()> {
        let mut archive = cpio::CpioWriter::new(out);
        for (path, entry) in &self.entries {
            let cannot = || format!("cannot add {} to the VM image", path.display());
            match entry {
                InitramfsEntry::Dir => {
                    // Temporary directories are world-writable.
                    let is_scratch =
                        ["/tmp", "/var/tmp", "/dev/shm"].map(Path::new).contains(&&**path);
                    let mode = if is_scratch { 0o1777 } else { 0o755 };
                    archive.append_dir(path, CpioAttributes::root_owned(mode))
                }
                InitramfsEntry::OwnedDir(attributes) => archive.append_dir(path, *attributes),
                InitramfsEntry::Symlink(target) => archive.append_symlink(path, target),
                InitramfsEntry::File(attributes) => {
                    fs::read(path).and_then(|bytes| archive.append_file(path, *attributes, &bytes))
                }
                InitramfsEntry::Generated { bytes, mode } => {
                    archive.append_file(path, CpioAttributes::root_owned(*mode), bytes)
                }
            }
            .with_context(cannot)?;
        }
        archive.finish().context("cannot finish the VM image")
    }
}

/// Returns the components of `path` in reverse order, for use as a stack.
fn reversed_components(path: &Path) -> Vec<PathBuf> {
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
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        fs::create_dir(root.join("v2")).unwrap();
        fs::write(root.join("v2/store"), "x").unwrap();
        symlink("v2", root.join("now")).unwrap();
        symlink(root.join("now/store"), root.join("s")).unwrap();
        let mut image = Initramfs::default();
        assert_eq!(image.add_path(&root.join("s")).unwrap(), root.join("v2/store"));
        assert_eq!(image.entries[&root.join("now")], InitramfsEntry::Symlink("v2".into()));
        assert_eq!(image.entries[&root.join("s")], InitramfsEntry::Symlink(root.join("now/store")));
        assert!(matches!(image.entries[&root.join("v2/store")], InitramfsEntry::File(_)));
        symlink("again", root.join("again")).unwrap();
        let why = image.add_path(&root.join("again")).unwrap_err().to_string();
        assert!(why.ends_with("too many levels of symbolic links"), "{why}");
    }

    #[test]
    fn the_archive_is_what_cpio_reads() {
        let dir = tempfile::tempdir().unwrap();
        let mut image = Initramfs::default();
        image.add_dir("/tmp");
        image.add_generated_file("/tmp/said", b"hello\n".to_vec(), 0o644);
        image.add_symlink("/tmp/link", Path::new("said"));
        let path = dir.path().join("image");
        image.write_cpio(&mut fs::File::create(&path).unwrap()).unwrap();
        let bytes = fs::read(&path).unwrap();
        let text = String::from_utf8_lossy(&bytes);
        assert!(text.starts_with("070701") && text.contains("TRAILER!!!"), "{text}");
        assert_eq!(bytes.len() % 4, 0);
        assert!(text.contains("tmp/said\0"), "names in an archive are relative: {text}");
    }
}
