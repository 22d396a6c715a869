//! Infers the version order of each key, as far as reads reveal it.

use rustc_hash::FxHashMap;

use super::data::{Key, Outcome, Step, Value};
use super::elements::{Element, Elements};
use super::facts::{Before, Facts, INITIAL, KeyOrder, LOOSE, Read};
use super::fault::Fault;
use super::writers::Writer;

/// A problem with one element of an observed list.
#[derive(Debug, Clone, Copy)]
enum Odd {
    Before,
    /// No transaction appended the element, and this transaction shows that it is not initial.
    /// `None` if lists are known to start empty.
    NeverWritten(Option<u32>),
    Doubled,
    /// The elements of these two transactions are interleaved.
    Mixed(u32, u32),
}

impl Facts<'_> {
    /// Derives version orders from the observed lists, and records elements that are unwritten,
    /// duplicated or out of order.
    pub(super) fn judge_elements(&mut self, elements: &Elements) {
        let mut odd: FxHashMap<Key, (usize, Odd)> = FxHashMap::default();
        for number in 0..self.all.n_keys() as u32 {
            if let Some(found) = self.order_list(Key(number), elements) {
                odd.insert(Key(number), found);
            }
        }
        if odd.is_empty() {
            return;
        }
        // Attribute each anomaly to the first transaction that observed it.
        for reader in 0..self.all.len() as u32 {
            let is_ok = self.all.transactions[reader as usize].outcome == Outcome::Ok;
            for packed in self.all.steps(reader).iter().filter(|_| is_ok) {
                let key = packed.key();
                let Some((place, what)) = odd.get(&key).copied() else { continue };
                if place < self.n_seen(key, packed.step()) {
                    odd.remove(&key);
                    self.add_odd(reader, key, self.all.lists[key.0 as usize][place], what);
                }
            }
        }
    }

    fn add_odd(&mut self, reader: u32, key: Key, value: Value, what: Odd) {
        self.faults.add(match what {
            Odd::Before => {
                self.before.get_or_insert(Before { reader, key, value });
                return;
            }
            Odd::NeverWritten(other) => {
                Fault::NeverWritten { reader, other: other.unwrap_or(reader), key, value }
            }
            Odd::Doubled => Fault::Doubled { reader, key, value },
            Odd::Mixed(one, other) => Fault::Mixed { reader, key, value, one, other },
        });
    }

    /// Returns how many elements of the key's longest list a read observed. Aborted elements do not
    /// count if that list omits them.
    pub(super) fn n_seen(&self, key: Key, step: Step) -> usize {
        match step {
            Step::ReadFirst(length) => length as usize,
            Step::ReadOther(place) if self.all.undone.contains_key(&place) => {
                let mut kept = self.all.lists[key.0 as usize].iter().peekable();
                let seen = self.all.others[place as usize].iter();
                seen.filter(|value| kept.next_if_eq(value).is_some()).count()
            }
            _ => 0,
        }
    }

    /// Ranks the versions of one list. Returns the first anomalous element with its position.
    fn order_list(&mut self, key: Key, elements: &Elements) -> Option<(usize, Odd)> {
        let n_unwritten = elements.n_unwritten(key);
        let mut odd = None;
        if n_unwritten > 0 {
            let refuted = self.before_is_refuted.get(&key).copied();
            let is_certain = self.all.begins_empty || refuted.is_some();
            odd = Some((0, if is_certain { Odd::NeverWritten(refuted) } else { Odd::Before }));
        }
        let mut last: Option<Writer> = None;
        let mut n_known = 0;
        let all = elements.of_key(key).iter().enumerate();
        for (place, element) in all.skip(n_unwritten) {
            if elements.doubled(key) == Some(place) {
                return Some((place, Odd::Doubled));
            }
            let Element::Written(writer) = *element else {
                let before = elements.of_key(key)[..place].iter().rev().find_map(|it| match it {
                    Element::Written(writer) => Some(writer.transaction),
                    Element::Unwritten => None,
                });
                return Some((place, Odd::NeverWritten(before)));
            };
            if !self.committed[writer.transaction as usize] {
                continue;
            }
            let follows = match last {
                Some(last) if last.transaction == writer.transaction => {
                    writer.nth() == last.nth() + 1
                }
                Some(last) => last.is_last() && writer.nth() == 0,
                None => writer.nth() == 0,
            };
            if !follows {
                let other = last.map_or(writer.transaction, |last| last.transaction);
                return Some((place, Odd::Mixed(writer.transaction, other)));
            }
            if writer.nth() == 0
                && let Some(version) = self.version_of(writer.transaction, key)
            {
                self.versions[version as usize].place = n_known;
                n_known += 1;
            }
            last = Some(writer);
        }
        odd
    }

    /// Groups the versions by key, with the ranked ones first.
    pub(super) fn collect_orders(&mut self) {
        let n_keys = self.all.n_keys();
        let mut begins = vec![0_u32; n_keys + 1];
        let mut n_known = vec![0_u32; n_keys];
        for version in &self.versions {
            begins[version.key.0 as usize + 1] += 1;
            n_known[version.key.0 as usize] += u32::from(version.place != LOOSE);
        }
        for key in 0..n_keys {
            begins[key + 1] += begins[key];
        }
        self.order = vec![0; self.versions.len()];
        let mut next: Vec<u32> = (0..n_keys).map(|key| begins[key] + n_known[key]).collect();
        for (number, version) in (0_u32..).zip(&self.versions) {
            let key = version.key.0 as usize;
            let place = if version.place == LOOSE {
                next[key] += 1;
                next[key] - 1
            } else {
                begins[key] + version.place
            };
            self.order[place as usize] = number;
        }
        self.keys = (0..n_keys)
            .map(|key| KeyOrder {
                begin: begins[key],
                end: begins[key + 1],
                n_known: n_known[key],
                by_reads: false,
                is_list: !self.all.lists[key].is_empty(),
            })
            .collect();
    }

    /// Infers the version order of each register whose writers all read the preceding version. Two
    /// writers that read the same version are recorded as a lost update.
    pub(super) fn order_registers(&mut self) {
        let mut next = vec![INITIAL; self.versions.len()];
        let mut first = vec![INITIAL; self.all.n_keys()];
        for transaction in 0..self.all.len() as u32 {
            for place in
                self.first_read[transaction as usize]..self.first_read[transaction as usize + 1]
            {
                let Read { key, version } = self.reads[place as usize];
                let Some(written) = self.version_of(transaction, key) else { continue };
                let follower = match next.get_mut(version as usize) {
                    Some(follower) => follower,
                    None => &mut first[key.0 as usize],
                };
                if *follower == INITIAL {
                    *follower = written;
                } else if *follower != written {
                    let one = self.versions[*follower as usize].transaction;
                    self.faults.add(Fault::LostUpdate { key, version, one, other: transaction });
                }
            }
        }
        for (key, &first) in first.iter().enumerate() {
            let KeyOrder { begin, end, n_known, is_list, .. } = self.keys[key];
            if is_list || n_known > 0 || begin == end {
                continue;
            }
            let mut chain = Vec::new();
            let mut version = first;
            while version != INITIAL && chain.len() <= (end - begin) as usize {
                chain.push(version);
                version = next[version as usize];
            }
            if chain.len() != (end - begin) as usize {
                continue;
            }
            for (place, &version) in (0_u32..).zip(&chain) {
                self.versions[version as usize].place = place;
                self.order[(begin + place) as usize] = version;
            }
            self.keys[key].n_known = end - begin;
            self.keys[key].by_reads = true;
        }
        self.followers = next;
    }
}
