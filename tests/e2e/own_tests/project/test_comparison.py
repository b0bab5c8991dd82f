"""A suite that must end alike with and without a cluster. ../comparison.rs runs it with pytest's options and plugins."""

import logging
import os
import select
import unittest
import warnings

import pytest

SCOPE = os.environ["LABRYS_SCOPE"]
pytestmark = [pytest.mark.labrys(system="./kv", nodes=1, scope=SCOPE)] if SCOPE else []


@pytest.fixture
def broken():
    raise OSError("in the set-up")


@pytest.fixture
def untidy():
    yield
    raise OSError("in the teardown")


def test_passes(record_property, monkeypatch, tmp_path):
    print("printed")
    logging.getLogger("the test").warning("logged")
    record_property("answer", 42)
    monkeypatch.chdir(tmp_path)


def test_fails():
    assert [1, 2] == [1, 3]


def test_error_before(broken):
    pass


def test_error_after(untidy):
    pass


def test_skips():
    pytest.skip("not today")


@pytest.mark.xfail(strict=True)
@pytest.mark.parametrize("number", [1, 2])
def test_expected_failure(number):
    assert number == 1


def test_warns():
    warnings.warn("old", DeprecationWarning, stacklevel=1)


def test_subtests(subtests):
    for number in range(2):
        with subtests.test(number=number):
            assert number == 0


@pytest.mark.timeout(1)
def test_too_slow():
    select.select([], [], [])


def test_fails_once(request):
    seen = request.config.rootpath / "seen"
    is_first = not seen.exists()
    seen.touch()
    assert not is_first


class TestCase(unittest.TestCase):
    def test_of_unittest(self):
        self.assertEqual(1, 2)
