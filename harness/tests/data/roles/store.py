"""A store with roles: gateways forward each request to one server, which logs it to a file."""

import http.client
import http.server
import os
import sys
import threading
from pathlib import Path

MODE = sys.argv[1]
LOCK = threading.Lock()
DATA = {}


def forward(method, path, body):
    server = http.client.HTTPConnection(Path("conf/server").read_text().split()[0], timeout=1)
    try:
        server.request(method, path, body)
        return 200, server.getresponse().read()
    except (OSError, http.client.HTTPException):
        return 503, b""


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = -1

    def do_GET(self, body=None):
        if MODE == "gateway":
            status, value = forward(self.command, self.path, body)
        else:
            with LOCK:
                if body:
                    os.write(LOG, b"%s %s\n" % (self.path.encode(), body))
                    DATA[self.path.encode()] = body
                status, value = 200, DATA.get(self.path.encode(), b"")
        self.send_response(status)
        self.send_header("Content-Length", str(len(value)))
        self.end_headers()
        self.wfile.write(value)

    def do_PUT(self):
        self.do_GET(self.rfile.read(int(self.headers["Content-Length"])))

    def log_message(self, *_):
        pass


LOG = os.open("log", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
if MODE == "durable":
    DATA.update(line.split() for line in Path("log").read_bytes().splitlines())
if MODE == "gateway" and not Path("started").exists():
    assert forward("GET", "/", None)[0] == 200, "the server must start first"
    Path("started").touch()
print("started as", MODE)
if os.environ["INDEX"] == "1":
    print("leads term 1")
http.server.ThreadingHTTPServer.request_queue_size = 128
address = (os.environ["IP"], int(os.environ["PORT"]))
http.server.ThreadingHTTPServer(address, Handler).serve_forever()
