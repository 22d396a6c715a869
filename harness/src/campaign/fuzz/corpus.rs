//! The corpus: plans that failed or reached new coverage, kept between campaigns.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use squall_checker::sorting::{self, LightSort as _};

use super::known::{KnownFailure, KnownFailureList};
use super::record::RunRecord;
use crate::codec;
use crate::exit::usage;
use crate::options::plan::{cluster_file_path, is_cluster_file, plan_from_args};
use crate::plan::RunPlan;
use crate::systems::SystemPlan;
use crate::systems::cluster_file::ClusterFileSettings;

/// Maximum number of plans kept per failure group.
const FAILED_MAX: usize = 2;

/// Maximum number of plans kept for new coverage. The oldest are evicted first.
const NOVEL_MAX: usize = 200;

/// A directory of test plans that is kept from one fuzzing campaign to the next. A campaign replays
/// the plans that it finds there, and saves new ones for later campaigns.
#[derive(Debug)]
pub(super) struct Corpus {
    dir: PathBuf,
    /// The saved plans, with the failing ones first.
    pub(super) plans: Vec<CorpusEntry>,
    /// The failures found by earlier campaigns.
    pub(super) known: KnownFailureList,
}

/// A plan saved by an earlier campaign.
#[derive(Debug, Clone)]
pub(super) struct CorpusEntry {
    /// The number that identifies this plan's replay among the campaign's runs. It is a hash of the
    /// file name, so it is the same on every machine and after a restart.
    pub(super) number: u64,
    /// The system that the plan tests: the name of a built-in system, or the path of a cluster
    /// file.
    pub(super) system: String,
    pub(super) path: PathBuf,
}

impl CorpusEntry {
    pub(super) fn has_failed(&self) -> bool {
        self.path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"failed-"))
    }

    /// Returns the `squall run` arguments that replay the plan. They point to the current cluster
    /// file, not the copy saved in the plan, because the user may have fixed the failure by editing
    /// it.
    pub(super) fn run_args(&self) -> Vec<String> {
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
    pub(super) fn open(dir: &Path, systems: &[String]) -> Result<Corpus> {
        let probe = dir.join(".writable");
        let written = fs::create_dir_all(dir)
            .and_then(|()| fs::write(&probe, ""))
            .and_then(|()| fs::remove_file(&probe));
        written.map_err(|error| {
            usage(
                format!("cannot write to the corpus directory `{}`: {error}", dir.display()),
                "choose a writable directory with `--corpus DIR`",
            )
        })?;
        let mut plans: Vec<CorpusEntry> = list_plan_files(dir)?
            .iter()
            .filter_map(|name| load_entry(dir, name, systems))
            .collect();
        // Sorting by path puts `failed-…` before `novel-…`.
        plans.light_sort_by(|one, other| one.path.cmp(&other.path));
        let corpus =
            Corpus { dir: dir.to_owned(), plans, known: KnownFailureList::from_corpus_dir(dir) };
        if !corpus.known.file_exists() {
            corpus.known.initialise(&corpus.known_failures_from_file_names())?;
        }
        Ok(corpus)
    }

    /// Reconstructs the known failures from the names of the plan files, as pairs of hash and
    /// placeholder description. This is for corpora from older versions, which have no list of
    /// failures.
    fn known_failures_from_file_names(&self) -> Vec<(String, String)> {
        let names = self.plans.iter().filter_map(|entry| {
            let name = entry.path.file_name()?.to_str()?;
            let hash = name.strip_prefix("failed-")?.split('-').next()?;
            Some((hash.to_owned(), format!("a failure of {}; its plan is in {name}", entry.system)))
        });
        let all: BTreeMap<String, String> = sorting::collect_map(names);
        all.into_iter().collect()
    }

    /// Returns the known failures for which the plan that `record` replayed was saved.
    pub(super) fn replayed_failure_names(&self, record: &RunRecord) -> Vec<String> {
        let known = self.known.read().unwrap_or_default().into_iter();
        known.filter(|known| known.is_rerun_in(record)).map(|known| known.name).collect()
    }

    /// Returns the plans that must be replayed to find out whether a known failure is fixed, each
    /// with the failure's clean runs so far.
    ///
    /// A failure needs no replay if this campaign has already hit it again, which `has_recurred`
    /// tells.
    pub(super) fn plans_of_unresolved_failures(
        &self,
        has_recurred: impl Fn(&KnownFailure) -> bool,
    ) -> impl Iterator<Item = (u32, &CorpusEntry)> {
        let known = self.known.read().unwrap_or_default().into_iter();
        let open: Vec<_> =
            known.filter(|it| it.clean_runs_remaining() > 0 && !has_recurred(it)).collect();
        self.plans.iter().filter_map(move |entry| {
            Some((open.iter().find(|known| known.has_plan_file(&entry.path))?.clean, entry))
        })
    }

    /// Returns the unresolved failures that have no readable plan, and so cannot be confirmed as
    /// fixed.
    pub(super) fn unreplayable_failures<'a>(
        &self,
        known: &'a [KnownFailure],
    ) -> impl Iterator<Item = &'a KnownFailure> {
        let has_plan =
            |known: &KnownFailure| self.plans.iter().any(|entry| known.has_plan_file(&entry.path));
        known.iter().filter(move |known| known.clean_runs_remaining() > 0 && !has_plan(known))
    }

    /// Saves a run's plan in the corpus if the run failed or reached new coverage. New coverage is
    /// a new combination of fault, node role and phase. If saving fails, the error is only logged.
    pub(super) fn save_if_interesting(&self, record: &RunRecord) {
        let combinations = record.coverage.sights.iter().filter(|state| state.contains(' '));
        let names: Vec<String> = match &record.group {
            Some(group) => {
                (0..FAILED_MAX).map(|k| format!("failed-{}-{k}.json", short_hash(group))).collect()
            }
            None => combinations
                .map(|state| {
                    format!("novel-{}.json", short_hash(&format!("{} {state}", record.system())))
                })
                .collect(),
        };
        let Some(name) = names.iter().find(|name| !self.dir.join(name).exists()) else { return };
        let written = plan_from_args(&record.words).and_then(|plan| {
            fs::write(self.dir.join(name), plan.to_json())
                .context("cannot write a plan to the corpus")
        });
        if let Err(error) = written.and_then(|()| self.evict_oldest_coverage_plans()) {
            tracing::warn!(%error, "cannot save a plan in the corpus");
        }
    }

    fn evict_oldest_coverage_plans(&self) -> Result<()> {
        let novel =
            list_plan_files(&self.dir)?.into_iter().filter(|name| name.starts_with("novel-"));
        let mut novel: Vec<_> = novel
            .map(|name| self.dir.join(name))
            .map(|path| (path.metadata().and_then(|found| found.modified()).ok(), path))
            .collect();
        novel.light_sort();
        let n_excess = novel.len().saturating_sub(NOVEL_MAX);
        for (_, path) in novel.iter().take(n_excess) {
            fs::remove_file(path).with_context(|| format!("cannot remove {}", path.display()))?;
        }
        Ok(())
    }
}

fn list_plan_files(dir: &Path) -> Result<BTreeSet<String>> {
    let entries = fs::read_dir(dir).with_context(|| format!("cannot read {}", dir.display()))?;
    let names = entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned());
    Ok(names.filter(|name| name.ends_with(".json")).collect())
}

/// Loads a corpus plan. Returns `None` if it is unreadable, for example from a newer version.
fn load_entry(dir: &Path, name: &str, systems: &[String]) -> Option<CorpusEntry> {
    let path = dir.join(name);
    match codec::read_file(&path)
        .map_err(|error| error.to_string())
        .and_then(|it| RunPlan::from_json(&it))
    {
        Ok(plan) => Some(CorpusEntry {
            number: u64::from_str_radix(&short_hash(name), 16).unwrap_or_default() | 1 << 40,
            system: system_name_for_plan(&plan, systems),
            path,
        }),
        Err(error) => {
            tracing::warn!(%error, name, "skipping an unreadable plan in the corpus");
            None
        }
    }
}

/// Returns the `squall run` argument that selects the plan's system. That is the path of its
/// cluster file if the file still exists, and otherwise the system's name.
fn system_name_for_plan(plan: &RunPlan, systems: &[String]) -> String {
    let name = plan.system.name();
    let uses_cluster_file = matches!(plan.system, SystemPlan::ClusterFile(_));
    let matches = |system: &&String| {
        is_cluster_file(system)
            && ClusterFileSettings::system_name_for_path(system.as_ref()) == name
    };
    let current = systems.iter().find(matches).filter(|_| uses_cluster_file).cloned();
    current.or_else(|| cluster_file_path(plan)).unwrap_or_else(|| name.to_owned())
}

fn short_hash(text: &str) -> String {
    crate::results::coverage::short_hash(text)
}

#[cfg(test)]
mod tests {
    use squall_checker::verdict::Verdict;

    use super::super::store::tests::sample_record;
    use super::*;

    #[test]
    fn two_plans_per_failure_and_one_per_new_state_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let corpus = Corpus::open(dir.path(), &[]).unwrap();
        (0..4).for_each(|number| {
            corpus.save_if_interesting(&sample_record(number, Verdict::Invalid))
        });
        let mut novel = sample_record(9, Verdict::Valid);
        novel.coverage.sights =
            ["kill of the leader during an election".to_owned(), "00ff00ff".to_owned()].into();
        (0..2).for_each(|_| corpus.save_if_interesting(&novel));
        let corpus = Corpus::open(dir.path(), &[]).unwrap();
        assert_eq!(corpus.plans.len(), 3);
        assert!(
            corpus.plans[0].path.ends_with(list_plan_files(dir.path()).unwrap().first().unwrap())
        );
        assert_eq!(corpus.plans[0].system, "raft");
        fs::write(dir.path().join("novel-1.json"), "{}").unwrap();
        assert_eq!(Corpus::open(dir.path(), &[]).unwrap().plans.len(), 3, "it is passed over");
    }

    #[test]
    fn a_replay_uses_the_current_cluster_file() {
        let (files, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let file = files.path().join("store.toml");
        let write = |run: &str| {
            let text = format!("port = 1\nrun = '{run}'\nclient = 'ask'\n");
            fs::write(&file, text).unwrap();
        };
        write("store --broken");
        let typed = file.display().to_string();
        let words = vec![typed.clone(), "--seed=7".into()];
        let corpus = Corpus::open(dir.path(), &[]).unwrap();
        corpus.save_if_interesting(&RunRecord { words, ..sample_record(0, Verdict::Invalid) });
        write("store --mended");
        for systems in [vec![], vec![typed.clone()]] {
            let corpus = Corpus::open(dir.path(), &systems).unwrap();
            let [entry] = &corpus.plans[..] else { panic!("one plan: {:?}", corpus.plans) };
            assert_eq!(entry.system, typed, "a failure has one name, however it is found");
            let plan = plan_from_args(&entry.run_args()).unwrap();
            assert!(plan.to_json().contains("store --mended"), "{}", plan.to_json());
        }
        fs::remove_file(&file).unwrap();
        let corpus = Corpus::open(dir.path(), &[]).unwrap();
        let then = plan_from_args(&corpus.plans[0].run_args()).unwrap().to_json();
        assert!(then.contains("store --broken"), "it is all that is left: {then}");
    }

    #[test]
    fn a_corpus_that_cannot_be_written_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let error = Corpus::open(file.path(), &[]).expect_err("it is a file");
        assert!(error.to_string().contains("cannot write to the corpus"), "{error:#}");
    }
}
