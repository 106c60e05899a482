"""DICOM files, and the records in which Consilium stores them.

Only `instances` and `pixels` need pydicom, which the extra `imaging` installs.
"""
