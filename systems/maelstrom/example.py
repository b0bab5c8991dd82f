"""A node program for Maelstrom's lin-kv workload. The first node holds the data, and the others forward requests to it.

With LOCAL_READS=1, each of the other nodes answers reads from a local copy that reflects only the requests that it forwarded itself.
Such reads are not linearizable.
"""
import json, os, sys

values = {}


def send(destination, **body):
    print(json.dumps({"src": name, "dest": destination, "body": body}), flush=True)


def execute(request):
    key, kind = request["key"], request["type"]
    if kind != "write" and key not in values:
        return {"type": "error", "code": 20}
    if kind == "cas" and values[key] != request["from"]:
        return {"type": "error", "code": 22}
    if kind != "read":
        values[key] = request["value" if kind == "write" else "to"]
    return {"type": f"{kind}_ok", "value": values[key]}


for line in sys.stdin:
    message = json.loads(line)
    body, client = message["body"], message["body"].get("client", message["src"])
    if body["type"] == "init":
        name, first = body["node_id"], body["node_ids"][0]
        send(client, type="init_ok", in_reply_to=body["msg_id"])
    elif name == first or os.environ.get("LOCAL_READS") and body["type"] == "read":
        send(client, **execute(body), in_reply_to=body["msg_id"])
    else:
        execute(body)
        send(first, **body, client=client)
