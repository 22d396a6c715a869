//! Decides whether the requests to a node prove that it served no client for the whole recovery
//! bound while other nodes did.

use super::requests::RequestToNode;

/// A node counts as asked, or as serving, throughout a period if no pause is longer than the
/// recovery bound divided by this number.
const PAUSES_PER_BOUND: u64 = 4;

/// A pause of this length is always allowed, because a client program may need it to restart.
const PAUSE_ALLOWED_NS: u64 = 2_000_000_000;

/// The time that the nodes have to serve again after the last heal.
#[derive(Debug, Clone, Copy)]
pub(super) struct RecoveryWindow {
    pub(super) start_ns: u64,
    pub(super) bound_ns: u64,
}

impl RecoveryWindow {
    pub(super) fn end_ns(self) -> u64 {
        self.start_ns.saturating_add(self.bound_ns)
    }

    /// Returns the number of unserved requests if `own`, the requests to one node, prove that the
    /// node was out of service throughout the window while it was asked and `others`, if given, were
    /// served.
    ///
    /// The proof ends with a request that was sent after the window, since the node could otherwise
    /// have recovered just in time.
    pub(super) fn prove_outage(
        self,
        own: &[RequestToNode],
        others: Option<Vec<&RequestToNode>>,
    ) -> Option<usize> {
        let in_vain = || own.iter().filter(|it| it.was_in_vain());
        let last =
            in_vain().filter(|it| it.began_ns >= self.end_ns()).min_by_key(|it| it.began_ns)?;
        let is_inside =
            |it: &&RequestToNode| it.ended_ns >= self.start_ns && it.began_ns <= last.ended_ns;
        if own.iter().filter(is_inside).any(RequestToNode::was_served) {
            return None;
        }
        let pause_ns = (self.bound_ns / PAUSES_PER_BOUND).max(PAUSE_ALLOWED_NS);
        let spans = |it: &RequestToNode| (it.began_ns, it.ended_ns);
        let asked: Vec<_> = in_vain().filter(is_inside).map(spans).collect();
        let served = others
            .map(|all| all.into_iter().filter(|it| it.was_served()).filter(is_inside).map(spans));
        let n_asked = asked.len();
        // The other nodes get one more pause at the start, in which they can elect a leader.
        let others_from_ns = self.start_ns.saturating_add(pause_ns);
        (covers(asked, (self.start_ns, self.end_ns()), pause_ns)
            && served
                .is_none_or(|it| covers(it.collect(), (others_from_ns, self.end_ns()), pause_ns)))
        .then_some(n_asked)
    }
}

/// Returns whether there are `spans`, and they leave no gap longer than `pause_ns` in the period.
fn covers(mut spans: Vec<(u64, u64)>, (from_ns, to_ns): (u64, u64), pause_ns: u64) -> bool {
    spans.sort_unstable();
    let mut covered_ns = from_ns;
    for &(began_ns, ended_ns) in &spans {
        if began_ns <= covered_ns.saturating_add(pause_ns) {
            covered_ns = covered_ns.max(ended_ns);
        }
    }
    !spans.is_empty() && to_ns <= covered_ns.saturating_add(pause_ns)
}

#[cfg(test)]
mod tests {
    use super::super::ReplyClass::{self, Refused, Served, Silent, Unreachable, Unsent};
    use super::*;

    const SECOND_NS: u64 = 1_000_000_000;

    /// The window lasts from second 1 to second 9, so a pause may last 2 s.
    const WINDOW: RecoveryWindow = RecoveryWindow { start_ns: SECOND_NS, bound_ns: 8 * SECOND_NS };

    /// The reply to the request at each second, if there is a request.
    type RepliesBySecond = [Option<ReplyClass>; 11];

    fn decide(own: &RepliesBySecond, others: &RepliesBySecond) -> bool {
        let requests = |replies: &RepliesBySecond| -> Vec<RequestToNode> {
            let request = |(second, reply): (u64, &Option<ReplyClass>)| {
                let (began_ns, ended_ns) = (second * SECOND_NS, second * SECOND_NS);
                reply.map(|reply| RequestToNode {
                    began_ns,
                    ended_ns,
                    reply,
                    is_follower_refusal: false,
                })
            };
            (0..).zip(replies).filter_map(request).collect()
        };
        WINDOW.prove_outage(&requests(own), Some(requests(others).iter().collect())).is_some()
    }

    /// States the rule second by second: a pause of over 2 s is two empty seconds in a row.
    fn oracle(own: &RepliesBySecond, others: &RepliesBySecond) -> bool {
        let is_asked = |second: usize| matches!(own[second], Some(Silent | Refused));
        let others_serve = |second: usize| others[second] == Some(Served);
        (9..11).any(|last| {
            is_asked(last)
                && (1..=last).all(|second| own[second] != Some(Served))
                && (2..8).all(|second| is_asked(second) || is_asked(second + 1))
                && (4..8).all(|second| others_serve(second) || others_serve(second + 1))
        })
    }

    fn all_cases(choices: &[Option<ReplyClass>]) -> impl Iterator<Item = RepliesBySecond> {
        let n = choices.len();
        (0..n.pow(11))
            .map(move |case| std::array::from_fn(|at| choices[case / n.pow(at as u32) % n]))
    }

    #[test]
    fn the_proof_agrees_with_an_oracle_on_all_small_cases() {
        let (dead, healthy) = ([Some(Silent); 11], [Some(Served); 11]);
        let own = all_cases(&[None, Some(Silent), Some(Served)])
            .chain(all_cases(&[Some(Refused), Some(Unsent)]))
            .chain(all_cases(&[Some(Silent), Some(Unreachable)]));
        let others = all_cases(&[Some(Served), Some(Silent)]);
        let mut n_violations = 0;
        for (own, others) in own.map(|it| (it, healthy)).chain(others.map(|it| (dead, it))) {
            assert_eq!(decide(&own, &others), oracle(&own, &others), "{own:?} {others:?}");
            n_violations += u32::from(oracle(&own, &others));
        }
        assert!(n_violations > 1_000, "{n_violations}");
    }
}
