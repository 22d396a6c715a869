"""Measures how often Squall names the fault that triggered a bug of cause_store.py.

Usage: cause_runs.py SQUALL DIR FIRST_SEED RUNS [overlap]. Each run has the guilty fault, with the
id 0, and four harmless ones in a random order. They follow each other, or with `overlap` start at
random times. Runs that DIR already has are only checked again.
"""

import collections
import concurrent.futures
import json
import pathlib
import random
import subprocess
import sys

SQUALL, ROOT = sys.argv[1], pathlib.Path(sys.argv[2]).resolve()
TRIGGERS = ["kill", "power", "partition", "pause", "custom"]
EFFECTS = ["undo", "drop", "stale", "update"]
STORE = pathlib.Path(__file__).with_name("cause_store.py").resolve()
CALL = (
    "python3 -S -c \"import socket; socket.create_connection(('n{}', 8080), 2)"
    ".send(b'GET /{} H\\r\\n\\r\\n')\""
)


def fault(kind, node):
    target = {"node": f"n{node}"}
    return {
        "kill": {"kill": {"target": target}},
        "pause": {"pause": {"target": target}},
        "power": {"power": {"hits": {"one": target}}},
        "partition": {"partition": {"shape": {"isolate-one": {"target": target}}}},
        "delay": {"delay": {"on": {"to": target}, "quality": {"delay_us": 10000}}},
        "clock": {"clock": {"target": target, "shape": {"jump": {"offset_ms": -10000}}}},
        "custom": {"command": {"name": "tune"}},
        "noop": {"command": {"name": "vacuum"}},
    }[kind]


def schedule(rng, trigger, victim):
    """Draws the faults. Two that overlap do not stop or cut off the same node."""
    chosen, slots = [], rng.sample(range(5), 5) if "overlap" not in sys.argv else None
    while len(chosen) < 5:
        kind = rng.choice(["kill", "power", "partition", "pause", "delay", "clock", "noop"])
        kind, node = (kind, rng.randint(1, 3)) if chosen else (trigger, victim)
        start = rng.randint(1500, 6000)
        end = start + rng.randint(600, 1200) * (2 if kind == "delay" else 1)
        if slots:
            start = 1300 + 1500 * slots[len(chosen)] + rng.randint(0, 200)
            end = start + rng.randint(600, 900)
        spot = kind if kind in ("delay", "clock", "noop") else node
        is_busy = any(it[4] == spot and start < it[3] + 500 and it[2] < end + 500 for it in chosen)
        is_trigger = (kind, node) == (trigger, victim)
        # The victim must not be left alone, or be unreachable for the custom fault.
        is_unfair = trigger in ("partition", "custom") and spot == 3 - victim and kind != "kill"
        if not chosen or not (is_trigger or not slots and (is_busy or is_unfair or end > 7200)):
            chosen.append((kind, node, start, end, spot))
    faults = [
        {"id": index, "at_ms": start, "for_ms": end - start, "fault": fault(kind, node)}
        for index, (kind, node, start, end, _) in enumerate(chosen)
    ]
    return sorted(faults, key=lambda it: it["at_ms"])


def plan(seed, trigger, effect):
    rng = random.Random(seed)
    victim = 2 if effect in ("stale", "update") else rng.randint(1, 2)
    delay = rng.choice([0, 0, 0.05, 0.2])
    cluster = {
        "port": 8080,
        "run": f"exec python3 -S $FILES/{STORE.name} $IP $PEERS "
        f"{victim} {trigger} {effect} {delay}",
        "survives": ["power", "clock"],
        "fault": {
            "tune": {"start": CALL.format(victim, "start"), "end": CALL.format(victim, "stop")},
            "vacuum": {"start": "true", "end": "true"},
        },
        "http": {
            "read": "GET /$KEY",
            "write": "PUT /$KEY\n\n$VALUE",
            "cas": "PUT /$KEY?if=$EXPECTED\n\n$VALUE",
            "failed": [503],
        },
    }
    workload = {
        "clients": 6,
        "clients_per_key": 3,
        "keys_at_once": 2,
        "ops_per_key": 40,
        "rate": 150,
    }
    workload |= {"reads_percent": 50, "cas_percent": 80 if effect == "update" else 0, "seed": seed}
    return {
        "squall_plan": 1,
        "seed": seed,
        "system": {
            "cluster-file": {
                "name": "store",
                "nodes": 3,
                "files": str(STORE.parent),
                "cluster": cluster,
            }
        },
        "workload": {"register": workload},
        "bind": "node",
        "timing": {
            "warm_up_ms": 1200,
            "storm_ms": 6100 if "overlap" in sys.argv else 7400,
            "recovery_ms": 1000,
            "operation_timeout_ms": 400,
        },
        "schedule": schedule(rng, trigger, victim),
    }


def judge(seed):
    trigger, effect = TRIGGERS[seed % 5], EFFECTS[seed // 5 % 4]
    out = ROOT / str(seed)
    command = ["check", str(out / "latest")]
    if not (out / "latest").exists():
        out.mkdir(parents=True, exist_ok=True)
        (out / "plan.json").write_text(json.dumps(plan(seed, trigger, effect)))
        command = ["run", "--plan", str(out / "plan.json"), "--out", str(out)]
    done = subprocess.run([SQUALL, *command], capture_output=True, text=True, check=False)
    if done.returncode != 1:
        return seed, trigger, effect, f"no violation (exit code {done.returncode})"
    cause = json.loads((out / "latest/verdict.json").read_text()).get("cause", {})
    named = [it["id"] for it in cause.get("candidate_faults", [])]
    if "likely_fault" in cause:
        return seed, trigger, effect, "guilty" if cause["likely_fault"]["id"] == 0 else "innocent"
    return seed, trigger, effect, "candidates" if 0 in named else "innocent candidates"


first = int(sys.argv[3])
with concurrent.futures.ThreadPoolExecutor(5) as pool:
    results = list(pool.map(judge, range(first, first + int(sys.argv[4]))))
for result in results:
    if result[3] != "guilty":
        print(*result, file=sys.stderr)
print(json.dumps(collections.Counter(result[3] for result in results)))
