"""Blocking reads and writes of WASI streams."""

from wit_world.imports import io_streams as wit

from ._host import wit_error
from .errors import HostError

READ_BYTES = 65536
MAX_WRITE_BYTES = 4096
"""WASI's limit for a blocking write."""


def write(stream: wit.OutputStream, data: bytes) -> None:
    for start in range(0, len(data), MAX_WRITE_BYTES):
        stream.blocking_write_and_flush(data[start : start + MAX_WRITE_BYTES])


def read(stream: wit.InputStream) -> bytes:
    data = bytearray()
    try:
        while True:
            data += stream.blocking_read(READ_BYTES)
    except Exception as error:
        cause = wit_error(error)
        if isinstance(cause, wit.StreamError_LastOperationFailed):
            with cause.value as failure:
                raise HostError(f"the response is incomplete: {failure.to_debug_string()}") from None
    return bytes(data)
