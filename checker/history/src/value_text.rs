//! Conventions for the JSON text in which a history stores its values. The format readers produce
//! this text, and the models and checkers interpret it.

/// Encoding of a JSON `null` that a client really wrote or read. It is used if keys start with a
/// value other than null, because plain `null` then means "the initial value".
pub const REAL_NULL: &str = "{\"nil\":null}";

/// Strips the quotes and any leading colon from a JSON string; `None` for other JSON values.
#[inline]
pub fn unquote_name(json: &str) -> Option<&str> {
    let name = json.strip_prefix('"')?.strip_suffix('"')?;
    Some(name.strip_prefix(':').unwrap_or(name))
}

/// Returns the integer or boolean within a JSON string, without the quotes. Surrounding white space
/// is ignored, since shell-based clients often add a newline.
#[inline]
pub fn unquote_scalar(item: &str) -> Option<&str> {
    let mut inner = item.strip_prefix('"')?.strip_suffix('"')?.trim_matches(' ');
    while let Some(shorter) = WHITESPACE_ESCAPES.iter().find_map(|space| inner.strip_suffix(space))
    {
        inner = shorter.trim_end_matches(' ');
    }
    if matches!(inner, "true" | "false") {
        return Some(inner);
    }
    let inner = inner.strip_suffix(".0").unwrap_or(inner);
    (inner.parse::<i64>().ok()?.to_string() == inner).then_some(inner)
}

/// The JSON escapes for white space.
const WHITESPACE_ESCAPES: [&str; 3] = ["\\n", "\\r", "\\t"];
