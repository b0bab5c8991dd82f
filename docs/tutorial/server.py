"""A key-value store with a bug; see docs/tutorial.md. The first node is the primary, and the others forward requests to it."""

import json, sys, threading
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

address, port, primary = sys.argv[1], int(sys.argv[2]), sys.argv[3]
values, cache, lock = {}, {}, threading.Lock()


def execute(method, key, body):
    """Runs a request on the primary. The body of a PUT is a value, or [expected, new] for a compare-and-set."""
    with lock:
        if method == "PUT":
            value = json.loads(body)
            if isinstance(value, list):
                expected, value = value
                if values.get(key) != expected:
                    return 409, None
            values[key] = value
        return 200, values.get(key)


def forward(method, key, body):
    """Sends a request to the primary and caches the result."""
    try:
        with closing(HTTPConnection(primary, port, timeout=0.2)) as connection:
            connection.request(method, key, body)
            response = connection.getresponse()
            status, value = response.status, json.loads(response.read())
    except (OSError, HTTPException):
        if method == "GET" and key in cache:  # Stay available while the primary is unreachable.
            return 200, cache[key]
        return 503, None
    if status == 200:
        cache[key] = value
    return status, value


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        status, value = (execute if address == primary else forward)(self.command, self.path, body)
        reply = json.dumps(value).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(reply)))
        self.end_headers()
        self.wfile.write(reply)

    do_PUT = do_GET


ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer((address, port), Handler).serve_forever()
