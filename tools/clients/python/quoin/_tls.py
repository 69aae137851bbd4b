"""The settings for TLS, from files that may be replaced while the client runs."""

import logging
import os
import pathlib
import ssl
from collections.abc import Callable
from functools import partial
from operator import methodcaller
from typing import Any

Path = str | os.PathLike[str]

# The attribute of a context from `tls_context` that has its files.
_FILES = "_quoin_files"
# What an application may change in a context. The host name's check must precede `verify_mode`.
_SETTINGS = (
    "check_hostname",
    "verify_mode",
    "verify_flags",
    "options",
    "minimum_version",
    "maximum_version",
    "hostname_checks_common_name",
    "post_handshake_auth",
    "keylog_filename",
)


def tls_context(
    ca: Path | None = None, cert: Path | None = None, key: Path | None = None
) -> ssl.SSLContext:
    """Returns a value for a client's `tls` argument, from PEM files.

    `ca` has the trusted CAs, by default the system's. `cert` and `key` identify the client.

    The client reads the files again before a new connection if they have changed. If they are
    incomplete or do not match, it logs a warning to the logger `quoin` and keeps the previous ones.
    """
    if key is not None and cert is None:
        raise ValueError("key needs cert, the file with the client's certificate")
    return _Files(ca, cert, key).original


def current_context(context: ssl.SSLContext) -> ssl.SSLContext:
    """Returns the context for a new connection. One that the application has built never changes."""
    files: _Files | None = getattr(context, _FILES, None)
    return files.current() if files else context


class _Files:
    """A context cannot forget a CA, so new files get a new one, with the application's changes."""

    def __init__(self, *paths: Path | None) -> None:
        # The process may change its directory.
        self._paths = [it and pathlib.Path(it).absolute() for it in paths]
        stamps = self._stamps()
        self.original = self._load(password=None)
        # Threads replace both at once.
        self._loaded = stamps, self.original
        self._reported = stamps
        self._calls: list[Callable[[ssl.SSLContext], object]] = []
        for name in dir(self.original):
            if name.startswith(("load_", "set_")):
                method = getattr(self.original, name)
                setattr(self.original, name, partial(self._record_call, method, name))
        setattr(self.original, _FILES, self)

    def current(self) -> ssl.SSLContext:
        stamps = self._stamps()
        if stamps != self._loaded[0]:
            try:
                # Without a password, OpenSSL would wait for one from the terminal.
                context = self._load(password="")
                for call in self._calls:
                    call(context)
                for name in _SETTINGS:
                    if getattr(context, name) != (value := getattr(self.original, name)):
                        setattr(context, name, value)
                self._loaded = stamps, context
            except (ValueError, OSError) as error:
                # Files that are being replaced may not match yet; the next connection tries again.
                if stamps != self._reported:
                    self._reported = stamps
                    log = logging.getLogger("quoin")
                    log.warning("the client keeps its previous certificates: %s", error)
        return self._loaded[1]

    def _record_call(self, method: Callable[..., Any], name: str, *args: Any, **named: Any) -> Any:
        result = method(*args, **named)
        call = methodcaller(name, *args, **named)
        self._calls.append(call)
        if (context := self._loaded[1]) is not self.original:
            call(context)
        return result

    def _stamps(self) -> list[tuple[int, int, int, int] | None]:
        return [_stamp(path) for path in self._paths if path]

    def _load(self, password: str | None) -> ssl.SSLContext:
        ca, cert, key = self._paths
        try:
            context = ssl.create_default_context(cafile=ca)
            if cert is not None:
                context.load_cert_chain(cert, key, password)
        except OSError as error:
            # The errors of the ssl module name no file.
            raise ValueError(f"cannot load ca={ca}, cert={cert}, key={key}: {error}") from error
        # This flag is set by default, and refuses the CAs that `openssl req -x509` creates.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        return context


def _stamp(path: Path) -> tuple[int, int, int, int] | None:
    """Follows symbolic links, so that it notices when Kubernetes points one to new files."""
    try:
        file = os.stat(path)
    except OSError:
        return None
    return file.st_ino, file.st_size, file.st_mtime_ns, file.st_ctime_ns
