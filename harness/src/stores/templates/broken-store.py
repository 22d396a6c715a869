"""A store that is broken on purpose.

n1 takes the writes and copies them to the others. Everybody answers reads.
"""

import http.client
import http.server
import json
import os
import sys
import threading

me, peers, data, lock = sys.argv[1], sys.argv[2].split(","), {}, threading.Lock()
if os.path.exists("log"):
    for line in open("log"):
        data.update(json.loads(line))
log = open("log", "a", buffering=1)


class Store(http.server.BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

    def reply(self, status, body):
        text = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    def do_GET(self):
        # This is the bug: the others answer, too, before they have the copy or if it never came.
        # To mend it, let n1 alone answer:
        #     if me != peers[0]:
        #         return self.reply(503, {"ask": peers[0]})
        self.reply(200, {"value": data.get(self.path)})

    def do_PUT(self):
        text = self.rfile.read(int(self.headers["Content-Length"]))
        if me != peers[0] and "Copy" not in self.headers:
            return self.reply(503, {"ask": peers[0]})
        with lock:  # What is in the log first is read first.
            log.write(json.dumps({self.path: json.loads(text)}) + "\n")
            data[self.path] = json.loads(text)
        for peer in peers[1:] if me == peers[0] else []:
            try:
                node = http.client.HTTPConnection(peer, 8080, timeout=0.2)
                node.request("PUT", self.path, text, {"Copy": "1"})
                node.getresponse()
            except OSError:
                pass
        self.reply(200, {})

    log_message = lambda *_: None


http.server.ThreadingHTTPServer.request_queue_size = 128
http.server.ThreadingHTTPServer((me, 8080), Store).serve_forever()
