"""TLS, client certificates, users and tokens."""

import time

from servers import PATIENCE
from shells import Asyncio, Case

import quoin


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
