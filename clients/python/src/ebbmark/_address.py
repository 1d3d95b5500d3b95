"""The address of a server, and the proxy that the environment names for it."""

import ipaddress
import re
from typing import NamedTuple
from urllib.parse import unquote, urlsplit
from urllib.request import getproxies_environment, proxy_bypass

from ._errors import invalid


class Address(NamedTuple):
    is_tls: bool
    host: str
    port: int
    authority: str
    """Host and port as written in the URL."""
    path: str
    login: str | None
    """`user:password`, if the URL has a user."""

    def __str__(self) -> str:
        return f"{'https' if self.is_tls else 'http'}://{self.authority}{self.path}"


def parse_address(text: str, path: str = "url") -> Address:
    """Parses an HTTP or HTTPS URL. Raises QueueError `invalid-input`, which names the setting as `path`."""
    try:
        url = urlsplit(text)
        port = url.port or {"http": 80, "https": 443}[url.scheme]
        if url.hostname and not url.query and not url.fragment and text.isascii() and text.isprintable():
            authority = url.netloc.rpartition("@")[2]
            login = f"{unquote(url.username)}:{unquote(url.password or '')}" if url.username else None
            return Address(url.scheme == "https", url.hostname, port, authority, url.path.rstrip("/"), login)
    except ValueError, KeyError, AttributeError:
        pass
    # Hides the text before an @, because it may be a password.
    shown = repr(re.sub(r"^.*@", "…@", str(text), flags=re.DOTALL))
    raise invalid(path, shown, "the address of a server", '"http://127.0.0.1:8080"')


def proxy_for(address: Address) -> Address | None:
    """Returns the proxy from HTTPS_PROXY or HTTP_PROXY, or None for a direct connection.

    Hosts in NO_PROXY bypass the proxy. So do loopback addresses, because a remote proxy cannot reach them.

    Raises QueueError `invalid-input`.
    """
    scheme = "https" if address.is_tls else "http"
    variables = getproxies_environment()
    text = variables.get(scheme)
    if text is None or is_loopback(address.host) or proxy_bypass(address.authority):
        return None
    if any(_is_in_range(address.host, entry.strip()) for entry in variables.get("no", "").split(",")):
        return None
    variable = f"{scheme.upper()}_PROXY"
    proxy = parse_address(text if "://" in text else f"http://{text}", variable)
    if proxy.is_tls:
        raise invalid(variable, repr(str(proxy)), "the address of a proxy without TLS", '"http://proxy.internal:3128"')
    return proxy


def is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def _is_in_range(host: str, network: str) -> bool:
    try:
        return ipaddress.ip_address(host) in ipaddress.ip_network(network, strict=False)
    except ValueError:
        return False
