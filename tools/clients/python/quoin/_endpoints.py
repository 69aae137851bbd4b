"""The addresses of members, and the settings for TLS."""

import os
import ssl
from collections.abc import Iterable
from typing import NamedTuple
from urllib.parse import urlsplit

Path = str | os.PathLike[str]


class Endpoint(NamedTuple):
    """The address of a member. `name` is the user's spelling, for messages."""

    name: str
    host: str
    port: int
    tls: ssl.SSLContext | None


def tls_context(
    ca: Path | None = None, cert: Path | None = None, key: Path | None = None
) -> ssl.SSLContext:
    """Returns a value for a client's `tls` argument, from PEM files.

    `ca` has the trusted CAs, by default the system's. `cert` and `key` identify the client.
    """
    if key is not None and cert is None:
        raise ValueError("key needs cert, the file with the client's certificate")
    try:
        context = ssl.create_default_context(cafile=ca)
        if cert is not None:
            context.load_cert_chain(cert, key)
    except OSError as error:
        # The errors of the ssl module name no file.
        raise ValueError(f"cannot load ca={ca}, cert={cert}, key={key}: {error}") from error
    # This flag is set by default, and refuses the CAs that `openssl req -x509` creates.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context


def parse_endpoints(endpoints: str | Iterable[str], tls: ssl.SSLContext | None) -> list[Endpoint]:
    """Parses a list of addresses, or a text in which commas separate them."""
    if tls is not None and not isinstance(tls, ssl.SSLContext):
        raise TypeError("tls must be an ssl.SSLContext; create one with quoin.tls_context()")
    names = endpoints.split(",") if isinstance(endpoints, str) else list(endpoints)
    if not names:
        raise ValueError("endpoints is empty; give the address of at least one member")
    if not all(isinstance(name, str) for name in names):
        raise TypeError(f"endpoints must be texts such as '127.0.0.1:2379', not {names!r}")
    if tls is None and any("https://" in name.lower() for name in names):
        tls = tls_context()
    return [_parse(name.strip(), tls) for name in names]


def _parse(name: str, tls: ssl.SSLContext | None) -> Endpoint:
    advice = f"the endpoint {name!r} must be HOST:PORT, http://HOST:PORT or https://HOST:PORT"
    try:
        url = urlsplit(name if "://" in name else "//" + name)
        host, port = (url.hostname or "").encode("idna").decode(), url.port
    except ValueError as error:
        raise ValueError(advice) from error
    has_more = url.path.strip("/") or url.query or url.username
    if not host or port == 0 or has_more or url.scheme not in ("", "http", "https"):
        raise ValueError(advice)
    if tls and url.scheme == "http":
        raise ValueError(f"the endpoint {name!r} has no TLS, but the client does; write https://")
    return Endpoint(name, host, port or 2379, tls)
