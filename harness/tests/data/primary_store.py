"""A store whose first node takes the writes, and copies them to the others.

    primary_store.py PEERS [late] [forgets]

late:    it acknowledges a write 100 ms before it copies it.
forgets: it keeps the data only in memory.
"""

import http.server
import os
import pathlib
import sys
import threading
import urllib.request

peers = sys.argv[1].split(",")
me = os.environ["IP"]
table = {}
lock = threading.Lock()


def save(key, value):
    table[key] = value
    if "forgets" not in sys.argv:
        pathlib.Path("new").write_bytes(value)
        os.replace("new", f"key-{key}")


def copy(key, value):
    for peer in peers[1:]:
        request = urllib.request.Request(f"http://{peer}:8080/{key}", value, method="POST")
        urllib.request.urlopen(request, timeout=0.5).close()


class Node(http.server.BaseHTTPRequestHandler):
    def reply(self, status, body=b""):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def body(self):
        return self.rfile.read(int(self.headers["Content-Length"]))

    def do_GET(self):  # noqa: N802
        value = table.get(self.path[1:])
        self.reply(404 if value is None else 200, value or b"")

    def do_POST(self):  # noqa: N802
        with lock:
            save(self.path[1:], self.body())
        self.reply(200)

    def do_PUT(self):  # noqa: N802
        key, value = self.path[1:], self.body()
        if me != peers[0]:
            return self.reply(503)
        with lock:
            if "late" in sys.argv:
                threading.Timer(0.1, copy, (key, value)).start()
            else:
                copy(key, value)
            save(key, value)
        return self.reply(200)


for path in pathlib.Path().glob("key-*"):
    table[path.name.removeprefix("key-")] = path.read_bytes()
http.server.ThreadingHTTPServer((me, 8080), Node).serve_forever()
