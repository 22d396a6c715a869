"""Times `squall check` on valid and invalid histories of each model, and beside Porcupine.

Usage: histories.py SQUALL OPERATIONS [PORCUPINE]. PORCUPINE is a build of porcupine.go.
Ten clients send the operations. Every 3,000 operations, all of them time out once, and the store
of an invalid history then forgets its latest writes. See docs/benchmarks.md.
"""

import copy
import heapq
import json
import os
import random
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

N_CLIENTS = 10
N_ROUNDS = 5
OUTAGE_EVERY = 3_000
# The positions within that period at which the store last syncs, times out, and forgets.
SYNC_AT, OUTAGE_AT, FORGET_AT = 1_480, 1_500, 1_530
WRITES_PER_KEY = 32


@dataclass
class Request:
    """An operation with its result, and the state of the keys that it changes."""

    f: str
    argument: Any
    result: Any
    key: str | None = None
    outcome: str = "ok"
    changes: dict[Any, Any] = field(default_factory=dict)


@dataclass
class Store:
    rng: random.Random
    n_operations: int
    state: dict[Any, Any] = field(default_factory=dict)
    # The keys that transactions use now, and the number of writes to each.
    live_keys: list[int] = field(default_factory=lambda: list(range(8)))
    n_writes: dict[int, int] = field(default_factory=dict)

    def register(self, index: int, value: int | None = None) -> Request:
        key = f"k{index // 1_000 * 5 + self.rng.randrange(5)}"
        if self.rng.random() < 0.5:
            return Request("read", None, self.state.get(key), key)
        value = index if value is None else value
        return Request("write", value, value, key, changes={key: value})

    def cas(self, index: int) -> Request:
        request = self.register(index, self.rng.randrange(5))
        if request.f == "read" or self.rng.random() < 0.5:
            return request
        pair = [self.rng.randrange(5), request.argument]
        if self.state.get(request.key) == pair[0]:
            return Request("cas", pair, pair, request.key, changes=request.changes)
        return Request("cas", pair, pair, request.key, "fail")

    def counter(self, _index: int) -> Request:
        count = self.state.get("count", 0)
        if self.rng.random() < 0.5:
            return Request("read", None, count)
        step = self.rng.randint(1, 5)
        return Request("add", step, step, changes={"count": count + step})

    def set(self, index: int) -> Request:
        if (index + 1) % (self.n_operations // 10) == 0:
            return Request("read", None, [it for it, is_member in self.state.items() if is_member])
        return Request("add", index, index, changes={index: True})

    def transaction(self, write: str) -> Request:
        request = Request("txn", [], [])
        for _ in range(self.rng.randint(1, 4)):
            slot = min(int(self.rng.expovariate(0.5)), len(self.live_keys) - 1)
            key = self.live_keys[slot]
            seen = request.changes.get(key, self.state.get(key))
            if self.rng.random() < 0.5:
                request.argument.append(["r", key, None])
                request.result.append(["r", key, seen])
                continue
            value = self.n_writes[key] = self.n_writes.get(key, 0) + 1
            request.changes[key] = [*(seen or []), value] if write == "append" else value
            request.argument.append([write, key, value])
            request.result.append([write, key, value])
            if value == WRITES_PER_KEY:
                self.live_keys[slot] = max(self.live_keys) + 1
        return request


MODELS: dict[str, Callable[[Store, int], Request]] = {
    "registers": Store.register,
    "compare-and-set": Store.cas,
    "counter": Store.counter,
    "set": Store.set,
    "register transactions": lambda store, _: store.transaction("w"),
    "list transactions": lambda store, _: store.transaction("append"),
}


@dataclass(order=True)
class Interval:
    effect_ns: int
    start_ns: int
    end_ns: int
    process: int
    times_out: bool


def draw_intervals(rng: random.Random, n_operations: int) -> list[Interval]:
    """Returns the operations' intervals, in the order in which they take effect."""
    idle = [(0, process) for process in range(N_CLIENTS)]
    intervals = []
    for index in range(n_operations):
        now_ns, process = heapq.heappop(idle)
        start_ns = now_ns + rng.randrange(10_000, 2_000_000)
        end_ns = start_ns + rng.randrange(500_000, 9_000_000)
        times_out = 0 <= index % OUTAGE_EVERY - OUTAGE_AT < N_CLIENTS
        effect_ns = rng.randrange(start_ns + 1, end_ns)
        intervals.append(Interval(effect_ns, start_ns, end_ns, process, times_out))
        heapq.heappush(idle, (end_ns, process + N_CLIENTS * times_out))
    return sorted(intervals)


def event(time_ns: int, kind: str, process: int, request: Request) -> tuple[int, str]:
    line: dict[str, Any] = {"time": time_ns, "type": kind, "process": process, "f": request.f}
    if request.key:
        line["key"] = request.key
    line["value"] = request.result if kind == "ok" else request.argument
    return time_ns, json.dumps(line, separators=(",", ":")) + "\n"


def write_history(path: Path, model: str, n_operations: int, *, forgets: bool) -> None:
    store = Store(random.Random(1), n_operations)
    events = []
    unsynced: dict[Any, Any] = {}
    for index, interval in enumerate(draw_intervals(store.rng, n_operations)):
        position = index % OUTAGE_EVERY
        if forgets and position == FORGET_AT:
            store.state.update(unsynced)
        if position == SYNC_AT:
            unsynced = {}
        request = MODELS[model](store, index)
        if not interval.times_out or store.rng.random() < 0.5:
            for key in request.changes:
                unsynced.setdefault(key, copy.copy(store.state.get(key)))
            store.state.update(request.changes)
        outcome = "info" if interval.times_out else request.outcome
        events.append(event(interval.start_ns, "invoke", interval.process, request))
        events.append(event(interval.end_ns, outcome, interval.process, request))
    events.sort(key=lambda it: it[0])
    path.write_text("".join(line for _, line in events))


def cpu_seconds(command: list[str | Path], expected_code: int) -> float:
    process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    _, status, usage = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    if process.returncode != expected_code:
        sys.exit(f"{command} exited with {process.returncode}")
    return usage.ru_utime + usage.ru_stime


def measure(model: str, files: list[Path], squall: str, porcupine: str | None) -> str:
    """Returns a row of the table. Each file's position in `files` is its exit code."""
    options = ["--promises", "strong-ser"] if model.endswith("transactions") else []
    programs = [[squall, "check", *options]]
    if porcupine and model in ("registers", "compare-and-set"):
        programs.append([porcupine])
    rounds = [
        [cpu_seconds([*words, file], code) for words in programs for code, file in enumerate(files)]
        for _ in range(N_ROUNDS)
    ]
    valid, invalid, *peer = (statistics.median(times) for times in zip(*rounds, strict=True))
    beside = f"{valid / peer[0]:.2f}; {invalid / peer[1]:.2f}" if peer else ""
    return f"| {model} | {valid:.2f} s | {invalid / valid:.1f} | {beside} |"


def main() -> None:
    squall, n_operations = sys.argv[1], int(float(sys.argv[2]))
    porcupine = sys.argv[3] if len(sys.argv) > 3 else None
    print("| model | valid | invalid beside valid | beside Porcupine: valid; invalid |")
    with tempfile.TemporaryDirectory() as folder:
        files = [Path(folder, "valid.jsonl"), Path(folder, "invalid.jsonl")]
        for model in MODELS:
            write_history(files[0], model, n_operations, forgets=False)
            write_history(files[1], model, n_operations, forgets=True)
            print(measure(model, files, squall, porcupine), flush=True)


if __name__ == "__main__":
    main()
