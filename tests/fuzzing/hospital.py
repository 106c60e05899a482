"""What the test tells the fuzzer's process about a running hospital."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

SERVICE: Final = "fuzzer"
"""The id of a backend service that has every permission."""


@dataclass(frozen=True)
class Request:
    """An HTTP request. A `body` of bytes is sent unchanged, and any other as JSON. An empty `user` sends no token."""

    method: str
    path: str
    query: Sequence[tuple[str, Any]] = ()
    body: Any = None
    content_type: str = "application/json"
    headers: Mapping[str, str] = field(default_factory=dict)
    user: str = ""


@dataclass(frozen=True)
class Hospital:
    """The addresses and logins of one institution.

    Attributes:
        staff: The logins of its staff members, who have every role. The first one has a licence.
        service_key: The private key of SERVICE.
        patients: The ids of the network's patients.
        samples: The valid requests with which the applications created their sample data.
    """

    folder: Path
    gateway_port: int
    mllp_port: int
    rpc_port: int
    rpc_token: str
    staff: Sequence[str]
    service_key: Mapping[str, Any]
    service_scope: str
    patients: Sequence[str]
    samples: Sequence[Request]
