"""Genomes with consent by gene, and pharmacogenomic phenotypes."""
