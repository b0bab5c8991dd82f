"""The scenarios of ../../inner.rs."""

import multiprocessing
import os
import threading
import unittest

import pytest

from labrys import History

pytestmark = pytest.mark.labrys(system="./kv", nodes=1)


def client(cluster, number):
    """Each client reads what only the test's first process has written."""
    for value in range(20):
        with cluster.history.operation("write", number, value):
            pass
        with cluster.history.operation("read", "k") as read:
            read.result = "first"


def test_clients(cluster):
    def run(starters, first):
        clients = [start(target=client, args=(cluster, number)) for number, start in enumerate(starters, first)]
        for one in clients:
            one.start()
        for one in clients:
            one.join()
            assert getattr(one, "exitcode", 0) == 0

    def write():
        with cluster.history.operation("write", "k", "first"):
            pass

    fork, spawn = (multiprocessing.get_context(method).Process for method in ("fork", "spawn"))
    writer = fork(target=write)  # Before this process has touched the history.
    writer.start()
    writer.join()
    run([threading.Thread, fork, threading.Thread, fork, spawn], 0)
    write()
    run([fork, fork, threading.Thread], 10)


@pytest.fixture
def skips_inside():
    if "LABRYS_CONTROL" in os.environ:
        pytest.skip("<no variable>")


@pytest.fixture
def skips():
    pytest.skip("<not today>")


@pytest.fixture(params=[lambda: os._exit(0), lambda: pytest.exit("enough", 0)], ids=["process", "session"])
def ends(request):
    yield
    request.param()


def test_marked(cluster):
    raise AssertionError("<ran>")


def test_deselected(cluster):
    raise AssertionError("<ran>")


@pytest.mark.slow
def test_slow(cluster):
    raise AssertionError("<ran>")


def test_skipped_inside(skips_inside, cluster):
    pass


def test_skipped(skips, cluster):
    pass


def test_skipped_after_cluster(cluster, skips_inside):
    pass


@unittest.skipUnless("LABRYS_CONTROL" not in os.environ, "<no variable>")
def test_skipped_by_decorator(cluster):
    pass


@pytest.fixture
def nodes(cluster):
    return cluster.nodes


def test_skipped_everywhere(nodes, skips):
    pass


@pytest.fixture
def large(nodes):
    if len(nodes) < 3:
        pytest.skip("<too small>")


def test_skipped_by_cluster(large):
    pass


@pytest.mark.parametrize("part", [1, 2])
def test_own_file(cluster, part):
    history = History("history.jsonl")
    with history.operation("write", "k", part):
        pass
    with history.operation("read", "k") as read:
        read.result = part
    assert history.part >= part  # Each seed adds one.


def test_unfinished(cluster):
    os._exit(0)


def test_erased(cluster, ends):
    raise AssertionError("<ran>")
