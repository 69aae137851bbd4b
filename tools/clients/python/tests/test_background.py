"""Connecting, logging in and attaching outlast their callers, and still come to an end."""

import asyncio
import signal
import socket
import threading
import time
from contextlib import suppress

from servers import PATIENCE
from shells import Asyncio, Case, background, wait_until
from test_scripted import Server, number, refuse, silence, usual
from test_tickets import in_turn

import quoin
from quoin._frames import FEATURES, LOGIN, NEGOTIATE, PING, RANGE, SESSION, WATCH_CREATE

SHORT = 0.02
STEPS = {NEGOTIATE: number(FEATURES), LOGIN: usual, SESSION: usual}


class Held:
    """An answer of a scripted server that waits for `release`."""

    def __init__(self, answer):
        self._answer, self._is_released = answer, threading.Event()
        self.release = self._is_released.set

    def __call__(self, frame):
        self._is_released.wait(PATIENCE)
        return self._answer(frame)


class WithHeldSteps(Case):
    def start(self, kind, **options):
        """Returns a client, a server that holds its answers of one kind, and their release."""
        held = Held(STEPS[kind])
        self.addCleanup(held.release)
        server = self.closing(Server({kind: held}))
        return self.connect(server.address, user="a", password="b", **options), server, held.release

    def give_up(self, call, has_arrived):
        """Repeats a call that fails, until its step has reached the server, and once more."""

        def fail():
            arrived = has_arrived()
            self.assertRaises(quoin.Unavailable, call)
            return arrived

        wait_until(fail)

    def assert_each_step_once(self, server):
        self.assertEqual([len(server.received(it)) for it in STEPS], [1, 1, 1])

    def silent_listener(self):
        listener = self.closing(socket.create_server(("127.0.0.1", 0)))
        listener.settimeout(PATIENCE)
        return listener, f"127.0.0.1:{listener.getsockname()[1]}"

    def accept_hello(self, listener):
        peer = self.closing(listener.accept()[0])
        peer.settimeout(PATIENCE)
        self.assertTrue(peer.recv(1 << 16))
        return peer

    def assert_closed(self, peer):
        with suppress(ConnectionResetError):
            while peer.recv(1 << 16):
                pass


class Background(WithHeldSteps):
    def test_each_step_outlasts_the_calls_that_time_out(self):
        for kind in STEPS:
            with self.subTest(kind=kind):
                client, server, release = self.start(kind)
                self.give_up(
                    lambda client=client: client.put("a", "", timeout=SHORT),
                    lambda server=server, kind=kind: server.received(kind),
                )
                release()
                client.put("b", "")
                self.assert_each_step_once(server)
                self.assertEqual(server.keys(), b"b")

    def test_the_renewal_of_a_token_outlasts_the_calls_that_time_out(self):
        held = Held(usual)
        server = self.closing(Server({LOGIN: in_turn(usual, held), RANGE: in_turn(refuse(257))}))
        client = self.connect(server.address, user="a", password="b")
        client.status()
        self.assertRaises(quoin.Error, client.get, "a", timeout=1)
        self.assertRaises(quoin.Unavailable, client.get, "a", timeout=SHORT)
        held.release()
        client.get("a")
        self.assertEqual([len(server.received(it)) for it in (NEGOTIATE, LOGIN)], [1, 2])

    def test_a_call_that_has_waited_for_a_connection_does_not_retire_it(self):
        server = self.closing(Server({RANGE: silence}))
        client = self.connect(server.address)
        self.assertRaises(quoin.Unavailable, client.get, "a", timeout=0.2)
        client.status()
        self.assertEqual(len(server.received(NEGOTIATE)), 1)

    def test_a_connection_outlasts_the_watch_that_has_timed_out(self):
        client, server, release = self.start(NEGOTIATE, timeout=SHORT, silence_timeout=6)
        self.assertRaises(quoin.Unavailable, lambda: client.watch("a").next(0))
        release()
        wait_until(lambda: server.received(PING))

        def has_begun():
            with suppress(quoin.Unavailable):
                return client.watch("a")

        wait_until(has_begun)
        self.assertTrue(server.received(WATCH_CREATE))
        self.assertEqual(len(server.received(NEGOTIATE)), 1)

    def test_short_calls_get_past_a_member_that_is_silent_at_any_step(self):
        for kind in STEPS:
            with self.subTest(kind=kind):
                first = self.closing(Server({kind: silence, PING: silence}))
                second = self.closing(Server({}))
                client = self.connect([first.address, second.address], silence_timeout=1, token="t")

                def put(client=client):
                    with suppress(quoin.Error):
                        return client.put("a", "", timeout=5 * SHORT)

                wait_until(put)
                self.assertEqual(first.keys(), b"")

    def test_an_attempt_ends_at_its_own_limit(self):
        listener, address = self.silent_listener()
        client = self.connect(address, silence_timeout=1)
        self.assertRaisesRegex(quoin.Unavailable, address, client.get, "a", timeout=SHORT)
        self.assert_closed(self.accept_hello(listener))

    def test_close_ends_an_attempt_and_the_call_that_waits_for_it(self):
        for scheme in ("http://", "https://"):
            listener, address = self.silent_listener()
            client = self.connect(scheme + address, timeout=600, silence_timeout=600)
            call = background(self.assertRaises, quoin.Closed, client.get, "a")
            peer = self.accept_hello(listener)
            client.close()
            self.assert_closed(peer)
            call.result(PATIENCE)


class AsyncioBackground(Asyncio, Background):
    pass


class Cancellations(WithHeldSteps):
    def test_each_step_outlasts_the_tasks_that_are_cancelled(self):
        async def main(server, kind, release):
            options = {"timeout": PATIENCE, "silence_timeout": PATIENCE}
            async with quoin.AsyncClient(
                server.address, user="a", password="b", **options
            ) as client:
                put = asyncio.create_task(client.put("a", ""))
                await asyncio.to_thread(wait_until, lambda: server.received(kind))
                put.cancel()
                await asyncio.wait([put])
                release()
                await client.put("b", "")

        for kind in STEPS:
            with self.subTest(kind=kind):
                _, server, release = self.start(kind)
                asyncio.run(main(server, kind, release))
                self.assert_each_step_once(server)

    def test_an_attempt_outlasts_the_thread_that_is_interrupted(self):
        client, server, release = self.start(NEGOTIATE)
        usual_handler = signal.signal(signal.SIGALRM, signal.default_int_handler)
        self.addCleanup(signal.signal, signal.SIGALRM, usual_handler)

        def interrupt():
            wait_until(lambda: server.received(NEGOTIATE))
            # The caller has to reach its wait.
            time.sleep(0.1)
            signal.pthread_kill(threading.main_thread().ident, signal.SIGALRM)

        background(interrupt)
        self.assertRaises(KeyboardInterrupt, client.put, "a", "")
        release()
        client.put("b", "")
        self.assert_each_step_once(server)
