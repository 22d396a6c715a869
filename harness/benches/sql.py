"""Measures the SQL checker on a recorded run, on ten copies of it, and beside another checker.

    python3 harness/benches/sql.py target/release/squall results/latest/history.jsonl [PEER...]

PEER is a command. It gets a file with one transaction on each line: its `group`, `outcome`,
`begin`, `end` and `steps`. See checker/docs/benchmarks.md.
"""

import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

ROUNDS = 5
OUTCOMES = {"ok": "ok", "fail": "failed", "info": "unknown"}

Event = dict[str, Any]


def write_lines(path: Path, lines: list[Event]) -> str:
    path.write_text("".join(json.dumps(line, separators=(",", ":")) + "\n" for line in lines))
    return str(path)


def repeat(lines: list[Event], times: int) -> list[Event]:
    """Returns a run with the load `times` in a row, on new groups, and then all final reads."""
    final = next(at for at, line in enumerate(lines) if line.get("value") == {"name": "final"})
    span = lines[-1]["time"] + 1
    processes = max(line["process"] for line in lines if line["f"] == "sql") + 1

    def copies(part: list[Event], first: int) -> list[Event]:
        return [
            {
                **line,
                "time": line["time"] + (first + copy) * span,
                "process": line["process"] + copy * processes,
                "key": f"{line['key']}-{copy}",
            }
            for copy in range(times)
            for line in part
            if line["f"] == "sql"
        ]

    return [
        *copies(lines[:final], 0),
        {**lines[final], "time": times * span},
        *copies(lines[final:], times),
        {**lines[-1], "time": 2 * times * span},
    ]


def to_transactions(events: list[Event]) -> list[Event]:
    begins, transactions = {}, []
    for event in events:
        if event["type"] == "invoke":
            begins[event["process"]] = event["time"]
            continue
        times = {"begin": begins[event["process"]], "end": event["time"]}
        outcome = OUTCOMES[event["type"]]
        transactions.append(
            {"group": event["key"], "outcome": outcome, **times, "steps": event["value"]}
        )
    return transactions


def measure(command: list[str]) -> tuple[float, float, float]:
    """Returns the wall time and the CPU time in seconds, and the peak memory in MB."""
    with tempfile.NamedTemporaryFile("r") as report:
        # A direct child would inherit the peak memory of this process.
        timed = ["/usr/bin/time", "-q", "-f", "%M", "-o", report.name, *command]
        began = time.perf_counter()
        child = subprocess.Popen(timed, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        _, status, usage = os.wait4(child.pid, 0)
        wall = time.perf_counter() - began
        if os.waitstatus_to_exitcode(status) not in (0, 1):
            sys.exit(f"{command} failed")
        return wall, usage.ru_utime + usage.ru_stime, int(report.read()) / 1024


def main() -> None:
    squall, history, peer = sys.argv[1], Path(sys.argv[2]), sys.argv[3:]
    header, *lines = map(json.loads, history.read_text().splitlines())
    for line in lines:
        del line["index"]
    events = [line for line in lines if line["f"] == "sql"]
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        check = [squall, "check", "--level", header["promises"]]
        head = {field: header[field] for field in ("squall_history", "nodes", "promises")}
        commands = {
            "squall": [*check, write_lines(folder / "once", [head, *repeat(lines, 1)])],
            "squall, ten times": [*check, write_lines(folder / "ten", [head, *repeat(lines, 10)])],
            "squall, no header": [*check, write_lines(folder / "bare", events)],
        }
        if peer:
            commands["peer"] = [*peer, write_lines(folder / "peer", to_transactions(events))]
        rounds = [[measure(command) for command in commands.values()] for _ in range(ROUNDS)]
    print(f"{len(events) // 2} transactions")
    for index, label in enumerate(commands):
        wall, cpu, memory = (statistics.median(it[index][n] for it in rounds) for n in range(3))
        print(f"{label:<18} {wall:7.3f} s wall {cpu:7.3f} s CPU {memory:6.1f} MB")


if __name__ == "__main__":
    main()
