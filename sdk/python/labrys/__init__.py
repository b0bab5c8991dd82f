"""Records the operations of a test for `labrys check`. See docs/recording.md."""

import itertools
import json
import threading
import time
import weakref


class History:
    """Records operations to a new file. Events are written unbuffered, so a process crash loses none."""

    def __init__(self, path):
        self._file = open(path, "wb", buffering=0)
        weakref.finalize(self, self._file.close)
        self._lock = threading.Lock()
        self._start = time.monotonic_ns()
        self._new_processes = itertools.count()
        self._thread = _Thread()

    def operation(self, f, key=None, value=None):
        """Returns a context manager that records one operation. If its block raises, the outcome is unknown."""
        return Operation(self, f, key, value)

    def _record(self, operation, kind):
        # With its value, a failed cas would be read as a mismatch.
        value = None if kind == "fail" else operation.value
        event = {"process": operation._process, "kind": kind, "f": operation._f, "value": value}
        if operation._key is not None:
            event["key"] = operation._key
        with self._lock:  # Keeps lines in event order.
            event["time_ns"] = time.monotonic_ns() - self._start
            self._file.write(_line(event))


def _line(event):
    try:
        return json.dumps(event, allow_nan=False).encode() + b"\n"
    except (TypeError, ValueError) as error:
        hint = "Use None, bool, int, float, str, or lists of them, and for bytes value.decode()"
        raise TypeError(f"cannot record {event}: {error}. {hint}") from None


class _Thread(threading.local):
    """Idle process IDs of the current thread: at most one, unless the thread runs asynchronous tasks."""

    def __init__(self):
        self.free = []


class Operation:
    """An in-flight operation. Set `value` to record a result other than the argument."""

    def __init__(self, history, f, key, value):
        self._history, self._f, self._key, self.value = history, f, key, value
        self._outcome = "ok"

    def fail(self):
        """Records that the operation did not take effect and never will."""
        self._outcome = "fail"

    def unknown(self):
        """Records that the operation may have taken effect or may do so later, e.g. after a timeout."""
        self._outcome = "info"

    def __enter__(self):
        free = self._history._thread.free
        self._process = free.pop() if free else next(self._history._new_processes)
        self._history._record(self, "invoke")
        return self

    def __exit__(self, exception_type, exception, traceback):
        if exception is not None and self._outcome == "ok":
            self._outcome = "info"
        self._history._record(self, self._outcome)
        if self._outcome != "info":  # After an unknown outcome, the thread continues as a new process.
            self._history._thread.free.append(self._process)
