//! Maps each element of the longest observed lists to the transaction that appended it.

use rustc_hash::FxHashMap;

use super::data::{Key, Outcome, Transactions, Value};
use super::facts::WrittenTwice;
use super::writers::{Found, Writer, Writers};

#[derive(Debug, Clone, Copy)]
pub(super) enum Element {
    Written(Writer),
    /// No transaction appended the element.
    Unwritten,
}

pub(super) struct Elements {
    begins: Vec<u32>,
    elements: Vec<Element>,
    /// For each key, the position and the writer of the first element from an aborted transaction.
    undone: Vec<Option<(u32, u32)>>,
    /// For each key, the number of leading elements that no transaction appended.
    n_unwritten: Vec<u32>,
    /// For each key, the position of the first element that occurs more often than it was appended.
    doubled: FxHashMap<Key, u32>,
}

impl Elements {
    pub(super) fn of(all: &Transactions, writers: &Writers) -> Result<Elements, WrittenTwice> {
        let mut found = Elements {
            begins: Vec::with_capacity(all.n_keys() + 1),
            elements: Vec::with_capacity(all.lists.iter().map(Vec::len).sum()),
            undone: vec![None; all.n_keys()],
            n_unwritten: vec![0; all.n_keys()],
            doubled: FxHashMap::default(),
        };
        // Whether each append has been matched to a list element.
        let mut is_met = vec![false; writers.len()];
        for (number, list) in (0_u32..).zip(&all.lists) {
            let begin = found.elements.len();
            found.begins.push(begin as u32);
            for &value in list {
                let key = Key(number);
                let place = (found.elements.len() - begin) as u32;
                let element = found.element(all, writers, &mut is_met, (key, place, value))?;
                found.elements.push(element);
            }
        }
        found.begins.push(found.elements.len() as u32);
        Ok(found)
    }

    fn element(
        &mut self,
        all: &Transactions,
        writers: &Writers,
        is_met: &mut [bool],
        (key, place, value): (Key, u32, Value),
    ) -> Result<Element, WrittenTwice> {
        let places = writers.places(key, value);
        let writer = match writers.find_at(all, places.clone()) {
            Found::Several => return Err(WrittenTwice { key, value }),
            Found::One(writer) => writer,
            Found::Nobody => {
                let unwritten = &mut self.n_unwritten[key.0 as usize];
                *unwritten += u32::from(*unwritten == place);
                return Ok(Element::Unwritten);
            }
        };
        // An aborted append of the same value may also have taken effect.
        let is_it = |place: &usize| writers.at(*place) == writer;
        let others = places.clone().filter(|place| !is_it(place));
        let Some(new) = places.filter(is_it).chain(others).find(|place| !is_met[*place]) else {
            self.doubled.entry(key).or_insert(place);
            return Ok(Element::Written(writer));
        };
        is_met[new] = true;
        let writer = writers.at(new);
        if all.transactions[writer.transaction as usize].outcome == Outcome::Fail {
            self.undone[key.0 as usize].get_or_insert((place, writer.transaction));
        }
        Ok(Element::Written(writer))
    }

    pub(super) fn all(&self) -> &[Element] {
        &self.elements
    }

    pub(super) fn of_key(&self, key: Key) -> &[Element] {
        let place = key.0 as usize;
        &self.elements[self.begins[place] as usize..self.begins[place + 1] as usize]
    }

    /// Returns the position and the writer of the first element from an aborted transaction.
    pub(super) fn undone(&self, key: Key) -> Option<(usize, u32)> {
        self.undone[key.0 as usize].map(|(place, writer)| (place as usize, writer))
    }

    pub(super) fn n_unwritten(&self, key: Key) -> usize {
        self.n_unwritten[key.0 as usize] as usize
    }

    /// Returns the position of the first element that occurs more often than it was appended.
    pub(super) fn doubled(&self, key: Key) -> Option<usize> {
        self.doubled.get(&key).map(|&place| place as usize)
    }
}
