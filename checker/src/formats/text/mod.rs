//! What stands between a file and its reader: any file that people save, as the plain UTF-8 lines
//! that the readers know.
//!
//! [`decode`] unpacks gzip and turns UTF-16 into UTF-8, [`objects`] makes one object a line of any
//! JSON, [`forms`] leaves out the last form of EDN if it was cut. All work while the reader reads,
//! so that a file of any length takes a few buffers, and keep the numbers of the lines. What was
//! done, and what is missing at the end, is known when the reader is done: see [`Findings`].

mod decode;
mod findings;
mod forms;
mod numbered;
mod objects;
mod wrapper;

use std::io::{self, Cursor, Read};

pub(super) use self::findings::{Findings, Open};
use self::forms::Forms;
pub(super) use self::numbered::without_numbers;
use self::objects::Objects;
pub(super) use self::objects::{has_prefix, whole};

/// How much of a file is looked at before its format is known.
const HEAD_BYTES: usize = 64 << 10;

/// A source of bytes of any kind.
pub(super) type Source<'a> = Box<dyn Read + Send + 'a>;

/// Bytes read at once: few of a short file, up to many of a long one.
const READ_BYTES: std::ops::RangeInclusive<usize> = (8 << 10)..=(256 << 10);

/// Reads more of a source behind what was read before, twice as much each time; `false` at its end.
fn read_more(source: &mut impl Read, input: &mut Vec<u8>) -> io::Result<bool> {
    let begin = input.len();
    // What is left of a long form would be moved and looked at again and again if little were read
    // behind it.
    let wanted = input.capacity().clamp(*READ_BYTES.start(), *READ_BYTES.end()).max(begin);
    input.resize(begin + wanted, 0);
    let count = loop {
        match source.read(&mut input[begin..]) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            other => break other,
        }
    };
    input.truncate(begin + *count.as_ref().unwrap_or(&0));
    Ok(count? > 0)
}

/// A source whose begin is known.
pub(super) struct Text<'a> {
    /// The first bytes, all of them if the file is short.
    pub(super) head: Vec<u8>,
    rest: Source<'a>,
}

impl<'a> Text<'a> {
    /// The text of a file, whatever it is packed or encoded with.
    ///
    /// # Errors
    /// If its begin cannot be read.
    pub(super) fn open(source: impl Read + Send + 'a, findings: &Findings) -> io::Result<Text<'a>> {
        decode::decoded(Text::peek(Box::new(source))?, findings)
    }

    /// A text that is all there.
    pub(super) fn of(head: Vec<u8>) -> Text<'static> {
        Text { head, rest: Box::new(io::empty()) }
    }

    /// JSON as one object a line, none of them with a time that it did not have.
    ///
    /// # Errors
    /// If its begin cannot be read.
    pub(super) fn objects_unchanged(self, findings: &Findings) -> io::Result<Text<'a>> {
        Text::peek(Box::new(Objects::new(self.into_source(), findings).unchanged()))
    }

    /// JSON as one object a line.
    ///
    /// # Errors
    /// If its begin cannot be read.
    pub(super) fn objects(self, findings: &Findings) -> io::Result<Text<'a>> {
        Text::peek(Box::new(Objects::new(self.into_source(), findings)))
    }

    /// EDN without a last form that was cut.
    ///
    /// # Errors
    /// If its begin cannot be read.
    pub(super) fn forms(self, findings: &Findings) -> io::Result<Text<'a>> {
        Text::peek(Box::new(Forms::new(self.into_source(), findings)))
    }

    /// The text of a source that is plain already.
    ///
    /// # Errors
    /// If its start cannot be read.
    pub(super) fn peek(mut source: Source<'a>) -> io::Result<Text<'a>> {
        // Most files are short, and one that is asked for little gives it in many pieces.
        let mut head = Vec::with_capacity(*READ_BYTES.start());
        source.by_ref().take(HEAD_BYTES as u64).read_to_end(&mut head)?;
        Ok(Text { head, rest: source })
    }

    /// All of its bytes, the first ones again.
    pub(super) fn into_source(self) -> Source<'a> {
        Box::new(Cursor::new(self.head).chain(self.rest))
    }
}
