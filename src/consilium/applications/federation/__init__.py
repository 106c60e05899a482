"""Federation: links between networks, and reading across them with the patient's consent."""
