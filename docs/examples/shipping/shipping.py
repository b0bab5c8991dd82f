"""A service of two programs. `api` accepts orders and queues them in Redis, and `worker` ships them."""
import os, socket, sys, time
from http.server import BaseHTTPRequestHandler, HTTPServer


def redis(command):
    with socket.create_connection((os.environ["REDIS_HOST"], 6379), timeout=2) as connection:
        connection.sendall(command.encode() + b"\r\n")
        reply = connection.recv(999).decode()
    if reply[:1] not in (":", "$"):
        raise ConnectionError(reply)
    return reply.split()[-1]


class Api(BaseHTTPRequestHandler):
    def do_PUT(self):
        redis(f"SADD orders {self.path}")
        redis(f"RPUSH queue {self.path}")
        self.reply(200)

    def do_GET(self):
        self.reply(200 if redis(f"SISMEMBER shipped {self.path}") == ":1" else 404)

    def reply(self, status):
        self.send_response(status)
        self.end_headers()


if sys.argv[1] == "api":
    HTTPServer(("", 8080), Api).serve_forever()
while True:  # The worker exits if Redis is down, and relies on being restarted.
    order = redis("LINDEX queue 0")
    if order == "$-1":
        time.sleep(0.2)
    else:
        redis(f"SADD shipped {order}")
        redis(f"LREM queue 1 {order}")
