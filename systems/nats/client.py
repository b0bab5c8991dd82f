"""Labrys client for the NATS JetStream key-value store (docs/clients.md). Given a replica count, creates the bucket instead."""
import base64, json, os, socket, sys, time

address, port, direct = sys.argv[1], int(sys.argv[2]), sys.argv[3] == "true"

class Nats:
    """A minimal implementation of the NATS client protocol: one request at a time."""
    def __init__(self, timeout):
        self.socket = socket.create_connection((address, port), 0.5)
        self.socket.settimeout(timeout)
        self.lines = self.socket.makefile("rb")
        self.lines.readline()
        self.inbox = "_INBOX." + os.urandom(8).hex()
        self.count = 0
        options = {"verbose": False, "headers": True, "no_responders": True, "lang": "labrys", "version": "1"}
        self.socket.sendall(f"CONNECT {json.dumps(options)}\r\nSUB {self.inbox}.* 1\r\n".encode())

    def request(self, subject, body=b"", headers=""):
        """Sends a request and returns the headers and the body of its reply."""
        self.count += 1
        reply = f"{self.inbox}.{self.count}"
        headers = f"NATS/1.0\r\n{headers}\r\n".encode()
        line = f"HPUB {subject} {reply} {len(headers)} {len(headers) + len(body)}\r\n"
        self.socket.sendall(line.encode() + headers + body + b"\r\n")
        while True:
            line = self.lines.readline()
            words = line.split()
            if not words or not line.endswith(b"\n"):
                raise OSError("connection lost")
            if words[0] == b"PING":
                self.socket.sendall(b"PONG\r\n")
            if words[0] not in (b"MSG", b"HMSG"):
                continue
            length = int(words[-1])
            data = self.lines.read(length + 2)[:-2]
            if len(data) < length:
                raise OSError("connection lost")
            split = int(words[-2]) if words[0] == b"HMSG" else 0
            if words[1].decode() == reply:
                return data[:split].decode(), data[split:]

class Refused(Exception):
    """The server rejected the request."""

def status_code(headers):
    """Returns the code in the status line, e.g. `NATS/1.0 404 Message Not Found`, or None."""
    words = headers.partition("\r\n")[0].split()
    return words[1] if len(words) > 1 else None

def get(nats, key):
    """Returns the value and its sequence number."""
    if direct:
        headers, body = nats.request(f"$JS.API.DIRECT.GET.KV_labrys.$KV.labrys.{key}")
        if status_code(headers) == "404":
            return None, 0
        if "Nats-Sequence" not in headers:
            raise Refused(headers)
        return int(body), int(headers.split("Nats-Sequence: ")[1].split()[0])
    _, body = nats.request("$JS.API.STREAM.MSG.GET.KV_labrys", json.dumps({"last_by_subj": f"$KV.labrys.{key}"}).encode())
    found = json.loads(body or b'{"error": "no responders"}')
    if "message" in found:
        return int(base64.b64decode(found["message"]["data"])), found["message"]["seq"]
    # Message not found, or stream not found: a lost bucket has lost all its keys.
    if isinstance(found["error"], dict) and found["error"].get("err_code") in (10037, 10059):
        return None, 0
    raise Refused(found)

def perform(nats, f, key, value):
    if f == "read":
        return {"type": "ok", "value": get(nats, key)[0]}
    headers = ""
    if f == "cas":
        found, sequence = get(nats, key)
        if found != value[0]:
            # A direct read may be stale, so a mismatch proves nothing about the current value.
            return {"type": "fail", "error": "another value" if direct else "precondition-failed"}
        headers, value = f"Nats-Expected-Last-Subject-Sequence: {sequence}\r\n", value[1]
    status, body = nats.request(f"$KV.labrys.{key}", str(value).encode(), headers)
    answer = json.loads(body) if body else {}
    if "seq" in answer and "error" not in answer:
        return {"type": "ok"}
    # No responders, or wrong last sequence. Any other error may follow a successful write.
    is_refused = status_code(status) == "503" or answer.get("error", {}).get("err_code") == 10071
    return {"type": "fail" if is_refused else "info", "error": str(answer or status)}

def create(replicas):
    """Creates the bucket, retrying until the servers have elected a leader."""
    bucket = {
        "name": "KV_labrys", "subjects": ["$KV.labrys.>"], "num_replicas": replicas, "max_msgs_per_subject": 1,
        "discard": "new", "allow_direct": direct, "allow_rollup_hdrs": True, "deny_delete": True,
    }
    answer = None
    for _ in range(300):
        try:
            answer = json.loads(Nats(5).request("$JS.API.STREAM.CREATE.KV_labrys", json.dumps(bucket).encode())[1] or "{}")
            if "config" in answer:
                return
        except OSError as error:
            answer = error
        time.sleep(0.1)
    sys.exit(f"the bucket was not created: {answer}")

if len(sys.argv) > 4:
    create(int(sys.argv[4]))
    sys.exit()
nats = None
for line in sys.stdin:
    op = json.loads(line)
    sent = False
    try:
        nats = nats or Nats(op["timeout_ms"] / 1000)
        nats.socket.settimeout(op["timeout_ms"] / 1000)
        sent = True
        answer = perform(nats, op["f"], op["key"], op["value"])
    except (OSError, Refused) as error:
        unknown = sent and isinstance(error, OSError) and op["f"] != "read"
        answer = {"type": "info" if unknown else "fail", "error": str(error)}
        nats = None
    print(json.dumps(answer), flush=True)
