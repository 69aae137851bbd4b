"""The addresses of members."""

import ssl
from collections.abc import Iterable
from typing import NamedTuple
from urllib.parse import urlsplit

from ._tls import tls_context


class Endpoint(NamedTuple):
    """The address of a member. `name` is the user's spelling, for messages."""

    name: str
    host: str
    port: int
    tls: ssl.SSLContext | None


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
