//! Creates TLS certificates for a run's nodes and clients with `openssl`, signed by a per-run
//! certificate authority.
//!
//! Each node, and the clients together, have a directory with `ca.pem`, `cert.pem` and `key.pem`,
//! which commands find in `$TLS`. A node's is next to its data directory; the clients' is in the
//! run directory.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;

use anyhow::{Context, Result, bail};
use litemap::LiteMap;

use super::Described;
use crate::systems::{Member, NodeFiles};

/// The program that creates and inspects certificates.
pub(super) const PROGRAM: &str = "openssl";

/// Lifetime of a valid certificate. Clock faults shift time only by hours.
const VALID_DAYS: i32 = 30;

/// Lifetime of a certificate that expired yesterday.
const EXPIRED_DAYS: i32 = -1;

const KEY: [&str; 5] = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"];

/// A run's certificate authority and the certificates that it has issued.
#[derive(Debug)]
pub(super) struct Certificates {
    /// Directory of the authority's and the clients' files.
    folder: PathBuf,
    port: u16,
    /// Each node's certificate directory.
    of_nodes: Mutex<LiteMap<String, PathBuf>>,
    /// The last serial number issued.
    last: Mutex<u32>,
}

/// The state of the certificate that a node presents in a TLS handshake.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Shown {
    /// Clients accept the certificate.
    Valid,
    /// The certificate has expired.
    Expired,
    /// There is no certificate, or it is invalid for the given reason.
    Nothing(String),
}

impl Certificates {
    /// Creates the authority and the clients' certificate in `dir`.
    ///
    /// # Errors
    /// If `openssl` is missing or fails.
    pub(super) fn begin(folder: PathBuf, port: u16) -> Result<Certificates> {
        fs::create_dir_all(&folder)
            .with_context(|| format!("cannot create {}", folder.display()))?;
        let days = VALID_DAYS.to_string();
        let words = ["req", "-x509", "-subj", "/CN=Squall", "-days", &days];
        openssl(&folder, &[&words[..], &KEY, &["-keyout", "ca.key", "-out", "ca.pem"]].concat())?;
        let made = Certificates {
            folder: folder.clone(),
            port,
            of_nodes: Mutex::default(),
            last: Mutex::default(),
        };
        made.sign(&folder, "client", "DNS:client", VALID_DAYS)?;
        Ok(made)
    }

    /// Returns the directory of the clients' certificate.
    pub(super) fn of_clients(&self) -> &Path {
        &self.folder
    }

    /// Issues a node's first certificate in `dir`, unless the node already has one.
    fn give_first(&self, node: &Member, folder: &Path) -> Result<()> {
        let mut of_nodes = self.of_nodes.lock().expect("no holder of this lock panics");
        if of_nodes.insert(node.id.clone(), folder.to_owned()).is_some() {
            return Ok(());
        }
        drop(of_nodes);
        fs::create_dir_all(folder)
            .with_context(|| format!("cannot create {}", folder.display()))?;
        fs::copy(self.folder.join("ca.pem"), folder.join("ca.pem"))
            .context("cannot copy ca.pem")?;
        self.renew(node, false)
    }

    /// Issues a new certificate for `node`, either valid or already expired.
    ///
    /// # Errors
    /// As for [`CertificateAuthority::create`], or if the node has never been started.
    pub(super) fn renew(&self, node: &Member, has_expired: bool) -> Result<()> {
        let of_nodes = self.of_nodes.lock().expect("no holder of this lock panics").clone();
        let folder = of_nodes
            .get(&node.id)
            .with_context(|| format!("node {} was never started", node.id))?;
        let names = format!("DNS:{},IP:{}", node.id, node.address);
        let days = if has_expired { EXPIRED_DAYS } else { VALID_DAYS };
        self.sign(folder, &node.id, &names, days)
    }

    fn sign(&self, folder: &Path, name: &str, names: &str, days: i32) -> Result<()> {
        let number = {
            let mut last = self.last.lock().expect("no holder of this lock panics");
            *last += 1;
            last.to_string()
        };
        let extensions =
            format!("subjectAltName={names}\nextendedKeyUsage=serverAuth,clientAuth\n");
        fs::write(folder.join("names"), extensions)
            .context("cannot write the certificate's extensions file")?;
        let subject = format!("/CN={name}");
        let asks = ["req", "-new", "-subj", &subject, "-keyout", "key.pem", "-out", "request"];
        openssl(folder, &[&asks[..], &KEY].concat())?;
        let authority = |file: &str| self.folder.join(file).display().to_string();
        let (authority, key) = (authority("ca.pem"), authority("ca.key"));
        let days = format!("-days={days}");
        let signs = [
            "x509",
            "-req",
            "-in",
            "request",
            "-CA",
            &authority,
            "-CAkey",
            &key,
            "-set_serial",
            &number,
            &days,
            "-extfile",
            "names",
            "-out",
            "cert.pem",
        ];
        openssl(folder, &signs)
    }

    /// Performs a TLS handshake with `node` as a client would, and checks its certificate.
    pub(super) fn look(&self, node: &Member) -> Shown {
        let address = format!("{}:{}", node.address, self.port);
        // PostgreSQL needs STARTTLS before the handshake.
        for more in [&[][..], &["-starttls", "postgres"]] {
            let asked = Command::new("timeout")
                .args(["2", PROGRAM, "s_client", "-connect", &address, "-CAfile", "ca.pem"])
                .args(["-cert", "cert.pem", "-key", "key.pem"])
                .args(more)
                .current_dir(&self.folder)
                .stdin(Stdio::null())
                .output();
            let said = asked.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
            let said = said.unwrap_or_default();
            if said.contains("-----BEGIN CERTIFICATE-----") {
                let code = said.lines().find(|line| line.contains("Verify return code:"));
                return match code.unwrap_or_default() {
                    code if code.contains(" 0 (ok)") => Shown::Valid,
                    code if code.contains("expired") => Shown::Expired,
                    code => Shown::Nothing(code.trim().to_owned()),
                };
            }
        }
        Shown::Nothing(format!("{} presented no TLS certificate on port {}", node.id, self.port))
    }
}

impl Described {
    /// Returns the run's certificate authority, or why there is none.
    pub(super) fn made_certificates(&self) -> Result<&Certificates> {
        match self.certificates.get() {
            Some(Ok(made)) => Ok(made),
            Some(Err(why)) => bail!("{why}"),
            None => bail!("this run has no TLS certificates"),
        }
    }

    /// Ensures that a starting node has a certificate, and returns its directory. `None` without
    /// TLS.
    pub(super) fn certify_first(&self, member: &Member, files: &NodeFiles) -> Option<PathBuf> {
        if !self.settings.cluster.tls {
            return None;
        }
        // A node's data directory is `nodes/n1/data` in the run directory.
        let of_run = files.data.ancestors().nth(3)?.join("tls");
        self.certificates.get_or_init(|| {
            Certificates::begin(of_run, self.settings.cluster.port)
                .map_err(|error| format!("{error:#}"))
        });
        let folder = files.data.with_file_name("tls");
        let given = self.made_certificates().and_then(|made| made.give_first(member, &folder));
        // Only log the error; the node itself will complain about the missing certificate.
        given.unwrap_or_else(|error| {
            tracing::error!("cannot create the node's TLS certificate: {error:#}")
        });
        Some(folder)
    }
}

fn openssl(folder: &Path, words: &[&str]) -> Result<()> {
    let output = Command::new(PROGRAM)
        .args(words)
        .current_dir(folder)
        .stdin(Stdio::null())
        .output()
        .context("`tls = true` needs `openssl`; install it with `apt-get install openssl`")?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        bail!("`openssl {}` failed: {}", words[0], said.lines().last().unwrap_or_default());
    }
    Ok(())
}
