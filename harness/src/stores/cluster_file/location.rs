//! Finds a cluster file in another directory, and points its commands at that directory.

use std::path::{Path, PathBuf};

use super::{ClusterFile, ClusterFileSettings};
use crate::support::codec;

/// Returns each command and configuration file with the name of its field, such as
/// `fault.outage.end`.
pub(crate) fn cluster_commands(cluster: &ClusterFile) -> Vec<(String, String)> {
    let mut cluster = cluster.clone();
    let mut commands: Vec<(String, String)> = Vec::new();
    for (field, text) in cluster.templates_mut() {
        match commands.last_mut().filter(|(last, _)| *last == field) {
            // The next argument of a service's command.
            Some((_, line)) => line.extend([" ", text]),
            None => commands.push((field, text.clone())),
        }
    }
    commands
}

/// Makes `dir` the directory of the cluster file. Absolute paths into the old directory follow.
pub(crate) fn move_cluster_dir(settings: &mut ClusterFileSettings, dir: &Path) {
    let old_dir = std::mem::replace(&mut settings.files, dir.to_owned());
    let cluster = &mut settings.cluster;
    let original = cluster.clone();
    let rewrite = |text: &mut String| *text = replace_dir(text, &old_dir, &dir.to_string_lossy());
    for (field, line) in cluster.templates_mut() {
        if !original.is_inside_image(&field) {
            rewrite(line);
        }
    }
    cluster.host_paths_mut().into_iter().for_each(rewrite);
    let programs = std::mem::take(&mut settings.programs).into_iter();
    let moved = programs.map(|(path, hash)| (rebase_path(&path, &old_dir, dir), hash));
    settings.programs = moved.filter(|(path, _)| path.exists()).collect();
}

/// Returns the place in `new_dir` of a path in `old_dir`. Other paths are returned unchanged.
pub(crate) fn rebase_path(path: &Path, old_dir: &Path, new_dir: &Path) -> PathBuf {
    let inside = path.strip_prefix(old_dir).ok().filter(|_| old_dir.parent().is_some());
    inside.map_or_else(|| path.to_owned(), |inside| new_dir.join(inside))
}

/// Replaces `dir` with `replacement` wherever it starts an absolute path in `text`.
pub(crate) fn replace_dir(text: &str, dir: &Path, replacement: &str) -> String {
    let Some(dir) = dir.parent().and(dir.to_str()) else { return text.to_owned() };
    let is_in_name = |char: char| char.is_alphanumeric() || "._-+~".contains(char);
    let (mut replaced, mut copied) = (String::new(), 0);
    for (start, _) in text.match_indices(dir) {
        let end = start + dir.len();
        let is_inside_path = text[..start].ends_with(|char| is_in_name(char) || char == '}');
        if !is_inside_path && !text[end..].starts_with(is_in_name) {
            replaced.extend([&text[copied..start], replacement]);
            copied = end;
        }
    }
    replaced + &text[copied..]
}

/// Looks in `dir` for the cluster file from which `settings` were read. Returns its path, and
/// whether it still has the same settings.
pub(crate) fn find_cluster_file(
    settings: &ClusterFileSettings,
    dir: &Path,
) -> Option<(PathBuf, bool)> {
    let default = settings.files.ends_with(&settings.name).then(|| "squall.toml".to_owned());
    let paths = std::iter::once(format!("{}.toml", settings.name)).chain(default);
    let files = paths.map(|name| dir.join(name)).filter(|path| path.is_file()).map(|path| {
        let current = codec::read_file(&path).ok().and_then(|it| ClusterFile::from_toml(&it).ok());
        let is_same = current.is_some_and(|mut cluster| {
            cluster.move_credentials_to_memory();
            let mut current = ClusterFileSettings { cluster, ..settings.clone() };
            current.keep_choices_of(settings).is_ok() && current.cluster == settings.cluster
        });
        (path, is_same)
    });
    files.min_by_key(|(_, is_same)| !is_same)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_into_the_directory_are_replaced() {
        let text = "/a/db/x --c=/a/db /a/db2/x /srv/a/db/x ${HOME}/a/db '/a/db/y z'";
        assert_eq!(
            replace_dir(text, Path::new("/a/db"), "/a/db/new"),
            "/a/db/new/x --c=/a/db/new /a/db2/x /srv/a/db/x ${HOME}/a/db '/a/db/new/y z'"
        );
        assert_eq!(replace_dir(text, Path::new("/"), "/new"), text);
    }
}
