//! Names the anomaly of a counterexample, and says why its transactions have no order.

use super::super::level::Isolation;
use super::constraints::{ClaimKind, FixedOrder, ViewClaim};
use super::dependency::{PointDependency, PointOrderReason, find_shortest_cycle};
use super::model::SqlModel;
use super::solver::{SolverConflict, SolverRefutation, narrow_by_limits};
use super::statement::StatementKind;
use super::versions::{StatementRef, VersionMask};
use super::wording::ConstraintWording;

pub(super) const INDEX_DISAGREES: &str = "index disagrees with table";
pub(super) const DUPLICATE_KEY: &str = "duplicate key";
pub(super) const LOST_UPDATE: &str = "lost update";
pub(super) const WRONG_COUNT: &str = "wrong count";
pub(super) const PHANTOM: &str = "phantom";

const OTHER_CHOICES: &str = "every other choice of the rows that the statements saw fails too";

/// The name of an anomaly and its reasons. Arrows refer to positions in the counterexample.
#[derive(Debug, Default)]
pub(super) struct AnomalyExplanation {
    pub(super) anomaly: &'static str,
    pub(super) because: Vec<String>,
    pub(super) arrows: Vec<(usize, usize, String)>,
}

/// Explains why the solver found no order.
pub(super) struct RefutationExplainer<'a> {
    pub(super) wording: ConstraintWording<'a>,
    pub(super) model: SqlModel,
}

/// Returns the runs of consecutive versions in `versions`.
fn runs(mut versions: VersionMask) -> impl Iterator<Item = VersionMask> {
    std::iter::from_fn(move || {
        let run = versions & !versions.wrapping_add(versions.isolate_lowest_one());
        versions &= !run;
        (run != 0).then_some(run)
    })
}

impl RefutationExplainer<'_> {
    pub(super) fn explain(&self, refutation: &SolverRefutation) -> AnomalyExplanation {
        let candidates = &refutation.candidates;
        let mut result = match refutation.conflict {
            SolverConflict::NoVersion(view) if candidates[view] == 0 => self.contradiction(view),
            SolverConflict::Cycle => self.explain_cycles(self.cycle(candidates, None).as_slice()),
            SolverConflict::NoVersion(view) => {
                let choices = runs(candidates[view]).map(|run| Some((view, run)));
                self.explain_cycles(
                    &choices.filter_map(|it| self.cycle(candidates, it)).collect::<Vec<_>>(),
                )
            }
            SolverConflict::Limit(index) => self.exceeded_limit(index, candidates),
        };
        if refutation.is_guessed && !result.because.iter().any(|it| it.starts_with(OTHER_CHOICES)) {
            result.because.push(OTHER_CHOICES.into());
        }
        result
    }

    fn claims(&self, view: usize) -> impl Iterator<Item = &ViewClaim> {
        self.wording.constraints.claims.iter().flatten().filter(move |it| it.view == view)
    }

    fn is_about_key(&self, claim: &ViewClaim) -> bool {
        matches!(claim.kind, ClaimKind::Absent | ClaimKind::UniqueKey)
            && self.wording.names.get(claim.at).kind.is_keyed()
    }

    /// Explains two answers from one snapshot that need different versions of a row.
    fn contradiction(&self, view: usize) -> AnomalyExplanation {
        let ConstraintWording { names, group, constraints } = self.wording;
        let all = group.rows[constraints.views[view].row].all();
        let claims: Vec<&ViewClaim> = self.claims(view).collect();
        let mut pairs = claims.iter().flat_map(|one| claims.iter().map(move |it| [*one, *it]));
        let pair = pairs.find(|[one, other]| all & !one.excluded & !other.excluded == 0);
        let claims = pair.map_or(claims.clone(), Vec::from);
        let anomaly = match claims.iter().all(|it| it.kind == ClaimKind::Returned) {
            true if claims.iter().any(|it| names.get(it.at).kind.is_write()) => LOST_UPDATE,
            true => "non-repeatable read",
            false if claims.iter().any(|it| names.get(it.at).is_refused_insert()) => PHANTOM,
            false if claims.iter().any(|it| self.is_about_key(it)) => DUPLICATE_KEY,
            false => PHANTOM,
        };
        let seen =
            claims.iter().filter(|it| matches!(it.kind, ClaimKind::Returned | ClaimKind::Present));
        let near = seen.map(|it| it.excluded.trailing_ones() as usize).next().unwrap_or(1);
        let mut result = pair.and_then(|it| self.explain_opposing(it)).unwrap_or_else(|| {
            let because = claims.iter().map(|it| self.wording.claim(it, near).0).collect();
            AnomalyExplanation { because, ..AnomalyExplanation::default() }
        });
        result.because.push("one snapshot cannot give these answers".into());
        AnomalyExplanation { anomaly, ..result }
    }

    /// Explains two claims about one view as a cycle: one answer needs the row before some write,
    /// and the other after it.
    fn explain_opposing(&self, [one, other]: [&ViewClaim; 2]) -> Option<AnomalyExplanation> {
        let (view, at) = (one.view, self.wording.constraints.views[one.view]);
        let row = &self.wording.group.rows[at.row];
        let reader = self.wording.constraints.points[at.point].0;
        let mut cycles = Vec::new();
        for (earlier, later) in [(one, other), (other, one)] {
            for (version, written) in row.versions.iter().enumerate().skip(1) {
                let allows = |claim: &ViewClaim, it: usize| claim.excluded >> it & 1 == 0;
                if written.writer != reader
                    && allows(earlier, version - 1)
                    && allows(later, version)
                {
                    let missed = PointOrderReason::Missed { view, version, claim: Some(*earlier) };
                    let saw = PointOrderReason::Saw { view, version, claim: Some(*later) };
                    cycles.push(vec![
                        PointDependency { from: at.point, to: written.writer, reason: missed },
                        PointDependency { from: written.writer, to: at.point, reason: saw },
                    ]);
                }
            }
        }
        (!cycles.is_empty()).then(|| self.describe_cycle(&self.most_likely(cycles)))
    }

    /// Explains a count by a row that must have been counted wrongly.
    fn exceeded_limit(&self, index: usize, candidates: &[VersionMask]) -> AnomalyExplanation {
        let ConstraintWording { names, group, constraints } = self.wording;
        let limit = &constraints.limits[index];
        let is_too_high = limit.terms.iter().any(|(_, mask)| mask & 1 == 1);
        let (mut rows, mut cycles, mut contradicting) = (Vec::new(), Vec::new(), Vec::new());
        for &(view, mask) in limit.terms.iter().filter(|(it, mask)| candidates[*it] & !mask == 0) {
            let row = constraints.views[view].row;
            let version =
                if is_too_high { !mask } else { candidates[view] }.trailing_zeros() as usize;
            if group.rows[row].versions[version].writer == limit.at.transaction {
                continue;
            }
            rows.push(self.wording.version(row, version));
            let others = runs(constraints.candidates[view] & !mask);
            cycles.extend(others.filter_map(|run| self.cycle(candidates, Some((view, run)))));
            if constraints.candidates[view] & !mask == 0 {
                let claim =
                    self.claims(view).find(|it| it.at != limit.at && it.excluded & !mask != 0);
                contradicting.extend(claim.map(|it| (it, version)));
            }
        }
        rows.dedup();
        let mut result = self.explain_cycles(&cycles);
        let is_key = !names.get(limit.at).is_refused_insert()
            && contradicting.iter().any(|it| self.is_about_key(it.0));
        let anomaly = if is_key { DUPLICATE_KEY } else { self.name_for_wrong_read(limit.at) };
        if let ([(other, _)], [_], true) = (&contradicting[..], &rows[..], cycles.is_empty())
            && let Some(own) = self.claims(other.view).find(|it| it.at == limit.at)
            && let Some(opposing) = self.explain_opposing([own, other])
        {
            return AnomalyExplanation { anomaly, ..opposing };
        }
        let name = names.statement(limit.at);
        if !result.arrows.is_empty() && !result.arrows.iter().any(|it| it.2.contains(&name)) {
            return result;
        }
        let closing = result.because.pop_if(|it| it.starts_with(OTHER_CHOICES));
        result
            .because
            .extend(contradicting.iter().map(|(it, near)| self.wording.claim(it, *near).0));
        result.because.push(match is_too_high {
            true => format!(
                "{}, but it cannot have seen {}",
                names.outcome(limit.at),
                rows.join(" or ")
            ),
            false => {
                format!("{}, but it must have seen {}", names.outcome(limit.at), rows.join(" and "))
            }
        });
        result.because.extend(closing.filter(|it| it != OTHER_CHOICES));
        if result.arrows.is_empty() {
            result.anomaly = anomaly;
        }
        result
    }

    /// Names an answer that no snapshot explains.
    fn name_for_wrong_read(&self, at: StatementRef) -> &'static str {
        match (self.model.isolation, self.wording.names.get(at).kind) {
            (Isolation::SnapshotIsolation | Isolation::Serializable, _) => PHANTOM,
            (_, StatementKind::Count) => WRONG_COUNT,
            (_, StatementKind::Keys) => INDEX_DISAGREES,
            (_, StatementKind::Update | StatementKind::Delete) => "skipped row",
            _ => PHANTOM,
        }
    }

    /// Returns a shortest cycle under `candidates`, of which `choice` replaces those of one view.
    fn cycle(
        &self,
        candidates: &[VersionMask],
        choice: Option<(usize, VersionMask)>,
    ) -> Option<Vec<PointDependency>> {
        let mut candidates = candidates.to_vec();
        choice.into_iter().for_each(|(view, versions)| candidates[view] = versions);
        let mut cycle =
            find_shortest_cycle(self.wording.constraints, self.wording.group, &candidates)?;
        cycle.retain(|it| it.reason.fixed() != Some(FixedOrder::Program));
        Some(cycle)
    }

    /// Returns the versions on the other side of the dependency's write that the answers also allow.
    fn alternatives(&self, dependency: &PointDependency) -> Vec<(usize, VersionMask)> {
        let (view, beyond) = match dependency.reason {
            PointOrderReason::Fixed(_) => return Vec::new(),
            PointOrderReason::Saw { view, version, .. } => (view, (1 << version) - 1),
            PointOrderReason::Missed { view, version, .. } => (view, VersionMask::MAX << version),
        };
        runs(self.wording.constraints.candidates[view] & beyond).map(|run| (view, run)).collect()
    }

    /// Returns the candidates that the times of the transactions make likely.
    fn likely_candidates(&self) -> Vec<VersionMask> {
        let ConstraintWording { names, group, constraints } = self.wording;
        let likely = constraints.views.iter().zip(&constraints.candidates).map(|(view, all)| {
            let (reader, mut left) = (names.committed[constraints.points[view.point].0], *all);
            for (version, it) in group.rows[view.row].versions.iter().enumerate().skip(1) {
                let writer = names.committed[it.writer];
                if writer.end_ns < reader.begin_ns {
                    left &= VersionMask::MAX << version;
                } else if reader.end_ns < writer.begin_ns {
                    left &= (1 << version) - 1;
                }
            }
            if left == 0 { *all } else { left }
        });
        let mut likely: Vec<VersionMask> = likely.collect();
        while narrow_by_limits(&constraints.limits, &mut likely) == Ok(true) {}
        likely
    }

    /// Returns the cycle with the fewest guesses and steps back in time, from its first transaction.
    fn most_likely(&self, cycles: Vec<Vec<PointDependency>>) -> Vec<PointDependency> {
        let ConstraintWording { names, constraints, .. } = self.wording;
        let owner = |point: usize| constraints.points[point].0;
        let goes_back = |it: &&PointDependency| {
            names.committed[owner(it.to)].end_ns < names.committed[owner(it.from)].begin_ns
        };
        let cost = |cycle: &Vec<PointDependency>| {
            let n_guesses = cycle.iter().filter(|it| it.reason.is_guess()).count();
            (n_guesses, cycle.iter().filter(goes_back).count(), cycle.len())
        };
        let mut cycle = cycles.into_iter().min_by_key(cost).unwrap_or_default();
        let first = (0..cycle.len()).min_by_key(|it| names.position(owner(cycle[*it].from)));
        cycle.rotate_left(first.unwrap_or(0));
        cycle
    }

    fn describe_cycle(&self, cycle: &[PointDependency]) -> AnomalyExplanation {
        let ConstraintWording { names, constraints, .. } = self.wording;
        let position = |point: usize| names.position(constraints.points[point].0);
        let arrow =
            |it: &PointDependency| (position(it.from), position(it.to), self.wording.reason(it));
        let arrows: Vec<(usize, usize, String)> = cycle.iter().map(arrow).collect();
        let sentence = |(from, to, why): &(usize, usize, String)| match from == to {
            true => why.clone(),
            false => format!("T{} must precede T{}: {why}", from + 1, to + 1),
        };
        let because = arrows.iter().map(sentence).collect();
        AnomalyExplanation { anomaly: self.name_cycle(cycle), because, arrows }
    }

    /// Explains what most likely happened: one of the cycles that the solver `found`, of their
    /// alternatives, or the cycle of the likely candidates.
    fn explain_cycles(&self, found: &[Vec<PointDependency>]) -> AnomalyExplanation {
        let candidates = &self.wording.constraints.candidates;
        let choices = found.iter().flatten().flat_map(|it| self.alternatives(it));
        let mut cycles = found.to_vec();
        cycles.extend(choices.filter_map(|it| self.cycle(candidates, Some(it))));
        cycles.extend(self.cycle(&self.likely_candidates(), None));
        let cycle = self.most_likely(cycles);
        let AnomalyExplanation { anomaly, mut because, arrows } = self.describe_cycle(&cycle);
        let alternatives = cycle
            .iter()
            .flat_map(|it| self.alternatives(it).into_iter().map(move |other| (it, other)));
        let refuted: Vec<Option<String>> =
            alternatives.map(|(it, other)| self.refute(it, other)).collect();
        because.extend(refuted.iter().flatten().cloned());
        if refuted.contains(&None) {
            let reasons = |other: &Vec<PointDependency>| {
                other.iter().map(|it| self.wording.reason(it)).collect::<Vec<_>>()
            };
            let is_new =
                |all: &Vec<String>| all.iter().any(|it| arrows.iter().all(|arrow| arrow.2 != *it));
            because.push(match found.iter().map(reasons).find(is_new) {
                Some(example) => {
                    format!("{OTHER_CHOICES}, such as this cycle: {}", example.join("; "))
                }
                None => OTHER_CHOICES.into(),
            });
        }
        AnomalyExplanation { anomaly, because, arrows }
    }

    /// Says why the statement behind `dependency` cannot have seen the versions in `run` instead, if
    /// one cycle shows that.
    fn refute(
        &self,
        dependency: &PointDependency,
        (view, run): (usize, VersionMask),
    ) -> Option<String> {
        let at = self.wording.constraints.views[view];
        let (when, version) = match dependency.reason {
            PointOrderReason::Missed { .. } => ("after", run.trailing_zeros()),
            _ => ("before", VersionMask::BITS - run.leading_zeros()),
        };
        let cycle = self.cycle(&self.wording.constraints.candidates, Some((view, run)))?;
        let others = cycle.iter().filter(|it| it.reason.view() != Some(view));
        let why: Vec<String> = others.map(|it| self.wording.reason(it)).collect();
        let (reader, write) =
            (self.wording.owner(at.point), self.wording.write(at.row, version as usize));
        (!why.is_empty())
            .then(|| format!("{reader} cannot have run {when} {write}, because {}", why.join("; ")))
    }

    fn name_cycle(&self, cycle: &[PointDependency]) -> &'static str {
        let has = |order| cycle.iter().any(|it| it.reason.fixed() == Some(order));
        let claims: Vec<ViewClaim> = cycle.iter().filter_map(|it| it.reason.claim()).collect();
        let is_miss = |it: &&PointDependency| matches!(it.reason, PointOrderReason::Missed { .. });
        let misses: Vec<Option<ViewClaim>> =
            cycle.iter().filter(is_miss).map(|it| it.reason.claim()).collect();
        let is_item = |it: &Option<ViewClaim>| it.is_some_and(|it| it.kind == ClaimKind::Returned);
        let by_predicate = claims.iter().find(|it| it.kind != ClaimKind::Returned);
        let writes = |it: &Option<ViewClaim>| {
            it.is_some_and(|it| self.wording.names.get(it.at).kind.is_write())
        };
        let is_write_order =
            |it: &PointDependency| matches!(it.reason.fixed(), Some(FixedOrder::Overwrite(_)));
        if !claims.is_empty() && claims.iter().all(|it| self.is_about_key(it)) {
            return DUPLICATE_KEY;
        }
        match (&misses[..], by_predicate) {
            ([], _) if cycle.iter().all(is_write_order) => "write cycle (G0)",
            ([], None) => "circular information flow (G1c)",
            ([one], _) if has(FixedOrder::FinalRead) && is_item(one) => "lost write",
            ([_], _) if has(FixedOrder::FinalRead) => "lost row",
            (_, Some(claim))
                if matches!(
                    self.model.isolation,
                    Isolation::StatementSnapshot | Isolation::ReadCommitted
                ) =>
            {
                self.name_for_wrong_read(claim.at)
            }
            ([one], _) if has(FixedOrder::RealTime) && is_item(one) && cycle.len() == 2 => {
                "stale read"
            }
            ([] | [_], Some(_)) => PHANTOM,
            ([one], None)
                if writes(one) || cycle.iter().any(is_write_order) && cycle.len() == 2 =>
            {
                LOST_UPDATE
            }
            ([_], None) => "read skew (G-single)",
            (all, None) if all.iter().all(is_item) => "write skew (G2-item)",
            _ => "predicate write skew (G2)",
        }
    }
}
