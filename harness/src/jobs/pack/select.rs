//! Chooses the files from a cluster file's directory that go into an archive.
//!
//! That directory is often a whole project, so only files that the run uses are chosen. Nothing
//! outside it, and nothing that looks like a credential, is chosen unless the user asks for it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use anyhow::Result;
use serde::{Deserialize, Serialize};

use super::mask::ArchiveMask;
use super::scan::{FileReferences, ReferenceScanner, has_script_extension, is_code};
use super::words::FILES;
use crate::host::sandbox::user::is_scratch;
use crate::stores::cluster_file::location::{cluster_commands, replace_dir};
use crate::stores::cluster_file::relative_paths::prefix_programs;
use crate::stores::cluster_file::{ClusterFile, ClusterFileSettings};
use crate::support::exit::usage;
use crate::support::parse::path::{normalize, relative_path};

/// Maximum number of files that are taken from the directory.
const SELECTED_FILES_MAX: usize = 2_000;

/// Names of files and directories that hold credentials.
const CREDENTIAL_NAMES: [&str; 12] = [
    ".env", ".envrc", ".netrc", ".pgpass", ".my.cnf", ".npmrc", ".ssh", ".aws", ".kube", ".docker",
    ".gnupg", ".git",
];

/// Parts of file names that suggest a credential.
const CREDENTIAL_WORDS: [&str; 6] = ["secret", "credential", "password", "token", ".key", ".env"];

const HAS_SECRETS: &str = "it is an env file with secrets";

const NOT_OPENED: &str =
    "only a script names it, and the run was not seen to read it; add it with `--include`";

/// A path that the run uses, but that is not in the archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OmittedFile {
    /// Path relative to the cluster file's directory.
    pub(crate) name: PathBuf,
    pub(crate) reason: String,
    /// Whether the cluster file itself names this file, so that a replay cannot do without it.
    pub(crate) is_required: bool,
}

/// The files that were chosen from a cluster file's directory, and those that were not.
#[derive(Debug, Default)]
pub(crate) struct FileSelection {
    /// The size of each chosen file, by its relative path.
    pub(crate) files: BTreeMap<PathBuf, u64>,
    pub(crate) omitted: Vec<OmittedFile>,
    /// The omitted files that would have been chosen if the run had opened them.
    pub(super) unopened: BTreeSet<PathBuf>,
}

/// The files to add to those that the commands use, and those to omit. All paths but those of
/// `programs` are relative to the cluster file's directory.
#[derive(Default)]
pub(crate) struct FileRequest<'a> {
    /// The cluster file, which is packed separately.
    pub(crate) cluster_file: Option<&'a Path>,
    pub(crate) programs: &'a [PathBuf],
    pub(crate) includes: &'a [PathBuf],
    /// The data files that the run has opened.
    pub(crate) opened: BTreeSet<PathBuf>,
    /// A file that has one of these secrets is chosen only if the user asks for it.
    pub(crate) mask: Option<&'a ArchiveMask>,
    pub(crate) bytes_max: Option<u64>,
}

/// Who asks for a file. The more explicit the request, the fewer reasons there are to refuse it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FileRequester {
    /// `--include`.
    User,
    /// A field of the cluster file names the file.
    ClusterFile,
    /// A wildcard of the cluster file matches the file, or it is in a directory that is used.
    Indirect,
    /// Only the text of a script names the file or its directory.
    Script,
}

impl FileRequester {
    /// Returns who asks for the files of a directory or a wildcard that this one names.
    fn indirect(self) -> FileRequester {
        if self == FileRequester::Script { self } else { FileRequester::Indirect }
    }
}

struct FileSelector<'a> {
    root: PathBuf,
    request: &'a FileRequest<'a>,
    /// The real paths of the files from which the run reads its secrets.
    env_files: Vec<PathBuf>,
    selection: FileSelection,
    /// Chosen files that are yet to be searched, with the directories that their callers search.
    unscanned: VecDeque<(PathBuf, BTreeSet<PathBuf>)>,
    /// Directories that are used as a whole. They come last, so that they cannot displace a script.
    dirs: VecDeque<(PathBuf, FileRequester)>,
}

/// Chooses the files that the commands in `settings` use, and those of the `request`.
///
/// # Errors
/// A usage error if a file that the user has included cannot be packed.
pub(crate) fn select_files(
    settings: &ClusterFileSettings,
    request: &FileRequest<'_>,
) -> Result<FileSelection> {
    let FileRequest { programs, includes, .. } = *request;
    let mut selector = FileSelector {
        root: settings.files.canonicalize().unwrap_or_else(|_| settings.files.clone()),
        request,
        env_files: settings.env_files().iter().flat_map(fs::canonicalize).collect(),
        selection: FileSelection::default(),
        unscanned: VecDeque::new(),
        dirs: VecDeque::new(),
    };
    for name in includes {
        selector
            .add_path(&normalize(name), FileRequester::User)
            .map_err(|why| usage(format!("--include {}: {why}", name.display()), ""))?;
    }
    for path in settings.env_files() {
        selector.omit(
            &normalize(&relative_path(&path, &normalize(&settings.files))),
            HAS_SECRETS,
            false,
        );
    }
    let cluster = &settings.cluster;
    for (field, line) in cluster_commands(cluster) {
        let is_in_image = cluster.is_inside_image(&field);
        let line = if is_in_image { line } else { replace_dir(&line, &settings.files, FILES) };
        let line = match ClusterFile::is_node_script(&field) {
            true => prefix_programs(&line, &settings.files, |_, _| format!("{FILES}/")),
            false => line,
        };
        let starts_in_root = !ClusterFile::is_used_on_a_node(&field);
        let found = ReferenceScanner::scan_command(&selector.root, &line, starts_in_root);
        found.missing.iter().for_each(|name| selector.omit(name, "it does not exist", false));
        selector.add_references(found, FileRequester::ClusterFile);
    }
    for path in cluster.proto_files(&settings.files) {
        let name = normalize(&relative_path(&path, &normalize(&settings.files)));
        if let Err(why) = selector.add_path(&name, FileRequester::ClusterFile) {
            selector.omit(&name, &why, true);
        }
    }
    // A source that does not exist is an empty directory, here and in a replay.
    for path in settings.bind_sources().iter().filter(|path| path.exists() && !is_scratch(path)) {
        let name = normalize(&relative_path(path, &normalize(&settings.files)));
        if let Err(why) = selector.add_path(&name, FileRequester::ClusterFile) {
            // Of the whole directory, the user may have included all that the run needs.
            let is_whole = name.as_os_str().is_empty();
            let name = if is_whole { Path::new(".") } else { &name };
            selector.omit(name, &why, !is_whole || includes.is_empty());
        }
    }
    selector.add_indirect_files();
    // Programs and images come after the scripts, as they are the most likely to be too large.
    let named =
        cluster.program.iter().cloned().chain(cluster.images()).map(|it| settings.files.join(it));
    for path in programs.iter().cloned().chain(named).filter(|path| path.exists()) {
        let Ok(name) = path.strip_prefix(&settings.files).map(normalize) else { continue };
        if let Err(why) = selector.add_path(&name, FileRequester::ClusterFile) {
            selector.omit(&name, &why, true);
        }
    }
    selector.add_indirect_files();
    let FileSelection { files, mut omitted, mut unopened } = selector.selection;
    omitted.retain(|file| !files.contains_key(&file.name));
    unopened.retain(|name| !files.contains_key(name));
    Ok(FileSelection { files, omitted, unopened })
}

impl FileSelector<'_> {
    fn add_references(&mut self, found: FileReferences, requester: FileRequester) {
        let named = found.files.iter().map(|name| (name, requester));
        let matches = found.matches.iter().map(|name| (name, requester.indirect()));
        for (name, requester) in named.chain(matches) {
            match self.check_file(name, requester) {
                Ok(bytes) => self.add_file(name, bytes, &found.search_dirs),
                Err(why) => self.omit(name, &why, requester == FileRequester::ClusterFile),
            }
        }
        self.dirs.extend(found.dirs.into_iter().map(|dir| (dir, requester.indirect())));
    }

    /// Adds the files that the chosen scripts use, and the directories that are used as a whole.
    fn add_indirect_files(&mut self) {
        loop {
            if let Some((name, search_dirs)) = self.unscanned.pop_front() {
                let found = ReferenceScanner::scan_script(&self.root, &name, &search_dirs);
                self.add_references(found, FileRequester::Script);
            } else if let Some((dir, requester)) = self.dirs.pop_front() {
                if let Err(why) = self.add_path(&dir, requester) {
                    self.omit(&dir, &why, false);
                }
            } else {
                return;
            }
        }
    }

    /// Adds a file, or the files of a directory if all of them fit.
    fn add_path(&mut self, name: &Path, requester: FileRequester) -> Result<(), String> {
        if !self.root.join(name).is_dir() {
            let bytes = self.check_file(name, requester)?;
            self.add_file(name, bytes, &BTreeSet::new());
            return Ok(());
        }
        if self.root.starts_with(self.resolve(name, requester)?) {
            return Err("the whole directory is never packed; add single files or subdirectories \
                        with `--include`"
                .into());
        }
        let mut names = Vec::new();
        self.list_dir(name, &mut names)?;
        names.retain(|name| !self.selection.files.contains_key(name));
        let size =
            |name: &PathBuf| self.root.join(name).symlink_metadata().map_or(0, |it| it.len());
        if requester != FileRequester::Script {
            self.check_room(names.iter().map(size).sum(), names.len())?;
        }
        let files = FileReferences { files: names.into_iter().collect(), ..Default::default() };
        self.add_references(files, requester.indirect());
        Ok(())
    }

    /// Lists the files below `dir`, except for hidden files, caches and saved runs.
    fn list_dir(&mut self, dir: &Path, names: &mut Vec<PathBuf>) -> Result<(), String> {
        let entries = fs::read_dir(self.root.join(dir));
        for entry in entries.map_err(|error| format!("it cannot be read: {error}"))?.flatten() {
            let (name, path) = (dir.join(entry.file_name()), entry.path());
            if entry.file_name().as_encoded_bytes().starts_with(b".") {
                self.omit(&name, "it is hidden; add it with `--include`", false);
            } else if !entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                names.push(name);
                self.check_room(0, names.len())?;
            } else if !name.ends_with("__pycache__") && !path.join("history.jsonl").exists() {
                self.list_dir(&name, names)?;
            }
        }
        Ok(())
    }

    /// Returns the real path of `name`, unless that is outside the directory.
    fn resolve(&self, name: &Path, requester: FileRequester) -> Result<PathBuf, String> {
        if name.is_absolute() || name.starts_with("..") {
            return Err("it is outside the directory of the cluster file".into());
        }
        let real = self.root.join(name).canonicalize();
        let real = real.map_err(|error| format!("it cannot be read: {error}"))?;
        if !real.starts_with(&self.root) && (requester != FileRequester::User || real.is_dir()) {
            return Err("a symbolic link leads out of the directory of the cluster file; to pack \
                        the file that it points to, use `--include`"
                .into());
        }
        Ok(real)
    }

    /// Returns the size of a file that may be packed, or the reason why it may not.
    fn check_file(&mut self, name: &Path, requester: FileRequester) -> Result<u64, String> {
        if let Some(bytes) = self.selection.files.get(name) {
            return Ok(*bytes);
        }
        let real = self.resolve(name, requester)?;
        if requester != FileRequester::User && self.env_files.contains(&real) {
            return Err(HAS_SECRETS.into());
        }
        let cannot_read = |error| format!("it cannot be read: {error}");
        let data = fs::metadata(&real).map_err(cannot_read)?;
        if !data.is_file() || name.to_str().is_none() {
            return Err("it is not a regular file with a UTF-8 name".into());
        }
        if requester == FileRequester::Script
            && !self.request.opened.contains(name)
            && !is_code(&self.root.join(name))
        {
            self.selection.unopened.insert(name.to_owned());
            return Err(NOT_OPENED.into());
        }
        let mut head = Vec::new();
        File::open(&real)
            .and_then(|it| it.take(16 << 10).read_to_end(&mut head))
            .map_err(cannot_read)?;
        let names = [name, real.strip_prefix(&self.root).unwrap_or(name)];
        if names.iter().any(|name| is_credential(name, &head, requester)) {
            return Err("it may hold a credential; add it with `--include`".into());
        }
        self.check_room(data.len(), 1)?;
        if let Some(mask) = self.request.mask.map(|it| &it.in_records)
            && requester != FileRequester::User
            && !mask.is_empty()
        {
            let mut file = BufReader::new(File::open(&real).map_err(cannot_read)?);
            // Masking the file would change what a replay runs.
            if mask.copy(&mut file, &mut io::sink()).map_err(cannot_read)? {
                return Err("it contains a secret; add it with `--include`".into());
            }
        }
        Ok(data.len())
    }

    fn check_room(&self, bytes: u64, n_files: usize) -> Result<(), String> {
        if self.selection.files.len() + n_files > SELECTED_FILES_MAX {
            return Err(format!("at most {SELECTED_FILES_MAX} files are packed"));
        }
        if let Some(bytes_max) = self.request.bytes_max
            && bytes > 0
            && self.selection.files.values().sum::<u64>() + bytes > bytes_max
        {
            let (size, limit) = (format_size(bytes), format_size(bytes_max));
            return Err(format!("its {size} do not fit into the limit of {limit} (`--max-size`)"));
        }
        Ok(())
    }

    fn add_file(&mut self, name: &Path, bytes: u64, search_dirs: &BTreeSet<PathBuf>) {
        if Some(name) != self.request.cluster_file
            && self.selection.files.insert(name.into(), bytes).is_none()
        {
            self.unscanned.push_back((name.to_owned(), search_dirs.clone()));
        }
    }

    fn omit(&mut self, name: &Path, reason: &str, is_required: bool) {
        let name = PathBuf::from(&*name.to_string_lossy());
        match self.selection.omitted.iter_mut().find(|file| file.name == name) {
            Some(file) => file.is_required |= is_required,
            None => {
                let reason = reason.to_owned();
                self.selection.omitted.push(OmittedFile { name, reason, is_required });
            }
        }
    }
}

/// Returns whether a file that starts with `head` is too likely a credential to pack it unasked.
fn is_credential(name: &Path, head: &[u8], requester: FileRequester) -> bool {
    let is_known_name = name
        .iter()
        .filter_map(|part| part.to_str())
        .any(|part| CREDENTIAL_NAMES.contains(&part) || part.starts_with(".env."));
    let is_key = std::str::from_utf8(head).is_ok_and(|text| text.contains("PRIVATE KEY-----"));
    let lowercase = name.to_string_lossy().to_lowercase();
    let is_suspect =
        !has_script_extension(name) && CREDENTIAL_WORDS.iter().any(|it| lowercase.contains(it));
    match requester {
        FileRequester::User => false,
        FileRequester::ClusterFile => is_known_name || is_key,
        FileRequester::Indirect | FileRequester::Script => is_known_name || is_key || is_suspect,
    }
}

/// Formats a file size, such as `12.0 kB` or `3.5 MB`.
pub(crate) fn format_size(bytes: u64) -> String {
    bytesize::ByteSize(bytes).display().si().to_string()
}
