//! Reads tar archives from untrusted sources.
//!
//! The `tar` crate holds an entry's long name and extended header in memory, whatever their size.

use std::cell::Cell;
use std::io::{self, Read, Seek, SeekFrom};
use std::rc::Rc;

use tar::{Archive, Entries, Entry};

/// Limit on the headers between the contents of two entries.
const HEADERS_BYTES_MAX: u64 = 16 << 20;

/// A tar archive whose entries have headers of a bounded size.
pub(crate) struct BoundedTar<R: Read> {
    archive: Archive<BoundedSource<R>>,
    end: Rc<Cell<u64>>,
}

/// The bytes of a [`BoundedTar`].
pub(crate) struct BoundedSource<R> {
    inner: R,
    position: u64,
    /// The position by which the next entry's contents must have begun.
    end: Rc<Cell<u64>>,
}

type EntryResult<'a, R> = io::Result<Entry<'a, BoundedSource<R>>>;

impl<R: Read> BoundedTar<R> {
    pub(crate) fn new(inner: R) -> BoundedTar<R> {
        let end = Rc::new(Cell::new(HEADERS_BYTES_MAX));
        let source = BoundedSource { inner, position: 0, end: Rc::clone(&end) };
        BoundedTar { archive: Archive::new(source), end }
    }

    pub(crate) fn entries(&mut self) -> io::Result<impl Iterator<Item = EntryResult<'_, R>>> {
        Ok(allow_contents(self.archive.entries()?, &self.end))
    }

    /// Like [`BoundedTar::entries`], but skips unread contents without reading them.
    pub(crate) fn entries_with_seek(
        &mut self,
    ) -> io::Result<impl Iterator<Item = EntryResult<'_, R>>>
    where
        R: Seek,
    {
        Ok(allow_contents(self.archive.entries_with_seek()?, &self.end))
    }
}

/// Moves `end` past the contents of each entry, and the headers that may follow them.
fn allow_contents<'a, R: Read>(
    entries: Entries<'a, BoundedSource<R>>,
    end: &'a Cell<u64>,
) -> impl Iterator<Item = EntryResult<'a, R>> {
    entries.map(|entry| {
        let entry = entry?;
        let header = entry.header();
        // The size of a sparse file includes its holes.
        let n_stored =
            if header.entry_type().is_gnu_sparse() { header.entry_size()? } else { entry.size() };
        let contents_end = entry.raw_file_position().saturating_add(n_stored);
        end.set(contents_end.saturating_add(HEADERS_BYTES_MAX));
        Ok(entry)
    })
}

impl<R: Read> Read for BoundedSource<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.position >= self.end.get() {
            let limit_mib = HEADERS_BYTES_MAX >> 20;
            return Err(io::Error::other(format!("an entry's header exceeds {limit_mib} MiB")));
        }
        let count = self.inner.read(into)?;
        self.position += count as u64;
        Ok(count)
    }
}

impl<R: Seek> Seek for BoundedSource<R> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.position = self.inner.seek(to)?;
        Ok(self.position)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use tar::{Builder, EntryType, Header};

    use super::*;

    #[test]
    fn contents_may_be_larger_than_headers() {
        let mut builder = Builder::new(Vec::new());
        for kind in [EntryType::Regular, EntryType::Regular, EntryType::GNULongName] {
            let size = 3 * HEADERS_BYTES_MAX;
            let mut header = Header::new_gnu();
            header.set_entry_type(kind);
            header.set_size(size);
            header.set_cksum();
            builder.append(&header, &vec![b'a'; size as usize][..]).unwrap();
        }
        let bytes = builder.into_inner().unwrap();
        let [mut streamed, mut seekable] = [(); 2].map(|()| BoundedTar::new(Cursor::new(&bytes)));
        let describe = |entry: EntryResult<'_, _>| entry.map(drop).map_err(|it| it.to_string());
        let expected = [Ok(()), Ok(()), Err("an entry's header exceeds 16 MiB".to_owned())];
        assert_eq!(Vec::from_iter(streamed.entries().unwrap().map(describe)), expected);
        assert_eq!(Vec::from_iter(seekable.entries_with_seek().unwrap().map(describe)), expected);
    }
}
