//! Decides whether the nodes of a cluster file would be unrelated servers. Only for a stock server
//! does the file prove that, because any other program may find its peers by itself. Those
//! are observed instead (`options/plan/peer_trial.rs`).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::stores::cluster_file::ClusterFile;
use crate::stores::cluster_file::format::{CommandVariables, referenced_files};
use crate::stores::is_executable;
use crate::support::codec::to_json;
use crate::support::parse::path::normalize;

/// Files from this size on are taken for programs or data, not scripts.
const SCRIPT_BYTES_MAX: u64 = 1 << 20;

/// The same for [`ClusterFile::may_be_single_server`].
const PLAIN_SCRIPT_BYTES_MAX: u64 = 64 << 10;

/// The programs and images that talk only to the peers in their configuration.
const STOCK_SERVERS: &str = "dragonfly keydb-server kvrocks mariadb mariadbd mariadbd-safe minio \
    mysql mysqld mysqld_safe pg_ctl postgres redis redis-server redis-stack-server seaweedfs \
    valkey valkey-server weed";

/// The words that may precede a command's program.
const PREFIXES: &str =
    "bash do docker-entrypoint.sh else env exec nice nohup sh stdbuf taskset then timeout";

/// Text, in lower case, that builds an address or makes a stock server replicate.
const PEER_HINTS: &str = "${ip% ${ip/ -join //n{ //n% gcomm: group_seeds group-seeds \
    master_host $n_ ${n_ peers pg_basebackup primary_conninfo replicaof slaveof source_host";

fn is_stock_server(path: &str) -> bool {
    STOCK_SERVERS.split(' ').any(|it| path.rsplit('/').next() == Some(it))
}

/// Returns whether a file belongs neither to the system nor to the set-up of a stock server.
fn is_users_file(path: &Path) -> bool {
    let is_system = ["/bin", "/usr/bin", "/usr/lib", "/usr/sbin"].map(|it| path.starts_with(it));
    !is_system.contains(&true) && !path.ends_with("initdb") && !path.ends_with("mariadb-install-db")
}

/// Returns whether `word` is or begins the IPv4 address of another host, as in `10.77.0.$i`.
fn is_other_address(word: &str) -> bool {
    let parts: Vec<&str> = word.split('.').collect();
    matches!(parts[..], [first, _, _, last] if !["", "0", "127", "255"].contains(&first) && last != "0")
}

/// Returns whether `text` refers to another node, by a variable, a name or an address.
fn names_other_nodes(text: &str) -> bool {
    // A word that begins with `-`, as in `head -n1`, is an option.
    let lower = text.to_lowercase().replace("n$", "n1 $");
    let words = lower.split(|it: char| !it.is_ascii_alphanumeric() && !"_-\\".contains(it));
    let mut parts = words.filter(|it| !it.starts_with('-')).flat_map(|it| it.split('-'));
    PEER_HINTS.split(' ').any(|it| lower.contains(it))
        || parts.any(is_node_name)
        || text.split(|it: char| !it.is_ascii_digit() && it != '.').any(is_other_address)
        || CommandVariables::with_one_empty_variable("N").expand(text) != text
}

/// Returns whether `text` has `PEERS`, `$N` or a name such as `n1`.
fn names_peers_plainly(text: &str) -> bool {
    // A word that begins with `-`, as in `head -n1`, is an option.
    let words = text.split(|it: char| !it.is_ascii_alphanumeric() && !"_-".contains(it));
    let mut parts = words.filter(|it| !it.starts_with('-')).flat_map(|it| it.split('-'));
    text.contains("PEERS")
        || parts.any(is_node_name)
        || CommandVariables::with_one_empty_variable("N").expand(text) != text
}

/// Returns whether `text` has the name of a node that a single server would lack, such as `n2`.
fn names_later_node(text: &str) -> bool {
    let mut words = text.split(|it: char| !it.is_ascii_alphanumeric() && !"_-".contains(it));
    words.any(|word| word != "n1" && is_node_name(word))
}

/// Returns the text of the small files in `dir` that the command `line` names.
pub(in crate::stores::cluster_file) fn read_scripts(line: &str, dir: &Path) -> Vec<String> {
    // A node's own file is named as in `$NODE.conf`.
    let line = line.replace("${NODE}", "n2").replace("$NODE", "n2");
    let is_small =
        |path: &PathBuf| path.metadata().is_ok_and(|it| it.len() < PLAIN_SCRIPT_BYTES_MAX);
    let scripts = referenced_files(&line, dir, |_| None).into_iter().filter(is_small);
    scripts.filter_map(|path| std::fs::read_to_string(path).ok()).collect()
}

fn is_node_name(word: &str) -> bool {
    word.strip_prefix('n').is_some_and(|number| number.parse::<u8>().is_ok())
}

/// Returns whether one of the commands of a shell script is a stock server. A program that the
/// shell computes, as in `exec $BIN`, is one if the script or the `settings` name one.
fn runs_stock_server(script: &str, settings: &str) -> bool {
    let is_prefix = |word: &str| {
        word.contains('=')
            || word.starts_with(|it: char| it == '-' || it.is_ascii_digit())
            || PREFIXES.split(' ').any(|it| it == word)
    };
    let script = script.replace("\\\n", " ").replace(":-", "/").replace(['"', '\'', '}'], "");
    let mut words = script.split([' ', '\n', '=', ';', ')']).chain(settings.split('"'));
    let is_named = words.any(is_stock_server);
    let is_stock =
        |it: &str| is_stock_server(it) || (is_named && it.starts_with('$') && !it.contains('/'));
    // A program that runs beside the server, such as a proxy, may find peers by itself.
    let jobs = script.replace("&&", ";").replace(">&", ">").replace("&>", ">");
    let has_jobs = jobs.contains('&');
    jobs.split('&').all(|job| {
        let commands = job.split(['\n', ';', '|', ')']);
        let mut programs =
            commands.filter_map(|it| it.split_whitespace().find(|it| !is_prefix(it)));
        programs.any(|it| is_stock(it) || (has_jobs && is_named && ["wait", "sleep"].contains(&it)))
    })
}

/// Returns the files that a path with variables or wildcards may mean, such as `$FILES/$NODE.conf`.
/// A computed directory, as in `$(dirname $0)/x`, is taken for `dir`.
fn possible_files(word: &str, dir: &Path) -> Option<Vec<PathBuf>> {
    let path = dir.join(if word.starts_with('$') { word.split_once('/')?.1 } else { word });
    if !word.rsplit_once('/')?.1.contains(['$', '*']) {
        return path.is_file().then(|| vec![path]);
    }
    let (extension, all) = (path.extension()?, path.parent()?.read_dir().ok()?.flatten());
    Some(all.map(|it| it.path()).filter(|it| it.extension() == Some(extension)).collect())
}

impl ClusterFile {
    /// Returns the text of the `fields` and of all files that they lead to, without comments.
    /// Also returns the files that are not text.
    fn read_commands(&self, dir: &Path, fields: fn(&str) -> bool) -> (String, Vec<PathBuf>) {
        let (mut file, mut all, mut is_text) = (self.clone(), String::new(), BTreeMap::new());
        let templates = file.templates_mut().into_iter().filter(|it| fields(&it.0));
        let mut pending: Vec<String> = templates.map(|it| it.1.clone()).collect();
        let program = self.program.as_deref().unwrap_or("$PROGRAM");
        while let Some(text) = pending.pop() {
            let lines = text.lines().filter(|it| !it.trim_start().starts_with('#'));
            let lines = Vec::from_iter(lines.filter_map(|it| it.split(" # ").next()));
            let text = lines.join("\n").replace("${PROGRAM}", program);
            let text = text.replace("$PROGRAM", program) + "\n";
            let mut named = referenced_files(&text, dir, |_| None);
            for target in
                text.split("cd ").skip(1).filter_map(|it| it.split([' ', ';', '\n']).next())
            {
                let target = target.replace(['"', '{', '}'], "").replace("$FILES", ".");
                named.extend(referenced_files(&text, &dir.join(target), |_| None));
            }
            let included = text.lines().filter_map(|it| it.strip_prefix("!includedir"));
            let words = included.fold(text.replace(['"', '\''], ""), |all, it| all + it + "/*.cnf");
            let words = words.split([' ', '\n', '=', ';']);
            named.extend(words.filter_map(|it| possible_files(it, dir)).flatten());
            for path in named.iter().map(|it| normalize(it)).filter(|it| is_users_file(it)) {
                is_text.entry(path).or_insert_with_key(|path| {
                    let is_small =
                        path.metadata().is_ok_and(|it| (1..SCRIPT_BYTES_MAX).contains(&it.len()));
                    let text = is_small.then(|| std::fs::read_to_string(path).ok()).flatten();
                    text.filter(|it| !it.contains('\0')).map(|it| pending.push(it)).is_some()
                });
            }
            all += &text;
        }
        (all, is_text.into_iter().filter(|it| !it.1).map(|it| it.0).collect())
    }

    /// Returns whether the file has at most one role and no services, and nothing that it names in
    /// `dir` mentions a peer.
    pub(in crate::stores::cluster_file) fn has_unrelated_nodes(&self, dir: &Path) -> bool {
        let settings = to_json(&self.settings);
        self.role.len() <= 1
            && self.services().is_empty()
            && !self.relates_nodes()
            && !names_other_nodes(&(self.read_commands(dir, |_| true).0 + &settings))
    }

    /// Returns why the file gets one node by default, if it does.
    pub(crate) fn single_server_reason(&self, dir: &Path) -> Option<&'static str> {
        self.protocol().filter(|_| !self.has_roles() && self.has_unrelated_nodes(dir))?;
        // Several nodes would be refused, as their guarantee cannot be inferred.
        let sql = "an SQL server without `promises`, whose commands name no other address";
        let stock = "a stock server whose commands and configuration name no other address";
        self.is_stock(dir).then_some(stock).or(self.assumes_single_primary().then_some(sql))
    }

    /// Returns whether the file has a client, and neither its commands nor their scripts in `dir`
    /// plainly name a peer. Squall 0.2.1 gave such files with a built-in client one node, so they
    /// may rely on it.
    pub(crate) fn may_be_single_server(&self, dir: &Path) -> bool {
        let has_client = self.protocol().is_some()
            || self.client.is_some()
            || self.request_transport().is_some();
        if !has_client
            || self.has_roles()
            || self.relates_nodes()
            || self.learns_peers_from_squall()
            || self.describes_existing_cluster()
        {
            return false;
        }
        let mut file = self.clone();
        for (field, line) in file.templates_mut() {
            let is_of_client = ["client", "feed_client", "command", "driver"]
                .contains(&field.split('.').next().unwrap_or_default());
            // A client's list of all nodes tells the servers nothing.
            let names_peers = if is_of_client { names_later_node } else { names_peers_plainly };
            if names_peers(line) || read_scripts(line, dir).iter().any(|text| names_peers(text)) {
                return false;
            }
        }
        let mut scripts = self.program.iter().flat_map(|program| read_scripts(program, dir));
        !scripts.any(|text| names_peers_plainly(&text))
    }

    /// Returns whether the nodes are Maelstrom's, whose first message lists their peers.
    pub(in crate::stores::cluster_file) fn learns_peers_from_squall(&self) -> bool {
        self.run.contains("maelstrom")
    }

    /// Returns whether the nodes run a stock server, and no compiled file of the user's.
    fn is_stock(&self, dir: &Path) -> bool {
        let starts = |field: &str| field == "run" || field.starts_with("programs.");
        let (start, mut binaries) = self.read_commands(dir, starts);
        binaries.extend(self.read_commands(dir, |field| ["init", "setup"].contains(&field)).1);
        let image = self.image.as_deref().filter(|_| start.is_empty());
        let image = image.and_then(|it| it.rsplit('/').next()?.split([':', '@', '.']).next());
        (runs_stock_server(&start, &to_json(&self.settings)) || image.is_some_and(is_stock_server))
            && !binaries
                .iter()
                .any(|it| is_executable(it) && !is_stock_server(&it.to_string_lossy()))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use crate::stores::cluster_file::ClusterFileSettings;

    #[test]
    fn only_a_stock_server_that_knows_no_other_address_runs_alone() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("conf")).unwrap();
        for (name, text) in [
            ("conf/own.conf", "replicaof x 1"),
            ("a b.sh", "redis-server $FILES/n2.conf"),
            ("n2.conf", "primary n1"),
            (
                "alone.sh",
                "#!/bin/sh\n# --replicaof 10.0.0.1\nexec redis-server \\\n --dir . alone.sh",
            ),
            ("galera.cnf", "wsrep_cluster_address=gcomm://"),
            ("launcher", "\x7fELF\0"),
            ("redis-server", "\x7fELF\0"),
        ] {
            std::fs::write(dir.path().join(name), text).unwrap();
            std::fs::set_permissions(dir.path().join(name), PermissionsExt::from_mode(0o755))
                .unwrap();
        }
        for (fields, n_nodes) in [
            (
                "run = 'redis-server --bind 0.0.0.0 127.0.0.1 $IP'\ninit = 'ls -N $NODE | head -n1'",
                1,
            ),
            ("run = 'A=b exec /opt/7.0.15/valkey-server'\ninit = '/bin/echo 10.0.0.0/8'", 1),
            ("run = 'cd x && exec \"$PROGRAM\"'\nprogram = './redis-server'", 1),
            ("run = '${PROGRAM:-redis-server}'", 1),
            ("run = 'sh $FILES/alone.sh'", 1),
            ("image = 'docker.io/library/redis:7'", 1),
            ("run = 'redis-server --cluster-enabled no # unlike 10.0.0.2'", 1),
            ("run = 'BIN=/usr/bin/redis-server; exec \"$BIN\"'", 1),
            ("run = '$(command -v redis-server)'", 1),
            ("run = '$server'\nsettings.server = ['redis-server', 'valkey-server']", 1),
            ("run = 'redis-server \"$(dirname \"$0\")/n2.conf\"'", 3),
            ("run = 'mysqld'\nconfig.x = '!includedir $FILES'", 3),
            ("run = 'timeout 9 redis-server 2>&1 & wait'", 1),
            ("run = 'redis-server --port 2 & exec myproxy'", 3),
            ("run = 'cd $FILES/conf && redis-server own.conf'", 3),
            ("image = 'mystore.tar'", 3),
            ("run = 'mystore --listen $IP'", 3),
            ("run = 'launch redis-server'", 3),
            ("run = '$FILES/launcher'", 3),
            ("run = '$PROGRAM'\nprogram = './launcher'", 3),
            ("run = 'redis-server x.conf'\ninit = '$FILES/launcher > x.conf'", 3),
            ("run = 'redis-server ${N}'", 3),
            ("run = 'redis-server --x=n3:1'", 3),
            ("run = 'redis-server --x n$((ID - 1))'", 3),
            ("run = 'redis-server --x 10.77.0.2'", 3),
            ("run = 'redis-server --x 10.77.0.$i'", 3),
            ("run = 'redis-server --x ${IP%.*}.2'", 3),
            ("run = 'redis-server --x $to'\nsettings.to = ['10.77.0.2']", 3),
            ("run = 'redis-server x'\nconfig.x = 'replicaof primary.example 1'", 3),
            ("run = 'sh \"$FILES/a b.sh\"'", 3),
            ("run = 'mysqld --defaults-file=$FILES/$NODE.conf'", 3),
        ] {
            let text = format!("protocol = 'redis'\nport = 1\n{fields}");
            let file = ClusterFileSettings::read(&dir.path().join("x.toml"), &text, 3).unwrap();
            assert_eq!(file.nodes, n_nodes, "{fields}");
        }
    }

    #[test]
    fn servers_that_are_told_of_no_peers_get_a_trial_with_every_client() {
        let http = "[http]\nread = 'GET /$KEY'\nwrite = 'PUT /$KEY/$VALUE'";
        for (run, client, expected) in [
            ("store $IP", http, true),
            ("store $IP", "client = 'client $PEERS'", true),
            ("store $IP", "command = { read = 'get $NODE $KEY', write = 'put $KEY $VALUE' }", true),
            ("store $IP $PEERS", http, false),
            ("store $IP", "client = 'client'\nsetup = 'join $PEERS'", false),
            ("store $IP", "client = 'client n2'", false),
            ("squall maelstrom ./node", "client = 'squall maelstrom --client'", false),
            ("store $IP", "driver.run = 'load'", false),
        ] {
            let text = format!("port = 1\nrun = '{run}'\n{client}");
            let file = ClusterFileSettings::read("/none/x.toml".as_ref(), &text, 3).unwrap();
            assert_eq!(file.cluster.may_be_single_server(&file.files), expected, "{text}");
        }
    }
}
