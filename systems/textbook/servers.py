"""Real Redis and PostgreSQL servers as parts of a node, and just enough of their wire protocols to need no driver."""
import asyncio, contextlib, glob, os, shutil, struct, subprocess

from node import Rejected, Timeout, refuse

TIMEOUT = 1.5  # seconds


def program(name, package):
    path = os.pathsep.join([os.environ["PATH"], *glob.glob("/usr/lib/postgresql/*/bin")])
    return shutil.which(name, path=path) or refuse(f"cannot find `{name}`. Install it: apt-get install {package}")


class Server:
    """A server on the node `host`, and a pool of connections to it."""

    def __init__(self, node, host):
        self.address, self.idle = node.addresses[host], []
        if node.me == host:
            self.launch(node.data)

    async def open(self):
        return await asyncio.open_connection(self.address, self.port)

    @contextlib.asynccontextmanager
    async def session(self):
        """Yields a function that runs a command. After an error the connection is closed, which rolls back its transaction."""
        async def within_timeout(coroutine):
            try:
                return await asyncio.wait_for(coroutine, TIMEOUT)
            except (OSError, EOFError, asyncio.TimeoutError):
                raise Timeout(f"no reply from {type(self).__name__}")

        reader, writer = self.idle.pop() if self.idle else await within_timeout(self.open())
        try:
            yield lambda *command: within_timeout(self.exchange(reader, writer, *command))
        except BaseException:
            writer.close()
            raise
        self.idle.append((reader, writer))

    async def run(self, *command):
        async with self.session() as run:
            return await run(*command)

    async def when_up(self, *command):
        while True:
            with contextlib.suppress(Rejected, Timeout):
                return await self.run(*command)
            await asyncio.sleep(0.1)


class Redis(Server):
    port = 6379

    def launch(self, data):
        settings = f"--bind {self.address} --protected-mode no --appendonly yes --appendfsync always".split()
        subprocess.Popen([program("redis-server", "redis-server"), *settings, "--dir", data])

    async def exchange(self, reader, writer, *words):
        """Returns a reply that is a single value, as a string or None."""
        writer.write((f"*{len(words)}\r\n" + "".join(f"${len(str(word))}\r\n{word}\r\n" for word in words)).encode())
        line = (await reader.readuntil()).decode().strip()
        if line[0] == "-":
            raise Rejected(line)
        if line[0] == "$":
            return None if line == "$-1" else (await reader.readuntil()).decode().strip()
        return line[1:]


class PostgreSQL(Server):
    port = 5432

    def launch(self, data):
        # PostgreSQL refuses to run as root, so it runs in a user namespace that maps root to another user.
        as_user, directory = ["unshare", "--user", "--map-user=1000", "--map-group=1000"], f"{data}/postgresql"
        if not os.path.exists(directory):
            initdb = [program("initdb", "postgresql"), "--auth=trust", "--username=postgres", "--no-sync", directory]
            subprocess.run([*as_user, *initdb], check=True)
            with open(f"{directory}/pg_hba.conf", "a") as rules:
                rules.write("host all all 0.0.0.0/0 trust\n")
        settings = ["-h", self.address, "-k", "", "--deadlock_timeout=50ms", "--dynamic_shared_memory_type=mmap"]
        subprocess.Popen([*as_user, program("postgres", "postgresql"), "-D", directory, *settings])

    async def open(self):
        reader, writer = await super().open()
        writer.write(struct.pack("!ii", 23, 3 << 16) + b"user\0postgres\0\0")
        await self.result(reader)
        return reader, writer

    async def exchange(self, reader, writer, statement):
        writer.write(b"Q" + struct.pack("!i", len(statement) + 5) + statement.encode() + b"\0")
        return await self.result(reader)

    async def result(self, reader):
        """Returns the first column of the last row, as a string or None."""
        value = error = None
        while True:
            kind, length = struct.unpack("!ci", await reader.readexactly(5))
            body = await reader.readexactly(length - 4)
            if kind == b"D":
                value = body[6:].decode()
            elif kind == b"E":
                error = next(field[1:].decode() for field in body.split(b"\0") if field.startswith(b"M"))
            elif kind == b"Z" and error:  # The server reported an error and stayed connected, so it rolled the statement back.
                raise Rejected(error)
            elif kind == b"Z":
                return value
