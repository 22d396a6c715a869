//! Finds a kernel image for the VM and the kernel modules that runs need.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use flate2::read::GzDecoder;

use crate::host::runner::{QUERY_TIMEOUT, run_tool};
use crate::support::cache_dir::{cache_root, default_cache_root};
use crate::support::command_line::shell_quote_path;
use crate::support::exit::usage;

/// Modules for networking, link faults and disk faults. Built-in or missing ones are skipped.
const GUEST_MODULES: [&str; 24] = [
    "tun",
    "fuse",
    "veth",
    "vxlan",
    "dummy",
    "nf_tables",
    "nfnetlink",
    "nfnetlink_queue",
    "nft_queue",
    "nft_ct",
    "nft_nat",
    "nft_masq",
    "nft_redir",
    "nft_chain_nat",
    "nft_compat",
    "xt_NFQUEUE",
    "sch_netem",
    "sch_tbf",
    "sch_htb",
    "sch_ingress",
    "cls_u32",
    "cls_bpf",
    "act_mirred",
    "overlay",
];

/// A kernel image and its modules, for booting the VM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct GuestKernel {
    pub(super) release: String,
    pub(super) image: PathBuf,
    modules_dir: PathBuf,
}

/// Returns the directory into which [`download_command`] unpacks a kernel.
fn kernel_cache_dir() -> PathBuf {
    cache_root().join("kernel")
}

/// Returns a shell command that downloads and unpacks a kernel without installing it.
fn download_command() -> String {
    let dir = kernel_cache_dir();
    let dir = shell_quote_path(&std::path::absolute(&dir).unwrap_or(dir));
    let os_release = fs::read_to_string("/etc/os-release").unwrap_or_default();
    // The metapackage only depends on the newest kernel. Ubuntu packages the modules separately.
    let (metapackage, awk_action) = if os_release.contains("ubuntu") {
        ("linux-image-virtual", "{print $2; sub(/image/, \"modules\", $2); print $2}")
    } else {
        ("linux-image-cloud-amd64", "{print $2}")
    };
    format!(
        "mkdir -p {dir} && cd {dir} && apt-get download $(apt-cache depends {metapackage} | awk \
         '/Depends: linux-image/ {awk_action}') && for file in *.deb; do dpkg -x $file .; done && rm *.deb"
    )
}

impl GuestKernel {
    /// Returns the newest readable kernel in Squall's cache directory, or else on the host.
    ///
    /// # Errors
    /// A usage error that explains how to obtain a kernel.
    pub(crate) fn find() -> Result<GuestKernel> {
        // A kernel that was downloaded before `SQUALL_CACHE` was set is still of use.
        let default_dir = default_cache_root().map(|dir| dir.join("kernel"));
        let roots = [Some(kernel_cache_dir()), default_dir, Some("/".into())];
        GuestKernel::find_in(&roots.into_iter().flatten().collect::<Vec<_>>())
    }

    fn find_in(roots: &[PathBuf]) -> Result<GuestKernel> {
        let mut unreadable = None;
        for root in roots {
            let entries = fs::read_dir(root.join("boot")).into_iter().flatten().flatten();
            let mut found: Vec<(Vec<u64>, GuestKernel)> = entries
                .filter_map(|entry| {
                    let name = entry.file_name().into_string().ok()?;
                    let release = name.strip_prefix("vmlinuz-")?.to_owned();
                    let modules = ["lib/modules", "usr/lib/modules"]
                        .map(|dir| root.join(dir).join(&release).join("kernel"));
                    let modules = modules.into_iter().find(|dir| dir.is_dir())?;
                    let numbers = release.split(|char: char| !char.is_ascii_digit());
                    let numbers = numbers.filter_map(|number| number.parse().ok()).collect();
                    Some((
                        numbers,
                        GuestKernel { release, image: entry.path(), modules_dir: modules },
                    ))
                })
                .collect();
            found.sort_by(|(one, _), (other, _)| other.cmp(one));
            for (_, kernel) in found {
                match File::open(&kernel.image) {
                    Ok(_) => return Ok(kernel),
                    Err(_) => unreadable = unreadable.or(Some(kernel.image)),
                }
            }
        }
        Err(match unreadable {
            Some(image) => usage(
                format!("the kernel image {} is readable only by root", image.display()),
                format!(
                    "make the kernel image readable: `sudo chmod a+r {}`",
                    shell_quote_path(&image)
                ),
            ),
            None => usage(
                "`--exact` needs a Linux kernel image to boot its VM, but none was found",
                format!("download a kernel image without installing it: `{}`", download_command()),
            ),
        })
    }

    /// Returns the name and content of each module that runs may need, in load order.
    ///
    /// # Errors
    /// If a module cannot be read.
    pub(super) fn read_modules(&self) -> Result<Vec<(String, Vec<u8>)>> {
        let mut paths = BTreeMap::new();
        index_modules(&self.modules_dir, &mut paths)
            .with_context(|| format!("cannot read {}", self.modules_dir.display()))?;
        let mut resolver = ModuleResolver { paths, order: Vec::new(), seen: BTreeSet::new() };
        GUEST_MODULES.iter().try_for_each(|name| resolver.add_with_dependencies(name))?;
        Ok(resolver.order)
    }
}

struct ModuleResolver {
    paths: BTreeMap<String, PathBuf>,
    order: Vec<(String, Vec<u8>)>,
    seen: BTreeSet<String>,
}

impl ModuleResolver {
    /// Appends the module `name` to the load order, after its dependencies.
    fn add_with_dependencies(&mut self, name: &str) -> Result<()> {
        let Some(path) = self.paths.get(name).cloned() else { return Ok(()) };
        if !self.seen.insert(name.to_owned()) {
            return Ok(());
        }
        let bytes = read_module(&path)?;
        module_dependencies(&bytes)
            .iter()
            .try_for_each(|dependency| self.add_with_dependencies(dependency))?;
        self.order.push((name.to_owned(), bytes));
        Ok(())
    }
}

/// Adds all modules under `dir` to `paths`, keyed by name with `-` replaced by `_`.
fn index_modules(dir: &Path, paths: &mut BTreeMap<String, PathBuf>) -> std::io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            index_modules(&path, paths)?;
        } else if let Some((name, _)) =
            path.file_name().and_then(|name| name.to_str()?.split_once(".ko"))
        {
            paths.insert(name.replace('-', "_"), path);
        }
    }
    Ok(())
}

/// Reads a kernel module, decompressing it if necessary.
fn read_module(path: &Path) -> Result<Vec<u8>> {
    let cannot_read = || format!("cannot read {}", path.display());
    let extension = path.extension().unwrap_or_default().to_string_lossy().into_owned();
    let program = match &*extension {
        "ko" => return fs::read(path).with_context(cannot_read),
        "gz" => {
            let mut bytes = Vec::new();
            let file = File::open(path).with_context(cannot_read)?;
            GzDecoder::new(file).read_to_end(&mut bytes).with_context(cannot_read)?;
            return Ok(bytes);
        }
        "xz" => "xz",
        "zst" => "zstd",
        _ => bail!("cannot read {}: unknown file format", path.display()),
    };
    match run_tool(Command::new(program).arg("-dc").arg(path), QUERY_TIMEOUT) {
        Ok(output) if output.status.success() => Ok(output.stdout),
        Ok(_) => bail!("cannot read {}: `{program}` failed to decompress the file", path.display()),
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error.into()),
        Err(_) => Err(usage(
            format!(
                "{} is compressed, and decompressing it needs the missing program `{program}`",
                path.display()
            ),
            format!("install the program: `apt-get install {program}`"),
        )),
    }
}

/// Returns the module names in the `depends=` field of a kernel module.
fn module_dependencies(module: &[u8]) -> Vec<String> {
    const FIELD: &[u8] = b"\0depends=";
    let Some(at) = module.windows(FIELD.len()).position(|part| part == FIELD) else {
        return Vec::new();
    };
    let rest = &module[at + FIELD.len()..];
    let names = rest.split(|byte| *byte == 0).next().unwrap_or_default();
    let names = String::from_utf8_lossy(names);
    names.split(',').filter(|name| !name.is_empty()).map(|name| name.replace('-', "_")).collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn create_fake_kernel(root: &Path, release: &str) {
        let modules = root.join("lib/modules").join(release).join("kernel/net");
        fs::create_dir_all(&modules).unwrap();
        fs::create_dir_all(root.join("boot")).unwrap();
        fs::write(root.join("boot").join(format!("vmlinuz-{release}")), "").unwrap();
        fs::write(modules.join("nf_tables.ko"), "x\0depends=nf-core,crc\0y=\0").unwrap();
        fs::write(modules.join("nf-core.ko"), "x\0depends=\0").unwrap();
    }

    #[test]
    fn the_newest_kernel_is_taken_with_modules_in_their_order() {
        let root = tempfile::tempdir().unwrap();
        let find = || GuestKernel::find_in(&[root.path().to_owned()]);
        let why = find().unwrap_err();
        assert!(why.to_string().contains("needs a Linux kernel"), "{why}");
        create_fake_kernel(root.path(), "6.1.9-amd64");
        create_fake_kernel(root.path(), "6.1.10-amd64");
        let found = find().unwrap();
        assert_eq!(found.release, "6.1.10-amd64");
        let modules = found.read_modules().unwrap();
        let names: Vec<&str> = modules.iter().map(|(name, _)| &**name).collect();
        assert_eq!(names, ["nf_core", "nf_tables"]);
    }

    #[test]
    fn a_kernel_that_only_root_reads_is_named_with_the_command() {
        let root = tempfile::tempdir().unwrap();
        create_fake_kernel(root.path(), "6.8.0-generic");
        let image = root.path().join("boot/vmlinuz-6.8.0-generic");
        fs::set_permissions(&image, fs::Permissions::from_mode(0o0)).unwrap();
        // Drop root's ability to read any file. Capabilities are per thread, so no other test is
        // affected.
        let mut sets = rustix::thread::capabilities(None).unwrap();
        sets.effective = rustix::thread::CapabilitySet::empty();
        rustix::thread::set_capabilities(None, sets).unwrap();
        let why = GuestKernel::find_in(&[root.path().to_owned()]).unwrap_err();
        assert!(why.to_string().ends_with("is readable only by root"), "{why}");
    }
}
