"""Runs a Maelstrom node program, and carries the messages on its standard input and output over TCP.

As in Maelstrom, messages between nodes may be delayed or lost, and are never duplicated.
"""
import itertools, json, os, queue, socket, socketserver, subprocess, sys, threading
from typing import NoReturn

own, port, members, system, first_id, command = sys.argv[1:]
members = dict(member.split("=") for member in members.split(","))
# Labrys counts its nodes from n1, and Maelstrom's --node-count from n0.
ids = {member: f"n{number}" for number, member in enumerate(members, int(first_id))}
name, peers = ids[own], {ids[member]: address for member, address in members.items()}
SERVICES = {"lin-kv", "seq-kv", "lww-kv", "lin-tso"}
UNSUPPORTED = 78
# Room for a snapshot of everything that a run writes.
MAX_MESSAGE_BYTES = 16 << 20

node = subprocess.Popen(
    command, shell=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env={**os.environ, "EXAMPLE": f"{system}/example.py"}
)
node_lock = threading.Lock()
outboxes = {peer: queue.Queue(10_000) for peer in peers}
clients, client_numbers = {}, itertools.count(1)
message_numbers = itertools.count()
initialized = threading.Event()


def encode(message):
    return json.dumps({**message, "id": next(message_numbers)}).encode() + b"\n"


def refuse(problem: str) -> NoReturn:
    print(f"the node program {problem}", file=sys.stderr)
    sys.exit(UNSUPPORTED)


def deliver(line):
    with node_lock:
        node.stdin.write(line)
        node.stdin.flush()


def send_to(peer):
    """Sends the messages for one peer. Messages that queued up while the peer was unreachable are dropped."""
    outbox = outboxes[peer]
    while True:
        line = outbox.get()
        try:
            with socket.create_connection((peers[peer], port), timeout=1) as connection:
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                # Give up on a stalled connection after 1 s: after a partition, reconnecting is quicker than waiting out TCP's back-off.
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 1000)
                while True:
                    connection.sendall(line)
                    line = outbox.get()
        except OSError:
            while not outbox.empty():
                outbox.get()


class Connection(socketserver.StreamRequestHandler):
    """Receives the messages of a peer or a client. The bridge names each client, so that names are unique in the cluster."""

    disable_nagle_algorithm = True

    def handle(self):
        client = f"c{list(peers).index(name) * 1_000_000 + next(client_numbers)}"
        clients[client] = self.wfile
        try:
            for line in self.rfile:
                if not line.endswith(b"\n"):
                    break
                message = {"src": client, "dest": name, **json.loads(line)}
                if message["src"] == client:
                    initialized.wait()
                if message["dest"] == name:
                    deliver(encode(message))
                else:
                    route(line)
        except OSError:
            pass
        finally:
            del clients[client]


def home_of(destination):
    """Returns the node to forward a message to: the destination itself, or, for a client, the node to which it is connected.

    Any node may reply to a client, not only the node that received the request.
    """
    number = destination[1:]
    is_client = destination.startswith("c") and number.isdigit() and int(number) < len(peers) * 1_000_000
    return list(peers)[int(number) // 1_000_000] if is_client else destination


def route(line):
    destination = json.loads(line)["dest"]
    home = home_of(destination)
    try:
        if home == name != destination:
            clients[destination].write(line)
        else:
            outboxes[home].put_nowait(line)
    except (KeyError, OSError, ValueError, queue.Full):
        pass  # The receiver is gone or too slow, so the message is lost.


socketserver.ThreadingTCPServer.allow_reuse_address = socketserver.ThreadingTCPServer.daemon_threads = True
socketserver.ThreadingTCPServer.request_queue_size = 128
server = socketserver.ThreadingTCPServer((peers[name], int(port)), Connection)
deliver(encode({"src": "c0", "dest": name, "body": {"type": "init", "msg_id": 1, "node_id": name, "node_ids": list(peers)}}))
threading.Thread(target=server.serve_forever, daemon=True).start()
for peer in peers:
    threading.Thread(target=send_to, args=[peer], daemon=True).start()

for line in filter(bytes.strip, iter(lambda: node.stdout.readline(MAX_MESSAGE_BYTES + 1), b"")):
    if len(line) > MAX_MESSAGE_BYTES:
        refuse(f"printed a line of more than {MAX_MESSAGE_BYTES >> 20} MiB. End each message with a newline")
    try:
        message = json.loads(line)
        destination, kind = message["dest"], message["body"].get("type")
        home = home_of(destination)
    except (AttributeError, KeyError, RecursionError, TypeError, ValueError):
        refuse(f"printed {line[:200]!r}, which is not a message. Write logs to standard error")
    if destination in SERVICES:
        refuse(f"uses Maelstrom's service {destination}, which this bridge does not provide")
    if home not in peers:
        refuse(
            f"sent a message to {destination[:200]}, but the nodes are {', '.join(peers)}. "
            "Change --nodes, or number them from n1 with --option first-id=1"
        )
    if kind == "init_ok":
        initialized.set()
        open("initialized", "w").close()
    else:
        route(line)
sys.exit(node.wait() or "the node program exited")
