"""Serves an embedded store over TCP, one operation at a time. The program's first arguments are an address and a port."""

import contextlib
import json
import os
import socketserver
import sys
import threading


def serve(execute):
    """Answers requests with `execute(f, key, value)`. After five failed updates in a row, the program starts anew, to reopen its store."""
    lock, failures = threading.Lock(), 0

    def answer(f, key, value):
        nonlocal failures
        try:
            result = execute(f, str(key), value)
        except Exception as error:  # noqa: BLE001
            print(f, key, value, "failed:", repr(error), file=sys.stderr, flush=True)
            failures += f != "read"
            if failures == 5:
                os.execv(sys.executable, sys.orig_argv)
            return "info", repr(error)
        if f != "read":
            failures = 0
        return "ok", result

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            with contextlib.suppress(OSError):
                line = self.rfile.readline()
                if line.endswith(b"\n"):
                    with lock:
                        reply = answer(*json.loads(line))
                    self.wfile.write(json.dumps(reply).encode() + b"\n")

    class Server(socketserver.ThreadingTCPServer):
        allow_reuse_address = daemon_threads = True
        request_queue_size = 128

    Server((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
