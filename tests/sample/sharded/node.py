"""One node of the sample system: a directory, a shard or a gateway."""
import json, os, signal, sys, threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import Request, urlopen

role, address, port, path, durable, shards, directory = sys.argv[1:]
lock = threading.Lock()
values = json.load(open(path)) if os.path.exists(path) else {}


def ask(url, method="GET", body=None):
    with urlopen(Request(url, body, method=method), timeout=1) as response:
        return json.load(response)


def save():
    with open(path + ".new", "w") as file:
        json.dump(values, file)
    os.replace(path + ".new", path)


def shut_down(*_):
    # The lock stays held, so that no write is acknowledged after the last save.
    lock.acquire()
    save()
    os._exit(0)


def serve(method, key, body):
    if role == "directory":
        return sorted(set(shards.split(",")))
    if role == "gateway":
        return ask(f"http://{leaders[sum(key.encode()) % len(leaders)]}{key}", method, body)
    with lock:
        if method == "PUT":
            values[key] = json.loads(body)
            if durable == "always":
                save()
        return values.get(key)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        request = self.rfile.read(int(self.headers.get("Content-Length", 0))) or None
        try:
            status, body = 200, json.dumps(serve(self.command, self.path, request)).encode()
        except Exception:
            status, body = 503, b""
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_PUT = do_GET

    def log_message(self, *_):
        pass


# This request fails if the directory is not up yet, so a gateway that starts before the directory exits.
leaders = ask(f"http://{directory}/") if role == "gateway" else []
signal.signal(signal.SIGTERM, shut_down)
ThreadingHTTPServer((address, int(port)), Handler).serve_forever()
