"""A single HTTP server. It returns values that nobody wrote if mode.txt beside it says "bug"."""

import base64
import http.server
import os
import pathlib
import sys

HAS_BUG = "bug" in (pathlib.Path(__file__).parent / "mode.txt").read_text()
# This is in the node's directory, not beside the script.
pathlib.Path("store.db").write_text("")
credentials = "app:" + os.environ.get("DB_PASSWORD", "")
print("Authorization: Basic", base64.b64encode(credentials.encode()).decode(), flush=True)
values = {}


class Store(http.server.BaseHTTPRequestHandler):
    def reply(self, status, body):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        if self.path not in values:
            self.reply(404, b"")
        elif HAS_BUG and "squall" not in self.path:
            self.reply(200, b"-7")
        else:
            self.reply(200, values[self.path])

    def do_PUT(self):
        values[self.path] = self.rfile.read(int(self.headers["Content-Length"]))
        self.reply(200, b"")

    def log_message(self, *_):
        pass


http.server.HTTPServer.request_queue_size = 64
http.server.HTTPServer((sys.argv[1], 8080), Store).serve_forever()
