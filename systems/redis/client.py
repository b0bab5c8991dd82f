"""Labrys's client for Redis's protocol (docs/clients.md), on redis-py without retries."""
import labrys, redis
from labrys import drivers
from redis.backoff import NoBackoff
from redis.retry import Retry

LOGIN = {"username": drivers.user or drivers.settings.get("user"), "password": drivers.password}
TLS = {"ssl": True, "ssl_check_hostname": False, "ssl_ca_certs": drivers.ca, "ssl_certfile": drivers.certificate, "ssl_keyfile": drivers.key}
# In each script, KEYS[1] is the register, KEYS[2] its lock, and KEYS[3] the last fencing token issued for that lock.
HELD = "if redis.call('GET', KEYS[2]) ~= ARGV[1] then return false end "
SCRIPTS = {
    "cas": ("precondition-failed", "if redis.call('GET', KEYS[1]) ~= ARGV[1] then return false end return redis.call('SET', KEYS[1], ARGV[2])"),
    "acquire": ("held", """
        if not redis.call('SET', KEYS[2], '', 'NX', 'PX', ARGV[1]) then return false end
        local token = redis.call('INCR', KEYS[3])
        redis.call('SET', KEYS[2], token, 'KEEPTTL')
        return token"""),
    "write-if-held": ("not-holder", HELD + "return redis.call('SET', KEYS[1], ARGV[2])"),
    "release": ("not-holder", HELD + "return redis.call('DEL', KEYS[2])"),
}
# Redis returns these errors before it executes anything, so they are `fail`.
REJECTIONS = (redis.BusyLoadingError, redis.ReadOnlyError, redis.exceptions.ClusterDownError, redis.exceptions.MovedError)
db = None

def is_primary(node):
    # Kvrocks says nothing while it loads a full sync. A server without replicas may leave out the section.
    return node.info("replication").get("role") != "slave" and not node.info("persistence").get("loading")

def connect(timeout):
    settings = dict(protocol=2, socket_timeout=timeout, socket_connect_timeout=0.5, retry=Retry(NoBackoff(), 0), **TLS if drivers.ca else {})
    if drivers.settings.get("cluster") == "true":
        return redis.RedisCluster(drivers.own.host, drivers.own.port, require_full_coverage=False, dynamic_startup_nodes=False, **LOGIN, **settings)
    if "sentinel" in drivers.settings:
        host, _, port = drivers.settings["sentinel"].rpartition(":")
        address = redis.Redis(host, int(port), **settings).sentinel_get_master_addr_by_name(drivers.settings.get("primary-name", "mymaster"))
        primary = redis.Redis(*address, **LOGIN, **settings)
        primary.ping()
        return primary
    own = redis.Redis(drivers.own.host, drivers.own.port, **LOGIN, **settings)
    if drivers.settings.get("reads") == "own" or len(drivers.servers) == 1 or is_primary(own):
        return own
    for server in drivers.servers[1:]:
        try:
            # A paused node accepts the connection.
            role = redis.Redis(server.host, server.port, **LOGIN, **{**settings, "socket_timeout": 0.5}).info("replication").get("role")
        except redis.RedisError:
            role = None
        if role == "master":
            return redis.Redis(server.host, server.port, **LOGIN, **settings)
        if role != "slave":
            own = None
    if own is None:
        raise ConnectionError("no node says that it is the primary")
    return own

def perform(op):
    # The braces put the three keys in one hash slot.
    keys = [f"{{{op.key}}}{suffix}" for suffix in ("", ":lock", ":token")]
    if op.f == "add":
        db.sadd(f"set-{keys[0]}", op.value)
        return op.value
    if op.f == "read" and op.value == []:
        return sorted(map(int, db.smembers(f"set-{keys[0]}")))
    if op.f == "read":
        value = db.get(keys[0])
        return value and int(value)
    if op.f == "write":
        db.set(keys[0], op.value)
        return op.value
    error, script = SCRIPTS[op.f]
    result = db.eval(script, len(keys), *keys, *(op.value if isinstance(op.value, list) else [op.value]))
    if not result:
        raise labrys.Fail(error)
    return result if op.f == "acquire" else op.value

def execute(op):
    global db
    try:
        db = db or connect(op.timeout * 0.9)
    except Exception as error:
        raise labrys.Fail(repr(error))
    try:
        return perform(op)
    except (redis.RedisError, redis.exceptions.RedisClusterException) as error:
        db = None
        if isinstance(error, REJECTIONS) or " connecting to " in str(error):
            raise labrys.Fail(repr(error))
        raise

labrys.client(execute, reads=["read"])
