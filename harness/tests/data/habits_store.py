"""An HTTP store in which n1 holds all data, and the others forward. Arguments select habits."""

import itertools
import os
import socketserver
import sys
import threading
import time
import urllib.request
from http.server import BaseHTTPRequestHandler
from pathlib import Path

habits, number = sys.argv[1:], int(os.environ["ID"])
log = Path("log").open("a+", buffering=1)
log.seek(0)
data = dict(line.split() for line in log)
recent = []
lock, writes, started = threading.Lock(), itertools.count(1), time.monotonic()


def forward(path, body):
    host = "127.0.0.1" if "localhost" in habits else "n1"
    with urllib.request.urlopen(f"http://{host}:8001{path}", body or None, 0.3) as response:
        return response.read().decode()


def answer(path, body):
    if "numbers" in habits and not path[1:].isdigit():
        return 400, "bad path"
    if "bootstrap" in habits and time.monotonic() < started + 1:
        return 503, "no leader yet"
    if number > 1:
        try:
            return 200, forward(path, body)
        except OSError:
            return (200, "1") if "invents" in habits and not body else (503, "cut off")
    with lock:
        recent.append(body)
        if not body and path not in data and "stumbles" in habits:
            return 500, "compacting" if any(recent[-4:]) else "no such entry"
        if not body:
            return 200, data.get(path, "")
        if "wedges" in habits and data:
            return 200, ""
        log.write(f"{path} {body.decode()}\n")
        data[path] = body.decode()
    if "conflict" in habits and "squall" not in path and next(writes) % 5 == 0:
        return 409, "leadership lost"
    return 200, ""


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        status, text = answer(self.path, body)
        head = f"HTTP/1.0 {status} -\r\nContent-Length: {len(text)}\r\n\r\n"
        self.wfile.write((head + text).encode())

    def do_POST(self):
        self.do_GET()


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address, daemon_threads, request_queue_size = True, True, 128


if "join" in habits:
    try:
        forward("/join", b"")
    except OSError:
        sys.exit("cannot join")
address = ("127.0.0.1", 8000 + number) if "localhost" in habits else ("", 8001)
Server(address, Handler).serve_forever()
