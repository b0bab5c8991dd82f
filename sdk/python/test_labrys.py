"""Records and checks histories of correct and broken registers, also with models in this process. `labrys` must be in `PATH`."""

import collections
import contextlib
import dataclasses
import io
import json
import os
import pathlib
import subprocess
import sys
import tempfile
import threading
import time
import types
import unittest

import labrys
from labrys import FrozenDict, History, Op, check

THREADS = 4


class Register:
    """A register behind a lossy network. If it is stale, reads never see writes."""

    def __init__(self, is_stale):
        self.value, self.is_stale = None, is_stale

    def write(self, value):
        if value % 10 == 3:
            raise TimeoutError("the request was lost")
        self.value = value
        if value % 10 == 6:
            raise TimeoutError("the reply was lost")

    def read(self):
        return None if self.is_stale else self.value


class Recorded(unittest.TestCase):
    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.path = os.path.join(directory.name, "history.jsonl")
        self.history = History(self.path)
        self.round = threading.Barrier(THREADS)

    def write_and_read(self, register, first):
        for value in range(first, first + 10):
            self.round.wait()
            try:
                with self.history.operation("write", "x", value) as op:
                    register.write(value)
            except TimeoutError:
                pass
            with self.history.operation("read", "x") as op:
                op.result = register.read()

    def assert_exit_code(self, code):
        self.assertEqual(subprocess.run(["labrys", "check", self.path]).returncode, code)

    def use(self, register):
        threads = [
            threading.Thread(target=self.write_and_read, args=(register, 10 * number)) for number in range(THREADS)
        ]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()

    def test_a_correct_register_is_valid(self):
        self.use(Register(is_stale=False))
        self.assert_exit_code(0)

    def test_a_stale_register_is_invalid(self):
        self.use(Register(is_stale=True))
        self.assert_exit_code(1)

    def test_check_judges_only_the_part_of_its_recorder(self) -> None:
        self.use(Register(is_stale=True))
        first, self.history = self.history, History(self.path)
        self.use(Register(is_stale=False))
        self.assertEqual([validity(history, None) for history in (first, self.history, self.path)], ["invalid", "valid", "invalid"])
        self.assertEqual(validity(History(self.path), "register"), "unknown")

    def test_a_failed_write_must_not_be_visible(self):
        with self.history.operation("write", "x", 1) as op:
            op.fail()
        with self.history.operation("read", "x") as op:
            op.result = 1
        self.assert_exit_code(1)

    def test_a_failed_cas_is_not_an_observation(self):
        with self.history.operation("write", "x", 1):
            pass
        with self.history.operation("cas", "x", [1, 2]) as op:
            op.fail()
        with self.history.operation("read", "x") as op:
            op.result = 1
        self.assert_exit_code(0)

    def test_check_uses_a_model_with_further_fields_and_prints_the_counterexample(self):
        model = pathlib.Path(__file__).parents[2] / "docs/examples/versioned.py"
        with self.history.operation("put", "x", "a", version=0):
            pass
        with self.history.operation("get", "x") as op:
            op.result = "a"
        self.assertTrue(labrys.check(self.history, model=model))
        with self.history.operation("put", "x", "b", version=0):
            pass
        with contextlib.redirect_stdout(io.StringIO()) as printed:
            verdict = labrys.check(self.history, model=model, all=True)
        self.assertEqual((bool(verdict), verdict.validity), (False, "invalid"))
        self.assertIn('put "b" version=0', printed.getvalue())
        with self.assertRaisesRegex(labrys.Error, "unknown model"):
            labrys.check(self.history, model="nothing")

    def test_a_total_that_equals_the_argument_is_a_result(self):
        for total, expected in [(1, "unknown"), (2, "valid"), (1, "invalid")]:
            with self.history.operation("increment", "x", 1) as op:
                op.result = total
            self.assertRaisesRegex(labrys.Error, "increment-and-get", check, self.history, "counter")
            self.assertEqual(validity(self.history, "counter", function="increment=increment-and-get"), expected)

    def test_a_total_is_not_taken_for_the_missing_argument(self):
        for total in [1, 2, 3]:
            with self.history.operation("increment", "x") as op:
                op.result = total
        self.assertEqual(validity(self.history, "counter", function="increment=increment-and-get"), "valid")

    def test_a_model_of_the_user_gets_the_total(self):
        class Counter:
            initial = 0

            def step(self, state, op):
                if op.result == state + op.value:
                    yield op.result

        for total in [1, 2]:
            with self.history.operation("add", "x", 1) as op:
                op.result = total
        self.assertEqual(validity(self.history, Counter), "valid")

    def test_bytes_are_refused_with_a_hint(self):
        with self.assertRaisesRegex(TypeError, r"read.* b'1'.*value\.decode\(\)"):
            with self.history.operation("read", "x") as op:
                op.result = b"1"


# This module is a model too.
initial = None


def step(state, op):
    if op.f == "write":
        yield op.value
    elif op.unknown or op.result == state:
        yield state


def validity(history, model, **options):
    with contextlib.redirect_stdout(io.StringIO()):
        return check(history, model, **options).validity


class Models(unittest.TestCase):
    def test_a_model_is_a_module_a_class_or_an_object(self):
        class Static:
            initial = None
            step = step

        class WithSelf:
            def initial(self):
                return None

            def step(self, state, op):
                return step(state, op)

        class WithThis:
            initial = None

            def step(this, state, op):
                return step(state, op)

        for model in (sys.modules[__name__], Static, WithThis, WithSelf, WithSelf(), "register"):
            found = [validity([Op("write", value=1), Op("write", value=2), Op("read", result=result)], model) for result in (2, 1)]
            self.assertEqual(found, ["valid", "invalid"], model)

    def test_times_order_the_operations_in_any_unit(self):
        module = sys.modules[__name__]
        for unit, first in [(1, 0), (1e-12, 0), (10**15, -(10**18))]:
            at = lambda start, end: {"start": first + unit * start, "end": first + unit * end}
            stale = lambda start, **outcome: [
                Op("read", **at(start, 8)),
                Op("write", value=1, **at(0, 5), **outcome),
                Op("read", result=1, **at(9, 9)),
            ]
            found = [validity(history, module) for history in (stale(5), stale(6), stale(6, unknown=True))]
            self.assertEqual(found, ["valid", "invalid", "valid"], unit)
        records = [{"process": 0, "f": "write", "value": 1, "start": 0, "end": 5}, {"process": 1, "f": "read", "result": 2, "start": 3, "end": 9}]
        self.assertEqual(validity(records, module), "invalid")

    def test_a_model_gets_an_operation_as_it_was_constructed(self):
        parts = lambda op: (op.f, op.key, op.value, op.result, op.error, op.ok, op.failed, op.fields, op.result_fields, op.process, op.start)
        history = [
            Op("put", ("a", 1), {"b": [2**70, 0.5]}, True, version=3, result_fields={"etag": "e"}, process="p", start=0, end=1),
            Op("put", failed=True, error="rejected", process=4, start=2.5, end=3),
        ]
        seen = []

        class Spy:
            def check(operations):
                seen.extend(operations)
                return []

        self.assertEqual(validity(history, Spy), "valid")
        self.assertEqual([*map(parts, seen)], [*map(parts, history)])
        self.assertEqual([*step(1, Op("read", result=1)), *step(2, Op("read", result=1)), *step(3, Op("read", unknown=True))], [1, 3])

    def test_an_operation_refuses_what_would_be_lost(self):
        for arguments in [{"status": "timeout"}, {"error": "timeout"}, {"result": 1, "failed": True}, {"value": {1: 2}}, {"start": 1}]:
            self.assertRaises(TypeError, Op, "read", **arguments)
        self.assertRaisesRegex(labrys.Error, "every operation has times", check, [Op("read"), Op("read", start=0, end=1)])

    def test_states_that_differ_only_in_a_type_are_different(self):
        Pair = collections.namedtuple("Pair", "first second")
        Box = dataclasses.make_dataclass("Box", ["content"], frozen=True)
        wrappers = [
            lambda x: x, lambda x: (0, (x,)), lambda x: frozenset([x]), lambda x: FrozenDict({x: 0}), lambda x: FrozenDict(a=x),
            lambda x: Pair(0, x), Box,
        ]

        class Typed:
            initial = None

            def partition(op):
                return op.key

            def step(state, op):
                if op.f == "write":
                    yield wrappers[op.key[0]](op.value)
                elif repr(state) == repr(wrappers[op.key[0]](op.result)):
                    yield state

        values, history, expected = [1, True, 1.0], [], {}
        for number in range(len(wrappers)):
            for written in range(3):
                for read in range(3):
                    key = (number, written, read)
                    history += [Op("write", key, values[written]), Op("read", key, result=values[read])]
                    expected[key] = "valid" if written == read else "invalid"
        with contextlib.redirect_stdout(io.StringIO()):
            partitions = check(history, Typed, all=True).details["checks"][0]["partitions"]
        self.assertEqual({tuple(partition["key"]): partition["validity"] for partition in partitions}, expected)

    def test_a_state_that_is_changed_in_place_is_an_error(self):
        class Plain:
            def __init__(self):
                self.items = collections.deque()

        class Slotted:
            __slots__ = ("items",)
            __eq__, __hash__ = lambda self, other: self.items == other.items, lambda self: 0

            def __init__(self):
                self.items = []

        for kind in (Plain, Slotted):
            for is_undone in (False, True):

                class Changes:
                    initial = (kind(),)

                    def step(state, op):
                        state[0].items.append(op.value)
                        yield state
                        if is_undone:
                            state[0].items.pop()

                with self.assertRaisesRegex(labrys.Error, "changed in place"):
                    check([Op("add", value=1), Op("add", value=2)], Changes)

    def test_yielding_a_verdict_is_an_error_even_if_the_initial_state_is_none(self):
        def model(write, read):
            def step(state, op):
                yield write(op.value) if op.f == "write" else read(op.result == state, state)

            return types.SimpleNamespace(initial=None, step=step)

        history = [Op("write", value=1), Op("read", result=2)]
        for mistaken in [model(lambda value: (True, value), lambda ok, state: (ok, state)), model(lambda value: value, lambda ok, _: ok)]:
            self.assertRaisesRegex(labrys.Error, "Yield only the next state", check, history, mistaken)
        self.assertTrue(check(history, model(lambda value: (True, value), lambda _, state: (False, state[1]))))

    def test_a_model_stops_running_after_the_time_limit(self):
        stopped = threading.Event()

        class Endless:
            initial = 0

            def step(state, op):
                try:
                    while True:
                        time.sleep(0.01)
                        yield state
                finally:
                    stopped.set()

        self.assertEqual(validity([Op("add")], Endless, check_time_limit="2s"), "unknown")
        self.assertTrue(stopped.wait(30))

    def test_a_counterexample_speaks_of_python_and_not_of_temporary_files(self):
        with contextlib.redirect_stdout(io.StringIO()):
            text = check([Op("write", value=1), Op("read", result=2)], sys.modules[__name__]).text
        self.assertIn('add report="DIR"', text)
        self.assertNotIn("is in line", text)

    def test_an_exception_in_a_model_is_an_error_with_its_traceback(self):
        class Broken:
            initial = 0

            def step(state, op):
                yield op["version"]

        with self.assertRaisesRegex(labrys.Error, r"(?s)Broken failed on #0.*test_labrys.py.*no field 'version'"):
            check([Op("put")], Broken)


class Clients(unittest.TestCase):
    def error_of(self, statement):
        program = f"import json, labrys, struct\ndef execute(op): {statement}\nlabrys.client(execute, reads=['read'])"
        request = json.dumps({"id": 1, "f": "read", "value": None, "process": 0, "timeout_ms": 1000})
        ended = subprocess.run([sys.executable, "-c", program], input=request, capture_output=True, text=True, cwd=pathlib.Path(__file__).parent)
        return json.loads(ended.stdout)["error"]

    def test_an_empty_reply_is_not_taken_for_a_closed_connection(self):
        for parse in ["json.loads('')", "json.loads(b' ')", "int(b'')", "float('')", "a, b = ''.split()", "struct.unpack('q', b'')"]:
            self.assertEqual(self.error_of(parse)[0], "client-bug", parse)
        self.assertEqual(self.error_of("raise ConnectionError('closed')"), "ConnectionError: closed")


if __name__ == "__main__":
    unittest.main()
