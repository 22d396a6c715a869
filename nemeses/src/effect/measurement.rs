//! Derives loss, duplication, reordering, latency and throughput from the send and arrival times of
//! a probe flow.

use std::collections::BTreeSet;

use crate::ordered::CollectByInsertion;

/// One datagram that arrived intact.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DatagramArrival {
    /// Sequence number, from 0.
    pub number: u32,
    /// Arrival time, in nanoseconds since the start of the flow.
    pub arrived_ns: u64,
}

/// The send and arrival times of a probe flow over one link.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FlowMeasurement {
    /// When each datagram was sent, in nanoseconds since the flow began.
    pub sent_ns: Vec<u64>,
    /// The intact datagrams, in order of arrival.
    pub arrivals: Vec<DatagramArrival>,
    /// Number of datagrams that arrived corrupted.
    pub n_damaged: u32,
}

impl FlowMeasurement {
    /// Returns the number of datagrams sent.
    #[must_use]
    pub fn n_sent(&self) -> u32 {
        self.sent_ns.len() as u32
    }

    /// Returns the number of distinct datagrams that arrived intact.
    #[must_use]
    pub fn n_arrived(&self) -> u32 {
        self.arrivals.iter().map(|arrival| arrival.number).collect_btree::<BTreeSet<_>>().len()
            as u32
    }

    /// Returns the number of datagrams that never arrived. Each corrupted arrival accounts for one
    /// missing datagram, which does not count as lost.
    #[must_use]
    pub fn n_lost(&self) -> u32 {
        (self.n_sent() - self.n_arrived()).saturating_sub(self.n_damaged)
    }

    /// Returns the number of datagrams that were sent after the last one that arrived intact.
    pub(super) fn n_missing_at_end(&self) -> u32 {
        let last = self.arrivals.iter().map(|arrival| arrival.number).max();
        self.n_sent() - last.map_or(0, |number| number + 1)
    }

    /// Returns the number of duplicate arrivals.
    #[must_use]
    pub fn n_duplicated(&self) -> u32 {
        self.arrivals.len() as u32 - self.n_arrived()
    }

    /// Returns the number of datagrams that arrived after one with a higher sequence number.
    #[must_use]
    pub fn n_reordered(&self) -> u32 {
        let (mut greatest, mut first, mut overtaken) = (None, BTreeSet::new(), 0);
        for arrival in &self.arrivals {
            if first.insert(arrival.number) {
                overtaken += u32::from(greatest > Some(arrival.number));
                greatest = greatest.max(Some(arrival.number));
            }
        }
        overtaken
    }

    /// Returns the one-way latencies in nanoseconds, in ascending order.
    #[must_use]
    pub fn one_way_ns(&self) -> Vec<u64> {
        let time = |arrival: &DatagramArrival| {
            arrival.arrived_ns.saturating_sub(self.sent_ns[arrival.number as usize])
        };
        let mut times: Vec<u64> = self.arrivals.iter().map(time).collect();
        times.sort_unstable();
        times
    }

    /// Returns the median one-way latency in microseconds, or `None` if nothing arrived.
    #[must_use]
    pub fn median_us(&self) -> Option<u64> {
        let times = self.one_way_ns();
        times.get(times.len() / 2).map(|ns| ns / 1000)
    }

    /// Returns the lowest one-way latency in microseconds, or `None` if nothing arrived.
    pub(super) fn fastest_us(&self) -> Option<u64> {
        self.one_way_ns().first().map(|ns| ns / 1000)
    }

    /// Returns the number of arrivals whose latency is within `tolerance_us` of the median.
    #[must_use]
    pub fn n_near_median(&self, tolerance_us: u64) -> u64 {
        let median_us = self.median_us().unwrap_or(0);
        let is_near = |ns: &&u64| (*ns / 1000).abs_diff(median_us) <= tolerance_us;
        self.one_way_ns().iter().filter(is_near).count() as u64
    }

    /// Returns the longest gap between arrivals, in microseconds. The first and last send times
    /// also delimit gaps.
    #[must_use]
    pub fn longest_silence_us(&self) -> u64 {
        self.intervals_between_arrivals_ns().map(|(from, to)| to - from).max().unwrap_or(0) / 1000
    }

    /// Returns the longest arrival gap caused by the link, in microseconds. The sender's longest
    /// pause within each gap is subtracted, because a stalled host sends nothing.
    pub(super) fn longest_gap_caused_by_link_us(&self) -> u64 {
        let of_link = |(from, to): (u64, u64)| {
            let first = self.sent_ns.partition_point(|sent| *sent <= from).saturating_sub(1);
            let pauses = self.sent_ns[first..].windows(2).take_while(|sent| sent[0] < to);
            let within = pauses.map(|sent| sent[1].min(to).saturating_sub(sent[0].max(from)));
            to - from - within.max().unwrap_or(0)
        };
        self.intervals_between_arrivals_ns().map(of_link).max().unwrap_or(0) / 1000
    }

    /// Returns the start and end time of each gap between arrivals.
    fn intervals_between_arrivals_ns(&self) -> impl Iterator<Item = (u64, u64)> {
        let flow = self.sent_ns.first().zip(self.sent_ns.last());
        flow.into_iter().flat_map(|(first, last)| {
            let moments = self.arrivals.iter().map(|arrival| arrival.arrived_ns).chain([*last]);
            moments.scan(*first, |before, moment| {
                let from = *before;
                *before = from.max(moment);
                Some((from, *before))
            })
        })
    }

    /// Returns the duration of the longest run of consecutive lost datagrams, in microseconds, from
    /// the first one's send time to the last one's.
    #[must_use]
    pub fn longest_loss_us(&self) -> u64 {
        let arrived: BTreeSet<u32> =
            self.arrivals.iter().map(|arrival| arrival.number).collect_btree();
        let (mut first_lost, mut longest) = (None, 0);
        for (number, sent_ns) in (0..).zip(&self.sent_ns) {
            if arrived.contains(&number) {
                first_lost = None;
            } else {
                longest = longest.max(sent_ns - *first_lost.get_or_insert(*sent_ns));
            }
        }
        longest / 1000
    }

    /// Returns the IP-level throughput after the first arrival, ignoring duplicates, or `None` if
    /// fewer than three datagrams arrived.
    #[must_use]
    pub fn kbit_per_s(&self, datagram_bytes: usize) -> Option<u64> {
        let (first, last) = (self.arrivals.first()?, self.arrivals.last()?);
        let span_ns = last.arrived_ns.saturating_sub(first.arrived_ns).max(1);
        let n = u64::from(self.n_arrived());
        let bits = (n - 1) * datagram_bytes as u64 * 8;
        (n >= 3).then(|| (u128::from(bits) * 1_000_000 / u128::from(span_ns)) as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn measurement(sent: usize, arrivals: &[(u32, u64)]) -> FlowMeasurement {
        FlowMeasurement {
            sent_ns: (0..sent as u64).map(|n| n * 1000).collect(),
            arrivals: arrivals
                .iter()
                .map(|&(number, arrived_ns)| DatagramArrival { number, arrived_ns })
                .collect(),
            n_damaged: 0,
        }
    }

    #[test]
    fn counts_losses_duplicates_and_reordering() {
        let seen = measurement(6, &[(0, 500), (2, 2500), (2, 2600), (1, 4000), (5, 9000)]);
        assert_eq!((seen.n_sent(), seen.n_arrived(), seen.n_lost()), (6, 4, 2));
        assert_eq!((seen.n_duplicated(), seen.n_reordered()), (1, 1));
        assert_eq!(seen.one_way_ns(), [500, 500, 600, 3000, 4000]);
        assert_eq!((seen.median_us(), seen.longest_silence_us()), (Some(0), 5));
        assert_eq!([0, 3, 4].map(|tolerance_us| seen.n_near_median(tolerance_us)), [3, 4, 5]);
    }

    #[test]
    fn a_flow_that_never_arrives_is_silent_all_along() {
        assert_eq!(measurement(6, &[]).longest_silence_us(), 5);
        assert_eq!(measurement(9, &[(0, 2000)]).longest_silence_us(), 6);
        assert_eq!(FlowMeasurement::default().longest_silence_us(), 0);
    }

    #[test]
    fn host_stall_causes_a_gap_and_a_flap_also_causes_loss() {
        // One datagram is sent per microsecond; all arrive, but late.
        let halted = measurement(
            6,
            &[(0, 0), (1, 900_000), (2, 900_000), (3, 900_000), (4, 900_000), (5, 900_000)],
        );
        assert_eq!((halted.longest_silence_us(), halted.longest_loss_us()), (900, 0));
        let shut = measurement(9, &[(0, 0), (2, 2000), (7, 7000), (8, 8000)]);
        assert_eq!((shut.longest_silence_us(), shut.longest_loss_us()), (5, 3));
        assert_eq!(measurement(5, &[]).longest_loss_us(), 4);
        assert_eq!(FlowMeasurement::default().longest_loss_us(), 0);
    }

    #[test]
    fn sender_stall_neither_fakes_nor_hides_a_link_stall() {
        let flow = |sent_us: [u64; 6], arrived_us: [u64; 6]| FlowMeasurement {
            sent_ns: sent_us.map(|us| us * 1000).into(),
            arrivals: (0..)
                .zip(arrived_us)
                .map(|(number, us)| DatagramArrival { number, arrived_ns: us * 1000 })
                .collect(),
            n_damaged: 0,
        };
        let sent = [0, 10, 460, 470, 480, 490];
        // The second datagram is in flight when the host stalls.
        let well = flow(sent, [1, 460, 461, 471, 481, 491]);
        assert_eq!((well.longest_silence_us(), well.longest_gap_caused_by_link_us()), (459, 9));
        let held = flow(sent, [1, 11, 461, 620, 620, 620]);
        assert_eq!(held.longest_gap_caused_by_link_us(), 149);
        assert_eq!(FlowMeasurement::default().longest_gap_caused_by_link_us(), 0);
    }

    #[test]
    fn a_damaged_datagram_is_not_lost() {
        let damaged = FlowMeasurement { n_damaged: 2, ..measurement(5, &[(0, 1), (1, 2)]) };
        assert_eq!((damaged.n_lost(), damaged.n_arrived()), (1, 2));
    }

    #[test]
    fn throughput_is_computed_from_arrival_times() {
        // 1000 bytes a millisecond are 8 Mbit/s.
        let paced = measurement(9, &[(0, 0), (0, 1), (1, 1_000_000), (2, 2_000_000)]);
        assert_eq!(
            (paced.kbit_per_s(1000), measurement(9, &[(0, 0), (1, 5)]).kbit_per_s(1000)),
            (Some(8000), None)
        );
    }
}
