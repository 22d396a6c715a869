//! Couples the clause-learning solver with an incremental topological order. Literals add edges,
//! and cycles become conflicts.

use crate::transactions::search::choices::{Choices, Lesson, Way};
use crate::transactions::search::sequence::{Full, Sequence};

/// Budget charged per moved vertex or visited clause, in edge visits.
const COST: u64 = 8;

/// Why a search ended without an order.
pub(in crate::transactions::open) enum End {
    Budget,
    /// No order exists, as the reasons with these ids prove.
    Impossible(Vec<u32>),
}

pub(in crate::transactions::open) struct Solver<'s> {
    pub(in crate::transactions::open) sequence: Sequence<'s>,
    choices: Choices,
    /// The literals that imply each added edge, concatenated; `offsets` delimits them.
    ways: Vec<Way>,
    begins: Vec<u32>,
    /// The number of added edges before each decision.
    n_edges: Vec<usize>,
}

impl<'s> Solver<'s> {
    pub(in crate::transactions::open) fn new(sequence: Sequence<'s>) -> Solver<'s> {
        Solver {
            sequence,
            choices: Choices::default(),
            ways: Vec::new(),
            begins: Vec::new(),
            n_edges: Vec::new(),
        }
    }

    /// Creates a variable and returns its positive literal.
    pub(in crate::transactions::open) fn add(&mut self) -> Way {
        self.choices.add()
    }

    /// Returns the truth value of `literal`, or `None` if it is unassigned.
    pub(in crate::transactions::open) fn is_right(&self, way: Way) -> Option<bool> {
        self.choices.is_right(way)
    }

    pub(in crate::transactions::open) fn guess(&mut self, way: Way) {
        self.n_edges.push(self.begins.len());
        self.choices.guess(way);
    }

    /// Once there are `2 * n_revocable` decisions, makes all but the last `n_revocable` permanent.
    /// Returns whether it did.
    ///
    /// Learning a unit clause undoes every revocable decision. In a long history with many unit
    /// clauses, each would otherwise cost as much as all the work before it.
    pub(in crate::transactions::open) fn settle(&mut self, n_open: usize) -> bool {
        let n_old = self.choices.n_guesses().saturating_sub(n_open);
        if n_old < n_open {
            return false;
        }
        self.choices.settle(n_old);
        self.n_edges.drain(..n_old);
        true
    }

    /// Propagates and returns the next unprocessed literal on the trail, resolving any conflicts.
    pub(in crate::transactions::open) fn next(&mut self) -> Result<Option<Way>, End> {
        loop {
            let next = self.choices.next();
            let work = COST * self.choices.take_work();
            self.sequence.spend(work).map_err(|_| End::Budget)?;
            match next {
                Ok(way) => return Ok(way),
                Err(banned) => {
                    let lesson = self.choices.learn_from(banned);
                    self.heed(lesson)?;
                }
            }
        }
    }

    /// Adds an edge that `literals` imply and returns the vertices that moved. If the edge would
    /// close a cycle, learns from the conflict and returns `None`.
    pub(in crate::transactions::open) fn insert(
        &mut self,
        edge: (u32, u32),
        ways: &[Way],
    ) -> Result<Option<Vec<u32>>, End> {
        match self.sequence.insert(edge, self.begins.len() as u32) {
            Ok(moved) => {
                // Charge for the caller's recheck of each moved vertex.
                self.sequence.spend(COST * moved.len() as u64).map_err(|_| End::Budget)?;
                self.begins.push(self.ways.len() as u32);
                self.ways.extend(ways);
                Ok(Some(moved))
            }
            Err(Full::Budget) => Err(End::Budget),
            Err(Full::Circle(circle)) => {
                let others = circle.choices.iter().flat_map(|&edge| self.ways_of(edge));
                let ways: Vec<Way> = others.chain(ways).copied().collect();
                self.contradict(circle.points, ways).map(|()| None)
            }
        }
    }

    fn ways_of(&self, edge: u32) -> &[Way] {
        let end = self.begins.get(edge as usize + 1).map_or(self.ways.len(), |end| *end as usize);
        &self.ways[self.begins[edge as usize] as usize..end]
    }

    /// Learns that `literals`, all currently true, conflict, as `vertices` show.
    pub(in crate::transactions::open) fn contradict(
        &mut self,
        points: Vec<u32>,
        mut ways: Vec<Way>,
    ) -> Result<(), End> {
        ways.sort_unstable();
        ways.dedup();
        if ways.iter().any(|&way| self.choices.is_right(way) != Some(true)) {
            // A conflict is only valid if all its literals are true.
            return Err(End::Budget);
        }
        let lesson = self.choices.learn_of(points, &ways);
        self.heed(lesson)
    }

    fn heed(&mut self, lesson: Lesson) -> Result<(), End> {
        match lesson {
            Lesson::Impossible(reasons) => Err(End::Impossible(reasons)),
            Lesson::Back(kept) => {
                if let Some(&n_edges) = self.n_edges.get(kept as usize) {
                    self.sequence.forget(n_edges);
                    let n_ways =
                        self.begins.get(n_edges).map_or(self.ways.len(), |end| *end as usize);
                    self.ways.truncate(n_ways);
                    self.begins.truncate(n_edges);
                    self.n_edges.truncate(kept as usize);
                }
                Ok(())
            }
        }
    }

    /// Returns the vertices on all cycles from which these reasons were derived.
    pub(in crate::transactions::open) fn involved(&self, reasons: Vec<u32>) -> Vec<u32> {
        self.choices.involved(reasons)
    }
}
