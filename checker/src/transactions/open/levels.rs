//! Checks all isolation levels of a history with ambiguous reads or extended operations, trying the
//! graph search, the serial search and brute force in turn.

use std::cell::Cell;

use super::alone::{alone, lines};
use super::decide::{Answer, Deciding};
use super::definition;
use super::fewest::fewest;
use super::kinds::{begins_with_elements, deletes_first_elements};
use super::replay;
use super::script::{Script, Unjudged, Words, plain};
use super::serial::{self, Found};
use super::unsteady::Unsteady;
use crate::sorting::LightSort as _;
use crate::transactions::Options;
use crate::transactions::data::{Key, Outcome, Transactions};
use crate::transactions::effort::Effort;
use crate::transactions::level::{Isolation, Level, Order};
use crate::transactions::levels::Answers;
use crate::transactions::ruling::{Breach, Ruling};
use crate::transactions::words::{Shown, Violation};

/// Base step budget per level, and the extra steps per transaction. Most histories need a tenth of
/// this, and the others rarely finish with more.
const LEVEL_STEPS: u64 = 10_000_000;
const STEPS_EACH: u64 = 1_000;

/// Maximum number of times the level budget is halved, once per level left undecided.
const HALVED_MAX: u32 = 3;

/// Budget of the fallback serial search, in transactions tried.
const SERIAL_TRIES: u64 = 1_000_000;

/// Step budgets for checking one sub-history, and for all sub-histories together.
const PART_STEPS: u64 = 500_000;
const PARTS_STEPS: u64 = 40_000_000;

/// Step budget of the brute-force search over all orders.
const ORDER_TRIES: u64 = 200_000;

/// The explanation for undecided levels when a list had an element that no transaction appended.
const FILLED: &str = "a list contained an element that no transaction appended, which may have been there before \
     the history began; if lists started empty, pass `--init nil`";

/// The results for all levels of a history with ambiguous reads.
pub(in crate::transactions) struct Opened {
    pub(in crate::transactions) answers: Answers,
    /// A violation for each of the weakest violated levels.
    pub(in crate::transactions) violations: Vec<Violation>,
    /// Why levels are undecided, one sentence per reason.
    pub(in crate::transactions) because: Vec<String>,
    /// The keys that cause levels to be undecided.
    pub(in crate::transactions) keys: Vec<Key>,
}

/// Checks all levels, which share the step budget in `options`.
pub(in crate::transactions) fn judge(
    all: &Transactions,
    script: &Script,
    options: &Options<'_>,
) -> Opened {
    judge_up_to(all, script, options, definition::MOST)
}

/// Checks all levels, using brute force for histories of up to `brute_force_max` transactions.
pub(super) fn judge_up_to(
    all: &Transactions,
    script: &Script,
    options: &Options<'_>,
    most: usize,
) -> Opened {
    let readings = script.read_as(true).zip(script.read_as(false));
    let judge = |script| Judge::of(all, script, Effort::of(options.steps, options.stop), most);
    let (answers, violations) = match &readings {
        None => judge(script).answers(),
        Some((as_results, as_steps)) => {
            let (strict, _) = judge(as_results).answers();
            let (tolerant, violations) = judge(as_steps).answers();
            // Treating responses as counter values is stricter. A level that holds that way holds
            // either way, and a level that is violated without them is violated either way.
            let is =
                |wanted: fn(&Ruling) -> bool| move |(_, ruling): &(Level, Ruling)| wanted(ruling);
            let holds = is(|ruling| matches!(ruling, Ruling::Holds(_)));
            let broken = is(|ruling| matches!(ruling, Ruling::Broken(_)));
            let levels: Vec<Level> = tolerant.asked.iter().map(|(level, _)| *level).collect();
            let asked = (strict.asked.into_iter().filter(holds))
                .chain(tolerant.asked.into_iter().filter(broken))
                .chain(levels.into_iter().map(|level| (level, Ruling::Unknown)))
                .collect();
            (Answers { asked }, violations)
        }
    };
    // A delete hides a list's initial contents, so no order can prove that it started empty.
    let (answers, violations) = match deletes_first_elements(all, script) {
        true => (Answers::of_any(&[answers, Answers::default()]), Vec::new()),
        false => (answers, violations),
    };
    let (mut because, mut keys) = (Vec::new(), Vec::new());
    if !answers.undecided().is_empty() {
        (because, keys) = (reasons(all, script), script.open_keys());
    }
    Opened { answers, violations, because, keys }
}

struct Judge<'j> {
    all: &'j Transactions,
    script: &'j Script,
    effort: Effort<'j>,
    most: usize,
    deciding: Deciding<'j>,
    /// Transactions that probably violate the last checked level, if it stayed undecided.
    suspects: Vec<u32>,
    n_open: u32,
    violations: Vec<Violation>,
    /// The remaining step budget for checking sub-histories.
    part_steps: Cell<u64>,
}

impl<'j> Judge<'j> {
    /// Creates a checker that uses brute force for up to `brute_force_max` transactions.
    fn of(all: &'j Transactions, script: &'j Script, effort: Effort<'j>, most: usize) -> Judge<'j> {
        let deciding = Deciding {
            whole: all,
            script,
            explains: true,
            likely: Vec::new(),
            suspects: Vec::new(),
            kept: Vec::new(),
        };
        Judge {
            all,
            script,
            effort,
            most,
            deciding,
            suspects: Vec::new(),
            n_open: 0,
            violations: Vec::new(),
            part_steps: Cell::new(PARTS_STEPS),
        }
    }

    fn answers(mut self) -> (Answers, Vec<Violation>) {
        let answers = Answers::by(Isolation::Causal, |level| self.ruling(level));
        let weakest: Vec<Level> =
            answers.weakest_broken().into_iter().map(|(level, _)| level).collect();
        self.violations.retain(|violation| weakest.contains(&violation.level));
        (answers, self.violations)
    }

    fn ruling(&mut self, level: Level) -> Ruling {
        if self.effort.is_over() {
            return Ruling::Unknown;
        }
        match self.answer(level) {
            // Trust an order only if it can be replayed.
            Answer::Holds(order)
                if level.isolation >= Isolation::Prefix
                    && replay::holds(self.all, self.script, level, &order).is_err() =>
            {
                Ruling::Unknown
            }
            Answer::Holds(order) => Ruling::Holds(order),
            Answer::Broken(places, violation) => self.broken(level, places, violation),
            Answer::Unknown => {
                let ruling = self.suspected(level);
                self.n_open += u32::from(matches!(ruling, Ruling::Unknown));
                ruling
            }
        }
    }

    /// Tries each checking method in turn until one decides `level`. Some can only find violations.
    fn answer(&mut self, level: Level) -> Answer {
        if let Some((place, violation)) = Unsteady::first(self.all, self.script, level) {
            return Answer::Broken(vec![place], Some(violation));
        }
        let is_known =
            self.script.unjudged.is_empty() && !begins_with_elements(self.all, self.script);
        // Without real-time order, a read may have observed nearly any write, and more steps rarely
        // help.
        let share = if level.order == Order::RealTime { 1 } else { 4 };
        // Once one level is undecided, the next ones rarely finish either.
        let share = share << self.n_open.min(HALVED_MAX);
        let steps = (LEVEL_STEPS + STEPS_EACH * self.all.len() as u64) / share;
        let mut effort = self.effort.up_to(steps);
        let given = effort.left;
        let answer = self.deciding.judge(level, &mut effort);
        self.effort.left -= given - effort.left;
        self.suspects = std::mem::take(&mut self.deciding.suspects);
        if !matches!(answer, Answer::Unknown) || !is_known {
            return answer;
        }
        if level.isolation == Isolation::Serializable {
            let found = self.serial(level, SERIAL_TRIES >> self.n_open.min(HALVED_MAX));
            match found.is_possible {
                Some(true) => return Answer::Holds(found.order),
                Some(false) => return Answer::Broken(self.until_broken(level), None),
                None => self.deciding.likely = with_rest(self.all, found.order),
            }
        }
        if self.all.len() <= self.most {
            let effort = &mut self.effort.up_to(ORDER_TRIES);
            match definition::order(self.all, self.script, level, effort) {
                Some(Some(order)) => return Answer::Holds(points(level, order)),
                Some(None) => return Answer::Broken(self.until_broken(level), None),
                None => {}
            }
        }
        Answer::Unknown
    }

    fn serial(&mut self, level: Level, tries: u64) -> Found {
        let mut effort = self.effort.up_to(tries);
        let given = effort.left;
        let found = serial::search(self.all, self.script, level.order, &mut effort);
        self.effort.left -= given - effort.left;
        found
    }

    /// Records a violation of `level` with the smallest witness that can be found.
    fn broken(&mut self, level: Level, suspects: Vec<u32>, violation: Option<Violation>) -> Ruling {
        let (all, script) = (self.all, self.script);
        let part = violation.as_ref().and_then(|_| alone(all, script, level, &suspects));
        let is_proved =
            part.as_ref().is_some_and(|(all, script)| self.is_part_broken(level, all, script));
        if is_proved
            && let Some((all, script)) = &part
            && let Some(mut violation) = violation
        {
            if violation.history.is_empty() {
                violation.history = lines(all, script);
            }
            return self.tell(violation);
        }
        let ruling = self.by_fewest(level, &suspects, true);
        if matches!(ruling, Ruling::Broken(_)) || suspects.is_empty() {
            return ruling;
        }
        // The whole history violates the level, but no sub-history was small enough to confirm it.
        let part = alone(all, script, level, &suspects);
        let history = part.map(|(all, script)| lines(&all, &script)).unwrap_or_default();
        let no_order = || Violation { history, ..self.no_order(level, suspects) };
        let violation = violation.unwrap_or_else(no_order);
        self.tell(violation)
    }

    /// Checks the neighbourhood of each suspect, which may be feasible when the whole history is
    /// not.
    fn suspected(&mut self, level: Level) -> Ruling {
        for suspect in std::mem::take(&mut self.suspects) {
            let ruling = self.by_fewest(level, &[suspect], false);
            if matches!(ruling, Ruling::Broken(_)) {
                return ruling;
            }
        }
        Ruling::Unknown
    }

    fn is_part_broken(&self, level: Level, all: &Transactions, script: &Script) -> bool {
        let steps = self.part_steps.get().min(PART_STEPS);
        let mut judge = Judge::of(all, script, Effort::of(steps, self.effort.stop), self.most);
        judge.deciding.explains = false;
        let answer = judge.answer(level);
        let spent = steps - judge.effort.left + all.len() as u64;
        self.part_steps.set(self.part_steps.get().saturating_sub(spent));
        matches!(answer, Answer::Broken(..))
    }

    /// Looks for a minimal sub-history around `suspects` that violates `level`, and records it.
    /// With `fall_back_to_all`, it also tries the whole history.
    fn by_fewest(&mut self, level: Level, suspects: &[u32], also_all: bool) -> Ruling {
        let (all, script, stop) = (self.all, self.script, self.effort.stop);
        let is_broken =
            |all: &Transactions, script: &Script| self.is_part_broken(level, all, script);
        let found = fewest(all, script, level, suspects, also_all, is_broken, stop);
        let Some(few) = found else { return Ruling::Unknown };
        let mut judge = Judge::of(&few.all, &few.script, Effort::of(PART_STEPS, stop), 0);
        let violation = match judge.answer(level) {
            Answer::Broken(places, Some(mut told)) if places.len() == few.places.len() => {
                for shown in &mut told.transactions {
                    shown.place = few.places[shown.place as usize];
                }
                told
            }
            _ => Violation {
                history: lines(&few.all, &few.script),
                ..self.no_order(level, few.places)
            },
        };
        self.tell(violation)
    }

    fn tell(&mut self, mut violation: Violation) -> Ruling {
        let words = Words { all: self.all, script: self.script };
        for shown in &mut violation.transactions {
            shown.text = words.transaction(shown.place);
            shown.transaction = self.all.transactions[shown.place as usize];
        }
        self.violations.push(violation);
        Ruling::Broken(Breach::Fault)
    }

    /// Returns transactions that have no valid order. For strict serializability, it omits those
    /// invoked after the first inexplicable transaction completed.
    fn until_broken(&self, level: Level) -> Vec<u32> {
        let all = 0..self.all.len() as u32;
        let is_part = |place: &u32| self.all.transactions[*place as usize].outcome != Outcome::Fail;
        if !self.deciding.explains
            || level.order != Order::RealTime
            || level.isolation != Isolation::Serializable
        {
            return all.filter(is_part).collect();
        }
        let mut ends: Vec<u64> = self.all.transactions.iter().map(|one| one.returned_ns).collect();
        ends.sort_unstable();
        let is_possible = |end_ns: &u64| {
            let (all, script) = until(self.all, self.script, *end_ns);
            let effort = &mut self.effort.up_to(SERIAL_TRIES);
            serial::search(&all, &script, level.order, effort).is_possible != Some(false)
        };
        let end_ns = ends.get(ends.partition_point(is_possible)).copied().unwrap_or(u64::MAX);
        all.filter(is_part)
            .filter(|&place| self.all.transactions[place as usize].invoked_ns <= end_ns)
            .collect()
    }

    fn no_order(&self, level: Level, places: Vec<u32>) -> Violation {
        let shown = |place: u32| Shown {
            place,
            text: String::new(),
            transaction: self.all.transactions[place as usize],
        };
        let text = match places.len() {
            1 => "T1 read a value that no order of the writes can produce".to_owned(),
            many => format!(
                "no order of these {many} transactions satisfies the isolation level, regardless \
                 of which write each read observed"
            ),
        };
        Violation {
            level,
            anomaly: "no possible order",
            transactions: places.into_iter().map(shown).collect(),
            because: vec![text],
            arrows: Vec::new(),
            others: 0,
            history: String::new(),
        }
    }
}

/// Appends the successful transactions that `order` lacks, by completion time.
fn with_rest(all: &Transactions, mut order: Vec<u32>) -> Vec<u32> {
    let mut is_there = vec![false; all.len()];
    order.iter().for_each(|&place| is_there[place as usize] = true);
    let mut rest: Vec<u32> = (0..all.len() as u32)
        .filter(|&place| {
            !is_there[place as usize] && all.transactions[place as usize].outcome == Outcome::Ok
        })
        .collect();
    rest.light_sort_by_key(|&place| all.transactions[place as usize].returned_ns);
    order.append(&mut rest);
    order
}

/// Converts a transaction order to a vertex order, with two vertices each for levels with
/// snapshots.
fn points(level: Level, order: Vec<u32>) -> Vec<u32> {
    match level.isolation {
        Isolation::Prefix | Isolation::SnapshotIsolation => {
            order.into_iter().flat_map(|place| [2 * place, 2 * place + 1]).collect()
        }
        _ => order,
    }
}

/// Returns the history as it was known at time `end_ns`.
fn until(all: &Transactions, script: &Script, end_ns: u64) -> (Transactions, Script) {
    let (mut all, mut script) = (all.clone(), script.clone());
    for (one, steps) in all.transactions.iter_mut().zip(&mut script.transactions) {
        if one.outcome == Outcome::Ok && one.returned_ns > end_ns {
            (one.outcome, one.returned_ns) = (Outcome::Unknown, u64::MAX);
            steps.retain(|(_, act)| act.changes());
            steps.iter_mut().for_each(|(_, act)| act.forget_result());
        }
        if one.invoked_ns > end_ns {
            one.outcome = Outcome::Fail;
        }
    }
    (all, script)
}

/// Explains why levels are undecided and what would decide them.
fn reasons(all: &Transactions, script: &Script) -> Vec<String> {
    let mut reasons: Vec<String> = Vec::new();
    for step in script.unjudged.iter().take(3) {
        let what = match step.key {
            _ if step.only_reads => "its result is not checked".to_owned(),
            Some(key) => format!("key `{}` is not checked", plain(all.key_name(key))),
            None => "Squall must assume that it could have changed any key".to_owned(),
        };
        let Unjudged { name, line, why, .. } = step;
        reasons.push(format!("the step `{name}` on line {line} {why}, so {what}"));
    }
    if let Some((line, number)) = script.unsure_addition(all) {
        reasons.push(format!(
            "the increment on line {line} returned {number}, which is ambiguous: use `--model \
             counter` if increments return the counter's new value, or `--model plain-counter` if \
             they return anything else, such as the amount added"
        ));
    }
    if begins_with_elements(all, script) {
        reasons.push(FILLED.to_owned());
    }
    if reasons.is_empty() {
        reasons.push(
            "some values that were read may have been written by more than one transaction; write \
             each value only once to each key"
                .to_owned(),
        );
    }
    reasons
}
