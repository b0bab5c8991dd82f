"""Usage: admin.py ADDRESS:PORT COMMAND. Runs a maintenance command on one etcd node. The nemesis uses these commands as faults."""
import json, sys
from urllib.request import ProxyHandler, build_opener

node, command = sys.argv[1:]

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
else:
    sys.exit(f"unknown command {command}")
