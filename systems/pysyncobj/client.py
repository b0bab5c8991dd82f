"""Labrys client for node.py (docs/clients.md). Any error after a write was sent leaves its outcome unknown."""
import json, sys
from http.client import HTTPConnection
import labrys

def execute(op):
    node = HTTPConnection(sys.argv[1], int(sys.argv[2]), timeout=op.timeout)
    try:
        node.connect()
    except OSError as error:
        raise labrys.Fail(str(error))
    node.request("POST", "/", json.dumps([op.f, op.key, op.value]))
    response = node.getresponse()
    if response.status != 200:
        raise RuntimeError(f"PySyncObj's error {response.read().decode()}")
    result = json.load(response)
    if op.f == "cas" and not result:
        raise labrys.Fail("precondition-failed")
    return result if op.f == "read" else op.value

labrys.client(execute, reads=["read"])
