"""The process that checks signatures stands in `node.mempool.signature_process`. Programs know it by this name, which
stays."""

from __future__ import annotations

from consilium.node.mempool.signature_process import (
    CLAIMS_MAX as CLAIMS_MAX,
    COUNT_BYTES as COUNT_BYTES,
    answer_all as answer_all,
    main as main,
)

if __name__ == "__main__":
    main()
