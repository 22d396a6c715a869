//! Strips line numbers as `cat -n`, `nl` and `grep -n` print them, or as people write them: `1)`,
//! `#1`, `[1]`, `line 1:`.

use std::io::{self, Read};

use super::Text;

/// Number of leading lines examined to detect line numbers.
const LINES_SEEN: usize = 50;

/// Returns `head` without its line numbers; `None` unless the lines are numbered consecutively.
pub(in crate::formats) fn without_numbers(head: &[u8]) -> Option<Vec<u8>> {
    let text = std::str::from_utf8(head).ok()?;
    let mut last: Option<u64> = None;
    for line in text.lines().take(LINES_SEEN).filter(|line| !line.trim().is_empty()) {
        let line = line.trim_start_matches(is_before_number);
        let end = line.find(|c: char| !c.is_ascii_digit())?;
        let number: u64 = line[..end].parse().ok()?;
        let is_apart = line[end..].starts_with(['\t', ':', ' ', '.', ')', ']', '|']);
        if !is_apart || last.is_some_and(|last| number != last + 1) {
            return None;
        }
        last = Some(number);
    }
    last?;
    let mut rest = Vec::new();
    Unnumbered { source: head, place: Place::Blank }.read_to_end(&mut rest).ok()?;
    Some(rest)
}

/// Returns whether a character may precede a line number, as in `#1` or `line 1`.
fn is_before_number(c: char) -> bool {
    matches!(c, ' ' | '\t' | '#' | '[' | '(' | 'l' | 'i' | 'n' | 'e' | 'L')
}

/// The position of the next byte relative to the line number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    Blank,
    Number,
    /// Between the number and the line's text.
    Gap,
    Text,
}

/// A reader that removes the number from each line.
struct Unnumbered<S> {
    source: S,
    place: Place,
}

impl<S> Unnumbered<S> {
    /// Advances the state by one byte, and returns whether that byte belongs in the output.
    fn keeps(&mut self, byte: u8) -> bool {
        self.place = match (self.place, byte) {
            (_, b'\n') => {
                self.place = Place::Blank;
                return true;
            }
            (Place::Blank, _) if is_before_number(char::from(byte)) => Place::Blank,
            (Place::Blank | Place::Number, b'0'..=b'9') => Place::Number,
            (Place::Number, b':' | b'\t') => {
                self.place = Place::Text;
                return false;
            }
            (Place::Number, b'.' | b')' | b']') => Place::Gap,
            (Place::Number | Place::Gap, b'|') => Place::Gap,
            (Place::Number | Place::Gap, b' ') => Place::Gap,
            _ => Place::Text,
        };
        self.place == Place::Text
    }
}

impl<S: Read> Read for Unnumbered<S> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.source.read(into)?;
            let mut kept = 0;
            for place in 0..count {
                let byte = into[place];
                if self.keeps(byte) {
                    into[kept] = byte;
                    kept += 1;
                }
            }
            if kept > 0 || count == 0 {
                return Ok(kept);
            }
        }
    }
}

impl<'a> Text<'a> {
    /// Returns the same source without its line numbers.
    ///
    /// # Errors
    /// Fails if the first bytes cannot be read.
    pub(in crate::formats) fn unnumbered(self) -> io::Result<Text<'a>> {
        Text::peek(Box::new(Unnumbered { source: self.into_source(), place: Place::Blank }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_that_count_the_lines_are_taken_away_and_no_others() {
        let rest = |text: &str| {
            without_numbers(text.as_bytes()).map(|rest| String::from_utf8(rest).unwrap())
        };
        for text in ["     1\t0 x\n     2\t1 y\n", "7:0 x\n8:1 y\n", " 9  0 x\n10  1 y\n"] {
            assert_eq!(rest(text).as_deref(), Some("0 x\n1 y\n"), "{text}");
        }
        for text in ["0 x\n0 y\n", "1 x\n3 y\n", "x\n", "1,2\n2,3\n", "", "12\n13\n"] {
            assert_eq!(rest(text), None, "{text}");
        }
    }
}
