"""Gives each recorder of a test run its own part of a file, in whichever process it is. See docs/recording.md.

A hidden file beside the history has a line for each part, which names the run of its recorder. The history is replaced once all those
runs have ended. The recorders for other languages use the same file.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import time

# A recorder holds the lock for some milliseconds. After 10 s, it must have been killed.
_LOCK_ATTEMPTS = 2000
_LOCK_PAUSE_S = 0.005

# Test runners set these for their tests, and so for all that a test starts.
_MARKS = ("PYTEST_CURRENT_TEST", "NODE_TEST_CONTEXT", "JEST_WORKER_ID", "VITEST")

_LOADED_AT = time.time()
_parts_of_device: dict[str, itertools.count[int]] = {}  # For pipes and the like, which keep nothing.


def begin(path: str) -> int:
    """Returns the number of a new part of the file at the real `path`. Empties the file if it is from an earlier run."""
    if not os.path.isfile(path):
        return next(_parts_of_device.setdefault(path, itertools.count(1)))
    run = this_run()
    directory, name = os.path.split(path)
    register = os.path.join(directory, f".{name}.parts")
    for _ in range(_LOCK_ATTEMPTS):
        try:
            os.mkdir(register + ".lock")
            break
        except FileExistsError:
            time.sleep(_LOCK_PAUSE_S)
    try:
        with open(register, "a+", encoding="utf-8") as file:
            file.seek(0)
            runs = file.read().splitlines()
            history = os.stat(path)
            # Workers that a daemon starts side by side have no run in common.
            has_changed_meanwhile = bool(runs and history.st_size) and _LOADED_AT < history.st_mtime <= time.time()
            if not (run in runs or has_changed_meanwhile or any(map(_is_running, set(runs)))):
                os.truncate(path, 0)
                file.truncate(0)
                runs = []
            file.write(run + "\n")
            return len(runs) + 1
    finally:
        with contextlib.suppress(FileNotFoundError):  # Another recorder has taken it for stale.
            os.rmdir(register + ".lock")


def this_run() -> str:
    """Names the test run to which this process belongs."""
    if os.environ.get("LABRYS_TEST_RUN"):
        return os.environ["LABRYS_TEST_RUN"]
    if "LABRYS_HISTORIES" in os.environ:
        return "0 " + os.environ["LABRYS_HISTORIES"]
    process = _describe(os.getpid())
    if process is None:
        return f"0 {os.getpid()} {_LOADED_AT}"
    runner = _nearest_runner(process) or process
    while (parent := _describe(runner.parent)) is not None and parent.program == runner.program:
        runner = parent
    return runner.name


def _nearest_runner(process: _Process | None) -> _Process | None:
    """Returns the first of `process` and its ancestors that is `go`, or has set a mark."""
    while process is not None and os.path.basename(process.program) != "go" and not _has_set_mark(process.pid):
        process = _describe(process.parent)
    return process


def _has_set_mark(pid: int) -> bool:
    """Returns whether that process began with other marks than this one has now."""
    try:
        with open(f"/proc/{pid}/environ", "rb") as file:
            initial = dict(entry.partition("=")[::2] for entry in os.fsdecode(file.read()).split("\0"))
    except OSError:
        return False
    return any(initial.get(name) != os.environ.get(name) for name in _MARKS)


def _is_running(run: str) -> bool:
    pid = run.partition(" ")[0]
    process = _describe(int(pid)) if pid.isdigit() else None
    return process is not None and process.name == run


class _Process:
    def __init__(self, pid: int, start: str, parent: str, program: str) -> None:
        self.pid = pid
        self.name = f"{pid} {start}"  # An ID alone may be used again.
        self.parent = int(parent)
        self.program = program


def _describe(pid: int) -> _Process | None:
    """Returns `None` if the process has ended, or if that cannot be found out."""
    if pid == 0:
        return None
    try:
        if os.path.isdir("/proc/self"):
            with open(f"/proc/{pid}/stat", "rb") as stat:
                fields = stat.read().rpartition(b")")[2].decode().split()  # From the third on; see proc(5).
            return _Process(pid, fields[19], fields[1], os.readlink(f"/proc/{pid}/exe"))
        import subprocess

        command = ["ps", "-o", "ppid=", "-o", "lstart=", "-o", "comm=", "-p", str(pid)]
        words = subprocess.run(command, capture_output=True, text=True, check=False, env={**os.environ, "LC_ALL": "C"}).stdout.split()
        return _Process(pid, " ".join(words[1:6]), words[0], os.path.basename(words[-1]))
    except (OSError, IndexError):
        return None
