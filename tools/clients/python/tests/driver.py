"""Makes the calls of a scenario; see tests/scenarios/README.md.

Usage: python3 driver.py blocking|asyncio ENDPOINTS [USER PASSWORD | CA CERT KEY]
"""

import asyncio
import inspect
import os
import sys
import threading
import traceback
from contextlib import suppress

import quoin

RESPONSE_TOO_LARGE = 20
LONG_SECONDS = 600
MARKS = "marks/"
OUTPUT_LOCK = threading.Lock()
# What calls leave for later ones: the "watch", the "cache", and what is "held".
STATE = {}


async def settle(result):
    """Returns the result of a method of either client. With the blocking one it never suspends."""
    return await result if inspect.isawaitable(result) else result


def in_time(result):
    """Returns the result of a wait, unless that has timed out."""
    if not result:
        raise quoin.Error("the deadline has passed")
    return result


async def hold(lock, timeout):
    in_time(await settle(lock.acquire(timeout)))
    STATE["held"] = lock


async def perform(client, call, timeout):
    """Makes a call, and returns the text of its result."""
    match call:
        case ["watch", key]:
            STATE["watch"] = await settle(client.watch(key))
        case ["event"]:
            return f"version={in_time(await settle(STATE['watch'].next(timeout))).version}"
        case ["keep", seconds]:
            STATE["held"] = await settle(client.lease(int(seconds)))
        case ["lock", name]:
            await hold(client.lock(name, ttl=LONG_SECONDS), timeout)
        case ["campaign", name]:
            await hold(client.election(name, ttl=LONG_SECONDS), timeout)
        case ["lost"]:
            in_time(await settle(STATE["held"].wait_lost(timeout)))
            assert STATE["held"].lost
            return "lost"
        case ["cache", prefix]:
            STATE["cache"] = await settle(client.cache(prefix))
        case ["sync"]:
            await settle(STATE["cache"].sync())
        case ["cached", key]:
            return describe_result(["get"], STATE["cache"].get(key))
        case ["add-up-to", key, ceiling]:
            try:
                result = await settle(client.add(key, ceiling=int(ceiling), timeout=timeout))
            except quoin.OutOfBounds:
                return "out-of-bounds"
            return describe_result(["add"], result)
        case ["close"]:
            if "cache" in STATE:
                await settle(STATE["cache"].close())
            await settle(client.close())
        case _:
            return describe_result(call, await settle(begin(client, call, timeout)))
    return "done"


def begin(client, call, timeout):
    """Returns the result of a single request, or an awaitable if the client is asynchronous."""
    match call:
        case ["put", key, length]:
            return client.put(key, bytes(int(length)), previous=True, timeout=timeout)
        case ["get", key]:
            return client.get(key, timeout=timeout)
        case ["list", prefix]:
            return client.execute(quoin.Get(prefix, prefix=True), timeout=timeout)
        case ["list-serializable", prefix]:
            read = quoin.Get(prefix, prefix=True, serializable=True)
            return client.execute(read, timeout=timeout)
        case ["delete", prefix]:
            return client.delete(prefix, prefix=True, previous=True, timeout=timeout)
        case ["txn", key, prefix]:
            operations = [quoin.Put(key, ""), quoin.Get(prefix, prefix=True)]
            return client.txn(then=operations, timeout=timeout)
        case ["add", key, delta]:
            return client.add(key, int(delta), timeout=timeout)
        case ["append", prefix]:
            return client.append(prefix, "item", timeout=timeout)
        case ["claim", prefix, count]:
            return client.claim(prefix, MARKS, limit=int(count), delete=True, timeout=timeout)
        case ["grant", seconds]:
            return client.grant(int(seconds), timeout=timeout)
        case ["renew", lease]:
            return client.renew(int(lease), timeout=timeout)
        case ["revoke", lease]:
            return client.revoke(int(lease), timeout=timeout)
    raise ValueError(f"unknown call {call}")


def describe_result(call, result):
    match call[0]:
        case "put" if result.previous:
            return f"version={result.previous.version + 1} previous={len(result.previous.value)}"
        case "put":
            return "version=1 previous=0"
        case "get":
            return f"version={result.version if result else 0}"
        case "list" | "list-serializable":
            return f"keys={len(result.pairs)}"
        case "delete":
            return f"keys={result.deleted} previous={sum(len(it.value) for it in result.previous)}"
        case "txn":
            _, listed = result.results
            return f"keys={len(listed.pairs)}"
        case "add":
            return f"sum={result.sum}"
        case "claim":
            return f"claimed={len(result.pairs)}"
        case "grant":
            return f"lease={result}"
        case "renew":
            return f"ttl={result}"
    return "done"


def describe_error(error):
    if isinstance(error, quoin.Refused):
        word = "refused"
    elif isinstance(error, quoin.NotExecuted):
        word = "not-executed"
    elif error.code == RESPONSE_TOO_LARGE:
        word = "not-kept"
    else:
        word = "unknown"
    return f"{word}: {' '.join(str(error).splitlines())}"


def parse(line):
    name, milliseconds, *call = line.split()
    return name, call, int(milliseconds) / 1000


def report(*words):
    with OUTPUT_LOCK:
        print(*words, flush=True)


def crash(error):
    """Exits, so that a bug cannot pass for an expected failure of a call."""
    traceback.print_exception(error)
    os._exit(1)


async def answer(client, line):
    name, call, timeout = parse(line)
    try:
        report(name, await perform(client, call, timeout))
    except quoin.Error as error:
        report(name, describe_error(error))


def answer_blocking(client, line):
    # Without an event loop, as in a threaded application.
    with suppress(StopIteration):
        answer(client, line).send(None)


def check_future(future):
    if error := future.exception():
        crash(error)


def serve_blocking(client):
    report("ready")
    for line in sys.stdin:
        threading.Thread(target=answer_blocking, args=[client, line], daemon=True).start()


def serve_asyncio(client):
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    report("ready")
    for line in sys.stdin:
        future = asyncio.run_coroutine_threadsafe(answer(client, line), loop)
        future.add_done_callback(check_future)


def main():
    threading.excepthook = lambda failure: crash(failure.exc_value)
    match sys.argv[1:]:
        case [form, endpoints]:
            security = {}
        case [form, endpoints, user, password]:
            security = {"user": user, "password": password}
        case [form, endpoints, ca, cert, key]:
            security = {"tls": quoin.tls_context(ca=ca, cert=cert, key=key)}
        case _:
            sys.exit(__doc__)
    if form == "blocking":
        serve_blocking(quoin.Client(endpoints.split(","), timeout=LONG_SECONDS, **security))
    elif form == "asyncio":
        serve_asyncio(quoin.AsyncClient(endpoints.split(","), timeout=LONG_SECONDS, **security))
    else:
        sys.exit(__doc__)
    # Unfinished calls would see the interpreter shut down.
    os._exit(0)


if __name__ == "__main__":
    main()
