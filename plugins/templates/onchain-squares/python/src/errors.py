"""The errors of the AVS's logic. `callbacks.py` converts them to those of the WIT package."""


class InvalidTask(Exception):
    """The task itself is invalid. The host does not retry."""


class InvalidTrigger(Exception):
    """The event or the administrator's request is invalid. The host drops it."""


class Rejected(Exception):
    """A response is invalid. `code` is machine-readable, the message is human-readable."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code
