//! Gives a system the name under which its failures are known, wherever its checkout is.

use std::path::Path;

/// The default name of a cluster file, and the identity of its system.
pub(crate) const DEFAULT_FILE: &str = "squall.toml";

/// Returns the identity of `system`, one of the `systems` of a job: the name of a built-in system, or
/// of a cluster file without its extension. Of several default files, all but the outermost are named
/// after their directories.
pub(crate) fn system_identity(system: &str, systems: &[String]) -> String {
    let Some(dir) = dir_of_default_file(system) else {
        let name = Path::new(system).file_name().unwrap_or_default().to_string_lossy();
        return name.strip_suffix(".toml").unwrap_or(&name).to_owned();
    };
    let mut others = systems.iter().filter_map(|it| dir_of_default_file(it));
    match dir.file_name().filter(|_| !others.all(|other| other.starts_with(dir))) {
        Some(name) => name.to_string_lossy().into_owned(),
        None => DEFAULT_FILE.to_owned(),
    }
}

/// Returns the directory of `system` as it was typed, if it is a `squall.toml`.
pub(crate) fn dir_of_default_file(system: &str) -> Option<&Path> {
    let path = Path::new(system);
    path.strip_prefix(".").unwrap_or(path).parent().filter(|_| path.ends_with(DEFAULT_FILE))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identities(systems: &[&str]) -> Vec<String> {
        let systems: Vec<String> = systems.iter().map(ToString::to_string).collect();
        systems.iter().map(|it| system_identity(it, &systems)).collect()
    }

    #[test]
    fn the_place_of_a_checkout_is_no_part_of_an_identity() {
        for typed in ["squall.toml", "./squall.toml", "monday/squall.toml", "/ci/7/squall.toml"] {
            assert_eq!(identities(&[typed]), [DEFAULT_FILE], "{typed}");
        }
        assert_eq!(identities(&["raft", "./db.toml", "/x/db/kv.toml"]), ["raft", "db", "kv"]);
        for root in ["", "./", "/ci/7/"] {
            let files = ["", "a/", "b/"].map(|dir| format!("{root}{dir}squall.toml"));
            assert_eq!(identities(&files.each_ref().map(String::as_str)), [DEFAULT_FILE, "a", "b"]);
        }
    }
}
