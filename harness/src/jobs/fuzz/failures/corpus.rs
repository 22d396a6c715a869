//! The corpus: plans that failed, kept between campaigns.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::known::{KnownFailure, KnownFailureList};
use crate::jobs::fuzz::record::RunRecord;
use crate::plan::RunPlan;
use crate::plan::options::plan::{is_cluster_file, plan_from_args};
use crate::results::coverage::short_hash;
use crate::results::failure_key::FailureKey;
use crate::stored::campaign_names::EarlierNames;
use crate::stored::campaign_records::system_of_untagged_plan;
use crate::stores::cluster_file::ClusterFileSettings;
use crate::stores::identity::{DEFAULT_FILE, system_identity};
use crate::support::codec;
use crate::support::exit::usage;
use crate::support::files;

/// Maximum number of plans kept per failure group.
const FAILED_MAX: usize = 2;

/// A directory of test plans that is kept from one fuzzing campaign to the next. A campaign replays
/// the plans that it finds there, and saves new ones for later campaigns.
#[derive(Debug)]
pub(in crate::jobs::fuzz) struct Corpus {
    dir: PathBuf,
    /// The campaign's systems.
    systems: Vec<String>,
    /// The saved plans of these systems, in the order of their names.
    pub(in crate::jobs::fuzz) plans: Vec<CorpusEntry>,
    /// See [`EarlierNames::checkouts`].
    pub(in crate::jobs::fuzz) checkouts: BTreeSet<String>,
    /// The failures found by earlier campaigns.
    pub(in crate::jobs::fuzz) known: KnownFailureList,
}

/// A plan saved by an earlier campaign.
#[derive(Debug, Clone)]
pub(in crate::jobs::fuzz) struct CorpusEntry {
    /// The number that identifies this plan's replay among the campaign's runs. It is a hash of the
    /// file name, so it is the same on every machine and after a restart.
    pub(in crate::jobs::fuzz) number: u64,
    /// The one of the campaign's systems that the plan tests.
    pub(in crate::jobs::fuzz) system: String,
    pub(in crate::jobs::fuzz) path: PathBuf,
}

impl CorpusEntry {
    pub(in crate::jobs::fuzz) fn has_failed(&self) -> bool {
        self.path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"failed-"))
    }

    /// Returns the `squall run` arguments that replay the plan. They point to the current cluster
    /// file, not the copy saved in the plan, because the user may have fixed the failure by editing
    /// it.
    pub(in crate::jobs::fuzz) fn run_args(&self) -> Vec<String> {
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
    pub(in crate::jobs::fuzz) fn open(dir: &Path, systems: &[String]) -> Result<Corpus> {
        let written = fs::create_dir_all(dir).and_then(|()| tempfile::tempfile_in(dir));
        written.map_err(|error| {
            usage(
                format!("cannot write to the corpus directory `{}`: {error}", dir.display()),
                "choose a writable directory with `--corpus DIR`",
            )
        })?;
        let mut corpus = Corpus {
            dir: dir.to_owned(),
            systems: systems.to_vec(),
            plans: Vec::new(),
            checkouts: current_checkout(systems),
            known: KnownFailureList::from_corpus_dir(dir),
        };
        let mut other_systems = BTreeSet::new();
        for name in list_plan_files(dir)? {
            let Some(plan) = read_plan_file(&dir.join(&name)) else { continue };
            let Some(system) = system_of_plan(&name, &plan, systems) else {
                other_systems.insert(plan.system.name().to_owned());
                continue;
            };
            let is_default = system_identity(system, systems) == DEFAULT_FILE;
            corpus.checkouts.extend(is_default.then(|| plan.system.name().to_owned()));
            let number = u64::from_str_radix(&short_hash(&name), 16).unwrap_or_default() | 1 << 40;
            corpus.plans.push(CorpusEntry { number, system: system.clone(), path: dir.join(name) });
        }
        other_systems.extend(systems.iter().map(|it| system_identity(it, systems)));
        corpus.checkouts.retain(|it| !other_systems.contains(it));
        if !corpus.known.file_exists() {
            corpus.known.initialise(corpus.known_failures_from_file_names()?)?;
        }
        corpus.known.adopt(&EarlierNames::new(corpus.checkouts.clone(), &[]))?;
        Ok(corpus)
    }

    /// Reads the known failures, and marks those of other systems than the campaign's.
    pub(in crate::jobs::fuzz) fn read_known_failures(&self) -> Result<Vec<KnownFailure>> {
        let mut all = self.known.read()?;
        for known in &mut all {
            let is_own =
                |system: &String| system_identity(system, &self.systems) == known.key.system;
            known.untested = !self.systems.iter().any(is_own) && !self.has_plan_of(known);
        }
        Ok(all)
    }

    pub(in crate::jobs::fuzz) fn has_plan_of(&self, known: &KnownFailure) -> bool {
        self.plans.iter().any(|entry| known.has_plan_file(&entry.path))
    }

    /// Reconstructs the known failures from the hashes in the names of the plan files. This is for
    /// corpora from older versions, which have no list of failures.
    fn known_failures_from_file_names(&self) -> Result<Vec<KnownFailure>> {
        let names = list_plan_files(&self.dir)?;
        let known = names.iter().filter_map(|name| {
            let hash = name.strip_prefix("failed-")?.split('-').next()?;
            let key = FailureKey { system: hash.to_owned(), ..FailureKey::default() };
            Some((hash, KnownFailure::new(&key, &format!("a failure whose plan is in {name}"))))
        });
        Ok(BTreeMap::from_iter(known).into_values().collect())
    }

    /// Returns the known failures for which the plan that `record` replayed was saved.
    pub(in crate::jobs::fuzz) fn replayed_failures(&self, record: &RunRecord) -> Vec<FailureKey> {
        let known = self.known.read().unwrap_or_default().into_iter();
        known.filter(|known| known.is_rerun_in(record)).map(|known| known.key).collect()
    }

    /// Returns the plans that must be replayed to find out whether a known failure is fixed, each
    /// with the failure's clean runs so far.
    ///
    /// A failure needs no replay if this campaign has already hit it again, which `has_recurred`
    /// tells.
    pub(in crate::jobs::fuzz) fn plans_of_unresolved_failures(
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

    /// Saves a run's plan in the corpus for its `failure`. If saving fails, the error is only logged.
    pub(in crate::jobs::fuzz) fn save_failing_plan(
        &self,
        record: &RunRecord,
        failure: &FailureKey,
    ) {
        let system = system_tag(record.system(), &self.systems);
        let hash = short_hash(&failure.to_string());
        let names =
            Vec::from_iter((0..FAILED_MAX).map(|k| format!("failed-{hash}{system}{k}.json")));
        let Some(name) = names.iter().find(|name| is_free(&self.dir.join(name))) else { return };
        let written = plan_from_args(&record.words).and_then(|plan| {
            files::replace(&self.dir.join(name), plan.to_json())
                .context("cannot write a plan to the corpus")
        });
        if let Err(error) = written {
            tracing::warn!(%error, "cannot save a plan in the corpus");
        }
    }
}

/// Returns whether a plan may be saved at `path`. Earlier releases left empty files on a full disk.
fn is_free(path: &Path) -> bool {
    path.symlink_metadata().ok().is_none_or(|found| found.is_file() && found.len() == 0)
}

fn list_plan_files(dir: &Path) -> Result<BTreeSet<String>> {
    let entries = fs::read_dir(dir).with_context(|| format!("cannot read {}", dir.display()))?;
    let names = entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned());
    Ok(names.filter(|name| name.ends_with(".json")).collect())
}

/// Returns `None` if the plan is unreadable, for example because it is from a newer version.
fn read_plan_file(path: &Path) -> Option<RunPlan> {
    let text = codec::read_file(path).map_err(|error| error.to_string());
    let warn =
        |error: &String| tracing::warn!(%error, ?path, "skipping an unreadable plan in the corpus");
    text.and_then(|it| RunPlan::from_json(&it)).inspect_err(warn).ok()
}

/// Returns the part of a plan file's name that says which system it belongs to. The plan itself cannot
/// tell `db/squall.toml` from `db/db.toml`.
fn system_tag(system: &str, systems: &[String]) -> String {
    format!("-of-{}-", short_hash(&system_identity(system, systems)))
}

/// Returns the one of `systems` that the `plan` in the file `name` tests.
fn system_of_plan<'a>(name: &str, plan: &RunPlan, systems: &'a [String]) -> Option<&'a String> {
    if name.contains("-of-") {
        return systems.iter().find(|system| name.contains(&system_tag(system, systems)));
    }
    system_of_untagged_plan(plan, systems)
}

/// Returns the name of the directory that has the default cluster file among `systems`, unless another
/// system has that name.
pub(in crate::jobs::fuzz) fn current_checkout(systems: &[String]) -> BTreeSet<String> {
    let identities: Vec<String> = systems.iter().map(|it| system_identity(it, systems)).collect();
    let default = systems.iter().zip(&identities).filter(|(_, it)| *it == DEFAULT_FILE);
    let names = default.map(|(path, _)| ClusterFileSettings::system_name_for_path(path.as_ref()));
    names.filter(|name| !identities.contains(name)).collect()
}

#[cfg(test)]
mod tests {
    use squall_checker::verdict::Verdict;

    use super::*;
    use crate::jobs::fuzz::store::tests::sample_record;

    #[test]
    fn two_plans_per_failure_are_kept_beside_other_plans() {
        let dir = tempfile::tempdir().unwrap();
        let open = |system: &str| Corpus::open(dir.path(), &[system.into()]).unwrap();
        let (corpus, failure) = (open("raft"), "raft: rule".into());
        (0..4).for_each(|it| {
            corpus.save_failing_plan(&sample_record(it, Verdict::Invalid), &failure)
        });
        fs::copy(&open("raft").plans[0].path, dir.path().join("novel-00ff00ff.json")).unwrap();
        let plans = open("raft").plans;
        assert_eq!(Vec::from_iter(plans.iter().map(CorpusEntry::has_failed)), [true, true, false]);
        assert_eq!(plans[0].system, "raft");
        fs::write(dir.path().join("novel-1.json"), "{}").unwrap();
        assert_eq!(open("raft").plans.len(), 3, "it is passed over");
        assert!(open("quorum").plans.is_empty());
    }

    #[test]
    fn a_replay_uses_the_campaigns_own_cluster_file_and_no_other_systems_plan() {
        let root = tempfile::tempdir().unwrap();
        let (dir, path) = (root.path().join("corpus"), |name: &str| root.path().join(name));
        let write = |name: &str| {
            fs::create_dir_all(path(name).parent().unwrap()).unwrap();
            fs::write(
                path(name),
                format!("port = 1\nrun = 'serve {}'\nclient = 'ask'\n", name.replace('/', "-")),
            )
            .unwrap();
            path(name).display().to_string()
        };
        let run = |file: String| RunRecord {
            words: vec![file, "--seed=7".into()],
            ..sample_record(0, Verdict::Invalid)
        };
        fs::create_dir(&dir).unwrap();
        // Earlier releases wrote these.
        let mut lines = String::new();
        for (file, system) in [
            ("monday/squall.toml", "monday"),
            ("tuesday/squall.toml", "tuesday"),
            ("monday/db.toml", "db"),
        ] {
            let name = format!("{system}: linearizability: key … is not linearizable");
            let plan = plan_from_args(&run(write(file)).words).unwrap().to_json();
            fs::write(dir.join(format!("failed-{}-0.json", short_hash(&name))), plan).unwrap();
            lines += &format!("{{\"name\":\"{name}\",\"hits\":1,\"runs\":2,\"clean\":0}}\n");
        }
        fs::write(dir.join("known.jsonl"), lines).unwrap();
        let kv = write("kv/kv.toml");
        Corpus::open(&dir, std::slice::from_ref(&kv))
            .unwrap()
            .save_failing_plan(&run(kv), &"kv: rule".into());
        ["kv", "tuesday"].into_iter().for_each(|gone| fs::remove_dir_all(path(gone)).unwrap());
        let corpus = Corpus::open(&dir, &[write("friday/squall.toml")]).unwrap();
        assert_eq!(corpus.plans.len(), 2, "{:?}", corpus.plans);
        for entry in &corpus.plans {
            assert!(
                plan_from_args(&entry.run_args())
                    .unwrap()
                    .to_json()
                    .contains("serve friday-squall")
            );
        }
        let known = corpus.read_known_failures().unwrap();
        let names = Vec::from_iter(known.iter().map(|it| (&*it.name, it.untested)));
        assert_eq!(names, [("db: linearizability", true), ("squall.toml: linearizability", false)]);
        assert!(corpus.plans.iter().all(|entry| known[1].has_plan_file(&entry.path)));
    }

    #[test]
    fn a_corpus_that_cannot_be_written_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let error = Corpus::open(file.path(), &[]).expect_err("it is a file");
        assert!(error.to_string().contains("cannot write to the corpus"), "{error:#}");
    }
}
