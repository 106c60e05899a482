"""The file formats of the genomes application: panels, VCF, FHIR and Crypt4GH."""
