"""Labrys client for node.py (docs/clients.md). It stays with a writer while that one answers. Any error after a write was sent leaves its outcome unknown."""
import json, random, sys
from http.client import HTTPConnection
import labrys

writers, port, consistency = sys.argv[1:]
writers = writers.split(",")
random.shuffle(writers)

def execute(op):
    level = "SNAPSHOT" if "snapshot" in consistency or op.f in ("read", "write", "cas") else "SERIALIZABLE_SNAPSHOT"
    for address in list(writers):
        writers.append(writers.pop(0))
        node = HTTPConnection(address, int(port), timeout=0.5)
        try:
            node.connect()
        except OSError:
            continue
        node.sock.settimeout(op.timeout)
        node.request("POST", "/", json.dumps([op.f, op.key, op.value, level]) + "\n")
        outcome, result = json.load(node.getresponse())
        if outcome == "elsewhere":
            continue
        if outcome == "info":
            raise RuntimeError(result)
        writers.insert(0, writers.pop())
        if outcome == "fail":
            raise labrys.Fail(result, node=address)
        return labrys.Result(result, node=address)
    raise labrys.Fail("no writer")

labrys.client(execute, reads=["read"])
