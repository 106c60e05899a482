"""Container liveness check: `python -m consilium.node.app.healthcheck`.

It exits with status 0 if the node responds, even if it is lagging or has no quorum. It requests `/livez` at
CONSILIUM_HEALTH_PORT, over HTTPS if the RPC server has a certificate. The certificate is not verified, because the
connection is local.
"""

from __future__ import annotations

import http.client
import os
import ssl
import sys
from typing import Final

PORT_VARIABLE: Final = "CONSILIUM_HEALTH_PORT"
HOSTS: Final = ("127.0.0.1", "::1")
TIMEOUT_S: Final = 1.0


def is_alive(port: int) -> bool:
    """Return whether a node responds on this local port, over IPv4 or IPv6 and HTTP or HTTPS."""
    unverified_context = ssl.create_default_context()
    unverified_context.check_hostname = False
    unverified_context.verify_mode = ssl.CERT_NONE
    for host in HOSTS:
        for connection in (
            http.client.HTTPConnection(host, port, timeout=TIMEOUT_S),
            http.client.HTTPSConnection(host, port, timeout=TIMEOUT_S, context=unverified_context),
        ):
            try:
                connection.request("GET", "/livez")
                if connection.getresponse().status == http.HTTPStatus.OK:
                    return True
            except OSError, http.client.HTTPException:
                continue
            finally:
                connection.close()
    return False


if __name__ == "__main__":
    sys.exit(0 if is_alive(int(os.environ.get(PORT_VARIABLE, "7200"))) else 1)
