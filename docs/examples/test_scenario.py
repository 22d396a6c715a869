"""Drives a Squall run from pytest. Replace STORE with your cluster file."""

import json
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

STORE = "raft"

Step = Callable[[str], Any]


@pytest.fixture
def step(tmp_path: Path) -> Iterator[Step]:
    """Starts a cluster, and yields a function that takes one step and returns its answer."""
    command = ["squall", "run", STORE, "--scenario", "-", "--out", str(tmp_path)]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as squall:

        def take(line: str) -> Any:
            assert squall.stdin and squall.stdout
            print(line, file=squall.stdin, flush=True)
            answer = json.loads(squall.stdout.readline())
            assert "error" not in answer, answer
            return answer

        yield take


def test_an_old_leader_serves_no_stale_read(step: Step) -> None:
    old = step("wait for write x 1 at leader")["node"]
    step(f"isolate {old}")
    assert step("wait for write x 2")["node"] != old
    read = step(f"read x at {old}")
    if read["result"] != "ok":
        step("heal")
        read = step("wait for read x")
    assert read["value"] == 2
    assert step("end")["verdict"] == "valid"
