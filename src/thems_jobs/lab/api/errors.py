"""API errors. As in Proxmox VE, the message is sent in the HTTP reason phrase."""


class ApiError(Exception):
    """An error response. A 400 has a message per parameter in `errors`. A `bare` response has no body."""

    def __init__(self, status: int, text: str, errors: dict[str, str] | None = None, *, bare: bool = False):
        super().__init__(text)
        self.status = status
        self.text = text
        self.errors = errors
        self.bare = bare


def make_server_error(text: str) -> ApiError:
    """Return a 500, the status that Proxmox uses for all semantic errors."""
    return ApiError(500, text)


def make_parameter_error(errors: dict[str, str]) -> ApiError:
    """Return a 400 with a message per parameter."""
    return ApiError(400, "Parameter verification failed.", errors)


def make_permission_error(what: str = "") -> ApiError:
    """Return a 403. `what` is `path, PRIVILEGE`, or empty for no detail."""
    return ApiError(403, "Permission check failed" + (f" ({what})" if what else ""))


def make_not_found_error(vmid: int, node: str) -> ApiError:
    """Return the error for a missing VM: Proxmox sends a 500 about the config file, not a 404."""
    return make_server_error(f"Configuration file 'nodes/{node}/qemu-server/{vmid}.conf' does not exist")


def make_gateway_error(status: int, text: str) -> ApiError:
    """Return a proxy error (595 or 596). It has no body, and the operation may still have taken effect."""
    return ApiError(status, text, bare=True)
