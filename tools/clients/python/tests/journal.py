"""Keeps a journal of writes, watches and locks of both clients while the caller breaks members.

    python3 journal.py HOST:PORT,HOST:PORT,HOST:PORT

Each line of the input is a command, which is answered with one line:

    progress   waits until every worker has advanced, and prints "ok"
    check      stops the workers, compares the journal with the store's history, and prints counts

A fault goes to the standard error, with the exit status 1. The history must not be compacted.
"""

import importlib
import itertools
import os
import sys
import threading
import time
import traceback
from collections import Counter
from contextlib import suppress
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
quoin = importlib.import_module("quoin")
shells = importlib.import_module("shells")

PATIENCE = 120
PREFIX, DATA, LOCK, GUARDED = b"python/", b"python/data/", b"python/lock", b"python/guarded"


def fail(message):
    print(f"journal.py: {message}", file=sys.stderr, flush=True)
    os._exit(1)


def require(condition, message):
    if not condition:
        fail(message)


def wait_for(what, laggards):
    deadline = time.monotonic() + PATIENCE
    while names := laggards():
        require(time.monotonic() < deadline, f"no {what} within {PATIENCE} s: {names}")
        time.sleep(0.05)


class Journal:
    def __init__(self, endpoints):
        self.client = quoin.Client(endpoints, timeout=PATIENCE)
        self.start = self.revision() + 1
        self.stop = threading.Event()
        # The result or error of each write, by key and value.
        self.outcomes = {}
        # The events of each watcher.
        self.seen = {}
        # Each holder's fence, and the first and last time at which it relied on the lock.
        self.holds = []
        self.steps, self.threads = Counter(), {}
        shells_by_name = {"blocking": quoin.Client, "asyncio": shells.bridged_client}
        # Each member is the first choice of one client of each kind.
        for shell, n in itertools.product(shells_by_name, range(len(endpoints))):
            client = shells_by_name[shell](endpoints[n:] + endpoints[:n], timeout=5)
            for work in (self.put, self.batch, self.watch, self.lock):
                name = f"{shell}-{work.__name__}-{n}"
                self.threads[name] = threading.Thread(target=work, args=[client, name], daemon=True)
                self.threads[name].start()

    def revision(self):
        return self.client.execute(quoin.Get(PREFIX)).revision

    def record(self, name, value, outcome):
        self.outcomes[DATA + name.encode(), b"%d" % value] = outcome
        self.steps[name] += not isinstance(outcome, quoin.Error)

    def put(self, client, name):
        for value in itertools.count():
            try:
                self.record(name, value, client.put(DATA + name.encode(), str(value)))
            except (quoin.Unavailable, quoin.OutcomeUnknown) as error:
                self.record(name, value, error)
            if self.stop.wait(0.08):
                return

    def batch(self, client, name):
        for first in itertools.count(0, 8):
            puts = [quoin.Put(DATA + name.encode(), str(first + n)) for n in range(8)]
            try:
                outcomes = client.batch(puts)
            except quoin.BatchError as error:
                outcomes = error.results
            require(len(outcomes) == len(puts), f"{name} has {len(outcomes)} results")
            for value, outcome in enumerate(outcomes, first):
                self.record(name, value, outcome)
            if self.stop.wait(0.5):
                return

    def watch(self, client, name):
        self.seen[name], watch = [], None
        while not watch:
            with suppress(quoin.Unavailable):
                watch = client.watch(PREFIX, prefix=True, start_revision=self.start)
        for event in watch:
            self.seen[name].append(event)
            self.steps[name] += 1

    def lock(self, client, name):
        while not self.stop.wait(0.02):
            expected = suppress(quoin.Unavailable, quoin.OutcomeUnknown, quoin.LeaseLost)
            with expected, client.lock(LOCK, ttl=5) as lock:
                began = time.monotonic()
                client.txn([lock.held()], [quoin.Put(GUARDED, str(lock.fence))])
                time.sleep(0.03)
                ended = time.monotonic()
                if not lock.lost:
                    self.holds.append((lock.fence, began, ended))
                    self.steps[name] += 1

    def progress(self):
        def wait_for_steps(names):
            before = {name: self.steps[name] for name in names}
            wait_for("progress", lambda: [it for it in names if self.steps[it] == before[it]])

        # The first step may have been answered before the command.
        revision = self.revision()
        wait_for_steps(self.threads)
        wait_for_steps(self.threads)
        self.wait_for_watchers(revision + 1)
        return "ok"

    def wait_for_watchers(self, revision):
        def is_behind(events):
            return not events or events[-1].mod_revision < revision

        wait_for("new event", lambda: [name for name in self.seen if is_behind(self.seen[name])])

    def check(self):
        self.stop.set()
        writers = [name for name in self.threads if name not in self.seen]
        wait_for("end", lambda: [name for name in writers if self.threads[name].is_alive()])
        end = 0
        while not end:
            with suppress(quoin.OutcomeUnknown):
                end = self.client.put(PREFIX + b"end", "").revision
        history = self.history(end)
        self.check_writes([event for event in history if event.key.startswith(DATA)])
        self.check_locks(history)
        self.wait_for_watchers(end)
        for name, events in self.seen.items():
            events = [event for event in events if event.mod_revision <= end]
            for got, expected in itertools.zip_longest(events, history):
                if got != expected:
                    fail(f"{name} has received {got} instead of {expected}")
        kinds = Counter(map(type, self.outcomes.values()))
        return (
            f"acknowledged={kinds[quoin.PutResult]} unknown={kinds[quoin.OutcomeUnknown]} "
            f"events={len(history)} locks={len(self.holds)}"
        )

    def history(self, end):
        """Returns all events. Versions and reads confirm them, because watches are under test."""

        def versions_at(revision):
            pairs = self.client.range(PREFIX, prefix=True, revision=revision)
            return Counter({pair.key: pair.version for pair in pairs})

        history, versions = [], versions_at(self.start - 1)
        with self.client.watch(PREFIX, prefix=True, start_revision=self.start) as watch:
            while not history or history[-1].mod_revision < end:
                event = watch.next(PATIENCE)
                require(event, f"the history ends before revision {end}")
                versions[event.key] = 0 if event.deleted else versions[event.key] + 1
                require(versions[event.key] == event.version, f"the history has a gap at {event}")
                history.append(event)
        require(versions == versions_at(end), "the history does not lead to the stored keys")
        return history

    def check_writes(self, events):
        revisions, newest = {}, Counter()
        for event in events:
            write = event.key, event.value
            require(write in self.outcomes, f"nobody has written {write}")
            require(write not in revisions, f"{write} was executed twice")
            revisions[write] = event.mod_revision
        for write, outcome in self.outcomes.items():
            if isinstance(outcome, quoin.NotExecuted):
                require(write not in revisions, f"{write} was executed despite {outcome!r}")
            elif not isinstance(outcome, quoin.OutcomeUnknown):
                require(revisions.get(write) == outcome.revision, f"{write} is missing: {outcome}")
                require(outcome.revision > newest[write[0]], f"{write} is out of order")
                newest[write[0]] = outcome.revision

    def check_locks(self, history):
        for earlier, later in itertools.pairwise(sorted(self.holds)):
            require(earlier[2] <= later[1], f"the lock had two holders: {earlier} and {later}")
        queue = {}
        for event in history:
            if event.key == GUARDED:
                is_oldest = int(event.value) == min(queue.values(), default=None)
                require(is_oldest, f"{event} was written without the lock; the queue was {queue}")
            elif event.deleted:
                queue.pop(event.key, None)
            elif event.key.startswith(LOCK):
                queue[event.key] = event.create_revision


def main():
    require(len(sys.argv) == 2, __doc__)
    threading.excepthook = lambda it: fail("".join(traceback.format_exception(it.exc_value)))
    journal = Journal(sys.argv[1].split(","))
    commands = {"progress": journal.progress, "check": journal.check}
    for line in map(str.strip, sys.stdin):
        require(line in commands, f"unknown command {line!r}; use progress or check")
        print(commands[line](), flush=True)
    # The workers would see the interpreter shut down, and report that as a fault.
    os._exit(0)


if __name__ == "__main__":
    main()
