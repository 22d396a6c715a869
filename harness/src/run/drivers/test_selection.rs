//! Chooses the test commands of one run, by the rules of docs/drivers.md.

use std::collections::BTreeSet;

use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;

use crate::stores::test_commands::TestCommandKind::{
    self, Anytime, Eventually, Finally, First, Parallel, Serial, Singleton,
};
use crate::stores::test_commands::TestTemplateFile;

/// The commands of one run, all from the same template.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct TestSelection {
    pub(super) first: Option<TestTemplateFile>,
    /// One singleton driver, or all parallel and serial drivers.
    pub(super) drivers: Vec<TestTemplateFile>,
    pub(super) anytime: Vec<TestTemplateFile>,
    /// The `eventually_` or `finally_` command that ends the run.
    pub(super) last: Option<TestTemplateFile>,
    /// The `eventually_` command to run if `last` is a `finally_` command that must not run.
    pub(super) fallback: Option<TestTemplateFile>,
}

impl TestSelection {
    /// Chooses among `commands`. Returns `None` if no template has a command for the fault phase,
    /// unless Squall's own client provides the load.
    pub(super) fn choose(
        commands: &[TestTemplateFile],
        has_client: bool,
        rng: &mut ChaCha8Rng,
    ) -> Option<TestSelection> {
        let is_load = |it: &&TestTemplateFile| {
            has_client || matches!(it.kind(), Some(Parallel | Serial | Singleton | Anytime))
        };
        let templates: BTreeSet<_> =
            commands.iter().filter(is_load).map(|it| &it.template).collect();
        let template = *Vec::from_iter(templates).choose(rng)?;
        let of_kinds = |kinds: &[TestCommandKind]| -> Vec<TestTemplateFile> {
            let own = commands.iter().filter(|it| it.template == *template);
            own.filter(|it| it.kind().is_some_and(|kind| kinds.contains(&kind))).cloned().collect()
        };
        let singletons = of_kinds(&[Singleton]).into_iter().map(|it| vec![it]);
        let repeated = Some(of_kinds(&[Parallel, Serial])).filter(|all| !all.is_empty());
        let drivers = Vec::from_iter(singletons.chain(repeated)).choose(rng).cloned();
        let eventually =
            if drivers.is_some() || has_client { of_kinds(&[Eventually]) } else { Vec::new() };
        Some(TestSelection {
            first: of_kinds(&[First]).choose(rng).cloned(),
            drivers: drivers.unwrap_or_default(),
            anytime: of_kinds(&[Anytime]),
            fallback: eventually.choose(rng).cloned(),
            last: [eventually, of_kinds(&[Finally])].concat().choose(rng).cloned(),
        })
    }

    pub(super) fn has_singleton(&self) -> bool {
        self.drivers.iter().any(|it| it.kind() == Some(Singleton))
    }

    pub(super) fn last_kind(&self) -> Option<TestCommandKind> {
        self.last.as_ref()?.kind()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::support::seed::generator;

    fn choices(paths: &str) -> Vec<Option<TestSelection>> {
        let file = |path: &str| {
            let (template, name) = path.split_once('/').unwrap();
            TestTemplateFile { template: template.into(), name: name.into() }
        };
        let files: Vec<_> = paths.split_whitespace().map(file).collect();
        (0..200)
            .map(|seed| TestSelection::choose(&files, false, &mut generator(seed, "")))
            .collect()
    }

    #[test]
    fn a_run_keeps_to_one_template_and_the_seeds_reach_every_command() {
        let paths = "a/first_1 a/first_2 a/parallel_driver_1 a/serial_driver_1 a/singleton_driver_1 \
                     a/singleton_driver_2 a/anytime_1 a/eventually_1 a/finally_1 a/finally_2 \
                     b/parallel_driver_1";
        let mut reached = BTreeSet::new();
        for chosen in choices(paths).into_iter().map(Option::unwrap) {
            let all = chosen.first.iter().chain(&chosen.drivers).chain(&chosen.anytime);
            let all: Vec<_> = all.chain(&chosen.last).collect();
            assert!(all.iter().all(|it| it.template == all[0].template));
            assert!(!chosen.has_singleton() || chosen.drivers.len() == 1);
            assert_eq!(chosen.first.is_some(), all[0].template == "a");
            reached.extend(all.into_iter().map(TestTemplateFile::path));
        }
        assert_eq!(reached.len(), paths.split_whitespace().count());
    }

    #[test]
    fn eventually_needs_a_driver_and_a_template_needs_load() {
        assert!(choices("a/first_1 a/finally_1").iter().all(Option::is_none));
        for chosen in choices("a/anytime_1 a/eventually_1 b/finally_1") {
            let TestSelection { last, fallback, anytime, .. } = chosen.unwrap();
            assert_eq!((last, fallback, anytime.len()), (None, None, 1));
        }
    }
}
