"""Nonces, old connections and uploads, where they depend on Python's batches, forks and I/O."""

import asyncio
import shutil
import socket
import struct
import subprocess
import sys
import threading
import time
import unittest
from unittest import mock

from golden import error_reply
from servers import PATIENCE
from shells import Asyncio, Case, wait_until
from test_scripted import Server, hang_up, number, refuse, silence, usual
from test_tickets import in_turn, tickets

import quoin
from quoin import Get, Put
from quoin._frames import LOGIN, NEGOTIATE, NONCE, PUT, RANGE, SESSION, SESSION_CLOSE
from quoin._upload import Upload, send_queue_bytes


class WithNonces(Case):
    def server(self, script):
        return self.closing(Server(script))


class States(WithNonces):
    def test_a_batch_has_one_nonce_which_the_session_request_lists(self):
        server = self.server({PUT: in_turn(usual, usual, refuse(16))})
        client = self.connect(server.address)
        client.put("a", "")
        client.batch(Put(key, "") for key in "bc")
        client.close()
        _, of_batch, _ = server.received(NONCE)
        first, second = server.received(SESSION)
        self.assertEqual(struct.unpack("<QQ", first.body), (0, 1))
        self.assertEqual(struct.unpack("<8xQQ", second.body), (4, of_batch.id))
        wait_until(lambda: tickets(server, SESSION_CLOSE) == [(7, 0)])

    def test_a_rejected_batch_is_not_sent_in_the_session_of_a_copy(self):
        server = self.server({PUT: in_turn(refuse(16)), SESSION: in_turn(usual, number(0))})
        client = self.connect(server.address)
        with self.assertRaises(quoin.BatchError) as caught:
            client.batch([Put("a", "")])
        self.assertIsInstance(caught.exception.results[0], quoin.OutcomeUnknown)
        client.put("b", "")
        self.assertEqual(server.keys(), b"ab")
        self.assertEqual(struct.unpack("<QQ", server.received(SESSION)[-1].body), (0, 4))

    def test_an_applied_write_does_not_hinder_its_batch(self):
        def answer_last(frame):
            wait_until(second.keys)
            return usual(frame)

        def not_kept(frame):
            return error_reply(first.received(PUT)[0].id, 20) + usual(frame)

        first = self.server({PUT: in_turn(answer_last, refuse(16))})
        second = self.server({SESSION: not_kept})
        client = self.connect([first.address, second.address], silence_timeout=3)
        self.assertEqual(len(client.batch(Put(key, "") for key in "ab")), 2)
        self.assertEqual(second.keys(), b"b")

    def test_the_old_connection_is_read_while_the_new_one_hangs(self):
        for kind in (LOGIN, SESSION):
            second = self.server({kind: silence})

            def answer_late(frame, second=second, kind=kind):
                wait_until(lambda: second.received(kind))
                return usual(frame)

            first = self.server({PUT: answer_late})
            client = self.connect([first.address, second.address], silence_timeout=3, token="t")
            began = time.monotonic()
            client.put("a", "", timeout=4 * PATIENCE)
            self.assertLess(time.monotonic() - began, PATIENCE)

    def test_a_login_keeps_the_connection_and_the_order_of_a_batch(self):
        server = self.server({PUT: in_turn(refuse(257), refuse(257))})
        client = self.connect(server.address, user="a", password="b")
        client.batch(Put(key, "") for key in "ab")
        self.assertEqual((server.keys(), len(server.received(NEGOTIATE))), (b"abab", 1))


class AsyncioStates(Asyncio, States):
    def run_with_client(self, server, work):
        async def main():
            options = {"timeout": PATIENCE, "silence_timeout": 10 * PATIENCE}
            async with quoin.AsyncClient(server.address, **options) as client:
                await work(client)

        asyncio.run(main())

    def test_a_nonce_is_drawn_after_all_its_calls_have_begun(self):
        begun = []

        async def put(client):
            begun.append(None)
            await client.put("a", "")

        async def work(client):
            await client.put("a", "")
            with (
                mock.patch("os.urandom", lambda size: len(begun).to_bytes(size, "little")),
                mock.patch("quoin._session.time_ns", lambda: 0),
            ):
                await asyncio.gather(*(put(client) for _ in range(3)))

        server = self.server({})
        self.run_with_client(server, work)
        self.assertEqual([it.id for it in server.received(NONCE)[1:]], [3])

    def test_a_lost_session_fails_the_queued_writes(self):
        async def work(client):
            puts = [client.put("a", "") for _ in range(1100)]
            outcomes = await asyncio.gather(*puts, return_exceptions=True)
            self.assertIsInstance(outcomes[0], quoin.OutcomeUnknown)
            self.assertIsInstance(outcomes[-1], quoin.Unavailable)

        script = {PUT: in_turn(hang_up), SESSION: in_turn(usual, number(7))}
        self.run_with_client(self.server(script), work)

    def test_no_write_waits_behind_the_list_of_a_batch(self):
        may_answer = threading.Event()
        server = self.server({RANGE: lambda frame: may_answer.wait() and usual(frame)})

        async def work(client):
            batch = asyncio.create_task(client.batch([Get("a", prefix=True), Put("a", "")]))
            await asyncio.to_thread(wait_until, lambda: server.received(RANGE))
            await client.put("b", "")
            may_answer.set()
            await batch

        self.run_with_client(server, work)


@unittest.skipUnless(sys.platform == "linux", "needs Linux")
class Linux(WithNonces):
    def test_a_child_with_the_pid_of_its_parent_leaves_the_sessions_alone(self):
        unshare = ["unshare", "--map-root-user", "--pid", "--kill-child"]
        if (
            not shutil.which("unshare")
            or subprocess.run([*unshare, "true"], check=False).returncode
        ):
            self.skipTest("this user cannot create namespaces")
        server = self.server({})
        command = [*unshare, sys.executable, "same_pid.py", server.address]
        subprocess.run(command, check=True, timeout=PATIENCE)
        self.assertEqual(tickets(server), [(2, 0)] * 3 + [(3, 0)] * 2)
        self.assertEqual(server.received(SESSION_CLOSE), [])

    def test_an_upload_is_active_until_its_long_request_is_acknowledged(self):
        listener = self.closing(socket.create_server(("127.0.0.1", 0)))
        sender = self.closing(socket.create_connection(listener.getsockname()))
        receiver = self.closing(listener.accept()[0])
        sender.setblocking(False)
        upload, sent = Upload(), sender.send(bytes(32 << 20))
        upload.record_long_request(sent)
        upload.written += sent

        def is_acknowledged():
            upload.advance(send_queue_bytes(sender.fileno()))
            return not upload.is_active()

        self.assertFalse(is_acknowledged())
        receiver.recv(sent, socket.MSG_WAITALL)
        wait_until(is_acknowledged)
