"""Sends HTTP requests to the origins under `[http]` in `avs.toml`. Works only while responding or observing.

A failure raises `HostError`. Its text never has the URL or a header, which may hold a secret.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from string import punctuation
from typing import TYPE_CHECKING, Any
from urllib.parse import quote, urlencode, urlsplit

from ._host import IN_COMPONENT, fake
from .codec import JSON
from .errors import HostError

if TYPE_CHECKING or IN_COMPONENT:
    from . import _wasi_http

Headers = Mapping[str, str | bytes]
Query = Mapping[str, str | int]

# Includes `%`, so that an encoded URL is not encoded twice.
_UNQUOTED = "".join(sorted(set(punctuation) - set('"<>`')))


@dataclass(frozen=True, repr=False)
class Request:
    """A request as `testing.Host` records it."""

    method: str
    url: str
    headers: dict[str, bytes]
    body: bytes


@dataclass(frozen=True)
class Response:
    status: int
    body: bytes = b""
    headers: list[tuple[str, bytes]] = field(default_factory=list[tuple[str, bytes]])

    def raise_for_status(self) -> "Response":
        """Returns the response if its status is 2xx."""
        if not 200 <= self.status < 300:
            raise HostError(f"the service replied with status {self.status}")
        return self

    def text(self) -> str:
        """Decodes the body as UTF-8, and replaces invalid bytes."""
        return self.body.decode(errors="replace")

    def json(self) -> Any:  # noqa: ANN401
        """Parses the body, or raises `Malformed`. Check its shape, as with `match`: a `KeyError` would trap."""
        return JSON.decode(self.body)


def send(
    url: str, *, method: str = "GET", body: bytes = b"", headers: Headers | None = None, query: Query | None = None
) -> Response:
    """Returns the response, whatever its status, as `send` does in Rust and TypeScript."""
    return request(method, url, body, headers=headers, query=query)


def get(url: str, *, headers: Headers | None = None, query: Query | None = None) -> Response:
    """Returns the response, whatever its status: call `raise_for_status`."""
    return request("GET", url, headers=headers, query=query)


def post(url: str, body: bytes, *, headers: Headers | None = None, query: Query | None = None) -> Response:
    return request("POST", url, body, headers=headers, query=query)


def request(
    method: str, url: str, body: bytes = b"", *, headers: Headers | None = None, query: Query | None = None
) -> Response:
    """Returns the response, whatever its status. Pass untrusted text in `query`, which is escaped."""
    try:
        parts = urlsplit(quote(url, safe=_UNQUOTED))
        search = "&".join(filter(None, [parts.query, urlencode(query or {}, quote_via=quote)]))
    except ValueError:
        raise HostError("invalid URL: check its host and path") from None
    if parts.scheme not in ("http", "https"):
        raise HostError("invalid URL: it must start with https:// or http://")
    target = (parts.path or "/") + (f"?{search}" if search else "")
    fields = {name.lower(): text.encode() if isinstance(text, str) else text for name, text in (headers or {}).items()}
    if not IN_COMPONENT:
        return fake().send(Request(method, f"{parts.scheme}://{parts.netloc}{target}", fields, body))
    return Response(*_wasi_http.send(method, parts, target, fields, body))
