"""A minimal HTTP client. Only for plugins whose world imports `wasi:http`, such as `avs-plugin-with-services`."""

from urllib.parse import urlsplit

from componentize_py_types import Err
from wit_world.imports import outgoing_handler
from wit_world.imports.streams import StreamError_Closed
from wit_world.imports.wasi_http_types import Fields, OutgoingRequest, Scheme_Http, Scheme_Https


def fetch(url: str, headers: dict[str, str] | None = None) -> tuple[int, bytes]:
    """Sends a GET request. Returns the status and the body."""
    parts = urlsplit(url)
    entries = [(name, value.encode()) for name, value in (headers or {}).items()]
    request = OutgoingRequest(Fields.from_list(entries))
    request.set_scheme(Scheme_Https() if parts.scheme == "https" else Scheme_Http())
    request.set_authority(parts.netloc)
    request.set_path_with_query(f"{parts.path or '/'}{'?' if parts.query else ''}{parts.query}")
    body = b""
    # WASI requires child resources to be dropped before their parents, hence the nesting.
    with outgoing_handler.handle(request, None) as future:
        with future.subscribe() as ready:
            ready.block()
        with future.get().value.value as response:
            status = response.status()
            with response.consume() as content, content.stream() as stream:
                try:
                    while True:
                        body += stream.blocking_read(65536)
                except Err as error:
                    if not isinstance(error.value, StreamError_Closed):
                        raise
    return status, body
