"""`consilium demo`: run four hospitals on this computer and follow the records of fictional patients."""
