"""Registers in SQLite, served over HTTP. Each client has its own connection, which checkpoints before every statement."""
import sqlite3, sys
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer

address, port, path = sys.argv[1:]

def connect():
    database = sqlite3.connect(path, isolation_level=None)
    database.executescript("PRAGMA synchronous = FULL; PRAGMA mmap_size = 100000000")
    return database

class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = -1

    def handle(self):
        self.database = connect()
        try:
            super().handle()
        finally:
            self.database.close()

    def execute(self, statement, *values):
        self.database.execute("PRAGMA wal_checkpoint").fetchall()
        return self.database.execute(statement, values).fetchall()

    def do_GET(self):
        rows = self.execute("SELECT value FROM registers WHERE key = ?", self.path)
        self.reply(rows[0][0] if rows else b"null")

    def do_PUT(self):
        length = int(self.headers["Content-Length"])
        value = self.rfile.read(length)
        if len(value) == length:
            self.execute("REPLACE INTO registers VALUES (?, ?)", self.path, value)
            self.reply(b"")

    def reply(self, body):
        self.send_response_only(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

class Server(ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 128

print("SQLite", sqlite3.sqlite_version, flush=True)
first = connect()
first.executescript("PRAGMA journal_mode = WAL; CREATE TABLE IF NOT EXISTS registers (key PRIMARY KEY, value)")
Server((address, int(port)), Handler).serve_forever()
