"""The failures of all programs, and their exit codes."""

INVALID, PRECONDITION, BUSY, FAILED = 2, 9, 10, 11


class Failure(Exception):
    """An error with an exit code and a one-sentence message."""

    def __init__(self, code: int, message: str) -> None:
        super().__init__(message)
        self.code = code


class PreconditionFailed(Failure):
    """A precondition does not hold. Nothing was changed."""

    def __init__(self, message: str) -> None:
        super().__init__(PRECONDITION, message)


class CommandFailed(Failure):
    """An external command or a request failed."""

    def __init__(self, message: str) -> None:
        super().__init__(FAILED, message)
