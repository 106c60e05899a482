"""The paths of DICOMweb, which its routes and the table of route classes share."""

from __future__ import annotations

from typing import Final

_STUDIES: Final = "/dicomweb/studies"
_STUDY: Final = _STUDIES + "/{study}"
_SERIES: Final = _STUDY + "/series/{series}"
_INSTANCE: Final = _SERIES + "/instances/{instance}"
_FRAMES: Final = _INSTANCE + "/frames/{frames}"
_LEVELS: Final = (_STUDY, _SERIES, _INSTANCE)
_SEARCHES: Final = (
    _STUDIES,
    *(f"{parent}/series" for parent in ("/dicomweb", _STUDY)),
    *(f"{parent}/instances" for parent in ("/dicomweb", _STUDY, _SERIES)),
)
DICOMWEB_PATHS: Final = {
    "store": ("c", (_STUDIES, _STUDY)),
    "search": ("s", _SEARCHES),
    "files": ("r", _LEVELS),
    "metadata": ("r", tuple(f"{level}/metadata" for level in _LEVELS)),
    "frames": ("r", (_FRAMES,)),
    "bulk data": ("r", (_INSTANCE + "/bulkdata/{tag}",)),
    "rendered": (
        "r",
        tuple(f"{level}/{form}" for level in (*_LEVELS, _FRAMES) for form in ("rendered", "thumbnail")),
    ),
}
"""The SMART interaction and the paths of each handler."""
DICOMWEB_WRITES: Final = tuple(f"POST {path}" for path in DICOMWEB_PATHS["store"][1])
DICOMWEB_READS: Final = tuple(
    f"GET {path}" for interaction, paths in DICOMWEB_PATHS.values() if interaction != "c" for path in paths
)
