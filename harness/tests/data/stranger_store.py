"""A store in which only n1 serves, over HTTP, lines or RESP. Its arguments select its habits."""

import json
import os
import queue
import socketserver
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler

habits, leads, data = sys.argv[1:], os.environ["ID"] == "1", {}
lock = threading.Lock()
is_stuck = "stuck" in habits and os.path.exists("started")
open("started", "w").close()


def commit_slowly():
    while True:
        time.sleep(0.5)
        data.update([backlog.get()])


backlog = queue.Queue()
threading.Thread(target=commit_slowly, daemon=True).start()


def write(key, value):
    print(f"applied {key}={value} for {os.environ.get('TOKEN')}")
    if "backlog" in habits:
        backlog.put((key, value))
    elif "stale" not in habits or key not in data:
        data[key] = value


class Http(BaseHTTPRequestHandler):
    def reply(self, status, **body):
        self.wfile.write(f"HTTP/1.0 {status} -\r\n\r\n{json.dumps(body)}".encode())

    def refuse(self):
        self.reply(409 if "409" in habits else 200, success=False, leader="n1")

    def do_GET(self):
        if not leads:
            self.refuse()
        elif self.path in data:
            self.reply(200, value=data[self.path], note=f"<b>\a{self.headers['Authorization']}")
        else:
            self.reply(404)

    def do_PUT(self):
        value = self.rfile.read(int(self.headers["Content-Length"])).decode()
        if not leads:
            self.refuse()
        elif is_stuck:
            print(f"cannot commit {value}")
            self.reply(503)
        else:
            write(self.path, value)
            self.reply(200, success=True)


class Lines(socketserver.StreamRequestHandler):
    """Serves one request on each connection, and ends no response with a line feed."""

    def handle(self):
        words = self.rfile.readline().decode().split()
        if not leads:
            self.wfile.write(b"REDIRECT n1:8080")
        elif len(words) == 4:
            with lock:
                matches = data.get(words[1]) == words[2]
                if matches:
                    write(words[1], words[3])
            self.wfile.write(b"swapped" if matches else b"differs")
        elif len(words) == 3:
            with lock:
                write(*words[1:])
            self.wfile.write(b"stored")
        elif words:
            self.wfile.write(f"{words[1]} = {data.get(words[1], 'nil')}".encode())


class Resp(socketserver.StreamRequestHandler):
    def handle(self):
        for head in self.rfile:
            lines = [self.rfile.readline().decode().strip() for _ in range(2 * int(head[1:]))]
            name, *args = lines[1::2]
            if name not in ("GET", "SET"):
                reply = "+OK" if "agrees" in habits else f"-Unknown command: {name}"
            elif not leads:
                reply = "-ERR ask the leader"
            elif name == "SET":
                write(*args[:2])
                reply = "+OK"
            else:
                reply = f"${len(data[args[0]])}\r\n{data[args[0]]}" if args[0] in data else "$-1"
            self.wfile.write(f"{reply}\r\n".encode())


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address, daemon_threads, request_queue_size = True, True, 128


if is_stuck:
    threading.Thread(target=lambda: [][7]).start()
handler = Lines if "lines" in habits else Resp if "resp" in habits else Http
Server(("", 8080), handler).serve_forever()
