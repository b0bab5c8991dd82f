"""Runs a Python function as a fault, by speaking the protocol of docs/control.md for it.

Labrys starts it as `python3 -m labrys.faults FILE`, once for each fault.
"""

from __future__ import annotations

import importlib.util
import inspect
import json
import os
import random
import signal
import sys
import threading
import traceback
from typing import IO, Any, Callable

from .cluster import Cluster, Decline, Node, Unavailable


class _Host:
    def __init__(self, path: str, requests: IO[str], replies: IO[str]) -> None:
        self._path = path
        self._requests = requests
        self._replies = replies
        self._lock = threading.Lock()

    def _send(self, message: dict[str, Any]) -> None:
        self._replies.write(json.dumps(message) + "\n")
        self._replies.flush()

    def _receive(self) -> dict[str, Any]:
        line = self._requests.readline()
        if not line:  # The run has ended.
            os._exit(0)
        message: dict[str, Any] = json.loads(line)
        return message

    def _exchange(self, call: dict[str, Any]) -> dict[str, Any]:
        with self._lock:  # The fault may have threads.
            self._send(call)
            return self._receive()

    def serve(self) -> None:
        steps = {"hello": self._hello, "begin": self._begin, "end": self._end}
        while True:
            request = self._receive()
            try:
                response = steps[request["request"]](request)
            except Decline as decline:
                response = {"outcome": "declined", "reason": str(decline) or "it gave no reason"}
            except Unavailable as error:
                response = {"outcome": "gave-up", "error": _describe(error)}
            except (Exception, SystemExit) as error:  # noqa: BLE001 (Labrys reports it)
                response = {"outcome": "error", "error": _describe(error)}
            self._send(response)

    def _hello(self, request: dict[str, Any]) -> dict[str, Any]:
        name = request["fault"].replace("-", "_")
        function = getattr(_load(self._path), name, None)
        if not callable(function):
            return _mistake(f"the file has no function `{name}(cluster, random)`")
        if inspect.isgeneratorfunction(function) or inspect.iscoroutinefunction(function):
            return _mistake(f"`{name}` must be a plain function. Register its end with `@cluster.on_end`, so that it can be retried")
        self._function: Callable[[Cluster, random.Random], object] = function
        self._cluster = Cluster(self._exchange, is_fault=True)
        return {"outcome": "done"}

    def _begin(self, request: dict[str, Any]) -> dict[str, Any]:
        cluster = self._cluster
        cluster.targets = [cluster[name] for name in request["targets"]]
        cluster._endings.clear()
        random.seed(request["seed"])  # In case the fault uses the module in place of its argument.
        result = self._function(cluster, random.Random(request["seed"]))
        nodes = [result] if isinstance(result, Node) else result
        if isinstance(nodes, (list, tuple, set)) and all(isinstance(node, Node) for node in nodes):
            return {"outcome": "done", "nodes": sorted({node.name for node in nodes})}
        if callable(result):
            return _mistake("it has returned a function. To end a fault, register that with `@cluster.on_end`")
        return {"outcome": "done", "result": None if result is None else str(result)}

    def _end(self, _: dict[str, Any]) -> dict[str, Any]:
        endings = self._cluster._endings
        while endings:
            endings[-1]()
            endings.pop()  # Only now, so that a retry goes on with the one that has failed.
        return {"outcome": "done"}


def _mistake(message: str) -> dict[str, Any]:
    return {"outcome": "error", "error": message}


def _describe(error: BaseException) -> str:
    """Returns a line about `error`, and then its traceback without the frames of this package."""
    described = traceback.TracebackException.from_exception(error)
    ours = (os.path.dirname(__file__), "<frozen ")
    described.stack[:] = [frame for frame in described.stack if not frame.filename.startswith(ours)]
    summary = f"{type(error).__name__}: {error}".splitlines()[0]
    return summary + "\n" + "".join(described.format()).rstrip()


def _load(path: str) -> object:
    # The name is not the file's, which may be that of a module that the file imports.
    spec = importlib.util.spec_from_file_location("labrys_fault", path)
    assert spec is not None and spec.loader is not None, "the name ends in .py"
    module = sys.modules[spec.name] = importlib.util.module_from_spec(spec)
    sys.path.insert(0, os.path.dirname(path))
    spec.loader.exec_module(module)
    return module


def main() -> None:
    requests = os.fdopen(os.dup(0))
    replies = os.fdopen(os.dup(1), "w")
    # Neither `print` nor a child process may reach the protocol.
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    os.dup2(2, 1)
    sys.stdout = sys.stderr
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Labrys handles Ctrl-C, and still ends the fault.
    _Host(sys.argv[1], requests, replies).serve()


if __name__ == "__main__":
    main()
