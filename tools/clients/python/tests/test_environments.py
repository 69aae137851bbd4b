"""Green threads, limits of the process, and the defaults of newer Pythons."""

import resource
import socket
import subprocess
import sys
from contextlib import ExitStack, suppress

from servers import PATIENCE, environment
from shells import Asyncio, Case

import quoin


class Libraries(Case):
    def run_program(self, *command, **options):
        done = subprocess.run(
            command, capture_output=True, text=True, check=False, timeout=3 * PATIENCE, **options
        )
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertNotIn("Exception in thread", done.stderr)

    def test_eventlet_and_gevent(self):
        plain, secure = self.cluster(), self.cluster(tls=True)
        files = [secure.pki / name for name in ("ca.crt", "client.crt", "client.key")]
        python = plain.folder / "venv/bin/python"
        self.run_program(sys.executable, "-m", "venv", plain.folder / "venv")
        packages = "eventlet==0.41.4", "gevent==26.9.0"
        self.run_program(python, "-m", "pip", "install", "--no-compile", *packages)
        by_name = plain.addresses[0].replace("127.0.0.1", "localhost")
        for library in ("eventlet", "gevent"):
            for arguments in ([by_name], [*secure.addresses, *files]):
                with self.subTest(library=library, arguments=arguments):
                    self.run_program(python, "green.py", library, *arguments, env=environment())

    def test_an_authority_from_openssl(self):
        server = self.cluster(tls=True)
        server.members[0].stop()
        create = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256"
        signed = "-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE"
        for name, rest in [("ca", ""), ("node", signed + " -addext subjectAltName=IP:127.0.0.1")]:
            command = f"{create} -subj /CN={name} -keyout {name}.key -out {name}.crt {rest}"
            self.run_program(*command.split(), cwd=server.pki)
        server.members[0].start()
        files = [server.pki / name for name in ("ca.crt", "node.crt", "node.key")]
        tls = quoin.tls_context(*files)
        self.assertIsNone(self.connect(server.addresses, tls=tls).get("a"))
        by_name = self.connect(server.addresses[0].replace("127.0.0.1", "localhost"), tls=tls)
        self.assertRaisesRegex(quoin.Unavailable, "the host name", by_name.get, "a")


class FileLimit(Case):
    def setUp(self):
        self.client = self.connect(self.cluster().addresses)
        usual = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (1024, usual[1]))
        self.addCleanup(resource.setrlimit, resource.RLIMIT_NOFILE, usual)

    def test_more_watches_than_files(self):
        keys = [b"%d" % n for n in range(1500)]
        watches = [self.client.watch(key) for key in keys]
        self.client.batch(quoin.Put(key, "") for key in keys)
        self.assertEqual([watch.next(PATIENCE).key for watch in watches], keys)

    def test_the_error_names_the_limit(self):
        with ExitStack() as files:
            with suppress(OSError):
                while True:
                    files.enter_context(socket.socket())
            self.assert_eventually_raises(
                quoin.Unavailable, "ulimit", lambda timeout: self.client.get("a", timeout=timeout)
            )


class AsyncioFileLimit(Asyncio, FileLimit):
    pass
