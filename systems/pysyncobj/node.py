"""A key-value store on PySyncObj, served over HTTP. Every operation goes through the log, reads too."""
import copy, json, logging, os, sys
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer

from pysyncobj import SyncObj, SyncObjConf, SyncObjConsumer, SyncObjException, replicated

address, port, data, peers, compact_after, on_error = sys.argv[1:]
logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")

class ExitOnError(logging.Handler):
    """The library only logs an exception of its thread, and goes on."""
    def emit(self, record: logging.LogRecord) -> None:
        if record.exc_info:
            os._exit(1)

if on_error == "exit":
    logging.getLogger().addHandler(ExitOnError())

class Store(SyncObjConsumer):
    """The replicated state.

    It subclasses SyncObjConsumer, not SyncObj, so that it is fully initialized before the library's thread loads the dump into it.
    """
    def __init__(self):
        super().__init__()
        self.values = {}

    @replicated
    def apply(self, f, key, value):
        """Applies an operation. Returns the value for `read`, whether the expected value matched for `cas`, and otherwise True."""
        if f == "read":
            return copy.copy(self.values.get(key, value))
        if f == "write":
            self.values[key] = value
        elif f == "add":
            self.values.setdefault(key, []).append(value)
        elif f == "cas":
            if self.values.get(key) != value[0]:
                return False
            self.values[key] = value[1]
        return True

store = Store()
conf = SyncObjConf(journalFile=f"{data}/journal", fullDumpFile=f"{data}/dump", logCompactionMinEntries=int(compact_after))
raft = SyncObj(f"{address}:4321", [f"{peer}:4321" for peer in peers.split(",")], conf, [store])

class Handler(BaseHTTPRequestHandler):
    disable_nagle_algorithm = True

    def do_GET(self):
        if self.path == "/values":
            return self.reply(200, json.dumps(sorted(store.values.items())).encode())
        self.reply(200 if raft._isLeader() else 503)

    def do_POST(self):
        operation = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        try:
            self.reply(200, json.dumps(store.apply(*operation, sync=True, timeout=5)).encode())
        except SyncObjException as error:
            self.reply(500, str(error.errorCode).encode())

    def reply(self, status, body=b""):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass

class Server(ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 128

    def handle_error(self, *_):
        """Ignores connection errors, because clients disconnect when they time out."""
        if not isinstance(sys.exc_info()[1], ConnectionError):
            super().handle_error(*_)

Server((address, int(port)), Handler).serve_forever()
