//! The corpus: plans that failed or reached new coverage, kept between campaigns.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use squall_checker::sorting::{self, LightSort as _};

use super::known::{Known, List};
use super::record::{Record, Why};
use crate::codec;
use crate::exit::usage;
use crate::options::plan::{cluster_file_of, is_cluster_file, of_run};
use crate::plan::Plan;
use crate::systems::SystemPlan;
use crate::systems::cluster_file::Settings;

/// Maximum number of plans kept per failure group.
const FAILED_MAX: usize = 2;

/// Maximum number of plans kept for new coverage. The oldest are evicted first.
const NOVEL_MAX: usize = 200;

/// A directory of saved plans. A campaign replays the plans present at its start, and adds plans
/// for the next campaign.
#[derive(Debug)]
pub(super) struct Corpus {
    folder: PathBuf,
    /// The saved plans, with the failing ones first.
    pub(super) plans: Vec<Kept>,
    /// The failures found by earlier campaigns.
    pub(super) known: List,
}

/// A plan saved by an earlier campaign.
#[derive(Debug, Clone)]
pub(super) struct Kept {
    /// A hash of the file name, so that the number is the same on every machine and after a
    /// restart.
    pub(super) number: u64,
    /// The plan's system, as the current campaign names it.
    pub(super) system: String,
    pub(super) path: PathBuf,
}

impl Kept {
    /// Returns the arguments that replay the plan. They use the current cluster file rather than
    /// the saved copy, because the failure may have been fixed there.
    pub(super) fn words(&self) -> Vec<String> {
        let file = Some(&self.system).filter(|system| is_cluster_file(system));
        let plan = format!("--plan={}", self.path.display());
        file.cloned().into_iter().chain([plan]).collect()
    }
}

impl Corpus {
    /// Opens or creates the corpus in `dir` for a campaign on `systems`.
    ///
    /// # Errors
    /// A usage error if `dir` is not writable, so that this is noticed before the first run.
    pub(super) fn open(folder: &Path, systems: &[String]) -> Result<Corpus> {
        let probe = folder.join(".writable");
        let written = fs::create_dir_all(folder)
            .and_then(|()| fs::write(&probe, ""))
            .and_then(|()| fs::remove_file(&probe));
        written.map_err(|error| {
            usage(
                format!("cannot write to the corpus directory `{}`: {error}", folder.display()),
                "choose a writable directory with `--corpus DIR`",
            )
        })?;
        let mut plans: Vec<Kept> =
            names(folder)?.iter().filter_map(|name| kept(folder, name, systems)).collect();
        // Sorting by path puts `failed-…` before `novel-…`.
        plans.light_sort_by(|one, other| one.path.cmp(&other.path));
        let corpus = Corpus { folder: folder.to_owned(), plans, known: List::in_corpus(folder) };
        if !corpus.known.exists() {
            corpus.known.begin(&corpus.failures())?;
        }
        Ok(corpus)
    }

    /// Derives failure hashes and placeholder names from the plan files, for a corpus from an older
    /// version that has no list of known failures.
    fn failures(&self) -> Vec<(String, String)> {
        let names = self.plans.iter().filter_map(|kept| {
            let name = kept.path.file_name()?.to_str()?;
            let hash = name.strip_prefix("failed-")?.split('-').next()?;
            Some((hash.to_owned(), format!("a failure of {}; its plan is in {name}", kept.system)))
        });
        let all: BTreeMap<String, String> = sorting::map(names);
        all.into_iter().collect()
    }

    /// Returns the name of the known failure whose plan `record` replayed, if any.
    pub(super) fn repeated(&self, record: &Record) -> Option<String> {
        let plan = record.plan_file().filter(|_| record.why == Why::Corpus)?;
        let known = self.known.read().unwrap_or_default();
        known.into_iter().find(|known| known.owns(plan)).map(|known| known.name)
    }

    /// Returns the plans of known failures that still need clean runs and have not recurred in this
    /// campaign.
    pub(super) fn unsettled(
        &self,
        is_seen: impl Fn(&Known) -> bool,
    ) -> impl Iterator<Item = &Kept> {
        let known = self.known.read().unwrap_or_default().into_iter();
        let open: Vec<_> = known.filter(|it| it.to_go() > 0 && !is_seen(it)).collect();
        self.plans.iter().filter(move |kept| open.iter().any(|known| known.owns(&kept.path)))
    }

    /// Returns the unresolved failures that have no readable plan, and so cannot be confirmed as
    /// fixed.
    pub(super) fn without_plan<'a>(&self, known: &'a [Known]) -> impl Iterator<Item = &'a Known> {
        let has_plan = |known: &Known| self.plans.iter().any(|kept| known.owns(&kept.path));
        known.iter().filter(move |known| known.to_go() > 0 && !has_plan(known))
    }

    /// Saves the plan of a run that failed or covered a new combination of fault, role and phase. A
    /// write error is only logged.
    pub(super) fn keep(&self, record: &Record) {
        let news = record.coverage.sights.iter().filter(|sight| sight.contains(' '));
        let names: Vec<String> = match &record.group {
            Some(group) => {
                (0..FAILED_MAX).map(|k| format!("failed-{}-{k}.json", hash(group))).collect()
            }
            None => news
                .map(|sight| {
                    format!("novel-{}.json", hash(&format!("{} {sight}", record.system())))
                })
                .collect(),
        };
        let Some(name) = names.iter().find(|name| !self.folder.join(name).exists()) else { return };
        let written = of_run(&record.words).and_then(|plan| {
            fs::write(self.folder.join(name), plan.to_json())
                .context("cannot write a plan to the corpus")
        });
        if let Err(error) = written.and_then(|()| self.drop_oldest()) {
            tracing::warn!(%error, "cannot save a plan in the corpus");
        }
    }

    fn drop_oldest(&self) -> Result<()> {
        let novel = names(&self.folder)?.into_iter().filter(|name| name.starts_with("novel-"));
        let mut novel: Vec<_> = novel
            .map(|name| self.folder.join(name))
            .map(|path| (path.metadata().and_then(|found| found.modified()).ok(), path))
            .collect();
        novel.light_sort();
        let n_more = novel.len().saturating_sub(NOVEL_MAX);
        for (_, path) in novel.iter().take(n_more) {
            fs::remove_file(path).with_context(|| format!("cannot remove {}", path.display()))?;
        }
        Ok(())
    }
}

fn names(folder: &Path) -> Result<BTreeSet<String>> {
    let entries =
        fs::read_dir(folder).with_context(|| format!("cannot read {}", folder.display()))?;
    let names = entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned());
    Ok(names.filter(|name| name.ends_with(".json")).collect())
}

/// Loads a corpus plan. Returns `None` if it is unreadable, for example from a newer version.
fn kept(folder: &Path, name: &str, systems: &[String]) -> Option<Kept> {
    let path = folder.join(name);
    match codec::read_file(&path)
        .map_err(|error| error.to_string())
        .and_then(|it| Plan::from_json(&it))
    {
        Ok(plan) => Some(Kept {
            number: u64::from_str_radix(&hash(name), 16).unwrap_or_default() | 1 << 40,
            system: named(&plan, systems),
            path,
        }),
        Err(error) => {
            tracing::warn!(%error, name, "skipping an unreadable plan in the corpus");
            None
        }
    }
}

/// Returns the campaign's name for the plan's system: its cluster file if that still exists,
/// otherwise the system's own name.
fn named(plan: &Plan, systems: &[String]) -> String {
    let name = plan.system.name();
    let is_described = matches!(plan.system, SystemPlan::ClusterFile(_));
    let is_it = |word: &&String| is_cluster_file(word) && Settings::name_at(word.as_ref()) == name;
    let tonight = systems.iter().find(is_it).filter(|_| is_described).cloned();
    tonight.or_else(|| cluster_file_of(plan)).unwrap_or_else(|| name.to_owned())
}

fn hash(text: &str) -> String {
    crate::results::coverage::name(text)
}

#[cfg(test)]
mod tests {
    use squall_checker::verdict::Verdict;

    use super::super::store::tests::record;
    use super::*;

    #[test]
    fn two_plans_of_a_failure_and_one_of_each_new_sight_are_kept() {
        let folder = tempfile::tempdir().unwrap();
        let corpus = Corpus::open(folder.path(), &[]).unwrap();
        (0..4).for_each(|number| corpus.keep(&record(number, Verdict::Invalid)));
        let mut novel = record(9, Verdict::Valid);
        novel.coverage.sights =
            ["kill of the leader during an election".to_owned(), "00ff00ff".to_owned()].into();
        (0..2).for_each(|_| corpus.keep(&novel));
        let corpus = Corpus::open(folder.path(), &[]).unwrap();
        assert_eq!(corpus.plans.len(), 3);
        assert!(corpus.plans[0].path.ends_with(names(folder.path()).unwrap().first().unwrap()));
        assert_eq!(corpus.plans[0].system, "raft");
        fs::write(folder.path().join("novel-1.json"), "{}").unwrap();
        assert_eq!(Corpus::open(folder.path(), &[]).unwrap().plans.len(), 3, "it is passed over");
    }

    #[test]
    fn what_a_cluster_file_says_now_is_played_and_not_what_it_said_then() {
        let (files, folder) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let file = files.path().join("store.toml");
        let write = |run: &str| {
            let text = format!("port = 1\nrun = '{run}'\nclient = 'ask'\n");
            fs::write(&file, text).unwrap();
        };
        write("store --broken");
        let typed = file.display().to_string();
        let words = vec![typed.clone(), "--seed=7".into()];
        let corpus = Corpus::open(folder.path(), &[]).unwrap();
        corpus.keep(&Record { words, ..record(0, Verdict::Invalid) });
        write("store --mended");
        for systems in [vec![], vec![typed.clone()]] {
            let corpus = Corpus::open(folder.path(), &systems).unwrap();
            let [kept] = &corpus.plans[..] else { panic!("one plan: {:?}", corpus.plans) };
            assert_eq!(kept.system, typed, "a failure has one name, however it is found");
            let plan = of_run(&kept.words()).unwrap();
            assert!(plan.to_json().contains("store --mended"), "{}", plan.to_json());
        }
        fs::remove_file(&file).unwrap();
        let corpus = Corpus::open(folder.path(), &[]).unwrap();
        let then = of_run(&corpus.plans[0].words()).unwrap().to_json();
        assert!(then.contains("store --broken"), "it is all that is left: {then}");
    }

    #[test]
    fn a_corpus_that_cannot_be_written_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let error = Corpus::open(file.path(), &[]).expect_err("it is a file");
        assert!(error.to_string().contains("cannot write to the corpus"), "{error:#}");
    }
}
