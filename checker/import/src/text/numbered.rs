//! Strips line numbers as `cat -n`, `nl` and `grep -n` print them, or as people write them: `1)`,
//! `#1`, `[1]`, `line 1:`.

use std::io::{self, Read};

use super::PeekedSource;

/// Number of leading lines examined to detect line numbers.
const SAMPLE_LINES: usize = 50;

/// Returns `head` without its line numbers; `None` unless the lines are numbered consecutively.
pub(crate) fn strip_line_numbers(head: &[u8]) -> Option<Vec<u8>> {
    let text = std::str::from_utf8(head).ok()?;
    let mut last: Option<u64> = None;
    for line in text.lines().take(SAMPLE_LINES).filter(|line| !line.trim().is_empty()) {
        let line = line.trim_start_matches(is_line_number_prefix_char);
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
    LineNumberStripper { source: head, state: LineNumberState::Prefix }
        .read_to_end(&mut rest)
        .ok()?;
    Some(rest)
}

/// Returns whether a character may precede a line number, as in `#1` or `line 1`.
fn is_line_number_prefix_char(c: char) -> bool {
    matches!(c, ' ' | '\t' | '#' | '[' | '(' | 'l' | 'i' | 'n' | 'e' | 'L')
}

/// The part of a numbered line, such as `#12: text`, that is being read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LineNumberState {
    Prefix,
    Number,
    /// Between the number and the line's text.
    Gap,
    Text,
}

/// A reader that removes the number from each line.
struct LineNumberStripper<S> {
    source: S,
    state: LineNumberState,
}

impl<S> LineNumberStripper<S> {
    /// Advances the state by one byte, and returns whether that byte belongs in the output.
    fn accept_byte(&mut self, byte: u8) -> bool {
        self.state = match (self.state, byte) {
            (_, b'\n') => {
                self.state = LineNumberState::Prefix;
                return true;
            }
            (LineNumberState::Prefix, _) if is_line_number_prefix_char(char::from(byte)) => {
                LineNumberState::Prefix
            }
            (LineNumberState::Prefix | LineNumberState::Number, b'0'..=b'9') => {
                LineNumberState::Number
            }
            (LineNumberState::Number, b':' | b'\t') => {
                self.state = LineNumberState::Text;
                return false;
            }
            (LineNumberState::Number, b'.' | b')' | b']') => LineNumberState::Gap,
            (LineNumberState::Number | LineNumberState::Gap, b'|') => LineNumberState::Gap,
            (LineNumberState::Number | LineNumberState::Gap, b' ') => LineNumberState::Gap,
            _ => LineNumberState::Text,
        };
        self.state == LineNumberState::Text
    }
}

impl<S: Read> Read for LineNumberStripper<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.source.read(buffer)?;
            let mut kept = 0;
            for index in 0..count {
                let byte = buffer[index];
                if self.accept_byte(byte) {
                    buffer[kept] = byte;
                    kept += 1;
                }
            }
            if kept > 0 || count == 0 {
                return Ok(kept);
            }
        }
    }
}

impl<'a> PeekedSource<'a> {
    /// Returns the same source without its line numbers.
    ///
    /// # Errors
    /// Fails if the first bytes cannot be read.
    pub(crate) fn without_line_numbers(self) -> io::Result<PeekedSource<'a>> {
        PeekedSource::peek(Box::new(LineNumberStripper {
            source: self.into_source(),
            state: LineNumberState::Prefix,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_that_count_the_lines_are_taken_away_and_no_others() {
        let rest = |text: &str| {
            strip_line_numbers(text.as_bytes()).map(|rest| String::from_utf8(rest).unwrap())
        };
        for text in ["     1\t0 x\n     2\t1 y\n", "7:0 x\n8:1 y\n", " 9  0 x\n10  1 y\n"] {
            assert_eq!(rest(text).as_deref(), Some("0 x\n1 y\n"), "{text}");
        }
        for text in ["0 x\n0 y\n", "1 x\n3 y\n", "x\n", "1,2\n2,3\n", "", "12\n13\n"] {
            assert_eq!(rest(text), None, "{text}");
        }
    }
}
