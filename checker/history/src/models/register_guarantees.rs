//! Names the guarantees for registers that are weaker than linearizability, and their combinations.

/// One or more weak guarantees of a register. docs/models.md defines them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RegisterGuarantees(u8);

/// Every combination, with its name. `regular` includes the two guarantees that it implies.
const NAMES: [(u8, &str); 9] = [
    (0b0001, "durable"),
    (0b0010, "read-your-writes"),
    (0b0100, "monotonic-reads"),
    (0b1011, "regular"),
    (0b0011, "durable read-your-writes"),
    (0b0101, "durable monotonic-reads"),
    (0b0110, "read-your-writes monotonic-reads"),
    (0b0111, "durable read-your-writes monotonic-reads"),
    (0b1111, "regular monotonic-reads"),
];

impl RegisterGuarantees {
    /// No final read returns a superseded value.
    pub const DURABLE: RegisterGuarantees = RegisterGuarantees(NAMES[0].0);
    /// No read returns a value that an earlier write of the same session has superseded.
    pub const READ_YOUR_WRITES: RegisterGuarantees = RegisterGuarantees(NAMES[1].0);
    /// The reads of a session never return to an older value.
    pub const MONOTONIC_READS: RegisterGuarantees = RegisterGuarantees(NAMES[2].0);
    /// No read returns a value that was superseded before the read began.
    pub const REGULAR: RegisterGuarantees = RegisterGuarantees(NAMES[3].0);

    /// Returns the guarantees that are named by one word.
    pub fn singles() -> impl Iterator<Item = RegisterGuarantees> {
        [Self::REGULAR, Self::DURABLE, Self::READ_YOUR_WRITES, Self::MONOTONIC_READS].into_iter()
    }

    /// Parses one or more words, separated by spaces or commas.
    pub fn from_name(words: &str) -> Option<RegisterGuarantees> {
        let mut words = words.split([' ', ',']).filter(|word| !word.is_empty());
        let add = |bits, word| Some(bits | Self::singles().find(|it| it.name() == word)?.0);
        RegisterGuarantees::from_bits(words.try_fold(0, add)?)
    }

    fn from_bits(bits: u8) -> Option<RegisterGuarantees> {
        (bits != 0).then_some(RegisterGuarantees(bits))
    }

    /// Returns the words of the guarantees, separated by spaces.
    pub fn name(self) -> &'static str {
        NAMES.iter().find(|(bits, _)| *bits == self.0).map_or("", |(_, name)| name)
    }

    /// Returns whether a store with these guarantees also gives all of `other`.
    pub fn implies(self, other: RegisterGuarantees) -> bool {
        self.0 & other.0 == other.0
    }

    /// Returns what both `self` and `other` guarantee, if anything.
    pub fn common(self, other: RegisterGuarantees) -> Option<RegisterGuarantees> {
        RegisterGuarantees::from_bits(self.0 & other.0)
    }

    /// Returns the guarantees of one word that these imply.
    pub fn each(self) -> impl Iterator<Item = RegisterGuarantees> {
        Self::singles().filter(move |it| self.implies(*it))
    }

    /// Combines `guarantees`, if there are any.
    pub fn all_of(guarantees: impl Iterator<Item = Self>) -> Option<RegisterGuarantees> {
        RegisterGuarantees::from_bits(guarantees.fold(0, |bits, it| bits | it.0))
    }

    /// Returns the session guarantees in the name. `regular` needs no session, whatever it implies.
    pub fn session_guarantees(self) -> Option<RegisterGuarantees> {
        let implied = if self.implies(Self::REGULAR) { Self::REGULAR } else { Self::DURABLE };
        RegisterGuarantees::from_bits(self.0 & !implied.0)
    }

    /// Returns whether stale reads are allowed until the final reads, which must be fresh.
    pub fn relies_on_final_reads(self) -> bool {
        self.implies(Self::DURABLE) && !self.implies(Self::REGULAR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_combination_has_one_name() {
        let all = NAMES.map(|(bits, _)| RegisterGuarantees(bits));
        for one in all {
            for other in all {
                let both =
                    RegisterGuarantees::from_name(&format!("{}, {}", one.name(), other.name()));
                for result in both.into_iter().chain(one.common(other)) {
                    assert_eq!(RegisterGuarantees::from_name(result.name()), Some(result));
                }
                assert!(both.is_some_and(|both| both.implies(one) && both.implies(other)));
            }
        }
        assert_eq!(["", "regular si"].map(RegisterGuarantees::from_name), [None; 2]);
    }
}
