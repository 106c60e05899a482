"""Record ingestion: reading, validating, classifying and matching records, and writing them to the ledger."""

import consilium.formats.errors  # noqa: F401 (the readers also raise the error codes of `formats`)
from consilium.ingest import errors  # noqa: F401 (declares the package's error codes)
