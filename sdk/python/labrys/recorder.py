"""Records the operations of a test for `labrys check`. See docs/recording.md."""

from __future__ import annotations

import errno
import json
import math
import os
import sys
import threading
import time
import weakref
import zlib

from . import parts

TYPE_CHECKING = False  # Importing `typing` would slow down the start of every client and model.
if TYPE_CHECKING:
    from types import FrameType
    from typing import IO, Any, NoReturn

_RESERVED = frozenset("index time_ns process kind f key value error labrys-history labrys-part".split())
_COUNTER_UPDATES = ("add", "increment", "incr", "decrement", "decr")
_MAX_DEPTH = 100
_UNSET: Any = object()
_quote = json.encoder.encode_basestring  # What `json.dumps` calls for a string, after it has built an encoder.
_VERSION = ',"labrys-history":2'
_histories: weakref.WeakSet[History] = weakref.WeakSet()
_histories_lock = threading.RLock()
_held_for_fork: list[History] = []


def encode(value: Any, depth: int = 0) -> str:
    """Returns `value` in the `jsonl` format of docs/formats.md. Raises `ValueError` if the format cannot hold it."""
    if depth > _MAX_DEPTH:
        raise ValueError("a value contains itself, or is nested too deeply")
    if value is None:
        return "null"
    if type(value) is int:
        return repr(value)
    if isinstance(value, str):
        value.encode()  # Fails for half of a surrogate pair.
        return _quote(value)
    if isinstance(value, (list, tuple)):
        return "[" + ",".join([encode(element, depth + 1) for element in value]) + "]"
    if isinstance(value, float) and not math.isfinite(value):
        return f'{{"$float":"{json.dumps(value)}"}}'
    if isinstance(value, (int, float)):
        return json.dumps(value)
    if isinstance(value, (set, frozenset)):
        return '{"$set":[' + ",".join(sorted(encode(element, depth + 1) for element in value)) + "]}"
    if isinstance(value, dict):
        entries = sorted((encode(key, depth + 1), encode(item, depth + 1)) for key, item in value.items())
        if all(key.startswith('"') and not key.startswith('"$') for key, _ in entries):
            return "{" + ",".join(f"{key}:{item}" for key, item in entries) + "}"
        return '{"$map":[' + ",".join(f"[{key},{item}]" for key, item in entries) + "]}"
    hint = "Use None, bool, int, float, str, list, set or dict, and for bytes value.decode() or value.hex()"
    raise ValueError(f"{value!r:.100} has the type {type(value).__name__}. {hint}")


def encode_fields(fields: dict[str, Any]) -> str:
    """Returns extra fields as members of an event, each after a comma. Raises `ValueError` as `encode` does, or for a reserved name."""
    for name in fields:
        if not isinstance(name, str) or name in _RESERVED or name.startswith("$"):
            raise ValueError(f"{name!r} cannot be the name of an extra field")
    return "".join(f",{encode(name)}:{encode(fields[name])}" for name in sorted(fields))


class History:
    """Records operations to a file. Events are written at once, so a process crash loses none.

    The first recorder of a test run replaces the file. Each further one adds a separate part, whose number is `part`. Threads and forked
    processes can share a recorder. The workers of `multiprocessing` also share one that a module creates at its top level.

    What cannot be recorded raises `TypeError`. It also marks the file as incomplete, in case the test catches that exception.
    """

    def __init__(self, path: str | os.PathLike[str]) -> None:
        self.path = os.path.abspath(path)
        variable = _variable_of_statement(sys._getframe(1))
        if variable in os.environ and _is_worker() and self._join(*json.loads(os.environ[variable])):
            return
        paths = [self.path]
        files = [open(path, "ab", buffering=0)]
        self.part = parts.begin(os.path.realpath(path))
        if "LABRYS_HISTORIES" in os.environ:  # Labrys runs this test, and checks the copy.
            paths.append(os.path.join(os.environ["LABRYS_HISTORIES"], f"history-{os.urandom(6).hex()}.jsonl"))
            files.append(open(paths[-1], "xb", buffering=0))
        if not variable:
            self._begin(files, _Counters(), time.monotonic_ns())
            return
        import tempfile

        counters: Any = tempfile.NamedTemporaryFile(prefix="labrys-counters-", buffering=0)
        self._begin(files, _SharedCounters(counters), time.monotonic_ns())
        os.environ[variable] = json.dumps([paths, counters.name, self.part, self._start])

    def _join(self, paths: list[str], counters: str, part: int, start_ns: int) -> bool:
        """Continues the part of the parent process. Returns false if that is in another file, or has ended."""
        if paths[0] != self.path or not os.path.exists(counters):
            return False
        self.part = part
        self._begin([open(path, "ab", buffering=0) for path in paths], _SharedCounters(open(counters, "r+b", buffering=0)), start_ns)
        return True

    def _begin(self, files: list[IO[bytes]], counters: _Counters, start_ns: int) -> None:
        self._files = files
        for file in files:
            weakref.finalize(self, file.close)
        self._counters = counters
        self._lock = threading.RLock()
        self._start = start_ns
        self._has_events = False
        self._has_numbered_processes = False
        self._has_named_processes = False
        self._thread = _Thread()
        with _histories_lock:
            _histories.add(self)

    def operation(self, f: str, key: Any = None, value: Any = None, *, process: int | str | None = None, **fields: Any) -> Operation:
        """Records the invocation of `f`, and returns a context manager that records its completion.

        If the block raises, the outcome is unknown. `process` names the client; by default, Labrys assigns numbers.
        """
        return Operation(_Call(self, f, key, value, process, fields))

    def _assign(self, named: int | str | None) -> int | str:
        with self._lock:
            self._has_named_processes |= named is not None
            self._has_numbered_processes |= named is None
            if self._has_named_processes and self._has_numbered_processes:
                raise ValueError("either every operation names its process, or none does")
            if named is not None:
                return named
            if self._thread.free:
                return self._thread.free.pop()
            with self._counters as counters:
                return counters.take(_Counters.CLIENTS)

    def _write(self, members: str) -> None:
        with self._lock, self._counters as counters:  # Keeps lines in event order.
            part = f',"labrys-part":{self.part}' if self.part > 1 else ""
            is_first = not self._has_events and counters.take(_Counters.WRITERS) == 0
            self._has_events = True
            line = f'{{"time_ns":{time.monotonic_ns() - self._start},{members}{part}{_VERSION if is_first else ""}}}\n'.encode()
            for file in self._files:
                written = file.write(line)
                while written < len(line):
                    written += file.write(line[written:])


def _variable_of_statement(caller: FrameType) -> str:
    """Names the variable that tells workers about the recorder of a module's top-level statement. Returns "" if there can be none.

    Unless `multiprocessing` forks a worker directly, the worker imports the module again, and so repeats that statement.
    """
    if caller.f_code.co_name != "<module>" or "multiprocessing" not in sys.modules or os.name != "posix":
        return ""
    # With the prefix `LABRYS_`, it would reach simulated runs, and make each differ.
    return f"_LABRYS_RECORDER_{zlib.crc32(os.fsencode(os.path.abspath(caller.f_code.co_filename)))}_{caller.f_lineno}"


def _is_worker() -> bool:
    """Returns whether `multiprocessing` has started this process."""
    module = sys.modules.get("multiprocessing.process")
    # A worker has no parent yet while it imports the main module.
    return module is not None and (module.parent_process() is not None or hasattr(module.current_process(), "_inheriting"))


class _HistoryOfTest(History):
    """The history of a cluster test. All its processes append to one file, however they were started."""

    def __init__(self) -> None:
        name = os.path.join(os.environ["LABRYS_HISTORIES"], "history-of-test")
        self.path, self.part = name + ".jsonl", 1
        counters = open(os.open(name + ".counters", os.O_RDWR | os.O_CREAT, 0o666), "r+b", buffering=0)
        self._begin([open(self.path, "ab", buffering=0)], _SharedCounters(counters), 0)

    def __reduce__(self) -> tuple[Any, ...]:
        return history_of_test, ()


_history_of_test: History | None = None


def history_of_test() -> History:
    """Returns the recorder of the cluster test to which this process belongs."""
    global _history_of_test
    with _histories_lock:
        if _history_of_test is None:
            _history_of_test = _HistoryOfTest()
        return _history_of_test


class _Counters:
    """The counters of a history that one process records. Use them in a `with` block, and under the history's lock."""

    CLIENTS = 0
    WRITERS = 1  # The processes that have written an event.

    def __init__(self) -> None:
        self._counts = [0, 0]

    def __enter__(self) -> _Counters:
        return self

    def __exit__(self, *_: object) -> None:
        pass

    def take(self, counter: int) -> int:
        """Increments a counter, and returns what it was before."""
        self._counts[counter] += 1
        return self._counts[counter] - 1

    def shared(self) -> _Counters:
        """Returns the same counts in a form that a forked process shares."""
        import tempfile

        file = tempfile.TemporaryFile(buffering=0)
        file.write(b"".join(count.to_bytes(8, "big") for count in self._counts))
        return _SharedCounters(file)


class _SharedCounters(_Counters):
    """Counters in a file, which a `with` block locks against other processes. The lock ends with its process."""

    def __init__(self, file: IO[bytes]) -> None:
        import fcntl

        self._fcntl = fcntl
        self._descriptor = file.fileno()
        weakref.finalize(self, file.close).atexit = False

    def __enter__(self) -> _Counters:
        while True:
            try:
                self._fcntl.lockf(self._descriptor, self._fcntl.LOCK_EX)
                return self
            except OSError as error:
                # The kernel ignores threads, so it sees a deadlock if two processes use two histories.
                if error.errno != errno.EDEADLK:
                    raise

    def __exit__(self, *_: object) -> None:
        self._fcntl.lockf(self._descriptor, self._fcntl.LOCK_UN)

    def take(self, counter: int) -> int:
        count = int.from_bytes(os.pread(self._descriptor, 8, 8 * counter), "big")
        os.pwrite(self._descriptor, (count + 1).to_bytes(8, "big"), 8 * counter)
        return count

    def shared(self) -> _Counters:
        return self


def _prepare_fork() -> None:
    """Takes all locks, because a thread that held one would not exist in the child."""
    _histories_lock.acquire()
    for history in list(_histories):
        history._lock.acquire()
        _held_for_fork.append(history)
        history._counters = history._counters.shared()


def _resume_parent() -> None:
    while _held_for_fork:
        _held_for_fork.pop()._lock.release()
    _histories_lock.release()


def _resume_child() -> None:
    for history in _held_for_fork:
        history._thread = _Thread()  # The parent goes on to use its idle process IDs.
    _resume_parent()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_prepare_fork, after_in_parent=_resume_parent, after_in_child=_resume_child)


class _Thread(threading.local):
    """The process IDs that the current thread can reuse. There is at most one, unless the thread runs asynchronous tasks."""

    def __init__(self) -> None:
        self.free: list[int] = []


class Operation:
    """An in-flight operation. Set `result` to record its result, and `op[name]` to add an extra field to the result.

    Without a result, the argument is recorded again. As in Jepsen's histories, `value` is the argument at first, and then the result.
    """

    __slots__ = ("_call",)
    _call: _Call

    def __init__(self, call: _Call) -> None:
        object.__setattr__(self, "_call", call)

    @property
    def result(self) -> Any:
        call = self._call
        return call.argument if call.result is _UNSET else call.result

    def __setattr__(self, name: str, value: Any) -> None:
        call = self._call
        if name not in ("result", "value"):
            call.refuse(f"an operation has no attribute {name!r}. Set op.result, or an extra field with op[{name!r}] = …")
        call.expect_open()
        call.result = value

    value = result

    def __setitem__(self, name: str, value: Any) -> None:
        self._call.expect_open()
        self._call.result_fields[name] = value

    def fail(self, error: Any = None) -> None:
        """Records that the operation did not take effect and never will. `error` says why, e.g. "precondition-failed"."""
        self._call.decide("fail", error)

    def unknown(self, error: Any = None) -> None:
        """Records that the operation may have taken effect or may do so later, e.g. after a timeout."""
        self._call.decide("info", error)

    def __enter__(self) -> Operation:
        call = self._call
        if call.is_open or call.process is None:
            call.refuse("it already has an outcome")
        call.is_open = True
        return self

    def __exit__(self, exception_type: object, exception: BaseException | None, traceback: object) -> None:
        self._call.complete(exception)


class _Call:
    """The state of an `Operation`. It is kept apart because that class intercepts assignments, which makes each take ten times as long."""

    __slots__ = "history f head argument result result_fields outcome error process free is_open".split()

    def __init__(self, history: History, f: str, key: Any, value: Any, process: int | str | None, fields: dict[str, Any]) -> None:
        self.history, self.f, self.argument = history, f, value
        self.is_open = False
        self.result, self.outcome, self.error = _UNSET, "ok", None
        self.result_fields: dict[str, Any] = {}
        self.free = history._thread.free if process is None else []
        try:
            self.process = history._assign(process)
            self.head = f'"process":{encode(self.process)},"f":{encode(f)}' + ("" if key is None else f',"key":{encode(key)}')
        except ValueError as error:
            self.refuse(str(error))
        self.record("invoke", value, fields)

    def decide(self, outcome: str, error: Any) -> None:
        self.expect_open()
        if self.outcome != "ok":
            self.refuse("it already has an outcome")
        self.outcome, self.error = outcome, error

    def complete(self, exception: BaseException | None) -> None:
        process, self.process, self.is_open = self.process, None, False
        value = self.result
        if self.outcome != "ok" and value is not _UNSET:
            self.refuse("only a successful operation has a result. Put it into the error, or into an extra field")
        if exception is not None and self.outcome == "ok":
            self.outcome, self.error = "info", exception
        if value is _UNSET:
            value = self.argument if self.outcome == "ok" else None
        elif type(value) is int and str(self.f).lower() in _COUNTER_UPDATES and "result" not in self.result_fields:
            # In `value`, a total that equals the argument would pass for no result.
            self.result_fields["result"], value = value, None
        self.record(self.outcome, value, self.result_fields)
        if self.outcome != "info":  # After an unknown outcome, the thread continues as a new process.
            self.free.append(process)

    def record(self, kind: str, value: Any, fields: dict[str, Any]) -> None:
        error = self.error
        if isinstance(error, BaseException):
            error = f"{type(error).__name__}: {error}".encode(errors="backslashreplace").decode()
        try:
            members = f'"kind":"{kind}",{self.head},"value":{encode(value)}'
            if error is not None:
                members += f',"error":{encode(error)}'
            if fields:
                members += encode_fields(fields)
        except ValueError as problem:
            self.refuse(str(problem))
        self.history._write(members)

    def expect_open(self) -> None:
        if not self.is_open:
            self.refuse("it was changed outside its `with` block")

    def refuse(self, problem: str) -> NoReturn:
        message = f"cannot record {self.f}: {problem}".encode(errors="backslashreplace").decode()
        self.history._write(f'"$lost":{encode(message)}')
        raise TypeError(message) from None
