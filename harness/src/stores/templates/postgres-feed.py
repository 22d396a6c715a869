"""Streams PostgreSQL's changes for `--workload feed`, through `psql`. See docs/feeds.md.

Each feed has a logical replication slot, which keeps its position across reconnects.
"""

import json
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from typing import Any

END = "-- end --"

# A changed row, as the plugin `test_decoding` prints it.
CHANGE = re.compile(
    r"table public\.squall_registers: (\w+): (?:old-key: .* new-tuple: )?"
    r"k\[text\]:'(.*?)'(?: v\[bigint\]:(\S+))?"
)


class Session:
    """One `psql` process."""

    def __init__(self, node: str) -> None:
        self.psql = subprocess.Popen(
            ["psql", "-qAtX", "-h", node, "-U", "app", "postgres"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            bufsize=1,
        )

    def query(self, sql: str) -> list[str]:
        assert self.psql.stdin and self.psql.stdout
        self.psql.stdin.write(f"{sql};\n\\echo {END}\n")
        rows: list[str] = []
        for line in self.psql.stdout:
            if line.strip() == END:
                return rows
            if line.startswith(("ERROR:", "FATAL:")):
                raise ConnectionError(line.strip())
            rows.append(line.strip())
        raise ConnectionError(" ".join(rows))


def parse_lsn(lsn: str) -> int:
    high, low = lsn.split("/")
    return (int(high, 16) << 32) + int(low, 16)


def open_slot(session: Session, slot: str, start: int | None) -> int:
    """Creates or advances the slot, and returns its position."""
    # From version 16 on, a standby accepts a slot too, but its positions differ.
    if session.query("select pg_is_in_recovery()") != ["f"]:
        raise ConnectionError("a standby cannot serve a change feed")
    position = f"select confirmed_flush_lsn from pg_replication_slots where slot_name = {slot}"
    if not session.query(position):
        session.query(f"select pg_create_logical_replication_slot({slot}, 'test_decoding')")
    if start is not None:
        high, low = divmod(start - 1, 1 << 32)
        session.query(f"select pg_replication_slot_advance({slot}, '{high:X}/{low:X}')")
    return parse_lsn(session.query(position)[0])


def watch(request: dict[str, Any]) -> Iterator[dict[str, object]]:
    """Yields one line for each transaction."""
    session, slot = Session(request["node"]), f"'squall_{request['name']}'"
    delivered = open_slot(session, slot, request.get("from"))
    yield {"opened": {"revision": delivered}}
    # Peeking leaves the changes in the slot, so a feed that is cut can ask for them again.
    peek = f"select lsn, data from pg_logical_slot_peek_changes({slot}, null, null)"
    changes: list[tuple[str, ...]] = []
    while True:
        for row in session.query(peek):
            lsn, _, data = row.partition("|")
            if change := CHANGE.match(data):
                changes.append(change.groups())
            elif data.startswith("COMMIT"):
                revision = parse_lsn(lsn)
                events = [
                    {"key": key, "value": None if f == "DELETE" else int(v), "revision": revision}
                    for f, key, v in changes
                    if key.startswith(request.get("prefix", "")) and request.get("key", key) == key
                ]
                if events and revision > delivered:
                    yield {"events": events}
                delivered, changes = max(delivered, revision), []
        time.sleep(0.05)


try:
    for output in watch(json.loads(sys.stdin.readline())):
        print(json.dumps(output), flush=True)
except OSError as error:
    print(json.dumps({"closed": str(error)}), flush=True)
