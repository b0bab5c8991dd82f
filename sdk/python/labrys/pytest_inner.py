"""The pytest that runs inside the cluster: `python -m labrys.pytest_inner PLAN TEST… -- OPTION…`.

It passes each report to Labrys as soon as it exists. They travel as notes, in which each line is an object for `pytest_plugin`.
"""

from __future__ import annotations

import faulthandler
import json
import os
import sys
import traceback
from typing import Any, Iterator

import pytest
from _pytest.runner import runtestprotocol

from . import pytest_coverage
from .cluster import PROTOCOL, ClusterError, call_run, place_in_source
from .pytest_arguments import address, has_skip_decorator, unmaskable

# Escaped once more, such a piece stays far below the limit of a call.
_NOTE_CHARS = 1 << 20


def _call(call: str, **fields: Any) -> Any:
    reply = call_run({"call": call, **fields})
    if "error" in reply:
        raise ClusterError(reply["error"]["message"])
    return reply["ok"]


def _note(**fields: Any) -> None:
    # The line before may be incomplete, if its process was killed.
    # Labrys would not recognize a secret in escapes.
    line = "\n" + json.dumps(fields, default=repr, ensure_ascii=False).encode(errors="backslashreplace").decode() + "\n"
    for start in range(0, len(line), _NOTE_CHARS):
        _call("note", text=line[start : start + _NOTE_CHARS])


class _Inner:
    def __init__(self, is_shared: bool) -> None:
        self._is_shared = is_shared
        self._stderr = os.dup(2)  # No capture redirects this one.
        self.is_in_member = False
        self._item: Any = None
        self._raised: pytest.ExceptionInfo[BaseException] | None = None
        self._skipping_fixture: str | None = None

    @pytest.hookimpl(hookwrapper=True)
    def pytest_load_initial_conftests(self, parser: pytest.Parser, args: list[str]) -> Iterator[None]:
        yield
        # The `conftest.py` of another directory may have defined an option.
        _, unknown = parser.parse_known_and_unknown_args(args)
        args[:] = [argument for argument in args if argument not in unknown]

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        if report.failed:
            os.write(self._stderr, f"{report.longreprtext}\n".encode())

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> Iterator[None]:
        # The outer pytest has decided to run them, and in this order, by options and variables that this one may lack.
        selected = items[:]
        yield
        items[:] = selected
        for node in (node for item in items for node in item.listchain()):
            node.own_markers[:] = [mark for mark in node.own_markers if mark.name not in ("skip", "skipif")]

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self, item: pytest.Item, nextitem: pytest.Item | None) -> bool:
        """Runs a test once. A plugin that repeats it does so outside, where each attempt gets a new cluster."""
        if self._is_shared and not _call("begin-test", name=address(item, item.config.rootpath)):
            teardown = pytest.CallInfo.from_call(lambda: item.session._setupstate.teardown_exact(nextitem), "teardown")
            if teardown.excinfo is not None:
                _call("finish", failure={"error": teardown.excinfo.typename, "message": teardown.excinfo.exconly()})
            return True
        self._item = item
        self._skipping_fixture = None
        time_left_s = _call("hello", protocol=PROTOCOL)["time_left_ms"] / 1000
        faulthandler.dump_traceback_later(max(time_left_s, 0.001), file=self._stderr)
        runtestprotocol(item, nextitem=nextitem)
        self.is_in_member = self._is_shared
        return True

    @pytest.hookimpl(hookwrapper=True)
    def pytest_fixture_setup(self, fixturedef: Any) -> Iterator[None]:
        outcome: Any = yield
        if outcome.excinfo is not None and self._skipping_fixture is None:  # It is read only if the set-up ends as skipped.
            self._skipping_fixture = fixturedef.argname

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_runtest_makereport(self, call: pytest.CallInfo[None]) -> Iterator[None]:
        yield
        self._raised = call.excinfo

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        config = self._item.config
        failure = _failure(report, self._raised) if report.failed else None
        if failure is not None:
            _call("finish", failure=failure)
        data = config.hook.pytest_report_to_serializable(config=config, report=report)
        test = unmaskable(address(self._item, config.rootpath))
        skip = {"skipping_fixture": self._skipping_fixture, "has_skip_decorator": has_skip_decorator(self._item)}
        _note(test=test, report={**data, "sections": []}, failure=failure, **skip)
        if report.sections:
            _note(test=test, sections=report.sections)

    def pytest_keyboard_interrupt(self, excinfo: pytest.ExceptionInfo[BaseException]) -> None:
        # `pytest.exit`, or `q` in the debugger. `-x` ends the session in the same way.
        if self._item is None or self._item.session.shouldfail:
            return
        reason = str(getattr(excinfo.value, "msg", "interrupted"))
        _call("finish", failure={"error": "Exit", "message": reason})
        _note(test=unmaskable(address(self._item, self._item.config.rootpath)), exit_reason=reason)

    @pytest.hookimpl(tryfirst=True)
    def pytest_report_teststatus(self) -> tuple[str, str, str]:
        return "", "", ""

    def pytest_sessionfinish(self) -> None:
        # What remains to be printed is the summary of a session that the user has not started.
        sys.stdout.flush()
        os.dup2(os.open(os.devnull, os.O_WRONLY), 1)


class _Between:
    """Lets Labrys restore a shared cluster, outside the timers that other plugins put around a test."""

    def __init__(self, inner: _Inner) -> None:
        self._inner = inner

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_runtest_protocol(self) -> Iterator[None]:
        yield
        if self._inner.is_in_member:
            self._inner.is_in_member = False
            faulthandler.cancel_dump_traceback_later()
            _call("end-test")


def _failure(report: pytest.TestReport, raised: pytest.ExceptionInfo[BaseException] | None) -> dict[str, Any]:
    # Its start is all that Labrys keeps. The report has the rest.
    most_chars = 10_000
    if raised is None:
        return {"error": "Failed", "message": report.longreprtext[:most_chars]}
    places = (place_in_source(frame.f_code.co_filename, line) for frame, line in traceback.walk_tb(raised.tb))
    return {"error": raised.typename, "message": raised.exconly()[:most_chars], "stack": list(filter(None, places))}


def main() -> None:
    plan = json.loads(sys.argv[1])
    separator = sys.argv.index("--")
    root = os.getcwd()
    tests = [os.path.join(root, test) for test in sys.argv[2:separator]]
    options = [*sys.argv[separator + 1 :], f"--rootdir={root}"]
    if plan["configuration"]:
        options += ["-c", os.path.join(root, plan["configuration"])]
    # The options have what was in it.
    os.environ.pop("PYTEST_ADDOPTS", None)
    os.chdir(plan["directory"])
    directory = os.getcwd()
    measurement = plan["coverage"] and pytest_coverage.start(plan["coverage"])
    inner = _Inner(plan["is_shared"])
    code = pytest.main([*tests, *options], plugins=[inner, _Between(inner)])
    if measurement:
        _note(coverage=pytest_coverage.stop(measurement, directory))
    sys.exit(code)


if __name__ == "__main__":
    main()
