//! Conventions for the JSON text in which a history stores its values. The format readers produce
//! this text, and the models and checkers interpret it.

/// What stands for a null that is a value, where registers begin with another.
pub(crate) const REAL_NULL: &str = "{\"nil\":null}";

/// A name as JSON text, without its marks.
pub(crate) fn name_of(f: &str) -> Option<&str> {
    let name = f.strip_prefix('"')?.strip_suffix('"')?;
    Some(name.strip_prefix(':').unwrap_or(name))
}

/// The integer or truth value that a string holds, spelled as itself. White space around it is the
/// client's: many a shell adds the end of a line.
pub(crate) fn number_of(item: &str) -> Option<&str> {
    let mut inner = item.strip_prefix('"')?.strip_suffix('"')?.trim_matches(' ');
    while let Some(shorter) = SPACES.iter().find_map(|space| inner.strip_suffix(space)) {
        inner = shorter.trim_end_matches(' ');
    }
    if matches!(inner, "true" | "false") {
        return Some(inner);
    }
    let inner = inner.strip_suffix(".0").unwrap_or(inner);
    (inner.parse::<i64>().ok()?.to_string() == inner).then_some(inner)
}

/// White space as JSON spells it in a string.
const SPACES: [&str; 3] = ["\\n", "\\r", "\\t"];
