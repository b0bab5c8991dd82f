import json, sys
from urllib.request import urlopen
import labrys

def execute(op):
    body = json.dumps({"f": op.f, "item": op.key, "order": op.value, **op.fields}).encode()
    with urlopen(f"http://{sys.argv[1]}/", body, op.timeout) as response:
        reply = json.load(response)
    if "error" in reply:
        raise labrys.Fail(reply["error"])
    return labrys.Result(reply.get("orders"), node=reply["node"])

labrys.client(execute, reads=["orders"])
