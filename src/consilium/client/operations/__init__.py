"""Functions that submit and query the shared contracts' operations. `consilium.sdk` exports them."""
