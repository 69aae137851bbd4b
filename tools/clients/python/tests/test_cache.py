"""Caches, and watches that yield whole revisions."""

import asyncio
import os
import shutil
import sys
import threading
import unittest
import warnings
from contextlib import suppress
from itertools import groupby
from time import monotonic

from links import Link
from servers import PATIENCE
from shells import Asyncio, Case, background, wait_until

import quoin
from quoin._values import MISSING, Values


def is_stale(cache):
    try:
        cache.get("k/a")
    except quoin.Stale:
        return True
    return False


def values(cache):
    return {key: pair.value for key, pair in cache.snapshot().items()}


class Caches(Case):
    def test_a_watch_yields_whole_revisions(self):
        client = self.connect(self.cluster().addresses)
        watch = client.watch("k/", prefix=True)
        client.txn(then=[quoin.Put("k/a", ""), quoin.Put("k/b", "")])
        client.put("k/c", "")
        deleted = client.delete("k/", prefix=True).revision
        self.assertEqual([it.key for it in watch.next_revision(PATIENCE)], [b"k/a", b"k/b"])
        revisions = watch.revisions()
        self.assertEqual([len(next(revisions)), len(next(revisions))], [1, 3])
        self.assertGreaterEqual(watch.revision, deleted)
        self.assertIsNone(watch.next_revision(0))
        watch.close()
        self.assertRaises(StopIteration, next, revisions)

    def test_each_value_is_decoded_once_and_a_bad_one_raises(self):
        client, decoded = self.connect(self.cluster().addresses), []
        client.batch(quoin.Put(key, "1") for key in ("k/a", "k/b", "k/c", "other"))
        cache = client.cache("k/", decode=lambda pair: decoded.append(pair.key) or int(pair.value))
        client.txn(then=[quoin.Put("k/b", "two"), quoin.Delete("k/c")])
        revision = client.put("other", "").revision
        cache.sync()
        self.assertEqual((cache.get("k/a"), cache.get("k/c"), cache.revision), (1, None, revision))
        self.assertEqual(cache.snapshot("k/a", "k/c"), {b"k/a": 1})
        self.assertRaisesRegex(quoin.Undecodable, "k/b.*two", cache.get, "k/b")
        client.put("k/b", "2")
        wait_until(lambda: cache.revision > revision)
        self.assertEqual(cache.snapshot(), {b"k/a": 1, b"k/b": 2})
        self.assertEqual(decoded, [b"k/a", b"k/b", b"k/c", b"k/b", b"k/b"])
        cache.close()
        self.assertRaises(quoin.Closed, cache.get, "k/a")
        self.assertRaisesRegex(ValueError, "max_staleness", client.cache, "k/", max_staleness=0)
        self.assertRaisesRegex(TypeError, "decode", client.cache, "k/", decode="json")

    def test_a_read_has_all_older_writes_while_members_freeze(self):
        cluster, bound = self.cluster(3), 0.2
        writer = self.connect(cluster.addresses, silence_timeout=1.5)
        # The model: when each write was acknowledged, and its revision.
        acknowledged, stop = [(monotonic(), 0)], threading.Event()
        self.addCleanup(stop.set)

        def open_cache(endpoints):
            return self.connect(endpoints, silence_timeout=1.5).cache("k/", max_staleness=bound)

        def read(cache):
            """Checks a read against the model, and returns its revision; -1 if it is stale."""
            called_at = monotonic()
            with suppress(quoin.Stale):
                pairs = cache.snapshot("k/a", "k/b")
                revision, other = [it.mod_revision for it in pairs.values()] or (0, 0)
                self.assertEqual(revision, other)
                due = max((it for at, it in acknowledged if at + bound < called_at), default=0)
                self.assertGreaterEqual(revision, due)
                return revision
            return -1

        def write():
            while not stop.wait(0.02):
                revision = writer.txn(then=[quoin.Put("k/a", ""), quoin.Put("k/b", "")]).revision
                acknowledged.append((monotonic(), revision))
                writer.put("other", "")

        def wait_for_new_write(cache):
            last = acknowledged[-1][1]
            wait_until(lambda: {it: read(it) for it in (moving, *confined)}[cache] > last)

        moving, confined = open_cache(cluster.addresses), [*map(open_cache, cluster.addresses)]
        writes = background(write)
        for member, cache in zip(cluster.members, confined):
            member.pause()
            wait_for_new_write(moving)
            wait_until(lambda cache=cache: read(cache) < 0)
            member.resume()
            wait_for_new_write(cache)
        stop.set()
        writes.result(PATIENCE)
        # A member that is cut off from the others still answers pings and requests for progress.
        for member in cluster.members[1:]:
            member.pause()
        wait_until(lambda: read(confined[0]) < 0)
        for member in cluster.members[1:]:
            member.resume()
        wait_until(lambda: read(confined[0]) >= 0)

    def test_a_cache_reads_its_keys_again_after_a_compaction(self):
        (address,) = self.cluster().addresses
        client, link = self.connect(address), self.closing(Link(address))
        client.batch([quoin.Put("k/a", "old"), quoin.Put("k/b", "old")])
        cache = self.connect(link.address).cache("k/")
        link.reply_bytes_max = 0
        client.delete("k/a")
        revision = client.put("k/b", "new").revision
        client.compact(revision)
        link.repair()
        wait_until(lambda: cache.revision == revision)
        self.assertEqual(values(cache), {b"k/b": b"new"})

    def test_a_cache_notices_that_its_cluster_was_wiped(self):
        cluster = self.cluster()
        (member,), link = cluster.members, self.closing(Link(cluster.addresses[0]))
        self.connect(member.address).put("k/a", "old")
        cache = self.connect(link.address).cache("k/")
        # The cache sees the new store only when it has the revision of the old one.
        link.reply_bytes_max = 0
        member.stop()
        shutil.rmtree(cluster.folder / "m0")
        member.start()
        self.assertEqual(self.connect(member.address).put("k/a", "new").revision, cache.revision)
        link.repair()
        cache.sync()
        self.assertEqual(values(cache), {b"k/a": b"new"})

    def test_a_cache_needs_the_permission_to_read_its_prefix_and_no_other(self):
        cluster = self.cluster()
        self.connect(cluster.addresses).put("/shop/a", "1")
        cluster.enable_auth()
        role = ["--user=root:root", "role"]
        grant = [*role, "grant-permission", "shop", "read", "/shop/", "--prefix"]
        cluster.ctl(*grant)
        client = self.connect(cluster.addresses, user="shop", password="secret")
        self.assertRaises(quoin.AuthError, client.cache, "/other/")
        cache = client.cache("/shop/", max_staleness=0.2)
        cache.sync()
        cluster.ctl(*role, "revoke-permission", "shop", "/shop/", "--prefix")
        self.assertRaises(quoin.AuthError, cache.sync)
        wait_until(lambda: is_stale(cache))
        self.assertRaisesRegex(quoin.Stale, "permission denied", cache.get, "/shop/a")
        cluster.ctl(*grant)
        wait_until(lambda: not is_stale(cache))


class AsyncioCaches(Asyncio, Caches):
    pass


class Updates(unittest.TestCase):
    def test_a_reader_sees_an_update_completely_or_not_at_all(self):
        store, seen = Values(), []
        store.update({b"a": 1, b"b": 1})

        def read(frame, event, argument):
            whole = {key: it for key, it in store.copy().items() if it is not MISSING}
            seen.append(whole)
            for key, value in store.select([b"a", b"b", b"c"]).items():
                self.assertEqual([value, store.get(key)], [whole.get(key, MISSING)] * 2)
            return read

        # The reader runs before each line of the update.
        sys.settrace(read)
        try:
            store.update({b"a": 2, b"b": MISSING, b"c": 2})
        finally:
            sys.settrace(None)
        self.assertEqual([it for it, _ in groupby(seen)], [{b"a": 1, b"b": 1}, {b"a": 2, b"c": 2}])


class Owners(Case):
    def test_a_cache_continues_in_both_processes_after_a_fork(self):
        client = self.connect(self.cluster().addresses)
        client.put("k/a", "before")
        cache = client.cache("k/")
        with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
            child = os.fork()
        if not child:
            status = 1
            try:
                client.put("k/a", "child")
                status = int(cache.get("k/a").value != b"child")
            finally:
                os._exit(status)
        self.assertEqual(os.waitpid(child, 0)[1], 0)
        wait_until(lambda: cache.get("k/a").value == b"child")

    def test_a_cache_is_stale_without_its_event_loop(self):
        addresses = self.cluster().addresses
        client = quoin.AsyncClient(addresses, timeout=PATIENCE)
        cache = client.cache("k/")
        self.assertTrue(is_stale(cache))
        asyncio.run(cache.sync())
        self.assertTrue(is_stale(cache))
        self.connect(addresses).put("k/a", "new")

        async def read():
            async with client:
                await cache.sync()
                return cache.get("k/a").value

        self.assertEqual(asyncio.run(read()), b"new")
