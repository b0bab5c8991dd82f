"""The part of S3 that SlateDB uses, for one bucket. Requests are atomic, and survive the death of the process. Arguments: a port and a directory."""
import hashlib, os, re, sys, threading, time
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer
from urllib.parse import parse_qsl, quote, unquote, urlsplit

directory = Path(sys.argv[2])
lock = threading.Lock()
objects = {}

def file_of(key):
    return directory / f"{quote(key, safe='')}.object"

def remember(key, content):
    objects[key] = content, f'"{hashlib.md5(content).hexdigest()}"', file_of(key).stat().st_mtime

def describe(key):
    content, etag, modified = objects[key]
    date = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(modified))
    return f"<Contents><Key>{key}</Key><Size>{len(content)}</Size><ETag>{etag}</ETag><LastModified>{date}</LastModified></Contents>"

def delete(key):
    file_of(key).unlink(missing_ok=True)
    objects.pop(key, None)
    return f"<Deleted><Key>{key}</Key></Deleted>"

def handle(method, key, query, headers, body):
    """Returns the status, the headers and the body of the response."""
    if "list-type" in query:
        keys = sorted(key for key in objects if key.startswith(query.get("prefix", "")) and key > query.get("start-after", ""))
        return 200, {}, f"<ListBucketResult>{''.join(map(describe, keys))}</ListBucketResult>".encode()
    if "delete" in query:
        keys = re.findall("<Key>(.*?)</Key>", body.decode())
        print("deleting", *keys, file=sys.stderr)
        return 200, {}, f"<DeleteResult>{''.join(map(delete, keys))}</DeleteResult>".encode()
    if query:
        return 501, {}, b""
    content, etag, modified = objects.get(key, (None, None, None))
    if method == "PUT":
        if headers["If-None-Match"] and etag or headers["If-Match"] not in (None, etag):
            return 412, {}, b""
        (directory / "upload").write_bytes(body)
        os.rename(directory / "upload", file_of(key))
        remember(key, body)
        return 200, {"ETag": objects[key][1]}, b""
    if not etag:
        return 404, {}, b""
    found = {"ETag": etag, "Last-Modified": formatdate(modified, usegmt=True)}
    if headers["If-None-Match"] == etag:
        return 304, found, b""
    if headers["Range"]:
        first, last = headers["Range"].removeprefix("bytes=").split("-")
        start = int(first) if first else max(len(content) - int(last), 0)
        part = content[start:int(last) + 1 if first and last else None]
        if not part:
            return 416, {}, b""
        return 206, {**found, "Content-Range": f"bytes {start}-{start + len(part) - 1}/{len(content)}"}, part
    return 200, found, content

class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        url, length = urlsplit(self.path), int(self.headers.get("Content-Length", 0))
        key, body = unquote(url.path).removeprefix("/labrys/"), self.rfile.read(length)
        if len(body) < length:
            raise ConnectionError
        with lock:
            status, headers, body = handle(self.command, key, dict(parse_qsl(url.query, True)), self.headers, body)
            print(f"{time.time():.3f}", self.client_address[0], self.command, self.path, status, file=sys.stderr)
        self.send_response_only(status)
        for name, value in {**headers, "Content-Length": len(body)}.items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    do_HEAD = do_POST = do_PUT = do_GET

class Server(ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 128

    def handle_error(self, *_):
        """Ignores connection errors, because faults cause them."""
        if not isinstance(sys.exc_info()[1], (ConnectionError, TimeoutError)):
            super().handle_error(*_)

for file in directory.glob("*.object"):
    remember(unquote(file.stem), file.read_bytes())
Server(("", int(sys.argv[1])), Handler).serve_forever()
