//! `squall fuzz`: a campaign of many runs, all generated from one seed.
//!
//! Run k of a seed is the same on every machine (`generate`), so machines can shard a campaign
//! without communicating: machine i of n executes the runs with k mod n = i. `scheduler` picks the
//! next run and `executor` executes it. A `RunRecord` stores one real run, `batch` stores a
//! hundred simulated ones, and `evaluation` combines the records of one or more machines into a
//! verdict.
//!
//! `identify` tells bugs apart by their symptoms, `experiments` settles which faults they need, and
//! `triage` applies what the team has decided about them. Failures are shrunk during the campaign, by
//! `squall shrink` in a child process, and `regroup` attaches the results. `merged` stores the
//! records of all shards as one campaign.
//!
//! A campaign also tests itself with a *canary*, a setting that is known to be broken. If the
//! canary is not caught, the campaign proves nothing.

mod driver;
mod execution;
mod failures;
mod records;
mod summary;

pub(crate) use self::acceptance::key_for_triage;
pub(crate) use self::batch::{BatchPurpose, BatchRecord};
pub(crate) use self::driver::run_campaign_since;
pub(crate) use self::driver::{CampaignShard, FuzzOptions};

pub(crate) use self::evaluation::CampaignResult;
#[cfg(test)]
pub(crate) use self::execution::generate;
use self::execution::{budget, executor, pairs, scheduler, settings, shrink_queue};
use self::failures::{acceptance, corpus, experiments, groups, identify, regroup};
pub(crate) use self::failures::{known, triage};
pub(crate) use self::groups::FailureGroup;
pub(crate) use self::identify::failure_in_campaign;
pub(crate) use self::manifest::{CampaignManifest, CampaignStartInfo, SHARDS_MAX};
pub(crate) use self::merged::{merge_shards, take_merge_folder};
pub(crate) use self::read::{CampaignRecords, read_failed_runs, read_manifest, read_shards};
pub(crate) use self::record::{RunId, RunPurpose, RunRecord};
#[cfg(test)]
pub(crate) use self::records::sample;
use self::records::{
    batch, compress, manifest, merged, read, record, shrink_record, state_counts, store,
};
pub(crate) use self::settings::setting_choices;
#[cfg(test)]
pub(crate) use self::shrink_record::MinimisedPlan;
pub(crate) use self::store::{SUMMARY_FILES, take_campaign_folder};
use self::summary::{evaluation, repeats, systems};
pub(crate) use self::summary::{page, report};
pub(crate) use self::systems::SystemRunStats;
