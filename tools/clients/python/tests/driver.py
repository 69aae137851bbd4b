"""Makes the calls of a scenario; see tests/scenarios/README.md.

Usage: python3 driver.py blocking|asyncio ENDPOINTS [USER PASSWORD]
"""

import asyncio
import os
import sys
import threading
import traceback

import quoin

RESPONSE_TOO_LARGE = 20
OUTPUT_LOCK = threading.Lock()


def begin(client, call, timeout):
    """Returns the result of a call, or an awaitable if the client is asynchronous."""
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
        case ["grant", seconds]:
            return client.grant(int(seconds), timeout=timeout)
        case ["revoke", lease]:
            return client.revoke(int(lease), timeout=timeout)
        case ["close"]:
            return client.close()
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
        case "grant":
            return f"lease={result}"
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


def call_blocking(client, line):
    name, call, timeout = parse(line)
    try:
        report(name, describe_result(call, begin(client, call, timeout)))
    except quoin.Error as error:
        report(name, describe_error(error))


async def call_asyncio(client, line):
    name, call, timeout = parse(line)
    try:
        report(name, describe_result(call, await begin(client, call, timeout)))
    except quoin.Error as error:
        report(name, describe_error(error))


def check_future(future):
    if error := future.exception():
        crash(error)


def serve_blocking(client):
    report("ready")
    for line in sys.stdin:
        threading.Thread(target=call_blocking, args=[client, line], daemon=True).start()


def serve_asyncio(client):
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    report("ready")
    for line in sys.stdin:
        future = asyncio.run_coroutine_threadsafe(call_asyncio(client, line), loop)
        future.add_done_callback(check_future)


def main():
    threading.excepthook = lambda failure: crash(failure.exc_value)
    match sys.argv[1:]:
        case [form, endpoints]:
            login = {}
        case [form, endpoints, user, password]:
            login = {"user": user, "password": password}
        case _:
            sys.exit(__doc__)
    if form == "blocking":
        serve_blocking(quoin.Client(endpoints.split(","), **login))
    elif form == "asyncio":
        serve_asyncio(quoin.AsyncClient(endpoints.split(","), **login))
    else:
        sys.exit(__doc__)
    # Unfinished calls would see the interpreter shut down.
    os._exit(0)


if __name__ == "__main__":
    main()
