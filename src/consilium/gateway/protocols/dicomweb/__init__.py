"""DICOMweb (DICOM PS3.18): store, search for and retrieve studies (docs/adr/0232-dicomweb.md).

`routes` loads the other modules on the first request, because they need the extra `imaging`.
"""
