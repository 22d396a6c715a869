"""A store with one shard on each of n1 to n3, or with `client` its client program.

Every node redirects the keys of other shards, so a fourth node only redirects.
"""

import http.client
import json
import os
import sys
import zlib
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Lock

PORT = 8080
LOCK = Lock()


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        owner = os.environ["PEERS"].split(",")[zlib.crc32(self.path.encode()) % 3]
        if owner == os.environ["IP"]:
            file = Path("key-" + self.path[1:])
            with LOCK:
                if self.command == "PUT":
                    Path("new").write_bytes(body)
                    Path("new").replace(file)
                body = file.read_bytes() if file.exists() else b"null"
            self.send_response_only(200)
        else:
            self.send_response_only(307)
            self.send_header("Location", f"http://{owner}:{PORT}{self.path}")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_PUT = do_GET


def execute(line: str) -> dict[str, object]:
    request = json.loads(line)
    method = {"read": "GET", "write": "PUT"}.get(request["f"])
    if method is None:
        return {"failed": "not implemented"}
    try:
        connection = http.client.HTTPConnection(request["node"], PORT, request["timeout"])
        connection.request(method, "/" + request["key"], str(request.get("value", "")))
        response = connection.getresponse()
        body = response.read()
        if response.status == 307:
            return {"redirect": response.headers["Location"]}
        return {"ok": json.loads(body)}
    except (OSError, http.client.HTTPException) as error:
        return {"unknown": str(error), "keep": True}


if sys.argv[1:] == ["client"]:
    for line in sys.stdin:
        print(json.dumps(execute(line)), flush=True)
else:
    ThreadingHTTPServer.request_queue_size = 128
    ThreadingHTTPServer((os.environ["IP"], PORT), Handler).serve_forever()
