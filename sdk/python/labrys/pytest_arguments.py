"""Decides which of the user's options reach the pytest that runs inside the cluster. All do, unless they are named here."""

from __future__ import annotations

import argparse
import os
from typing import Any, Iterable

import pytest

# The outer pytest distributes tests to workers, repeats them, and reports on them. Without these options, the inner one is also the
# same however a test was selected, so that a failing seed fails again.
_OUTER_GROUPS = ("xdist", "rerunfailures", "terminal reporting", "cov", "labrys")
_SELECTION = ("deselect", "ignore", "ignore_glob", "pyargs", "lf", "failedfirst", "newfirst", "last_failed_no_failures")
_STOPPING = ("maxfail", "stepwise", "stepwise_skip", "stepwise_reset")
_OUTPUT = ("verbose", "quiet", "capture", "debug", "log_file", "basetemp", "cacheclear")

# These belong to a group above, but shape a failure where it happens.
_TRACEBACKS = ("tbstyle", "showlocals", "fulltrace")


def passed_on(config: pytest.Config, arguments: Iterable[str]) -> list[str]:
    """Returns the options among `arguments` that act inside."""
    parser: Any = config._parser
    of_groups = {option.dest for group in parser._groups if group.name in _OUTER_GROUPS for option in group.options}
    outer = of_groups.union(_SELECTION, _STOPPING, _OUTPUT).difference(_TRACEBACKS)
    words: list[str] = []

    class Keep(argparse.Action):
        def __call__(self, _parser: object, _namespace: object, values: Any, option: Any = None) -> None:
            if self.dest in outer:
                return
            if not isinstance(values, str):
                words.extend([option, *(values or [])])
            elif option.startswith("--"):
                words.append(f"{option}={values}")
            else:
                words.extend([option, values])

    # Only pytest's own parser knows which options take a value.
    copy = argparse.ArgumentParser(add_help=False, allow_abbrev=False, fromfile_prefix_chars=parser.optparser.fromfile_prefix_chars)
    for action in parser.optparser._actions:
        if action.option_strings:
            copy.add_argument(*action.option_strings, dest=action.dest, nargs=action.nargs, action=Keep)
    copy.parse_known_args([os.fspath(argument) for argument in arguments])
    return words


def address(node: pytest.Item | pytest.Collector, directory: os.PathLike[str]) -> str:
    """Returns the argument that selects a test, a class or a file in `directory`. Plugins may have changed its `nodeid`."""
    chain = node.listchain()
    file = next((position for position, outer in enumerate(chain) if isinstance(outer, pytest.File)), len(chain))
    return "::".join([os.path.relpath(node.path, directory), *(inner.name for inner in chain[file + 1 :])])


def has_skip_decorator(item: pytest.Item) -> bool:
    """Returns whether a decorator of `unittest` skips the test. Those leave no mark."""
    return any(getattr(getattr(item, owner, None), "__unittest_skip__", False) for owner in ("obj", "cls"))


def unmaskable(name: str) -> str:
    """Returns what stands for a test in the notes, where a secret that is also a word of its name would be masked."""
    return name.encode().hex()
