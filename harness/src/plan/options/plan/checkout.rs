//! Finds the cluster file of a saved plan in the checkout in which the user is working.
//!
//! A plan has the absolute path at which it was saved. That may be another checkout, with other
//! code, so a check of this one must not follow the path.

use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::stores::cluster_file::ClusterFileSettings;
use crate::stores::cluster_file::location::find_cluster_file;
use crate::support::console::stdout;
use crate::support::exit::usage;
use crate::support::files::{is_same_file, parent_of};

/// The names that mark the top of a checkout.
const REPOSITORY_MARKERS: [&str; 3] = [".git", ".hg", ".jj"];

/// A file that may be the plan's cluster file.
#[derive(Debug, Clone, PartialEq)]
struct ClusterFileCandidate {
    path: PathBuf,
    /// Whether it has the same contents as the plan's copy.
    is_same: bool,
    /// Whether it is where the plan was saved.
    is_original: bool,
}

/// The places where the cluster file of a plan may be now.
pub(crate) struct CheckoutSearch<'a> {
    saved: &'a ClusterFileSettings,
    current_dir: PathBuf,
    /// The directory of the gate file, plan or run that the user has named.
    input_dir: PathBuf,
    candidates: Vec<ClusterFileCandidate>,
}

impl<'a> CheckoutSearch<'a> {
    /// Searches around the current directory, and then around `input_dir`.
    pub(crate) fn new(saved: &'a ClusterFileSettings, input_dir: &Path) -> CheckoutSearch<'a> {
        CheckoutSearch::from_dir(saved, Path::new("."), input_dir)
    }

    fn from_dir(
        saved: &'a ClusterFileSettings,
        current_dir: &Path,
        input_dir: &Path,
    ) -> CheckoutSearch<'a> {
        let real = |dir: &Path| dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
        let (current_dir, input_dir) = (real(current_dir), real(input_dir));
        let mut candidates = candidates_around(saved, &current_dir);
        if is_same_file(&saved.files, &current_dir) {
            candidates.retain(|it| it.is_original);
        } else if candidates.iter().all(|it| it.is_original) {
            let further = candidates_around(saved, &input_dir);
            candidates.extend(further.into_iter().filter(|it| !it.is_original));
            if candidates.is_empty() {
                candidates = candidates_around(saved, &input_dir);
            }
        }
        // A clone or a worktree may be inside another checkout.
        if candidates.len() > 1
            && top_of_checkout(&real(&saved.files)) != top_of_checkout(&current_dir)
        {
            candidates.retain(|it| !it.is_original);
        }
        CheckoutSearch { saved, current_dir, input_dir, candidates }
    }

    fn others(&self) -> impl Iterator<Item = &ClusterFileCandidate> {
        self.candidates.iter().filter(|it| !it.is_original)
    }

    fn has_original(&self) -> bool {
        self.candidates.iter().any(|it| it.is_original)
    }

    /// Returns the other candidate with the plan's contents, if there is exactly one.
    fn only_copy(&self) -> Option<&ClusterFileCandidate> {
        match Vec::from_iter(self.others().filter(|it| it.is_same))[..] {
            [copy] => Some(copy),
            _ => None,
        }
    }

    /// Returns the file that a gate tests, as the user would type it.
    ///
    /// # Errors
    /// The reason why it is unknown.
    pub(crate) fn current_file(&self) -> Result<PathBuf, String> {
        let chosen = match &self.candidates[..] {
            [only] => Some(only),
            _ => self.only_copy(),
        };
        match chosen {
            Some(found) => Ok(self.shorten(&found.path)),
            None => Err(self.describe_doubt()),
        }
    }

    /// Returns the directory in which to run the plan, or `None` for the one in which it was saved.
    /// Unless that is the obvious one, this tells the user.
    ///
    /// # Errors
    /// A usage error with `hint`, if either may be meant.
    pub(crate) fn current_dir(&self, hint: &str) -> Result<Option<PathBuf>> {
        let saved_dir = &self.saved.files;
        if self.has_original() && self.others().next().is_none() {
            return Ok(None);
        }
        if !self.has_original()
            && let Some(copy) = self.only_copy()
        {
            stdout::print_note_once(&self.describe_move(&self.shorten(&copy.path)));
            return Ok(Some(parent_of(&copy.path).to_owned()));
        }
        // A project may have several stores, and keep the results of all of them at its top.
        let is_other_store = self.has_original()
            && self.others().all(|it| !it.is_same)
            && !saved_dir.canonicalize().is_ok_and(|dir| self.input_dir.starts_with(dir));
        // The plan of a URL has the root directory, and needs no files.
        if !saved_dir.is_dir() || saved_dir.parent().is_none() || saved_dir.is_relative() {
            return Ok(None);
        }
        if is_other_store || self.candidates.is_empty() {
            self.mention_saved_dir();
            return Ok(None);
        }
        Err(usage(self.describe_doubt(), hint))
    }

    /// Says that the plan runs in the directory in which it was saved, unless that is obvious.
    pub(crate) fn mention_saved_dir(&self) {
        let is_obvious = self.has_original() && self.others().next().is_none();
        let saved_dir = &self.saved.files;
        if !is_obvious
            && saved_dir.is_absolute()
            && saved_dir.parent().is_some()
            && saved_dir.is_dir()
        {
            let saved_dir = saved_dir.display();
            stdout::print_note_once(&format!(
                "testing the files in {saved_dir}, where the plan was saved"
            ));
        }
    }

    /// Says that `file` is tested instead of the one where the plan was saved, if they differ.
    pub(crate) fn mention_file(&self, file: &Path) {
        if !is_same_file(parent_of(file), &self.saved.files) {
            stdout::print_note_once(&self.describe_move(file));
        }
    }

    /// Returns whether this checkout has a file that may be the plan's, other than the original.
    pub(crate) fn has_other_candidate(&self) -> bool {
        self.others().next().is_some()
    }

    fn describe_move(&self, file: &Path) -> String {
        let (saved_dir, file) = (self.saved.files.display(), file.display());
        format!("the plan was saved in {saved_dir}; testing the checkout that has {file}")
    }

    pub(crate) fn describe_doubt(&self) -> String {
        let saved_dir = self.saved.files.display();
        let mut names =
            Vec::from_iter(self.others().map(|it| self.shorten(&it.path).display().to_string()));
        if names.is_empty() {
            return format!(
                "the plan was saved in {saved_dir}, and its cluster file is not in this checkout"
            );
        }
        names.sort();
        format!(
            "cannot tell which cluster file is meant: the plan was saved in {saved_dir}, and this checkout has {}",
            names.join(" and ")
        )
    }

    fn shorten(&self, path: &Path) -> PathBuf {
        path.strip_prefix(&self.current_dir).unwrap_or(path).to_owned()
    }
}

fn top_of_checkout(dir: &Path) -> Option<&Path> {
    dir.ancestors().find(|dir| REPOSITORY_MARKERS.iter().any(|name| dir.join(name).exists()))
}

/// Returns the candidates from `start` up to the top of its checkout. Unless the saved checkout tells
/// the place, a file that was saved in `/a/b` may be in each directory, in its `b`, or in its `a/b`.
fn candidates_around(saved: &ClusterFileSettings, start: &Path) -> Vec<ClusterFileCandidate> {
    let top = top_of_checkout(start);
    let original = saved.cluster_file_path();
    let parts = Vec::from_iter(
        saved.files.iter().filter(|part| !["/", ".", ".."].iter().any(|it| part == it)),
    );
    let candidate_in = |place: &Path| {
        let (path, is_same) = find_cluster_file(saved, place)?;
        let has_other_name = original.as_ref().is_some_and(|it| it.file_name() != path.file_name());
        let is_original = is_same_file(place, &saved.files);
        (!has_other_name).then_some(ClusterFileCandidate { path, is_same, is_original })
    };
    let place_in_checkout = top.zip(relative_to_checkout(&saved.files));
    if let Some(exact) =
        place_in_checkout.as_ref().and_then(|(top, it)| candidate_in(&top.join(it)))
    {
        return vec![exact];
    }
    let mut found: Vec<ClusterFileCandidate> = Vec::new();
    for dir in start.ancestors() {
        // Above a directory without version control, subdirectories may be other checkouts.
        let depth_max = if top.is_some() || dir == start { parts.len() } else { 0 };
        for depth in 0..=depth_max {
            let place = dir.join(PathBuf::from_iter(&parts[parts.len() - depth..]));
            if !found.iter().any(|it| is_same_file(parent_of(&it.path), &place)) {
                found.extend(candidate_in(&place));
            }
        }
        let has_saved_name =
            |it: &ClusterFileCandidate| parent_of(&it.path).file_name() == saved.files.file_name();
        let is_settled = found.iter().any(|it| top.is_none() || has_saved_name(it));
        if is_settled || top == Some(dir) {
            break;
        }
    }
    // A file in another place of the repository is another store's, unless it is a copy.
    found.retain(|it| it.is_same || place_in_checkout.is_none());
    found
}

/// Returns the path of `dir` from the top of its checkout, if that still exists.
fn relative_to_checkout(dir: &Path) -> Option<PathBuf> {
    let dir = dir.canonicalize().ok()?;
    dir.strip_prefix(top_of_checkout(&dir)?).ok().map(Path::to_owned)
}

/// Returns the place of `path` in the checkout that has `new_dir`, if it is in the one that has
/// `old_dir`, the same directory of it.
pub(crate) fn path_in_checkout(path: &Path, old_dir: &Path, new_dir: &Path) -> Option<PathBuf> {
    for (old, new) in old_dir.ancestors().zip(new_dir.ancestors()) {
        if let Ok(inside) = path.strip_prefix(old) {
            return Some(new.join(inside));
        }
        if old.file_name() != new.file_name() {
            break;
        }
    }
    None
}

#[cfg(test)]
mod tests;
