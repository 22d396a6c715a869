//! Rules T13 and T18: membership changes one step at a time, and each node uses the latest
//! configuration in its own log or snapshot.
//!
//! A configuration applies as soon as its entry is in the log, until the entry is removed (Raft
//! §6). A node must therefore trace its new configuration before it sends its next message. Traces
//! do not record a snapshot's configuration, so it is inferred as the last one applied up to the
//! snapshot's index. T18 therefore needs complete traces.

use std::collections::BTreeMap;

use super::breach::{Breaches, Rule, Sight};
use super::event::{Config, Index, Role, Stage, Term};
use super::names::NameId;
use super::node::{NodeState, Turn};
use super::scene::Scene;
use super::tell::entry;

/// Maximum number of members in two configurations for the exhaustive overlap check (2^12 subsets).
const MEMBERS_MAX: usize = 12;

/// Maximum number of configurations kept. The oldest are evicted first.
const CONFIGS_MAX: usize = 1 << 12;

/// State of rules T13 and T18: the configuration in each configuration entry.
#[derive(Debug, Clone, Default)]
pub(super) struct Membership {
    known: BTreeMap<(Index, Term), (Config, Sight)>,
    /// The applied configurations by log index, with the initial one at index 0.
    applied: BTreeMap<Index, Config>,
    /// Whether a log predates the traces, so that earlier configuration changes are unknown.
    pub(super) began_earlier: bool,
}

impl Membership {
    /// Checks a newly appended configuration against the previous one and against other nodes'
    /// copies.
    pub(super) fn config(
        &mut self,
        scene: Scene<'_>,
        index: Index,
        stage: Stage,
        config: &Config,
        breaches: &mut Breaches,
    ) {
        let me = scene.me();
        if stage != Stage::Appended {
            return;
        }
        let Some(place) = me.config_entries.iter().rposition(|(at, _)| *at == index) else {
            return;
        };
        let term = me.config_entries[place].1;
        if me.role == Role::Leader {
            let before = place.checked_sub(1).map(|before| me.config_entries[before]);
            one_at_a_time(scene, before, index, breaches);
            overlapping(scene, index, config, breaches);
        }
        let (known, at) =
            self.known.entry((index, term)).or_insert_with(|| (config.clone(), scene.sight));
        if known != config {
            breaches.add(Rule::Membership, || {
                let place = entry(index, term);
                let message = format!(
                    "{place} contains two different configurations: {} and {}",
                    tell(scene, known),
                    tell(scene, config)
                );
                let says =
                    |config: &Config| format!("configuration at {place}: {}", tell(scene, config));
                (message, vec![at.says(says(known)), scene.sight.says(says(config))])
            });
        }
        if self.known.len() > CONFIGS_MAX {
            self.known.pop_first();
        }
    }

    /// Records the initial configuration from a node that recovered no configuration entry.
    pub(super) fn begins(&mut self, node: &NodeState) {
        // A node that joins later does not know the initial configuration.
        if node.log.last_index() == 0 && !node.config.voters.is_empty() {
            self.applied.entry(0).or_insert_with(|| node.config.clone());
        }
    }

    /// Records the configuration in an applied entry, if it has one.
    pub(super) fn apply(&mut self, index: Index, term: Term) {
        if let Some((config, _)) = self.known.get(&(index, term)) {
            self.applied.entry(index).or_insert_with(|| config.clone());
            if self.applied.len() > CONFIGS_MAX {
                self.applied.pop_first();
            }
        }
    }

    /// Returns the configuration of a snapshot that ends at `index`, if known.
    fn in_snapshot(&self, index: Index) -> Option<&Config> {
        let last = self.applied.range(..=index).next_back();
        last.map(|(_, config)| config).filter(|_| !self.began_earlier)
    }

    /// Checks, at a node's next send, that it switched configuration after a truncation or
    /// snapshot.
    pub(super) fn turned(&self, scene: Scene<'_>, turn: Turn, breaches: &mut Breaches) {
        let me = scene.me();
        let expected = match (me.config_entries.last(), turn) {
            (Some(place), _) => self.known.get(place).map(|(config, _)| config),
            (None, Turn::Truncated(_)) => me.config_before.as_ref(),
            (None, Turn::Installed(index, _)) => self.in_snapshot(index),
        };
        let Some(expected) = expected.filter(|expected| **expected != me.config) else {
            return;
        };
        let goes_on = || {
            let own = tell(scene, &me.config);
            scene.sight.says(format!("sends a message while using configuration {own}"))
        };
        match turn {
            Turn::Truncated(sight) => breaches.add(Rule::Membership, || {
                let message = format!(
                    "{} removed a membership change from its log but still uses configuration {}; \
                     it should have reverted to {}",
                    scene.name(),
                    tell(scene, &me.config),
                    tell(scene, expected)
                );
                (message, vec![sight.says("removes the membership change from its log"), goes_on()])
            }),
            Turn::Installed(_, sight) => {
                breaches.add_absent(Rule::SnapshotMembers, scene.everybody(), || {
                    let message = format!(
                        "{} installed a snapshot with configuration {}, but still uses \
                         configuration {}",
                        scene.name(),
                        tell(scene, expected),
                        tell(scene, &me.config)
                    );
                    (message, vec![sight.says("installs the snapshot"), goes_on()])
                });
            }
        }
    }

    /// Checks that a node that counts votes or replicas uses the latest configuration in its log,
    /// committed or not (Raft §6). `action` is a verb for the message.
    pub(super) fn decides(&self, scene: Scene<'_>, what: &str, breaches: &mut Breaches) {
        let me = scene.me();
        let Some((config, at)) = me.config_entries.last().and_then(|place| self.known.get(place))
        else {
            return;
        };
        if *config == me.config {
            return;
        }
        breaches.add(Rule::Membership, || {
            let own = tell(scene, &me.config);
            let message = format!(
                "{} {what} using configuration {own}, but the latest configuration in its log is \
                 {}",
                scene.name(),
                tell(scene, config)
            );
            let facts = vec![
                at.says(format!("configuration appended: {}", tell(scene, config))),
                scene.sight.says(format!("{what} using configuration {own}")),
            ];
            (message, facts)
        });
    }
}

/// Checks that a leader appends a configuration only after the previous one is committed (Ongaro's
/// thesis §4.1 and §4.3).
fn one_at_a_time(
    scene: Scene<'_>,
    before: Option<(Index, Term)>,
    index: Index,
    breaches: &mut Breaches,
) {
    let me = scene.me();
    let Some((before, term)) = before.filter(|(before, _)| *before > me.commit) else {
        return;
    };
    breaches.add(Rule::Membership, || {
        let earlier = entry(before, term);
        let message = format!(
            "{} appended a configuration change at index {index} while the previous change, at \
             {earlier}, was not yet committed",
            scene.name()
        );
        (
            message,
            vec![scene.sight.says(format!(
                "configuration appended at index {index}, committed up to {}",
                me.commit
            ))],
        )
    });
}

fn overlapping(scene: Scene<'_>, index: Index, config: &Config, breaches: &mut Breaches) {
    let before = &scene.me().config;
    let Some(apart) = disjoint(before, config) else { return };
    breaches.add(Rule::Membership, || {
        let (old, new) = (tell(scene, before), tell(scene, config));
        let names: Vec<&str> = apart.iter().map(|member| scene.text(*member)).collect();
        let message = format!(
            "at index {index}, {} changed the configuration from {old} to {new}, which allows two \
             disjoint majorities: {} in the old configuration, and the other nodes in the new one",
            scene.name(),
            names.join(" and ")
        );
        (message, vec![scene.sight.says(format!("configuration appended: {new}, after {old}"))])
    });
}

/// Returns a majority of `one` whose complement is a majority of `other`, if there is any.
fn disjoint(one: &Config, other: &Config) -> Option<Vec<NameId>> {
    let mut members: Vec<NameId> = one.sets().chain(other.sets()).flatten().copied().collect();
    members.sort_unstable();
    members.dedup();
    if members.len() > MEMBERS_MAX {
        return None;
    }
    let decides = |config: &Config, side: u32, chosen: u32| {
        config.sets().all(|set| {
            let is_chosen = |member: &&NameId| {
                members.binary_search(member).is_ok_and(|place| (chosen >> place & 1) == side)
            };
            set.iter().filter(is_chosen).count() > set.len() / 2
        })
    };
    let chosen = (0..1u32 << members.len())
        .find(|chosen| decides(one, 1, *chosen) && decides(other, 0, *chosen))?;
    let is_chosen = |place: &usize| chosen >> place & 1 == 1;
    Some((0..members.len()).filter(is_chosen).map(|place| members[place]).collect())
}

fn tell(scene: Scene<'_>, config: &Config) -> String {
    let set = |members: &[NameId]| {
        members.iter().map(|member| scene.text(*member)).collect::<Vec<_>>().join(" ")
    };
    match &config.voters_old {
        Some(old) => format!("[{}] jointly with [{}]", set(&config.voters), set(old)),
        None => format!("[{}]", set(&config.voters)),
    }
}

/// Records that a configuration entry was appended to the node's log.
pub(super) fn appended(node: &mut NodeState, index: Index, term: Term) {
    node.config_entries.push((index, term));
}

/// Marks the node's pending configuration switch as checked.
pub(super) fn settled(node: &mut NodeState) {
    node.turn = None;
    if node.config_entries.is_empty() {
        node.config_before = Some(node.config.clone());
    }
}

/// Drops the configuration entries from index `from` on and, if any, expects a configuration
/// switch.
pub(super) fn truncated(node: &mut NodeState, from: Index, sight: Sight) {
    if node.config_entries.last().is_some_and(|(index, _)| *index >= from) {
        node.turn = Some(Turn::Truncated(sight));
    }
    while node.config_entries.last().is_some_and(|(index, _)| *index >= from) {
        node.config_entries.pop();
    }
}
