//! Interprets Debian's version numbers and dependencies, and adapts an unpacked package to its
//! place in the cache.

use std::path::Path;
use std::process::Command;
use std::{fs, io};

use crate::host::runner::{QUERY_TIMEOUT, run_tool};

/// Returns the versions of the package `name` in APT's package lists, newest first.
pub(super) fn available_versions(name: &str) -> Vec<String> {
    parse_madison(&query("apt-cache", &["madison".as_ref(), name.as_ref()]), name)
}

/// Returns the name and version of each package that was built together with `package` and that it
/// depends on. Debian splits a server this way: the binary of `redis-server` is in `redis-tools`.
pub(super) fn companion_packages(package: &Path) -> Vec<(String, String)> {
    let field = |name: &str| query("dpkg", &["-f".as_ref(), package.as_ref(), name.as_ref()]);
    let version = field("Version").trim().to_owned();
    let names = dependencies_on_version(&field("Depends"), &version);
    let is_available = |name: &String| available_versions(name).contains(&version);
    names.into_iter().filter(is_available).map(|name| (name, version.clone())).collect()
}

/// Returns the output of a program that only reads local files; empty if it fails.
fn query(program: &str, args: &[&std::ffi::OsStr]) -> String {
    let output = run_tool(Command::new(program).args(args), QUERY_TIMEOUT);
    output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default()
}

/// Parses lines of the form `NAME | VERSION | SOURCE Packages`.
fn parse_madison(output: &str, name: &str) -> Vec<String> {
    let version = |line: &str| match line.split('|').map(str::trim).collect::<Vec<_>>()[..] {
        [package, version, source] if package == name && !source.ends_with("Sources") => {
            Some(version.to_owned())
        }
        _ => None,
    };
    let mut versions: Vec<String> = output.lines().filter_map(version).collect();
    versions.dedup();
    versions
}

/// Returns the first of the `available` versions that best matches `wanted`.
///
/// Debian writes `EPOCH:UPSTREAM+REPACK-REVISION`, of which users usually know only the upstream
/// version. As with conda, `7.0` also matches `7.0.15`.
pub(super) fn select_version<'a>(available: &'a [String], wanted: &str) -> Option<&'a String> {
    let distance = |version: &str| {
        let without_epoch = version.split_once(':').map_or(version, |(_, rest)| rest);
        let rest =
            if wanted.contains(':') { version } else { without_epoch }.strip_prefix(wanted)?;
        match rest.chars().next() {
            None => Some(0),
            Some('-' | '+') => Some(1),
            Some('.') => Some(2),
            Some('~') => Some(3),
            Some(_) => None,
        }
    };
    let matches = available.iter().filter_map(|version| Some((distance(version)?, version)));
    matches.min_by_key(|(distance, _)| *distance).map(|(_, version)| version)
}

/// Returns the packages that a `Depends` field requires in `version`, or in that version at least.
fn dependencies_on_version(depends: &str, version: &str) -> Vec<String> {
    let name = |dependency: &str| {
        let (name, constraint) = dependency.split('|').next()?.split_once('(')?;
        let required = constraint.trim().trim_start_matches('>').strip_prefix('=')?;
        let name = name.split(':').next()?.trim();
        (required.trim_end_matches(')').trim() == version).then(|| name.to_owned())
    };
    depends.split(',').filter_map(name).collect()
}

/// Points each absolute symlink below `dir` at the file that `root` has at that path, if any. It
/// would otherwise lead to the installed version of the file, or nowhere.
pub(super) fn redirect_absolute_links(root: &Path, dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let path = entry.path();
        if entry.file_type()?.is_dir() {
            redirect_absolute_links(root, &path)?;
        } else if let Ok(target) = fs::read_link(&path)
            && let Ok(relative) = target.strip_prefix("/")
            && root.join(relative).symlink_metadata().is_ok()
        {
            fs::remove_file(&path)?;
            std::os::unix::fs::symlink(root.join(relative), &path)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_is_found_without_its_epoch_or_revision() {
        let listed = "db | 5:7.0.15-1~deb12u10 | http://mirror security/main amd64 Packages\n\
                      db | 5:7.0.15-1~deb12u7 | http://mirror stable/main amd64 Packages\n\
                      db | 1:7.0.1+ds-2 | http://mirror old/main amd64 Packages\n\
                      db | 7.0-1 | http://mirror older/main amd64 Packages\n\
                      db | 6.2-1 | http://mirror older/main Sources\n\
                      db-tools | 6.0-1 | http://mirror older/main amd64 Packages\n";
        let available = parse_madison(listed, "db");
        for (wanted, expected) in [
            ("7.0.15", Some("5:7.0.15-1~deb12u10")),
            ("5:7.0.15", Some("5:7.0.15-1~deb12u10")),
            ("7.0.15-1~deb12u7", Some("5:7.0.15-1~deb12u7")),
            ("7.0.1", Some("1:7.0.1+ds-2")),
            ("7.0", Some("7.0-1")),
            ("7", Some("5:7.0.15-1~deb12u10")),
            ("4:7.0.15", None),
            ("5", None),
            ("6", None),
        ] {
            assert_eq!(
                select_version(&available, wanted).map(String::as_str),
                expected,
                "{wanted}"
            );
        }
    }

    #[test]
    fn companions_are_the_dependencies_on_the_same_version() {
        let depends = "adduser, libc6 (>= 2.34), db-core (>= 1:2-3), db-tools:any (= 1:2-3) \
                       | other, db-old (<= 1:2-3)\n";
        assert_eq!(dependencies_on_version(depends, "1:2-3"), ["db-core", "db-tools"]);
    }
}
