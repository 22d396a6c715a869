"""A correct store, except that one kind of fault on one node triggers a planted bug.

Usage: cause_store.py IP PEERS VICTIM TRIGGER EFFECT DELAY. The first node keeps the data and syncs
each write; the others forward to it. DELAY seconds pass between the trigger and its effect.
"""

import asyncio
import json
import os
import signal
import sys
import time

IP, PEERS = sys.argv[1], sys.argv[2].split(",")
IS_VICTIM = IP == PEERS[int(sys.argv[3]) - 1]
TRIGGER, EFFECT, DELAY = sys.argv[4], sys.argv[5], float(sys.argv[6])
AFTERMATH = 0.7
log, data, cache, pool = [], {}, {}, []
state = {"broken": False}


def persist(entry):
    os.write(WAL, (json.dumps(entry) + "\n").encode())
    os.fdatasync(WAL)


def apply(entry):
    if entry[0] == "undo":
        # Forgets the writes of the last moments before the given time.
        since = max((it[2] for it in log if it[2] <= entry[1]), default=0) - 1.5
        log[:] = [it for it in log if it[2] < since]
        data.clear()
        data.update((key, value) for key, value, _ in log)
    else:
        log.append(entry)
        data[entry[0]] = entry[1]


def execute(method, path, body):
    key, _, query = path.partition("?")
    if method == "GET":
        return (200, data[key]) if key in data else (404, "")
    if query and data.get(key) != query[3:]:
        return 409, ""
    now = time.monotonic()
    entry = ["undo", now] if key == "/undo" else [key, body, now]
    persist(entry)
    apply(entry)
    return 200, ""


async def request(streams, method, path, body):
    reader, writer = streams
    writer.write(f"{method} {path} HTTP/1.1\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
    head = (await reader.readuntil(b"\r\n\r\n")).decode()
    text = await reader.readexactly(int(head.split("Length: ")[1]))
    return int(head.split(" ")[1]), text.decode()


async def forward(method, path, body):
    if IP == PEERS[0]:
        return execute(method, path, body)
    streams = None
    try:
        async with asyncio.timeout(0.2):
            streams = pool.pop() if pool else await asyncio.open_connection(PEERS[0], 8080)
            answer = await request(streams, method, "/direct" + path, body)
        pool.append(streams)
        return answer
    except (OSError, EOFError):
        for _, writer in pool + [streams] * bool(streams):
            writer.close()
        pool.clear()
        return (500, "") if streams and method != "GET" else (503, "")


async def insist(method, path, body):
    while (await forward(method, path, body))[0] != 200:
        await asyncio.sleep(0.05)


async def handle(method, path, body):
    if path.startswith("/direct"):
        return execute(method, path[7:], body)
    if path in ("/ping", "/start", "/stop"):
        if path != "/ping":
            trigger("custom", path == "/start", path == "/stop")
        return 200, ""
    key, _, query = path.partition("?")
    if state["broken"]:
        if EFFECT == "stale" and method == "GET":
            return cache.get(key, (404, ""))
        if EFFECT == "drop" and method == "PUT" and not query:
            return 200, ""
        if EFFECT == "update" and query:
            # Compares and sets without a lock.
            if await forward("GET", key, "") == (200, query[3:]):
                await asyncio.sleep(0.12)
                return await forward("PUT", key, body)
            return 503, ""
    answer = await forward(method, path, body)
    if method == "GET" and answer[0] in (200, 404):
        cache[key] = answer
    return answer


def trigger(kind, begins, ends):
    """Breaks the victim while a fault lasts, or for a while after one that it notices only then."""
    if not IS_VICTIM or kind != TRIGGER:
        return
    print("triggered", kind, flush=True)
    later = asyncio.get_running_loop().call_later
    if EFFECT == "undo":
        if begins:
            later(DELAY, lambda: asyncio.ensure_future(insist("PUT", "/undo", "")))
        return
    if begins:
        later(DELAY, state.update, {"broken": True})
    if ends:
        lingers = begins or (kind, EFFECT) == ("partition", "update")
        later(DELAY + AFTERMATH * lingers, state.update, {"broken": False})


async def reaches(peer):
    try:
        async with asyncio.timeout(0.08):
            (await asyncio.open_connection(peer, 8080))[1].close()
    except ConnectionRefusedError:
        pass
    except OSError:
        return False
    return True


async def watch_peers():
    misses = 0
    while True:
        others = [reaches(peer) for peer in PEERS if peer != IP]
        is_alone = not any(await asyncio.gather(*others))
        if misses == 1 and is_alone:
            trigger("partition", True, False)
        if misses > 1 and not is_alone:
            trigger("partition", False, True)
        misses = misses + 1 if is_alone else 0
        await asyncio.sleep(0.03)


async def serve(reader, writer):
    try:
        while True:
            head = (await reader.readuntil(b"\r\n\r\n")).decode().lower()
            method, path, _ = head.split("\r\n")[0].split(" ")
            length = int((head.split("content-length:") + ["0"])[1].split("\r")[0])
            code, text = await handle(
                method.upper(), path, (await reader.readexactly(length)).decode()
            )
            writer.write(f"HTTP/1.1 {code} X\r\nContent-Length: {len(text)}\r\n\r\n{text}".encode())
    except (EOFError, OSError):
        writer.close()


async def main():
    server = await asyncio.start_server(serve, IP, 8080)
    asyncio.get_running_loop().add_signal_handler(signal.SIGCONT, trigger, "pause", True, True)
    # A power failure empties /tmp.
    if IS_RESTART:
        trigger("kill" if os.path.exists("/tmp/running") else "power", True, True)
    open("/tmp/running", "w").close()
    await (watch_peers() if IS_VICTIM and TRIGGER == "partition" else server.serve_forever())


IS_RESTART = os.path.exists("wal")
WAL = os.open("wal", os.O_CREAT | os.O_RDWR | os.O_APPEND)
os.fsync(os.open(".", os.O_RDONLY))
with open("wal") as lines:
    for line in lines:
        if line.endswith("]\n"):
            apply(json.loads(line))
asyncio.run(main())
