"""Measures the built-in clients beside the Python clients of the released templates, and beside
pgbench and redis-benchmark. Run it as a user other than root; see checker/docs/benchmarks.md.

    python3 harness/benches/clients.py target/release/squall
"""

import json
import os
import re
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

SQUALL = str(Path(sys.argv[1]).resolve())
REPOSITORY = Path(__file__).resolve().parents[2]
RELEASED = "0d1d68b4"
# The Python clients know only the standard ports, so the servers get their own address.
HOST = "127.73.0.1"
SECONDS, CLIENTS, ROUNDS = 5, 8, 3

SERVERS = {
    "postgres": (
        5432,
        f"initdb -D pg -U app -A trust && exec postgres -D pg -h {HOST} -k '' -c fsync=off",
        f"psql -h {HOST} -U app postgres -c 'create table kv (k text primary key, v bigint)'",
        "postgres-client.py ser",
    ),
    "mysql": (
        3306,
        "mariadb-install-db --no-defaults --datadir=$PWD/my && exec mariadbd --no-defaults "
        f"--datadir=$PWD/my --socket=$PWD/socket --bind-address={HOST} --skip-grant-tables "
        "--innodb-flush-log-at-trx-commit=0",
        f"mariadb --skip-ssl -h {HOST} -e "
        "'create database app; create table app.kv (k varchar(60) primary key, v bigint)'",
        "galera-client.py",
    ),
    "redis": (
        6379,
        f"exec redis-server --bind {HOST} --save ''",
        f"redis-cli -h {HOST} ping",
        "redis-client.py",
    ),
}

# The statements of the built-in client, half reads and half writes.
BEGIN = "\\set k random(1, 1000)\nbegin isolation level read committed, read write\\; "
PGBENCH_SCRIPTS = {
    "read.sql": BEGIN + "select v from kv where k = 'k:k'\\; commit",
    "write.sql": BEGIN
    + "insert into kv (k, v) values ('k:k', :k) on conflict (k) do update set v = :k\\; commit",
}


def shell(command: str) -> str:
    return subprocess.run(command, shell=True, check=True, capture_output=True, text=True).stdout


def tree_cpu_seconds(pid: int) -> float:
    """Returns the CPU time of the threads of a process and of its living descendants."""
    total = 0.0
    for task in Path(f"/proc/{pid}/task").iterdir():
        total += int((task / "schedstat").read_text().split()[0]) / 1e9
        total += sum(tree_cpu_seconds(int(it)) for it in (task / "children").read_text().split())
    return total


def run_squall(cluster_file: str, options: str) -> tuple[float, float]:
    """Returns the operations per second and the CPU seconds per operation, in mid-run."""
    Path("db.toml").write_text(cluster_file)
    shell("rm -rf results")
    load = f"--workload register --clients {CLIENTS} --clients-per-key 4 --lasting-keys 0"
    command = f"{SQUALL} run db.toml --live {load} --time {SECONDS + 3}s {options}"
    run = subprocess.Popen(command.split(), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    while not any('"f":"write"' in it.read_text() for it in Path().glob("results/*/history.jsonl")):
        if run.poll() is not None:
            sys.exit(f"failed: {command}")
        time.sleep(0.05)
    time.sleep(1)
    before = tree_cpu_seconds(run.pid)
    time.sleep(SECONDS)
    cpu = tree_cpu_seconds(run.pid) - before
    run.wait()
    with Path("results/latest/history.jsonl").open() as history:
        times = [json.loads(line)["time"] / 1e9 for line in history if '"type":"ok"' in line]
    count = sum(1 < it - times[0] <= 1 + SECONDS for it in times)
    return count / SECONDS, cpu / count


def pgbench() -> float:
    for name, script in PGBENCH_SCRIPTS.items():
        Path(name).write_text(script + "\n")
    scripts = "-f read.sql -f write.sql"
    output = shell(f"pgbench -n -h {HOST} -U app -c {CLIENTS} -T {SECONDS} {scripts} postgres")
    return float(re.findall(r"^tps = ([\d.]+)", output, re.MULTILINE)[0])


def redis_benchmark() -> float:
    output = shell(f"redis-benchmark -h {HOST} -c {CLIENTS} -t set,get -r 1000 -n 300000 --csv")
    return statistics.harmonic_mean(float(row.split('"')[3]) for row in output.splitlines()[1:])


PEERS: dict[str, Callable[[], float]] = {"postgres": pgbench, "redis": redis_benchmark}


def measure(protocol: str, port: int, client: str) -> None:
    script = client.split()[0]
    path = f"{RELEASED}:harness/src/systems/templates/{script}"
    Path(script).write_text(shell(f"git -c safe.directory='*' -C {REPOSITORY} show {path}"))
    common = f"nodes = ['{HOST}']\nport = {port}\nrate = 1000000\n"
    python = f"{common}client = 'python3 {client}'\n"
    built_in = f"{common}protocol = '{protocol}'\npromises = 'linearizable'\n"
    if protocol != "redis":
        database = "app" if protocol == "mysql" else "postgres"
        built_in += f"connection = {{ user = 'app', database = '{database}' }}\n"
        built_in += "settings = { isolation = ['read-committed'] }\n"
    for _ in range(ROUNDS):
        line = protocol
        for rate in (1000, 0):
            speed, cpu = run_squall(built_in, f"--rate {rate}")
            _, python_cpu = run_squall(python, f"--rate {rate}")
            line += f"; rate {rate or 'unlimited'}: {cpu * 1e6:.0f} µs of CPU per operation, "
            line += f"Python {python_cpu * 1e6:.0f} µs, ratio {cpu / python_cpu:.2f}"
        if protocol in PEERS:
            peer = PEERS[protocol]()
            line += f"; {speed:.0f} per second, peer {peer:.0f}, ratio {speed / peer:.2f}"
        print(line, flush=True)


def main() -> None:
    debian_dirs = [Path("/usr/sbin"), *Path("/usr/lib").glob("postgresql/*/bin")]
    os.environ["PATH"] += "".join(f":{it}" for it in debian_dirs)
    for protocol in sys.argv[2:] or SERVERS:
        port, start, set_up, client = SERVERS[protocol]
        with tempfile.TemporaryDirectory() as directory:
            os.chdir(directory)
            quiet = subprocess.DEVNULL
            server = subprocess.Popen(start, shell=True, stdout=quiet, stderr=quiet)
            try:
                shell(f"for i in $(seq 300); do {set_up} && exit; sleep 0.2; done; exit 1")
                measure(protocol, port, client)
            finally:
                server.terminate()
                server.wait()


main()
