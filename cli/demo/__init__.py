"""`consilium demo`: four hospitals on this computer, and what happens to the records of invented patients."""
