"""An inventory service. The first node is the primary.

In the mode `fallback`, the other nodes take orders themselves while the primary is unreachable.
"""

import json, socket, sys, threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

node, address, port, primary, mode = sys.argv[1:]
orders, lock = {}, threading.Lock()


def execute(request):
    with lock:
        taken = orders.setdefault(request["item"], [])
        if request["f"] == "orders":
            return {"node": node, "orders": list(taken)}
        if len(taken) >= request["stock"]:
            return {"error": "sold-out"}
        taken.append(request["order"])
        return {"node": node}


def forward(body):
    try:
        connection = socket.create_connection((primary, int(port)), timeout=0.2)
    except OSError:
        request = json.loads(body)
        return execute(request) if mode == "fallback" and request["f"] == "order" else {"error": "unavailable"}
    with connection:
        connection.sendall(b"POST / HTTP/1.0\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))
        return json.loads(connection.makefile("rb").read().partition(b"\r\n\r\n")[2])


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        reply = execute(json.loads(body)) if address == primary else forward(body)
        text = json.dumps(reply).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)


ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer((address, int(port)), Handler).serve_forever()
