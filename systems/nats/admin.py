"""Usage: admin.py ADDRESS:PORT COMMAND. Makes the stream's leader step down (`step-down`), or replaces one of its followers (`replace-peer`).

`lead` makes the server at that address the leader, and `poke` makes it send a request to the other servers.
`prepare WORKLOAD REPLICAS` creates the stream, unless a built-in workload will.
Application faults run this script. They run without the driver, so it speaks the NATS protocol directly.
"""
import json, random, socket, sys, time

node, command, *arguments = sys.argv[1:]
if command == "prepare" and arguments[0] not in ("", "none"):
    sys.exit()
server = socket.create_connection(node.split(":"), 1)
lines = server.makefile("rb")
name = json.loads(lines.readline()[len("INFO "):])["server_name"]
inbox = f"_INBOX.{random.getrandbits(64)}"
server.sendall(b'CONNECT {"verbose": false}\r\n')
if command == "poke":
    # Before any subscription, which would be announced on the routes that carry messages.
    server.sendall(f"PUB $JS.API.STREAM.INFO.labrys {inbox} 0\r\n\r\nPING\r\n".encode())
    lines.readline()
    sys.exit()
server.sendall(f"SUB {inbox} 1\r\n".encode())

def call(subject, **request):
    body = json.dumps(request) if request else ""
    server.sendall(f"PUB $JS.API.STREAM.{subject}.labrys {inbox} {len(body)}\r\n{body}\r\n".encode())
    next(line for line in lines if line.startswith(b"MSG "))
    reply = json.loads(lines.readline())
    if "error" in reply:
        sys.exit(str(reply["error"]))
    return reply

if command == "prepare":
    # Until the servers have elected a leader, they refuse the request or do not answer it.
    for _ in range(60):
        try:
            call("CREATE", name="labrys", subjects=["labrys.>"], num_replicas=int(arguments[1]))
            break
        except (SystemExit, OSError):
            time.sleep(0.5)
            lines = server.makefile("rb")
    else:
        sys.exit("the servers did not create the stream")
elif command == "step-down":
    call("LEADER.STEPDOWN")
elif command == "lead":
    for _ in range(20):
        if call("INFO")["cluster"].get("leader") == name:
            sys.exit()
        call("LEADER.STEPDOWN", placement={"preferred": name})
        time.sleep(0.3)
    sys.exit("another server still leads")
else:
    # One change at a time: removing a second peer before the first replacement has caught up may lose data.
    followers = call("INFO")["cluster"]["replicas"]
    if not all(follower["current"] for follower in followers):
        sys.exit("a follower is behind")
    call("PEER.REMOVE", peer=random.choice(followers)["name"])
