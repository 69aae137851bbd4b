"""Checks quoin_client.py against the golden vectors of docs/reference/protocol.md and, if QUOIN_ADDRESS
names a running, empty server, against that server. QUOIN_USERS_ADDRESS names one for `Logins`.

    python3 tests/python/test_protocol.py
    QUOIN_ADDRESS=127.0.0.1:2379 python3 tests/python/test_protocol.py
"""

import os
import pathlib
import re
import socket
import struct
import subprocess
import sys
import unittest
import zlib

import quoin_client as quoin
from quoin_client import (
    Alarm,
    AlarmReply,
    Cancel,
    Compact,
    Compare,
    DeleteRange,
    DeleteRangeReply,
    Empty,
    ErrorReply,
    Event,
    GoingAway,
    Header,
    Hello,
    Leader,
    LeaderReply,
    LeaseGrant,
    LeaseKeepAlive,
    LeaseReply,
    Negotiate,
    NegotiateReply,
    LeaseRevoke,
    Leases,
    LeasesReply,
    LeaseTimeToLive,
    LeaseTimeToLiveReply,
    Login,
    LoginReply,
    Pair,
    Ping,
    Put,
    PutReply,
    Range,
    RangeReply,
    Status,
    StatusReply,
    Txn,
    TxnReply,
    WatchCancel,
    WatchCancelled,
    WatchClose,
    WatchClosed,
    WatchCreate,
    WatchCreated,
    WatchEvents,
    WatchProgress,
    WatchProgressed,
)

PAGE = pathlib.Path(__file__).resolve().parents[2] / "docs" / "reference" / "protocol.md"


def vectors():
    found, name = {}, None
    for line in PAGE.read_text().splitlines():
        if line.startswith("```"):
            name = line.removeprefix("```golden ") if line.startswith("```golden ") else None
            if name:
                found[name] = b""
        elif name:
            found[name] += bytes.fromhex(line.split("#")[0])
    return found


HEADER = Header(0x0123456789ABCDEF, 0xFEDCBA9876543210, 42, 7)
PAIR = Pair(b"foo", b"bar", 2, 5, 3, 0)
RANGE_REPLY = RangeReply([PAIR], 7, True)
LEASE = 0x0102030405060708

REQUESTS = {
    "put": (1, Put(b"foo", b"bar")),
    "range": (
        2,
        Range(
            b"a",
            b"z",
            limit=10,
            revision=3,
            min_mod_revision=2,
            sort_order=quoin.SORT_DESCEND,
            sort_target=quoin.BY_MOD,
            serializable=True,
        ),
    ),
    "delete-range": (3, DeleteRange(b"a", b"b", prev_kv=True)),
    "txn": (
        4,
        Txn(
            compare=[
                Compare(b"foo", quoin.VALUE_OF, quoin.EQUAL, b"bar"),
                Compare(b"x", quoin.MOD_OF, quoin.LESS, 9, range_end=b"\0"),
            ],
            success=[Put(b"foo", b"bar")],
            failure=[Txn(success=[DeleteRange(b"foo")])],
        ),
    ),
    "compact": (5, Compact(4, physical=True)),
    "ping": (6, Ping()),
    "status": (7, Status()),
    "leader": (15, Leader()),
    "negotiate": (16, Negotiate(quoin.FEATURES)),
    "login": (17, Login("app", b"secret")),
    "login-with-token": (18, Login(None, b"abc.def")),
    "cancel": (2, Cancel()),
    "watch-create": (
        8,
        WatchCreate(b"a", b"b", start_revision=3, watch_id=9, prev_kv=True, fragment=True),
    ),
    "watch-cancel": (8, WatchCancel(9)),
    "watch-progress": (8, WatchProgress()),
    "watch-close": (8, WatchClose()),
    "lease-grant": (8, LeaseGrant(60)),
    "lease-revoke": (9, LeaseRevoke(LEASE)),
    "lease-keep-alive": (10, LeaseKeepAlive(LEASE)),
    "lease-time-to-live": (11, LeaseTimeToLive(LEASE, keys=True, limit=2, after=b"a")),
    "leases": (12, Leases()),
    "alarm": (13, Alarm(quoin.DEACTIVATE, 0xFEDCBA9876543210, quoin.NO_SPACE)),
}

REPLIES = {
    "put-reply": (1, PutReply(None)),
    "put-reply-with-pair": (1, PutReply(PAIR)),
    "range-reply": (2, RANGE_REPLY),
    "delete-range-reply": (3, DeleteRangeReply(1, [])),
    "txn-reply": (4, TxnReply(True, [PutReply(None), RANGE_REPLY])),
    "compact-reply": (5, Empty()),
    "ping-reply": (6, Empty()),
    "status-reply": (7, StatusReply("0.1.0")),
    "leader-reply": (15, LeaderReply(HEADER.member_id)),
    "negotiate-reply": (16, NegotiateReply(quoin.FEATURES)),
    "login-reply": (17, LoginReply(b"abc.def")),
    "auth-error-reply": (1, ErrorReply(259, "etcdserver: permission denied")),
    "watch-created": (8, WatchCreated(9, "")),
    "watch-refused": (8, WatchCreated(-1, "mvcc: watcher range is empty")),
    "watch-cancelled": (8, WatchCancelled(9, 40, "")),
    "watch-progressed": (8, WatchProgressed([0, 9])),
    "watch-closed": (8, WatchClosed()),
    "watch-events": (
        8,
        WatchEvents(
            [
                Event(Pair(b"foo", b"bar", 40, 41, 2, 0), None, False),
                Event(Pair(b"foo", b"", 0, 42, 0, 0), Pair(b"foo", b"bar", 40, 41, 2, 0), True),
            ],
            [0, 9],
            False,
        ),
    ),
    "lease-grant-reply": (8, LeaseReply(LEASE, 60)),
    "lease-revoke-reply": (9, Empty()),
    "lease-keep-alive-reply": (10, LeaseReply(LEASE, 60)),
    "lease-time-to-live-reply": (
        11,
        LeaseTimeToLiveReply(LEASE, 45, 60, [b"foo", b"x"], False),
    ),
    "alarm-reply": (13, AlarmReply([(0xFEDCBA9876543210, quoin.NO_SPACE)])),
    "leases-reply": (12, LeasesReply([LEASE, 1])),
    "error-reply": (2, ErrorReply(9, "etcdserver: mvcc: required revision has been compacted")),
    "unknown-kind-reply": (14, ErrorReply(19, "etcdserver: not implemented")),
    "going-away": (0, GoingAway([2, 4])),
    "connection-error": (0, ErrorReply(0x8004, "bad checksum")),
}


class Vectors(unittest.TestCase):
    def setUp(self):
        self.page = vectors()

    def test_every_vector_is_used(self):
        alone = {"client-preamble", "server-preamble", "range-with-timeout", "ping-requiring-leader"}
        # This client has neither sessions nor traces.
        alone |= {"session", "session-long", "session-reply", "session-close", "nonce", "trace"}
        # Nor has it the atomic operations.
        atomic = {"add", "append", "claim", "claim-wait", "txn-atomic"}
        alone |= {*atomic, *(f"{name}-reply" for name in atomic), "out-of-bounds"}
        used = {*alone, *REQUESTS, *REPLIES}
        self.assertEqual(set(self.page), used)

    def test_requests(self):
        for name, (request_id, request) in REQUESTS.items():
            with self.subTest(name):
                self.assertEqual(quoin.request_frame(request, request_id), self.page[name])

    def test_a_timeout_is_in_the_header(self):
        data = quoin.request_frame(Range(b"a"), 2, timeout_ms=1500)
        self.assertEqual(data, self.page["range-with-timeout"])

    def test_a_flag_is_in_the_header(self):
        data = quoin.request_frame(Ping(), 6, flags=quoin.FLAG_REQUIRE_LEADER)
        self.assertEqual(data, self.page["ping-requiring-leader"])

    def test_replies(self):
        for name, (request_id, result) in REPLIES.items():
            with self.subTest(name):
                kind, found, body, total = quoin.read_frame(self.page[name])
                self.assertEqual((found, total), (request_id, len(self.page[name])))
                self.assertEqual(quoin.read_body(kind, body), (HEADER, result))

    def test_preambles(self):
        self.assertEqual(quoin.client_preamble(), self.page["client-preamble"])
        hello = Hello(0, 2 << 20, 1024, HEADER.cluster_id, HEADER.member_id)
        self.assertEqual(quoin.read_server_preamble(self.page["server-preamble"]), hello)

    def test_the_checksum_is_the_one_described(self):
        self.assertEqual(zlib.crc32(b"123456789"), 0xCBF43926)

    def test_changed_replies_are_noticed(self):
        for name in REPLIES:
            data = self.page[name]
            for bit in range(len(data) * 8):
                changed = bytearray(data)
                changed[bit // 8] ^= 1 << bit % 8
                try:
                    found = quoin.read_frame(bytes(changed))
                except quoin.ProtocolError:
                    continue
                self.assertIsNone(found, f"{name}, bit {bit}")


ADDRESS = os.environ.get("QUOIN_ADDRESS")
USERS_ADDRESS = os.environ.get("QUOIN_USERS_ADDRESS")


@unittest.skipUnless(ADDRESS, "QUOIN_ADDRESS names no server")
class LiveServer(unittest.TestCase):
    """Tests a server. All keys start with `py/`, so that other clients can use it, too."""

    def setUp(self):
        self.client = quoin.Client(ADDRESS)
        self.client.call(DeleteRange(b"py/", b"py0"))

    def tearDown(self):
        self.client.close()

    def refused(self, request):
        with self.assertRaises(quoin.Refused) as caught:
            self.client.call(request)
        return caught.exception.message

    def test_the_smallest_client(self):
        (program,) = re.findall(r"```python\n(.*?)```", PAGE.read_text(), re.DOTALL)
        program = program.replace('b"foo"', 'b"py/foo"').replace('b"missing"', 'b"py/missing"')
        url = "http://" + ADDRESS.removeprefix("http://")
        printed = subprocess.check_output([sys.executable, "-c", program, url], text=True)
        self.assertEqual(printed, "b'bar' None\n")
        self.assertTrue(program.endswith(f"# {printed}"))

    def test_leases(self):
        _, granted = self.client.call(LeaseGrant(500))
        self.assertGreater(granted.id, 0)
        self.assertEqual(granted.ttl, 500)
        for key in (b"py/2", b"py/1", b"py/3"):
            self.client.call(Put(key, lease=granted.id))
        _, left = self.client.call(LeaseTimeToLive(granted.id, keys=True, limit=2))
        self.assertEqual((left.granted_ttl, left.keys), (500, [b"py/1", b"py/2"]))
        self.assertTrue(left.more and 380 <= left.ttl <= 500)
        _, kept = self.client.call(LeaseKeepAlive(granted.id))
        self.assertEqual(kept, granted)
        self.assertIn(granted.id, self.client.call(Leases())[1].ids)
        self.client.call(LeaseRevoke(granted.id))
        self.assertEqual(self.client.call(Range(b"py/", b"py0"))[1].count, 0)
        self.assertEqual(self.client.call(LeaseKeepAlive(granted.id))[1].ttl, 0)
        _, left = self.client.call(LeaseTimeToLive(granted.id))
        self.assertEqual((left.ttl, left.granted_ttl), (-1, 0))
        message = "etcdserver: requested lease not found"
        self.assertEqual(self.refused(LeaseRevoke(granted.id)), message)

    def test_watch(self):
        first, _ = self.client.call(Put(b"py/w", b"1"))
        with quoin.Client(ADDRESS) as watcher:
            past = WatchCreate(b"py/", b"py0", start_revision=first.revision, prev_kv=True)
            stream = watcher.watch(past, WatchCreate(b"py/", b"py", watch_id=7))
            self.assertEqual(watcher.told(stream)[1], WatchCreated(0, ""))
            told = [watcher.told(stream)[1] for _ in range(2)]
            self.assertIn(WatchCreated(-1, "mvcc: watcher range is empty"), told)
            (events,) = (one for one in told if isinstance(one, WatchEvents))
            pair = Pair(b"py/w", b"1", first.revision, first.revision, 1, 0)
            self.assertEqual(events, WatchEvents([Event(pair, None, False)], [0], False))
            gone, _ = self.client.call(DeleteRange(b"py/w"))
            deleted = Event(Pair(b"py/w", b"", 0, gone.revision, 0, 0), pair, True)
            header, events = watcher.told(stream)
            self.assertEqual(events, WatchEvents([deleted], [0], False))
            self.assertEqual(header.revision, gone.revision)
            watcher.ask(stream, WatchProgress())
            header, progress = watcher.told(stream)
            self.assertEqual(progress, WatchProgressed([]))
            self.assertGreaterEqual(header.revision, gone.revision)
            watcher.ask(stream, WatchCancel(5), WatchCancel(0), WatchClose())
            self.assertEqual(watcher.told(stream)[1], WatchCancelled(0, 0, ""))
            self.assertEqual(watcher.told(stream)[1], WatchClosed())

    def test_alarms(self):
        member = self.client.hello.member_id
        raised = AlarmReply([(member, quoin.NO_SPACE)])
        self.assertEqual(self.client.call(Alarm())[1], AlarmReply([]))
        activate = Alarm(quoin.ACTIVATE, member, quoin.NO_SPACE)
        self.assertEqual(self.client.call(activate)[1], raised)
        self.assertEqual(self.client.call(Alarm())[1], raised)
        message = "etcdserver: mvcc: database space exceeded"
        self.assertEqual(self.refused(Put(b"py/full")), message)
        self.client.call(DeleteRange(b"py/", b"py0"))
        deactivate = Alarm(quoin.DEACTIVATE, member, quoin.NO_SPACE)
        self.assertEqual(self.client.call(deactivate)[1], raised)
        self.assertEqual(self.client.call(deactivate)[1], AlarmReply([]))
        self.client.call(Put(b"py/room"))

    def test_put_and_range(self):
        first, plain = self.client.call(Put(b"py/a", b"1"))
        self.assertEqual(plain, PutReply(None))
        second, replaced = self.client.call(Put(b"py/a", b"2", prev_kv=True))
        self.assertEqual(second.revision, first.revision + 1)
        self.assertEqual(replaced.prev_kv.value, b"1")
        header, found = self.client.call(Range(b"py/a"))
        pair = Pair(b"py/a", b"2", first.revision, second.revision, 2, 0)
        self.assertEqual(found, RangeReply([pair], 1, False))
        self.assertEqual(header.cluster_id, self.client.hello.cluster_id)
        _, old = self.client.call(Range(b"py/a", revision=first.revision))
        self.assertEqual(old.kvs[0].value, b"1")
        self.client.call(Put(b"py/b"))
        _, part = self.client.call(Range(b"py/", b"py0", limit=1, keys_only=True))
        self.assertEqual((len(part.kvs), part.count, part.more), (1, 2, True))
        self.assertEqual(part.kvs[0].value, b"")
        _, count = self.client.call(Range(b"py/", b"py0", count_only=True))
        self.assertEqual(count, RangeReply([], 2, False))
        by_value = Range(b"py/", b"py0", sort_order=quoin.SORT_DESCEND, sort_target=quoin.BY_VALUE)
        _, sorted_ = self.client.call(by_value)
        self.assertEqual([pair.value for pair in sorted_.kvs], [b"2", b""])

    def test_delete(self):
        self.client.call(Put(b"py/a", b"1"))
        _, deleted = self.client.call(DeleteRange(b"py/a", prev_kv=True))
        self.assertEqual((deleted.deleted, deleted.prev_kvs[0].value), (1, b"1"))
        _, again = self.client.call(DeleteRange(b"py/a"))
        self.assertEqual(again, DeleteRangeReply(0, []))

    def test_txn(self):
        txn = Txn(
            compare=[Compare(b"py/t", quoin.VERSION_OF, quoin.EQUAL, 0)],
            success=[Put(b"py/t", b"new"), Range(b"py/t")],
            failure=[Txn(success=[DeleteRange(b"py/t", prev_kv=True)])],
        )
        header, first = self.client.call(txn)
        self.assertTrue(first.succeeded)
        pair = Pair(b"py/t", b"new", header.revision, header.revision, 1, 0)
        self.assertEqual(first.responses[1], RangeReply([pair], 1, False))
        _, second = self.client.call(txn)
        self.assertFalse(second.succeeded)
        (nested,) = second.responses
        self.assertEqual(nested.responses[0].prev_kvs, [pair])

    def test_compact(self):
        header, _ = self.client.call(Put(b"py/c", b"1"))
        self.client.call(Put(b"py/c", b"2"))
        self.client.call(Compact(header.revision + 1, physical=True))
        gone = "etcdserver: mvcc: required revision has been compacted"
        self.assertEqual(self.refused(Range(b"py/c", revision=header.revision)), gone)
        with quoin.Client(ADDRESS) as watcher:
            stream = watcher.watch(WatchCreate(b"py/c", start_revision=header.revision))
            self.assertEqual(watcher.told(stream)[1], WatchCreated(0, ""))
            ended = WatchCancelled(0, header.revision + 1, "")
            self.assertEqual(watcher.told(stream)[1], ended)

    def test_refusals(self):
        self.assertEqual(self.refused(Put(b"")), "etcdserver: key is not provided")
        future = "etcdserver: mvcc: required revision is a future revision"
        self.assertEqual(self.refused(Range(b"py/a", revision=1 << 60)), future)
        lease = "etcdserver: requested lease not found"
        self.assertEqual(self.refused(Put(b"py/a", lease=99)), lease)
        twice = Txn(success=[Put(b"py/a"), Put(b"py/a")])
        duplicate = "etcdserver: duplicate key given in txn request"
        self.assertEqual(self.refused(twice), duplicate)

    def test_ping_status_and_a_long_pipeline(self):
        header, _ = self.client.call(Ping())
        self.assertEqual(header.member_id, self.client.hello.member_id)
        _, found = self.client.call(Leader())
        self.assertEqual(found.leader, header.member_id)
        _, agreed = self.client.call(Negotiate(1 << 63 | 0b101))
        self.assertEqual(agreed.features, 0b101)
        _, status = self.client.call(Status())
        self.assertRegex(status.version, r"^\d+\.\d+\.\d+")
        puts = [Put(b"py/p%04d" % number, b"x" * 100) for number in range(1000)]
        answers = self.client.pipeline(puts)
        revisions = sorted(header.revision for header, _ in answers)
        self.assertEqual(len(set(revisions)), 1000)
        _, count = self.client.call(Range(b"py/p", b"py/q", count_only=True))
        self.assertEqual(count.count, 1000)

    def test_broken_bytes_end_only_their_own_connection(self):
        frame = bytearray(quoin.request_frame(Put(b"py/evil", b"1"), 1))
        frame[-1] ^= 0x80
        self.assertEqual(self.closing_error(frame).code, 0x8004)
        rest = struct.pack("<IBBHQ", 0x7FFFFFFF, quoin.PUT, 0, 0, 1)
        long = struct.pack("<I", zlib.crc32(rest)) + rest
        self.assertEqual(self.closing_error(long).code, 0x8005)
        self.assertEqual(self.closing_error(quoin.frame(quoin.PUT, 0, b"")).code, 0x8008)
        self.client.call(Ping())

    def test_a_cancelled_request_is_answered_once(self):
        puts = [quoin.request_frame(Put(b"py/c", b"%d" % at), at, 5000) for at in range(1, 9)]
        cancels = [quoin.request_frame(Cancel(), at) for at in range(1, 99)]
        self.client.socket.sendall(b"".join(puts + cancels))
        replies = [self.client._reply() for _ in puts]
        self.assertEqual({request_id for _, request_id, _, _ in replies}, set(range(1, 9)))
        for _, _, _, result in replies:
            self.assertTrue(result == PutReply(None) or result.code == 25, result)
        self.client.call(Ping())

    def test_a_refused_frame_does_not_end_the_connection(self):
        kind, body = quoin.body_of(Put(b"py/evil"))
        for data, code in (
            (quoin.frame(0x7E, 99, b"what?"), 19),
            (quoin.frame(quoin.PUT, 99, b"short"), 0x8009),
            (quoin.frame(kind, 99, b"\0" + body), 0x800A),
        ):
            self.client.socket.sendall(data)
            _, request_id, _, refused = self.client._reply()
            self.assertEqual((request_id, refused.code), (99, code))
        # The empty value has the offset 0, instead of pointing to where its bytes would begin.
        self.client.socket.sendall(quoin.frame(kind, 99, body[:-17] + bytes(17)))
        self.assertIn("the field 'value'", self.client._reply()[3].message)
        _, evil = self.client.call(Range(b"py/evil", count_only=True))
        self.assertEqual(evil.count, 0)

    def closing_error(self, data):
        """Sends bytes and returns the error with which the server closes the connection."""
        with quoin.Client(ADDRESS) as client:
            client.socket.sendall(data)
            try:
                _, _, _, result = client._reply()
            except quoin.Refused as refused:
                result = refused
            self.assertIsInstance(result, quoin.Refused)
            # The server may close or reset the connection, but must not serve anything more.
            try:
                self.assertEqual(client.socket.recv(1), b"")
            except ConnectionResetError:
                pass
            return result

    def test_other_protocols_get_an_answer_in_their_own_words(self):
        host, _, port = ADDRESS.removeprefix("http://").rstrip("/").rpartition(":")
        with socket.create_connection((host, int(port)), 120) as other:
            other.sendall(b"GET /health HTTP/1.1\r\nhost: x\r\n\r\n")
            self.assertTrue(other.recv(64).startswith(b"HTTP/1.1 "))


class Logins(unittest.TestCase):
    """Tests a server on which the user `app` with the password `secret` may use `app/`."""

    def setUp(self):
        if not USERS_ADDRESS:
            self.skipTest("QUOIN_USERS_ADDRESS names no server")
        self.client = self.connect()

    def connect(self):
        client = quoin.Client(USERS_ADDRESS)
        self.addCleanup(client.close)
        return client

    def codes(self, *requests):
        """Sends the requests at once, and returns the code of each error, or 0."""
        return [getattr(result, "code", 0) for _, result in self.client.pipeline(requests)]

    def test_without_the_feature_requests_are_refused_one_by_one(self):
        requests = (Put(b"app/k"), Range(b"app/k"), Login("app", b"secret"), Ping())
        self.assertEqual(self.codes(*requests), [256, 256, 19, 0])
        _, created = self.client.told(self.client.watch(WatchCreate(b"app/k")))
        self.assertEqual(created, WatchCreated(-1, "etcdserver: user name is empty"))

    def test_each_request_has_the_user_of_the_login_before_it(self):
        self.client.call(Negotiate(quoin.FEATURE_LOGIN))
        put, right, wrong = Put(b"app/k"), Login("app", b"secret"), Login("app", b"wrong")
        codes = self.codes(put, right, put, Put(b"other"), wrong, put, right, put)
        self.assertEqual(codes, [256, 0, 0, 259, 260, 257, 0, 0])

    def test_a_token_works_on_another_connection(self):
        other = self.connect()
        for client in (self.client, other):
            client.call(Negotiate(quoin.FEATURE_LOGIN))
        _, reply = other.call(Login("app", b"secret"))
        self.assertEqual(self.client.call(Login(None, reply.token))[1], LoginReply(b""))
        put = Put(b"app/k")
        self.assertEqual(self.codes(put, Login(None, b"wrong"), put), [0, 257, 257])


if __name__ == "__main__":
    unittest.main()
