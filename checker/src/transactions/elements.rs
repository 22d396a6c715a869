//! Maps each element of the longest observed lists to the transaction that appended it.

use rustc_hash::FxHashMap;

use super::data::{Outcome, TxnHistory, TxnKey, TxnValue};
use super::facts::DuplicateWrite;
use super::writers::{WriteRef, WriterIndex, WriterLookup};

#[derive(Debug, Clone, Copy)]
pub(super) enum ListElementWriter {
    Written(WriteRef),
    /// No transaction appended the element.
    Unwritten,
}

pub(super) struct ListElements {
    offsets: Vec<u32>,
    elements: Vec<ListElementWriter>,
    /// For each key, the position and the writer of the first element from an aborted transaction.
    first_aborted: Vec<Option<(u32, u32)>>,
    /// For each key, the number of leading elements that no transaction appended.
    n_initial_elements: Vec<u32>,
    /// For each key, the position of the first element that occurs more often than it was appended.
    first_duplicate: FxHashMap<TxnKey, u32>,
}

impl ListElements {
    pub(super) fn new(
        history: &TxnHistory,
        writers: &WriterIndex,
    ) -> Result<ListElements, DuplicateWrite> {
        let mut found = ListElements {
            offsets: Vec::with_capacity(history.n_keys() + 1),
            elements: Vec::with_capacity(history.longest_lists.iter().map(Vec::len).sum()),
            first_aborted: vec![None; history.n_keys()],
            n_initial_elements: vec![0; history.n_keys()],
            first_duplicate: FxHashMap::default(),
        };
        // Whether each append has been matched to a list element.
        let mut is_matched = vec![false; writers.len()];
        for (number, list) in (0_u32..).zip(&history.longest_lists) {
            let begin = found.elements.len();
            found.offsets.push(begin as u32);
            for &value in list {
                let key = TxnKey(number);
                let position = (found.elements.len() - begin) as u32;
                let element = found.find_element_writer(
                    history,
                    writers,
                    &mut is_matched,
                    (key, position, value),
                )?;
                found.elements.push(element);
            }
        }
        found.offsets.push(found.elements.len() as u32);
        Ok(found)
    }

    fn find_element_writer(
        &mut self,
        history: &TxnHistory,
        writers: &WriterIndex,
        is_matched: &mut [bool],
        (key, position, value): (TxnKey, u32, TxnValue),
    ) -> Result<ListElementWriter, DuplicateWrite> {
        let candidates = writers.indexes_of_writes(key, value);
        let writer = match writers.find_among_writes(history, candidates.clone()) {
            WriterLookup::Ambiguous => return Err(DuplicateWrite { key, value }),
            WriterLookup::Unique(writer) => writer,
            WriterLookup::Unwritten => {
                let unwritten = &mut self.n_initial_elements[key.0 as usize];
                *unwritten += u32::from(*unwritten == position);
                return Ok(ListElementWriter::Unwritten);
            }
        };
        // An aborted append of the same value may also have taken effect.
        let is_same_write = |position: &usize| writers.write_at(*position) == writer;
        let others = candidates.clone().filter(|position| !is_same_write(position));
        let Some(new) =
            candidates.filter(is_same_write).chain(others).find(|position| !is_matched[*position])
        else {
            self.first_duplicate.entry(key).or_insert(position);
            return Ok(ListElementWriter::Written(writer));
        };
        is_matched[new] = true;
        let writer = writers.write_at(new);
        if history.transactions[writer.transaction as usize].outcome == Outcome::Fail {
            self.first_aborted[key.0 as usize].get_or_insert((position, writer.transaction));
        }
        Ok(ListElementWriter::Written(writer))
    }

    pub(super) fn as_slice(&self) -> &[ListElementWriter] {
        &self.elements
    }

    pub(super) fn for_key(&self, key: TxnKey) -> &[ListElementWriter] {
        let position = key.0 as usize;
        &self.elements[self.offsets[position] as usize..self.offsets[position + 1] as usize]
    }

    /// Returns the position and the writer of the first element from an aborted transaction.
    pub(super) fn first_aborted_element(&self, key: TxnKey) -> Option<(usize, u32)> {
        self.first_aborted[key.0 as usize].map(|(position, writer)| (position as usize, writer))
    }

    pub(super) fn n_initial_elements(&self, key: TxnKey) -> usize {
        self.n_initial_elements[key.0 as usize] as usize
    }

    /// Returns the position of the first duplicate in the longest list read from `key`. A duplicate
    /// is an element that occurs more often than it was appended.
    pub(super) fn first_duplicate(&self, key: TxnKey) -> Option<usize> {
        self.first_duplicate.get(&key).map(|&position| position as usize)
    }
}
