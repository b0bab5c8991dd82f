"""Runs `labrys check` from a test. See docs/recording.md."""

from __future__ import annotations

import json
import os
import sys

from .recorder import History

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any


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


def check(history: History | str | os.PathLike[str], model: str | os.PathLike[str] | None = None, **options: Any) -> Verdict:
    """Checks a history with a built-in model, with a model file, or by default with a model that is detected from its operations.

    `options` are those of `labrys check`, such as `initial="nil"`, `report="report/"` or `all=True`; a list repeats an option. Unless
    the verdict is valid, its text is printed, and pytest shows that with the failed test.
    """
    import subprocess

    if isinstance(model, os.PathLike):
        model = os.path.abspath(model)
    command = [_program(), "check", "--json"]
    for name, values in {"model": model, **options}.items():
        for value in values if isinstance(values, (list, tuple)) else [values]:
            if value is not None and value is not False:
                command.append(f"--{name.replace('_', '-')}" + ("" if value is True else f"={value}"))
    path = history.path if isinstance(history, History) else os.path.abspath(history)
    done = subprocess.run([*command, path], stdin=subprocess.DEVNULL, capture_output=True, encoding="utf-8", errors="replace")
    if done.returncode not in (0, 1, 2):
        raise Error(done.stderr.strip())
    rows = json.loads(done.stdout)
    if len(rows) != 1:
        raise Error(f"{path} has several histories. Check them one by one")
    verdict = Verdict(rows[0]["verdict"], done.stderr.rstrip())
    if not verdict:
        print(verdict)
    return verdict


def _program() -> str:
    """Finds `labrys`, preferring the one installed beside this interpreter, whose virtual environment need not be active."""
    import shutil

    found = shutil.which("labrys", path=os.path.dirname(sys.executable)) or shutil.which("labrys")
    if found is None:
        raise Error("the program `labrys` is not in PATH")
    return found
