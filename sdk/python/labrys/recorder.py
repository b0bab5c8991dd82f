"""Records the operations of a test for `labrys check`. See docs/recording.md."""

from __future__ import annotations

import itertools
import json
import os
import threading
import time
import weakref

TYPE_CHECKING = False  # Importing `typing` would slow down the start of every client and model.
if TYPE_CHECKING:
    from typing import Any

_RESERVED = frozenset("index time_ns process kind f key value error".split())


class History:
    """Records operations to a new file. Events are written unbuffered, so a process crash loses none."""

    def __init__(self, path: str | os.PathLike[str]) -> None:
        self.path = os.path.abspath(path)
        self._file = open(path, "wb", buffering=0)
        weakref.finalize(self, self._file.close)
        self._lock = threading.Lock()
        self._start = time.monotonic_ns()
        self._new_processes = itertools.count()
        self._thread = _Thread()

    def operation(self, f: str, key: Any = None, value: Any = None, **fields: Any) -> Operation:
        """Returns a context manager that records one operation. If its block raises, the outcome is unknown."""
        return Operation(self, f, key, value, fields)

    def _record(self, operation: Operation, kind: str, fields: dict[str, Any]) -> None:
        if not _RESERVED.isdisjoint(fields):
            raise TypeError(f"{sorted(_RESERVED.intersection(fields))} cannot be the names of extra fields")
        # Omit the value of a failure that has no error. Otherwise Labrys would read a failed cas as proof that its comparison was false.
        value = None if kind == "fail" and operation._error is None else operation.value
        event = {"process": operation._process, "kind": kind, "f": operation._f, "value": value, **fields}
        if operation._key is not None:
            event["key"] = operation._key
        if kind == "fail" and operation._error is not None:
            event["error"] = operation._error
        with self._lock:  # Keeps lines in event order.
            event["time_ns"] = time.monotonic_ns() - self._start
            self._file.write(_line(event))


def _line(event: dict[str, Any]) -> bytes:
    try:
        return json.dumps(event, allow_nan=False).encode() + b"\n"
    except (TypeError, ValueError) as error:
        hint = "Use None, bool, int, float, str, or lists of them, and for bytes value.decode()"
        raise TypeError(f"cannot record {event}: {error}. {hint}") from None


class _Thread(threading.local):
    """The process IDs that the current thread can reuse. There is at most one, unless the thread runs asynchronous tasks."""

    def __init__(self) -> None:
        self.free: list[int] = []


class Operation:
    """An in-flight operation. Set `value` to record a result other than the argument, and `op[name]` to add an extra field."""

    def __init__(self, history: History, f: str, key: Any, value: Any, fields: dict[str, Any]) -> None:
        self._history, self._f, self._key, self.value, self._fields = history, f, key, value, fields
        self._outcome = "ok"
        self._error: Any = None
        self._result_fields: dict[str, Any] = {}

    def __setitem__(self, name: str, value: Any) -> None:
        self._result_fields[name] = value

    def fail(self, error: Any = None) -> None:
        """Records that the operation did not take effect and never will. `error` says why, e.g. "precondition-failed"."""
        self._outcome, self._error = "fail", error

    def unknown(self) -> None:
        """Records that the operation may have taken effect or may do so later, e.g. after a timeout."""
        self._outcome = "info"

    def __enter__(self) -> Operation:
        free = self._history._thread.free
        self._process = free.pop() if free else next(self._history._new_processes)
        self._history._record(self, "invoke", self._fields)
        return self

    def __exit__(self, exception_type: object, exception: BaseException | None, traceback: object) -> None:
        if exception is not None and self._outcome == "ok":
            self._outcome = "info"
        self._history._record(self, self._outcome, self._result_fields)
        if self._outcome != "info":  # After an unknown outcome, the thread continues as a new process.
            self._history._thread.free.append(self._process)
