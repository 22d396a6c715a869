//! Converts Compose's JSON for projects whose images are missing.

use serde_json::{Value, json};

use super::*;
use crate::stores::cluster_file::ClusterFileSettings;

fn converted(services: Value) -> ComposeConversion {
    let model =
        json!({ "name": "app", "services": services, "secrets": { "key": { "file": "/p/key" } } });
    let model = serde_json::from_value(model).unwrap();
    let project = ResolvedProject { model, dir: "/p".into(), ..Default::default() };
    let mut services = translate::translate_services(&project, Path::new("/p/test")).unwrap();
    roles::omit_dashboards(&mut services);
    convert_services((&project, "/p".as_ref()), (services.clone(), services), Vec::new())
}

fn read(converted: &ComposeConversion) -> ClusterFileSettings {
    let text = format!("driver.run = ':'\n{}", converted.text);
    ClusterFileSettings::read(Path::new("/p/test/squall.toml"), &text, 3).unwrap()
}

/// Converts services that are written as `NAME[:PORT]=IMAGE[=PROGRAM][>PEERS]`.
fn summary_of(services: &str) -> String {
    let service = |text: &str| {
        let (text, peers) = text.split_once('>').unwrap_or((text, ""));
        let parts = Vec::from_iter(text.split('='));
        let (name, port) = parts[0].split_once(':').unwrap_or((parts[0], ""));
        let ports = Vec::from_iter(port.parse::<u16>().map(|port| json!({ "target": port })));
        let env = json!({ "PEERS": peers, "DB_USER": "web" });
        let (image, command) = (parts[1], &parts[2..]);
        (
            name.into(),
            json!({ "image": image, "command": command, "environment": env, "ports": ports }),
        )
    };
    converted(Value::Object(services.split(' ').map(service).collect())).summary.join("; ")
}

#[test]
fn similar_services_become_one_role() {
    for (services, expected) in [
        ("db10=x:1>db2 db2=x:2 ui=y", "role db: db2, db10; omitted: ui"),
        ("s1-a=x>s1-b s1-b=x s2-a=x>s2-b,s1-a s2-b=x", "role s1: s1-a, s1-b; role s2: s2-a, s2-b"),
        ("alice=x>bob bob=x gc=x=collect", "role x: alice, bob; role gc: gc"),
        (
            "a1=x a2=x db-init=x>a1,a2 client=x",
            "role a: a1, a2; run once: db-init; no faults: client",
        ),
        ("client=x", "role client: client"),
        ("boot=x=kv worker1=x=kv>boot worker2=x=kv>boot", "role x: boot, worker1, worker2"),
        (
            "db=redis join=redis=redis-cli shell=redis=sleep",
            "role db: db; role shell: shell; run once: join; built-in client: redis",
        ),
        (
            "master=redis replica-1=redis>master replica-2=redis>master sentinel1=redis",
            "role redis: master, replica-1, replica-2; role sentinel1: sentinel1; built-in client: redis",
        ),
    ] {
        assert_eq!(summary_of(services), expected);
    }
}

#[test]
fn servers_become_one_role_only_if_something_joins_them() {
    for (services, n_roles) in [
        ("jobs=redis sessions=redis", 2),
        ("db1=postgres db2=postgres", 2),
        ("redis=redis redis-cache=redis=redis", 2),
        ("a=postgres b=postgres migrate=x>a,b", 2),
        ("a=redis b=redis cluster-init=x>a,b", 1),
        ("a=postgres>etcd b=postgres>etcd etcd=etcd", 2),
        ("m1=minio>m{1...2} m2=minio", 1),
    ] {
        assert_eq!(summary_of(services).matches("role ").count(), n_roles, "{services}");
    }
}

#[test]
fn an_application_gets_a_driver_and_all_its_services_get_faults() {
    for (services, ending) in [
        ("web:80=a>db worker=a=work>db db=postgres", "web, worker, on top of db; driver: web:80"),
        ("web=a>db db=mongo front:81=nginx>web", "web, on top of db; driver: front:81"),
        ("redis-worker:5=a>cache cache=redis", "on top of cache; driver: redis-worker:5"),
        ("a1=redis>a2 a2=redis backup=x>a1", "role backup: backup; built-in client: redis"),
        ("a:1=a=run=db>pg web:2=a>pg pg=postgres", "a, web, on top of pg; driver: web:2"),
        ("web:5=a redis=redis", "web, on top of redis; driver: web:5"),
        ("a:1=a>db b:2=b>a,db db=mongo", "driver: b:2"),
        (
            "a:1=a>db a-ui:2=b>a db=mongo",
            "role a-ui: a-ui; application: a, on top of db; driver: a:1",
        ),
        (
            "a:1=a>db db-init-set=x>db db=mongo",
            "run once: db-init-set; application: a, on top of db; driver: a:1",
        ),
        ("a:80=a webui:80=b db=redis", "driver: webui:80"),
        ("cache=redis", "role cache: cache"),
    ] {
        let summary = summary_of(services);
        assert!(summary.ends_with(ending) && !summary.contains("no faults"), "{summary}");
    }
    let web = json!({ "image": "a", "ports": [{ "target": 80 }], "depends_on": { "db": { "condition": "" } } });
    let converted = converted(json!({ "web": web, "db": { "image": "mysql" } }));
    let file = ClusterFile::from_toml(&converted.text).unwrap();
    let stores = Vec::from_iter(file.services().into_iter().map(|it| (it.name, it.table.store)));
    assert_eq!(stores, [("web".into(), false), ("db".into(), true)]);
    assert!(!file.has_client() && converted.text.contains("--faults power@db"));
    assert!(converted.text.contains(converted.driver.unwrap().0));
}

#[test]
fn the_driver_enters_at_the_gateway_of_an_application_with_its_scheme() {
    let own = |name: &str, peer: &str| {
        let (env, ports) =
            (json!({ "URL": format!("tcp://{peer}:1") }), json!([{ "target": 443 }]));
        json!({ "image": name, "build": { "context": name }, "environment": env, "ports": ports })
    };
    let (orders, gateway) = (own("orders", "db"), own("gateway", "orders"));
    let services = json!({ "orders": orders, "gateway": gateway, "db": { "image": "mysql" } });
    let text = converted(services).text;
    assert!(text.contains("https://gateway:443"), "{text}");
}

#[test]
fn a_built_in_client_never_uses_an_http_proxy() {
    for (store, proxy, port) in
        [("redis", "nginx", 81), ("mysql", "haproxy", 80), ("minio", "nginx", 9000)]
    {
        let front = json!({ "image": proxy, "ports": [{ "target": port }] });
        let file = read(&converted(json!({ "db": { "image": store }, "front": front })));
        assert!(file.roles()[0].serves_clients && file.roles()[0].name == "db", "{store}");
    }
}

#[test]
fn an_optional_job_may_fail_and_differences_from_docker_are_named() {
    let job = json!({ "condition": "service_completed_successfully", "required": false });
    let db = json!({
        "image": "x", "command": ["touch", "/var/run/lock"], "depends_on": { "job": job },
        "network_mode": "bridge", "ipc": "private",
    });
    let converted = converted(json!({ "db": db, "job": { "image": "y" } }));
    assert!(converted.refusal.is_none() && read(&converted).cluster.services()[1].is_optional());
    assert!(converted.notes.last().unwrap().contains("`/run` is emptied"), "{:?}", converted.notes);
}

#[test]
fn clients_log_in_through_the_proxy() {
    let node = json!({ "image": "postgres:16", "environment": { "POSTGRES_PASSWORD": "a$$b", "PEERS": "pg1,pg2" } });
    let proxy = json!({ "image": "haproxy", "ports": [{ "target": 7000 }, { "target": 5432 }] });
    let converted = converted(json!({ "pg1": node, "pg2": node, "front": proxy }));
    let file = read(&converted);
    let serving = Vec::from_iter(file.roles().into_iter().map(|it| (it.name, it.serves_clients)));
    assert_eq!(serving, [("pg".into(), false), ("front".into(), true)]);
    assert!(converted.text.contains("[role.front]\nport = 5432"), "{}", converted.text);
    assert!(converted.text.contains("connection.password = \"a$b\"") && converted.steps.is_empty());
}

#[test]
fn each_of_the_three_offered_clients_completes_the_file() {
    let text = converted(json!({ "db": { "image": "x", "expose": ["1"] } })).text;
    assert!(ClusterFile::from_toml(&text).unwrap_err().contains("neither"));
    for starts in [&["client ="][..], &["[http]", "read ", "write "], &["[driver]", "run ="]] {
        let enable = |text: String, start: &&str| text.replace(&format!("# {start}"), start);
        ClusterFile::from_toml(&starts.iter().fold(text.clone(), enable)).unwrap();
    }
}

#[test]
fn the_text_gives_each_service_its_own_fields_back() {
    let odd = "a \"b\"\n'''\\ \u{7f} é $$IP";
    let node = |name: &str| {
        json!({
            "image": "x", "command": ["serve", odd], "environment": { "A.b": odd, "NAME": name, "PEER": "db.1", "UNSET": null },
            "secrets": [{ "source": "key" }], "restart": "on-failure:3",
            "stop_signal": "SIGQUIT", "stop_grace_period": "1m30s",
            "healthcheck": { "test": ["CMD-SHELL", odd], "timeout": "1m30.5s", "retries": 40, "interval": "2s" },
            "volumes": [{ "type": "bind", "source": "/p/a b", "target": "/conf/", "read_only": true }],
            "depends_on": { "job": { "condition": "service_completed_successfully" } },
        })
    };
    let job = json!({ "image": "y", "deploy": { "replicas": 2 } });
    let file = read(&converted(json!({ "db.1": node("1"), "db.2": node("2"), "job": job })));
    let services = file.cluster.services();
    let ids = Vec::from_iter(services.iter().map(|it| &*it.id));
    assert_eq!(ids, ["n1", "n2", "service-job-1", "service-job-2"]);
    assert_eq!(services[2].host_names(), ["job-1", "job", "app-job-1"]);
    let expected = json!({
        "role": "db", "store": true, "command": ["serve", odd], "env": { "A.b": odd, "NAME": "2", "PEER": "db.1" }, "aliases": ["app-db.2-1"],
        "health": odd, "health_timeout": "90500ms", "start_timeout": "80s", "restart": "on-failure",
        "stop_signal": "SIGQUIT", "stop_grace_period": "90s",
        "depends_on": { "job-1": "completed", "job-2": "completed" },
        "mounts": {
            "/conf": { "type": "bind", "source": "../a b", "read_only": true },
            "/run/secrets/key": { "type": "bind", "source": "../key", "read_only": true },
        },
    });
    assert_eq!(crate::support::codec::to_value(&services[1].table), expected);
}

#[test]
fn a_key_is_refused_by_name_unless_it_is_known_to_be_harmless() {
    let socket = json!([{ "type": "bind", "source": "/var/run/docker.sock", "target": "/s" }]);
    for (key, value, name) in [
        ("network_mode", json!("host"), "network_mode: host"),
        ("devices", json!([{ "source": "/dev/sda" }]), "devices"),
        ("privileged", json!(true), "privileged"),
        ("of_the_future", json!(1), "of_the_future"),
        ("volumes", socket, "Docker socket"),
        ("volumes", json!([{ "type": "bind", "source": "/sys", "target": "/s" }]), "host's /sys"),
    ] {
        let db = json!({ "image": "x", "ulimits": { "nofile": 1 }, "privileged": false });
        let converted = converted(json!({ "db": db, "odd": { "image": "y", key: value } }));
        assert_eq!(converted.notes, ["ignored `ulimits` of db"]);
        assert!(converted.refusal.unwrap().to_string().contains(name), "{name}");
        let text = format!("driver.run = ':'\n{}", converted.text);
        assert!(ClusterFile::from_toml(&text).unwrap_err().contains(name));
        ClusterFile::from_toml(&text.replace("omit = []", "omit = ['odd']")).unwrap();
    }
}
