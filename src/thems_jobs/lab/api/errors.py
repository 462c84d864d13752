"""How calls fail. The text is in the HTTP reason phrase, as in Proxmox VE."""


class ApiError(Exception):
    """An answer that is not 200: status, text, and for 400 the text per parameter. Bare ones have no body."""

    def __init__(self, status: int, text: str, errors: dict[str, str] | None = None, *, bare: bool = False):
        super().__init__(text)
        self.status = status
        self.text = text
        self.errors = errors
        self.bare = bare


def make_server_error(text: str) -> ApiError:
    """Given the text of a semantic error, return the error: Proxmox answers all of them with 500."""
    return ApiError(500, text)


def make_parameter_error(errors: dict[str, str]) -> ApiError:
    """Given a text per parameter, return the 400."""
    return ApiError(400, "Parameter verification failed.", errors)


def make_permission_error(what: str = "") -> ApiError:
    """Given `path, PRIVILEGE` or nothing, return the 403."""
    return ApiError(403, "Permission check failed" + (f" ({what})" if what else ""))


def make_not_found_error(vmid: int, node: str) -> ApiError:
    """Return the only 'not found' there is: a 500 about the configuration file."""
    return make_server_error(f"Configuration file 'nodes/{node}/qemu-server/{vmid}.conf' does not exist")


def make_gateway_error(status: int, text: str) -> ApiError:
    """Given 595 or 596, return the error: it has no body, and the operation may have been carried out."""
    return ApiError(status, text, bare=True)
