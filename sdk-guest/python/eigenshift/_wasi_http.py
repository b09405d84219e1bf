"""The transport of `http` in a component. WASI requires child resources to be dropped before their parents."""

from contextlib import suppress
from urllib.parse import SplitResult

from componentize_py_types import Err, Ok
from wit_world.imports import http_outgoing_handler as handler
from wit_world.imports import http_types as wit

from . import _streams
from ._host import host_errors
from .errors import HostError

_METHODS: dict[str, wit.Method] = {
    "DELETE": wit.Method_Delete(),
    "GET": wit.Method_Get(),
    "HEAD": wit.Method_Head(),
    "OPTIONS": wit.Method_Options(),
    "PATCH": wit.Method_Patch(),
    "POST": wit.Method_Post(),
    "PUT": wit.Method_Put(),
}


def send(
    method: str, url: SplitResult, target: str, headers: dict[str, bytes], body: bytes
) -> tuple[int, bytes, list[tuple[str, bytes]]]:
    """Returns the response's status, body and headers."""
    if body:
        headers = headers | {"content-length": b"%d" % len(body)}
    with host_errors("invalid header"):
        request = wit.OutgoingRequest(wit.Fields.from_list(list(headers.items())))
    try:
        request.set_method(_METHODS.get(method, wit.Method_Other(method)))
        request.set_scheme(wit.Scheme_Https() if url.scheme == "https" else wit.Scheme_Http())
        request.set_authority(url.netloc)
        request.set_path_with_query(target)
    except Err:
        raise HostError("invalid request: check its method, host and path") from None
    outgoing = request.body() if body else None
    with host_errors("the request failed"), handler.handle(request, None) as future:
        if outgoing is not None:
            # A server may reply before it has read the body. Otherwise the outcome names the cause.
            with suppress(Err):
                with outgoing.write() as sink:
                    _streams.write(sink, body)
                wit.OutgoingBody.finish(outgoing, None)
        with future.subscribe() as ready:
            ready.block()
        outcome = future.get()
        result = outcome.value if isinstance(outcome, Ok) else Err("no response")
        if isinstance(result, Err):
            raise result
        with result.value as response, response.headers() as fields, response.consume() as content:
            with content.stream() as stream:
                return response.status(), _streams.read(stream), fields.entries()
    raise HostError("the request failed")
