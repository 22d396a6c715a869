//! Explains direct anomalies in sentences that quote what the transactions read.

use super::data::{Key, Step, Value};
use super::fault::Fault;
use super::words::{Common, Told, key_text, reads, value_text};

pub(super) fn fault_name(fault: &Fault) -> &'static str {
    match fault {
        Fault::NeverWritten { .. } => "garbage read (a value that was never written)",
        Fault::Doubled { .. } => "duplicate element",
        Fault::Disagree { .. } => "incompatible orders of one list",
        // G0 is a cycle, which needs two transactions.
        Fault::Mixed { one, other, .. } if one == other => "mixed writes (reordered appends)",
        Fault::Mixed { .. } => "mixed writes (G0)",
        Fault::Undone { .. } => "aborted read (G1a)",
        Fault::Intermediate { .. } => "intermediate read (G1b)",
        Fault::OwnMissed { .. } => "internal inconsistency (a transaction misses its own write)",
        Fault::Future { .. } => "future read (a transaction sees its own later write)",
        Fault::LostUpdate { .. } => "lost update",
    }
}

impl Told<'_> {
    pub(super) fn fault(&self, fault: &Fault) -> String {
        let facts = self.facts;
        let all = facts.all;
        let key = key_text(all, fault.key());
        let value = |value: Value| value_text(all, value);
        let name = |place: u32| format!("T{}", place + 1);
        match *fault {
            Fault::NeverWritten { reader, other, key: number, value: seen } => {
                let read = self.read(reader, number, Some(seen));
                format!(
                    "{read}, but no transaction wrote {} to that key{}",
                    value(seen),
                    self.not_before(fault, other)
                )
            }
            Fault::Doubled { reader, key: number, value: seen } => {
                let (read, seen) = (self.read(reader, number, Some(seen)), value(seen));
                format!("{read}, which contains {seen} more often than it was appended")
            }
            Fault::Disagree { reader, key: number } => self.disagreement(reader, number),
            Fault::Mixed { reader, one, other, key: number, value: seen } => {
                let read = self.read(reader, number, Some(seen));
                if one == other {
                    format!("{read}, but {} appended its elements in a different order", name(one))
                } else {
                    let (one, other) = (name(one.min(other)), name(one.max(other)));
                    format!(
                        "{read}, in which the appends of {one} and {other} are interleaved, so \
                         neither transaction comes first"
                    )
                }
            }
            Fault::Undone { reader, writer, value: seen, .. } => format!(
                "{} read {} from {key}, but that value was written by {}, which aborted",
                name(reader),
                value(seen),
                name(writer)
            ),
            Fault::Intermediate { reader, writer, value: seen, .. } => format!(
                "{} read {} from {key}, but that was an intermediate state: {} wrote {key} again \
                 before it committed",
                name(reader),
                value(seen),
                name(writer)
            ),
            Fault::OwnMissed { reader, key: number } => self.own_missed(reader, number),
            Fault::Future { reader, value: seen, .. } => {
                format!(
                    "{} read {} from {key}, but only wrote that value later in the same \
                     transaction",
                    name(reader),
                    value(seen)
                )
            }
            Fault::LostUpdate { version, one, other, key: number } => {
                let seen = self.seen(one, Common { key: number, version });
                format!(
                    "{} and {} both read {key} = {seen} and then both wrote {key}; neither saw \
                     the other's write, so one update is lost",
                    name(one.min(other)),
                    name(one.max(other))
                )
            }
        }
    }
}

impl Told<'_> {
    /// Explains why a value that no transaction wrote cannot be an initial value.
    fn not_before(&self, fault: &Fault, other: u32) -> String {
        let Fault::NeverWritten { reader, key, value, .. } = *fault else { return String::new() };
        if self.facts.all.begins_empty {
            return String::new();
        }
        let part = self.facts.all;
        let differs = |(_, step): &(Key, Step)| match step {
            Step::ReadValue(seen) => *seen != value,
            step => part.list(key, *step).is_none_or(|list| !list.contains(&value)),
        };
        let found = reads(part, other, part.key_name(key)).iter().position(differs);
        match found.and_then(|place| self.read_texts(other, key).into_iter().nth(place)) {
            Some(seen) => {
                let also = if other == reader { " also" } else { "" };
                let who = format!("T{}{also}", other + 1);
                format!(
                    "; it cannot be an initial value, because {who} read {} = {seen}",
                    key_text(part, key)
                )
            }
            None => {
                format!("; it cannot be an initial value, because T{} appended first", other + 1)
            }
        }
    }

    /// Explains two list reads of which neither is a prefix of the other.
    fn disagreement(&self, reader: u32, key: Key) -> String {
        let part = self.facts.all;
        let name = part.key_name(key);
        let lists = |place: u32| {
            let lists = reads(part, place, name).into_iter().enumerate();
            lists.filter_map(|(nth, (key, step))| Some((nth, part.list(key, step)?)))
        };
        for other in 0..part.len() as u32 {
            for (nth, list) in lists(other) {
                let contradicts = |(_, mine): &(usize, &[Value])| {
                    !mine.starts_with(list) && !list.starts_with(mine)
                };
                if let Some((mine, _)) = lists(reader).find(contradicts) {
                    let text = |place: u32, nth: usize| {
                        let seen = self.read_texts(place, key).into_iter().nth(nth);
                        let key = key_text(part, key);
                        format!("T{} read {key} = {}", place + 1, seen.unwrap_or_default())
                    };
                    let (one, two) = (text(reader, mine), text(other, nth));
                    return format!(
                        "{one}, but {two}; neither list is a prefix of the other, so no order of \
                         the appends explains both reads"
                    );
                }
            }
        }
        format!("{}, but no order of the appends produces that list", self.read(reader, key, None))
    }

    /// Explains a read that does not reflect its own transaction's earlier writes.
    fn own_missed(&self, reader: u32, key: Key) -> String {
        let part = self.facts.all;
        let mut own: Vec<Value> = Vec::new();
        let mut n_reads = 0;
        for packed in part.steps(reader).iter().filter(|packed| packed.key() == key) {
            let is_kept = match packed.step() {
                Step::Append(value) | Step::Write(value) => {
                    own.push(value);
                    continue;
                }
                Step::ReadValue(value) => own.is_empty() || own.last() == Some(&value),
                step => part.list(key, step).is_some_and(|list| list.ends_with(&own)),
            };
            if !is_kept {
                break;
            }
            n_reads += 1;
        }
        let wrote = own.last().map_or_else(String::new, |&value| value_text(part, value));
        let seen = self.read_texts(reader, key).into_iter().nth(n_reads).unwrap_or_default();
        let key = key_text(part, key);
        format!(
            "T{} wrote {wrote} to {key}, but then read {key} = {seen}, which does not reflect its \
             own writes",
            reader + 1
        )
    }
}
