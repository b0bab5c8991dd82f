"""Usage: members.py ADDRESS MEMBERS DATA COMMAND [ARGUMENT…]. Adapts etcd's membership API to Labrys's membership faults.

Labrys starts a node under a new ID and then adds it. etcd chooses the ID itself, and a node must be added before it starts. So here a voter's
ID is derived from its node and etcd's ID, a newcomer's is always NEW (etcd allows one learner at a time), and `join` waits until its node has been added.
"""
# This runs hundreds of times in a test, and importing `http.client`, `json` or `os` would take most of that time.
import _json, _socket, posix, sys, time

NEW = 10**6
address, initial, data, command, *arguments = sys.argv[1:]
names = {url: name for name, url in (member.split("=") for member in initial.split(","))}

class JsonOptions:
    """The defaults of `json.JSONDecoder`."""
    strict, object_hook, object_pairs_hook = True, None, None
    parse_int, parse_float, parse_constant = int, float, float

def from_json(text):
    try:
        return _json.make_scanner(JsonOptions)(text, 0)[0]
    except Exception:
        # The scanner needs `json` to raise a ValueError, e.g. for a reply that was cut off.
        import json
        return json.loads(text)

def to_json(value):
    if isinstance(value, dict):
        return "{" + ", ".join(f"{to_json(key)}: {to_json(item)}" for key, item in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(to_json, value)) + "]"
    if isinstance(value, str):
        return _json.encode_basestring_ascii(value)
    return "null" if value is None else str(value).lower()

def peer_url(host):
    return f"http://{host}:2380"

def host_of(url):
    return url.split("/")[2].split(":")[0]

def call(path, host=address, **request):
    body, connection = to_json(request), _socket.socket()
    try:
        connection.settimeout(1)
        connection.connect((host.encode(), 2379))
        connection.sendall(f"POST /v3/{path} HTTP/1.0\r\nHost: {host}\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
        head, _, reply = b"".join(iter(lambda: connection.recv(65536), b"")).decode().partition("\r\n\r\n")
    finally:
        connection.close()
    if not head.startswith("HTTP/1.0 200"):
        raise OSError(reply)
    return from_json(reply)

def members(host=address):
    """Returns etcd's members by their IDs in Labrys."""
    listed = call("cluster/member/list", host)["members"]
    voter_id = lambda member: int(member["ID"]) % 9973 * 100 + int(names[member["peerURLs"][0]][1:])
    return {NEW if member.get("isLearner") else voter_id(member): member for member in listed}

def has_log():
    return posix.access(f"{data}/member/wal", posix.F_OK)

def list_members():
    listed, status = members(), call("maintenance/status")
    ids = {member["ID"]: number for number, member in listed.items()}
    return {
        "node": ids[status["header"]["member_id"]], "leader": ids.get(status.get("leader")),
        "members": [{"id": number, "address": host_of(member["peerURLs"][0]), "role": "learner" if number == NEW else "voter"}
                    for number, member in sorted(listed.items())],
        "joint": False, "index": int(status["raftAppliedIndex"]), "committed": True, "last_id": NEW - 1,
    }

def join(line):
    """Runs etcd as a new member. Until it has a log, a failure only means that it could not reach a peer that knows it, so it is retried."""
    import signal, subprocess
    while not has_log():
        for url in names:
            try:
                listed = members(host_of(url))
            except (OSError, ValueError):
                continue
            if NEW in listed and listed[NEW]["peerURLs"] == [peer_url(address)]:
                cluster = ",".join(f"{names[url]}={url}" for member in listed.values() for url in member["peerURLs"])
                status = subprocess.call([*line, f"--initial-cluster={cluster}", "--initial-cluster-state=existing"])
                if status < 0:
                    signal.raise_signal(-status)
                # etcd exits with 1 if it cannot reach its peers. A panic has another status, and is a crash.
                if has_log() or status not in (0, 1):
                    sys.exit(status)
        time.sleep(0.1)
    posix.execv(line[0], line)

def change(action, number):
    if action == "demote":
        sys.exit("etcd cannot demote a voter")
    if action == "transfer":
        call("maintenance/transfer-leadership", targetID=members()[number]["ID"])
    else:
        call(f"cluster/member/{action}", ID=members()[number]["ID"])

if command == "join":
    join(arguments)
try:
    if command == "list":
        print(to_json(list_members()))
    elif command == "identify":
        print(to_json({"id": NEW if not has_log() or call("maintenance/status").get("isLearner") else list_members()["node"]}))
    elif command == "add":
        call("cluster/member/add", peerURLs=[peer_url(arguments[0])], isLearner=True)
    elif "=" in command:
        for action, numbers in (word.split("=") for word in [command, *arguments]):
            for number in numbers.split(","):
                change(action, int(number))
    else:
        change(command, int(arguments[0]))
except (OSError, ValueError, KeyError) as error:
    sys.exit(f"{command}: {error!r}")
