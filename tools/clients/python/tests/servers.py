"""Real servers on free loopback ports. QUOIN_PROGRAMS names the folder with quoin and quoinctl."""

import os
import signal
import socket
import subprocess
import tempfile
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path

# A limit against hangs, not a bound on speed.
# A frame has room for a deadline of 65 seconds at most.
PATIENCE = 60


def program(name):
    return str(Path(os.environ["QUOIN_PROGRAMS"]).resolve() / name)


def environment():
    """Returns the environment without the settings for the developer's own cluster."""
    return {k: v for k, v in os.environ.items() if not k.startswith(("ETCD", "QUOIN"))}


def reserve_address(stack):
    """Returns an address that the kernel gives to no other socket, even while its server is down."""
    holder = stack.enter_context(socket.socket())
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind(("127.0.0.1", 0))
    return f"127.0.0.1:{holder.getsockname()[1]}"


class Member:
    def __init__(self, address, command, log):
        self.address, self.command, self.log = address, command, log
        self.start()

    def start(self):
        with self.log.open("a") as log:
            self.process = subprocess.Popen(self.command, stdout=log, stderr=log, env=environment())

    def stop(self, how=signal.SIGKILL):
        if self.process.poll() not in (None, 0, -signal.SIGKILL, -signal.SIGTERM):
            raise AssertionError(f"the server has failed:\n{self.log.read_text()}")
        self.process.send_signal(how)
        self.process.wait(PATIENCE)

    def pause(self):
        self.process.send_signal(signal.SIGSTOP)
        os.waitpid(self.process.pid, os.WUNTRACED)

    def resume(self):
        self.process.send_signal(signal.SIGCONT)

    def metric(self, sample):
        """Returns the value of a metric; `sample` is its name, with the labels if it has any."""
        with closing(HTTPConnection(self.address, timeout=PATIENCE)) as connection:
            connection.request("GET", "/metrics")
            lines = connection.getresponse().read().decode().splitlines()
        (value,) = (line.split()[-1] for line in lines if line.startswith(sample + " "))
        return int(value)


class Cluster(ExitStack):
    """Members that run until `close`. With `tls`, they require the certificates in `pki`."""

    def __init__(self, size=1, flags=(), tls=False):
        super().__init__()
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="quoin-python-")))
        self.pki = self.folder / "pki"
        self.addresses = [reserve_address(self) for _ in range(size)]
        urls = [("https://" if tls else "http://") + address for address in self.addresses]
        peers = [f"http://{reserve_address(self)}" for _ in range(size)]
        self.ctl_command = [program("quoinctl"), "--endpoints=" + ",".join(urls)]
        self.ctl_command += [f"--command-timeout={PATIENCE}s", f"--dial-timeout={PATIENCE}s"]
        if tls:
            self.ctl("certs", "node=127.0.0.1")
            self.ctl_command += [
                "--cacert=pki/ca.crt",
                "--cert=pki/client.crt",
                "--key=pki/client.key",
            ]
            flags = [*flags, "--client-cert-auth", f"--trusted-ca-file={self.pki}/ca.crt"]
            flags += [f"--cert-file={self.pki}/node.crt", f"--key-file={self.pki}/node.key"]
        self.members = []
        for n, (url, peer) in enumerate(zip(urls, peers)):
            command = [
                program("quoin"),
                f"--name=m{n}",
                f"--data-dir={self.folder}/m{n}",
                f"--listen-client-urls={url}",
                f"--advertise-client-urls={url}",
                f"--listen-peer-urls={peer}",
                f"--initial-advertise-peer-urls={peer}",
                "--initial-cluster=" + ",".join(f"m{i}={it}" for i, it in enumerate(peers)),
                "--bcrypt-cost=4",
                *flags,
            ]
            self.members.append(Member(self.addresses[n], command, self.folder / f"m{n}.log"))
            self.callback(self.members[-1].stop)

    def ctl(self, *arguments, input=None):
        command = [*self.ctl_command, *arguments]
        done = subprocess.run(
            command,
            cwd=self.folder,
            env=environment(),
            input=input,
            capture_output=True,
            check=False,
        )
        assert done.returncode == 0, done
        return done.stdout

    def enable_auth(self):
        """Lets the user `shop`, and that of the client's certificate, use the prefix /shop/."""
        self.ctl("user", "add", "root:root")
        self.ctl("role", "add", "shop")
        self.ctl("role", "grant-permission", "shop", "readwrite", "/shop/", "--prefix")
        for user in ("shop", "client"):
            self.ctl("user", "add", f"{user}:secret")
            self.ctl("user", "grant-role", user, "shop")
        self.ctl("auth", "enable")
