//! Counts stale reads: reads that certainly missed a newer write.
//!
//! A read is stale if another write was invoked after the observed write was acknowledged, and was
//! itself acknowledged before the read was invoked. Missing the last acknowledged write is not
//! enough: with concurrent writers, the observed value may be the newer one.

use super::registers::{
    KeyRegister, ReadOfKnownWrite, RegistersByKey, TIME_MAX, TIME_MIN, WrittenValue,
};
use crate::sorting::LightSort as _;

/// Counts of the stale reads in a history and of the writes that they missed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StaleReadStats {
    /// Number of successful reads.
    pub all: u64,
    /// Number of reads that missed at least one newer write.
    pub stale: u64,
    /// Element k − 1 is the number of reads that missed at least k newer writes (*k-staleness*).
    pub missed: Vec<u64>,
    /// Histogram that shows how soon writes become visible. Reads are grouped by how long after the
    /// latest write's acknowledgement they began, shortest delay first.
    ///
    /// If that write overlapped another, it is unclear which is newer, so the read is not counted.
    pub visibility: Vec<StalenessHistogramBucket>,
}

/// A histogram bucket of reads that began a similar time after a write was acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StalenessHistogramBucket {
    /// The bucket's lower bound on the delay between a write's acknowledgement and the read's
    /// invocation.
    pub from_ns: u64,
    /// Number of reads in the bucket.
    pub reads: u64,
    /// Number of reads in the bucket that missed the write.
    pub stale: u64,
}

/// Lower bounds of the buckets of [`StaleReadStats::visibility`].
const BUCKET_BOUNDS_NS: [u64; 14] = [
    0,
    100_000,
    200_000,
    500_000,
    1_000_000,
    2_000_000,
    5_000_000,
    10_000_000,
    20_000_000,
    50_000_000,
    100_000_000,
    200_000_000,
    500_000_000,
    1_000_000_000,
];

/// Cap on the number of missed writes that is counted for one read.
const MISSED_MAX: usize = 100;

/// Counts the stale reads of all registers.
pub fn stale_reads(registers: &RegistersByKey<'_>) -> StaleReadStats {
    let mut exactly = vec![0; MISSED_MAX + 1];
    let mut all = 0;
    let mut visibility =
        BUCKET_BOUNDS_NS.map(|from_ns| StalenessHistogramBucket { from_ns, reads: 0, stale: 0 });
    for register in &registers.keys {
        let mut reads: Vec<&ReadOfKnownWrite> =
            register.reads.iter().filter(|read| read.is_standalone_read).collect();
        reads.light_sort_by_key(|read| read.invoked_ns);
        all += reads.len() as u64;
        let acknowledged = acknowledged_writes(register);
        let stale = find_stale_reads(register, &reads, &acknowledged, &mut visibility);
        for missed in count_missed_writes(register, &acknowledged, &stale) {
            exactly[missed.min(MISSED_MAX)] += 1;
        }
    }
    // From "exactly k" to "at least k".
    let at_least = |k: usize| exactly[k..].iter().sum::<u64>();
    StaleReadStats {
        all,
        stale: at_least(1),
        missed: (1..=MISSED_MAX).map(at_least).take_while(|reads| *reads > 0).collect(),
        visibility: visibility.into_iter().filter(|it| it.reads > 0).collect(),
    }
}

/// Returns the reads that missed an acknowledged write. `reads` must be sorted by invocation time.
/// Also counts the reads in `visibility`, the histogram of reads by time since the last write.
fn find_stale_reads(
    register: &KeyRegister,
    reads: &[&ReadOfKnownWrite],
    acknowledged: &[WrittenValue],
    visibility: &mut [StalenessHistogramBucket],
) -> Vec<ReadOfKnownWrite> {
    let solo_writes = start_times_of_non_overlapping_writes(register);
    let mut stale = Vec::new();
    let mut newest: Option<&WrittenValue> = None;
    let mut ended = acknowledged.iter().peekable();
    for read in reads {
        while let Some(write) = ended.next_if(|it| it.acknowledged_ns < read.invoked_ns) {
            newest = newest.filter(|it| it.begun_ns >= write.begun_ns).or(Some(write));
        }
        let Some(newest) = newest else { continue };
        let seen = &register.values[read.value as usize];
        let is_stale = seen.acknowledged_ns < newest.begun_ns;
        stale.extend(is_stale.then_some(**read));
        if solo_writes.binary_search(&newest.begun_ns).is_ok() {
            let since_ns = read.invoked_ns.abs_diff(newest.acknowledged_ns);
            let bucket = BUCKET_BOUNDS_NS.partition_point(|from_ns| *from_ns <= since_ns) - 1;
            visibility[bucket].reads += 1;
            visibility[bucket].stale += u64::from(is_stale);
        }
    }
    stale
}

/// Returns the sorted invocation times of the writes that overlap no other write.
fn start_times_of_non_overlapping_writes(register: &KeyRegister) -> Vec<i64> {
    let writes = register.values.iter().skip(1).filter(|value| value.took_effect());
    // An indeterminate write has no completion time, so use the time when its value was first read.
    let end = |value: &WrittenValue| match value.acknowledged_ns {
        TIME_MAX => value.known_ns,
        acknowledged_ns => acknowledged_ns,
    };
    let mut writes: Vec<(i64, i64)> = writes.map(|value| (value.begun_ns, end(value))).collect();
    writes.sort_unstable();
    let mut starts_ns = Vec::new();
    let mut last_end_ns = TIME_MIN;
    for (index, &(begun_ns, end_ns)) in writes.iter().enumerate() {
        let is_before_next = writes.get(index + 1).is_none_or(|next| end_ns < next.0);
        if last_end_ns < begun_ns && is_before_next {
            starts_ns.push(begun_ns);
        }
        last_end_ns = last_end_ns.max(end_ns);
    }
    starts_ns
}

/// Returns the acknowledged writes, sorted by acknowledgement time.
fn acknowledged_writes(register: &KeyRegister) -> Vec<WrittenValue> {
    // Skip the initial value, which has no write.
    let writes = register.values.iter().skip(1).filter(|it| it.acknowledged_ns != TIME_MAX);
    let mut writes: Vec<WrittenValue> = writes.copied().collect();
    writes.light_sort_by_key(|write| write.acknowledged_ns);
    writes
}

/// Returns, for each stale read, how many newer writes were acknowledged before its invocation.
/// Sweeps over time once, with the invocation times of acknowledged writes in a Fenwick tree.
fn count_missed_writes(
    register: &KeyRegister,
    acknowledged: &[WrittenValue],
    stale: &[ReadOfKnownWrite],
) -> Vec<usize> {
    if stale.is_empty() {
        return Vec::new();
    }
    let mut begins: Vec<i64> = acknowledged.iter().map(|write| write.begun_ns).collect();
    begins.sort_unstable();
    let mut tree = vec![0_usize; begins.len() + 1];
    let mut ended = 0;
    let count = |read: &ReadOfKnownWrite| {
        while acknowledged.get(ended).is_some_and(|it| it.acknowledged_ns < read.invoked_ns) {
            let mut at = begins.partition_point(|it| *it < acknowledged[ended].begun_ns) + 1;
            while at < tree.len() {
                tree[at] += 1;
                at += at.isolate_lowest_one();
            }
            ended += 1;
        }
        let seen_ns = register.values[read.value as usize].acknowledged_ns;
        let mut at = begins.partition_point(|begun_ns| *begun_ns <= seen_ns);
        let mut older = 0;
        while at > 0 {
            older += tree[at];
            at -= at.isolate_lowest_one();
        }
        ended - older
    };
    stale.iter().map(count).collect()
}
