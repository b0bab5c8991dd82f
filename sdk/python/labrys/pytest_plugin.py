"""Runs each test that has the mark `labrys` on a cluster. See docs/own-tests.md.

The nodes are in the namespaces of a run, so Labrys starts `pytest_inner` there. Here, a test goes through pytest's usual steps, so all
plugins see it. Its set-up runs Labrys, and each step then gets the report that it had inside.
"""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import json
import os
import shlex
import subprocess
import sys
from typing import Any, Callable, Iterator

import pytest
from _pytest.skipping import evaluate_skip_marks

from . import pytest_coverage
from .checking import Error, _program
from .cluster import PROTOCOL, Cluster, call_run
from .parts import this_run
from .pytest_arguments import address, has_skip_decorator, passed_on, unmaskable

_IS_INSIDE = "LABRYS_CONTROL" in os.environ

_SCOPES: dict[str, Any] = {"function": pytest.Item, "class": pytest.Class, "module": pytest.File, "session": pytest.Session}

# An argument may have 128 KiB.
_ARGUMENT_CHARS = 100_000


@dataclasses.dataclass
class _Attempt:
    """What has happened to a test inside."""

    passed: bool
    message: str
    output: str
    notes: list[dict[str, Any]]


_ATTEMPT = pytest.StashKey[_Attempt]()
"""An attempt that pytest has not yet asked for. The first test of a group makes those of all."""

_REPORTS = pytest.StashKey["list[Any]"]()
"""The reports of a test's current attempt."""


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("labrys", "tests on a cluster (labrys)")
    group.addoption("--labrys-sim", action="store_true", help="run the tests in the simulator, as LABRYS_SIM=1 does")
    group.addoption("--labrys-seeds", metavar="N", help="run each test with N seeds, as LABRYS_SEEDS does")
    group.addoption("--labrys-seed", metavar="SEED", help="the seed, or the first of several, as LABRYS_SEED is")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "labrys(system, scope, **options): run the test on a cluster; the options are a campaign's")


@pytest.fixture(scope="session")
def cluster() -> Cluster:
    """The cluster of a test that has the mark `labrys`."""
    if not _IS_INSIDE:
        pytest.fail('the fixture `cluster` needs a system. Add @pytest.mark.labrys(system="...") to the test', pytrace=False)
    return Cluster(call_run)


def _runs_in_labrys(item: pytest.Item) -> bool:
    return not _IS_INSIDE and item.get_closest_marker("labrys") is not None and not item.config.getoption("setuponly", False)


def pytest_collection_finish(session: pytest.Session) -> None:
    for item in filter(_runs_in_labrys, session.items):
        steps = {"setup": functools.partial(_set_up, item, item.setup), "runtest": functools.partial(_log_subtests, item)}
        vars(item).update(steps, teardown=lambda: None)


@pytest.hookimpl(optionalhook=True, tryfirst=True)
def pytest_timeout_set_timer(item: pytest.Item) -> bool | None:
    """pytest-timeout acts inside, where it sees the test's stack, and does not count the start of the cluster."""
    return _runs_in_labrys(item) or None


@pytest.hookimpl(hookwrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> Iterator[None]:
    reports = item.stash.get(_REPORTS, [])
    inner = next((report for report in reports if not _is_of_subtest(report) and report.when == call.when), None)
    if inner is None or call.excinfo is not None:
        yield
        return
    if inner.failed:
        # For plugins that look at the error, as `--only-rerun` does.
        call.excinfo = pytest.CallInfo.from_call(functools.partial(_raise_like, inner), call.when).excinfo
    outcome: Any = yield
    call.excinfo = None  # The debugger has had the real one.
    report = outcome.get_result()
    vars(report).pop("wasxfail", None)
    vars(report).update(vars(inner))
    del report.labrys_failure
    if item.config.option.capture == "no" and call.when == "teardown":
        print(report.capstdout + report.capstderr, end="")


def _raise_like(report: Any) -> None:
    failure = report.labrys_failure or {"error": "Failed", "message": report.longreprtext}
    raise type(failure["error"], (Exception,), {})(failure["message"])


def _is_of_subtest(report: pytest.TestReport) -> bool:
    return type(report) is not pytest.TestReport


def _log_subtests(item: pytest.Item) -> None:
    with _uncaptured(item.config):
        for report in filter(_is_of_subtest, item.stash[_REPORTS]):
            item.ihook.pytest_runtest_logreport(report=report)


def _set_up(item: pytest.Item, own_set_up: Callable[[], None]) -> None:
    """Runs a test in Labrys, unless it has run with its group."""
    is_repeated = _REPORTS in item.stash
    item.stash[_REPORTS] = []
    try:
        if _ATTEMPT not in item.stash:
            _run(item, is_alone=is_repeated)
    except Error as error:
        item.stash[_ATTEMPT] = _Attempt(False, str(error), "", [])
    attempt = item.stash[_ATTEMPT]
    del item.stash[_ATTEMPT]
    reports = _restored(item, attempt.notes)
    for reason in (note["exit_reason"] for note in attempt.notes if "exit_reason" in note):
        if not any(report.failed for report in reports):
            pytest.exit(reason)
        item.session.shouldstop = reason
    if attempt.passed and any(report.skipped for report in reports):
        _refuse_skip_only_inside(item, own_set_up, reports, attempt.notes)
    item.stash[_REPORTS] = _with_findings(item, reports, attempt)


def _restored(item: pytest.Item, notes: list[dict[str, Any]]) -> list[Any]:
    """Returns the reports of the inner pytest as those of `item`."""
    reports: list[Any] = []
    for note in notes:
        if "sections" in note:
            reports[-1].sections = list(map(tuple, note["sections"]))
        elif "report" in note:
            report = item.config.hook.pytest_report_from_serializable(config=item.config, data=note["report"])
            vars(report).update(nodeid=item.nodeid, location=item.location, labrys_failure=note["failure"])
            # JSON has no tuples.
            report.user_properties = list(map(tuple, report.user_properties))
            if report.skipped and isinstance(report.longrepr, list):
                report.longrepr = tuple(report.longrepr)
            reports.append(report)
    return reports


def _with_findings(item: pytest.Item, reports: list[Any], attempt: _Attempt) -> list[Any]:
    """Adds what Labrys has found to the reports of a test."""
    steps = {report.when: report for report in reports if not _is_of_subtest(report)}
    if "call" not in steps and all(report.passed for report in steps.values()):
        message = attempt.message or "labrys: the test has not run to its end on the cluster"
        text = "\n".join(filter(None, [message, attempt.output]))
        keywords: dict[str, Any] = dict.fromkeys(item.keywords, 1)
        return [*reports, pytest.TestReport(item.nodeid, item.location, keywords, "failed", text, "call", labrys_failure=None)]
    if attempt.passed:
        return reports
    failed = next((report for report in reports if report.failed), None)
    # A teardown that hangs has printed its stack.
    message = attempt.message if "teardown" in steps else f"{attempt.output}{attempt.message}"
    if failed is None:
        # The test itself has passed or was expected to fail, but Labrys has found something else.
        failed = steps.get("call", reports[0])
        vars(failed).pop("wasxfail", None)
        vars(failed).update(outcome="failed", longrepr=message)
    elif hasattr(failed.longrepr, "addsection"):
        failed.longrepr.addsection("labrys", message)
    else:
        failed.longrepr = f"{failed.longrepr}\n{message}"
    return reports


def _refuse_skip_only_inside(item: Any, own_set_up: Callable[[], None], reports: list[Any], notes: list[dict[str, Any]]) -> None:
    """Fails a test that the inner pytest has skipped, and that this one would run."""
    skipped, note = next(pair for pair in zip(reports, (note for note in notes if "report" in note)) if pair[0].skipped)
    needing_cluster = _fixtures_needing_cluster(item)
    if note["has_skip_decorator"]:
        if has_skip_decorator(item):
            return
    elif skipped.when != "setup" or note["skipping_fixture"] in needing_cluster:
        return  # Code that has the cluster cannot run here, and may have its reasons from there.
    else:
        names = item.fixturenames
        item.fixturenames = [name for name in names if name not in needing_cluster]
        try:
            own_set_up()  # It skips the test, if the other fixtures do so here too.
        finally:
            item.fixturenames = names
    reason = skipped.longrepr[2] if isinstance(skipped.longrepr, tuple) else skipped.longrepr
    advice = "If that depends on a variable, name it in the description's `pass-environment`"
    pytest.fail(f"labrys: the test has not run, because it is skipped only on the cluster ({reason}). {advice}", pytrace=False)


def _fixtures_needing_cluster(item: Any) -> set[str]:
    """Returns `cluster`, and the fixtures of a test that request it directly or through others."""
    needing = {"cluster"}
    fixtures = item._fixtureinfo.name2fixturedefs
    while True:
        found = {name for name, definitions in fixtures.items() if any(needing.intersection(one.argnames) for one in definitions)}
        if found <= needing:
            return needing
        needing |= found


def _cluster_of(item: pytest.Item) -> tuple[Any, dict[str, Any]]:
    """Returns the node whose tests may share a cluster with `item`, and the options of that cluster."""
    options: dict[str, Any] = {}
    for mark in reversed(list(item.iter_markers("labrys"))):
        options.update(zip(["system"], mark.args), **mark.kwargs)
    scope = options.pop("scope", "function")
    if scope not in _SCOPES:
        raise Error(f"labrys: `{scope}` is no scope. Use one of: {', '.join(_SCOPES)}")
    return item.getparent(_SCOPES[scope]) or item, options


def _is_waiting(item: pytest.Item, shared: tuple[Any, dict[str, Any]]) -> bool:
    """Returns whether a test has yet to run on the `shared` cluster."""
    if not _runs_in_labrys(item) or _REPORTS in item.stash or _ATTEMPT in item.stash:
        return False
    try:
        return _cluster_of(item) == shared and not evaluate_skip_marks(item)
    except (Error, pytest.fail.Exception):  # Its own set-up says so.
        return False


def _run(first: pytest.Item, is_alone: bool) -> None:
    """Runs a test, and the later ones that share its cluster. Gives each its attempt."""
    config = first.config
    scope, options = _cluster_of(first)
    items = [first]
    if scope is not first and not is_alone:
        later = first.session.items[first.session.items.index(first) + 1 :]
        items += [item for item in later if _is_waiting(item, (scope, options))]
    result = _call_labrys(config, _request(scope, items, options))
    members = {member["name"]: member for member in result["tests"]}
    notes: dict[str, list[dict[str, Any]]] = {}
    for line in result["notes"].split("\n"):
        with contextlib.suppress(json.JSONDecodeError):  # Its process was killed meanwhile.
            note = json.loads(line)
            if "coverage" in note:
                pytest_coverage.add(note["coverage"], config.invocation_params.dir)
            else:
                notes.setdefault(note["test"], []).append(note)
    for item in items:
        name = address(item, config.rootpath)
        # If the inner pytest has stopped early, the next test that is left out begins a new group.
        if name in members or item is first or not members:
            own = members.get(name, result)
            item.stash[_ATTEMPT] = _Attempt(own["passed"], own["message"], result["output"], notes.get(unmaskable(name), []))


def _request(scope: Any, items: list[pytest.Item], options: dict[str, Any]) -> dict[str, Any]:
    config = items[0].config
    is_shared = scope is not items[0]
    directory = config.invocation_params.dir
    plan = {
        "is_shared": is_shared,
        "directory": os.path.relpath(directory, config.rootpath),
        "configuration": config.inipath and os.path.relpath(config.inipath, config.rootpath),
        "coverage": pytest_coverage.settings(),
    }
    tests = [address(item, config.rootpath) for item in items]
    repeated = [address(node, directory) for node in ([scope] if is_shared and _is_whole(scope, items) else items)]
    return {
        "protocol": PROTOCOL,
        "name": scope.nodeid or "session",
        "command": [sys.executable, "-m", "labrys.pytest_inner", json.dumps(plan), *tests, "--", *_inner_options(config, is_shared)],
        "repeat": ["pytest", *repeated, *passed_on(config, config.invocation_params.args)],
        "options": options,
        "is_live": not hasattr(config, "workerinput") and sys.__stdin__ is not None,
        "is_debugged": bool(config.getoption("usepdb", False) or config.getoption("trace", False)),
    }


def _is_whole(scope: pytest.Collector, items: list[pytest.Item]) -> bool:
    """Returns whether `items` are all the tests of a file or a class, so that its name selects them."""

    def names(node: Any) -> list[str]:
        return [node.nodeid] if isinstance(node, pytest.Item) else [name for child in node.collect() for name in names(child)]

    return not isinstance(scope, pytest.Session) and names(scope) == [item.nodeid for item in items]


def _is_simulated(config: pytest.Config) -> bool:
    return bool(config.option.labrys_sim) or os.environ.get("LABRYS_SIM", "") not in ("", "0")


def _inner_options(config: pytest.Config, is_shared: bool) -> list[str]:
    given = [*config.getini("addopts"), *shlex.split(os.environ.get("PYTEST_ADDOPTS", "")), *config.invocation_params.args]
    options = passed_on(config, given)
    # The simulator gets few variables.
    plugins = [__name__, *filter(None, os.environ.get("PYTEST_PLUGINS", "").split(","))]
    options += [word for plugin in dict.fromkeys(plugins) for word in ("-p", plugin)]
    overrides = ["addopts=", "log_file=", "cache_dir=/dev/shm/pytest-cache", "console_output_style=classic"]
    if _is_simulated(config):
        options.append("--capture=fd")  # Neither `-s` nor `-v` may change the course of the run.
        overrides.append("verbosity_assertions=0")
    else:
        options.append(f"--capture={config.option.capture}")
        overrides.append(f"verbosity_assertions={config.option.verbose}")
    if is_shared and config.option.maxfail:
        options.append(f"--maxfail={config.option.maxfail}")
    return [*options, *(word for override in overrides for word in ("-o", override)), "-qq", "--no-header", "--no-summary"]


@contextlib.contextmanager
def _uncaptured(config: pytest.Config) -> Iterator[None]:
    capture = config.pluginmanager.get_plugin("capturemanager")
    if capture is None:
        yield
        return
    capture.suspend_global_capture(in_=True)
    try:
        yield
    finally:
        capture.resume_global_capture()


def _call_labrys(config: pytest.Config, request: dict[str, Any]) -> dict[str, Any]:
    switches = {"LABRYS_SIM": "1" if config.option.labrys_sim else None}
    switches.update(LABRYS_SEEDS=config.option.labrys_seeds, LABRYS_SEED=config.option.labrys_seed)
    environment = {**os.environ, **{name: value for name, value in switches.items() if value is not None}}
    environment["LABRYS_TEST_RUN"] = this_run()  # The recorders inside cannot see this process.
    environment.pop("PYTEST_CURRENT_TEST", None)
    if hasattr(config, "cache"):
        config.cache.mkdir("labrys")  # The simulator must see the same files in the first session as in later ones.
    try:
        text = json.dumps(request, default=os.fspath)
    except TypeError as error:
        raise Error(f"labrys: an option of the mark has the wrong type: {error}") from None
    command = [_program(), "own-test", *(text[start : start + _ARGUMENT_CHARS] for start in range(0, len(text), _ARGUMENT_CHARS))]
    with contextlib.ExitStack() as stack:
        if request["is_live"]:
            stack.enter_context(_uncaptured(config))
        stdin = None if request["is_debugged"] or os.isatty(0) else subprocess.DEVNULL
        process = stack.enter_context(subprocess.Popen(command, cwd=config.rootpath, env=environment, stdin=stdin, stdout=subprocess.PIPE))
        try:
            printed, _ = process.communicate()
        except BaseException:  # Such as Ctrl-C. Labrys needs a moment to tidy up.
            process.terminate()
            process.communicate()
            raise
    if not printed:
        raise Error(f"`labrys own-test` has ended without a result (exit code {process.returncode}). Update labrys")
    result: dict[str, Any] = json.loads(printed)
    return result
