"""TLS, client certificates, users and tokens."""

import shutil
import ssl
import time

from servers import PATIENCE
from shells import Asyncio, Case, background, wait_until

import quoin
from quoin._tls import current_context

DENIALS = 'quoin_auth_refusals_total{reason="permission_denied"}'


class Security(Case):
    def assert_unavailable(self, text, endpoints, **options):
        client = self.connect(endpoints, **options)
        self.assert_eventually_raises(
            quoin.Unavailable, text, lambda timeout: client.put("a", "", timeout=timeout)
        )

    def test_tls_and_certificates(self):
        server, plain = self.cluster(tls=True), self.cluster()
        files = [server.pki / name for name in ("ca.crt", "client.crt", "client.key")]
        tls, value = quoin.tls_context(*files), bytes(range(256)) * 4000
        client = self.connect(server.addresses, tls=tls)
        watch = client.watch("/shop/a")
        client.batch([quoin.Put("/shop/a", value, previous=True)] * 8)
        self.assertEqual(next(watch).value, value)
        server.enable_auth()
        self.assertEqual(client.get("/shop/a").value, value)
        self.assertRaisesRegex(quoin.AuthError, "permission denied", client.get, "other")
        # A wrong password must not fall back to the certificate's user.
        wrong = self.connect(server.addresses, tls=tls, user="shop", password="wrong")
        self.assertRaisesRegex(quoin.AuthError, "authentication failed", wrong.get, "/shop/a")

        self.assert_unavailable("needs no TLS", server.addresses)
        self.assert_unavailable("certificate is not accepted", "https://" + server.addresses[0])
        anonymous = quoin.tls_context(files[0])
        self.assert_unavailable("client's certificate", server.addresses, tls=anonymous)
        self.assert_unavailable("uses TLS", plain.addresses, tls=tls)

    def test_a_client_runs_through_the_rotation_of_the_ca(self):
        server = self.cluster(tls=True)
        (member,), pki, new = server.members, server.pki, server.folder / "new"
        tls = quoin.tls_context(pki / "ca.crt", pki / "client.crt", pki / "client.key")
        client = self.connect(server.addresses, tls=tls)
        watch = client.watch("a")
        server.ctl("certs", "--dir", "new", "node=127.0.0.1")

        def reconnect():
            member.stop()
            member.start()
            revision = client.put("a", "").revision
            self.assertEqual(watch.next(PATIENCE).mod_revision, revision)

        old_ca = (pki / "ca.crt").read_text()
        (pki / "ca.crt").write_text(old_ca + (new / "ca.crt").read_text())
        reconnect()
        for name in ("node.crt", "node.key", "client.crt"):
            shutil.copy(new / name, pki)
        with self.assertLogs("quoin") as logs:
            reconnect()
        self.assertRegex(logs.output[0], "keeps its previous certificates.*client.key")
        for name in ("client.key", "ca.crt"):
            shutil.copy(new / name, pki)
        reconnect()

        # A CA that was removed is no longer trusted.
        (server.folder / "trusted.crt").write_text((new / "ca.crt").read_text())
        tls = quoin.tls_context(server.folder / "trusted.crt")
        tls.load_cert_chain(pki / "client.crt", pki / "client.key")
        tls.minimum_version = ssl.TLSVersion.TLSv1_3
        (server.folder / "trusted.crt").write_text(old_ca)
        self.assert_unavailable("certificate is not accepted", server.addresses, tls=tls)
        # The application's own changes outlive a reload.
        shutil.copy(new / "ca.crt", server.folder / "trusted.crt")
        self.connect(server.addresses, tls=tls).get("a")
        self.assertEqual(current_context(tls).minimum_version, ssl.TLSVersion.TLSv1_3)

    def test_users_from_enabling_to_deletion(self):
        server = self.cluster(flags=["--auth-token-ttl=2"])
        client = self.connect(server.addresses, user="shop", password="secret")
        anonymous = self.connect(server.addresses)
        watch, anonymous_watch = client.watch("/shop/a"), anonymous.watch("/shop/b")
        client.put("/shop/a", "")
        server.enable_auth()
        client.batch([quoin.Put("/shop/a", "")] * 2)
        self.assertRaisesRegex(quoin.AuthError, "user and password", anonymous.get, "/shop/a")
        self.assertRaises(quoin.AuthError, anonymous_watch.next, PATIENCE)
        self.assertRaisesRegex(quoin.AuthError, "permission denied", client.watch, "other")

        token = client._pool.dialer._token
        time.sleep(4)
        expired = self.connect(server.addresses, token=token)
        self.assertRaisesRegex(quoin.AuthError, "invalid auth token", expired.get, "/shop/a")
        client.put("/shop/a", "")
        self.assertEqual([next(watch).version for _ in range(4)], [1, 2, 3, 4])

        server.ctl("--user=root:root", "user", "delete", "shop")
        self.assertRaisesRegex(quoin.AuthError, "authentication failed", watch.next, PATIENCE)
        self.assertRaisesRegex(quoin.AuthError, "authentication failed", client.get, "/shop/a")

    def test_locks_and_elections_need_only_their_own_keys(self):
        server = self.cluster()
        self.connect(server.addresses).status()
        server.ctl("role", "add", "observer")
        server.ctl("role", "grant-permission", "observer", "read", "/shop/", "--prefix")
        server.ctl("user", "add", "observer:secret")
        server.ctl("user", "grant-role", "observer", "observer")
        server.enable_auth()
        shop, observer = (
            self.connect(server.addresses, user=user, password="secret")
            for user in ("shop", "observer")
        )
        # The users' prefix is exactly that of this election.
        first, second = (shop.election("/shop", value, ttl=600) for value in "ab")
        leaders = observer.election("/shop").observe()
        self.assertTrue(first.acquire())
        first.proclaim("a2")
        self.assertEqual(next(leaders).value, b"a2")
        campaign = background(second.acquire)
        wait_until(lambda: shop.count("/shop/", prefix=True) == 2)
        shop.delete(observer.election("/shop").leader().key)
        self.assertTrue(first.wait_lost(PATIENCE) and campaign.result(PATIENCE))
        self.assertEqual(next(leaders).value, b"b")
        second.release()
        self.assertEqual(shop.count("/shop/", prefix=True), 0)
        self.assertEqual(server.members[0].metric(DENIALS), 0)

    def test_a_holder_that_may_not_read_its_key_loses_the_lock(self):
        server = self.cluster()
        self.connect(server.addresses).status()
        server.enable_auth()
        client = self.connect(server.addresses, user="shop", password="secret")
        with self.assertRaisesRegex(quoin.LeaseLost, "denied"), client.lock("/shop", ttl=5) as lock:
            narrower = "role", "grant-permission", "shop", "write", "/shop/", "--prefix"
            server.ctl("--user=root:root", *narrower)
            self.assertTrue(lock.wait_lost(PATIENCE))

    def test_a_token_instead_of_a_password(self):
        server = self.cluster()
        self.connect(server.addresses).put("/shop/a", "1")
        server.enable_auth()
        client = self.connect(server.addresses, user="shop", password="secret")
        pair = client.get("/shop/a")
        with_token = self.connect(server.addresses, token=client._pool.dialer._token)
        self.assertEqual(with_token.get("/shop/a"), pair)


class AsyncioSecurity(Asyncio, Security):
    pass
