"""Labrys's client for MongoDB's protocol (docs/clients.md). The driver finds the primary, and retries writes by itself."""
import pathlib, tempfile
import labrys, pymongo
from labrys import drivers
from pymongo.errors import OperationFailure, PyMongoError, ServerSelectionTimeoutError
from pymongo.read_concern import ReadConcern

w, level = drivers.settings.get("write-concern", "majority"), drivers.settings.get("read-concern", "linearizable")
# A power cut closes no connection, and the driver's monitors wait for `connectTimeoutMS` before they open another.
options = {"heartbeatFrequencyMS": 500, "connectTimeoutMS": 2000, "username": drivers.user, "password": drivers.password}
if drivers.ca:
    options.update(tls=True, tlsCAFile=drivers.ca, tlsAllowInvalidHostnames=True)
if drivers.certificate:
    # The driver wants both in one file. This one has no name that could outlive the process.
    both = tempfile.TemporaryFile(buffering=0)
    both.write(pathlib.Path(drivers.certificate).read_bytes() + b"\n" + pathlib.Path(drivers.key).read_bytes())
    options.update(tlsCertificateKeyFile=f"/proc/self/fd/{both.fileno()}")
mongo = pymongo.MongoClient([server.address for server in drivers.servers], w=int(w) if w.isdigit() else w, **options)
values = mongo[drivers.settings.get("database", "labrys")]["labrys"]
NOT_A_REPLICA_SET = 123
reader = values.with_options(read_concern=ReadConcern(level))

def find(key):
    global reader
    try:
        return reader.find_one(key)
    except OperationFailure as error:
        # A server without replicas refuses `linearizable`, and has no other copy that could be newer.
        if error.code == NOT_A_REPLICA_SET:
            reader = values
        raise

def transact(steps):
    with mongo.start_session() as session:
        session.start_transaction(ReadConcern("snapshot"), values.write_concern)
        try:
            for step in steps:
                f, key, value = step
                if f == "r":
                    step[2] = (values.find_one({"_id": key}, session=session) or {}).get("value")
                else:
                    values.update_one({"_id": key}, {"$push": {"value": value}}, upsert=True, session=session)
        except PyMongoError as error:
            raise labrys.Fail(type(error).__name__)  # The transaction will never be committed.
        session.commit_transaction()
    return steps

def execute(op):
    key = {"_id": op.key}
    with pymongo.timeout(op.timeout * 0.9):
        if op.f == "txn":
            return transact(op.value)
        if op.f == "read":
            return (find(key) or {}).get("value", op.value)
        try:
            # Look for a primary before sending the write, so that finding none is a definite failure. If the write itself raised this
            # error, it could come from the driver's retry, after a first attempt that took effect.
            mongo.primary or mongo.admin.command("ping")
        except ServerSelectionTimeoutError:
            raise labrys.Fail("no primary")
        if op.f == "cas":
            if not values.update_one({**key, "value": op.value[0]}, {"$set": {"value": op.value[1]}}).matched_count:
                # `precondition-failed` would claim that the key had another value, but an update that matches nothing may have seen
                # stale data.
                raise labrys.Fail("no match")
        else:
            values.update_one(key, {"$push" if op.f == "add" else "$set": {"value": op.value}}, upsert=True)
        return op.value

labrys.client(execute, reads=["read"])
