#!/usr/bin/env python3
"""The store of the README's cluster file. Its first peer serves, and the others forward to it."""

import argparse
import pathlib
import urllib.request
from http.server import BaseHTTPRequestHandler, HTTPServer

parser = argparse.ArgumentParser()
parser.add_argument("--listen")
parser.add_argument("--peers")
parser.add_argument("--config", type=open)
args = parser.parse_args()
host, port = args.listen.split(":")
primary = args.peers.split(",")[0]


class Node(BaseHTTPRequestHandler):
    def do_GET(self):
        path = pathlib.Path("." + self.path)
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if host != primary:
            url = f"http://{primary}:{port}{self.path}"
            body = urllib.request.urlopen(url, body or None).read()
        elif body:
            path.write_bytes(body)
        elif path.exists():
            body = path.read_bytes()
        self.send_response(200)
        self.end_headers()
        self.wfile.write(body)

    do_PUT = do_POST = do_GET


HTTPServer.request_queue_size = 128
HTTPServer((host, int(port)), Node).serve_forever()
