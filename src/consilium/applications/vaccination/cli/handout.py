"""Write certificates as files, QR code images or printable pages, and report what was written."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from consilium.appkit import Answer, ExitStatus, committed, error_value, exists, is_dir, qr, table
from consilium.applications.vaccination.cli import parsers, printout
from consilium.applications.vaccination.client import Issued
from consilium.applications.vaccination.errors import BAD_FILE
from consilium.applications.vaccination.formats import qr_codes
from consilium.applications.vaccination.model import certificate, verification
from consilium.applications.vaccination.model.certificate import Certificate
from consilium.applications.vaccination.model.entry import Vaccination
from consilium.client import SECRET_MODE, private_folder, write_new, write_over
from consilium.ledger.api import Genesis, Refused


@dataclass(frozen=True, slots=True)
class WrittenCertificate:
    """An issued certificate, the location of its source entry (`where`) and the file that it was written to."""

    where: str
    vaccination: Vaccination
    issued: Issued
    path: Path

    def value(self) -> dict[str, Any]:
        """Return the certificate's details as a JSON object."""
        transaction = self.issued.done
        return {
            "file": str(self.path),
            "name": self.vaccination.name,
            "against": self.vaccination.label,
            "day": self.vaccination.day.isoformat(),
            "key": certificate.signing_key(self.issued.certificate).public.hex(),
            "is_new": transaction is not None,
            **({} if transaction is None else committed(transaction)),
        }


class OutputPaths:
    """Chooses the output paths: the file named by `--out`, or a folder for several certificates."""

    def __init__(self, destination: Path | None, count: int) -> None:
        """Check the destination before anything is certified. Raises `cli.unwritable` if it cannot be used."""
        self._folder = (
            destination if destination is not None and (count != 1 or is_dir(destination)) else Path()
        )
        self._file = None if destination is None or self._folder is destination else destination
        if self._folder != Path():
            private_folder(self._folder)
        if self._file is not None and exists(self._file) and not _is_certificate(self._file):
            raise Refused("cli.unwritable", f"{self._file} exists, and is not a certificate")

    def write(self, new_certificate: Certificate, vaccination: Vaccination) -> Path:
        """Write a certificate and return its path. Only a file with the same certificate is overwritten."""
        path = self._file or parsers.file_name(
            self._folder, vaccination, lambda existing_path: _is_same(existing_path, new_certificate)
        )
        if exists(path) and not _is_same(path, new_certificate):
            raise Refused("cli.unwritable", f"{path} has another certificate")
        write_over(path, certificate.write(new_certificate), SECRET_MODE)
        return path


def _is_certificate(path: Path) -> bool:
    try:
        parsers.scanned([str(path)])
    except Refused:
        return False
    return True


def _is_same(path: Path, new_certificate: Certificate) -> bool:
    try:
        return parsers.scanned([str(path)]).secret == new_certificate.secret
    except Refused:
        return False


def answer(certificates: Sequence[WrittenCertificate], refusals: Sequence[tuple[str, Refused]]) -> Answer:
    """Format the result of certifying each entry."""
    if not certificates and not refusals:
        raise BAD_FILE("the file has no vaccination")
    json_output = {
        "certificates": [written_certificate.value() for written_certificate in certificates],
        "refused": [
            {"where": source, **error_value(refusal.code, refusal.detail)} for source, refusal in refusals
        ],
    }
    if len(certificates) == 1 and not refusals:
        (written_certificate,) = certificates
        repeat_note = "" if written_certificate.issued.done else ", which was certified before"
        message = (
            f"{written_certificate.path}: give it to {written_certificate.vaccination.name}{repeat_note}. "
            "Anyone who has the file can show its "
            "contents."
        )
        return Answer(json_output, message)
    rows = [
        (
            str(written_certificate.path),
            written_certificate.vaccination.name,
            written_certificate.vaccination.label,
            "" if written_certificate.issued.done else "certified before",
        )
        for written_certificate in certificates
    ]
    rows += [(source, "", "", f"refused: {refusal.words}") for source, refusal in refusals]
    status = ExitStatus.REFUSED if refusals else ExitStatus.OK
    new_count = sum(written_certificate.issued.done is not None for written_certificate in certificates)
    title = f"Certified: {new_count}" + (
        f", and {len(certificates) - new_count} before" if new_count < len(certificates) else ""
    )
    return Answer(json_output, table(title, ("file", "name", "against", "remark"), rows), status)


def page(path: Path, genesis: Genesis, certificates: Sequence[Certificate]) -> None:
    """Write certificates as a printable page. Raises `cli.unwritable`."""
    sheets = [
        printout.Sheet(issued_certificate, verification.check(issued_certificate, genesis).called)
        for issued_certificate in certificates
    ]
    printout.write(path, sheets, genesis.network)


def write_part(path: Path, partial_certificate: Certificate) -> list[Path]:
    """Write a partial certificate as QR code images or as a file, by extension. Raises `cli.unwritable`."""
    if path.suffix.lower() not in qr.PICTURES:
        write_new(path, certificate.write(partial_certificate), SECRET_MODE)
        return [path]
    qr_texts = qr_codes.write(partial_certificate)
    paths = (
        [path]
        if len(qr_texts) == 1
        else [path.with_stem(f"{path.stem}-{number}") for number in range(1, len(qr_texts) + 1)]
    )
    for text, image_path in zip(qr_texts, paths, strict=True):
        qr.draw(text, image_path)
    return paths
