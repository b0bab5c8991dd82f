"""Runs each test that has the mark `labrys` on a cluster of its own. See docs/own-tests.md.

The nodes are in the namespaces of a run, so Labrys starts pytest again there, for that one test. The inner pytest passes its reports
to the outer one, which shows them as if it had run the test itself.
"""

from __future__ import annotations

import contextlib
import faulthandler
import json
import os
import pickle
import socket
import subprocess
import sys
from typing import Any, Iterator

import pytest

from .checking import Error, _program
from .cluster import PROTOCOL, Cluster
from .parts import this_run

SOCKET = os.environ.get("LABRYS_CONTROL")
"""Set only in the inner pytest."""

_STDERR = pytest.StashKey[int]()
"""The inner pytest's standard error, which no capture redirects."""

_parsers: list[pytest.Parser] = []
"""The last one knows the defaults of this session's options."""

# These options choose tests and report on them, which is the job of the outer pytest. Leaving them out also keeps the inner one the
# same however a test was selected, so that a failing seed fails again. `-k` and `-m` are passed on, because hooks skip tests by them.
_OUTER_OPTIONS = frozenset(
    """file_or_dir deselect ignore ignore_glob maxfail lf failedfirst newfirst stepwise stepwise_skip cacheclear
    verbose quiet color reportchars no_header no_summary durations xmlpath junitprefix capture plugins inifilename rootdir basetemp
    log_file numprocesses maxprocesses dist distload tx loadgroup cov_source cov_report reruns timeout htmlpath report_log
    labrys_sim labrys_seed labrys_seeds labrys_options override_ini""".split()  # noqa: SIM905
)


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("labrys", "tests on a cluster (labrys)")
    group.addoption("--labrys-sim", action="store_true", help="run the tests in the simulator, as LABRYS_SIM=1 does")
    group.addoption("--labrys-seeds", metavar="N", help="run each test with N seeds, as LABRYS_SEEDS does")
    group.addoption("--labrys-seed", metavar="SEED", help="the seed, or the first of several, as LABRYS_SEED is")
    group.addoption("--labrys-options", help="internal: the options of the outer pytest")
    group.addoption("--labrys-directory", help="internal: the working directory of the outer pytest")
    _parsers.append(parser)


@pytest.hookimpl(tryfirst=True)
def pytest_cmdline_main(config: pytest.Config) -> None:
    if config.option.labrys_options:
        options = pickle.loads(config.option.labrys_options.encode("latin-1"))
        vars(config.option).update(options)
        vars(config.known_args_namespace).update(options)  # `-W` is read from there.
    if SOCKET:
        # `addopts` may ask for these too.
        defaults = vars(_parsers[-1].parse_known_args([]))
        for name in _OUTER_OPTIONS & set(defaults) - {"file_or_dir", "capture", "plugins", "verbose", "no_header", "no_summary", "override_ini"}:
            setattr(config.option, name, defaults[name])
        config.option.verbose = -2
        del config.args[:-1]
        config.pluginmanager.register(_Inner())


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "labrys(system, **options): run the test on a cluster; the options are a campaign's")


def _exchange(call: dict[str, Any]) -> dict[str, Any]:
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(SOCKET or "")
        connection.sendall(json.dumps(call).encode() + b"\n")
        with connection.makefile("rb") as replies:
            reply: dict[str, Any] = json.loads(replies.readline())
            return reply


@pytest.fixture
def cluster(request: pytest.FixtureRequest) -> Cluster:
    """The cluster of a test that has the mark `labrys`."""
    if not SOCKET:
        pytest.fail('the fixture `cluster` needs a system. Add @pytest.mark.labrys(system="...") to the test', pytrace=False)
    cluster = Cluster(_exchange)
    # Shows where a test hangs, before Labrys kills it.
    faulthandler.dump_traceback_later(cluster._time_limit * 0.7, file=request.config.stash[_STDERR])
    return cluster


class _Inner:
    """Passes the outcome of the one test to Labrys."""

    def __init__(self) -> None:
        self._reports: list[dict[str, Any]] = []
        self._failure: dict[str, str] | None = None
        self._exit_reason: str | None = None
        self._skipping_fixture: str | None = None
        self._has_skip_decorator = False

    @pytest.hookimpl(hookwrapper=True)
    def pytest_fixture_setup(self, fixturedef: Any) -> Iterator[None]:
        outcome: Any = yield
        if outcome.excinfo is not None and self._skipping_fixture is None:  # It is read only if the set-up ends as skipped.
            self._skipping_fixture = fixturedef.argname

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_runtest_makereport(self, item: pytest.Item, call: pytest.CallInfo[None]) -> Iterator[None]:
        outcome: Any = yield
        report = outcome.get_result()
        self._has_skip_decorator = _has_skip_decorator(item)
        if report.failed and self._failure is None:
            raised = call.excinfo
            message = str(report.longrepr if raised is None else raised.exconly(tryshort=True))
            self._failure = {"error": "Failed" if raised is None else raised.typename, "message": message}

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._reports.append(self._config.hook.pytest_report_to_serializable(config=self._config, report=report))
        if report.failed:  # The teardown may hang, or end the process.
            self._finish()

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> Iterator[None]:
        # The outer pytest has decided to run it, by options and variables that this one may lack.
        selected = items[:]
        yield
        items[:] = items or selected
        for node in (node for item in items for node in item.listchain()):
            node.own_markers[:] = [mark for mark in node.own_markers if mark.name not in ("skip", "skipif")]

    def pytest_sessionstart(self, session: pytest.Session) -> None:
        self._config = session.config
        session.config.stash[_STDERR] = os.dup(2)

    def pytest_collection_finish(self) -> None:
        os.chdir(self._config.option.labrys_directory or ".")

    def pytest_keyboard_interrupt(self, excinfo: pytest.ExceptionInfo[BaseException]) -> None:
        # `pytest.exit`, or `q` in the debugger.
        self._exit_reason = str(getattr(excinfo.value, "msg", "interrupted"))
        self._failure = self._failure or {"error": "Exit", "message": self._exit_reason}

    @pytest.hookimpl(tryfirst=True)
    def pytest_report_teststatus(self, report: pytest.TestReport) -> tuple[str, str, str]:
        return "", "", ""

    def pytest_sessionfinish(self) -> None:
        if self._reports or self._exit_reason is not None:
            self._finish()
        # What remains to be printed is the summary of a session that the user has not started.
        sys.stdout.flush()
        os.dup2(os.open(os.devnull, os.O_WRONLY), 1)

    def _finish(self) -> None:
        report: dict[str, Any] = {"reports": self._reports, "exit_reason": self._exit_reason}
        report.update(skipping_fixture=self._skipping_fixture, has_skip_decorator=self._has_skip_decorator)
        _exchange({"call": "finish", "failure": self._failure, "report": json.loads(json.dumps(report, default=repr))})


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> bool | None:
    if SOCKET or item.get_closest_marker("labrys") is None or item.config.getoption("setuponly", False):
        return None
    hook = item.ihook
    hook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
    reports, exit_reason = _reports_of(item)
    # The fixtures of earlier tests end here, if the next test is outside their scope.
    ending = pytest.CallInfo.from_call(lambda: item.session._setupstate.teardown_exact(nextitem), "teardown")
    has_teardown = bool(reports) and reports[-1].when == "teardown"
    if ending.excinfo is not None and has_teardown and not reports[-1].failed:
        reports.pop()
    if ending.excinfo is not None or (reports and not has_teardown):
        reports.append(pytest.TestReport.from_item_and_call(item, ending))
    for report in reports:
        hook.pytest_runtest_logreport(report=report)
    hook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
    if exit_reason is not None:
        pytest.exit(exit_reason)
    return True


def _reports_of(item: pytest.Item) -> tuple[list[pytest.TestReport], str | None]:
    """Runs a test in Labrys. Returns the reports of its set-up, its call and its teardown, and the reason if it has ended the session."""
    from _pytest.skipping import evaluate_skip_marks

    try:
        skip = evaluate_skip_marks(item)
        if skip:
            return _without_test(item, "skipped", (str(item.path), (item.location[1] or 0) + 1, skip.reason)), None
        result = _run(item)
    except (Error, TypeError, pytest.fail.Exception) as error:
        return _without_test(item, "failed", str(error)), None
    inner = result["report"] or {"reports": [], "exit_reason": None}
    reports = [_restored(item, data) for data in inner["reports"]]
    if inner["exit_reason"] is not None:
        return (reports if any(report.failed for report in reports) else []), inner["exit_reason"]
    if all(report.passed and report.when != "call" for report in reports):
        message = result["message"] or "labrys: the test has not run to its end on the cluster"
        return _without_test(item, "failed", "\n".join(filter(None, [message, result["output"]]))), None
    skipped = next((report for report in reports if report.skipped), None)
    if result["passed"] and skipped is not None and _is_skipped_only_inside(item, skipped, inner):
        reason = skipped.longrepr[2] if isinstance(skipped.longrepr, tuple) else skipped.longrepr
        advice = "If that depends on a variable, name it in the description's `pass-environment`"
        return _without_test(item, "failed", f"labrys: the test has not run, because it is skipped only on the cluster ({reason}). {advice}"), None
    return _with_findings(reports, result), None


def _without_test(item: pytest.Item, outcome: str, text: Any) -> list[pytest.TestReport]:
    def report(when: Any, outcome: Any, text: Any = None) -> pytest.TestReport:
        return pytest.TestReport(item.nodeid, item.location, dict.fromkeys(item.keywords, 1), outcome, text, when)

    return [report("setup", "passed"), report("call", outcome, text), report("teardown", "passed")]


def _restored(item: pytest.Item, data: dict[str, Any]) -> pytest.TestReport:
    """Returns a report of the inner pytest as one of `item`."""
    report: pytest.TestReport = item.config.hook.pytest_report_from_serializable(config=item.config, data=data)
    report.nodeid, report.location = item.nodeid, item.location
    if item.config.option.capture == "no" and report.when == "teardown":
        print(report.capstdout + report.capstderr, end="")
    if report.skipped and isinstance(report.longrepr, list):
        report.longrepr = tuple(report.longrepr)  # JSON has no tuples.
    return report


def _is_skipped_only_inside(item: pytest.Item, skipped: pytest.TestReport, inner: dict[str, Any]) -> bool:
    """Returns whether the inner pytest has skipped a test that this one would run."""
    if inner["has_skip_decorator"]:
        return not _has_skip_decorator(item)
    needing_cluster = _fixtures_needing_cluster(item)
    # Code that has the cluster cannot run here, and may have its reasons from there.
    if skipped.when != "setup" or inner["skipping_fixture"] in needing_cluster:
        return False
    return not _is_skipped_here(item, needing_cluster)


def _has_skip_decorator(item: pytest.Item) -> bool:
    """Returns whether a decorator of `unittest` skips the test. Those leave no mark."""
    return any(getattr(getattr(item, owner, None), "__unittest_skip__", False) for owner in ("obj", "cls"))


def _fixtures_needing_cluster(item: Any) -> set[str]:
    """Returns `cluster`, and the fixtures of a test that request it directly or through others."""
    needing = {"cluster"}
    fixtures = item._fixtureinfo.name2fixturedefs
    while True:
        found = {name for name, definitions in fixtures.items() if any(needing.intersection(one.argnames) for one in definitions)}
        if found <= needing:
            return needing
        needing |= found


def _is_skipped_here(item: Any, left_out: set[str]) -> bool:
    """Returns whether a hook, or a fixture that is not left out, skips the test in this pytest too."""
    from _pytest.runner import call_and_report

    names = item.fixturenames
    item.fixturenames = [name for name in names if name not in left_out]
    try:
        return call_and_report(item, "setup", log=False).skipped
    finally:
        item.fixturenames = names


def _with_findings(reports: list[Any], result: dict[str, Any]) -> list[pytest.TestReport]:
    """Adds what Labrys has found to the reports of a test."""
    if result["passed"]:
        return reports
    failed = next((report for report in reports if report.failed), None)
    if failed is None:
        # The test itself has passed or was expected to fail, but Labrys has found something else.
        failed = next((report for report in reports if report.when == "call"), reports[0])
        vars(failed).pop("wasxfail", None)
        failed.outcome, failed.longrepr = "failed", result["message"]
    elif hasattr(failed.longrepr, "addsection"):
        failed.longrepr.addsection("labrys", result["message"])
    else:
        failed.longrepr = f"{failed.longrepr}\n{result['message']}"
    return reports


def _run(item: pytest.Item) -> dict[str, Any]:
    config = item.config
    options: dict[str, Any] = {}
    for mark in reversed(list(item.iter_markers("labrys"))):
        options.update(zip(["system"], mark.args), **mark.kwargs)
    is_debugged = config.getoption("usepdb", False) or config.getoption("trace", False)
    has_terminal = not hasattr(config, "workerinput") and sys.__stdin__ is not None

    def test_from(directory: os.PathLike[str]) -> str:
        return "::".join([os.path.relpath(item.path, directory), *item.nodeid.split("::", 1)[1:]])

    switches = {"LABRYS_SIM": "1" if config.option.labrys_sim else None}
    switches.update(LABRYS_SEEDS=config.option.labrys_seeds, LABRYS_SEED=config.option.labrys_seed)
    environment = {**os.environ, **{name: value for name, value in switches.items() if value is not None}}
    environment["LABRYS_TEST_RUN"] = this_run()  # The recorders inside cannot see this process.
    # `-s` must not change the course of a simulated test.
    capture_method = config.option.capture if environment.get("LABRYS_SIM", "") in ("", "0") else "fd"
    expressions = {"-k": config.option.keyword, "-m": config.option.markexpr}
    selection = [word for flag, expression in expressions.items() if expression for word in (flag, expression)]
    request = {
        "protocol": PROTOCOL,
        "name": item.nodeid,
        "command": _inner_command(config, test_from(config.rootpath), capture_method),
        "repeat": ["pytest", test_from(config.invocation_params.dir), *selection],
        "options": options,
        "is_live": has_terminal,
        "is_debugged": bool(is_debugged),
    }
    if hasattr(config, "cache"):
        config.cache.mkdir("labrys")  # The simulator must see the same files in the first session as in later ones.
    capture = config.pluginmanager.get_plugin("capturemanager")
    with contextlib.ExitStack() as stack:
        if capture is not None and has_terminal:
            capture.suspend_global_capture(in_=True)
            stack.callback(capture.suspend_global_capture)
            stack.callback(capture.resume_global_capture)
        command = [_program(), "own-test", json.dumps(request, default=os.fspath)]
        stdin = None if is_debugged or os.isatty(0) else subprocess.DEVNULL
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


def _inner_command(config: pytest.Config, test: str, capture: str) -> list[str]:
    command = [sys.executable, "-m", "pytest", test, "-p", __name__, "--rootdir=.", "--no-header", "--no-summary"]
    command += ["-o", "cache_dir=/dev/shm/pytest-cache", "-o", "console_output_style=classic", f"--capture={capture}"]
    if hasattr(config.option, "no_cov"):  # One test would miss the threshold of pytest-cov.
        command.append("--no-cov")
    command += [word for override in config.option.override_ini or [] for word in ("-o", override)]
    directory = os.path.relpath(config.invocation_params.dir, config.rootpath)
    if not directory.startswith(os.pardir):  # The simulator has only the files below the root.
        command.append(f"--labrys-directory={directory}")
    if config.inipath:
        command += ["-c", os.path.relpath(config.inipath, config.rootpath)]
    command += [word for plugin in config.option.plugins if plugin != __name__ for word in ("-p", plugin)]
    defaults = vars(_parsers[-1].parse_known_args([]))
    given = vars(config.option).items()
    changed = {name: value for name, value in sorted(given) if name not in _OUTER_OPTIONS and value != defaults.get(name, value)}
    # Protocol 0 keeps text as text, so that Labrys can find and mask the secrets in it.
    return command + (["--labrys-options=" + pickle.dumps(changed, 0).decode("latin-1")] if changed else [])
