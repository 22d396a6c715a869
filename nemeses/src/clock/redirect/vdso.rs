//! Locates a process's vDSO and parses its symbol table (vdso(7), elf(5)).

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use object::LittleEndian;
use object::elf::{FileHeader64, SHT_DYNSYM, Sym64};
use object::read::elf::{FileHeader as _, Sym as _};
use procfs::FromRead as _;
use procfs::process::{MMapPath, MemoryMap, MemoryMaps};

use crate::{Error, Result};

/// Maximum number of bytes to read; more than any kernel's vDSO has.
const BYTES_MAX: u64 = 64 * 1024;

/// The vDSO, read from a process's memory.
#[derive(Debug)]
pub(super) struct Vdso {
    /// Start address of the vDSO in the process.
    pub(super) base: u64,
    pub(super) symbols: Vec<VdsoSymbol>,
    /// Address of a `syscall` instruction in the vDSO.
    pub(super) syscall_address: u64,
}

/// A symbol that the vDSO defines.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct VdsoSymbol {
    pub(super) name: String,
    /// Offset of the symbol's `st_value` field from the vDSO's base.
    pub(super) value_offset: u64,
    /// The symbol's `st_value`: the function's offset from the vDSO's base.
    pub(super) value: u64,
    /// Size of the function in bytes.
    pub(super) size: u64,
}

impl Vdso {
    /// Reads the vDSO of a stopped process.
    pub(super) fn read(pid: i32) -> Result<Vdso> {
        let fail = || format!("read the vDSO of process {pid}");
        let maps = read_mappings(pid).map_err(Error::wrap_os_error(fail()))?;
        let range = find_vdso(&maps).ok_or_else(|| {
            Error::Unusable(format!(
                "process {pid} has no vDSO: the kernel was started with `vdso=0`"
            ))
        })?;
        let mut image = vec![
            0;
            usize::try_from((range.end - range.start).min(BYTES_MAX))
                .expect("the length is at most BYTES_MAX")
        ];
        let memory =
            File::open(format!("/proc/{pid}/mem")).map_err(Error::wrap_os_error(fail()))?;
        memory.read_exact_at(&mut image, range.start).map_err(Error::wrap_os_error(fail()))?;
        Vdso::parse(&image, range.start).ok_or_else(|| {
            Error::Unusable(format!(
                "the vDSO of process {pid} is not a 64-bit library with a symbol table"
            ))
        })
    }

    /// Finds a function by its unprefixed name, and checks that it is at least `size` bytes long.
    pub(super) fn find_function(&self, name: &str, size: u64) -> Result<&VdsoSymbol> {
        let symbol = self.symbols.iter().find(|symbol| symbol.unprefixed_name() == name);
        let symbol = symbol.ok_or_else(|| {
            Error::Unusable(format!("this kernel's vDSO has no function `{name}`"))
        })?;
        if symbol.size < size {
            let text = format!(
                "cannot patch `{name}` in this kernel's vDSO: the function is {} bytes long, but \
                 the jump instruction needs {size}",
                symbol.size
            );
            return Err(Error::Unusable(text));
        }
        Ok(symbol)
    }

    fn parse(image: &[u8], base: u64) -> Option<Vdso> {
        let symbols = read_symbols(image)?;
        let syscall = image.windows(2).position(|pair| pair == [0x0f, 0x05])?;
        Some(Vdso { base, symbols, syscall_address: base.wrapping_add(syscall as u64) })
    }
}

impl VdsoSymbol {
    /// Returns the name without its `__vdso_` prefix.
    pub(super) fn unprefixed_name(&self) -> &str {
        self.name.strip_prefix("__vdso_").unwrap_or(&self.name)
    }
}

pub(super) fn read_mappings(pid: i32) -> std::io::Result<Vec<MemoryMap>> {
    let maps = MemoryMaps::from_file(format!("/proc/{pid}/maps"));
    maps.map(|it| it.0).map_err(std::io::Error::other)
}

/// Returns the addresses of the vDSO.
pub(super) fn find_vdso(mappings: &[MemoryMap]) -> Option<Range<u64>> {
    let (start, end) = mappings.iter().find(|it| it.pathname == MMapPath::Vdso)?.address;
    Some(start..end)
}

/// Returns the defined symbols of the dynamic symbol table. In the vDSO, addresses relative to the
/// base equal file offsets.
fn read_symbols(image: &[u8]) -> Option<Vec<VdsoSymbol>> {
    let header = FileHeader64::<LittleEndian>::parse(image).ok()?;
    let sections = header.sections(LittleEndian, image).ok()?;
    let table =
        sections.symbols(LittleEndian, image, SHT_DYNSYM).ok().filter(|it| !it.is_empty())?;
    let mut symbols = Vec::new();
    for symbol in table.iter().filter(|symbol| !symbol.is_undefined(LittleEndian)) {
        let entry_offset = std::ptr::from_ref(symbol).addr() - image.as_ptr().addr();
        symbols.push(VdsoSymbol {
            name: String::from_utf8_lossy(table.symbol_name(LittleEndian, symbol).ok()?)
                .into_owned(),
            value_offset: (entry_offset + std::mem::offset_of!(Sym64<LittleEndian>, st_value))
                as u64,
            value: symbol.st_value(LittleEndian),
            size: symbol.st_size(LittleEndian),
        });
    }
    Some(symbols)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_clock_functions_of_this_very_kernel() {
        let vdso = Vdso::read(std::process::id().cast_signed()).unwrap();
        for name in ["clock_gettime", "gettimeofday", "time"] {
            let both: Vec<&VdsoSymbol> =
                vdso.symbols.iter().filter(|symbol| symbol.unprefixed_name() == name).collect();
            assert_eq!(both.len(), 2, "{name} and its twin: {:?}", vdso.symbols);
            assert_eq!(both[0].value, both[1].value);
            assert_eq!(vdso.find_function(name, 16).unwrap().value, both[0].value);
        }
        let error_message = |name, size| vdso.find_function(name, size).unwrap_err().to_string();
        assert_eq!(
            error_message("no_such_function", 1),
            "this kernel's vDSO has no function `no_such_function`"
        );
        assert!(error_message("time", 4096).contains("but the jump instruction needs 4096"));
    }

    #[test]
    fn truncated_or_corrupt_images_are_handled_safely() {
        let range = find_vdso(&read_mappings(std::process::id().cast_signed()).unwrap()).unwrap();
        let mut image = vec![0; usize::try_from(range.end - range.start).unwrap()];
        File::open("/proc/self/mem").unwrap().read_exact_at(&mut image, range.start).unwrap();
        assert!(Vdso::parse(&image, range.start).is_some());
        for length in [0, 5, 40, 64, 200, 500] {
            assert!(Vdso::parse(&image[..length], range.start).is_none(), "{length} bytes");
        }
        for byte in 0..1000 {
            let mut damaged = image.clone();
            damaged[byte] ^= 0xff;
            // Any result is fine as long as parsing does not panic.
            let _ = Vdso::parse(&damaged, range.start);
        }
        image[4] = 1;
        assert!(Vdso::parse(&image, range.start).is_none(), "a 32-bit one");
    }
}
