//! Tests of which files are taken from a cluster file's directory.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::Result;
use tempfile::TempDir;

use super::select::{FileRequest, FileSelection, select_files};
use crate::stores::cluster_file::ClusterFileSettings;

/// A directory `db` with these files, and with some that no test uses.
struct ClusterDir(TempDir);

impl ClusterDir {
    fn new(files: &[(&str, &str)]) -> ClusterDir {
        let dir = ClusterDir(tempfile::tempdir().unwrap());
        let others = [("notes.txt", "x"), (".env", "x"), ("my/x", "x"), ("../outside", "x")];
        for (name, text) in others.iter().chain(files) {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        dir
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("db")
    }

    fn select(&self, fields: &str, includes: &[&str]) -> Result<FileSelection> {
        let default = |field: &str| match fields.contains(&format!("{field} =")) {
            true => String::new(),
            false => format!("{field} = 'true'\n"),
        };
        let text = format!("port = 1\n{}{}{fields}", default("run"), default("client"));
        let settings = ClusterFileSettings::read(&self.path().join("db.toml"), &text, 3).unwrap();
        let includes: Vec<PathBuf> = includes.iter().map(PathBuf::from).collect();
        let request = FileRequest {
            cluster_file: Some(Path::new("db.toml")),
            includes: &includes,
            opened: ["conf/c.json".into(), "seeds/read.csv".into()].into(),
            bytes_max: Some(1_000),
            ..FileRequest::default()
        };
        select_files(&settings, &request)
    }

    /// Returns the names of the chosen files and of the omitted ones, each joined by `|`.
    fn names(&self, fields: &str) -> (String, String) {
        let FileSelection { files, omitted, .. } = self.select(fields, &[]).unwrap();
        let files: Vec<&str> = files.keys().map(|name| name.to_str().unwrap()).collect();
        let omitted: Vec<&str> = omitted.iter().map(|file| file.name.to_str().unwrap()).collect();
        (files.join("|"), omitted.join("|"))
    }

    fn files_of_run(&self, command: &str) -> String {
        self.names(&format!("run = '''{command} '''")).0
    }
}

#[test]
fn every_spelling_of_a_path_is_understood() {
    let names = ["a.sh", "my file.py", "sub/b", "n1.conf", "n2.conf", "other.conf"];
    let dir = ClusterDir::new(&names.map(|name| (name, "")));
    let absolute = format!("sh {}/a.sh", dir.path().display());
    for (command, expected) in [
        ("sh $FILES/a.sh", "a.sh"),
        ("sh ${FILES}/a.sh;true", "a.sh"),
        (r#"sh "$FILES"/a.sh"#, "a.sh"),
        (r#"sh "${FILES:?}/./sub/../a.sh""#, "a.sh"),
        (&absolute, "a.sh"),
        (r#"python3 "$FILES/my file.py""#, "my file.py"),
        (r"python3 $FILES/my\ file.py", "my file.py"),
        ("python3 $FILES/'my file.py'", "my file.py"),
        (r#"sh -c 'exec python3 "$FILES/my file.py" $IP'"#, "my file.py"),
        (r#"db --a=$FILES/a.sh,$FILES/sub/b"#, "a.sh|sub/b"),
        (r#"db "$(cat $FILES/sub/b)" <$FILES/a.sh"#, "a.sh|sub/b"),
        ("db $FILES/$NODE.conf", "n1.conf|n2.conf"),
        ("cp -r $FILES/sub .", "sub/b"),
        ("cd $FILES && ./a.sh", "a.sh"),
        // A node does not start in the cluster file's directory.
        ("db --log notes.txt", ""),
        ("db >> $FILES/notes.txt # $FILES/a.sh", ""),
        ("db $FILES_2/a.sh", ""),
    ] {
        assert_eq!(dir.files_of_run(command), expected, "{command}");
    }
}

#[test]
fn every_command_field_is_searched() {
    let fields = [
        "client", "init", "join", "leader", "leave", "members", "ready", "run", "setup", "version",
    ];
    let steps = ["check", "end", "start"];
    let mut all: Vec<&str> = fields.iter().chain(&steps).copied().collect();
    let dir = ClusterDir::new(&all.iter().map(|name| (*name, "")).collect::<Vec<_>>());
    let lines = |names: &[&str]| -> String {
        names.iter().map(|name| format!("{name} = '$FILES/{name}'\n")).collect()
    };
    all.sort_unstable();
    assert_eq!(
        dir.names(&format!("{}[fault.f]\n{}", lines(&fields), lines(&steps))).0,
        all.join("|")
    );
    assert_eq!(dir.names("client = 'python3 client'").0, "client");
}

#[test]
fn what_a_script_imports_or_sources_is_followed() {
    let python = "\"\"\"See\nnotes.txt\"\"\"\nimport os, one as o\nfrom pkg.sub import (\n two,\n)\n\
                  open(os.path.join(HERE, 'conf', 'c.json'))  # not notes.txt\n";
    let dir = ClusterDir::new(&[
        (
            "bin/start",
            "#!/bin/sh\n# notes.txt\n. \"$(dirname \"$0\")/l b.sh\"\nnode $D/../c.js $1.txt\n",
        ),
        ("bin/l b.sh", "python3 \"${FILES}/main.py\"\n"),
        ("main.py", python),
        ("one.py", "import main\n"),
        ("pkg/__init__.py", ""),
        ("pkg/sub/two.py", "from ..three import x\n"),
        ("pkg/three.py", ""),
        ("pkg/unused.py", ""),
        ("conf/c.json", ""),
        ("conf/unused.json", ""),
        ("c.js", "const d = require('./d');\n"),
        ("d.js", ""),
    ]);
    assert_eq!(
        dir.files_of_run("$FILES/bin/start"),
        "bin/l b.sh|bin/start|c.js|conf/c.json|d.js|main.py|one.py|pkg/__init__.py|\
         pkg/sub/two.py|pkg/three.py"
    );
    assert_eq!(
        dir.files_of_run("PYTHONPATH=$FILES python3 -m pkg.three"),
        "pkg/__init__.py|pkg/three.py"
    );
}

#[test]
fn the_whole_directory_and_what_is_outside_it_are_never_packed() {
    let dir = ClusterDir::new(&[]);
    symlink(".", dir.path().join("here")).unwrap();
    symlink("..", dir.path().join("up")).unwrap();
    symlink("../outside", dir.path().join("link")).unwrap();
    for path in ["", "/", "/.", "/*", "/*.*", "/$1", "/my/..", "/..", "/../db", "/../outside"]
        .into_iter()
        .chain(["/my/../*", "/here", "/here/*", "/up", "/up/outside", "/link", "/.env"])
    {
        let (files, omitted) = dir.names(&format!("run = 'cp -r $FILES{path} .'"));
        assert_eq!(files, "", "$FILES{path}; omitted: {omitted}");
    }
    for path in [".", "..", "here", "up", "../outside", "/etc/passwd", "absent"] {
        assert!(dir.select("", &[path]).is_err(), "{path}");
    }
    let asked = dir.select("", &[".env", "link", "my"]).unwrap();
    assert_eq!(asked.files.len(), 3, "{asked:?}");
}

#[test]
fn credentials_and_large_files_are_listed_but_not_packed() {
    let (large, key) = ("x".repeat(2_000), "-----BEGIN PRIVATE KEY-----");
    let dir = ClusterDir::new(&[
        ("store", &large),
        ("id", key),
        ("conf/a.conf", "a"),
        ("conf/.hidden", "a"),
        ("conf/passwords.txt", "a"),
    ]);
    let fields = "run = '$FILES/store $FILES/id $FILES/conf $FILES/absent'";
    let (files, omitted) = dir.names(fields);
    assert_eq!(files, "conf/a.conf");
    assert_eq!(omitted, "absent|id|store|conf/.hidden|conf/passwords.txt");
    let omitted = dir.select(fields, &[]).unwrap().omitted;
    let required: Vec<_> = omitted.iter().filter(|file| file.is_required).collect();
    assert!(required.len() == 2 && required[1].reason.contains("`--max-size`"), "{required:?}");
}

#[test]
fn data_that_only_a_script_names_is_packed_only_if_the_run_opened_it() {
    let script = "import lib\nconnect('store.db')\nload('$FILES/seeds')\nrun('./native.so')\n";
    let names = ["lib.py", "native.so", "store.db", "seeds/read.csv", "seeds/unread.csv"];
    let mut files = names.map(|name| (name, "x")).to_vec();
    files.push(("store.py", script));
    let dir = ClusterDir::new(&files);
    let (files, omitted) = dir.names("run = 'python3 $FILES/store.py'");
    assert_eq!(files, "lib.py|native.so|seeds/read.csv|store.py");
    assert_eq!(omitted, "store.db|seeds/unread.csv");
    assert!(dir.files_of_run("python3 $FILES/store.py $FILES/store.db").contains("store.db"));
}
