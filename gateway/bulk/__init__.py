"""What is asked of whole charts, of one patient or of many: a ward's patients, a summary, documents, a copy, and who
somebody is."""
