"""Translates the operations of Labrys to the requests of Maelstrom's lin-kv, txn-* and unique-ids workloads."""
import itertools, json, socket, sys

address, port = sys.argv[1:]
KEY_DOES_NOT_EXIST, PRECONDITION_FAILED = 20, 22
# Maelstrom's protocol defines these errors to mean that the operation had no effect.
DEFINITE_ERRORS = {1, 10, 11, 12, 14, 20, 21, 22, 30}


def request(f, key, value):
    if f == "cas":
        return {"type": "cas", "key": key, "from": value[0], "to": value[1]}
    bodies = {"read": {"key": key}, "write": {"key": key, "value": value}, "txn": {"txn": value}, "generate": {}}
    return {"type": f, **bodies[f]}


def completion(f, reply):
    if reply["type"] != "error":
        field = {"read": "value", "txn": "txn", "generate": "id"}.get(f)
        if reply["type"] != f"{f}_ok":
            raise KeyError(f"{f}_ok")
        return {"type": "ok", "value": reply[field]} if field else {"type": "ok"}
    code = reply["code"]
    if code == KEY_DOES_NOT_EXIST and f == "read":
        return {"type": "ok", "value": None}
    if code in (KEY_DOES_NOT_EXIST, PRECONDITION_FAILED) and f == "cas":
        return {"type": "fail", "error": "precondition-failed"}
    return {"type": "fail" if code in DEFINITE_ERRORS else "info", "error": f"{code} {reply.get('text', '')}"}


# As in Maelstrom, they start at 1: its library for Go takes 0 for no ID.
message_ids = itertools.count(1)
connection = None
for line in sys.stdin:
    op, is_sent = json.loads(line), False
    try:
        if connection is None:
            connection = socket.create_connection((address, int(port)), op["timeout_ms"] / 1000)
            replies = connection.makefile()
        connection.settimeout(op["timeout_ms"] / 1000)
        body = {**request(op["f"], op.get("key"), op["value"]), "msg_id": next(message_ids)}
        is_sent = True
        connection.sendall(json.dumps({"body": body}).encode() + b"\n")
        while (reply := json.loads(replies.readline())["body"]).get("in_reply_to") != body["msg_id"]:
            pass
        try:
            result = completion(op["f"], reply)
        except (KeyError, TypeError):
            result = {"type": "fail" if op["f"] == "read" else "info", "error": ["unreadable-reply", json.dumps(reply)[:200]]}
    except (OSError, ValueError) as error:
        result = {"type": "info" if is_sent and op["f"] != "read" else "fail", "error": repr(error)}
        connection = None
    print(json.dumps({"id": op["id"], **result}), flush=True)
