#!/usr/bin/env bash
# write.sh ARCHIVE: writes a sample of everything that the `labrys` on PATH stores, apart from the
# reference store's data. tests/e2e/stored.rs opens it. See "Change a stored format" in CONTRIBUTING.md.
set -euo pipefail
archive=$(realpath "$1")
[ ! -e "$archive" ] || { echo "$archive exists, and a sample is never edited" >&2; exit 1; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

# Runs Labrys, which must end with the exit code in the first argument.
expect() {
    local code=0
    labrys "${@:2}" > log 2>&1 || code=$?
    [ "$code" = "$1" ] || { cat log; echo "exit code $code of: labrys ${*:2}"; exit 1; } >&2
}

# The server is the only program that the description names, so a series resumes on any machine.
mkdir db
cat > db/server.py <<'END'
#!/usr/bin/env python3
"""Keeps each key in a file. With the option `forgets`, a restart loses them."""
import os, socket, sys
address, data, forgets = sys.argv[1:]
os.chdir(data)
if forgets == "true":
    for name in os.listdir():
        os.remove(name)
server = socket.create_server((address, 8080))
while True:
    with server.accept()[0] as link, link.makefile("rb") as request:
        words = request.readline().split()
        length = 0
        while (line := request.readline().lower()).strip():
            if line.startswith(b"content-length:"):
                length = int(line[15:])
        if not words:
            continue
        key = b"key" + words[1][1:]
        if words[0] == b"PUT":
            with open("new", "wb") as file:
                file.write(request.read(length))
            os.rename("new", key)
        body = open(key, "rb").read() if os.path.exists(key) else b"null"
        head = b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %d\r\n\r\n" % len(body)
        link.sendall(head + body)
END
chmod +x db/server.py
cat > db/system.toml <<'END'
port = 8080
start = ["{system}/server.py", "{address}", "{data}", "{forgets}"]
options.forgets = { help = "Lose everything at a restart", default = "false" }
client.http = { read = "GET /{key}", write = "PUT /{key} {value}" }
defaults.nodes = 1
END
cat > kill.toml <<'END'
system = "db"
testbed = "sim"
time-limit = "2s"
rate = 20.0
concurrency = "2"
unique-values = true
faults = [{ at-ms = 1000, duration-ms = 100, kind = "kill", target = "n1" }]
END

# Runs.
expect 0 sim kill.toml --seed 1 --name valid
expect 0 test kill.toml --testbed netns --seed 1 --name real
expect 1 sim kill.toml --seed 1 --name invalid --option forgets=true
expect 0 shrink labrys-runs/latest
expect 2 sim --seed 1 --name undecided --time-limit 1s -- sleep 100000
# Some seeds of default runs have trials.
for seed in 1 2; do
    expect 0 sim --system db --seed $seed --name default --time-limit 20s --rate 3 --concurrency 2
done

# A run in parts, which little memory makes small.
(
    ulimit -d 48000
    TOKIO_WORKER_THREADS=2 expect 0 test --system db --seed 1 --name parts --swarm false \
        --nemesis none --unique-values true --concurrency 2 --rate 400 --time-limit 25s
)
compgen -G 'labrys-runs/parts/*/parts/000001.jsonl.gz' > /dev/null

# A fault and a test of the user's own.
cat > db/faults.py <<'END'
def bounce(cluster, random):
    cluster.kill(cluster.targets)
END
{ echo 'own-faults.bounce = "db/faults.py"'; sed 's/kind = "kill"/kind = "bounce"/' kill.toml; } > own.toml
expect 0 sim own.toml --seed 1 --name own-fault
cat > own-test.toml <<'END'
system = "db"
own-test = "fails"
command = ["python3", "-c", """import os, socket
link = socket.socket(socket.AF_UNIX)
link.connect(os.environ["LABRYS_CONTROL"])
link.sendall(b'{"call": "finish", "failure": {"error": "Failed", "message": "as it should"}}\\n')
link.recv(99)"""]
END
expect 1 sim own-test.toml --seed 1 --name own-test

# A sweep that has tried all its points, and one that was killed. The service is the same server.
mkdir service
cat > service/system.toml <<'END'
restart = "always"
defaults = { failover-time = "100ms", recovery-timeout = "8s" }
roles.db = { port = 8080, clients = true, start = ["{system}/../db/server.py", "{address}", "{data}", "false"] }
roles.idle.start = ["sleep", "9999"]
END
sweep=(sim --system service --seed 1 --jobs 1)
driver=(-- bash -c 'until exec 3<>/dev/tcp/db/8080 && printf "GET /1 HTTP/1.1\r\n\r\n" >&3 && read -r <&3; do sleep 0.1; done')
expect 0 "${sweep[@]}" --name swept "${driver[@]}"
labrys "${sweep[@]}" --name unfinished "${driver[@]}" > log 2>&1 &
until compgen -G 'labrys-runs/unfinished/*/points.txt' > /dev/null; do sleep 0.02; done
kill -KILL $!
wait || true

# A gate in two shards. One campaign has a violation with a waiver.
cat > gate.toml <<'END'
test-count = 2
repetitions = 0
real-every = 0
campaigns = { good = "kill.toml", forgets = "forgets.toml" }
END
{ echo 'option = ["forgets=true"]'; cat kill.toml; } > forgets.toml
cat > waivers.toml <<'END'
["forgets/linearizable/vanished-object"]
since = 2027-01-01
ticket = "https://example.org/1"
expires = 2999-01-01
END
for shard in 1 2; do
    expect 0 gate gate.toml --seed 1 --shard $shard/2 --out shard-$shard
done

# A series that is killed after its first run.
labrys sim kill.toml --seed 1 --test-count 3 --jobs 1 --out series > log 2>&1 &
until grep -qs ended series/.*.jsonl; do sleep 0.02; done
kill -KILL $!
wait || true

rm log
find . \( -name index.html -o -name '*.svg' -o -name programs.tar \) -delete
tar --create --gzip --owner=0 --group=0 --file "$archive" .
