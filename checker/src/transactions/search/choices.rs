//! A conflict-driven clause-learning (CDCL) solver core, with two watched literals and first-UIP
//! learning (Marques-Silva and Sakallah 1999).
//!
//! The caller reports a cycle as a conflict among the literals that imply its edges. The solver
//! derives a *nogood* from it, a set of literals that cannot all be true, so that the same conflict
//! never recurs.

const NONE: u32 = u32::MAX;

/// A solver literal: twice the variable's index, plus one if it is negated.
pub(in crate::transactions) type Way = u32;

pub(in crate::transactions) fn other(way: Way) -> Way {
    way ^ 1
}

/// A set of literals that cannot all be true; the negation of a learned clause.
struct Banned {
    /// The first two literals are watched: while neither is true, the nogood implies nothing.
    ways: Vec<Way>,
    reason: u32,
}

/// A node of the unsatisfiability proof: a cycle's vertices, or a derivation from earlier reasons.
struct Reason {
    points: Vec<u32>,
    because: Vec<u32>,
}

#[derive(Clone, Copy)]
struct Choice {
    /// The literal of this variable that is true, or [`NONE`] if it is unassigned.
    taken: Way,
    /// The decision level at which the variable was assigned.
    depth: u32,
    /// The nogood that implied the assignment; [`NONE`] for a decision.
    by: u32,
    /// For an assignment at level 0, the id of the reason that proves it.
    reason: u32,
    is_seen: bool,
}

/// The result of conflict analysis.
pub(in crate::transactions) enum Lesson {
    /// The solver backjumped to this decision level and assigned the asserting literal.
    Back(u32),
    /// No order exists, as the reasons with these ids prove.
    Impossible(Vec<u32>),
}

#[derive(Default)]
pub(in crate::transactions) struct Choices {
    choices: Vec<Choice>,
    banned: Vec<Banned>,
    /// For each literal, the nogoods that watch it.
    watched: Vec<Vec<u32>>,
    /// The true literals, in assignment order.
    trail: Vec<Way>,
    /// The length of the trail before each decision.
    guesses: Vec<usize>,
    /// Index of the first trail entry that has not been propagated.
    next: usize,
    /// Number of nogoods visited since the last call of `take_work`.
    n_looked_at: u64,
    reasons: Vec<Reason>,
}

impl Choices {
    /// Creates a variable and returns its positive literal.
    pub(in crate::transactions) fn add(&mut self) -> Way {
        let open = Choice { taken: NONE, depth: 0, by: NONE, reason: NONE, is_seen: false };
        self.choices.push(open);
        self.watched.extend([Vec::new(), Vec::new()]);
        2 * (self.choices.len() as u32 - 1)
    }

    /// Returns the truth value of `literal`, or `None` if it is unassigned.
    pub(in crate::transactions) fn is_right(&self, way: Way) -> Option<bool> {
        let taken = self.choices[way as usize / 2].taken;
        (taken != NONE).then_some(taken == way)
    }

    pub(in crate::transactions) fn guess(&mut self, way: Way) {
        self.guesses.push(self.trail.len());
        self.take(way, NONE);
    }

    fn take(&mut self, way: Way, by: u32) {
        let depth = self.guesses.len() as u32;
        let mut reason = NONE;
        if depth == 0 && by != NONE {
            let banned = &self.banned[by as usize];
            let others = banned.ways.iter().filter(|&&banned| banned / 2 != way / 2);
            let because = others.map(|&other| self.choices[other as usize / 2].reason);
            let because = because.chain([banned.reason]).collect();
            reason = self.reason(Vec::new(), because);
        }
        let choice = &mut self.choices[way as usize / 2];
        (choice.taken, choice.depth, choice.by, choice.reason) = (way, depth, by, reason);
        self.trail.push(way);
    }

    fn reason(&mut self, points: Vec<u32>, because: Vec<u32>) -> u32 {
        self.reasons.push(Reason { points, because });
        self.reasons.len() as u32 - 1
    }

    /// Propagates the next literal on the trail and returns it, or `None` if all are propagated.
    ///
    /// # Errors
    /// Returns the id of a nogood whose literals are all true.
    pub(in crate::transactions) fn next(&mut self) -> Result<Option<Way>, u32> {
        let Some(&way) = self.trail.get(self.next) else { return Ok(None) };
        self.next += 1;
        let mut watching = std::mem::take(&mut self.watched[way as usize]);
        self.n_looked_at += watching.len() as u64;
        let mut kept = 0;
        let mut broken = None;
        for place in 0..watching.len() {
            let number = watching[place];
            let is_right = |way: &Way| self.choices[*way as usize / 2].taken == *way;
            let ways = &mut self.banned[number as usize].ways;
            if ways[0] == way {
                ways.swap(0, 1);
            }
            let free = (2..ways.len()).find(|&place| !is_right(&ways[place]));
            if let Some(free) = free.filter(|_| broken.is_none()) {
                ways.swap(1, free);
                let instead = ways[1];
                self.watched[instead as usize].push(number);
                continue;
            }
            watching[kept] = number;
            kept += 1;
            let last = ways[0];
            match self.is_right(last) {
                _ if broken.is_some() => {}
                Some(true) => broken = Some(number),
                Some(false) => {}
                None => self.take(other(last), number),
            }
        }
        watching.truncate(kept);
        self.watched[way as usize] = watching;
        broken.map_or(Ok(Some(way)), Err)
    }

    /// Returns and resets the number of nogoods visited.
    pub(in crate::transactions) fn take_work(&mut self) -> u64 {
        std::mem::take(&mut self.n_looked_at)
    }

    /// Analyses the conflict of a nogood whose literals are all true.
    pub(in crate::transactions) fn learn_from(&mut self, banned: u32) -> Lesson {
        let Banned { ways, reason } = &self.banned[banned as usize];
        self.learn(&ways.clone(), vec![*reason])
    }

    /// Analyses the conflict of a cycle through `vertices` whose edges `literals` imply.
    pub(in crate::transactions) fn learn_of(&mut self, points: Vec<u32>, ways: &[Way]) -> Lesson {
        let reason = self.reason(points, Vec::new());
        self.learn(ways, vec![reason])
    }

    /// Resolves the conflicting `literals` back to the first unique implication point, learns the
    /// resulting nogood and backjumps.
    fn learn(&mut self, ways: &[Way], mut because: Vec<u32>) -> Lesson {
        let depth_of = |way: &Way| self.choices[*way as usize / 2].depth;
        let depth = ways.iter().map(depth_of).max().unwrap_or(0);
        let (mut learned, mut n_open) = (Vec::new(), 0);
        self.look(ways, depth, &mut learned, &mut n_open, &mut because);
        if depth == 0 {
            return Lesson::Impossible(because);
        }
        let mut place = self.trail.len();
        let root = loop {
            place -= 1;
            let way = self.trail[place];
            let choice = &mut self.choices[way as usize / 2];
            if choice.depth != depth || !std::mem::take(&mut choice.is_seen) {
                continue;
            }
            n_open -= 1;
            if n_open == 0 {
                break way;
            }
            let by = choice.by;
            let Banned { ways, reason } = &self.banned[by as usize];
            because.push(*reason);
            let others: Vec<Way> =
                ways.iter().copied().filter(|other| other / 2 != way / 2).collect();
            self.look(&others, depth, &mut learned, &mut n_open, &mut because);
        };
        learned.iter().for_each(|&way| self.choices[way as usize / 2].is_seen = false);
        // Watch the UIP and the literal with the next highest decision level.
        learned
            .sort_unstable_by_key(|&way| std::cmp::Reverse(self.choices[way as usize / 2].depth));
        let back = learned.first().map_or(0, |&way| self.choices[way as usize / 2].depth);
        learned.insert(0, root);
        let reason = self.reason(Vec::new(), because);
        let number = self.banned.len() as u32;
        if learned.len() > 1 {
            learned[..2].iter().for_each(|&way| self.watched[way as usize].push(number));
        }
        self.banned.push(Banned { ways: learned, reason });
        self.forget(back);
        self.take(other(root), number);
        Lesson::Back(back)
    }

    /// Marks unseen literals during conflict analysis. Counts those of the conflict level and
    /// collects those of lower levels.
    fn look(
        &mut self,
        ways: &[Way],
        depth: u32,
        older: &mut Vec<Way>,
        n_open: &mut usize,
        because: &mut Vec<u32>,
    ) {
        for &way in ways {
            let choice = &mut self.choices[way as usize / 2];
            if choice.depth == 0 {
                because.push(choice.reason);
            } else if !std::mem::replace(&mut choice.is_seen, true) {
                if choice.depth == depth { *n_open += 1 } else { older.push(way) }
            }
        }
    }

    /// Undoes all assignments above decision level `level`.
    pub(in crate::transactions) fn forget(&mut self, kept: u32) {
        let Some(&length) = self.guesses.get(kept as usize) else { return };
        for way in self.trail.drain(length..) {
            self.choices[way as usize / 2].taken = NONE;
        }
        self.guesses.truncate(kept as usize);
        self.next = self.next.min(length);
    }

    /// Returns the current decision level.
    pub(in crate::transactions) fn n_guesses(&self) -> usize {
        self.guesses.len()
    }

    /// Makes the first `n_decisions` decisions permanent. After that, unsatisfiability proves
    /// nothing, because it may depend on them.
    pub(in crate::transactions) fn settle(&mut self, n_guesses: usize) {
        let Some(&begin) = self.guesses.first() else { return };
        let end = self.guesses.get(n_guesses).copied().unwrap_or(self.trail.len());
        for way in &self.trail[begin..end] {
            let choice = &mut self.choices[*way as usize / 2];
            (choice.depth, choice.reason) = (0, NONE);
        }
        for way in &self.trail[end..] {
            self.choices[*way as usize / 2].depth -= n_guesses as u32;
        }
        self.guesses.drain(..n_guesses.min(self.guesses.len()));
    }

    /// Returns the vertices on all cycles from which these reasons were derived.
    pub(in crate::transactions) fn involved(&self, mut reasons: Vec<u32>) -> Vec<u32> {
        let mut is_known = vec![false; self.reasons.len()];
        let mut involved = Vec::new();
        while let Some(reason) = reasons.pop() {
            if reason == NONE || std::mem::replace(&mut is_known[reason as usize], true) {
                continue;
            }
            let Reason { points, because } = &self.reasons[reason as usize];
            involved.extend(points);
            reasons.extend(because);
        }
        involved
    }
}
