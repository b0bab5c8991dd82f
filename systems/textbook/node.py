"""What all protocols share: messages, a disk, a clock, and the connection to clients.

Nodes are numbered from 1. They call each other's methods over UDP, so a message may be lost, delayed or reordered. Nothing is
retransmitted, and duplicates are dropped. A method runs without interruption until its next `await`.
"""
import asyncio, datetime, importlib, inspect, json, os, sys, traceback

from clock import Clock


class Rejected(Exception):
    """The request had no effect, and never will. The client reports `fail`."""


class Timeout(Exception):
    """No reply arrived, so the outcome is unknown. The client reports `info`."""


class Disk(dict):
    """A dict that survives a crash. Keys are strings or tuples. `disk[key] = value` and `disk.update(…)` are atomic and durable."""

    def __init__(self, path):
        self.log = open(path, "a+")
        self.log.seek(0)
        complete = [line for line in self.log if line.endswith("\n")]
        self.log.truncate(sum(map(len, complete)))
        for line in complete:
            super().update((tuple(key) if isinstance(key, list) else key, value) for key, value in json.loads(line))

    def __setitem__(self, key, value):
        self.update({key: value})

    def update(self, changes):
        print(json.dumps(list(changes.items())), file=self.log, flush=True)
        os.fsync(self.log.fileno())
        super().update(changes)

    def table(self, name):
        """Returns `{key: value}` for the entries `disk[name, key]` that are not None."""
        return {key[1]: value for key, value in self.items() if key[0] == name and value is not None}


def apply(f, current, value):
    """Returns a register's value after the operation `read`, `write` or `cas`."""
    if f == "cas" and current != value[0]:
        raise Rejected("precondition-failed")
    return current if f == "read" else value if f == "write" else value[1]


def unique():
    """Returns an identifier that no node has used before."""
    return os.urandom(8).hex()


class Node(asyncio.DatagramProtocol):
    """The base class of all protocols. A subclass must override `request`, and may override `start`."""

    flaws = []  # The values of `--option flaw` that the protocol knows, besides "none".

    def __init__(self, me, addresses, port, data, clock, flaw):
        self.me, self.nodes, self.flaw = me, list(range(1, len(addresses) + 1)), flaw
        self.addresses, self.port = dict(zip(self.nodes, addresses)), port
        self.data, self.disk, self.clock = data, Disk(f"{data}/log"), clock
        self._replies, self._seen, self._tasks = {}, set(), set()

    async def start(self):
        """Runs after each start of the process, before any message is handled."""

    async def request(self, f, key, value):
        """Performs a client's operation and returns its result, or raises Rejected or Timeout."""
        raise NotImplementedError

    def log(self, text):
        """Writes a line that the report shows on its timeline."""
        print(datetime.datetime.now(datetime.timezone.utc).strftime("%Y-%m-%dT%H:%M:%S.%fZ"), text, flush=True)

    async def call(self, node, method, *arguments, timeout=0.4):
        """Runs `method` on `node` and returns its result, or raises Rejected or Timeout. Tuples arrive as lists."""
        call = unique()
        self._replies[call] = reply = asyncio.get_running_loop().create_future()
        self._send({"call": call, "method": method.__name__, "arguments": arguments}, (self.addresses[node], self.port))
        await asyncio.wait([reply], timeout=timeout)
        del self._replies[call]
        if not reply.done():
            raise Timeout(f"no reply to {method.__name__} from n{node}")
        if "rejected" in reply.result():
            raise Rejected(reply.result()["rejected"])
        return reply.result()["result"]

    async def call_until_reply(self, node, method, *arguments):
        """Repeats a call until it gets a reply. The method may run more than once."""
        while True:
            try:
                return await self.call(node, method, *arguments)
            except Timeout:
                pass

    async def gather(self, nodes, count, method, *arguments):
        """Calls all `nodes` at once and returns the first `count` results, or raises Timeout."""
        results = []
        for call in asyncio.as_completed([self.spawn(self.call(node, method, *arguments)) for node in nodes]):
            result = await call
            results += [] if isinstance(result, Exception) else [result]
            if len(results) == count:
                return results
        raise Timeout(f"{len(results)} of {count} replies to {method.__name__}")

    def spawn(self, coroutine):
        """Runs a coroutine in the background, and returns its task.

        If the coroutine raises Rejected or Timeout, that exception becomes the task's result. Any other exception crashes the node.
        """
        async def guarded():
            try:
                return await coroutine
            except (Rejected, Timeout) as error:
                return error
            except Exception:
                traceback.print_exc()
                os._exit(1)

        task = asyncio.create_task(guarded())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def every(self, seconds, function):
        """Runs an async function repeatedly, sleeping for `seconds` before each run."""
        async def repeat():
            await self._formed.wait()
            while True:
                await asyncio.sleep(seconds)
                await self.spawn(function())

        self.spawn(repeat())

    def ping(self):
        pass

    def _send(self, message, address):
        self._socket.sendto(json.dumps(message).encode(), address)

    def connection_made(self, transport):
        self._socket = transport

    def datagram_received(self, data, sender):
        message = json.loads(data)
        if "method" not in message:
            reply = self._replies.get(message["call"])
            if reply and not reply.done():
                reply.set_result(message)
        elif message["call"] not in self._seen:
            self._seen.add(message["call"])
            self.spawn(self._handle_call(message, sender))

    async def _handle_call(self, message, sender):
        try:
            result = getattr(self, message["method"])(*message["arguments"])
            reply = {"result": await result if inspect.isawaitable(result) else result}
        except Rejected as error:
            reply = {"rejected": str(error)}
        self._send({"call": message["call"], **reply}, sender)

    async def _serve_client(self, reader, writer):
        try:
            async for line in reader:
                op = json.loads(line)
                result = await self.spawn(self.request(op["f"], op.get("key"), op["value"]))
                if isinstance(result, Exception):
                    completion = {"type": "fail" if isinstance(result, Rejected) else "info", "error": str(result)}
                else:
                    completion = {"type": "ok"} if result is None else {"type": "ok", "value": result}
                writer.write(json.dumps(completion).encode() + b"\n")
        except ConnectionError:
            pass
        writer.close()

    async def _run(self):
        self._formed = asyncio.Event()
        self.spawn(self.clock.follow_faults())
        await self.start()
        await asyncio.get_running_loop().create_datagram_endpoint(lambda: self, (self.addresses[self.me], self.port))
        if "formed" not in self.disk:  # At the first start, wait for all peers, so that a slow one is not mistaken for a failed one.
            await asyncio.gather(*(self.call_until_reply(node, self.ping) for node in self.nodes))
            self.disk["formed"] = True
        self._formed.set()
        server = await asyncio.start_server(self._serve_client, self.addresses[self.me], self.port)
        await server.serve_forever()


def refuse(problem):
    """Prints `problem`, and exits with the code that system.toml reserves for a node that cannot start."""
    print(problem, file=sys.stderr)
    sys.exit(3)


def main(protocol, flaw, me, addresses, port, data, clock_file=None):
    module = importlib.import_module(protocol.replace("-", "_"))
    kind = getattr(module, protocol.title().replace("-", ""))
    if flaw not in ["none", *kind.flaws]:
        refuse(f"{protocol} has no flaw `{flaw}`. Use {', '.join(['none', *kind.flaws])}")
    os.makedirs(data, exist_ok=True)
    asyncio.run(kind(int(me), addresses.split(","), int(port), data, Clock(clock_file), flaw)._run())


if __name__ == "__main__":
    sys.modules["node"] = sys.modules["__main__"]  # The protocols must import these classes, not copies of them.
    main(*sys.argv[1:])
