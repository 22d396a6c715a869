//! Tests of the whole shrinking search against mock stores whose failure needs specific faults and
//! occurs in only some runs.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::*;
use crate::plan::options::plan::plan_from_args;

/// A mock store that fails in 20 % of the runs that include all of `required_faults`.
struct FlakyStore {
    required_faults: Vec<u64>,
    rng: ChaCha8Rng,
    runs: u32,
    kept: Vec<RunPlan>,
}

impl FlakyStore {
    fn can_fail(&self, plan: &RunPlan) -> bool {
        let has = |id: &u64| plan.schedule.iter().any(|it| it.id == *id && it.for_ms >= 300);
        self.required_faults.iter().all(has) && plan.timing.storm_ms >= 1_000
    }
}

impl ShrinkOracle for FlakyStore {
    fn test_plan(&mut self, plan: &RunPlan) -> Result<Option<CandidateResult>> {
        self.runs += 1;
        assert_eq!(plan.validate(), Ok(()));
        let is_hit = self.can_fail(plan) && self.rng.random_bool(0.2);
        Ok(Some(if is_hit {
            CandidateResult::Hit(ShrinkHint::default())
        } else {
            CandidateResult::Miss(1)
        }))
    }

    fn save_smaller_plan(&mut self, plan: &RunPlan, _left_out: &[PlanReduction]) -> Result<()> {
        self.kept.push(plan.clone());
        Ok(())
    }
}

fn faulty_plan(seed: u64) -> RunPlan {
    let args = ["raft", "--nodes=5", "--time=30s", "--faults=kill,pause,partition"];
    let seed = format!("--seed={seed}");
    let args = args.into_iter().map(str::to_owned).chain([seed]).collect::<Vec<_>>();
    plan_from_args(&args).expect("a plan")
}

#[test]
fn a_schedule_is_shrunk_to_the_faults_that_the_failure_needs() {
    let (mut runs, mut minimal) = (Vec::new(), 0);
    for seed in 1..=21 {
        let plan = faulty_plan(seed);
        assert!(plan.schedule.len() > 10, "{}", plan.schedule.len());
        let required_faults = vec![plan.schedule[2].id, plan.schedule[7].id];
        let rng = ChaCha8Rng::seed_from_u64(seed);
        let mut store = FlakyStore { required_faults, rng, runs: 0, kept: Vec::new() };
        let (finished, small) =
            shrink_plan(plan, ShrinkHint::default(), (2, 10), &mut store).expect("runs");
        assert!(finished && store.can_fail(&small), "it lost what the failure needs");
        assert_eq!(store.kept.last(), Some(&small), "each step is kept");
        assert_eq!(RunPlan::from_toml(&small.to_toml()), Ok(small.clone()));
        minimal += u32::from(small.schedule.len() == 2 && small.system.nodes() == 3);
        runs.push(store.runs + 10);
    }
    runs.sort_unstable();
    assert!(runs[10] <= 250, "the median took {} runs: {runs:?}", runs[10]);
    assert!(minimal > 10, "{minimal} of 21 are minimal");
}

#[test]
fn faults_after_the_violation_are_cut_first() {
    let plan = faulty_plan(1);
    let clue = ShrinkHint { proved_ms: Some(9_000), ..ShrinkHint::default() };
    let (first, at_ms) = (candidate_reductions(&plan, &clue, false), 9_500);
    assert!(first.contains(&PlanReduction::EndFaultsAt { at_ms }), "{first:?}");
    let (short, done) = apply_reductions(
        &plan,
        &[PlanReduction::EndFaultsAt { at_ms }, PlanReduction::Nodes(3), PlanReduction::Clients(5)],
    );
    assert_eq!(done.len(), 3);
    assert_eq!((short.system.nodes(), short.workload.options().clients), (3, 5));
    assert_eq!(short.timing.warm_up_ms + short.timing.storm_ms, at_ms);
    assert!(short.schedule.iter().all(|it| it.at_ms + it.for_ms <= at_ms));
    assert!(short.schedule.len() < plan.schedule.len() && !short.schedule.is_empty());
}

/// A mock store that always fails if `fails` accepts the plan, and that allows only `runs_left` runs.
struct BudgetedStore {
    fails: fn(&RunPlan) -> bool,
    runs_left: u32,
}

impl ShrinkOracle for BudgetedStore {
    fn test_plan(&mut self, plan: &RunPlan) -> Result<Option<CandidateResult>> {
        assert_eq!(plan.validate(), Ok(()));
        let Some(runs_left) = self.runs_left.checked_sub(1) else { return Ok(None) };
        self.runs_left = runs_left;
        let hit = (self.fails)(plan).then(ShrinkHint::default);
        Ok(Some(hit.map_or(CandidateResult::Miss(1), CandidateResult::Hit)))
    }

    fn save_smaller_plan(&mut self, _plan: &RunPlan, _left_out: &[PlanReduction]) -> Result<()> {
        Ok(())
    }
}

#[test]
fn the_first_runs_end_the_plan_after_the_witness_and_drop_all_faults() {
    let episodes = ["raft", "--time=30s", "--faults=episodes", "--seed=1"].map(str::to_owned);
    for plan in [faulty_plan(1), plan_from_args(&episodes).expect("a plan")] {
        let shrink = |proved_ms, fails, runs_left| {
            let (hint, mut store) = (
                ShrinkHint { proved_ms, ..ShrinkHint::default() },
                BudgetedStore { fails, runs_left },
            );
            let (_, small) = shrink_plan(plan.clone(), hint, (2, 2), &mut store).expect("runs");
            (small.schedule.is_empty(), small.timing.warm_up_ms + small.timing.storm_ms)
        };
        let end_ms = plan.timing.warm_up_ms + plan.timing.storm_ms;
        assert_eq!(shrink(Some(9_000), |_| true, 1), (true, 9_500));
        assert_eq!(shrink(Some(9_000), |plan| !plan.schedule.is_empty(), 2), (false, 9_500));
        assert_eq!(shrink(Some(9_000), |plan| plan.timing.storm_ms > 12_000, 3), (true, end_ms));
        assert_eq!(shrink(None, |_| true, 1), (true, end_ms));
    }
}

#[test]
fn the_suspected_fault_is_first_tried_alone() {
    let plan = faulty_plan(1);
    let suspect = plan.schedule[2].id;
    let hint = ShrinkHint { suspected_fault: Some(suspect), ..ShrinkHint::default() };
    let first = &opening_reductions(&plan, &hint)[0];
    let (smaller, removed) = apply_reductions(&plan, first);
    assert_eq!(removed, *first);
    assert_eq!(Vec::from_iter(smaller.schedule.iter().map(|it| it.id)), [suspect]);
}
