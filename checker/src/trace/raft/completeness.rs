//! Rule T7, leader completeness: a leader has every entry committed in lower terms.
//!
//! Only lower terms count. A paused candidate can win a stale term late, long after entries of
//! higher terms were committed, and need not have those (evidence-fuzzing §5.2, the false-alarm
//! lesson). Elections and commits may arrive in any order, so each is compared with all earlier
//! events of the other kind.

use std::collections::BTreeMap;

use super::breach::{Breaches, Rule, Sight};
use super::event::{Index, Term};
use super::log::{Outline, Outlined};
use super::names::NameId;
use super::scene::Scene;
use super::tell::entry;

/// Maximum number of terms kept. The lowest are evicted first.
const TERMS_MAX: usize = 1 << 12;

/// State of rule T7: each term's leader with its log at election, and its highest commit.
#[derive(Debug, Clone, Default)]
pub(super) struct Completeness {
    elected: BTreeMap<Term, Elected>,
    counted: BTreeMap<Term, (Index, Sight)>,
}

#[derive(Debug, Clone)]
struct Elected {
    member: NameId,
    log: Outline,
    sight: Sight,
}

impl Completeness {
    /// Checks that a new leader of `term` has the entries committed in lower terms.
    pub(super) fn leader(&mut self, scene: Scene<'_>, term: Term, breaches: &mut Breaches) {
        let me = scene.me();
        let Some(member) = me.member() else { return };
        let elected = Elected { member, log: me.log.outline(), sight: scene.sight };
        // Each term's highest committed index is enough: by T4, a log with that entry has all
        // earlier ones.
        for (counted_in, (index, at)) in self.counted.range(..term) {
            compare(scene, term, &elected, (*counted_in, *index, *at), breaches);
        }
        self.elected.insert(term, elected);
        if self.elected.len() > TERMS_MAX {
            self.elected.pop_first();
        }
    }

    /// Checks that the known leaders of higher terms have the entry committed at `index` in `term`.
    pub(super) fn counted(
        &mut self,
        scene: Scene<'_>,
        index: Index,
        term: Term,
        breaches: &mut Breaches,
    ) {
        let highest = self.counted.entry(term).or_insert((index, scene.sight));
        if highest.0 < index {
            *highest = (index, scene.sight);
        }
        for (led, elected) in self.elected.range(term.saturating_add(1)..) {
            compare(scene, *led, elected, (term, index, scene.sight), breaches);
        }
        if self.counted.len() > TERMS_MAX {
            self.counted.pop_first();
        }
    }
}

fn compare(
    scene: Scene<'_>,
    term: Term,
    elected: &Elected,
    (counted_in, index, at): (Term, Index, Sight),
    breaches: &mut Breaches,
) {
    let has = match elected.log.at(index) {
        // By T8, the committed entry belongs to the term in which it was committed.
        Outlined::Term(own) if own == counted_in => return,
        Outlined::Below => return,
        Outlined::Term(own) => format!("has {}", entry(index, own)),
        Outlined::PastTheEnd => "ends before that index".into(),
    };
    breaches.add(Rule::LeaderCompleteness, || {
        let leader = scene.text(elected.member);
        let place = entry(index, counted_in);
        let message = format!(
            "{leader} is the leader of term {term} but is missing {place}, which was committed in \
             term {counted_in}: its log {has}"
        );
        let facts = vec![
            at.says(format!("commits {place} by counting replicas, in term {counted_in}")),
            elected.sight.says(format!("{leader} is leader in term {term}")),
        ];
        (message, facts)
    });
}
