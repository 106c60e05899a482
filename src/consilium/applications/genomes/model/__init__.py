"""Panels, genotypes and the calling of phenotypes. These modules do no input or output."""
