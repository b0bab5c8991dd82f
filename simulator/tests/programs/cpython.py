"""Runs a module of CPython's own tests: `cpython.py MODULE SKIPPED…`. Writes a line with the outcome and the name of each to `results`."""

import os, sys, tempfile, unittest

from test import support

support.use_resources, support.verbose = [], 0
RESULTS, PID = os.path.abspath("results"), os.getpid()


def note(outcome, test):
    # Some tests fork.
    if os.getpid() == PID:
        with open(RESULTS, "a") as file:
            print(outcome, test.id(), file=file)


class Result(unittest.TestResult):
    def addSuccess(self, test):
        note("passed", test)

    def addError(self, test, error):
        note("failed", test)

    addFailure = addError


def tests_of(suite):
    return [test for part in suite for test in tests_of(part)] if isinstance(suite, unittest.TestSuite) else [suite]


tests = tests_of(unittest.defaultTestLoader.loadTestsFromName("test." + sys.argv[1]))
with tempfile.TemporaryDirectory(dir="/dev/shm") as scratch:
    os.chdir(scratch)
    unittest.TestSuite(test for test in tests if not {test.id(), test.id().rpartition(".")[0]} & set(sys.argv[2:])).run(Result())
os._exit(0)
