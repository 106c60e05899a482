"""The errors of the genomes application."""

from __future__ import annotations

from typing import Final

from consilium.contracts.api import Refusal, declared

BAD_KEY: Final = Refusal(
    "genomes.bad_key",
    "The file is not a Crypt4GH public key.",
    "Ask the recipient for the public key that `crypt4gh-keygen` wrote.",
)
BAD_PANEL: Final = Refusal(
    "genomes.bad_panel",
    "The panel is incomplete or inconsistent.",
    "Correct the file that the message names. The README of the genomes application describes a panel.",
)
BAD_REQUEST: Final = Refusal(
    "genomes.bad_request",
    "The htsget request has an invalid or unsupported parameter.",
    "Request the format VCF, and give `referenceName` with `start` and `end`.",
)
BAD_VCF: Final = Refusal(
    "genomes.bad_vcf",
    "The file is not a valid VCF or BCF file with genotypes.",
    "Correct the line that the message names, or export the file again.",
)
EXTRA_MISSING: Final = Refusal(
    "genomes.extra_missing",
    "A library that reads or encrypts genomes is not installed.",
    "Run `pip install '.[genomes]'` in a clone.",
)
MULTI_SAMPLE: Final = Refusal(
    "genomes.multi_sample",
    "The file is a multi-sample VCF, and a genome must belong to one person.",
    "Extract the patient's sample with `bcftools view --samples NAME`.",
)
NO_BASIS: Final = Refusal(
    "genomes.no_basis",
    "Your institution has no basis for writing to this patient's chart.",
    "Attest a treatment relationship, or ask the patient or the treating institution for an order.",
)
NOT_FOUND: Final = Refusal(
    "genomes.not_found",
    "No such genome or gene exists, or the patient has not permitted you to read it.",
    "Check the patient and the gene, and ask the patient for permission.",
)
OTHER_BUILD: Final = Refusal(
    "genomes.other_build",
    "The file uses a genome build other than GRCh38.",
    "Call the variants against GRCh38, or lift the file over to GRCh38.",
)
TOO_LARGE: Final = Refusal(
    "genomes.too_large",
    "A region of the genome has more data than the application handles at once.",
    "Choose a smaller region. To get a whole genome, use `consilium genomes export`.",
)
TRUNCATED: Final = Refusal(
    "genomes.truncated",
    "The VCF is truncated.",
    "Copy or download the file again, and compare its checksum with the original's.",
)
UNKNOWN_BUILD: Final = Refusal(
    "genomes.unknown_build",
    "The file does not show which genome build it uses.",
    "If the laboratory confirms GRCh38, add the header line `##reference=GRCh38`.",
)

REFUSALS: Final = declared(
    BAD_KEY,
    BAD_PANEL,
    BAD_REQUEST,
    BAD_VCF,
    EXTRA_MISSING,
    MULTI_SAMPLE,
    NO_BASIS,
    NOT_FOUND,
    OTHER_BUILD,
    TOO_LARGE,
    TRUNCATED,
    UNKNOWN_BUILD,
)
