#!/usr/bin/env python3
"""A small Raft store in two versions, with nine upgrade bugs.

A test writes two copies, with its own values for VERSION and BUG. Each version reads both log
formats, and rewrites the log in its own when it starts.
"""

import asyncio
import json
import os
import random
import socket
import sys
import time

VERSION = 1
BUG = ""  # misread, dropped, default, migration, downgrade, snapshot, messages, appends, directory
ONE_WAY = False  # whether the old version refuses the data of the new one

if sys.argv[1] == "--version":
    print(f"store {VERSION}.0")
    sys.exit()

ME, PEERS = sys.argv[1], sys.argv[2].split(",")
OTHERS = [peer for peer in PEERS if peer != ME]
SYNCS = not (VERSION == 2 and BUG == "default")
NO_OPERATION = [None, None]
SNAPSHOT_EVERY = 200
KIND = "type" if (VERSION, BUG) == (2, "messages") else "kind"

if (VERSION, BUG) == (2, "directory"):
    os.makedirs("v2.d", exist_ok=True)
    os.chdir("v2.d")


def encode(record):
    return (json.dumps(record if VERSION == 1 else {"v2": record}) + "\n").encode()


def decode(line):
    """Returns a record, and whether the other version wrote it."""
    record = json.loads(line)
    written_by = 2 if isinstance(record, dict) else 1
    record = record["v2"] if written_by == 2 else record
    is_lost = (BUG, written_by, VERSION) in [("misread", 1, 2), ("downgrade", 2, 1)]
    if ONE_WAY and written_by > VERSION:
        sys.exit("the log has format 2, and downgrades are not supported")
    if is_lost and record[0] == "entry":
        record[3] = NO_OPERATION
    return record, written_by != VERSION


def open_log():
    """Returns the records on disk, and the file for further ones."""
    records, is_foreign = [], False
    if os.path.exists("log"):
        with open("log", "rb") as file:
            for line in file:
                try:
                    record, foreign = decode(line)
                except ValueError:
                    break  # The last line was never synced.
                records.append(record)
                is_foreign |= foreign
    elif os.path.exists("created"):
        sys.exit("the log is missing")
    return records, write_log(records, is_foreign)


def write_log(records, is_foreign=False):
    """Replaces the log, and returns the file for further records."""
    with open("log.new", "wb", buffering=0) as file:
        if is_foreign and (VERSION, BUG) == (2, "migration"):
            os.remove("log")  # Before its replacement is durable.
            os.fsync(os.open(".", os.O_RDONLY))
        file.write(b"".join(map(encode, records)))
        os.fsync(file.fileno())
    os.rename("log.new", "log")
    os.fsync(os.open(".", os.O_RDONLY))
    os.close(os.open("created", os.O_CREAT))
    return os.open("log", os.O_WRONLY | os.O_APPEND)


class Node:
    def __init__(self):
        self.term, self.vote, self.log = 0, None, [(0, NO_OPERATION)]
        self.applied, self.data, self.waiting, self.base = 0, {}, {}, 0
        records, self.file = open_log()
        for record in records:
            if record[0] == "term":
                self.term, self.vote = record[1:]
            elif record[0] == "snapshot":
                self.load(*record[1:])
            else:
                self.log[record[1] :] = [(record[2], record[3])]
        self.role, self.votes, self.next, self.matched = "follower", set(), {}, {}
        self.socket = socket.socket(type=socket.SOCK_DGRAM)
        self.socket.bind((ME, 9000))
        self.socket.setblocking(False)
        self.wait_for_leader()

    def wait_for_leader(self):
        self.deadline = time.monotonic() + random.uniform(0.3, 0.6)

    def save(self, *records):
        os.write(self.file, b"".join(map(encode, records)))
        if SYNCS:
            os.fdatasync(self.file)

    def load(self, index, term, data):
        """Takes over a snapshot. Entries up to `base` stay in memory only as placeholders."""
        if index >= len(self.log) or self.log[index][0] != term:
            self.log = [(term, NO_OPERATION)] * (index + 1)
        self.applied, self.base, self.data = index, index, data

    def compact(self):
        self.base, first = self.applied, self.applied + 1
        records = [["term", self.term, self.vote], ["snapshot", *self.snapshot()]]
        records += [["entry", index, *entry] for index, entry in enumerate(self.log[first:], first)]
        os.close(self.file)
        self.file = write_log(records)

    def snapshot(self):
        return self.applied, self.log[self.applied][0], self.data

    def enter(self, term, vote, role):
        self.term, self.vote, self.role = term, vote, role
        self.save(["term", term, vote])

    def send(self, peer, kind, **fields):
        message = json.dumps({KIND: kind, "term": self.term, "by": VERSION, **fields}).encode()
        try:
            self.socket.sendto(message, (peer, 9000))
        except OSError:
            pass

    def replicate(self):
        for peer in OTHERS:
            if self.next[peer] <= self.base:
                index, term, data = self.snapshot()
                # The new version moves the data to a field that the old version does not know.
                field = "state" if (VERSION, BUG) == (2, "snapshot") else "data"
                self.send(peer, "snapshot", index=index, last=term, **{field: data})
                self.next[peer] = index + 1
            at = self.next[peer]
            entries = self.log[at : at + 25]
            # The new version moves the commands to a field that the old version does not know.
            moved = VERSION == 2 and BUG == "dropped"
            fields = {"entries": [(term, NO_OPERATION) for term, _ in entries], "commands": entries}
            fields = fields if moved else {"entries": entries}
            self.send(
                peer, "append", at=at, before=self.log[at - 1][0], commit=self.applied, **fields
            )
            self.next[peer] += len(entries)

    def propose(self, command):
        self.log.append((self.term, command))
        self.save(["entry", len(self.log) - 1, self.term, command])
        self.replicate()

    def apply(self, index):
        while self.applied < index:
            self.applied += 1
            term, (key, value) = self.log[self.applied]
            if value is not None:
                self.data[key] = value
            future = self.waiting.pop((self.applied, term), None)
            if future and not future.done():
                future.set_result(self.data.get(key))
        if self.applied >= self.base + SNAPSHOT_EVERY:
            self.compact()

    def tick(self):
        asyncio.get_running_loop().call_later(0.05, self.tick)
        if self.role == "leader":
            self.replicate()
        elif time.monotonic() > self.deadline:
            self.enter(self.term + 1, ME, "candidate")
            self.votes = {ME}
            self.wait_for_leader()
            for peer in OTHERS:
                self.send(peer, "ask", last=[self.log[-1][0], len(self.log)])

    def receive(self):
        try:
            text, (peer, _) = self.socket.recvfrom(65536)
        except OSError:
            return
        message = json.loads(text)
        if KIND not in message:
            return
        if message["term"] > self.term:
            self.enter(message["term"], None, "follower")
        if message["term"] == self.term:
            getattr(self, "on_" + message[KIND])(peer, message)

    def on_ask(self, peer, message):
        if self.vote in (None, peer) and message["last"] >= [self.log[-1][0], len(self.log)]:
            self.enter(self.term, peer, "follower")
            self.wait_for_leader()
            self.send(peer, "vote")

    def on_vote(self, peer, _):
        self.votes.add(peer)
        if self.role == "candidate" and 2 * len(self.votes) > len(PEERS):
            self.role = "leader"
            self.next, self.matched = dict.fromkeys(OTHERS, len(self.log)), dict.fromkeys(OTHERS, 0)
            self.propose(NO_OPERATION)

    def on_append(self, peer, message):
        self.role = "follower"
        self.wait_for_leader()
        if BUG == "appends" and message["by"] > VERSION:
            return None
        at = message["at"]
        if at <= self.base:
            return self.send(peer, "stored", index=self.base, is_behind=False)
        if at > len(self.log) or self.log[at - 1][0] != message["before"]:
            return self.send(peer, "retry", at=min(len(self.log), max(self.base + 1, at - 25)))
        entries = message.get("commands" if VERSION == 2 else "entries", message["entries"])
        records = []
        for index, (term, command) in enumerate(entries, at):
            if index >= len(self.log) or self.log[index][0] != term:
                self.log[index:] = [(term, command)]
                records.append(["entry", index, term, command])
        if records:
            self.save(*records)
        self.apply(min(message["commit"], at + len(entries) - 1))
        return self.send(peer, "stored", index=at + len(entries) - 1, is_behind=len(entries) == 25)

    def on_snapshot(self, _, message):
        if message["index"] > self.applied:
            data = message.get("state" if VERSION == 2 else "data", message.get("data", {}))
            self.load(message["index"], message["last"], data)
            self.compact()

    def on_retry(self, peer, message):
        if self.role == "leader":
            self.next[peer] = min(self.next[peer], message["at"])

    def on_stored(self, peer, message):
        if self.role == "leader":
            self.matched[peer] = max(self.matched[peer], message["index"])
            index = sorted(self.matched.values())[len(OTHERS) // 2]
            self.next[peer] = max(self.next[peer], message["index"] + 1)
            if index > self.applied and self.log[index][0] == self.term:
                self.apply(index)
            if message["is_behind"]:
                self.replicate()

    async def answer(self, path, body):
        if self.role != "leader":
            return 503, ""
        if path == "/leader":
            return 200, ""
        future = asyncio.get_running_loop().create_future()
        self.waiting[len(self.log), self.term] = future
        self.propose([path, body or None])
        try:
            value = await asyncio.wait_for(future, 0.8)
        except TimeoutError:
            return 500, ""
        return (404, "") if value is None else (200, value)

    async def serve(self, reader, writer):
        try:
            while True:
                head = (await reader.readuntil(b"\r\n\r\n")).decode().lower()
                _, _, rest = head.partition("content-length:")
                body = await reader.readexactly(int(rest.split()[0]) if rest else 0)
                status, text = await self.answer(head.split()[1], body.decode())
                writer.write(
                    f"HTTP/1.1 {status} X\r\nContent-Length: {len(text)}\r\n\r\n{text}".encode()
                )
        except (asyncio.IncompleteReadError, OSError):
            writer.close()


async def main():
    node = Node()
    asyncio.get_running_loop().add_reader(node.socket, node.receive)
    node.tick()
    await (await asyncio.start_server(node.serve, ME, 8080)).serve_forever()


asyncio.run(main())
