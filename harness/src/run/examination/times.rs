//! Compares a store's measured restart and failover times with those in its cluster file, which
//! determine how long faults last.

use std::sync::OnceLock;
use std::time::Duration;

use super::Result;
use crate::parse::duration::format_time_ms;
use crate::systems::rhythm::Rhythm;

/// Suggested times get a 25 % margin and are then rounded up to a multiple of this.
const GRAIN_MS: u64 = 500;

/// The restart and failover times measured during the client self-test.
#[derive(Debug, Default)]
pub(super) struct Times {
    /// Time from restarting the killed nodes until one of them serves.
    pub(super) returns: OnceLock<Duration>,
    /// Time from killing the leader until a write succeeds again.
    pub(super) takes_over: OnceLock<Duration>,
}

impl Times {
    /// Suggests the timing fields that the cluster file lacks or sets too low. `needs_takeover`
    /// means that the store has a leader to replace.
    pub(super) fn compared(&self, said: Option<Rhythm>, needs_takeover: bool) -> Result {
        let fields = [
            ("returns", &self.returns, said.map(|said| said.returns_ms)),
            ("takes_over", &self.takes_over, said.map(|said| said.takes_over_ms)),
        ];
        let missing = fields.iter().filter_map(|(name, measured, said)| {
            let measured_ms = u64::try_from(measured.get()?.as_millis()).ok()?;
            // A declared time is sufficient if it is at least the measured one.
            let is_said = said.is_some_and(|said| said > 0 && measured_ms <= said);
            (!is_said).then(|| format!("{name} = \"{}\"", in_file(measured_ms)))
        });
        let missing: Vec<String> = missing.collect();
        if self.returns.get().is_none() && self.takes_over.get().is_none() {
            return Result::NotExamined("the store did not resume serving requests".into());
        }
        if missing.is_empty() {
            return match (self.returns.get(), self.takes_over.get()) {
                (None, _) => Result::NotObserved("the restart time could not be measured".into()),
                (_, None) if needs_takeover => {
                    Result::NotObserved("the failover time could not be measured".into())
                }
                _ => Result::Fine,
            };
        }
        Result::Note(format!(
            "add these measured times to the cluster file, above the first `[table]`, so that \
             faults last long enough:\n               {}",
            missing.join("\n               ")
        ))
    }
}

/// Formats a measured time, with a safety margin, in the syntax of a cluster file.
fn in_file(measured_ms: u64) -> String {
    format_time_ms((measured_ms * 5 / 4).max(1).next_multiple_of(GRAIN_MS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_is_told_what_it_does_not_say() {
        let times = Times::default();
        assert!(matches!(times.compared(None, false), Result::NotExamined(_)));
        times.returns.set(Duration::from_millis(1_500)).expect("it is new");
        times.takes_over.set(Duration::from_millis(4_700)).expect("it is new");
        let Result::Note(said) = times.compared(None, false) else { panic!("it is to be told") };
        assert!(
            said.contains("returns = \"2s\"") && said.contains("takes_over = \"6s\""),
            "{said}"
        );
        let rhythm = |returns_ms, takes_over_ms| Some(Rhythm { returns_ms, takes_over_ms });
        assert_eq!(times.compared(rhythm(2_000, 6_000), false), Result::Fine);
        let Result::Note(said) = times.compared(rhythm(2_000, 1_000), false) else {
            panic!("too short")
        };
        assert!(!said.contains("returns") && said.contains("takes_over = \"6s\""), "{said}");
        assert_eq!(in_file(300), "500ms");
    }
}
