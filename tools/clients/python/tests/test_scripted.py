"""Scripted servers, for what a real one does only by chance, or never."""

import asyncio
import random
import socketserver
import struct
import time
from collections import namedtuple
from contextlib import suppress

from golden import HEADER, REPLIES, error_reply, going_away, golden_reply, mutate, preamble, reply
from servers import PATIENCE
from shells import Asyncio, Case, background, wait_until

import quoin
from quoin import Put
from quoin._frames import (
    ADD,
    ATOMIC_OPS,
    CLAIM,
    CLAIM_WAIT,
    FEATURES,
    GRANT,
    KEEP_ALIVE,
    NEGOTIATE,
    PING,
    PUT,
    RANGE,
    SESSION,
    TXN,
    WATCH_CREATE,
)

Frame = namedtuple("Frame", "kind timeout id body")
USUAL = {frame[8] - 0x80: name for name, frame in reversed(REPLIES.items())}


def usual(frame):
    return golden_reply(USUAL[frame.kind], frame.id) if frame.kind in USUAL else b""


def silence(frame):
    return b""


def hang_up(frame):
    raise ConnectionResetError


def refuse(code):
    return lambda frame: error_reply(frame.id, code)


def number(value):
    return lambda frame: reply(frame.kind | 0x80, frame.id, HEADER + struct.pack("<Q", value))


class Server(socketserver.ThreadingTCPServer):
    """Answers each kind of request with its function in `script`, or else with a golden reply."""

    daemon_threads = True

    def __init__(self, script=(), greeting=None):
        super().__init__(("127.0.0.1", 0), None)
        self.script = {NEGOTIATE: number(FEATURES | ATOMIC_OPS), **dict(script)}
        self.greeting, self.frames = greeting or preamble(1024), []
        self.address = f"127.0.0.1:{self.server_address[1]}"
        background(self.serve_forever, 0.01)

    def finish_request(self, request, client_address):
        with suppress(ConnectionError), request.makefile("rb") as stream:
            stream.read(16)
            greeting = self.greeting
            while header := stream.read(20):
                length, *fields = struct.unpack("<4xIBxHQ", header)
                frame = Frame(*fields, stream.read(length))
                self.frames.append(frame)
                request.sendall(greeting + self.script.get(frame.kind, usual)(frame))
                greeting = b""

    def received(self, kind):
        return [frame for frame in self.frames if frame.kind == kind]

    def keys(self):
        return b"".join(frame.body[:1] for frame in self.received(PUT))

    def close(self):
        self.shutdown()
        self.server_close()


class Scripted(Case):
    """The servers refuse sessions, so writes have no tickets."""

    def server(self, script, greeting=None):
        return self.closing(Server({SESSION: refuse(19), **script}, greeting))

    def start(self, script, greeting=None, **options):
        """Returns a client, the scripted member that it uses first, and a healthy one."""
        first, second = self.server(script, greeting), self.server({})
        return self.connect([first.address, second.address], **options), first, second

    def test_a_write_that_may_have_taken_place_is_not_repeated(self):
        for answer in (
            hang_up,
            *map(refuse, (17, 18, 20, 99)),
            lambda frame: error_reply(0, 17),
            lambda frame: golden_reply("range-reply", frame.id),
            lambda frame: golden_reply("put-reply", 77),
            lambda frame: golden_reply("out-of-bounds", frame.id),
            lambda frame: reply(0x82, frame.id, b"short"),
        ):
            client, first, second = self.start({PUT: answer})
            self.assertRaises(quoin.OutcomeUnknown, client.put, "a", "")
            self.assertEqual((first.keys(), second.keys()), (b"a", b""))

    def test_a_transaction_is_repeated_only_if_it_just_reads(self):
        client, _, _ = self.start({0x04: hang_up})
        self.assertTrue(client.txn(then=[quoin.Get("a")]))
        client, _, _ = self.start({0x04: hang_up})
        nested = quoin.Txn(otherwise=[quoin.Delete("a")])
        self.assertRaises(quoin.OutcomeUnknown, client.txn, then=[nested])

    def test_a_renewal_does_not_wait_behind_a_write(self):
        def after_a_renewal(frame):
            wait_until(lambda: server.received(KEEP_ALIVE))
            return usual(frame)

        server = self.server({PUT: after_a_renewal})
        client = self.connect([server.address])
        put = background(client.put, "a", "")
        wait_until(lambda: server.received(PUT))
        client.renew(1)
        put.result()
        self.assertEqual(server.keys(), b"a")

    def test_after_a_timeout_the_next_write_goes_elsewhere(self):
        client, _, second = self.start({PUT: silence})
        client.status()
        self.assertRaises(quoin.OutcomeUnknown, client.put, "a", "", timeout=0.1)
        client.put("b", "")
        self.assertEqual(second.keys(), b"b")

    def test_a_write_without_effect_is_repeated(self):
        answers = iter([refuse(16), refuse(12), refuse(15)])
        client, first, second = self.start({PUT: lambda frame: next(answers)(frame)})
        client.put("a", "")
        self.assertEqual((first.keys(), second.keys()), (b"aaa", b"a"))

    def test_a_failed_read_goes_elsewhere(self):
        for code in (15, 17, 18):
            client, first, _ = self.start({RANGE: refuse(code)})
            self.assertEqual((client.get("foo").value, len(first.received(RANGE))), (b"bar", 1))

    def test_going_away_moves_only_the_omitted_writes(self):
        answers = iter([usual, lambda frame: going_away(frame.id) + usual(frame)])
        client, _, second = self.start({PUT: lambda frame: next(answers, silence)(frame)})
        self.assertEqual(len(client.batch(Put(key, "") for key in "abcd")), 4)
        self.assertEqual(second.keys(), b"cd")

    def test_a_batch_is_not_reordered(self):
        for script, expected in [
            ([refuse(15), usual], [quoin.Unavailable, quoin.PutResult]),
            ([refuse(18), refuse(15)], [quoin.OutcomeUnknown, quoin.NotExecuted]),
        ]:
            client, _, second = self.start({PUT: lambda frame, left=script: left.pop(0)(frame)})
            with self.assertRaises(quoin.BatchError) as caught:
                client.batch([Put("a", ""), Put("b", "")])
            self.assertEqual([type(it) for it in caught.exception.results], expected)
            self.assertEqual(second.keys(), b"")

    def test_requests_beyond_in_flight_max_wait(self):
        client, first, _ = self.start({}, preamble(3))
        client.batch(Put(key, "") for key in "abcde")
        first.script[PUT] = silence
        with self.assertRaises(quoin.BatchError) as caught:
            client.batch((Put(key, "") for key in "fghi"), timeout=0.2)
        expected = [quoin.OutcomeUnknown] * 2 + [quoin.NotExecuted] * 2
        self.assertEqual([type(it) for it in caught.exception.results], expected)
        wait_until(lambda: first.keys() == b"abcdefg")

    def test_a_timeout_covers_the_whole_batch(self):
        def slow_start(frame):
            if frame.body[:1] == b"a":
                time.sleep(0.4)
            return usual(frame)

        client, _, _ = self.start({PUT: slow_start})
        operations = ([Put("a", "")] + [Put("b", "")] * 999) * 3
        self.assertRaises(quoin.BatchError, client.batch, operations, timeout=1)

    def test_an_idle_connection_is_tested_before_a_write_without_a_ticket(self):
        client, first, second = self.start({})
        client.put("a", "")
        first.script = {SESSION: hang_up, PUT: hang_up}
        time.sleep(1)
        client.put("b", "")
        self.assertEqual((first.keys(), second.keys()), (b"a", b"b"))

    def test_a_server_that_is_too_old(self):
        for answer in (number(0x7F), refuse(19), lambda _: error_reply(0, 0x8006)):
            client, old, second = self.start({NEGOTIATE: answer})
            client.put("a", "")
            self.assertEqual((old.keys(), second.keys()), (b"", b"a"))
            alone = self.connect(old.address)
            self.assertRaisesRegex(quoin.Unavailable, "upgrade it", alone.put, "a", "")

    def test_a_server_without_atomic_operations_serves_all_other_calls(self):
        for session in (usual, refuse(19)):
            client, old, _ = self.start({NEGOTIATE: number(FEATURES), SESSION: session})
            self.assertRaisesRegex(quoin.Refused, "0.11.0", client.add, "n")
            self.assertRaisesRegex(quoin.Refused, "0.11.0", client.queue("q").put, "")
            nested = quoin.Txn(otherwise=[quoin.Add("n")])
            with self.assertRaises(quoin.BatchError) as caught:
                client.batch([Put("a", ""), nested, Put("b", "")])
            self.assertEqual(caught.exception.results[1].code, 19)
            self.assertEqual((old.keys(), old.received(ADD), old.received(TXN)), (b"ab", [], []))

    def test_the_errors_of_atomic_operations_are_refusals(self):
        for code in range(26, 34):
            client, _, _ = self.start({ADD: refuse(code)})
            self.assertRaises(quoin.Refused, client.add, "n")

    def test_a_consumer_claims_again_only_when_its_wait_finds_an_item(self):
        def no_items(frame):
            return reply(0x88, frame.id, HEADER + struct.pack("<iI", -32, 0))

        def not_ready(frame):
            return reply(0x89, frame.id, HEADER + b"\0")

        claims, waits = [usual, no_items], [usual, not_ready, not_ready]
        script = {CLAIM: lambda it: claims.pop()(it), CLAIM_WAIT: lambda it: waits.pop()(it)}
        client, server, _ = self.start(script)
        self.assertEqual(client.queue("q").claim().value, b"bar")
        self.assertEqual((len(server.received(CLAIM)), waits), (2, []))

    def test_an_endpoint_that_is_etcd(self):
        for arguments in [({NEGOTIATE: hang_up},), ({}, b"HTTP/1.1 400 Bad Request\r\n\r\n")]:
            client, etcd, second = self.start(*arguments)
            client.put("a", "")
            self.assertEqual((etcd.keys(), second.keys()), (b"", b"a"))
            alone = self.connect(etcd.address)
            self.assert_eventually_raises(
                quoin.Unavailable, "not etcd", lambda t, alone=alone: alone.get("a", timeout=t)
            )

    def test_reads_and_watches_leave_a_member_without_a_leader(self):
        script = {RANGE: silence, PING: refuse(15)}
        client, _, _ = self.start(script, silence_timeout=0.6)
        self.assertEqual(client.get("foo").value, b"bar")
        client, _, second = self.start(script, silence_timeout=0.6)
        second.script[WATCH_CREATE] = lambda it: usual(it) + golden_reply("watch-events", it.id)
        watch = client.watch("foo", start_revision=50)
        wait_until(lambda: watch.next(0) or second.received(WATCH_CREATE))
        self.assertEqual(struct.unpack("<19xq9x", second.received(WATCH_CREATE)[0].body), (50,))
        self.assertIsNone(watch.next(0.1))

    def test_a_lease_counts_from_before_its_last_renewal(self):
        renewed_at = []

        def grant(frame):
            return reply(frame.kind + 0x80, frame.id, HEADER + struct.pack("<qq", 7, 3))

        def renew_once_and_slowly(frame):
            if renewed_at:
                return b""
            renewed_at.append(time.monotonic())
            time.sleep(0.4)
            return grant(frame)

        server = self.server({GRANT: grant, KEEP_ALIVE: renew_once_and_slowly})
        lease = self.connect(server.address).lease(3)
        wait_until(lambda: renewed_at)
        time.sleep(max(0, renewed_at[0] + 3 - time.monotonic()))
        self.assertRaisesRegex(quoin.LeaseLost, "no renewal was confirmed", lease.check)

    def test_mutated_replies_raise_only_errors_of_the_package(self):
        rng, failures = random.Random(2), 0

        def garbage(frame):
            original = rng.choice([usual(frame), rng.choice(list(REPLIES.values()))])
            mutated = reply(original[8], frame.id, mutate(original[20:], rng))
            # The intact replies keep the pauses between attempts short.
            return rng.choice([usual(frame), mutated + error_reply(0, 17)])

        client, first, second = self.start(dict.fromkeys([PUT, RANGE, WATCH_CREATE], garbage))
        second.script = first.script
        for call in [
            lambda: client.put("a", ""),
            lambda: client.get("a", timeout=0.05),
            lambda: client.watch("a").next(0.01),
        ] * 40:
            try:
                call()
            except quoin.Error:
                failures += 1
        self.assertGreater(failures, 0)


class AsyncioScripted(Asyncio, Scripted):
    def test_callers_that_cancel_early_leave_a_silent_member(self):
        _, first, second = self.start({PUT: silence, PING: silence})

        async def main():
            deadline = time.monotonic() + PATIENCE
            client = quoin.AsyncClient([first.address, second.address], silence_timeout=1.5)
            async with client:
                while not second.keys():
                    self.assertLess(time.monotonic(), deadline)
                    with suppress(asyncio.TimeoutError):
                        await asyncio.wait_for(client.put("a", ""), 0.2)

        asyncio.run(main())
