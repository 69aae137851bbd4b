"""Uses the client with green threads: green.py eventlet|gevent ENDPOINT [CA CERT KEY]."""

import importlib
import os
import sys

if sys.argv[1] == "eventlet":
    importlib.import_module("eventlet").monkey_patch()
else:
    importlib.import_module("gevent.monkey").patch_all()
quoin, shells = importlib.import_module("quoin"), importlib.import_module("shells")

tls = quoin.tls_context(*sys.argv[3:]) if sys.argv[3:] else None
with quoin.Client(sys.argv[2], tls=tls, timeout=60, silence_timeout=60) as client:
    watch, value = client.watch("a"), bytes(1 << 20)
    client.batch([quoin.Put("a", value, previous=True)] * 6)
    assert [next(watch).value for _ in range(6)] == [value] * 6

    if (child := os.fork()) == 0:
        client.put("a", "child")
        os._exit(next(watch).value != b"child")
    assert os.waitpid(child, 0)[1] == 0
    assert next(watch).value == b"child"

    reader = shells.background(list, watch)
    with client.lock("l", ttl=600):
        waiter = shells.background(client.lock("l", ttl=600).acquire)
        shells.wait_until(lambda: client.count("l/", prefix=True) == 2)
        assert not client.lock("l", ttl=600).acquire(0.1)
    assert waiter.result()
    watch.close()
    assert reader.result() == []

    polled = client.watch("b")
    shells.background(client.put, "b", "")
    while not polled.next(0):
        pass
    reader = shells.background(list, polled)
    client.get("b")
assert reader.result() == []
