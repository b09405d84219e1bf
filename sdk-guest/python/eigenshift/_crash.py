"""Formats an uncaught exception. Unlike `traceback`, it needs little fuel, and shows the project's paths."""

from traceback import walk_tb

MAX_FRAMES = 16


def describe(error: BaseException) -> str:
    """The host quotes the line that starts with `panic:` in the call's error."""
    frames = list(walk_tb(error.__traceback__))[-MAX_FRAMES:]
    lines = ["Traceback (most recent call last):"]
    place = "unknown place"
    for frame, line in frames:
        # componentize-py mounts the module paths as /0, /1, and so on. `build` passes `src` first.
        mount, _, path = frame.f_code.co_filename.lstrip("/").partition("/")
        if mount == "0":
            path = f"src/{path}"
        if mount == "0" or not place.startswith("src/"):
            place = f"{path or mount}:{line}"
        lines.append(f'  File "{path or mount}", line {line}, in {frame.f_code.co_name}')
    message = " ".join(str(error).splitlines())
    return "\n".join([*lines, f"panic: {type(error).__name__}: {message} ({place})\n"])
