"""A minimal HTTP client. Only for plugins whose world imports `wasi:http`, such as `avs-plugin-with-services`.

The host adds a `User-Agent`. It decodes gzip and follows redirects if `avs.toml` asks for that.
"""

from string import punctuation
from urllib.parse import quote, urlsplit

from componentize_py_types import Err, Ok
from wit_world.imports import outgoing_handler
from wit_world.imports.streams import InputStream, StreamError_Closed
from wit_world.imports.wasi_http_types import Fields, OutgoingRequest, Scheme_Http, Scheme_Https

READ_BYTES = 65536

UNQUOTED = "".join(sorted(set(punctuation) - set('"<>`')))
"""Characters that stay as they are in a URL. `%` is among them, so that an encoded URL is not encoded twice."""


class FetchError(Exception):
    """There is no complete response. The text never has the URL or a header, which may hold a secret."""


def fetch(url: str, headers: dict[str, str] | None = None) -> tuple[int, bytes]:
    """Sends a GET request. Returns the status and the body."""
    request = _request(url, headers or {})
    try:
        # WASI requires child resources to be dropped before their parents, hence the nesting.
        with outgoing_handler.handle(request, None) as future:
            with future.subscribe() as ready:
                ready.block()
            outcome = future.get()
            result = outcome.value if isinstance(outcome, Ok) else Err("no response")
            if isinstance(result, Err):
                raise result
            with result.value as response, response.consume() as content, content.stream() as stream:
                return response.status(), _read(stream)
    except Err as error:
        raise FetchError(f"the request failed: {error.value}") from None
    raise FetchError("the request failed")


def _request(url: str, headers: dict[str, str]) -> OutgoingRequest:
    parts = urlsplit(url)
    if parts.scheme not in ("http", "https"):
        raise FetchError("invalid URL: it must start with https:// or http://")
    target = f"{parts.path or '/'}{'?' if parts.query else ''}{parts.query}"
    try:
        request = OutgoingRequest(Fields.from_list([(name, value.encode()) for name, value in headers.items()]))
    except Err as error:
        raise FetchError(f"invalid header: {error.value}") from None
    try:
        request.set_scheme(Scheme_Https() if parts.scheme == "https" else Scheme_Http())
        request.set_authority(parts.netloc)
        request.set_path_with_query(quote(target, safe=UNQUOTED))
    except Err:
        raise FetchError("invalid URL: check its host and path") from None
    return request


def _read(stream: InputStream) -> bytes:
    body = bytearray()
    while True:
        try:
            body += stream.blocking_read(READ_BYTES)
        except Err as error:
            if isinstance(error.value, StreamError_Closed):
                return bytes(body)
            with error.value.value as cause:
                raise FetchError(f"the response is incomplete: {cause.to_debug_string()}") from None
