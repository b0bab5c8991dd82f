"""Labrys client for server.py (docs/clients.md). Any error after a write was sent leaves its outcome unknown."""

import json
import socket
import sys

import labrys


def execute(op):
    try:
        node = socket.create_connection((sys.argv[1], int(sys.argv[2])), op.timeout)
    except OSError as error:
        raise labrys.Fail("no connection") from error
    with node:
        node.sendall(json.dumps([op.f, op.key, op.value]).encode() + b"\n")
        line = node.makefile().readline()
    if not line.endswith("\n"):
        raise ConnectionError
    outcome, result = json.loads(line)
    if outcome != "ok":
        raise RuntimeError(result)
    return result


labrys.client(execute, reads=["read"])
