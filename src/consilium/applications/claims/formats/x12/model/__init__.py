"""The typed model of X12 5010. Its annotations also tell the reader and the writer where each value is."""
