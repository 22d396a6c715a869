//! Matches the `[[known]]` bugs of saved cluster files, which quote the messages of their release.

/// The old and the new wording of one phrase in violation messages. Known bugs in released cluster
/// files still quote the old wording, so the two are treated as equal.
const REWORDED: (&str, &str) = ("twice within one opening", "twice within one subscription");

/// Returns whether a violation message contains `phrase`. One phrase has an old and a new wording
/// (see `REWORDED`), and either matches.
pub(crate) fn message_contains_phrase(message: &str, phrase: &str) -> bool {
    let (old, new) = REWORDED;
    message.replace(old, new).contains(phrase) || message.replace(new, old).contains(phrase)
}
