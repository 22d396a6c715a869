//! Counts the attempts that a campaign needed to catch its canary, a known-broken setup that it runs
//! as a self-test.

use squall_checker::verdict::Verdict;

use crate::jobs::fuzz::batch::{BATCH_SIZE, BatchCounts, BatchPurpose, BatchRecord};
use crate::jobs::fuzz::{RunPurpose, RunRecord};

/// Returns the attempt, from 1, on which the campaign first caught its canary.
///
/// The attempts of all shards count in the order in which one machine would have made them. An
/// attempt without a record, such as that of a missing shard, does not count.
pub(in crate::jobs::fuzz) fn attempts_until_canary_caught(
    records: &[&RunRecord],
    batches: &[&BatchRecord],
) -> Option<u32> {
    let real = records.iter().filter(|record| record.why == RunPurpose::Canary);
    let real = real.map(|record| ((record.number, 0), record.verdict == Some(Verdict::Invalid)));
    // Each shard simulates its attempts in one batch, which has the shard's number.
    let simulated = batches.iter().filter(|batch| batch.task == BatchPurpose::Canary);
    let simulated = simulated.flat_map(|batch| {
        let n_runs: u32 = batch.systems.values().map(BatchCounts::n_runs).sum();
        (0..u64::from(n_runs)).map(move |index| {
            let is_caught = batch.hits.iter().any(|hit| hit.number % BATCH_SIZE == index);
            ((index, batch.number), is_caught)
        })
    });
    let attempts: Vec<((u64, u64), bool)> = real.chain(simulated).collect();
    let (first, _) = attempts.iter().filter(|(_, is_caught)| *is_caught).min()?;
    u32::try_from(attempts.iter().filter(|(position, _)| position <= first).count()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobs::fuzz::store::tests::sample_record;

    #[test]
    fn only_the_attempts_that_were_made_count() {
        let count = |attempts: &[(u64, Verdict)]| {
            let canary = |&(number, verdict): &(u64, Verdict)| RunRecord {
                why: RunPurpose::Canary,
                ..sample_record(number, verdict)
            };
            let records: Vec<RunRecord> = attempts.iter().map(canary).collect();
            attempts_until_canary_caught(&records.iter().collect::<Vec<_>>(), &[])
        };
        let (caught, missed) = (Verdict::Invalid, Verdict::Valid);
        assert_eq!(count(&[(7, caught)]), Some(1), "the last of eight shards, alone");
        assert_eq!(count(&[(7, missed), (15, caught)]), Some(2));
        assert_eq!(count(&[(0, missed), (2, caught), (1, caught)]), Some(2), "as on one machine");
        assert_eq!(count(&[(0, missed)]), None);
    }
}
