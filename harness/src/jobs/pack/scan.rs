//! Finds the files in a cluster file's directory that its commands use, and those that these files
//! import, source or name in turn.

use std::collections::BTreeSet;
use std::fs;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use super::words::{self, FILES};
use crate::support::parse::path::normalize;

/// Extensions of the files that are searched for imports and file names.
const SCRIPT_EXTENSIONS: [&str; 13] =
    ["sh", "bash", "zsh", "py", "js", "mjs", "cjs", "ts", "rb", "pl", "pm", "lua", "php"];

/// Extensions of the other files that are code.
const CODE_EXTENSIONS: [&str; 26] = [
    "awk", "beam", "c", "cc", "class", "clj", "cpp", "erl", "escript", "ex", "exs", "go", "h",
    "hpp", "jar", "java", "jl", "jsx", "node", "proto", "pyc", "rs", "so", "tcl", "tsx", "wasm",
];

/// What an import may leave out at the end of a file name.
const MODULE_SUFFIXES: [&str; 10] = [
    ".py",
    "/__init__.py",
    "/__main__.py",
    ".js",
    ".mjs",
    ".cjs",
    ".ts",
    "/index.js",
    ".rb",
    ".lua",
];

/// Size limit for the files that are searched.
const SCRIPT_BYTES_MAX: u64 = 1 << 20;

/// How deeply commands may be nested, as in `sh -c "… $(…)"`.
const NESTING_MAX: u32 = 3;

/// The paths that a command or a script uses, relative to the cluster file's directory.
#[derive(Debug, Default)]
pub(super) struct FileReferences {
    /// Files that are named in full.
    pub(super) files: BTreeSet<PathBuf>,
    /// Files that match a name with variables or wildcards.
    pub(super) matches: BTreeSet<PathBuf>,
    /// Directories that are named with `$FILES`. An empty path is the whole directory.
    pub(super) dirs: BTreeSet<PathBuf>,
    /// Paths that are named with `$FILES`, but do not exist.
    pub(super) missing: BTreeSet<PathBuf>,
    /// The directories in which relative names are looked up.
    pub(super) search_dirs: BTreeSet<PathBuf>,
}

/// Searches one command or script.
pub(super) struct ReferenceScanner<'a> {
    root: &'a Path,
    is_script: bool,
    found: FileReferences,
}

impl ReferenceScanner<'_> {
    /// Searches a command. `starts_in_root` says whether `root` is its working directory.
    pub(super) fn scan_command(root: &Path, line: &str, starts_in_root: bool) -> FileReferences {
        let search_dirs = starts_in_root.then(PathBuf::new).into_iter().collect();
        let found = FileReferences { search_dirs, ..FileReferences::default() };
        ReferenceScanner { root, is_script: false, found }.scan(&[line.to_owned()])
    }

    /// Searches the file `name` if it is a script. Its caller looked up names in `search_dirs`.
    pub(super) fn scan_script(
        root: &Path,
        name: &Path,
        search_dirs: &BTreeSet<PathBuf>,
    ) -> FileReferences {
        let Some(text) = read_script(&root.join(name)) else { return FileReferences::default() };
        let mut search_dirs = search_dirs.clone();
        search_dirs.extend([PathBuf::new(), name.parent().unwrap_or(name).to_owned()]);
        let found = FileReferences { search_dirs, ..FileReferences::default() };
        let mut scanner = ReferenceScanner { root, is_script: true, found };
        if name.extension().is_some_and(|extension| extension == "js") {
            // This file decides which kind of module the script is.
            scanner.add_relative("package.json", |_| true);
        }
        scanner.scan(&words::code_lines(&text))
    }

    fn scan(mut self, lines: &[String]) -> FileReferences {
        let all: Vec<String> = lines.iter().flat_map(|line| words::split_words(line)).collect();
        // The second pass looks in the directories that the first one found.
        for _ in 0..2 {
            all.iter().for_each(|word| self.visit(word, 0));
        }
        for module in words::imported_modules(&lines.join("\n")) {
            self.add_module(&module);
        }
        self.found
    }

    fn visit(&mut self, word: &str, depth: u32) {
        if self.add_word(word, depth) {
            return;
        }
        if words::is_compound(word) && depth < NESTING_MAX {
            return words::split_words(word).iter().for_each(|it| self.visit(it, depth + 1));
        }
        for part in words::split_list(word) {
            if !self.add_word(part, depth)
                && let Some(path) = after_files_variable(part).filter(|it| !it.contains('$'))
            {
                self.found.missing.insert(normalize(Path::new(path)));
            }
        }
    }

    /// Adds what `word` names as a whole, and returns whether it names anything.
    fn add_word(&mut self, word: &str, depth: u32) -> bool {
        if let Some(path) = after_files_variable(word) {
            // In `$FILES/a $FILES/b`, the second variable is not a wildcard.
            return word.matches(FILES).count() == 1 && self.add_from_root(path);
        }
        if !self.is_script {
            return !word.starts_with('/') && self.add_relative(word, |_| true);
        }
        // A script names its own directory in many ways: `$HERE/x`, `$(dirname $0)/x`, `dir + "/x"`.
        let is_computed = |head: &str| head.is_empty() || head.contains(['$', '{', '}']);
        let inside = word.rsplit_once("}/").or_else(|| word.split_once('/'));
        let inside = inside.filter(|(head, _)| is_computed(head) && !words::is_compound(head));
        let is_one_path = word.starts_with("$(") && word.matches(")/").count() == 1;
        let inside = word.split_once(")/").filter(|_| is_one_path).or(inside);
        let name = inside.map_or(word, |(_, name)| name);
        if name.starts_with("./") || name.starts_with("../") {
            self.add_module(name);
        }
        // Other words are likely to be identifiers or prose, unless they name a program.
        let is_file_name = word.contains('/') || (depth == 0 && word.contains('.'));
        !words::has_wildcard(name)
            && self.add_relative(name, |path| is_file_name || is_program(path))
    }

    fn add_from_root(&mut self, path: &str) -> bool {
        let (paths, is_pattern) = expand(self.root, Path::new(path));
        for path in &paths {
            if self.root.join(path).is_dir() {
                self.found.search_dirs.insert(path.clone());
                self.found.dirs.insert(path.clone());
            } else {
                self.add_file(path.clone(), is_pattern);
            }
        }
        !paths.is_empty()
    }

    fn add_relative(&mut self, name: &str, is_wanted: impl Fn(&Path) -> bool) -> bool {
        if name.starts_with('/') || words::matches_any_name(name) {
            return false;
        }
        let mut is_found = false;
        for dir in self.found.search_dirs.clone() {
            let (paths, is_pattern) = expand(self.root, &dir.join(name));
            for path in paths {
                let full = self.root.join(&path);
                if full.is_dir() {
                    // A link to `.` would otherwise add ever longer names for one directory.
                    is_found |= !full.is_symlink() && !path.starts_with("..");
                    self.found.search_dirs.extend(is_found.then_some(path));
                } else if is_wanted(&full) {
                    self.add_file(path, is_pattern);
                    is_found = true;
                }
            }
        }
        is_found
    }

    fn add_module(&mut self, module: &str) {
        for suffix in MODULE_SUFFIXES {
            self.add_relative(&format!("{module}{suffix}"), |_| true);
        }
    }

    fn add_file(&mut self, path: PathBuf, is_pattern: bool) {
        if is_pattern { &mut self.found.matches } else { &mut self.found.files }.insert(path);
    }
}

/// Returns the path that follows `$FILES` at the end of `word`, if any.
fn after_files_variable(word: &str) -> Option<&str> {
    let (before, after) = word.split_once(FILES)?;
    let is_path = !words::is_compound(before) && (after.is_empty() || after.starts_with('/'));
    is_path.then(|| after.trim_start_matches('/'))
}

/// Returns the existing paths that `path` stands for, and whether it has variables or wildcards.
fn expand(root: &Path, path: &Path) -> (Vec<PathBuf>, bool) {
    let path = normalize(path);
    if root.join(&path).symlink_metadata().is_ok() {
        return (vec![path], false);
    }
    let mut paths = vec![PathBuf::new()];
    for (index, part) in path.iter().enumerate() {
        // `dir/*` is the directory itself, which the caller may refuse.
        let rest: PathBuf = path.iter().skip(index).collect();
        if words::matches_any_name(&rest.to_string_lossy()) && part != ".." {
            break;
        }
        let pattern = words::name_pattern(&part.to_string_lossy());
        let children = |dir: PathBuf| -> Vec<PathBuf> {
            let Some(pattern) = &pattern else { return vec![dir.join(part)] };
            let entries = fs::read_dir(root.join(&dir)).into_iter().flatten().flatten();
            let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
            let names = names.filter(|name| !name.starts_with('.') && pattern.is_match(name));
            names.map(|name| dir.join(name)).collect()
        };
        paths = paths.into_iter().flat_map(children).filter(|it| root.join(it).exists()).collect();
    }
    (paths, true)
}

/// Returns whether the extension of `path` is that of a script.
pub(super) fn has_script_extension(path: &Path) -> bool {
    path.extension().is_some_and(|extension| SCRIPT_EXTENSIONS.iter().any(|it| extension == *it))
}

/// Returns whether `path` is a script, a program or a library. Data files are not opened, as a run
/// that is in progress would take that for its own use of them.
pub(super) fn is_code(path: &Path) -> bool {
    match path.extension() {
        Some(extension) => {
            has_script_extension(path)
                || CODE_EXTENSIONS.iter().any(|it| extension == *it)
                || path.ends_with("package.json")
        }
        None if is_program(path) && path.is_file() => {
            let mut head = [0; 4];
            let _ = fs::File::open(path).and_then(|mut file| file.read_exact(&mut head));
            head.starts_with(b"#!") || head == *b"\x7fELF"
        }
        None => false,
    }
}

fn is_program(path: &Path) -> bool {
    has_script_extension(path)
        || fs::metadata(path).is_ok_and(|data| data.permissions().mode() & 0o111 != 0)
}

/// Returns the text of a script. A file without an extension may be one that a shell sources.
fn read_script(path: &Path) -> Option<String> {
    fs::metadata(path).ok().filter(|data| data.len() <= SCRIPT_BYTES_MAX)?;
    let text = fs::read_to_string(path).ok()?;
    let is_script = has_script_extension(path) || path.extension().is_none();
    (is_script || text.starts_with("#!") || text.contains(FILES)).then_some(text)
}
