"""Labrys client for ZooKeeper (docs/clients.md), with one znode per key."""
import json, socket, struct, sys

address, port, reads = sys.argv[1], int(sys.argv[2]), sys.argv[3]
CREATE, GET, SET, SYNC = 1, 4, 5, 9
NO_NODE, BAD_VERSION, NODE_EXISTS = -101, -103, -110

def text(value):
    data = str(value).encode()
    return struct.pack("!i", len(data)) + data

class Session:
    """A minimal implementation of the ZooKeeper protocol: one request at a time."""
    def __init__(self, timeout):
        self.socket = socket.create_connection((address, port), 0.5)
        self.socket.settimeout(timeout)
        self.replies = self.socket.makefile("rb")
        self.count = 0
        self.send(struct.pack("!iqiqi", 0, 0, 10000, 0, 16) + bytes(16))
        self.receive()

    def send(self, body):
        self.socket.sendall(struct.pack("!i", len(body)) + body)

    def receive(self):
        head = self.replies.read(4)
        length = struct.unpack("!i", head)[0] if len(head) == 4 else 0
        body = self.replies.read(length)
        if not body or len(body) < length:
            raise OSError("connection lost")
        return body

    def call(self, kind, body):
        """Sends a request and returns the error code and the rest of the reply."""
        self.count += 1
        self.send(struct.pack("!ii", self.count, kind) + body)
        while True:
            reply = self.receive()
            number, _, code = struct.unpack("!iqi", reply[:16])
            if number == self.count:
                return code, reply[16:]

def get(session, path):
    """Returns the value and its version."""
    code, reply = session.call(GET, text(path) + b"\0")
    if code == NO_NODE:
        return None, None
    if code:
        raise OSError(f"error {code}")
    length = struct.unpack("!i", reply[:4])[0]
    return int(reply[4:4 + length]), struct.unpack("!i", reply[4 + length + 32:4 + length + 36])[0]

def create(session, path, value):
    """Creates a znode and returns the error code."""
    anyone = struct.pack("!ii", 1, 31) + text("world") + text("anyone")
    return session.call(CREATE, text(path) + text(value) + anyone + struct.pack("!i", 0))[0]

def change(session, path, value, version=-1):
    """Sets a znode's data and returns the error code. Version -1 matches any version."""
    return session.call(SET, text(path) + text(value) + struct.pack("!i", version))[0]

def perform(session, f, key, value):
    path = f"/r{key}"
    if f == "read":
        if reads == "sync" and session.call(SYNC, text(path))[0]:
            raise OSError("no sync")
        return {"type": "ok", "value": get(session, path)[0]}
    if f == "write":
        code = change(session, path, value)
        if code == NO_NODE:
            code = create(session, path, value)
        if code == NODE_EXISTS:
            code = change(session, path, value)
    else:
        found, version = get(session, path)
        if found != value[0]:
            # This read may be stale, so a mismatch proves nothing about the current value.
            return {"type": "fail", "error": "another value"}
        # Condition on the version, because another client may have written since the read.
        code = create(session, path, value[1]) if found is None else change(session, path, value[1], version)
    if code == 0:
        return {"type": "ok"}
    return {"type": "fail" if code in (BAD_VERSION, NO_NODE, NODE_EXISTS) else "info", "error": f"error {code}"}

def mode():
    """Returns the server's mode: `leader`, `follower`, or None."""
    connection = socket.create_connection((address, port), 0.5)
    connection.sendall(b"srvr")
    lines = connection.makefile().read().splitlines()
    return next((line[6:] for line in lines if line.startswith("Mode: ")), None)

if reads == "mode":
    sys.exit(0 if mode() in sys.argv[4:] else 1)
session = None
for line in sys.stdin:
    op = json.loads(line)
    sent = False
    try:
        session = session or Session(op["timeout_ms"] / 1000)
        session.socket.settimeout(op["timeout_ms"] / 1000)
        sent = True
        answer = perform(session, op["f"], op["key"], op["value"])
    except OSError as error:
        answer = {"type": "info" if sent and op["f"] != "read" else "fail", "error": str(error)}
        session = None
    print(json.dumps(answer), flush=True)
