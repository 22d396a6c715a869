//! Searches the archives of `pack` and `serve` for secrets and for the developer's own data.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use base64::prelude::{BASE64_STANDARD, Engine};

use crate::checkouts::{python_cluster_or_skip, write_checkout};
use crate::common::{Squall, exit_code, wait_for_output};

const PASSWORD: &str = "Zx81-hunter-Qq77";
const ENV: [(&str, &str); 1] = [("DB_PASSWORD", PASSWORD)];

/// Returns the text of each file, by its name below the run.
fn unpack(archive: &[u8]) -> BTreeMap<String, String> {
    let mut files = BTreeMap::new();
    for entry in tar::Archive::new(flate2::read::GzDecoder::new(archive)).entries().expect("tar") {
        let (mut entry, mut bytes) = (entry.expect("an entry"), Vec::new());
        entry.read_to_end(&mut bytes).expect("its contents");
        let path = entry.path().expect("a name").display().to_string();
        let name = path.split_once('/').expect("a directory").1;
        files.insert(name.to_owned(), String::from_utf8_lossy(&bytes).into_owned());
    }
    files
}

fn pack(squall: &Squall, env: &[(&str, &str)]) -> (BTreeMap<String, String>, String) {
    let packed = wait_for_output(squall.spawn_with_env(&["pack", "latest", "--to=run.tgz"], env));
    assert_eq!(exit_code(&packed), 0, "{}", packed.text());
    (unpack(&fs::read(squall.dir().join("run.tgz")).expect("the archive")), packed.stdout)
}

fn download(squall: &Squall) -> BTreeMap<String, String> {
    let mut server = squall.spawn_with_env(&["serve", "--listen=127.0.0.1:0"], &ENV);
    let mut line = String::new();
    BufReader::new(server.stdout.take().expect("a pipe")).read_line(&mut line).expect("a line");
    let address = line.split("http://").nth(1).expect("a URL").trim_end_matches(['/', '\n']);
    let mut stream = TcpStream::connect(address).expect("the server listens");
    let run = squall.latest().file_name().expect("a name").display().to_string();
    write!(stream, "GET /{run}.tar.gz HTTP/1.0\r\nHost: localhost\r\n\r\n").expect("a request");
    let mut response = Vec::new();
    stream.read_to_end(&mut response).expect("a response");
    server.kill().and_then(|()| server.wait()).expect("the server ends");
    let body = response.windows(4).position(|it| it == b"\r\n\r\n").expect("a body") + 4;
    unpack(&response[body..])
}

#[test]
#[ignore = "slow: takes several seconds"]
fn archives_have_what_the_run_read_and_no_secret() {
    let Some(squall) = python_cluster_or_skip() else { return };
    let db = squall.dir().join("db");
    write_checkout(&db, "fixed");
    fs::write(db.join("store.db"), "a customer's data").unwrap();
    fs::write(db.join("login.conf"), format!("password = {PASSWORD}")).unwrap();
    let file =
        fs::read_to_string(db.join("squall.toml")).unwrap().replace("$IP", "$IP $FILES/login.conf");
    fs::write(db.join("squall.toml"), format!("secrets.DB_PASSWORD = {{}}\n{file}")).unwrap();
    let run = wait_for_output(squall.spawn_with_env(&["run", "db/squall.toml", "--seed=1"], &ENV));
    assert_eq!(exit_code(&run), 0, "{}", run.text());
    let encoded = BASE64_STANDARD.encode(format!("app:{PASSWORD}"));
    let has_secret = |text: &String| text.contains(PASSWORD) || text.contains(&encoded[8..24]);
    assert!(!has_secret(&fs::read_to_string(squall.latest().join("nodes/n1/log.txt")).unwrap()));

    // A killed run leaves such files unmasked.
    for name in ["shared/env", "nodes/n1/core", "nodes/volumes/v/env", "pcap/n1.pcap"] {
        let path = squall.latest().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, [b"\xff\0", PASSWORD.as_bytes(), b"\n", encoded.as_bytes()].concat())
            .unwrap();
    }
    let (files, said) = pack(&squall, &ENV);
    assert_eq!(files.iter().find(|(_, text)| has_secret(text)), None);
    assert!(files["shared/env"].contains("${DB_PASSWORD}"));
    assert!(
        files.contains_key("files/db/mode.txt") && !files.contains_key("files/db/store.db"),
        "{said}"
    );
    assert!(said.contains("store.db: only a script names it"), "{said}");
    assert!(said.contains("login.conf: it contains a secret"), "{said}");
    assert_eq!(download(&squall), files);

    fs::remove_file(db.join("login.conf")).unwrap();
    let (files, said) = pack(&squall, &[]);
    assert_eq!(files.iter().find(|(_, text)| has_secret(text)), None);
    assert!(said.contains("shared/env of the run: it cannot be masked"), "{said}");
}
