//! Finds the files that a program needs besides shared libraries: its interpreter, the other files
//! of its package, and Python modules.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

/// Directory in which dpkg lists the files of each package.
const DPKG_INFO_DIR: &str = "/var/lib/dpkg/info";

/// File and directory names that are left out of the initramfs, such as documentation, tests,
/// headers and databases' JIT compilers. Python packages are added individually when a script
/// imports them.
const EXCLUDED_NAMES: [&str; 21] = [
    "site-packages",
    "dist-packages",
    "doc",
    "man",
    "info",
    "locale",
    "lintian",
    "doc-base",
    "include",
    "test",
    "tests",
    "idlelib",
    "ensurepip",
    "lib2to3",
    "tkinter",
    "turtledemo",
    "bitcode",
    "pkgconfig",
    "bash-completion",
    "systemd",
    "cmake",
];

/// Returns the programs in a script's shebang line; `#!/usr/bin/env python3` names two.
pub(super) fn shebang_programs(file: &Path) -> Vec<PathBuf> {
    let mut line = String::new();
    let opened = File::open(file).map(|file| BufReader::new(file.take(256)));
    if opened.and_then(|mut file| file.read_line(&mut line)).is_err() {
        return Vec::new();
    }
    let Some(args) = line.strip_prefix("#!") else { return Vec::new() };
    let args = args.split_whitespace().filter(|arg| !arg.starts_with('-'));
    let paths = args.take(2).filter_map(|arg| match arg.starts_with('/') {
        true => Some(PathBuf::from(arg)),
        false => crate::stores::find_program(arg),
    });
    paths.filter(|path| path.is_file()).collect()
}

/// Returns false for files that no run needs, such as documentation, headers and static libraries.
pub(super) fn is_needed_at_runtime(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_excluded = EXCLUDED_NAMES.contains(&&*name)
        || name.starts_with("llvmjit")
        || name.starts_with("config-3")
        || [".a", ".h"].iter().any(|end| name.ends_with(end));
    !is_excluded
}

/// Returns the existing files and directories that were installed together with `program`.
pub(super) fn files_of_same_package(program: &Path) -> Vec<PathBuf> {
    let name = program.file_name().unwrap_or_default().to_string_lossy();
    let prefix = program.parent().filter(|dir| dir.ends_with("bin")).and_then(Path::parent);
    let mut found = dpkg_package_files(program);
    let Some(prefix) = prefix else { return found };
    if name.starts_with("python3.") {
        found.push(prefix.join("lib").join(&*name));
    } else if !["/", "/usr", "/usr/local"].map(Path::new).contains(&prefix) {
        found.extend(["lib", "lib64", "libexec", "share"].map(|name| prefix.join(name)));
    }
    found.retain(|path| path.exists());
    found
}

/// Returns the binaries under `lib_dir` that have the same name as `script`, which may be a wrapper
/// for one of them. For example, Debian's `psql` script starts `/usr/lib/postgresql/15/bin/psql`.
pub(super) fn binaries_behind_wrapper_script(script: &Path, lib_dir: &Path) -> Vec<PathBuf> {
    let Some(name) = script.file_name().filter(|_| !shebang_programs(script).is_empty()) else {
        return Vec::new();
    };
    let list_dir = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().flatten();
    let packages = list_dir(lib_dir.to_owned()).map(|entry| entry.path());
    let versions = packages.flat_map(|package| {
        std::iter::once(package.clone()).chain(list_dir(package).map(|entry| entry.path()))
    });
    versions.map(|dir| dir.join("bin").join(name)).filter(|path| path.is_file()).collect()
}

/// Returns `pyvenv.cfg` and the `site-packages` directories if `python` is in a virtual
/// environment.
pub(super) fn find_virtualenv(python: &Path) -> Option<(PathBuf, Vec<PathBuf>)> {
    let prefix = python.parent()?.parent()?;
    let config = Some(prefix.join("pyvenv.cfg")).filter(|path| path.is_file())?;
    let versions = fs::read_dir(prefix.join("lib")).ok()?.flatten();
    let sites = versions.map(|version| version.path().join("site-packages"));
    Some((config, sites.filter(|site| site.is_dir()).collect()))
}

/// Returns the `site-packages` directories of `program` if it is a Python interpreter.
pub(super) fn python_site_dirs(program: &Path) -> Vec<PathBuf> {
    let name = program.file_name().unwrap_or_default().to_string_lossy();
    let prefix = program.parent().and_then(Path::parent);
    let Some(prefix) = prefix.filter(|_| name.starts_with("python3.")) else { return Vec::new() };
    // The last two paths are specific to Debian.
    let candidates = [
        prefix.join("lib").join(&*name).join("site-packages"),
        prefix.join("lib/python3/dist-packages"),
        prefix.join("local/lib").join(&*name).join("dist-packages"),
    ];
    candidates.into_iter().filter(|dir| dir.is_dir()).collect()
}

/// Returns the top-level packages that a Python script imports: `yaml` for
/// `from yaml.reader import Reader`.
pub(super) fn parse_python_imports(text: &str) -> Vec<String> {
    let mut names = Vec::new();
    for line in text.lines().map(str::trim_start) {
        let modules = match (line.strip_prefix("import "), line.strip_prefix("from ")) {
            (Some(several), _) => several,
            (_, Some(one)) => one.split(' ').next().unwrap_or_default(),
            _ => continue,
        };
        let first = |module: &str| module.trim().split(['.', ' ', ';']).next().map(str::to_owned);
        names.extend(modules.split(',').filter_map(first).filter(|name| !name.is_empty()));
    }
    names
}

/// Returns the paths of package `name` in `site_dir`, such as `psycopg2`, `psycopg2_binary.libs` or
/// `six.py`.
pub(super) fn python_package_paths(name: &str, site_dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(site_dir).into_iter().flatten().flatten();
    let is_part = |path: &PathBuf| {
        let file = path.file_name().unwrap_or_default().to_string_lossy();
        let rest = file.strip_prefix(name);
        rest.is_some_and(|rest| {
            rest.is_empty() || rest.ends_with(".libs") || (rest.starts_with('.') && !path.is_dir())
        })
    };
    entries.map(|entry| entry.path()).filter(is_part).collect()
}

/// Returns the needed files of the Debian package that contains `program`, if there is one.
fn dpkg_package_files(program: &Path) -> Vec<PathBuf> {
    let Some(line) = program.to_str() else { return Vec::new() };
    // A package may list a file under its path from before the /usr merge.
    let short = line.strip_prefix("/usr").unwrap_or(line);
    let lists = fs::read_dir(DPKG_INFO_DIR).into_iter().flatten().flatten();
    let lists = lists
        .map(|entry| entry.path())
        .filter(|path| path.extension().is_some_and(|end| end == "list"));
    for list in lists {
        let text = fs::read_to_string(&list).unwrap_or_default();
        if text.contains(short) && text.lines().any(|path| path == line || path == short) {
            let files = text.lines().map(PathBuf::from).filter(|path| path.is_file());
            let is_wanted =
                |path: &PathBuf| path.iter().all(|part| is_needed_at_runtime(Path::new(part)));
            return files.filter(is_wanted).collect();
        }
    }
    Vec::new()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_names_its_interpreter() {
        let dir = tempfile::tempdir().unwrap();
        let script = dir.path().join("client");
        for (line, expected) in [
            ("#!/bin/sh -e\n", &["/bin/sh"][..]),
            ("#!/usr/bin/env sh\n", &["/usr/bin/env", "/usr/bin/sh"]),
            ("echo\n", &[]),
            ("\u{fffd}", &[]),
        ] {
            fs::write(&script, line).unwrap();
            let found = shebang_programs(&script);
            let names = |paths: Vec<PathBuf>| -> Vec<_> {
                paths.iter().filter_map(|path| path.file_name().map(ToOwned::to_owned)).collect()
            };
            assert_eq!(names(found), names(expected.iter().map(PathBuf::from).collect()), "{line}");
        }
    }

    #[test]
    fn a_python_script_names_its_packages() {
        let text = "import os, yaml.reader as y\n  from psycopg2.extras import x\nfrom . import a\n# import b\n";
        assert_eq!(parse_python_imports(text), ["os", "yaml", "psycopg2"]);
        let site = tempfile::tempdir().unwrap();
        for name in ["six.py", "sixty.py", "pg.so"] {
            fs::write(site.path().join(name), "").unwrap();
        }
        fs::create_dir_all(site.path().join("pg_binary.libs")).unwrap();
        assert_eq!(python_package_paths("six", site.path()), [site.path().join("six.py")]);
        assert_eq!(python_package_paths("pg", site.path()).len(), 2);
    }

    #[test]
    fn a_script_may_wrap_programs_of_the_same_name() {
        let dir = tempfile::tempdir().unwrap();
        let [script, binary, real] =
            ["psql", "other/psql", "lib/pg/15/bin/psql"].map(|path| dir.path().join(path));
        for (path, text) in [(&script, "#!/bin/sh\n"), (&binary, "\x7fELF"), (&real, "")] {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        assert_eq!(binaries_behind_wrapper_script(&script, &dir.path().join("lib")), [real]);
        assert!(binaries_behind_wrapper_script(&binary, &dir.path().join("lib")).is_empty());
    }

    #[test]
    fn a_python_has_the_packages_of_its_virtual_environment() {
        let dir = tempfile::tempdir().unwrap();
        let [python, settings, site] = ["bin/python", "pyvenv.cfg", "lib/python3.11/site-packages"]
            .map(|path| dir.path().join(path));
        fs::create_dir_all(&site).unwrap();
        assert_eq!(find_virtualenv(&python), None);
        fs::write(&settings, "").unwrap();
        assert_eq!(find_virtualenv(&python), Some((settings, vec![site])));
    }

    #[test]
    fn documentation_and_tests_are_excluded() {
        for (path, needed) in [
            ("/usr/share/postgresql/15/postgres.bki", true),
            ("/usr/share/doc", false),
            ("/usr/lib/python3.11/test", false),
            ("/usr/lib/postgresql/15/lib/llvmjit.so", false),
        ] {
            assert_eq!(is_needed_at_runtime(Path::new(path)), needed, "{path}");
        }
    }
}
