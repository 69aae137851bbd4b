"""Every call against a healthy server."""

import pickle
import select
import time
from unittest import mock

from servers import PATIENCE, Cluster
from shells import Asyncio, Case, background, wait_until

import quoin
from quoin import Compare, Delete, Get, Put, Txn


class Calls(Case):
    @classmethod
    def setUpClass(cls):
        cls.server = Cluster()
        cls.addClassCleanup(cls.server.close)

    def setUp(self):
        self.client = self.connect(self.server.addresses)
        self.client.delete("", prefix=True)

    def test_both_shells_have_the_same_methods(self):
        for name in ("Client", "Range", "Watch", "Lease", "Lock", "Election", "Queue"):
            different = set(dir(getattr(quoin, name))) ^ set(dir(getattr(quoin, "Async" + name)))
            self.assertEqual([it for it in different if it[0] != "_"], [])

    def test_keys(self):
        client = self.client
        self.assertIsNone(client.get("ä"))
        first = client.put("ä", bytearray(b"\0\xff")).revision
        pair = quoin.KeyValue("ä".encode(), b"\0\xff", first, first, 1, 0)
        self.assertEqual(client.put("ä", "", previous=True).previous, pair)
        self.assertEqual(client.get("ä", revision=first, serializable=True), pair)
        deleted = client.delete("ä", previous=True, timeout=float("inf"))
        self.assertEqual((deleted.deleted, deleted.previous[0].version), (1, 2))
        self.assertEqual((client.status().revision, client.alarms()), (first + 2, []))
        client.compact(first + 1)
        self.assertRaises(quoin.Compacted, client.get, "ä", revision=first)

    def test_a_system_without_poll(self):
        with mock.patch.dict(vars(select)):
            del select.poll
            results = self.connect(self.server.addresses).batch([Put("a", bytes(1 << 20))] * 8)
        self.assertEqual(self.client.get("a").mod_revision, results[-1].revision)

    def test_intervals(self):
        keys = [b"a", b"a\xff", b"a\xff\xff", b"b", b"\xff", b"\xff1"]
        self.client.batch(Put(key, "v") for key in keys)
        for prefix in (b"", b"c", *keys):
            found = [it[:2] for it in self.client.range(prefix, prefix=True, keys_only=True)]
            self.assertEqual(found, [(key, b"") for key in keys if key.startswith(prefix)])
        self.assertEqual(self.client.count("a", "b"), 3)
        last = self.client.execute(Get("a", "c", descending=True, limit=1))
        self.assertEqual((last.pairs[0].key, last.count, last.more), (b"b", 4, True))

    def test_pages_show_one_revision(self):
        keys = [b"k%03d" % n for n in range(400)]
        revision = self.client.batch(Put(key, bytes(10_000)) for key in keys)[-1].revision
        for limit in (0, 3, 101, 150):
            found = [it.key for it in self.client.range("k", prefix=True, limit=limit)]
            self.assertEqual(found, keys[:limit])
        pairs, too_late = self.client.range("k", "l"), self.client.range("k", "l")
        self.assertEqual(next(pairs), next(too_late))
        self.client.delete("k", prefix=True)
        self.assertEqual(([it.key for it in pairs], pairs.revision), (keys[1:], revision))
        self.client.compact(revision + 1)
        self.assertRaises(quoin.Compacted, list, too_late)

    def test_transactions(self):
        create = [Compare("a", "version", "==", 0)], [Put("a", "1")], [Txn(then=[Get("a")])]
        self.assertTrue(self.client.txn(*create))
        result = self.client.txn(*create)
        self.assertFalse(result)
        self.assertEqual(result.results[0].results[0].pairs[0].value, b"1")
        result = self.client.txn([Compare("a", "value", ">", "0")], [Delete("a")])
        self.assertEqual(result.results[0].deleted, 1)

    def test_a_batch_keeps_its_order(self):
        results = self.client.batch(Put("a", str(n), previous=True) for n in range(2500))
        self.assertEqual([int(it.previous.value) for it in results[1:]], list(range(2499)))
        self.assertEqual(self.client.batch([]), [])

    def test_a_batch_reports_each_failure(self):
        with self.assertRaises(quoin.BatchError) as caught:
            self.client.batch([Put("a", "", lease=5), Put("b", bytes(3 << 20)), Put("c", "")])
        no_lease, too_long, done = pickle.loads(pickle.dumps(caught.exception)).results
        self.assertEqual((type(no_lease), no_lease.code, too_long.code), (quoin.Refused, 13, 8))
        self.assertEqual(done.revision, self.client.get("c").mod_revision)

    def test_concurrent_callers_get_their_own_replies(self):
        def work(key):
            for _ in range(20):
                revision = self.client.put(key, key).revision
                self.assertEqual(self.client.get(key).mod_revision, revision)

        for worker in [background(work, str(n)) for n in range(16)]:
            worker.result(PATIENCE)

    def test_the_fragments_of_a_revision_are_joined(self):
        keys = [b"large/%d" % number for number in range(8)]
        for key in keys:
            self.client.put(key, bytes(1 << 20))
        with self.client.watch("large/", prefix=True, previous=True) as watch:
            self.client.delete("large/", prefix=True)
            self.assertEqual([watch.next(60).key for _ in keys], keys)

    def test_watches(self):
        client = self.client
        watch = client.watch("w/", prefix=True, previous=True)
        self.assertIsNone(watch.next(0))
        revision = client.txn(then=[Put("w/a", "1"), Put("x", ""), Put("w/b", "2")]).revision
        client.delete("w/a")
        self.assertEqual((next(watch).key, watch.revision), (b"w/a", revision - 1))
        self.assertEqual((next(watch).key, watch.revision), (b"w/b", revision))
        event = next(watch)
        self.assertEqual((event.deleted, event.previous.value), (True, b"1"))
        with client.watch("w/a", start_revision=revision, puts=False) as deletes:
            self.assertTrue(next(deletes).deleted)
        self.assertRaises(quoin.Closed, deletes.next)
        self.assertRaisesRegex(quoin.Refused, "empty", client.watch, "b", "a")
        client.compact(revision + 1)
        with self.assertRaises(quoin.Compacted) as caught:
            next(client.watch("w/a", start_revision=revision))
        self.assertEqual(caught.exception.revision, revision + 1)

    def test_a_slow_watcher_misses_nothing(self):
        watch, other = self.client.watch("a"), self.client.watch("b")
        self.client.batch([Put("a", bytes(20_000))] * 250)
        state = getattr(watch, "_core" if self.shell is quoin.Client else "_target")._state
        wait_until(lambda: not state.stream)
        self.client.batch([Put("a", "")] * 50 + [Put("b", "")])
        self.assertEqual(next(other).key, b"b")
        self.assertLessEqual(len(state.events), 250)
        self.assertEqual([next(watch).version for _ in range(300)], list(range(1, 301)))

    def test_closing_ends_iterations_and_leases(self):
        client = self.connect(self.server.addresses)
        client.put("a", "", lease=client.lease(600).id)
        watch = client.watch("b")
        first, second = background(list, watch), background(list, client.watch("b"))
        time.sleep(0.1)
        watch.close()
        self.assertEqual(first.result(PATIENCE), [])
        client.close()
        self.assertEqual(second.result(PATIENCE), [])
        self.assertRaises(quoin.Closed, client.put, "a", "")
        self.assertIsNone(self.client.get("a"))

    def test_plain_leases(self):
        client = self.client
        lease = client.grant(600)
        client.put("a", "1", lease=lease)
        client.execute(Put("a", "", keep_value=True, keep_lease=True))
        self.assertEqual(client.get("a").value, b"1")
        self.assertEqual(client.lease_info(lease, keys=True)[2:], (600, [b"a"]))
        self.assertIn(lease, client.leases())
        self.assertEqual(client.renew(lease), 600)
        client.revoke(lease)
        self.assertEqual((client.renew(lease), client.lease_info(lease)), (0, None))

    def test_a_lease_renews_itself_until_it_is_revoked(self):
        with self.assertRaisesRegex(quoin.LeaseLost, "revoked"), self.client.lease(8) as lease:
            self.client.put("a", "", lease=lease.id)
            self.assertFalse(lease.wait_lost(9))
            self.assertIsNotNone(self.client.get("a"))
            self.client.revoke(lease.id)
            self.assertTrue(lease.wait_lost(PATIENCE))

    def test_a_lock_is_fair_and_fences(self):
        client = self.client
        first, second, third = (client.lock("l", ttl=600) for _ in range(3))
        with first:
            held, (pair,) = first.held(), client.range("l", prefix=True)
            self.assertEqual((pair.key, pair.create_revision), (b"l/%x" % pair.lease, first.fence))
            self.assertRaises(RuntimeError, first.acquire)
            self.assertFalse(second.acquire(0) or second.acquire(0.1) or first.lost)
            second_waits = background(second.acquire)
            wait_until(lambda: client.count("l/", prefix=True) == 2)
            third_waits = background(third.acquire)
            wait_until(lambda: client.count("l/", prefix=True) == 3)
            self.assertTrue(client.txn([held]) and not second_waits.done())
        self.assertTrue(second_waits.result(PATIENCE))
        self.assertFalse(client.txn([held]) or third_waits.done())
        self.assertGreater(second.fence, pair.create_revision)
        self.assertRaises(RuntimeError, first.held)
        second.release()
        self.assertTrue(third_waits.result(PATIENCE))

    def test_the_command_line_waits_for_the_same_lock(self):
        with self.client.lock("l", ttl=600):
            command = background(self.server.ctl, "lock", "l", "true")
            wait_until(lambda: self.client.count("l/", prefix=True) == 2)
            time.sleep(0.2)
            self.assertFalse(command.done())
        command.result(PATIENCE)

    def test_elections(self):
        first, second = (self.client.election("e", name, ttl=600) for name in "ab")
        self.assertIsNone(second.leader())
        leaders = second.observe()
        observed = background(next, leaders)
        with first:
            self.assertEqual(observed.result(PATIENCE).value, b"a")
            campaign = background(second.acquire)
            first.proclaim("a2")
            self.assertEqual(next(leaders).value, b"a2")
        self.assertEqual(next(leaders).value, b"b")
        campaign.result(PATIENCE)
        self.client.delete(first.leader().key)
        self.assertRaises(quoin.LeaseLost, second.proclaim, "b2")

    def test_bad_arguments_are_named(self):
        client, here = self.client, self.server.addresses[0]
        for kind, text, call in [
            (TypeError, "value must be str or bytes", lambda: client.put("a", 5)),
            (TypeError, "lease's id", lambda: client.put("a", "", lease=None)),
            (TypeError, "then must be a list", lambda: client.txn(then=Put("a", ""))),
            (TypeError, "when must contain", lambda: client.txn([True])),
            (TypeError, "operations must", lambda: client.batch([("a", "b")])),
            (TypeError, "operand", lambda: Compare("a", "value", "==", 1)),
            (TypeError, "ttl", lambda: client.lease(1.5)),
            (TypeError, "tls", lambda: self.shell(here, tls=True)),
            (ValueError, "key", lambda: client.delete("")),
            (ValueError, "not both", lambda: client.range("a", "b", prefix=True)),
            (ValueError, "revision", lambda: client.get("a", revision=1 << 63)),
            (ValueError, "timeout", lambda: client.get("a", timeout=float("nan"))),
            (ValueError, "operator", lambda: Compare("a", "version", ">=", 1)),
            (ValueError, "name", lambda: client.lock("")),
            (ValueError, "empty", lambda: self.shell([])),
            (ValueError, "HOST:PORT", lambda: self.shell(here + "x")),
            (ValueError, "no TLS", lambda: self.shell(f"https://{here},http://{here}")),
            (ValueError, "password", lambda: self.shell(here, user="a")),
            (ValueError, "no.crt", lambda: quoin.tls_context(self.server.folder / "no.crt")),
        ]:
            self.assertRaisesRegex(kind, text, call)


class AsyncioCalls(Asyncio, Calls):
    pass
