//! Arranges the faults and requests of a failed run as the lines of a scenario.

use std::collections::BTreeMap;

use squall_checker::check::evidence::leader_claims;
use squall_checker::history::mark::RunPhase;
use squall_nemeses::Fault;

use super::passes::repeat_step;
use super::records::RunRecords;
use super::text::{FaultPhrase, RequestWriter, fault_phrases};
use crate::plan::RunWorkload;
use crate::plan::replay::NS_PER_MS;
use crate::support::parse::duration::format_time_ms;

/// Steps take some time themselves, so a shorter pause is left out.
const PAUSE_MS_MIN: u64 = 150;

/// The time for which the workload runs if the run had no fault.
const CALM_MS: u64 = 3_000;

/// A person still reads a scenario of this many steps.
pub(in crate::jobs::shrink) const READABLE_STEPS_MAX: usize = 12;

/// The pause with which each pass of a repeating scenario begins.
const PASS_PAUSE_NS: u64 = 500 * NS_PER_MS;

/// The time that all passes together should take.
const PASSES_NS: u64 = 20_000 * NS_PER_MS;

/// How closely a scenario follows the run.
#[derive(Debug, Clone, Copy)]
pub(super) struct DraftStyle {
    pub(super) has_requests: bool,
    pub(super) has_pauses: bool,
    pub(super) has_workload: bool,
    /// Whether it names the same nodes, rather than nodes in the same state.
    pub(super) has_fixed_nodes: bool,
    /// Whether it repeats its faults under the workload, since one occurrence rarely wins a race.
    pub(super) repeats: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Moment {
    Heal(usize),
    Fault(usize),
    Request(usize),
}

impl RunRecords<'_> {
    fn moments(&self, style: DraftStyle) -> Vec<(u64, Moment)> {
        let mut moments = Vec::new();
        for (index, fault) in self.faults.iter().enumerate() {
            moments.push((fault.began_ns, Moment::Fault(index)));
            if !fault.fault.is_momentary() && !matches!(fault.fault, Fault::Rounds(_)) {
                moments.push((fault.ended_ns, Moment::Heal(index)));
            }
        }
        if style.has_requests {
            let requests = self.requests.iter().enumerate();
            moments.extend(requests.map(|(index, it)| (it.began_ns, Moment::Request(index))));
        }
        moments.sort();
        moments
    }

    fn nodes_of(&self, moment: Moment) -> Vec<String> {
        match moment {
            Moment::Request(index) => Vec::from_iter(self.requests[index].node.clone()),
            Moment::Heal(_) => Vec::new(),
            Moment::Fault(index) => {
                let phrases = fault_phrases(&self.faults[index], &self.nodes).into_iter();
                phrases
                    .flat_map(|it| {
                        it.targets.into_iter().chain(it.peers.into_iter().flat_map(|it| it.1))
                    })
                    .collect()
            }
        }
    }

    /// Returns the lines of a scenario, or `None` if it cannot have one of the requests.
    pub(super) fn draft(&self, style: DraftStyle) -> Option<Vec<String>> {
        let mut draft = Draft {
            records: self,
            style,
            moments: self.moments(style),
            position: 0,
            lines: Vec::new(),
            names: BTreeMap::new(),
            n_names: 0,
            named_leader: None,
            active: Vec::new(),
            open_until_ns: Vec::new(),
            writer: RequestWriter::default(),
        };
        draft.write_all()?;
        Some(draft.lines)
    }
}

struct Draft<'a> {
    records: &'a RunRecords<'a>,
    style: DraftStyle,
    moments: Vec<(u64, Moment)>,
    /// The index of the moment that is being written.
    position: usize,
    lines: Vec<String>,
    /// The name of each node that has one.
    names: BTreeMap<String, String>,
    n_names: usize,
    named_leader: Option<String>,
    /// The faults that are not healed yet.
    active: Vec<usize>,
    /// When each request ends that was begun and is not yet awaited.
    open_until_ns: Vec<u64>,
    writer: RequestWriter,
}

impl Draft<'_> {
    fn write_all(&mut self) -> Option<()> {
        let timeline = self.records.history.timeline();
        let mut last_ns = None;
        if self.style.has_workload {
            self.lines.push("start workload".into());
            last_ns = timeline.phase_began_ns(RunPhase::WarmUp);
        }
        if self.style.repeats
            && let Some((first_ns, _)) = self.moments.first()
        {
            last_ns = Some(first_ns.saturating_sub(PASS_PAUSE_NS));
            self.lines.push(repeat_step(self.n_passes()));
        }
        if self.moments.is_empty() {
            self.lines.push(format!("wait {}", format_time_ms(CALM_MS)));
        }
        while let Some(&(time_ns, moment)) = self.moments.get(self.position) {
            if self.style.has_pauses
                && let Some(last_ns) = last_ns
            {
                self.pause(time_ns.saturating_sub(last_ns));
            }
            if !self.open_until_ns.is_empty() && self.open_until_ns.iter().all(|it| *it < time_ns) {
                self.open_until_ns.clear();
                self.lines.push("wait for requests".into());
            }
            last_ns = Some(time_ns).filter(|ns| *ns > 0).or(last_ns);
            match moment {
                Moment::Request(index) => self.request(index)?,
                Moment::Heal(index) => self.heal(index),
                Moment::Fault(index) => {
                    self.fault(index);
                    last_ns = Some(self.now_ns());
                    if matches!(self.records.faults[index].fault, Fault::Rounds(_)) {
                        last_ns = None;
                    }
                }
            }
            self.position += 1;
        }
        // The end of a scenario heals and waits by itself.
        while self.lines.pop_if(|it| it.starts_with("heal") || it == "wait for requests").is_some()
        {
        }
        Some(())
    }

    /// Returns the number of passes that take about as long as the faults of a default run.
    fn n_passes(&self) -> u32 {
        let times_ns = self.moments.iter().map(|it| it.0).filter(|ns| *ns < u64::MAX);
        let span_ns = times_ns.max().unwrap_or(0).saturating_sub(self.moments[0].0);
        let n_fitting = PASSES_NS / (span_ns + 2 * PASS_PAUSE_NS);
        n_fitting.clamp(2, 10) as u32
    }

    /// Returns the words for a time of `gap_ns`, unless the steps themselves take that long.
    fn time_for(&self, gap_ns: u64) -> Option<String> {
        let gap_ms = (gap_ns / NS_PER_MS).min(self.records.pause_ms_max);
        (gap_ms >= PAUSE_MS_MIN).then(|| format_time_ms(gap_ms.next_multiple_of(100)))
    }

    fn pause(&mut self, gap_ns: u64) {
        self.lines.extend(self.time_for(gap_ns).map(|time| format!("wait {time}")));
    }

    fn now_ns(&self) -> u64 {
        self.moments[self.position].0
    }

    fn is_used_later(&self, node: &String) -> bool {
        let mut later = self.moments[self.position + 1..].iter();
        later.any(|(_, moment)| self.records.nodes_of(*moment).contains(node))
    }

    /// Returns the word for `node`, and whether that is one under which it can get a name.
    fn word_for(&self, node: &String) -> (String, bool) {
        let leader = self.records.leader_at(self.now_ns());
        let is_new_leader = leader == Some(node) && self.named_leader.as_ref() != Some(node);
        let word = match self.names.get(node) {
            _ if self.style.has_fixed_nodes => return (node.clone(), false),
            _ if is_new_leader => "leader",
            Some(name) => return (name.clone(), false),
            None if leader_claims(self.records.history).is_empty() => "any",
            None => "follower",
        };
        (word.to_owned(), true)
    }

    /// Returns the clause that names `node`, which `word` has chosen.
    fn name(&mut self, node: &str, word: &str) -> String {
        let stem = match word {
            "leader" => "L",
            "follower" => "F",
            _ => "N",
        };
        self.n_names += 1;
        let is_taken = self.names.values().any(|name| name == stem);
        let name = if is_taken { format!("{stem}{}", self.n_names) } else { stem.to_owned() };
        if word == "leader" {
            self.named_leader = Some(node.to_owned());
        }
        self.names.insert(node.to_owned(), name.clone());
        format!(" as {name}")
    }

    /// Returns the words for `nodes`. A node that a later step needs gets a name.
    fn words_for(&mut self, nodes: &[String], can_name: bool) -> String {
        if nodes.len() > 1 && nodes.len() == self.records.nodes.len() {
            return "all".into();
        }
        let mut words = Vec::new();
        for node in nodes {
            let (mut word, is_unnamed) = self.word_for(node);
            if is_unnamed && (self.is_used_later(node) || word == "leader") {
                let clause = self.name(node, &word);
                if can_name && nodes.len() == 1 {
                    word += &clause;
                } else {
                    self.lines.push(format!("wait for {word}{clause}"));
                    word.clone_from(&self.names[node]);
                }
            }
            words.push(word);
        }
        words.join(", ")
    }

    fn fault(&mut self, index: usize) {
        let recorded = &self.records.faults[index];
        let is_healed_next =
            self.moments.get(self.position + 1).is_some_and(|it| it.1 == Moment::Heal(index));
        let is_restart =
            is_healed_next && !self.style.has_pauses && matches!(recorded.fault, Fault::Kill(_));
        let phrases = fault_phrases(recorded, &self.records.nodes);
        let mut duration = None;
        if is_healed_next && self.style.has_pauses && phrases.len() == 1 {
            let lasted_ns = recorded.ended_ns.saturating_sub(recorded.began_ns);
            duration = self.time_for(lasted_ns.max(PAUSE_MS_MIN * NS_PER_MS));
        }
        for FaultPhrase { mut verb, targets, peers, settings } in phrases {
            if is_restart {
                verb = verb.replacen("kill", "restart", 1);
            }
            let mut line =
                format!("{verb} {}", self.words_for(&targets, true)).trim_end().to_owned();
            if let Some((preposition, peers)) = peers {
                let is_rest = targets.len() + peers.len() == self.records.nodes.len();
                let peers = if is_rest { "others".into() } else { self.words_for(&peers, false) };
                line += &format!(" {preposition} {peers}");
            }
            if let Some(time) = &duration {
                line += &format!(" for {time}");
            }
            self.lines.push(line + &settings);
        }
        if is_restart || duration.is_some() {
            self.position += 1;
        } else if self.moments.contains(&(recorded.ended_ns, Moment::Heal(index))) {
            self.active.push(index);
        }
    }

    fn heal(&mut self, index: usize) {
        self.active.retain(|it| *it != index);
        let faults = &self.records.faults;
        let kind = faults[index].fault.kind();
        if self.active.is_empty() {
            while self.lines.pop_if(|it| it.starts_with("heal")).is_some() {}
            return self.lines.push("heal".into());
        }
        let mut line = format!("heal {kind}");
        if self.active.iter().any(|other| faults[*other].fault.kind() == kind)
            && let [node] = &faults[index].resolved.nodes[..]
            && let (word, false) = self.word_for(node)
        {
            line += &format!(" {word}");
        }
        self.lines.push(line);
    }

    fn request(&mut self, index: usize) -> Option<()> {
        let request = &self.records.requests[index];
        let first = self.records.plan.workload.component_workloads()[0];
        let key = request.key.as_deref().unwrap_or_default();
        let is_counter = key.starts_with("counter-")
            || (matches!(first, RunWorkload::Counter(_)) && !key.contains('-'));
        let mut line = self.writer.write(request, is_counter)?;
        let next_ns = self.moments.get(self.position + 1).map_or(u64::MAX, |it| it.0);
        let node = request.node.as_ref().filter(|it| self.records.nodes.contains(it));
        let has_taken_over = |node: &&String| {
            request.has_succeeded
                && !self.style.has_fixed_nodes
                && self.records.has_just_taken_over(node, request)
        };
        // Squall finds the node that serves by asking them all.
        let is_at_new_leader = node.as_ref().is_some_and(has_taken_over);
        let stays_open =
            !is_at_new_leader && request.ended_ns.is_none_or(|ended_ns| ended_ns > next_ns);
        let node = if is_at_new_leader { None } else { node };
        if let Some(node) = node {
            let words = self.words_for(std::slice::from_ref(node), true);
            // Only the store knows which of its nodes take writes.
            let is_free = request.has_succeeded && !stays_open && request.function != "read";
            line += &match words.strip_prefix("any") {
                Some(naming) if is_free => naming.to_owned(),
                _ => format!(" at {words}"),
            };
        }
        if stays_open {
            self.open_until_ns.extend(request.ended_ns);
            line.insert_str(0, "begin ");
        } else if is_at_new_leader || request.has_succeeded && self.may_need_recovery(node) {
            line.insert_str(0, "wait for ");
        }
        self.lines.push(line);
        Some(())
    }

    /// Returns whether a correct store would serve at `node` once it has got over the faults so far.
    fn may_need_recovery(&self, node: Option<&String>) -> bool {
        let has_had_fault =
            self.moments[..self.position].iter().any(|it| matches!(it.1, Moment::Fault(_)));
        let phrases = self
            .active
            .iter()
            .flat_map(|it| fault_phrases(&self.records.faults[*it], &self.records.nodes));
        let hit = Vec::from_iter(phrases.flat_map(|it| it.targets));
        // A correct store may refuse the request that revealed the violation, as long as a fault lasts.
        let is_last =
            self.moments[self.position + 1..].iter().all(|it| !matches!(it.1, Moment::Request(_)));
        has_had_fault
            && (!is_last || self.active.is_empty())
            && 2 * hit.len() < self.records.nodes.len()
            && node.is_none_or(|it| !hit.contains(it))
    }
}
