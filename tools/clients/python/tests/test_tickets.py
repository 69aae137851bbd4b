"""The frames of sessions, against scripted servers."""

import asyncio
import time

from golden import going_away, preamble
from servers import PATIENCE
from shells import Asyncio, Case, background, wait_until
from test_scripted import Server, hang_up, number, refuse, silence, usual

import quoin
from quoin import Put
from quoin._frames import CANCEL, COMPACT, PING, PUT, RANGE, SESSION


def tickets(server, kind=PUT):
    """Returns the number and `open` of each request, or `None` if it has no ticket."""
    ids = [frame.id - (1 << 63) for frame in server.received(kind)]
    return [divmod(it, 4096) if it > 0 else None for it in ids]


def in_turn(*answers):
    left = iter(answers)
    return lambda frame: next(left, usual)(frame)


class Tickets(Case):
    def start(self, *scripts, **options):
        servers = [self.closing(Server(it, preamble(8192))) for it in scripts]
        return self.connect([it.address for it in servers], **options), *servers

    def test_only_writes_open_a_session(self):
        client, server = self.start({})
        client.get("a")
        client.compact(1, physical=True)
        self.assertEqual(tickets(server, SESSION), [])
        client.batch([Put("a", "")] * 2)
        client.compact(1)
        self.assertEqual(tickets(server), [(2, 0), (3, 1)])
        self.assertEqual(tickets(server, COMPACT), [None, (4, 0)])

    def test_writes_behind_a_refused_one_are_sent_again(self):
        client, server = self.start({PUT: in_turn(usual, refuse(12), refuse(16))})
        client.batch(Put(key, "") for key in "abc")
        self.assertEqual((server.keys(), tickets(server)[3:]), (b"abcbc", [(6, 0), (7, 1)]))

    def test_calls_leave_a_member_that_fails_is_silent_or_is_cut_off(self):
        failures = [(it, usual) for it in (hang_up, refuse(15), refuse(17), refuse(18))]
        for answer, ping in [*failures, (silence, silence), (silence, refuse(15))]:
            script = {PUT: answer, RANGE: answer, PING: ping}
            client, _, _ = self.start(script, {}, silence_timeout=1)
            self.assertEqual(client.put("a", "").revision, 42)
            client, _, _ = self.start(script, {}, silence_timeout=1)
            self.assertEqual(client.get("a").value, b"bar")

    def test_the_patience_grows_on_a_slow_link(self):
        script = {PUT: lambda frame: time.sleep(0.6) or usual(frame)}
        client, _ = self.start(script, silence_timeout=1)
        self.assertEqual(client.put("a", "").revision, 42)

    def test_a_stopping_member_answers_what_it_has_begun(self):
        answers = in_turn(lambda frame: going_away(frame.id) + usual(frame), silence)
        client, _, second = self.start({PUT: answers}, {SESSION: number(7)})
        client.batch(Put(key, "") for key in "ab")
        self.assertEqual(second.keys(), b"b")

    def test_a_batch_without_a_session_in_time_leaves_no_gap(self):
        client, server = self.start({SESSION: in_turn(silence)}, timeout=0.3)
        self.assertRaises(quoin.BatchError, client.batch, [Put("a", ""), Put("b", "")])
        self.assertEqual(server.keys(), b"")

    def test_a_cluster_gains_sessions(self):
        client, server = self.start({SESSION: in_turn(refuse(19))})
        wait_until(lambda: client.put("a", "") and tickets(server)[-1])
        self.assertIsNone(tickets(server)[0])

    def test_a_write_without_a_ticket_waits_for_a_member_without_a_leader(self):
        script = {SESSION: refuse(19), PUT: silence, PING: refuse(15)}
        client, server = self.start(script, silence_timeout=1)
        outcome = background(client.put, "a", "")
        wait_until(lambda: server.keys() and len(server.received(PING)) > 3)
        server.script[PING] = in_turn(lambda _: usual(server.received(PUT)[0]))
        self.assertEqual((outcome.result(PATIENCE).revision, server.keys()), (42, b"a"))


class AsyncioTickets(Asyncio, Tickets):
    def test_an_unanswered_write_limits_the_open_ones_until_it_is_cancelled(self):
        _, server = self.start({PUT: in_turn(silence), CANCEL: refuse(25)})

        async def main():
            async with quoin.AsyncClient(
                server.address, timeout=PATIENCE, silence_timeout=PATIENCE
            ) as client:
                puts = [asyncio.create_task(client.put("a", "")) for _ in range(4098)]
                await puts[4095]
                puts[4096].cancel()
                puts[0].cancel()
                await puts[4097]

        asyncio.run(main())
        self.assertEqual(tickets(server)[4095:], [(4097, 4095), (4098, 0)])
