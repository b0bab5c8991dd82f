"""Initializes Vault, and creates the client's token and its secrets engine. Arguments: the first node, the number of nodes, and a file for the unseal key."""
import json, sys, time
from urllib.request import Request, urlopen

host, nodes, key_file = sys.argv[1:]
token = ""

def call(path, body=None):
    while True:
        try:
            request = Request(f"http://{host}/v1/{path}", body and json.dumps(body).encode(), {"X-Vault-Token": token})
            return json.loads(urlopen(request).read() or "null")
        except OSError as error:
            print(path, error, flush=True)
            time.sleep(0.5)

secrets = call("sys/init", {"secret_shares": 1, "secret_threshold": 1})
token = secrets["root_token"]
with open(key_file, "w") as file:
    json.dump({"key": secrets["keys"][0]}, file)
call("sys/storage/raft/autopilot/configuration", {"server_stabilization_time": "1s"})
call("auth/token/create-orphan", {"id": "labrys", "policies": ["root"]})
call("sys/mounts/secret", {"type": "kv", "options": {"version": "2"}})
while sum(server["voter"] for server in call("sys/storage/raft/configuration")["data"]["config"]["servers"]) < int(nodes):
    time.sleep(0.5)
