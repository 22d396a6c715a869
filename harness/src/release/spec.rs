//! Parses a release specification, which consists of a source, a package name and a version.

use std::fmt;

use anyhow::Result;
use sha2::{Digest, Sha256};

use crate::exit::usage;
use crate::image::cache::hex;

/// A registry from which releases are downloaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// The conda-forge channel.
    Conda,
    /// The Python Package Index.
    Pypi,
    /// The host's APT repositories.
    Debian,
}

impl Source {
    const ALL: [Source; 3] = [Source::Conda, Source::Pypi, Source::Debian];

    /// Returns the prefix that selects this source, without the colon.
    fn word(self) -> &'static str {
        match self {
            Source::Conda => "conda",
            Source::Pypi => "pypi",
            Source::Debian => "debian",
        }
    }
}

/// A release as the user specifies it, such as `conda:postgresql=12.3`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Spec {
    pub(super) source: Source,
    pub(super) name: String,
    /// Requested version; `None` means the newest.
    pub(super) version: Option<String>,
}

impl Spec {
    /// Returns true if `text` starts with a known source and a colon.
    pub(super) fn is_one(word: &str) -> bool {
        let source = word.split_once(':').map(|(source, _)| source);
        Source::ALL.iter().any(|known| source == Some(known.word()))
    }

    /// Parses `SOURCE:NAME[=VERSION]`. `==` is accepted for `=`, since package managers differ.
    ///
    /// # Errors
    /// A usage error that shows the expected syntax.
    pub(super) fn read(word: &str) -> Result<Spec> {
        let wrong = |what: &str| {
            usage(
                format!("{word}: {what}"),
                "use the form SOURCE:NAME=VERSION, such as `conda:postgresql=12.3`",
            )
        };
        let (source, rest) = word.split_once(':').unwrap_or_default();
        let source = Source::ALL.into_iter().find(|known| known.word() == source);
        let source = source
            .ok_or_else(|| wrong("the package source must be `conda`, `pypi` or `debian`"))?;
        let (name, version) = match rest.split_once('=') {
            Some((name, version)) => (name, Some(version.trim_start_matches('='))),
            None => (rest, None),
        };
        let is_plain = |text: &str, more: &str| {
            text.starts_with(|first: char| first.is_ascii_alphanumeric())
                && text.chars().all(|it| it.is_ascii_alphanumeric() || more.contains(it))
        };
        if !is_plain(name, "._-+") {
            return Err(wrong("the package name is empty or contains invalid characters"));
        }
        if version.is_some_and(|version| !is_plain(version, "._-+~:!")) {
            return Err(wrong("the version is empty or contains invalid characters"));
        }
        Ok(Spec { source, name: name.to_owned(), version: version.map(str::to_owned) })
    }

    /// Returns a readable, unique directory name for the cache. It avoids colons, which separate
    /// PATH entries, and dots, which start a file extension.
    pub(super) fn key(&self) -> String {
        let plain = |letter: char| if letter.is_ascii_alphanumeric() { letter } else { '-' };
        let name: String = self.to_string().chars().map(plain).collect();
        format!("{name}-{}", &hex(&Sha256::digest(self.to_string()))[..8])
    }
}

impl fmt::Display for Spec {
    fn fmt(&self, text: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(text, "{}:{}", self.source.word(), self.name)?;
        self.version.iter().try_for_each(|version| write!(text, "={version}"))
    }
}
