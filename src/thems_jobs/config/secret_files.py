"""Reading of token and CA files. The configuration holds only their paths, never their contents."""

import ssl
from pathlib import Path

from thems_jobs.errors import UsageError


def read_token(path: Path) -> str:
    """Return the secret in a token file. Raise UsageError if the file is missing, malformed or world-readable."""
    remedy = "Write the token's secret to it, and chmod 600 it."
    try:
        if path.stat().st_mode & 0o007:
            raise UsageError("token-file", str(path), ["every user on this host can read it."], f"chmod 600 {path}")
        token = path.read_text(encoding="ascii").strip()
    except (OSError, ValueError) as error:  # ValueError: not ASCII, or an invalid path
        raise UsageError("token-file", str(path), [f"it cannot be read: {_reason(error)}."], remedy) from error
    if not token or token.split() != [token]:
        raise UsageError("token-file", str(path), ["it contains no secret: expected one line."], remedy)
    return token


def check_ca_file(path: Path, remedy: str) -> Path:
    """Return `path` if it holds a CA certificate. Otherwise raise UsageError with `remedy`."""
    try:
        ssl.create_default_context(cafile=str(path))
    except (OSError, ValueError) as error:  # ssl.SSLError is an OSError; ValueError: an invalid path
        sentence = f"no CA certificate can be read from it: {_reason(error)}."
        raise UsageError("ca-file", str(path), [sentence], remedy) from error
    return path


def _reason(error: Exception) -> str:
    return (error.strerror or str(error)) if isinstance(error, OSError) else str(error)
