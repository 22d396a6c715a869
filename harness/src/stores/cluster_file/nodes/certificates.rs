//! Creates TLS certificates for a run's nodes and clients with `openssl`, signed by a per-run
//! certificate authority.
//!
//! Each node, and the clients together, have a directory with `ca.pem`, `cert.pem` and `key.pem`,
//! which commands find in `$TLS`. A node's is next to its data directory; the clients' is in the
//! run directory.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, OnceLock};

use anyhow::{Context, Result, bail};
use litemap::LiteMap;

use crate::host::runner::{QUERY_TIMEOUT, output_within, run_tool};
use crate::host::sandbox::network::BALANCER_ADDRESS;
use crate::stores::cluster_file::ClusterFileAdapter;
use crate::stores::{Member, NodeFiles};

/// The program that creates and inspects certificates.
pub(in crate::stores::cluster_file) const OPENSSL: &str = "openssl";

/// Lifetime of a valid certificate. Clock faults shift time only by hours.
const VALID_DAYS: i32 = 30;

/// Lifetime of a certificate that expired yesterday.
const EXPIRED_DAYS: i32 = -1;

/// Faults and feeds have adapters of their own, which create no certificates.
static CLIENT_DIR: OnceLock<PathBuf> = OnceLock::new();

const NEW_KEY_ARGS: [&str; 5] =
    ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"];

/// A run's certificate authority and the certificates that it has issued.
#[derive(Debug)]
pub(in crate::stores::cluster_file) struct CertificateAuthority {
    /// Directory of the authority's and the clients' files.
    dir: PathBuf,
    /// Each node's certificate directory.
    node_dirs: Mutex<LiteMap<String, PathBuf>>,
    /// The last serial number issued.
    last_serial: Mutex<u32>,
}

/// The state of the certificate that a node presents in a TLS handshake.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CertificateStatus {
    /// Clients accept the certificate.
    Valid,
    /// The certificate has expired.
    Expired,
    /// The handshake yielded no usable certificate: it was missing or invalid. The string gives the
    /// reason.
    Nothing(String),
}

impl CertificateAuthority {
    /// Creates the authority and the clients' certificate in `dir`.
    ///
    /// # Errors
    /// If `openssl` is missing or fails.
    pub(in crate::stores::cluster_file) fn create(dir: PathBuf) -> Result<CertificateAuthority> {
        fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
        let days = VALID_DAYS.to_string();
        let args = ["req", "-x509", "-subj", "/CN=Squall", "-days", &days];
        run_openssl(
            &dir,
            &[&args[..], &NEW_KEY_ARGS, &["-keyout", "ca.key", "-out", "ca.pem"]].concat(),
        )?;
        let authority = CertificateAuthority {
            dir: dir.clone(),
            node_dirs: Mutex::default(),
            last_serial: Mutex::default(),
        };
        authority.sign(&dir, "client", "DNS:client", VALID_DAYS)?;
        CLIENT_DIR.get_or_init(|| dir);
        Ok(authority)
    }

    /// Returns the clients' directory, once the run of this process has one.
    pub(in crate::stores::cluster_file) fn client_dir_of_run() -> Option<&'static PathBuf> {
        CLIENT_DIR.get()
    }

    /// Returns the directory of the clients' certificate.
    pub(in crate::stores::cluster_file) fn client_dir(&self) -> &Path {
        &self.dir
    }

    /// Issues a node's first certificate in `dir`, unless the node already has one.
    fn issue_initial(&self, node: &Member, dir: &Path) -> Result<()> {
        let mut node_dirs = self.node_dirs.lock().expect("no holder of this lock panics");
        if node_dirs.insert(node.id.clone(), dir.to_owned()).is_some() {
            return Ok(());
        }
        drop(node_dirs);
        fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
        fs::copy(self.dir.join("ca.pem"), dir.join("ca.pem")).context("cannot copy ca.pem")?;
        self.reissue(node, false)
    }

    /// Issues a new certificate for `node`, either valid or already expired.
    ///
    /// # Errors
    /// As for [`CertificateAuthority::create`], or if the node has never been started.
    pub(in crate::stores::cluster_file) fn reissue(
        &self,
        node: &Member,
        issue_expired: bool,
    ) -> Result<()> {
        let node_dirs = self.node_dirs.lock().expect("no holder of this lock panics").clone();
        let dir = node_dirs
            .get(&node.id)
            .with_context(|| format!("node {} was never started", node.id))?;
        // With `--lb`, clients reach every node at the load balancer's address.
        let names = format!("DNS:{},IP:{},IP:{BALANCER_ADDRESS}", node.id, node.address);
        let days = if issue_expired { EXPIRED_DAYS } else { VALID_DAYS };
        self.sign(dir, &node.id, &names, days)
    }

    fn sign(&self, dir: &Path, name: &str, alt_names: &str, days: i32) -> Result<()> {
        let number = {
            let mut last = self.last_serial.lock().expect("no holder of this lock panics");
            *last += 1;
            last.to_string()
        };
        let extensions =
            format!("subjectAltName={alt_names}\nextendedKeyUsage=serverAuth,clientAuth\n");
        fs::write(dir.join("names"), extensions)
            .context("cannot write the certificate's extensions file")?;
        let subject = format!("/CN={name}");
        let request_args =
            ["req", "-new", "-subj", &subject, "-keyout", "key.pem", "-out", "request"];
        // A node may read its files at any time, so it keeps its key, and the certificate is renamed.
        if !dir.join("request").exists() {
            run_openssl(dir, &[&request_args[..], &NEW_KEY_ARGS].concat())?;
        }
        let authority = |file: &str| self.dir.join(file).display().to_string();
        let (authority, key) = (authority("ca.pem"), authority("ca.key"));
        let days = format!("-days={days}");
        let sign_args = [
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
            "cert.new",
        ];
        run_openssl(dir, &sign_args)?;
        fs::rename(dir.join("cert.new"), dir.join("cert.pem")).context("cannot replace cert.pem")
    }

    /// Performs a TLS handshake with `node` as a client would, and checks its certificate.
    pub(in crate::stores::cluster_file) fn check_handshake(
        &self,
        node: &Member,
        port: u16,
    ) -> CertificateStatus {
        let address = format!("{}:{}", node.address, port);
        // PostgreSQL needs STARTTLS before the handshake.
        for extra_args in [&[][..], &["-starttls", "postgres"]] {
            let mut command = Command::new(OPENSSL);
            command.args(["s_client", "-connect", &address, "-CAfile", "ca.pem"]).args(extra_args);
            command.args(["-cert", "cert.pem", "-key", "key.pem"]).current_dir(&self.dir);
            let stdout =
                output_within(command, std::time::Duration::from_secs(2)).unwrap_or_default();
            if stdout.contains("-----BEGIN CERTIFICATE-----") {
                let code = stdout.lines().find(|line| line.contains("Verify return code:"));
                return match code.unwrap_or_default() {
                    code if code.contains(" 0 (ok)") => CertificateStatus::Valid,
                    code if code.contains("expired") => CertificateStatus::Expired,
                    code => CertificateStatus::Nothing(code.trim().to_owned()),
                };
            }
        }
        CertificateStatus::Nothing(format!(
            "{} presented no TLS certificate on port {}",
            node.id, port
        ))
    }
}

impl ClusterFileAdapter {
    /// Returns the run's certificate authority, or why there is none.
    pub(in crate::stores::cluster_file) fn certificate_authority(
        &self,
    ) -> Result<&CertificateAuthority> {
        match self.certificates.get() {
            Some(Ok(authority)) => Ok(authority),
            Some(Err(why)) => bail!("{why}"),
            None => bail!("this run has no TLS certificates"),
        }
    }

    /// Issues a TLS certificate for `member` unless it already has one, and returns the directory
    /// that holds it. Returns `None` if the cluster does not use TLS.
    pub(in crate::stores::cluster_file) fn ensure_certificate(
        &self,
        member: &Member,
        files: &NodeFiles,
    ) -> Option<PathBuf> {
        if !self.settings.cluster.tls {
            return None;
        }
        // A node's data directory is `nodes/n1/data` in the run directory.
        let tls_dir = files.data.ancestors().nth(3)?.join("tls");
        self.certificates.get_or_init(|| {
            CertificateAuthority::create(tls_dir).map_err(|error| format!("{error:#}"))
        });
        let dir = files.data.with_file_name("tls");
        let issued = self
            .certificate_authority()
            .and_then(|authority| authority.issue_initial(member, &dir));
        // Only log the error; the node itself will complain about the missing certificate.
        issued.unwrap_or_else(|error| {
            tracing::error!("cannot create the node's TLS certificate: {error:#}")
        });
        Some(dir)
    }
}

fn run_openssl(dir: &Path, args: &[&str]) -> Result<()> {
    let output = run_tool(Command::new(OPENSSL).args(args).current_dir(dir), QUERY_TIMEOUT)
        .context("`tls = true` needs `openssl`; install it with `apt-get install openssl`")?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        bail!("`openssl {}` failed: {}", args[0], stderr.lines().last().unwrap_or_default());
    }
    Ok(())
}
