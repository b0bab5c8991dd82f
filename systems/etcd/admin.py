"""Usage: admin.py ADDRESS:PORT COMMAND. Runs a maintenance command on one etcd node. The nemesis uses these commands as faults."""
import json, random, sys
from urllib.request import ProxyHandler, build_opener

node, command = sys.argv[1:]
# Peer URL of the learner that `toggle-learner` adds. Nothing listens on this port, so the leader keeps trying to reach the learner.
LEARNER = "http://127.0.0.1:1"

def post(path, **request):
    return build_opener(ProxyHandler({})).open(f"http://{node}/v3/{path}", json.dumps(request).encode(), 2).read()

def call(path, **request):
    return json.loads(post(path, **request))

if command == "snapshot":
    print(len(post("maintenance/snapshot")), "bytes")
elif command == "defrag":
    call("maintenance/defragment")
elif command == "compact":
    call("kv/compaction", revision=call("maintenance/status")["header"]["revision"], physical=True)
elif command == "move-leader":
    reply = call("cluster/member/list")
    others = [member["ID"] for member in reply["members"] if member["ID"] != reply["header"]["member_id"] and not member.get("isLearner")]
    call("maintenance/transfer-leadership", targetID=random.choice(others))
elif command == "toggle-learner":
    learners = [member["ID"] for member in call("cluster/member/list")["members"] if member.get("isLearner")]
    if learners:
        call("cluster/member/remove", ID=learners[0])
    else:
        call("cluster/member/add", peerURLs=[LEARNER], isLearner=True)
else:
    sys.exit(f"unknown command {command}")
