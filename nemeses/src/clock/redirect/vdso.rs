//! Locates a process's vDSO and parses its symbol table (vdso(7), elf(5)).

use std::fs::File;
use std::os::unix::fs::FileExt;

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
        let maps = std::fs::read_to_string(format!("/proc/{pid}/maps"))
            .map_err(Error::wrap_os_error(fail()))?;
        let range = find_mapping(&maps, "[vdso]").ok_or_else(|| {
            Error::Unusable(format!(
                "process {pid} has no vDSO: the kernel was started with `vdso=0`"
            ))
        })?;
        let mut image = vec![
            0;
            usize::try_from((range.1 - range.0).min(BYTES_MAX))
                .expect("the length is at most BYTES_MAX")
        ];
        let memory =
            File::open(format!("/proc/{pid}/mem")).map_err(Error::wrap_os_error(fail()))?;
        memory.read_exact_at(&mut image, range.0).map_err(Error::wrap_os_error(fail()))?;
        Vdso::parse(&image, range.0).ok_or_else(|| {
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
        const ELF64_LITTLE: [u8; 6] = [0x7f, b'E', b'L', b'F', 2, 1];
        let image = ElfImage(image);
        if image.0.get(..6)? != ELF64_LITTLE {
            return None;
        }
        let symbols = image.symbols()?;
        let syscall = image.0.windows(2).position(|pair| pair == [0x0f, 0x05])?;
        Some(Vdso { base, symbols, syscall_address: base.wrapping_add(syscall as u64) })
    }
}

impl VdsoSymbol {
    /// Returns the name without its `__vdso_` prefix.
    pub(super) fn unprefixed_name(&self) -> &str {
        self.name.strip_prefix("__vdso_").unwrap_or(&self.name)
    }
}

/// Returns the start and end address of the mapping called `name` in `/proc/PID/maps`.
pub(super) fn find_mapping(maps: &str, name: &str) -> Option<(u64, u64)> {
    let line = maps.lines().find(|line| line.ends_with(name))?;
    let (first, last) = line.split(' ').next()?.split_once('-')?;
    let (first, last) = (u64::from_str_radix(first, 16).ok()?, u64::from_str_radix(last, 16).ok()?);
    (last > first).then_some((first, last))
}

/// The bytes of an ELF image. In the vDSO, addresses relative to the base equal file offsets.
struct ElfImage<'a>(&'a [u8]);

impl ElfImage<'_> {
    fn read_bytes<const N: usize>(&self, offset: u64) -> Option<[u8; N]> {
        let offset = usize::try_from(offset).ok()?;
        self.0.get(offset..offset.checked_add(N)?)?.try_into().ok()
    }

    fn read_u16(&self, offset: u64) -> Option<u16> {
        self.read_bytes(offset).map(u16::from_le_bytes)
    }

    fn read_u32(&self, offset: u64) -> Option<u32> {
        self.read_bytes(offset).map(u32::from_le_bytes)
    }

    fn read_u64(&self, offset: u64) -> Option<u64> {
        self.read_bytes(offset).map(u64::from_le_bytes)
    }

    fn read_c_string(&self, offset: u64) -> Option<String> {
        let rest = self.0.get(usize::try_from(offset).ok()?..)?;
        let end = rest.iter().position(|byte| *byte == 0)?;
        Some(String::from_utf8_lossy(&rest[..end]).into_owned())
    }

    /// Returns the value of a tag in the dynamic section.
    fn dynamic_entry(&self, tag: u64) -> Option<u64> {
        const PT_DYNAMIC: u32 = 2;
        let (headers, size, n) =
            (self.read_u64(32)?, u64::from(self.read_u16(54)?), u64::from(self.read_u16(56)?));
        let header = (0..n)
            .map(|number| headers.wrapping_add(number * size))
            .find(|header| self.read_u32(*header) == Some(PT_DYNAMIC))?;
        let (section, bytes) = (self.read_u64(header + 16)?, self.read_u64(header + 40)?);
        let entry = (0..bytes / 16)
            .map(|number| section.wrapping_add(number * 16))
            .find(|entry| self.read_u64(*entry) == Some(tag))?;
        self.read_u64(entry + 8)
    }

    /// Returns all defined symbols in the dynamic symbol table.
    fn symbols(&self) -> Option<Vec<VdsoSymbol>> {
        const DT_HASH: u64 = 4;
        const DT_STRTAB: u64 = 5;
        const DT_SYMTAB: u64 = 6;
        const ENTRY_BYTES: u64 = 24;
        let (table, names) = (self.dynamic_entry(DT_SYMTAB)?, self.dynamic_entry(DT_STRTAB)?);
        // `DT_HASH` holds the symbol count. With only a GNU hash table, derive the count from the
        // string table, which directly follows the symbols.
        let n = match self.dynamic_entry(DT_HASH) {
            Some(hash) => u64::from(self.read_u32(hash + 4)?),
            None => names.checked_sub(table)? / ENTRY_BYTES,
        };
        let mut symbols = Vec::new();
        for entry in (0..n).map(|number| table.wrapping_add(number * ENTRY_BYTES)) {
            let defined = self.read_u16(entry + 6)? != 0;
            if defined {
                symbols.push(VdsoSymbol {
                    name: self
                        .read_c_string(names.wrapping_add(u64::from(self.read_u32(entry)?)))?,
                    value_offset: entry + 8,
                    value: self.read_u64(entry + 8)?,
                    size: self.read_u64(entry + 16)?,
                });
            }
        }
        Some(symbols)
    }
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
        let range =
            find_mapping(&std::fs::read_to_string("/proc/self/maps").unwrap(), "[vdso]").unwrap();
        let mut image = vec![0; usize::try_from(range.1 - range.0).unwrap()];
        File::open("/proc/self/mem").unwrap().read_exact_at(&mut image, range.0).unwrap();
        assert!(Vdso::parse(&image, range.0).is_some());
        for length in [0, 5, 40, 64, 200, 500] {
            assert!(Vdso::parse(&image[..length], range.0).is_none(), "{length} bytes");
        }
        for byte in 0..1000 {
            let mut damaged = image.clone();
            damaged[byte] ^= 0xff;
            // Any result is fine as long as parsing does not panic.
            let _ = Vdso::parse(&damaged, range.0);
        }
        image[4] = 1;
        assert!(Vdso::parse(&image, range.0).is_none(), "a 32-bit one");
    }

    #[test]
    fn reads_a_line_of_the_kernels_maps() {
        let maps = "7ffd6000-7ffd8000 r--p 00000000 00:00 0    [vvar]\n7ffd8000-7ffda000 r-xp 00000000 00:00 0    [vdso]\n";
        assert_eq!(find_mapping(maps, "[vdso]"), Some((0x7ffd_8000, 0x7ffd_a000)));
        assert_eq!(find_mapping(maps, "[stack]"), None);
        assert_eq!(find_mapping("8-7 x [vdso]", "[vdso]"), None);
    }
}
