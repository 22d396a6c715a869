//! Parses a release specification, which consists of a source, a package name and a version.

use std::fmt;

use anyhow::Result;

use crate::support::exit::usage;
use crate::support::hash::sha256_hex;

/// A registry from which releases are downloaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PackageSource {
    /// The conda-forge channel.
    Conda,
    /// The Python Package Index.
    Pypi,
    /// The host's APT repositories.
    Debian,
}

impl PackageSource {
    const ALL: [PackageSource; 3] =
        [PackageSource::Conda, PackageSource::Pypi, PackageSource::Debian];

    /// Returns the prefix that selects this source, without the colon.
    fn prefix(self) -> &'static str {
        match self {
            PackageSource::Conda => "conda",
            PackageSource::Pypi => "pypi",
            PackageSource::Debian => "debian",
        }
    }
}

/// A release as the user specifies it, such as `conda:postgresql=12.3`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ReleaseSpec {
    pub(super) source: PackageSource,
    pub(super) name: String,
    /// Requested version; `None` means the newest.
    pub(super) version: Option<String>,
}

impl ReleaseSpec {
    /// Returns true if `text` starts with a known source and a colon.
    pub(super) fn has_source_prefix(text: &str) -> bool {
        let source = text.split_once(':').map(|(source, _)| source);
        PackageSource::ALL.iter().any(|known| source == Some(known.prefix()))
    }

    /// Parses `SOURCE:NAME[=VERSION]`. `==` is accepted for `=`, since package managers differ.
    ///
    /// # Errors
    /// A usage error that shows the expected syntax.
    pub(super) fn parse(spec: &str) -> Result<ReleaseSpec> {
        let wrong = |what: &str| {
            usage(
                format!("{spec}: {what}"),
                "use the form SOURCE:NAME=VERSION, such as `conda:postgresql=12.3`",
            )
        };
        let (source, rest) = spec.split_once(':').unwrap_or_default();
        let source = PackageSource::ALL.into_iter().find(|known| known.prefix() == source);
        let source = source
            .ok_or_else(|| wrong("the package source must be `conda`, `pypi` or `debian`"))?;
        let (name, version) = match rest.split_once('=') {
            Some((name, version)) => (name, Some(version.trim_start_matches('='))),
            None => (rest, None),
        };
        let is_valid = |text: &str, extra_chars: &str| {
            text.starts_with(|first: char| first.is_ascii_alphanumeric())
                && text.chars().all(|it| it.is_ascii_alphanumeric() || extra_chars.contains(it))
        };
        if !is_valid(name, "._-+") {
            return Err(wrong("the package name is empty or contains invalid characters"));
        }
        if version.is_some_and(|version| !is_valid(version, "._-+~:!")) {
            return Err(wrong("the version is empty or contains invalid characters"));
        }
        Ok(ReleaseSpec { source, name: name.to_owned(), version: version.map(str::to_owned) })
    }

    /// Returns a readable, unique directory name for the cache. It avoids colons, which separate
    /// PATH entries, and dots, which start a file extension.
    pub(super) fn cache_key(&self) -> String {
        let sanitize = |c: char| if c.is_ascii_alphanumeric() { c } else { '-' };
        let name: String = self.to_string().chars().map(sanitize).collect();
        format!("{name}-{}", &sha256_hex(self.to_string())[..8])
    }
}

impl fmt::Display for ReleaseSpec {
    fn fmt(&self, text: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(text, "{}:{}", self.source.prefix(), self.name)?;
        self.version.iter().try_for_each(|version| write!(text, "={version}"))
    }
}
