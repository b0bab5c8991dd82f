"""Usage: admin.py ADDRESS:PORT COMMAND. Makes the stream's leader step down (`step-down`), or replaces one of its followers.

Application faults run this script. They run without the driver, so it speaks the NATS protocol directly.
"""
import json, random, socket, sys

node, command = sys.argv[1:]
server = socket.create_connection(node.split(":"), 1)
lines = server.makefile("rb")
inbox = f"_INBOX.{random.getrandbits(64)}"
server.sendall(f'CONNECT {{"verbose": false}}\r\nSUB {inbox} 1\r\n'.encode())

def call(subject, **request):
    body = json.dumps(request) if request else ""
    server.sendall(f"PUB $JS.API.STREAM.{subject}.labrys {inbox} {len(body)}\r\n{body}\r\n".encode())
    next(line for line in lines if line.startswith(b"MSG "))
    reply = json.loads(lines.readline())
    if "error" in reply:
        sys.exit(str(reply["error"]))
    return reply

if command == "step-down":
    call("LEADER.STEPDOWN")
else:
    # One change at a time: removing a second peer before the first replacement has caught up may lose data.
    followers = call("INFO")["cluster"]["replicas"]
    if not all(follower["current"] for follower in followers):
        sys.exit("a follower is behind")
    call("PEER.REMOVE", peer=random.choice(followers)["name"])
