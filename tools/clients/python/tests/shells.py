"""Runs the same blocking test code against `Client` and `AsyncClient`."""

import asyncio
import inspect
import json
import queue
import threading
import time
import unittest
from concurrent.futures import Future

from servers import PATIENCE, Cluster

import quoin


class Bridge:
    """Makes the calls of an asynchronous object on an event loop in another thread."""

    def __init__(self, target, loop):
        self._target, self._loop = target, loop

    def __getattr__(self, name):
        attribute = getattr(self._target, name)
        if not callable(attribute):
            return attribute

        async def call(args, kwargs):
            result = attribute(*args, **kwargs)
            if inspect.isawaitable(result):
                result = await result
            is_asynchronous = hasattr(result, "__aenter__") or hasattr(result, "__anext__")
            return Bridge(result, self._loop) if is_asynchronous else result

        return lambda *a, **k: asyncio.run_coroutine_threadsafe(call(a, k), self._loop).result()

    def __enter__(self):
        return self.__aenter__()

    def __exit__(self, *exception):
        return self.__aexit__(*exception)

    def __iter__(self):
        # The loop runs ahead, because two thread switches for each item are slow on a busy machine.
        items = queue.SimpleQueue()

        async def produce():
            async for item in self._target:
                items.put(item)

        producer = asyncio.run_coroutine_threadsafe(produce(), self._loop)
        producer.add_done_callback(lambda _: items.put(None))
        yield from iter(items.get, None)
        producer.result()

    def __next__(self):
        try:
            return self.__anext__()
        except StopAsyncIteration:
            raise StopIteration from None


def bridged_client(*args, **options):
    """Returns an `AsyncClient` with the interface of `Client`."""
    client, loop = quoin.AsyncClient(*args, **options), asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    return Bridge(client, loop)


def background(function, *args):
    """Runs a function in a thread that cannot keep a failed test from exiting."""
    future = Future()

    def run():
        try:
            future.set_result(function(*args))
        except BaseException as error:
            future.set_exception(error)
            raise

    threading.Thread(target=run, daemon=True).start()
    return future


def wait_until(condition):
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, "the condition has not become true"
        time.sleep(0.02)


class Case(unittest.TestCase):
    """Tests of `Client`. A subclass that also inherits `Asyncio` repeats them for `AsyncClient`."""

    shell = quoin.Client

    def closing(self, resource):
        self.addCleanup(resource.close)
        return resource

    def cluster(self, *args, **options):
        return self.closing(Cluster(*args, **options))

    def connect(self, endpoints, **options):
        options = {"timeout": PATIENCE, "silence_timeout": PATIENCE, **options}
        return self.closing(self.shell(endpoints, **options))

    def wait_for_leader(self, cluster, client):
        """Returns the leader as soon as the client uses it."""
        members = {self.connect(it.address).status().member_id: it for it in cluster.members}
        deadline = time.monotonic() + PATIENCE
        while True:
            leader = json.loads(cluster.ctl("endpoint", "status", "-w", "json"))[0]["Status"].get(
                "leader"
            )
            if client.status().member_id == leader:
                return members[leader]
            self.assertLess(time.monotonic(), deadline, "the client has not gone to the leader")
            time.sleep(0.2)

    def assert_eventually_raises(self, kind, pattern, call):
        """Passes growing timeouts to `call`, because a short one can end before the real cause."""
        for timeout in (0.2, 1, 5, 25):
            with self.assertRaises(quoin.Error) as caught:
                call(timeout)
            if isinstance(caught.exception, kind) and pattern in str(caught.exception):
                return
        raise caught.exception


class Asyncio:
    shell = staticmethod(bridged_client)
