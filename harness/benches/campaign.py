#!/usr/bin/env python3
"""Runs a fuzzing campaign, and reports where its time goes and whether its resources grow.

usage: campaign.py squall fuzz etcd.toml --budget 1h --out DIR
"""

import json
import subprocess
import sys
import time
from collections import defaultdict
from contextlib import suppress
from pathlib import Path
from statistics import mean, median
from typing import TextIO

SAMPLE_INTERVAL_S = 2
PHASES = {"storm": "between faults", "final": "final reads"}

Figures = dict[str, float]


def time_by_activity(history: TextIO) -> Figures:
    """Returns the seconds that a run spent on each activity, or nothing if it did not complete."""
    seconds: Figures = defaultdict(float)
    activity = "start"
    active_faults: set[int] = set()
    last_ns = 0
    for line in history:
        if not line.endswith("\n") or '"process":"' not in line:
            continue
        event = json.loads(line)
        name, value = event["f"], event.get("value")
        is_under_faults = active_faults and activity == "between faults"
        seconds["under faults" if is_under_faults else activity] += (event["time"] - last_ns) / 1e9
        last_ns = event["time"]
        if name == "end":
            return seconds if value["reason"] == "complete" else {}
        if name == "phase":
            activity = PHASES.get(value["name"], value["name"])
        elif name == "ready" and activity == "last restart":
            activity = "final reads"
        elif event["process"] != "nemesis":
            continue
        elif activity == "final reads":
            activity = "last restart"
        elif value["stage"] == "applied":
            active_faults.add(value["id"])
        elif value["stage"] in ("healed", "skipped"):
            active_faults.discard(value["id"])
    return {}


def count_processes(pid: int) -> int:
    """Counts a process and its descendants."""
    count = 1
    with suppress(OSError):
        for children in Path(f"/proc/{pid}/task").glob("*/children"):
            count += sum(count_processes(int(it)) for it in children.read_text().split())
    return count


def sample_resources(pid: int, out: Path) -> Figures:
    process = Path(f"/proc/{pid}")
    status = dict(line.split(":", 1) for line in (process / "status").read_text().splitlines())
    usage = subprocess.run(["du", "-sk", out], capture_output=True, text=True, check=False)
    return {
        "memory, MB": int(status.get("VmRSS", "0").split()[0]) / 1000,
        "descriptors": len(list((process / "fd").iterdir())),
        "processes": count_processes(pid),
        "mounts": len((process / "mounts").read_text().splitlines()),
        "results, MB": int((usage.stdout or "0").split()[0]) / 1000,
    }


def print_figures(runs: list[Figures], samples: list[Figures], took_s: float) -> None:
    print(f"{len(runs)} complete runs in {took_s:.0f} s: {len(runs) * 3600 / took_s:.0f} per hour")
    total_s = sum(sum(run.values()) for run in runs)
    for activity in dict.fromkeys(name for run in runs for name in run):
        seconds = [run.get(activity, 0) for run in runs]
        print(f"  {activity}: {mean(seconds):.1f} s per run, {sum(seconds) / total_s:.0%}")
    size = len(samples) // 4
    if size == 0:
        return
    print("median of each quarter of the campaign:")
    for name in samples[0]:
        values = [sample[name] for sample in samples]
        quarters = [f"{median(values[it * size : (it + 1) * size]):.0f}" for it in range(4)]
        print(f"  {name}: {', '.join(quarters)}; at most {max(values):.0f}")


def main() -> None:
    command = sys.argv[1:]
    if "--out" not in command[:-1]:
        sys.exit(__doc__)
    out = Path(command[command.index("--out") + 1])
    began = time.monotonic()
    # A campaign deletes its valid runs, but an open file stays readable.
    histories: dict[Path, TextIO] = {}
    runs: list[Figures] = []
    samples: list[Figures] = []
    campaign = subprocess.Popen(command)
    while campaign.poll() is None:
        time.sleep(SAMPLE_INTERVAL_S)
        with suppress(OSError):
            samples.append(sample_resources(campaign.pid, out))
            for path in set(out.glob("running/*/2*/history.jsonl")) - set(histories):
                if not path.parts[-3].startswith(("canary", "simulated")):
                    histories[path] = path.open()
        for path in [path for path in histories if not path.exists()]:
            with histories.pop(path) as history:
                runs.append(time_by_activity(history))
    print_figures([run for run in runs if run], samples, time.monotonic() - began)
    sys.exit(campaign.returncode)


if __name__ == "__main__":
    main()
