"""The standalone signature verifier process (see `node.mempool.signatures`).

It reads from and writes to standard input, which is a socket to the node. Standard output is ignored, because libraries
may print to it on import.

    request     count (2 bytes, big endian, 1 to CLAIMS_MAX), then that many claims of 128 bytes
    response    one byte per claim, in order: 1 if the signature is valid

The process exits at the end of its input, which happens however the node stops.
"""

from __future__ import annotations

import contextlib
import signal
import sys
from typing import BinaryIO, Final

from consilium.ledger.crypto import CLAIM_BYTES, verify_claims

COUNT_BYTES: Final = 2
CLAIMS_MAX: Final = 64
"""The signatures per request: about 1 ms of work with the Rust extension, and 5 ms without it.

Small requests spread across processes and keep urgent ones from waiting.
"""


def answer_all(request_stream: BinaryIO, response_stream: BinaryIO) -> None:
    """Answer requests until the input ends. Raises ValueError for a malformed request."""
    while len(count_prefix := request_stream.read(COUNT_BYTES)) == COUNT_BYTES:
        count = int.from_bytes(count_prefix, "big")
        if not 1 <= count <= CLAIMS_MAX:
            raise ValueError(f"a request must have 1 to {CLAIMS_MAX} signatures, but has {count}")
        signature_claims = request_stream.read(count * CLAIM_BYTES)
        if len(signature_claims) < count * CLAIM_BYTES:
            return
        response_stream.write(verify_claims(signature_claims))
        response_stream.flush()


def main() -> None:
    """Run until the node exits. Signals to the process group are ignored, because the node stops this process."""
    for signal_number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(signal_number, signal.SIG_IGN)
    with (
        contextlib.suppress(ConnectionError),
        open(sys.stdin.fileno(), "wb", 0, closefd=False) as response_stream,
    ):
        answer_all(sys.stdin.buffer, response_stream)


if __name__ == "__main__":
    main()
