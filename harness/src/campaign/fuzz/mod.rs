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

mod acceptance;
mod accepted_share;
mod batch;
mod budget;
mod canary;
mod compress;
mod corpus;
mod driver;
mod earlier_names;
mod evaluation;
mod executor;
mod experiments;
pub(crate) mod generate;
mod groups;
mod identify;
pub(crate) mod known;
mod manifest;
mod merged;
pub(crate) mod page;
mod pairs;
mod read;
mod record;
mod regroup;
mod repeats;
pub(crate) mod report;
mod run_facts;
#[cfg(test)]
pub(crate) mod sample;
mod scheduler;
mod settings;
mod shrink_queue;
mod shrink_record;
mod state_counts;
mod store;
mod systems;
pub(crate) mod triage;

pub(crate) use self::acceptance::key_for_triage;
pub(crate) use self::batch::{BatchPurpose, BatchRecord};
pub(crate) use self::driver::run_campaign_since;
pub use self::driver::{
    AdvancedFuzzOptions, CampaignOutcome, CampaignShard, FuzzOptions, run_campaign,
    run_campaign_tuned,
};
pub(crate) use self::earlier_names::EarlierNames;
pub(crate) use self::evaluation::CampaignResult;
pub(crate) use self::groups::FailureGroup;
pub(crate) use self::manifest::{CampaignManifest, CampaignStartInfo};
pub(crate) use self::merged::merge_shards;
pub(crate) use self::read::{CampaignRecords, read_failed_runs, read_manifest, read_shards};
pub(crate) use self::record::{RunId, RunPurpose, RunRecord};
pub(crate) use self::settings::setting_choices;
#[cfg(test)]
pub(crate) use self::shrink_record::MinimisedPlan;
pub(crate) use self::systems::SystemRunStats;

// Names from earlier releases.
#[doc(hidden)]
pub use self::{
    AdvancedFuzzOptions as Tuning, CampaignOutcome as Played, CampaignShard as Share,
    FuzzOptions as Options, run_campaign as play, run_campaign_tuned as play_tuned,
};
