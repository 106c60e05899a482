"""Write certificates as files, QR code images or printable pages, and report what was written."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from consilium.appkit import Answer, ExitStatus, committed, error_value, qr, table
from consilium.applications.vaccination.cli import parsers, printout
from consilium.applications.vaccination.client import Issued
from consilium.applications.vaccination.errors import BAD_FILE
from consilium.applications.vaccination.formats import qr_codes
from consilium.applications.vaccination.model import certificate, verification
from consilium.applications.vaccination.model.certificate import Certificate
from consilium.applications.vaccination.model.entry import Vaccination
from consilium.client import SECRET_MODE, private_folder, write_new, write_over
from consilium.ledger.api import Genesis, Refused

PAGES: Final = (".htm", ".html")


@dataclass(frozen=True, slots=True)
class WrittenCertificate:
    """An issued certificate, the location of its source entry (`where`) and the file that it was written to."""

    where: str
    vaccination: Vaccination
    issued: Issued
    path: Path

    def value(self) -> dict[str, Any]:
        """Return the certificate's details as a JSON object."""
        done = self.issued.done
        return {
            "file": str(self.path),
            "name": self.vaccination.name,
            "against": self.vaccination.about,
            "day": self.vaccination.day.isoformat(),
            "key": certificate.signing_key(self.issued.certificate).public.hex(),
            "is_new": done is not None,
            **({} if done is None else committed(done)),
        }


class OutputPaths:
    """Chooses the output paths: the file named by `--out`, or a folder for several certificates."""

    def __init__(self, out: Path | None, count: int) -> None:
        """Check the destination before anything is certified. Raises `cli.unwritable` if it cannot be used."""
        self._folder = out if out is not None and (count != 1 or out.is_dir()) else Path()
        self._file = None if out is None or self._folder is out else out
        if self._folder != Path():
            private_folder(self._folder)
        if self._file is not None and self._file.exists() and not _is_certificate(self._file):
            raise Refused("cli.unwritable", f"{self._file} exists, and is not a certificate")

    def write(self, made: Certificate, one: Vaccination) -> Path:
        """Write a certificate and return its path. Only a file with the same certificate is overwritten."""
        path = self._file or parsers.file_name(self._folder, one, lambda found: _is_same(found, made))
        if path.exists() and not _is_same(path, made):
            raise Refused("cli.unwritable", f"{path} has another certificate")
        write_over(path, certificate.write(made), SECRET_MODE)
        return path


def _is_certificate(path: Path) -> bool:
    try:
        parsers.scanned([str(path)])
    except Refused:
        return False
    return True


def _is_same(path: Path, made: Certificate) -> bool:
    try:
        return parsers.scanned([str(path)]).secret == made.secret
    except Refused:
        return False


def answer(made: Sequence[WrittenCertificate], refused: Sequence[tuple[str, Refused]]) -> Answer:
    """Format the result of certifying each entry."""
    if not made and not refused:
        raise BAD_FILE("it has no vaccination")
    value = {
        "certificates": [one.value() for one in made],
        "refused": [{"where": where, **error_value(one.code, one.detail)} for where, one in refused],
    }
    if len(made) == 1 and not refused:
        (one,) = made
        before = "" if one.issued.done else ", which was certified before"
        told = (
            f"{one.path}: give it to {one.vaccination.name}{before}. Anyone who has the file can show its "
            "contents."
        )
        return Answer(value, told)
    rows = [
        (
            str(one.path),
            one.vaccination.name,
            one.vaccination.about,
            "" if one.issued.done else "certified before",
        )
        for one in made
    ]
    rows += [(where, "", "", f"refused: {one.words}") for where, one in refused]
    status = ExitStatus.REFUSED if refused else ExitStatus.OK
    new = sum(one.issued.done is not None for one in made)
    head = f"Certified: {new}" + (f", and {len(made) - new} before" if new < len(made) else "")
    return Answer(value, table(head, ("file", "name", "against", "remark"), rows), status)


def page(path: Path, genesis: Genesis, several: Sequence[Certificate]) -> None:
    """Write certificates as a printable page. Raises `cli.unwritable`."""
    sheets = [printout.Sheet(one, verification.check(one, genesis).called) for one in several]
    printout.write(path, sheets, genesis.network)


def write_part(path: Path, part: Certificate) -> list[Path]:
    """Write a partial certificate as QR code images or as a file, by extension. Raises `cli.unwritable`."""
    if path.suffix.lower() not in qr.PICTURES:
        write_new(path, certificate.write(part), SECRET_MODE)
        return [path]
    texts = qr_codes.write(part)
    paths = (
        [path]
        if len(texts) == 1
        else [path.with_stem(f"{path.stem}-{place}") for place in range(1, len(texts) + 1)]
    )
    for text, one in zip(texts, paths, strict=True):
        qr.draw(text, one)
    return paths
