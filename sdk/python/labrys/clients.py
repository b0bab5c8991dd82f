"""Turns a function into a client program. See docs/clients.md."""

from __future__ import annotations

import json
import os
import struct
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any, Callable, Collection


class Request:
    """An operation to execute. `request[name]` is an extra field."""

    def __init__(self, record: dict[str, Any]) -> None:
        self.f: str = record["f"]
        self.key: Any = record.get("key")
        self.value: Any = record["value"]
        self.fields: dict[str, Any] = record.get("fields", {})
        self.process: int = record["process"]
        self.timeout: float = record["timeout_ms"] / 1000

    def __getitem__(self, name: str) -> Any:
        return self.fields[name]


class Result:
    """A result with extra fields: `return Result(value, etag=etag)`. The field `node` names the node that served the operation."""

    def __init__(self, value: Any = None, **fields: Any) -> None:
        self.value, self.fields = value, fields


class Fail(Exception):
    """Raise this only if the operation did not take effect and never will: `raise Fail("precondition-failed")`."""

    def __init__(self, error: Any, **fields: Any) -> None:
        super().__init__(error)
        self.error, self.fields = error, fields


def _place_of_bug(error: Exception) -> str | None:
    """Returns `file:line` if `error` is a programming error of the client, or a reply that it could not parse; None for a library's error."""
    is_unparsed = isinstance(error, (ValueError, struct.error)) and not isinstance(error, OSError)
    if not (is_unparsed or isinstance(error, (LookupError, TypeError, NameError, AttributeError))):
        return None
    frame, line, entry = None, 0, error.__traceback__
    while entry is not None:
        if entry.tb_frame.f_globals.get("__package__") != "json":
            frame, line = entry.tb_frame, entry.tb_lineno
        entry = entry.tb_next
    if frame is None:
        return None
    file = frame.f_code.co_filename
    is_beside_main = file.endswith(".py") and os.path.dirname(os.path.realpath(file)) == os.path.dirname(os.path.realpath(sys.argv[0]))
    return f"{os.path.basename(file)}:{line}" if is_beside_main or frame.f_globals.get("__name__") in ("__main__", __name__) else None


def client(execute: Callable[[Request], Any], reads: Collection[str] = ()) -> None:
    """Answers each operation with the result of `execute`, until standard input ends.

    An exception other than `Fail` makes the outcome unknown. For the functions in `reads`, which change nothing, it counts as a failure.
    A programming error in the client's own files, such as a `KeyError`, also makes the verdict unknown, because it may hide a violation. So
    does a `ValueError`, which a corrupt or empty reply causes. If an empty read means that the connection was closed, raise `ConnectionError`.
    """
    replies = os.fdopen(os.dup(1), "w")
    os.dup2(2, 1)  # Whatever `execute` prints goes to clients.log.
    reads = {reads} if isinstance(reads, str) else set(reads)
    logged: set[type] = set()
    for line in sys.stdin:
        record = json.loads(line)
        try:
            result = execute(Request(record))
            result = result if isinstance(result, Result) else Result(result)
            reply = {"type": "ok", "value": result.value, "fields": result.fields}
        except Fail as failure:
            reply = {"type": "fail", "error": failure.error, "fields": failure.fields}
        except Exception as error:
            reply = {"type": "fail" if record["f"] in reads else "info", "error": f"{type(error).__name__}: {error}"}
            if place := _place_of_bug(error):
                reply["error"] = ["client-bug", f"{reply['error']} at {place}"]
            if type(error) not in logged:
                logged.add(type(error))
                sys.excepthook(type(error), error, error.__traceback__)
        print(json.dumps({"id": record["id"], **reply}, allow_nan=False), file=replies, flush=True)
