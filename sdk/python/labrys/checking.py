"""Runs `labrys check` from a test. See docs/recording.md."""

from __future__ import annotations

import json
import os
import sys

from .program import Host, Op
from .recorder import History, encode, encode_fields

TYPE_CHECKING = False
if TYPE_CHECKING:
    import socket
    from typing import Any, Iterable


class Error(Exception):
    """Raised if there is no verdict, because the history, an option or the model cannot be used, or `labrys` is not installed."""


class Verdict:
    """The result of `check`. It is truthy only if the history is valid, so an unknown verdict fails an assertion too."""

    def __init__(self, details: dict[str, Any], text: str) -> None:
        self.validity: str = details["validity"]
        """"valid", "invalid" or "unknown"."""
        self.details = details
        """The verdict as docs/verdict.schema.json describes it."""
        self.text = text
        """The summary and the counterexample, as `labrys check` prints them."""

    def __bool__(self) -> bool:
        return self.validity == "valid"

    def __str__(self) -> str:
        return self.text

    def __repr__(self) -> str:
        reasons = (check["reason"] for check in self.details["checks"] if check["validity"] == self.validity and not self)
        return f"<{': '.join([self.validity, *reasons])}>"


def check(history: History | str | os.PathLike[str] | Iterable[Op | dict[str, Any]], model: Any = None, **options: Any) -> Verdict:
    """Checks a history, and returns the verdict. Unless it is valid, its text is printed, and pytest shows that with the failed test.

    `history` is a recorded history, a path, a list of `Op`s, or a list of dicts in the `json` format of docs/formats.md. `Op`s without
    times run one after another. Of a recorded history, only its own part of the file is checked. Of a path, the worst part counts.

    `model` is the name of a built-in model, the path of a file, or a module, class or object with the definitions of docs/models.md. By
    default, a built-in model is detected from the operations.

    `options` are those of `labrys check`, such as `initial="nil"`, `report="report/"` or `all=True`; a list repeats an option.
    """
    import contextlib
    import tempfile

    # The path of a socket may have about 100 bytes.
    parent = None if len(os.fsencode(tempfile.gettempdir())) < 50 else "/tmp"
    with tempfile.TemporaryDirectory(prefix="labrys-", dir=parent) as directory, contextlib.ExitStack() as stack:
        if isinstance(history, (History, str, os.PathLike)):
            path = history.path if isinstance(history, History) else os.path.abspath(history)
            if isinstance(history, History):
                options = {"part": history.part, **options}
        else:
            path = os.path.join(directory, "history")
            options = {**_write(list(history), path), **options}
        server = None
        if isinstance(model, os.PathLike):
            model = os.path.abspath(model)
        elif model is not None and not isinstance(model, str):
            server = stack.enter_context(contextlib.closing(_Server(model, directory)))
            model = server.path
        code, output, text = _run({"model": model, **options}, path)
        # A command with temporary files cannot be repeated, and their lines cannot be looked up.
        lines = [line for line in text.splitlines() if directory not in line or "labrys check " not in line and " is in line" not in line]
        text = "\n".join(lines).replace(directory + os.sep, "").strip()
        text = text.replace("add --report DIR", 'add report="DIR"').replace("add --allow-vacuous", "add allow_vacuous=True")
        if code not in (0, 1, 2):
            raise Error(text + (server.where() if server else ""))
    rows = json.loads(output)
    if len({row["file"] for row in rows}) != 1:
        raise Error(f"{path} has several histories. Check them one by one")
    if any("verdict" not in row for row in rows):
        raise Error(text)
    worst = max((row["verdict"] for row in rows), key=lambda details: ["valid", "unknown", "invalid"].index(details["validity"]))
    verdict = Verdict(worst, text)
    if not verdict:
        print(verdict)
    return verdict


def _run(options: dict[str, Any], path: str) -> tuple[int, str, str]:
    """Returns the exit code, the output and the messages of `labrys check`."""
    import subprocess

    command = [_program(), "check", "--json"]
    for name, values in options.items():
        for value in values if isinstance(values, (list, tuple)) else [values]:
            if value is not None and value is not False:
                command.append(f"--{name.replace('_', '-')}" + ("" if value is True else f"={value}"))
    # The test decides whether the verdict is a failure of the job.
    environment = {name: value for name, value in os.environ.items() if name != "GITHUB_ACTIONS"}
    done = subprocess.run([*command, path], env=environment, stdin=subprocess.DEVNULL, capture_output=True, encoding="utf-8", errors="replace")
    return done.returncode, done.stdout, done.stderr


def _write(operations: list[Any], path: str) -> dict[str, Any]:
    """Writes a history file, and returns the options for reading it."""
    try:
        if operations and all(isinstance(op, dict) for op in operations):
            lines, options = [encode(record) for record in operations], {}
        elif all(isinstance(op, Op) for op in operations):
            lines, options = _events(operations), {"order_by": "time"}
        else:
            raise ValueError("it must have only `Op`s, or only dicts")
    except ValueError as problem:
        raise Error(f"cannot use the history: {problem}") from None
    with open(path, "w", encoding="utf-8") as file:
        file.writelines(line + "\n" for line in lines)
    return options


def _events(operations: list[Op]) -> list[str]:
    """Returns the lines of a history. Each completion follows its invocation directly, so only the times give the order."""
    lines, is_timed = [], any(hasattr(op, "start") for op in operations)
    for (start, end), position in sorted(zip(_times(operations, is_timed), range(len(operations)))):
        op = operations[position]
        head = f'"process":{encode(getattr(op, "process", f"op {position}" if is_timed else 0))},"f":{encode(op.f)}'
        head += "" if op.key is None else f',"key":{encode(op.key)}'
        kind = "ok" if op.ok else "fail" if op.failed else "info"
        error = "" if op.error is None else f',"error":{encode(op.error)}'
        lines.append(f'{{"time_ns":{start},"kind":"invoke",{head},"value":{encode(op.value)}{encode_fields(op.fields)}}}')
        lines.append(f'{{"time_ns":{end},"kind":"{kind}",{head},"value":{encode(op.result)}{error}{encode_fields(op.result_fields)}}}')
    return lines


def _times(operations: list[Op], is_timed: bool) -> list[tuple[int, int]]:
    """Returns the start and the end of each operation in nanoseconds. An operation with an unknown outcome ends as it starts."""
    if not is_timed:
        return [(2 * position, 2 * position + 1) for position in range(len(operations))]
    if not all(hasattr(op, "start") for op in operations):
        raise ValueError("either every operation has times, or none has")
    spans = [(op.start, op.start if op.unknown else op.end) for op in operations]
    times = sorted({time for span in spans for time in span})
    scaled = [round(min((time - times[0]) * 10**9, 2**63)) for time in times]
    # Times in another unit may not fit. Their order is what matters.
    nanoseconds = dict(zip(times, scaled if scaled[-1] < 2**63 and len(set(scaled)) == len(scaled) else range(len(times))))
    return [(nanoseconds[start], nanoseconds[end]) for start, end in spans]


class _Server:
    """Serves a model from this process, on a Unix socket in `directory`."""

    def __init__(self, model: Any, directory: str) -> None:
        import socket
        import threading

        self.definitions = _definitions(model)
        name = "".join(filter(str.isascii, getattr(model, "__name__", type(model).__name__).rpartition(".")[2]))
        self.path = os.path.join(directory, "model" if name in ("", "history") else name[:30])
        self.listener = socket.socket(socket.AF_UNIX)
        self.listener.bind(self.path)
        self.listener.listen()
        self.hosts: dict[int, Host] = {}
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        import threading

        while True:
            try:
                connection, _ = self.listener.accept()
            except OSError:
                return
            threading.Thread(target=self._converse, args=(connection,), daemon=True).start()

    def _converse(self, connection: socket.socket) -> None:
        import threading

        host = self.hosts[threading.get_ident()] = Host(lambda: self.definitions)
        try:
            with connection, connection.makefile("rb") as requests, connection.makefile("wb") as replies:
                host.serve(requests, replies)
        except (OSError, ValueError):
            pass  # Labrys has stopped waiting, perhaps in the middle of a request.
        finally:
            del self.hosts[threading.get_ident()]

    def where(self) -> str:
        """Returns the stack of the model's code that is still running, if any."""
        import traceback

        frames = [frame for thread, frame in sys._current_frames().items() if thread in self.hosts]
        is_users = lambda entry: os.path.dirname(entry.filename) not in (os.path.dirname(__file__), os.path.dirname(os.__file__))
        lines = traceback.format_list([entry for frame in frames for entry in traceback.extract_stack(frame) if is_users(entry)])
        return "\nIt is still running in\n" + "".join(lines) if lines else ""

    def close(self) -> None:
        import socket

        self.listener.shutdown(socket.SHUT_RDWR)  # Ends `accept`.
        self.listener.close()
        for host in list(self.hosts.values()):
            host.is_abandoned = True


def _definitions(model: Any) -> dict[str, Any]:
    """Returns the parts of a model by name. A class whose functions take `self`, under any name, is instantiated."""
    import inspect

    names = "initial step partition read_only independent_values describe describe_state include check".split()
    if isinstance(model, type):
        codes = {name: function.__code__ for name in names if inspect.isfunction(function := inspect.getattr_static(model, name, None))}
        takes_self = any(code.co_varnames[:1] == ("self",) for code in codes.values())
        has_third_argument = "step" in codes and codes["step"].co_argcount - len(model.step.__defaults__ or ()) == 3
        if takes_self or has_third_argument or model.__init__ is not object.__init__:
            model = model()
    # A test file that is its own model may have imported `check` from here.
    return {name: getattr(model, name) for name in names if getattr(model, name, check) is not check}


def _program() -> str:
    """Finds `labrys`, preferring the one installed beside this interpreter, whose virtual environment need not be active."""
    import shutil

    found = shutil.which("labrys", path=os.path.dirname(sys.executable)) or shutil.which("labrys")
    if found is None:
        raise Error("the program `labrys` is not in PATH. Install it, or add its directory to PATH")
    return found
